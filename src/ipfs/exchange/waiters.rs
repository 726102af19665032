//! The local waiters for blocks, by multihash: the same bytes may be wanted under several CIDs.

use std::collections::HashMap;

use bytes::Bytes;
use tokio::sync::oneshot;

use ipfs_kit_base::{Cid, cid::Multihash};

use super::{ExchangeError, client::SessionId};

/// The block, or why it cannot be fetched.
pub(super) type Outcome = Result<Bytes, ExchangeError>;

struct Waiter {
    id: u64,
    session: SessionId,
    cid: Cid,
    done: oneshot::Sender<Outcome>,
}

/// All waiters.
#[derive(Default)]
pub(super) struct Waiters {
    waiting: HashMap<Multihash, Vec<Waiter>>,
    last_id: u64,
}

impl Waiters {
    /// Adds a waiter; returns its id for [`Waiters::remove`] and the receiver of the outcome.
    pub(super) fn add(
        &mut self,
        session: SessionId,
        cid: Cid,
    ) -> (u64, oneshot::Receiver<Outcome>) {
        let (done, outcome) = oneshot::channel();
        self.last_id += 1;
        self.waiting.entry(*cid.hash()).or_default().push(Waiter {
            id: self.last_id,
            session,
            cid,
            done,
        });
        (self.last_id, outcome)
    }

    /// Removes a waiter. True when no other waiter of its session wants this CID.
    pub(super) fn remove(&mut self, session: SessionId, cid: &Cid, id: u64) -> bool {
        let Some(waiters) = self.waiting.get_mut(cid.hash()) else {
            return false;
        };

        waiters.retain(|waiter| waiter.id != id);
        let last = !waiters
            .iter()
            .any(|waiter| waiter.session == session && waiter.cid == *cid);
        if waiters.is_empty() {
            self.waiting.remove(cid.hash());
        }
        last
    }

    /// Whether there is a waiter for this multihash.
    pub(super) fn has(&self, hash: &Multihash) -> bool {
        self.waiting.contains_key(hash)
    }

    /// The CIDs of all waiters.
    pub(super) fn cids(&self) -> impl Iterator<Item = Cid> {
        self.waiting.values().flatten().map(|waiter| waiter.cid)
    }

    /// Removes the waiters for this multihash.
    pub(super) fn take(&mut self, hash: &Multihash) -> RemovedWaiters {
        RemovedWaiters(self.waiting.remove(hash).unwrap_or_default())
    }
}

/// Removed waiters, to be notified.
pub(super) struct RemovedWaiters(Vec<Waiter>);

impl RemovedWaiters {
    /// The CIDs under which the waiters want the block.
    pub(super) fn cids(&self) -> impl Iterator<Item = &Cid> {
        self.0.iter().map(|waiter| &waiter.cid)
    }

    /// Sends the outcome to every waiter.
    pub(super) fn notify(self, outcome: &Outcome) {
        for waiter in self.0 {
            let _ = waiter.done.send(outcome.clone());
        }
    }
}
