//! The demo's time limit: it may take as long as it needs, but must not stand still.

use std::time::Duration;

use tokio::sync::watch;

/// Notes progress, and what the demo waits for. Cheap to clone; clones share both.
#[derive(Clone, Default)]
pub struct Progress {
    awaited: watch::Sender<String>,
    /// The member that has last ended by itself.
    lost: watch::Sender<Option<&'static str>>,
}

impl Progress {
    /// Starts the time limit anew.
    pub fn advance(&self) {
        self.awaited.send_modify(|_| {});
    }

    /// Notes what to name if the demo stalls now. This is no progress.
    pub fn wait_for(&self, what: String) {
        self.awaited.send_if_modified(|awaited| {
            *awaited = what;
            false
        });
    }

    pub fn lose(&self, member: &'static str) {
        self.lost.send_replace(Some(member));
    }

    /// Returns the name of the next member that ends by itself.
    pub async fn next_loss(&self) -> &'static str {
        let _ = self.lost.subscribe().wait_for(Option::is_some).await;
        self.lost.send_replace(None).unwrap_or_default()
    }

    /// Returns an error message once there was no progress for `limit`.
    pub async fn stalled(&self, limit: Option<Duration>) -> String {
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
            "no progress for {limit:?} while waiting for {awaited}. On a slow machine, raise `--timeout`"
        )
    }
}
