//! `demo`: runs a whole cluster on this machine, step by step.
//!
//! It starts six daemons as processes of this binary, with temporary repos, free loopback ports and
//! a DHT of their own. Invariant: however the demo ends (Ctrl-C, SIGTERM and a crash included), the
//! daemons end, too, and their folders are removed. Start with `steps.rs`.

mod daemons;
mod input;
mod model;
mod progress;
mod reporter;
mod shapes;
mod steps;
mod workload;

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use self::{
    daemons::Daemons,
    input::Input,
    reporter::{DemoOutput, Reporter},
};
use super::daemon::Stop;
use crate::cli::{Context, args::Common, json_help};

/// How long a step may make no progress, unless `--timeout` is given.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// The disk counts as full when it has less free space than this.
const MIN_FREE_BYTES: u64 = 4 << 20;
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs a demo cluster on this machine and prints every step.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = json_help::<DemoOutput>("The demo fails if a step makes no progress for \
two minutes, or for the duration of --timeout.

Examples:
  ipfs-kit demo                 start the cluster, show every step, keep it running until Ctrl-C
  ipfs-kit demo ~/notes         work on another folder, which is only read
  ipfs-kit demo --exit          exit after the last step, with code 0 if all succeeded"))]
pub(crate) struct DemoArgs {
    /// The folder or file to work on [default: docs, or the help of all commands if there is no
    /// such folder]
    pub path: Option<PathBuf>,
    /// Exit after the last step, with a verdict and an exit code
    #[arg(long)]
    pub exit: bool,
}

/// Runs the demo; the exit code is 0 only when every step went well.
pub(crate) fn run(args: DemoArgs, common: &Common) -> ExitCode {
    // A single thread, because a daemon exits with the thread that started it, and the main thread
    // lasts as long as the process.
    let runtime = match tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(e) => {
            eprintln!("demo: failed to start the async runtime: {e}");
            return ExitCode::FAILURE;
        }
    };

    let code = runtime.block_on(run_demo(args, common));
    runtime.shutdown_timeout(Duration::from_secs(1));
    code
}

async fn run_demo(args: DemoArgs, common: &Common) -> ExitCode {
    // Listen for signals before anything is created, so that a signal leaves nothing behind.
    let stop = Stop::listen().map_err(|e| e.text().unwrap_or_default().to_owned());
    let setup = stop.and_then(|stop| Ok((stop, DemoFiles::create(args.path)?)));
    let (mut stop, files) = match setup {
        Ok(setup) => setup,
        Err(e) => {
            eprintln!("demo: {e}");
            return ExitCode::FAILURE;
        }
    };

    let reporter = Reporter::new(common.format);
    reporter.line(&format!(
        "A cluster of six processes on this machine. Their repos are in {};\n\
         all of it is removed at the end. Ctrl-C ends the demo at any time.",
        files.folder.display()
    ));

    let context = Context::new(common.clone());
    let limit = context.timeout_or(Some(STALL_TIMEOUT));
    let mut daemons = Daemons::new(files.folder.clone(), reporter.clone(), limit);
    let outcome = tokio::select! {
        outcome = Box::pin(steps::run(&mut daemons, &files.input)) => outcome,
        error = reporter.progress.stalled(limit) => Err(error),
        member = reporter.progress.next_exit() => Err(format!("the process of {member} has ended")),
        error = files.wait_for_full_disk() => Err(error),
        () = stop.wait() => {
            reporter.line("\nInterrupted. Removing the cluster …");
            clean_up(&mut daemons, &files).await;
            return ExitCode::FAILURE;
        }
    };

    let outcome = outcome.map_err(|error| files.full_disk().unwrap_or(error));
    let code = match outcome {
        Ok(_) => ExitCode::SUCCESS,
        Err(_) => {
            daemons.print_logs();
            ExitCode::FAILURE
        }
    };
    reporter.verdict(&outcome, &context);

    if let Ok(suggestions) = outcome
        && !args.exit
    {
        reporter.line(&suggestions);
        loop {
            tokio::select! {
                () = stop.wait() => break,
                member = reporter.progress.next_exit() => {
                    reporter.line(&format!("The process of {member} has ended."));
                }
            }
        }
        reporter.line("\nRemoving the cluster …");
    }

    clean_up(&mut daemons, &files).await;
    code
}

/// Stops every daemon and removes the folder.
async fn clean_up(daemons: &mut Daemons, files: &DemoFiles) {
    daemons.stop_all().await;
    let remove = || std::fs::remove_dir_all(&files.folder);
    // A daemon that was killed during its start may have written into its folder until now.
    if let Err(e) = remove().or_else(|_| remove())
        && e.kind() != std::io::ErrorKind::NotFound
    {
        eprintln!("demo: failed to remove {}: {e}", files.folder.display());
    }
}

/// The temporary folder, and the content that the demo adds.
struct DemoFiles {
    folder: PathBuf,
    input: Input,
}

impl DemoFiles {
    /// An error message if the disk of the repos is full.
    fn full_disk(&self) -> Option<String> {
        let disk = rustix::fs::statvfs(&self.folder).ok()?;
        let is_full = disk.f_blocks > 0 && disk.f_bavail * disk.f_frsize < MIN_FREE_BYTES;
        is_full.then(|| {
            format!(
                "the disk of {} is full; free some space, or set TMPDIR",
                self.folder.display()
            )
        })
    }

    async fn wait_for_full_disk(&self) -> String {
        loop {
            tokio::time::sleep(DISK_CHECK_INTERVAL).await;
            if let Some(error) = self.full_disk() {
                return error;
            }
        }
    }

    fn create(path: Option<PathBuf>) -> Result<DemoFiles, String> {
        if let Some(path) = &path
            && !path.exists()
        {
            return Err(format!(
                "{} does not exist; pass a file or folder to work on",
                path.display()
            ));
        }

        let found = match path {
            Some(path) => {
                let found = Input::read(&path)?;
                if found.is_none() {
                    eprintln!(
                        "demo: {} has no files; using the help of all commands instead",
                        path.display()
                    );
                }
                found
            }
            None if Path::new("docs").is_dir() => Input::read(Path::new("docs"))?,
            None => None,
        };

        let name = format!(
            "ipfs-kit-demo-{}",
            data_encoding::HEXLOWER.encode(&ipfs_kit_base::random::bytes::<4>())
        );
        let folder = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&folder)
            .map_err(|e| format!("failed to create {}: {e}", folder.display()))?;

        let input = match found {
            Some(input) => input,
            None => Input::manual(&folder.join("manual"))
                .inspect_err(|_| drop(std::fs::remove_dir_all(&folder)))?,
        };
        Ok(DemoFiles { folder, input })
    }
}
