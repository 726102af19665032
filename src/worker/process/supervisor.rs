//! The supervisor of a task's program: a child process of the daemon, and the ancestor of
//! everything the program starts.
//!
//! It adopts orphans, so that no process escapes the attempt by losing its parent. It kills all
//! processes when the program exits, when a limit is exceeded, and when its own standard input
//! closes, which means that the attempt was cancelled or the daemon died. It runs one attempt at a
//! time: it reads an [`Order`] and answers with a [`Verdict`], each a line of JSON.

use std::{
    collections::VecDeque,
    io::{PipeReader, PipeWriter, Read, Write},
    os::{fd::AsFd, unix::process::CommandExt},
    path::PathBuf,
    process::{Child, Command, ExitCode, Stdio},
    thread::JoinHandle,
    time::Duration,
};

use rustix::{
    io::Errno,
    process::{Pid, Resource, Rlimit, WaitOptions, getpid, setrlimit, wait},
};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, BufReader},
    net::unix::pipe,
    signal::unix::{Signal, SignalKind, signal},
    time::sleep,
};

use ipfs_kit_base::platform::{self, Broker};

use super::{
    descendants::{self, Roots},
    folder,
    launcher::{self, Environment, Report},
    memory_guard::MemoryGuard,
    printed::Writer,
    sandbox::Sandbox,
    usage,
};

/// The argument that makes this binary run as a supervisor.
pub(crate) const ARGUMENT: &str = "supervise-task";
/// The supervisor's process name. Under the daemon's name, `pkill -9 ipfs-kit` would kill both and
/// leave the program running.
pub(super) const NAME: &str = "task-supervisor";
/// The signal by which the daemon ends the grace of a program that is being stopped.
pub(crate) const END_OF_GRACE: rustix::process::Signal = rustix::process::Signal::USR1;
/// How often memory and processes are measured.
const MEASURE_INTERVAL: Duration = Duration::from_millis(200);
/// Disk space is measured once in this many rounds.
const ROUNDS_PER_DISK_CHECK: u32 = 5;
/// How much of the end of the program's output is kept.
const TAIL_BYTES: usize = 4096;
/// The exit status of `env` when it does not find an interpreter.
const NOT_FOUND: i32 = 127;
/// How readily the kernel kills this process when memory runs out, up to 1000.
const OOM_SCORE: &str = "/proc/self/oom_score_adj";

/// The daemon's request to run one attempt.
#[derive(Serialize, Deserialize)]
pub(super) struct Order {
    pub job: Job,
    pub folder: PathBuf,
    pub task_env: Environment,
    /// Variables for the program only. In the launcher, `LD_PRELOAD` would run code before the
    /// sandbox is entered.
    pub handler_env: Environment,
}

/// The command to run, and its limits.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Job {
    pub command: Vec<String>,
    pub sandbox: Option<Sandbox>,
    /// If the program runs once per file, the input entries to skip.
    pub each: Option<Vec<String>>,
    pub time_ms: u64,
    /// The time from SIGTERM to SIGKILL.
    pub grace_ms: u64,
    pub memory: u64,
    pub processes: u64,
    pub disk: u64,
    /// The path prefix of the attempt's log files.
    pub printed: PathBuf,
}

impl Job {
    fn has_launcher(&self) -> bool {
        self.sandbox.is_some() || self.each.is_some()
    }
}

/// How the program ended.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum End {
    Exited(i32),
    Signal(i32),
    /// The time limit was exceeded.
    Time,
    /// The memory limit was exceeded.
    Memory,
    /// The attempt was the largest when the daemon's cgroup neared its limit. Sizes are in bytes.
    CgroupMemory {
        used: u64,
        limit: u64,
    },
    /// The limit on processes and threads was exceeded.
    Processes,
    /// The disk limit was exceeded.
    Disk,
    NotStarted(String),
    /// The files of a run cannot be opened.
    NoFile(String),
    /// The run for another file has written to the path of this file's result.
    ResultTaken,
    /// The run for another file has changed this output.
    Overwritten(String),
    /// The run has left a process that keeps its standard output open.
    OutputOpen,
}

/// The supervisor's report on an attempt.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Verdict {
    pub end: End,
    /// The last bytes of the program's output.
    pub tail: String,
    /// The input file on which the program failed.
    pub file: Option<String>,
    /// A process of another user, which could not be killed.
    pub survivor: Option<i32>,
}

impl Verdict {
    /// Whether the supervisor can run another attempt. After any other outcome it may still have a
    /// child or hold the memory guard's lock.
    pub(crate) fn allows_reuse(&self) -> bool {
        matches!(self.end, End::Exited(_)) && self.survivor.is_none()
    }
}

/// The event sources of a supervisor.
struct Events {
    /// Delivers orders, and closes when the attempt is cancelled or the daemon dies.
    stdin: BufReader<pipe::Receiver>,
    terminate: Signal,
    interrupt: Signal,
    end_of_grace: Signal,
    child_ended: Signal,
}

/// Runs the supervisor if this process was started as one; returns the process's exit code.
pub(crate) fn run_if_asked() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    let role = arguments
        .next()
        .filter(|role| role == ARGUMENT || role == launcher::ARGUMENT)?;
    let job = arguments
        .next()
        .and_then(|text| serde_json::from_slice::<Job>(text.as_encoded_bytes()).ok());

    if role == launcher::ARGUMENT
        && let Some(job) = &job
    {
        return Some(launcher::main(job));
    }
    if std::env::args_os().next()? != NAME {
        let _ = writeln!(
            std::io::stderr(),
            "error: `{ARGUMENT}` is not a command; the daemon uses it internally to run tasks"
        );
        return Some(ExitCode::from(2));
    }

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let served = runtime.and_then(|runtime| {
        runtime
            .block_on(serve())
            .inspect_err(|_| drop(runtime.block_on(kill_all())))
    });

    if let Err(error) = served {
        let _ = writeln!(
            std::io::stderr(),
            "error: failed to supervise the task's program: {error}"
        );
        return Some(ExitCode::FAILURE);
    }
    Some(ExitCode::SUCCESS)
}

/// Runs attempts until one is cancelled or the daemon closes standard input.
async fn serve() -> std::io::Result<()> {
    platform::adopt_orphans()?;
    // Best effort: programs run without the name too.
    let _ = std::fs::write("/proc/self/comm", NAME);
    // A crash must not fill the disk.
    setrlimit(
        Resource::Core,
        Rlimit {
            current: Some(0),
            maximum: Some(0),
        },
    )?;

    let mut events = Events {
        stdin: BufReader::new(pipe::Receiver::from_owned_fd(
            std::io::stdin().as_fd().try_clone_to_owned()?,
        )?),
        terminate: signal(SignalKind::terminate())?,
        interrupt: signal(SignalKind::interrupt())?,
        end_of_grace: signal(SignalKind::from_raw(END_OF_GRACE.as_raw()))?,
        child_ended: signal(SignalKind::child())?,
    };

    while let Some(order) = next_order(&mut events).await? {
        std::env::set_current_dir(&order.folder)?;
        let Some(verdict) = supervise(&order, &mut events).await? else {
            folder::remove(&order.folder);
            break;
        };
        std::env::set_current_dir("/")?;

        // The write fails only if the daemon has exited.
        let _ = writeln!(std::io::stdout(), "{}", serde_json::to_string(&verdict)?);
    }
    Ok(())
}

async fn next_order(events: &mut Events) -> std::io::Result<Option<Order>> {
    let mut line = Vec::new();
    tokio::select! {
        read = events.stdin.read_until(b'\n', &mut line) => read?,
        _ = events.terminate.recv() => return Ok(None),
        _ = events.interrupt.recv() => return Ok(None),
    };

    Ok(line
        .strip_suffix(b"\n")
        .map(serde_json::from_slice)
        .transpose()?)
}

/// Runs the program, and returns `None` if the attempt was cancelled. Afterwards its processes and
/// its broker have ended.
async fn supervise(order: &Order, events: &mut Events) -> std::io::Result<Option<Verdict>> {
    let Events {
        stdin,
        terminate,
        interrupt,
        end_of_grace,
        child_ended,
    } = events;
    let job = &order.job;

    // The input does not count towards the disk limit.
    let here = std::env::current_dir()?;
    let max_bytes = folder::disk_space(&here).saturating_add(job.disk);
    let is_full = |processes: &[Pid]| {
        // In this order, a file that is unlinked meanwhile does not count twice.
        usage::unlinked_space(processes, &here).saturating_add(folder::disk_space(&here))
            > max_bytes
    };

    // Read now, because a program can replace its file.
    let has_crlf = launcher::interpreter(job).is_some_and(|line| line.ends_with('\r'));
    let guard = MemoryGuard::start()?;
    let (printed, output) = std::io::pipe()?;
    let (mut child, _broker) = match start(order, output) {
        Ok(started) => started,
        Err(error) => {
            let end = launcher::not_started(job, &error);
            return Ok(Some(Verdict {
                end,
                tail: String::new(),
                file: None,
                survivor: None,
            }));
        }
    };
    let reader = save_output(printed, Writer::new(job.printed.clone()));

    let mut byte = [0];
    let end = tokio::select! {
        end = reap_until(Pid::from_child(&child), child_ended) => Some(end?),
        exceeded = exceeded(job, is_full) => Some(exceeded?),
        () = sleep(Duration::from_millis(job.time_ms)) => Some(End::Time),
        _ = stdin.read(&mut byte) => None,
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
    };

    // A program over its memory, process or disk limit gets no grace period.
    if matches!(end, None | Some(End::Time)) {
        descendants::terminate()?;
        tokio::select! {
            () = reap_all(child_ended) => {}
            _ = exceeded(job, is_full) => {}
            _ = end_of_grace.recv() => {}
            () = sleep(Duration::from_millis(job.grace_ms)) => {}
        }
    }

    let survivor = kill_all().await?.map(|pid| pid.as_raw_nonzero().get());
    let killed = guard.map(MemoryGuard::stop).transpose()?.flatten();
    let end = end.map(|end| killed.unwrap_or(end));

    let tail = match survivor {
        None => reader.join().unwrap_or_default(),
        // The survivor keeps the pipe open, so the reader would never finish.
        Some(pid) => {
            let _ = writeln!(
                std::io::stderr(),
                "warning: failed to kill process {pid} of a task: it belongs to another user"
            );
            String::new()
        }
    };

    // A launcher reports the program's outcome on its standard output.
    let Report { end, file } = match (end, child.stdout.take()) {
        (Some(End::Exited(0)), Some(report)) => {
            serde_json::from_str(&std::io::read_to_string(report)?)?
        }
        (Some(end), _) => end.into(),
        (None, _) => return Ok(None),
    };
    let end = match end {
        End::Exited(0) if is_full(&[]) => End::Disk,
        End::Exited(NOT_FOUND) if has_crlf => End::NotStarted(launcher::CRLF.into()),
        end => end,
    };

    Ok(Some(Verdict {
        end,
        tail,
        file,
        survivor,
    }))
}

/// Starts the program, or its launcher.
fn start(order: &Order, output: PipeWriter) -> std::io::Result<(Child, Option<Broker>)> {
    let Order {
        job,
        task_env,
        handler_env,
        ..
    } = order;

    let mut command;
    if job.has_launcher() {
        command = Command::new("/proc/self/exe");
        command
            .arg0("task-launcher")
            .args([launcher::ARGUMENT, &serde_json::to_string(job)?]);
        command
            .envs(task_env)
            .env(launcher::ENVIRONMENT, serde_json::to_string(handler_env)?);
        command.stdin(Stdio::null()).stdout(Stdio::piped());
    } else {
        command = launcher::command(job, None);
        command
            .envs(task_env)
            .envs(handler_env)
            .stdout(output.try_clone()?);
    }

    // The child inherits the score, so that the kernel kills it before the daemon or the
    // supervisor.
    let own_score = std::fs::read(OOM_SCORE)
        .and_then(|own_score| std::fs::write(OOM_SCORE, "1000").map(|()| own_score));
    command.stderr(output);
    let started = match &job.sandbox {
        Some(sandbox) => sandbox
            .spawn(command)
            .map(|(child, broker)| (child, Some(broker))),
        None => command.process_group(0).spawn().map(|child| (child, None)),
    };
    let _ = own_score.and_then(|own_score| std::fs::write(OOM_SCORE, own_score));
    started
}

/// Waits until this process has no child.
async fn reap_all(child_ended: &mut Signal) {
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some(_)) | Err(Errno::INTR) => tokio::task::yield_now().await,
            Ok(None) => drop(child_ended.recv().await),
            Err(_) => return,
        }
    }
}

/// Waits for the end of `program`. Reaps its orphans meanwhile, which would stay zombies and use up
/// process ids.
async fn reap_until(program: Pid, child_ended: &mut Signal) -> std::io::Result<End> {
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some((pid, status))) if pid == program => {
                let signal = || End::Signal(status.terminating_signal().unwrap_or(0));
                return Ok(status.exit_status().map_or_else(signal, End::Exited));
            }
            Ok(Some(_)) | Err(Errno::INTR) => tokio::task::yield_now().await,
            Ok(None) => drop(child_ended.recv().await),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Returns when a limit is exceeded.
async fn exceeded(job: &Job, is_full: impl Fn(&[Pid]) -> bool) -> std::io::Result<End> {
    for round in 1u32.. {
        sleep(MEASURE_INTERVAL).await;

        let processes = descendants::of(getpid())?;
        if usage::threads(&processes) > job.processes.saturating_add(job.has_launcher().into()) {
            return Ok(End::Processes);
        }
        if usage::memory(getpid(), &processes, job.memory) > job.memory {
            return Ok(End::Memory);
        }
        if round.is_multiple_of(ROUNDS_PER_DISK_CHECK) && is_full(&processes) {
            return Ok(End::Disk);
        }
    }
    std::future::pending().await
}

/// Kills descendants until this process has no child. It adopts orphans, so it then has no
/// descendants at all. If only processes of other users are left, gives up and returns one.
async fn kill_all() -> std::io::Result<Option<Pid>> {
    loop {
        match wait(WaitOptions::NOHANG) {
            Err(Errno::CHILD) => return Ok(None),
            Ok(Some(_)) => {}
            Ok(None) | Err(Errno::INTR) => {
                if descendants::kill(Roots::Children)? == 0
                    && let Some(survivor) = descendants::foreign()?
                {
                    return Ok(Some(survivor));
                }
                sleep(Duration::from_millis(1)).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Copies the program's output to its log on a new thread, which returns the output's tail.
fn save_output(mut printed: PipeReader, mut writer: Writer) -> JoinHandle<String> {
    std::thread::spawn(move || {
        let mut tail = VecDeque::with_capacity(2 * TAIL_BYTES);
        let mut buffer = [0; TAIL_BYTES];
        let mut saved = true;

        while let Ok(read @ 1..) = printed.read(&mut buffer) {
            // The program continues when the disk is full.
            saved = saved && writer.write(&buffer[..read]).is_ok();
            tail.extend(&buffer[..read]);
            tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
        }

        String::from_utf8_lossy(tail.make_contiguous()).into_owned()
    })
}
