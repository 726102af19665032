//! The signals that stop a process.

use tokio::signal::unix::{SignalKind, signal};

use ipfs_kit_base::platform;

use crate::cli::Failure;

/// The signals that stop a process: SIGINT, SIGTERM and SIGHUP.
pub(in crate::cli) struct Stop {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
    /// `None` when the process was started by `nohup`.
    hangup: Option<tokio::signal::unix::Signal>,
}

impl Stop {
    /// Installs the signal handlers.
    pub(in crate::cli) fn listen() -> Result<Self, Failure> {
        let listen = |kind| {
            signal(kind).map_err(|e| Failure::new(format!("failed to listen for signals: {e}")))
        };
        Ok(Stop {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            // A handler would replace the ignored state that nohup set.
            hangup: if platform::ignores_hangup() {
                None
            } else {
                Some(listen(SignalKind::hangup())?)
            },
        })
    }

    /// Waits for one of the signals.
    pub(in crate::cli) async fn wait(&mut self) {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };

        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = hangup => {}
        }
    }
}
