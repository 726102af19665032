//! Persistent reputation: the table behind a lock, loaded at the start and saved to the soft store
//! in the background.

use std::{ops::Bound, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::{PeerId, Tasks, random, time};
use ipfs_kit_store::{Batch, Durability, Kv, StoreError};

use super::{
    find::Fitness,
    rank::{self, PeerStatus},
    reputation::{Observation, ReputationTable, Score},
};

const TABLE: &str = "reputation";
const PAGE_SIZE: usize = 1024;
const SAVE_INTERVAL: Duration = Duration::from_secs(5);

/// The reputation of peers, across restarts. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ReputationStore {
    inner: Arc<Inner>,
}

struct Inner {
    table: Mutex<ReputationTable>,
    soft: Arc<dyn Kv>,
    /// Held while records are saved, so that they reach the store in the order of their changes.
    saving: Mutex<()>,
}

impl ReputationStore {
    /// Loads the records of the soft store. If it cannot be read, reputation starts empty.
    pub(crate) fn open(soft: Arc<dyn Kv>) -> ReputationStore {
        let mut table = ReputationTable::new();
        let mut after: Option<Vec<u8>> = None;
        loop {
            let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let page = match soft.scan(TABLE, from, Bound::Unbounded, PAGE_SIZE) {
                Ok(page) => page,
                Err(error) => {
                    warn!(%error, "failed to read peer reputation; scores start at 0.5");
                    break;
                }
            };

            for (key, value) in &page {
                table.restore(key, value);
            }
            match page.last() {
                Some((key, _)) if page.len() == PAGE_SIZE => after = Some(key.clone()),
                _ => break,
            }
        }

        ReputationStore {
            inner: Arc::new(Inner {
                table: Mutex::new(table),
                soft,
                saving: Mutex::default(),
            }),
        }
    }

    /// Saves changed records every few seconds and when the tasks are stopped.
    pub(crate) fn save_in_background(&self, tasks: &Tasks) {
        let store = self.clone();
        let group = tasks.clone();
        tasks.spawn_graceful("save reputation", async move {
            let mut ticks = tokio::time::interval(SAVE_INTERVAL);
            ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

            loop {
                let stop = tokio::select! {
                    () = group.stopped() => true,
                    _ = ticks.tick() => false,
                };

                let saver = store.clone();
                if let Err(error) = ipfs_kit_base::spawn_blocking(move || saver.save()).await {
                    warn!(%error, "failed to save peer reputation");
                }
                if stop {
                    return;
                }
            }
        });
    }

    /// Saves the records that changed since the last call; blocks on the store.
    pub(crate) fn save(&self) {
        if let Err(error) = self.commit() {
            warn!(
                %error,
                "failed to save peer reputation; recent observations will be lost on restart"
            );
        }
    }

    fn commit(&self) -> Result<(), StoreError> {
        let _guard = self.inner.saving.lock();
        let dirty = self.table().take_dirty();
        if dirty.is_empty() {
            return Ok(());
        }

        let mut batch = Batch::new();
        for (key, value) in dirty {
            match value {
                Some(value) => batch.put(TABLE, key, value),
                None => batch.delete(TABLE, key),
            }
        }
        self.inner.soft.commit(batch, Durability::Lazy)
    }

    /// As [`ReputationStore::save`], and makes the records durable.
    pub(super) fn sync(&self) -> Result<(), StoreError> {
        self.commit()?;
        self.inner.soft.sync()?;

        if self.inner.soft.drops_writes() {
            let reason = "the store's folder is not writable; see the daemon's log".into();
            return Err(StoreError::Engine {
                engine: "soft",
                reason,
            });
        }
        Ok(())
    }

    fn table(&self) -> MutexGuard<'_, ReputationTable> {
        self.inner.table.lock()
    }

    /// Records an observation of a peer.
    pub(crate) fn note(&self, peer: PeerId, observation: Observation) {
        self.table()
            .note(peer, observation, time::unix_ms(), random::fraction());
    }

    /// Bans a peer at the operator's request.
    pub(crate) fn ban(&self, peer: PeerId, until_ms: u64) {
        self.table().ban(peer, until_ms, time::unix_ms());
    }

    /// Ends a ban; false when there is none.
    pub(crate) fn unban(&self, peer: &PeerId) -> bool {
        self.table().unban(peer, time::unix_ms())
    }

    /// The peers that the operator has banned, and until when.
    pub(crate) fn blocked(&self) -> Vec<(PeerId, u64)> {
        self.table().blocked(time::unix_ms())
    }

    /// A peer's score.
    pub(crate) fn score(&self, peer: &PeerId) -> Score {
        self.table().score(peer, time::unix_ms())
    }

    /// Whether requests may go to a peer: neither banned nor in backoff.
    pub(crate) fn usable(&self, peer: &PeerId) -> bool {
        self.table().usable(peer, time::unix_ms())
    }

    /// Whether a provider search returns a peer.
    pub(crate) fn fitness(&self, peer: &PeerId) -> Fitness {
        let table = self.table();
        let now = time::unix_ms();
        match table.score(peer, now).banned_until_ms {
            Some(_) => Fitness::Banned,
            None if table.usable(peer, now) => Fitness::Usable,
            None => Fitness::Resting,
        }
    }

    /// Sorts peers, best first.
    pub(crate) fn rank(&self, peers: &mut [PeerId]) {
        let table = self.table();
        let now = time::unix_ms();
        rank::rank(peers, |peer| PeerStatus {
            usable: table.usable(peer, now),
            value: table.score(peer, now).value,
        });
    }

    /// Those of `peers` that have delivered blocks, best first.
    pub(crate) fn deliverers(&self, peers: impl IntoIterator<Item = PeerId>) -> Vec<PeerId> {
        let mut known: Vec<PeerId> = {
            let table = self.table();
            let now = time::unix_ms();
            peers
                .into_iter()
                .filter(|peer| table.has_delivered(peer, now))
                .collect()
        };
        self.rank(&mut known);
        known
    }

    /// All peers with a record, best first.
    pub(crate) fn scores(&self) -> Vec<(PeerId, Score)> {
        self.table().scores(time::unix_ms())
    }
}
