//! Runs tasks as external programs, with one supervised process for each attempt.
//!
//! The program starts in a folder of its own among the repo's temporary files, which contains
//! `input` (read-only), `params.json`, `args.json`, `output` (becomes the result) and `tmp`, and in
//! which it may leave `value.json`. It runs under a [supervisor], which reports once all of the
//! attempt's processes have ended, and under a [launcher] if it has a [sandbox].

mod cache;
mod denial;
mod descendants;
mod folder;
mod launcher;
mod memory_guard;
mod pool;
mod prepare;
mod printed;
mod python;
mod running;
mod sandbox;
mod supervisor;
mod usage;
mod value;
mod verdict;
mod version;

use std::{
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use futures::FutureExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use ipfs_kit_base::{CollectMap, dag::Chunking, platform};
use ipfs_kit_cluster::{
    BoxFuture,
    model::{
        bundle::Python,
        handlers::{CHUNKER, SENT_KIND},
    },
};
use ipfs_kit_config::HandlerTable;
use ipfs_kit_ipfs::content::{AddOptions, ContentError};

pub(super) use self::{
    cache::Cache,
    printed::{Printer, printed},
    running::{Occupancy, RunningPrograms},
    version::Stamp,
};
use self::{
    descendants::Roots,
    folder::Folder,
    pool::Pool,
    prepare::Launch,
    sandbox::Sandbox,
    supervisor::{Job, Order, Verdict},
    version::Version,
};
use super::{TaskContext, TaskHandler, TaskResult, WorkError};

/// The grace of a program, unless its handler has its own.
const DEFAULT_GRACE_TIMEOUT: Duration = Duration::from_secs(5);
/// The path, in the attempt's folder, of a program that was sent with its task.
pub const SENT_PROGRAM: &str = "./program";
/// The environment variables that name the folder `tmp` of an attempt.
const TMP_VARIABLES: [&str; 2] = ["HOME", "TMPDIR"];
/// The maximum number of sweeps that kill the processes of a dead supervisor.
const KILL_ROUNDS: u32 = 500;
const KILL_INTERVAL: Duration = Duration::from_millis(10);

/// Limits for one attempt, with all processes that the program starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessLimits {
    /// Maximum run time.
    pub time: Duration,
    /// Maximum resident memory, in bytes.
    pub memory: u64,
    /// Maximum number of processes and threads.
    pub processes: u64,
    /// Maximum disk space for the files that the program writes, in bytes.
    pub disk: u64,
}

/// A [`TaskHandler`] that runs a program. The running binary must call [`run_supervisor`] first
/// thing in `main`.
#[derive(Clone, Debug)]
pub struct ProcessHandler {
    table: Arc<HandlerTable>,
    limits: ProcessLimits,
    /// The paths that the sandbox must not expose.
    private: Vec<PathBuf>,
    version: Arc<Version>,
    python: Arc<python::Finder>,
    /// Limits concurrent attempts outside a cluster. In a cluster the leader enforces the limit.
    slots: Arc<Semaphore>,
    supervisors: Arc<Pool>,
}

impl ProcessHandler {
    /// A handler that runs this program with these arguments.
    pub fn new(command: Vec<String>, limits: ProcessLimits) -> Self {
        Self::from_table(
            HandlerTable {
                command,
                ..HandlerTable::default()
            },
            limits,
            Vec::new(),
        )
    }

    pub(super) fn from_table(
        table: HandlerTable,
        limits: ProcessLimits,
        private: Vec<PathBuf>,
    ) -> Self {
        let slots = Arc::new(Semaphore::new(
            table
                .slots
                .map_or(Semaphore::MAX_PERMITS, |slots| slots as usize),
        ));
        ProcessHandler {
            table: Arc::new(table),
            limits,
            private,
            version: Arc::default(),
            python: Arc::default(),
            slots,
            supervisors: Arc::default(),
        }
    }

    pub(super) fn has_settings_of(&self, other: &Self) -> bool {
        (&self.table, self.limits, &self.private) == (&other.table, other.limits, &other.private)
    }

    pub(super) fn table(&self) -> &HandlerTable {
        &self.table
    }

    pub(super) fn memory(&self) -> u64 {
        self.limits.memory
    }

    pub(super) async fn slot(&self) -> Option<OwnedSemaphorePermit> {
        self.slots.clone().acquire_owned().await.ok()
    }

    pub(super) fn end_idle_supervisors(&self) {
        self.supervisors.trim();
    }

    /// Reads the program's files for [`TaskHandler::version`]. Blocking.
    pub(super) fn refresh_version(&self) -> std::io::Result<()> {
        self.version.refresh(&self.table)
    }

    /// Looks for the Python that runs bundles. Blocking.
    pub(super) fn refresh_python(&self) {
        self.python.refresh(
            self.search_path().as_ref(),
            self.sandbox().ok().flatten().as_ref(),
        );
    }

    pub(super) fn python(&self) -> Option<Python> {
        self.python.last().map(|interpreter| interpreter.python)
    }

    /// The program's `PATH`.
    fn search_path(&self) -> String {
        let own = self.table.env.get("PATH").cloned();
        own.or_else(|| std::env::var("PATH").ok())
            .unwrap_or_else(|| "/usr/bin:/bin".into())
    }

    /// Checks that an attempt could start. Blocking.
    pub(super) fn check(&self) -> Result<(), String> {
        let program = &self.table.command[0];
        if program != SENT_PROGRAM && version::executable(&self.table).is_none() {
            return Err(format!("{program} is missing or not executable"));
        }
        self.sandbox().map(drop)
    }

    /// Builds the handler's sandbox, if it has one. Fails if the sandbox or the limits cannot be
    /// enforced. Blocking.
    fn sandbox(&self) -> Result<Option<Sandbox>, String> {
        platform::check_supervision()?;
        if !self.table.sandbox {
            return Ok(None);
        }

        let read = [version::parts(&self.table), self.table.read.clone()].concat();
        let remedy = denial::opt_out(self.table.command[0] == SENT_PROGRAM);
        let sandbox = Sandbox::new(read, self.table.write.clone()).map_err(|reason| {
            format!("{reason}; to run with the daemon's rights instead, {remedy}")
        })?;
        sandbox.check(&self.private).map(|()| Some(sandbox))
    }

    async fn attempt(self, context: TaskContext) -> Result<TaskResult, WorkError> {
        if context.invocation.each.is_some() {
            context.input()?;
        }

        let folder = Folder::create(&context).await?;
        let launch = prepare::prepare(&self, &folder, &context).boxed().await?;
        let verdict = context
            .without_blocks(self.supervise(&folder, &context, &launch))
            .await?;
        self.conclude(verdict, &launch.name, &folder, &context)
            .await
    }

    /// Runs the program below a supervisor. When this future is dropped, the supervisor sees its
    /// standard input end, kills all processes and removes the folder.
    async fn supervise(
        &self,
        folder: &Folder,
        context: &TaskContext,
        launch: &Launch,
    ) -> Result<Verdict, WorkError> {
        let repo = context.content.repo().dir().to_owned();
        let task = context.task;
        let fence = context.fence;
        let is_sent = context.kind == SENT_KIND;
        let handler = self.clone();
        let prepared = ipfs_kit_base::spawn_blocking(move || {
            let sandbox = handler.sandbox();
            let search = match &sandbox {
                Ok(Some(sandbox)) if is_sent => {
                    python::without_hidden_venvs(&handler.search_path(), sandbox)
                }
                _ => None,
            };
            (printed::prepare(&repo, &task, &fence), sandbox, search)
        });
        let (printed, sandbox, search) = prepared.await.map_err(|_| WorkError::Stopped)?;
        let printed = printed.map_err(|error| io(folder.path(), error))?;

        let refused = |reason| WorkError::NotStarted {
            message: format!("cannot run {}: {reason}", launch.command[0]),
        };
        let sandbox = sandbox.map_err(refused)?;

        let job = Job {
            command: launch.command.clone(),
            sandbox: sandbox.map(|sandbox| launch.widen(sandbox)),
            each: launch.each.clone(),
            time_ms: u64::try_from(self.limits.time.as_millis()).unwrap_or(u64::MAX),
            grace_ms: self.grace().as_millis() as u64,
            memory: self.limits.memory,
            processes: self.limits.processes,
            disk: self.limits.disk,
            printed,
        };
        let mut handler_env = launch.env.clone();
        if let Some(search) = search {
            handler_env.entry("PATH".into()).or_insert(search);
        }

        let path = folder.path();
        let order = Order {
            job,
            folder: path.into(),
            task_env: task_env(path, context),
            handler_env,
        };

        let assigned = self.supervisors.assign(&order).await;
        let supervisor = assigned.map_err(|error| WorkError::NotStarted {
            message: format!("the supervisor of the task's program failed to start: {error}"),
        })?;
        let occupancy = context.occupancy.upgrade();
        let mut program = context.running.add(task, supervisor, occupancy);
        folder.lend(true);
        let (verdict, supervisor) = program.verdict().await;
        folder.lend(false);

        match verdict {
            Some(verdict) if verdict.allows_reuse() => {
                self.supervisors.keep(supervisor);
                Ok(verdict)
            }
            verdict => {
                let status = supervisor
                    .stop()
                    .await
                    .map_err(|error| supervisor_error("failed to exit", error))?;
                if !status.success() {
                    kill_orphans(path).await?;
                }
                verdict.ok_or_else(|| supervisor_error("was killed or failed", status))
            }
        }
    }
}

impl TaskHandler for ProcessHandler {
    fn run(&self, context: TaskContext) -> BoxFuture<'static, Result<TaskResult, WorkError>> {
        Box::pin(self.clone().attempt(context.without_syncs()))
    }

    fn version(&self) -> Option<String> {
        self.version.last()
    }

    fn reads_whole_input(&self) -> bool {
        true
    }

    fn grace(&self) -> Duration {
        self.table.grace.unwrap_or(DEFAULT_GRACE_TIMEOUT)
    }
}

/// Supervises a program if a [`ProcessHandler`] started this process for that. `main` must then
/// return the exit code.
pub fn run_supervisor() -> Option<ExitCode> {
    supervisor::run_if_asked()
}

/// The variables that every program gets, besides `PATH`.
fn task_env(path: &Path, context: &TaskContext) -> launcher::Environment {
    let tmp = TMP_VARIABLES.map(|name| (name, path.join("tmp").display().to_string()));
    let others = [
        ("LANG", "C.UTF-8".into()),
        ("IPFS_KIT_KIND", context.kind.clone()),
        ("IPFS_KIT_TASK", context.task.to_string()),
        ("IPFS_KIT_FENCE", context.fence.to_string()),
    ];
    tmp.into_iter()
        .chain(others)
        .map(|(name, value)| (name.into(), value))
        .collect_map()
}

/// Kills the processes of an attempt whose supervisor has died. Only their environment still
/// identifies them.
async fn kill_orphans(path: &Path) -> Result<(), WorkError> {
    let markers = TMP_VARIABLES.map(|name| {
        [
            name.as_bytes(),
            b"=",
            path.join("tmp").as_os_str().as_bytes(),
        ]
        .concat()
    });

    for _ in 0..KILL_ROUNDS {
        let markers = markers.clone();
        let killing =
            ipfs_kit_base::spawn_blocking(move || descendants::kill(Roots::Environment(&markers)));
        let killed = killing
            .await
            .map_err(|_| WorkError::Stopped)?
            .map_err(|error| io(Path::new("/proc"), error))?;
        if killed == 0 {
            break;
        }
        tokio::time::sleep(KILL_INTERVAL).await;
    }
    Ok(())
}

/// Adds the content of the output folder.
async fn add_output(folder: &Folder, context: &TaskContext) -> Result<TaskResult, WorkError> {
    let mut options = AddOptions {
        pin: false,
        hidden: true,
        ignore_files: &[],
        hold: context.hold_owner(),
        ..AddOptions::default()
    };
    if let Some(chunker) = context.params.get(CHUNKER) {
        options.params.chunker = Chunking::parse(chunker).map_err(ContentError::from)?;
    }

    let path = folder.output();
    // Offline, because the runner announces the result.
    let added = context
        .content
        .offline()
        .add_path(&path, true, options)
        .boxed()
        .await?;
    Ok(TaskResult {
        cid: Some(added.cid),
        bytes: added.size,
        value: None,
    })
}

fn supervisor_error(what: &str, error: impl std::fmt::Display) -> WorkError {
    WorkError::Failed {
        message: format!("the supervisor of the task's program {what}: {error}"),
        retryable: true,
    }
}

fn io(path: &Path, source: std::io::Error) -> WorkError {
    WorkError::Content(ContentError::io(path, source))
}

fn size(bytes: u64) -> String {
    format!("{} MiB", bytes >> 20)
}
