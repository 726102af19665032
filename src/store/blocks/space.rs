//! The space within the storage limit, and the requests by which puts ask for spare blocks to be
//! reclaimed.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};

use super::Blocks;

/// Requests that may be queued; further puts wait.
const MAX_REQUESTS: usize = 256;
/// A put waits this long for the reclaimer, which may itself wait for a garbage collection.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(120);

/// A request for free space. Dropping it lets the caller continue.
pub struct SpaceRequest {
    pub bytes: u64,
    _done: oneshot::Sender<()>,
}

impl Blocks {
    /// The most bytes that this store can hold; `None` if it has no limit or has an archive.
    pub fn capacity(&self) -> Option<u64> {
        self.limit().filter(|_| !self.has_archive())
    }

    /// The bytes that still fit within the storage limit.
    pub fn free_bytes(&self) -> u64 {
        self.limit()
            .unwrap_or(u64::MAX)
            .saturating_sub(self.inner.core.index().disk_bytes())
    }

    /// Keeps later additions from protecting the blocks that are stored now, if a generation can be
    /// spared for it.
    pub fn end_generation(&self) {
        self.inner.core.generations().end_early();
    }

    /// The receiver of space requests. Only the first caller gets any, and is thereby the
    /// reclaimer.
    pub fn space_requests(&self) -> mpsc::Receiver<SpaceRequest> {
        let (sender, receiver) = mpsc::channel(MAX_REQUESTS);
        self.inner.core.reclaimer.get_or_init(|| sender);
        receiver
    }

    pub fn has_reclaimer(&self) -> bool {
        self.inner.core.reclaimer.get().is_some()
    }

    /// Waits while the reclaimer, if there is one, tries to free `bytes`.
    pub fn request_space(&self, bytes: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(reclaimer) = self.inner.core.reclaimer.get() else {
                return;
            };
            let (_done, answered) = oneshot::channel();

            let request = async {
                if reclaimer.send(SpaceRequest { bytes, _done }).await.is_ok() {
                    let _ = answered.await;
                }
            };
            let _ = tokio::time::timeout(RECLAIM_TIMEOUT, request).await;
        })
    }
}
