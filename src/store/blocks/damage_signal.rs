//! Tells those who have promised to keep DAGs that stored blocks now count as missing.

use tokio::sync::{Notify, watch};

use super::Blocks;

#[derive(Default)]
pub(super) struct DamageSignal {
    waiter: Notify,
    watchers: watch::Sender<()>,
}

impl DamageSignal {
    /// Announces one loss. Its blocks must count as missing already.
    pub fn notify_one(&self) {
        self.watchers.send_replace(());
        self.waiter.notify_one();
    }

    pub async fn notified(&self) {
        self.waiter.notified().await;
    }
}

impl Blocks {
    /// Changes with each loss from now on. Unlike [`Blocks::found_damage`], it is for any number of
    /// callers.
    pub(crate) fn watch_damage(&self) -> watch::Receiver<()> {
        self.inner.core.dropped.watchers.subscribe()
    }

    /// Whether damage on the disk or a problem of the archive is known, also from before this
    /// start.
    pub(crate) async fn may_lack_blocks(&self) -> bool {
        let has_problem = self
            .archive()
            .is_some_and(|archive| archive.problem().is_some());
        has_problem || !self.lost().await.is_ok_and(|lost| lost.is_empty())
    }
}
