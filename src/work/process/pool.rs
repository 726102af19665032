//! The daemon's side of supervisors. One whose attempt has ended waits for the next attempt of its
//! handler, because starting this binary takes longer than a small program does.

use std::{
    io,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdin, ChildStdout, Command},
};

use super::supervisor::{self, Order, Verdict};
use crate::base::time;

/// How long a supervisor is kept without an attempt.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest answer of a supervisor, in bytes.
const MAX_VERDICT_BYTES: u64 = 64 * 1024;

/// A supervisor's process. When this is dropped, it ends its attempt, removes that one's folder,
/// and exits.
#[derive(Debug)]
pub struct Supervisor {
    process: Child,
    orders: ChildStdin,
    verdicts: BufReader<ChildStdout>,
}

impl Supervisor {
    fn start() -> io::Result<Self> {
        // Not the binary's path, where an upgrade may have put another one or none.
        let mut command = Command::new("/proc/self/exe");
        command.arg0(supervisor::NAME).arg(supervisor::ARGUMENT);
        command
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        // A process group of its own, so that Ctrl-C in the daemon's terminal does not reach it.
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .process_group(0);

        let mut process = command.spawn()?;
        let orders = process.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let verdicts = process.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Supervisor {
            process,
            orders,
            verdicts: BufReader::new(verdicts),
        })
    }

    /// Waits for the end of its attempt; `None` if it has failed or was ended from outside.
    pub async fn verdict(&mut self) -> Option<Verdict> {
        let mut line = String::new();
        (&mut self.verdicts)
            .take(MAX_VERDICT_BYTES)
            .read_line(&mut line)
            .await
            .ok()?;
        serde_json::from_str(&line).ok()
    }

    pub async fn stop(mut self) -> io::Result<ExitStatus> {
        drop(self.orders);
        drop(self.verdicts);
        self.process.wait().await
    }
}

/// The idle supervisors of one handler.
#[derive(Debug, Default)]
pub struct Pool {
    /// Each with the time since boot at which it expires.
    idle: Mutex<Vec<(Supervisor, Duration)>>,
}

impl Pool {
    fn idle(&self) -> MutexGuard<'_, Vec<(Supervisor, Duration)>> {
        self.idle.lock()
    }

    fn take(&self) -> Option<Supervisor> {
        self.idle().pop().map(|(supervisor, _)| supervisor)
    }

    /// Hands an attempt to an idle supervisor, or else to a new one.
    pub async fn assign(&self, order: &Order) -> io::Result<Supervisor> {
        let line = serde_json::to_string(order)? + "\n";
        while let Some(mut supervisor) = self.take() {
            // It may have been killed while it waited.
            if supervisor.orders.write_all(line.as_bytes()).await.is_ok() {
                return Ok(supervisor);
            }
        }

        let mut supervisor = Supervisor::start()?;
        supervisor.orders.write_all(line.as_bytes()).await?;
        Ok(supervisor)
    }

    pub fn keep(&self, supervisor: Supervisor) {
        self.idle()
            .push((supervisor, time::since_boot() + IDLE_TIMEOUT));
    }

    /// Ends the supervisors that have been idle for too long.
    pub fn trim(&self) {
        self.idle()
            .retain(|(_, expiry)| *expiry > time::since_boot());
    }
}
