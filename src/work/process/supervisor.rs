//! The supervisor of a task's program: a child process of the daemon, and the ancestor of everything the program starts.
//!
//! It adopts orphans, so that no process leaves the attempt by losing its parent. It ends them all when the program has
//! ended, when a limit is exceeded, and when its standard input ends: then the attempt was cancelled or the daemon died.
//! Its answer on standard output is a [`Verdict`] in JSON.

use std::{
    collections::VecDeque,
    io::{PipeReader, Read, Write},
    os::{fd::AsFd, unix::process::CommandExt},
    path::{Path, PathBuf},
    process::{ExitCode, Stdio},
    thread::JoinHandle,
    time::Duration,
};

use rustix::{
    io::Errno,
    process::{Pid, Resource, Rlimit, WaitOptions, getpid, set_child_subreaper, setrlimit, wait},
};
use serde::{Deserialize, Serialize};
use tokio::{
    io::AsyncReadExt,
    net::unix::pipe,
    signal::unix::{Signal, SignalKind, signal},
    time::{MissedTickBehavior, interval, sleep},
};

use super::{
    descendants::{self, Roots},
    folder,
    printed::Writer,
};

/// The first argument of a supervisor; the second is its [`Job`] in JSON.
pub const ARGUMENT: &str = "supervise-task";
/// The name of its process. Under the daemon's, `pkill -9 ipfs-kit` would kill both and leave the program running.
pub const NAME: &str = "task-supervisor";
/// How often memory and processes are measured, and every how many times the disk space.
const MEASURE: Duration = Duration::from_millis(200);
const DISK_EVERY: u32 = 5;
/// How much of the end of the program's output is kept.
const TAIL_BYTES: usize = 4096;

/// The command to run, and its limits.
#[derive(Debug, Serialize, Deserialize)]
pub struct Job {
    pub command: Vec<String>,
    pub time_ms: u64,
    pub memory: u64,
    pub processes: u64,
    pub disk: u64,
    /// Path and beginning of the names of the files for what the program prints.
    pub printed: PathBuf,
}

/// How the program ended.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum End {
    Exited(i32),
    Signal(i32),
    Time,
    Memory,
    Processes,
    Disk,
    NotStarted(String),
}

/// The supervisor's answer.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    pub end: End,
    /// The end of what the program printed.
    pub tail: String,
}

/// Runs the supervisor if this process was started as one; returns the process's exit code.
pub fn run_if_asked() -> Option<ExitCode> {
    let mut arguments = std::env::args().skip(1);
    if arguments.next().as_deref() != Some(ARGUMENT) {
        return None;
    }
    let job = arguments.next().and_then(|text| serde_json::from_str::<Job>(&text).ok());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let (Some(job), Ok(runtime)) = (job, runtime) else {
        let _ = writeln!(std::io::stderr(), "error: '{ARGUMENT}' is not a command; the daemon runs tasks by it");
        return Some(ExitCode::from(2));
    };
    match runtime.block_on(supervise(&job)) {
        Ok(Some(verdict)) => {
            let answer = serde_json::to_string(&verdict).unwrap_or_default();
            // Fails when the daemon has gone, which changes nothing.
            let _ = std::io::stdout().write_all(answer.as_bytes());
            Some(ExitCode::SUCCESS)
        }
        Ok(None) => {
            if let Ok(here) = std::env::current_dir() {
                folder::remove(&here);
            }
            Some(ExitCode::SUCCESS)
        }
        Err(error) => {
            let _ = runtime.block_on(kill_all());
            let _ = writeln!(std::io::stderr(), "error: the task's program could not be supervised: {error}");
            Some(ExitCode::FAILURE)
        }
    }
}

/// Runs the program; `None` when the attempt was cancelled. Afterwards none of its processes is left.
async fn supervise(job: &Job) -> std::io::Result<Option<Verdict>> {
    set_child_subreaper(Some(getpid()))?;
    // Programs can run without it.
    let _ = std::fs::write("/proc/self/comm", NAME);
    // A crash must not fill the disk.
    setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?;
    let mut lifeline = pipe::Receiver::from_owned_fd(std::io::stdin().as_fd().try_clone_to_owned()?)?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let child_ended = signal(SignalKind::child())?;
    // The input does not count.
    let most = folder::disk_space(Path::new(".")).saturating_add(job.disk);
    let is_full = || folder::disk_space(Path::new(".")) > most;
    let (printed, output) = std::io::pipe()?;
    let mut command = std::process::Command::new(&job.command[0]);
    command.args(&job.command[1..]).stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
    // A process group of its own: scripts end their children by `kill 0`.
    let started = command.process_group(0).spawn();
    // Its copies of the pipe would keep the reader waiting.
    drop(command);
    let program = match started {
        Ok(child) => Pid::from_child(&child),
        Err(error) => {
            return Ok(Some(Verdict {
                end: End::NotStarted(why_not_started(&job.command[0], &error)),
                tail: String::new(),
            }));
        }
    };
    let reader = save_output(printed, Writer::new(job.printed.clone()));
    let mut byte = [0];
    let end = tokio::select! {
        end = reap_until(program, child_ended) => Some(end?),
        exceeded = exceeded(job, is_full) => Some(exceeded?),
        () = sleep(Duration::from_millis(job.time_ms)) => Some(End::Time),
        _ = lifeline.read(&mut byte) => None,
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
    };
    kill_all().await?;
    let end = end.map(|end| if end == End::Exited(0) && is_full() { End::Disk } else { end });
    let tail = reader.join().unwrap_or_default();
    Ok(end.map(|end| Verdict { end, tail }))
}

/// The kernel reports a script's missing interpreter as if the script were missing.
fn why_not_started(program: &str, error: &std::io::Error) -> String {
    let mut start = Vec::new();
    let _ = std::fs::File::open(program).and_then(|file| file.take(256).read_to_end(&mut start));
    let start = String::from_utf8_lossy(&start);
    match (Errno::from_io_error(error), start.strip_prefix("#!").and_then(|rest| rest.split('\n').next())) {
        (Some(Errno::NOENT), Some(line)) if line.ends_with('\r') => "it has Windows line ends; save it with LF".into(),
        (Some(Errno::NOENT), Some(line)) => format!("its interpreter {:?} is missing", line.trim()),
        (Some(Errno::NOEXEC), None) => format!("{error}; a script needs a first line such as #!/bin/sh"),
        _ => error.to_string(),
    }
}

/// Waits for the end of `program`. Reaps its orphans meanwhile, which would stay zombies and use up process ids.
async fn reap_until(program: Pid, mut child_ended: Signal) -> std::io::Result<End> {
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
async fn exceeded(job: &Job, is_full: impl Fn() -> bool) -> std::io::Result<End> {
    let mut measuring = interval(MEASURE);
    measuring.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for round in 1u32.. {
        measuring.tick().await;
        let usage = descendants::usage(job.memory)?;
        if usage.processes > job.processes {
            return Ok(End::Processes);
        }
        if usage.memory > job.memory {
            return Ok(End::Memory);
        }
        if round.is_multiple_of(DISK_EVERY) && is_full() {
            return Ok(End::Disk);
        }
    }
    std::future::pending().await
}

/// Kills until this process has no child. Orphans become its children, so that it has no other descendants then either.
async fn kill_all() -> std::io::Result<()> {
    loop {
        match wait(WaitOptions::NOHANG) {
            Err(Errno::CHILD) => return Ok(()),
            Ok(Some(_)) => {}
            Ok(None) | Err(Errno::INTR) => {
                descendants::kill(Roots::Children)?;
                sleep(Duration::from_millis(1)).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Saves what the program prints; returns the end of it.
fn save_output(mut printed: PipeReader, mut writer: Writer) -> JoinHandle<String> {
    std::thread::spawn(move || {
        let (mut tail, mut buffer) = (VecDeque::with_capacity(2 * TAIL_BYTES), [0; TAIL_BYTES]);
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
