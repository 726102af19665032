//! Notifies the services that keep DAGs complete when stored blocks are found to be damaged.

use tokio::sync::{Notify, watch};

use super::Blocks;

#[derive(Default)]
pub(super) struct DamageSignal {
    /// Wakes the one caller of [`Blocks::found_damage`].
    waiter: Notify,
    watchers: watch::Sender<()>,
}

impl DamageSignal {
    /// Announces one loss. Its blocks must count as missing already.
    pub(super) fn notify_one(&self) {
        self.watchers.send_replace(());
        self.waiter.notify_one();
    }

    pub(super) async fn notified(&self) {
        self.waiter.notified().await;
    }
}

impl Blocks {
    /// A receiver that is notified of each loss from now on. Unlike [`Blocks::found_damage`], this
    /// supports any number of callers.
    pub fn watch_damage(&self) -> watch::Receiver<()> {
        self.inner.core.dropped.watchers.subscribe()
    }

    /// Whether the disk is known to have damage or the archive a problem, including those found
    /// before this start.
    pub async fn may_lack_blocks(&self) -> bool {
        let has_problem = self
            .archive()
            .is_some_and(|archive| archive.problem().is_some());
        has_problem || !self.lost().await.is_ok_and(|lost| lost.is_empty())
    }
}
