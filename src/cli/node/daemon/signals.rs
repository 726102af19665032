//! The signals that stop a process.

use tokio::signal::unix::{SignalKind, signal};

use crate::{base::platform, cli::Failure};

/// The signals that stop a process: SIGINT, SIGTERM and SIGHUP.
pub(in crate::cli) struct Stop {
    signals: [tokio::signal::unix::Signal; 2],
    /// `None` when the process was started by `nohup`.
    hangup: Option<tokio::signal::unix::Signal>,
}

impl Stop {
    /// Installs the signal handlers.
    pub(in crate::cli) fn listen() -> Result<Self, Failure> {
        let listen = |kind| {
            signal(kind).map_err(|e| Failure::new(format!("cannot listen for signals: {e}")))
        };
        Ok(Stop {
            signals: [
                listen(SignalKind::interrupt())?,
                listen(SignalKind::terminate())?,
            ],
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
        let [interrupt, terminate] = &mut self.signals;
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {}, _ = hangup => {} }
    }
}
