//! The demo's time limit: it may take as long as it needs, but must not stand still.

use std::time::Duration;

use tokio::sync::watch;

/// Notes progress, and what the demo waits for. Cheap to clone; clones share both.
#[derive(Clone, Default)]
pub struct Progress(watch::Sender<String>);

impl Progress {
    /// Starts the time limit anew.
    pub fn advance(&self) {
        self.0.send_modify(|_| {});
    }

    /// Notes what to name if the demo stalls now. This is no progress.
    pub fn wait_for(&self, what: String) {
        self.0.send_if_modified(|awaited| {
            *awaited = what;
            false
        });
    }

    /// Returns an error message once there was no progress for `limit`.
    pub async fn stalled(&self, limit: Option<Duration>) -> String {
        let Some(limit) = limit else { return std::future::pending().await };

        let mut advances = self.0.subscribe();
        while tokio::time::timeout(limit, advances.changed()).await.is_ok() {}

        let awaited = self.0.borrow().clone();
        format!("no progress for {limit:?} while waiting for {awaited}. On a slow machine, raise `--timeout`")
    }
}
