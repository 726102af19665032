//! The supervisor of a task's program: a child process of the daemon, and the ancestor of
//! everything the program starts.
//!
//! It adopts orphans, so that no process leaves the attempt by losing its parent. It ends them all
//! when the program has ended, when a limit is exceeded, and when its standard input ends: then the
//! attempt was cancelled or the daemon died. It runs one attempt at a time: it reads an [`Order`]
//! and answers with a [`Verdict`], each a line of JSON.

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

use super::{
    descendants::{self, Roots},
    folder,
    launcher::{self, Environment, Report},
    memory_guard::MemoryGuard,
    printed::Writer,
    sandbox::Sandbox,
    usage,
};
use crate::base::platform::{self, Broker};

/// The argument of a supervisor.
pub const ARGUMENT: &str = "supervise-task";
/// The name of its process. Under the daemon's, `pkill -9 ipfs-kit` would kill both and leave the
/// program running.
pub const NAME: &str = "task-supervisor";
/// How often memory and processes are measured, and every how many times the disk space.
const MEASURE: Duration = Duration::from_millis(200);
const DISK_EVERY: u32 = 5;
/// How much of the end of the program's output is kept.
const TAIL_BYTES: usize = 4096;
/// The exit status of `env` when it does not find an interpreter.
const NOT_FOUND: i32 = 127;
/// How readily the kernel kills this process when memory runs out, up to 1000.
const OOM_SCORE: &str = "/proc/self/oom_score_adj";

/// One attempt.
#[derive(Serialize, Deserialize)]
pub struct Order {
    pub job: Job,
    pub folder: PathBuf,
    pub task_env: Environment,
    /// These apply to the program alone. `LD_PRELOAD` would run code in the launcher before it
    /// enters the sandbox.
    pub handler_env: Environment,
}

/// The command to run, and its limits.
#[derive(Debug, Serialize, Deserialize)]
pub struct Job {
    pub command: Vec<String>,
    pub sandbox: Option<Sandbox>,
    /// The entries to skip, if the program runs once for each file.
    pub each: Option<Vec<String>>,
    pub time_ms: u64,
    /// The time from SIGTERM to SIGKILL.
    pub grace_ms: u64,
    pub memory: u64,
    pub processes: u64,
    pub disk: u64,
    /// Path and beginning of the names of the files for what the program prints.
    pub printed: PathBuf,
}

impl Job {
    fn has_launcher(&self) -> bool {
        self.sandbox.is_some() || self.each.is_some()
    }
}

/// How the program ended.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum End {
    Exited(i32),
    Signal(i32),
    Time,
    Memory,
    /// It was the largest attempt when the daemon's cgroup neared its limit; both are in bytes.
    CgroupMemory {
        used: u64,
        limit: u64,
    },
    Processes,
    Disk,
    NotStarted(String),
    /// The files of a run cannot be opened.
    NoFile(String),
}

/// The supervisor's answer.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    pub end: End,
    /// The end of what the program printed.
    pub tail: String,
    /// The file on which it failed.
    pub file: Option<String>,
    /// A process of another user, which could not be killed.
    pub survivor: Option<i32>,
}

impl Verdict {
    /// Whether the supervisor can take another attempt. After other ends it may have a child, or
    /// the memory guard's lock.
    pub fn leaves_nothing(&self) -> bool {
        matches!(self.end, End::Exited(_)) && self.survivor.is_none()
    }
}

/// What a supervisor waits for.
struct Events {
    /// Its standard input.
    lifeline: BufReader<pipe::Receiver>,
    terminate: Signal,
    interrupt: Signal,
    child_ended: Signal,
}

/// Runs the supervisor if this process was started as one; returns the process's exit code.
pub fn run_if_asked() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    let role = arguments
        .next()
        .filter(|role| role == ARGUMENT || role == launcher::ARGUMENT)?;
    let job = arguments
        .next()
        .and_then(|text| serde_json::from_slice::<Job>(text.as_encoded_bytes()).ok());
    if let Some(job) = job.as_ref().filter(|_| role == launcher::ARGUMENT) {
        return Some(launcher::main(job));
    }
    if std::env::args_os().next()? != NAME {
        let _ = writeln!(
            std::io::stderr(),
            "error: '{ARGUMENT}' is not a command; the daemon runs tasks by it"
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
            "error: the task's program could not be supervised: {error}"
        );
        return Some(ExitCode::FAILURE);
    }
    Some(ExitCode::SUCCESS)
}

/// Runs attempts until one is cancelled, or the daemon has no more.
async fn serve() -> std::io::Result<()> {
    platform::adopt_orphans()?;
    // Programs can run without it.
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
        lifeline: BufReader::new(pipe::Receiver::from_owned_fd(
            std::io::stdin().as_fd().try_clone_to_owned()?,
        )?),
        terminate: signal(SignalKind::terminate())?,
        interrupt: signal(SignalKind::interrupt())?,
        child_ended: signal(SignalKind::child())?,
    };

    while let Some(order) = next_order(&mut events).await? {
        std::env::set_current_dir(&order.folder)?;
        let Some(verdict) = supervise(&order, &mut events).await? else {
            folder::remove(&order.folder);
            break;
        };
        std::env::set_current_dir("/")?;

        // Fails when the daemon has gone, which changes nothing.
        let _ = writeln!(std::io::stdout(), "{}", serde_json::to_string(&verdict)?);
    }
    Ok(())
}

async fn next_order(events: &mut Events) -> std::io::Result<Option<Order>> {
    let mut line = Vec::new();
    tokio::select! {
        read = events.lifeline.read_until(b'\n', &mut line) => read?,
        _ = events.terminate.recv() => return Ok(None),
        _ = events.interrupt.recv() => return Ok(None),
    };
    Ok(line
        .strip_suffix(b"\n")
        .map(serde_json::from_slice)
        .transpose()?)
}

/// Runs the program; `None` when the attempt was cancelled. Afterwards none of its processes is
/// left, nor its broker.
async fn supervise(order: &Order, events: &mut Events) -> std::io::Result<Option<Verdict>> {
    let Events {
        lifeline,
        terminate,
        interrupt,
        child_ended,
    } = events;
    let job = &order.job;

    // The input does not count.
    let here = std::env::current_dir()?;
    let most = folder::disk_space(&here).saturating_add(job.disk);
    let is_full = |processes: &[Pid]| {
        // In this order, a file that is unlinked meanwhile does not count twice.
        usage::unlinked_space(processes, &here).saturating_add(folder::disk_space(&here)) > most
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
        _ = lifeline.read(&mut byte) => None,
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
    };
    // A program beyond its memory, processes or disk gets no time to take more.
    if matches!(end, None | Some(End::Time)) {
        descendants::signal(rustix::process::Signal::TERM)?;
        tokio::select! {
            () = reap_all(child_ended) => {}
            _ = exceeded(job, is_full) => {}
            () = sleep(Duration::from_millis(job.grace_ms)) => {}
        }
    }
    let survivor = kill_all().await?.map(|pid| pid.as_raw_nonzero().get());
    let killed = guard.map(MemoryGuard::stop).transpose()?.flatten();
    let end = end.map(|end| killed.unwrap_or(end));
    let tail = match survivor {
        None => reader.join().unwrap_or_default(),
        // It keeps the pipe open.
        Some(pid) => {
            let _ = writeln!(
                std::io::stderr(),
                "warning: process {pid} of a task is another user's and keeps running"
            );
            String::new()
        }
    };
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
    let own =
        std::fs::read(OOM_SCORE).and_then(|own| std::fs::write(OOM_SCORE, "1000").map(|()| own));
    command.stderr(output);
    let started = match &job.sandbox {
        Some(sandbox) => sandbox
            .spawn(command)
            .map(|(child, broker)| (child, Some(broker))),
        None => command.process_group(0).spawn().map(|child| (child, None)),
    };
    let _ = own.and_then(|own| std::fs::write(OOM_SCORE, own));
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
        sleep(MEASURE).await;
        let processes = descendants::of(getpid())?;
        if usage::threads(&processes) > job.processes.saturating_add(job.has_launcher().into()) {
            return Ok(End::Processes);
        }
        if usage::memory(getpid(), &processes, job.memory) > job.memory {
            return Ok(End::Memory);
        }
        if round.is_multiple_of(DISK_EVERY) && is_full(&processes) {
            return Ok(End::Disk);
        }
    }
    std::future::pending().await
}

/// Kills until this process has no child. Orphans become its children, so that it has no other
/// descendants then either. Gives up when only processes of other users are left, and returns one.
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

/// Saves what the program prints; returns the end of it.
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
