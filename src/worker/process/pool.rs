//! The daemon's pool of supervisors. An idle supervisor is reused for its handler's next attempt,
//! because starting this binary takes longer than running a small program.

use std::{
    io,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use rustix::process::Pid;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdin, ChildStdout, Command},
};
use tokio_util::sync::CancellationToken;

use ipfs_kit_base::time;

use super::{
    descendants,
    supervisor::{self, Order, Verdict},
};

/// How long a supervisor is kept without an attempt.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of a supervisor's verdict.
const MAX_VERDICT_BYTES: u64 = 64 * 1024;

/// A handle to a supervisor process. When it is dropped, the supervisor ends its attempt, removes
/// the attempt's folder, and exits.
#[derive(Debug)]
pub(super) struct Supervisor {
    process: Child,
    orders: ChildStdin,
    verdicts: BufReader<ChildStdout>,
}

impl Supervisor {
    fn start() -> io::Result<Self> {
        // An upgrade may have replaced or removed the binary at its original path.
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

    /// Waits for the attempt to end. Returns `None` if the supervisor failed or was killed.
    pub(super) async fn verdict(&mut self) -> Option<Verdict> {
        let mut line = String::new();
        (&mut self.verdicts)
            .take(MAX_VERDICT_BYTES)
            .read_line(&mut line)
            .await
            .ok()?;
        serde_json::from_str(&line).ok()
    }

    pub(super) async fn stop(mut self) -> io::Result<ExitStatus> {
        drop(self.orders);
        drop(self.verdicts);
        self.process.wait().await
    }

    /// Stops the attempt, and waits until its processes have ended. `kill` ends their grace.
    pub(super) async fn cancel(mut self, kill: &CancellationToken) {
        drop(self.orders);
        drop(self.verdicts);
        kill.run_until_cancelled(self.process.wait()).await;

        // A process has no id once it has been reaped.
        if let Some(pid) = self.process.id().and_then(|id| Pid::from_raw(id as i32)) {
            descendants::send(pid, supervisor::END_OF_GRACE);
            let _ = self.process.wait().await;
        }
    }
}

/// The idle supervisors of one handler.
#[derive(Debug, Default)]
pub(super) struct Pool {
    /// Each supervisor with its expiry, as a time since boot.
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
    pub(crate) async fn assign(&self, order: &Order) -> io::Result<Supervisor> {
        let line = serde_json::to_string(order)? + "\n";
        while let Some(mut supervisor) = self.take() {
            // The supervisor may have been killed while it was idle.
            if supervisor.orders.write_all(line.as_bytes()).await.is_ok() {
                return Ok(supervisor);
            }
        }

        let mut supervisor = Supervisor::start()?;
        supervisor.orders.write_all(line.as_bytes()).await?;
        Ok(supervisor)
    }

    /// Returns a supervisor to the pool.
    pub(super) fn keep(&self, supervisor: Supervisor) {
        self.idle()
            .push((supervisor, time::since_boot() + IDLE_TIMEOUT));
    }

    /// Ends the supervisors that have been idle for too long.
    pub(super) fn trim(&self) {
        self.idle()
            .retain(|(_, expiry)| *expiry > time::since_boot());
    }
}
