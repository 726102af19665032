//! Stall detection for the demo: it has no overall time limit, but must keep making progress.

use std::time::Duration;

use tokio::sync::watch;

/// Tracks the demo's progress and what it is waiting for. Clones share their state.
#[derive(Clone, Default)]
pub(super) struct Progress {
    awaited: watch::Sender<String>,
    /// The last member that exited unexpectedly.
    exited: watch::Sender<Option<&'static str>>,
}

impl Progress {
    /// Reports progress, which resets the stall timer.
    pub(super) fn advance(&self) {
        self.awaited.send_modify(|_| {});
    }

    /// Describes what the demo is waiting for, for the error after a stall. Does not reset the
    /// timer.
    pub(super) fn wait_for(&self, what: String) {
        self.awaited.send_if_modified(|awaited| {
            *awaited = what;
            false
        });
    }

    pub(super) fn report_exit(&self, member: &'static str) {
        self.exited.send_replace(Some(member));
    }

    /// Returns the name of the next member that exits unexpectedly.
    pub(super) async fn next_exit(&self) -> &'static str {
        let _ = self.exited.subscribe().wait_for(Option::is_some).await;
        self.exited.send_replace(None).unwrap_or_default()
    }

    /// Returns an error message once there was no progress for `limit`.
    pub(super) async fn stalled(&self, limit: Option<Duration>) -> String {
        let Some(limit) = limit else {
            return std::future::pending().await;
        };

        let mut advances = self.awaited.subscribe();
        while tokio::time::timeout(limit, advances.changed())
            .await
            .is_ok()
        {}

        let awaited = self.awaited.borrow().clone();
        format!(
            "no progress for {limit:?} while waiting for {awaited}; on a slow machine, raise \
             `--timeout`"
        )
    }
}
