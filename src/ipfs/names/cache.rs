//! The results of recent lookups. Concurrent callers share one lookup.

use std::{num::NonZeroUsize, sync::Arc, time::Duration};

use bytes::Bytes;
use lru::LruCache;
use tokio::sync::OnceCell;

use ipfs_kit_base::PeerId;

use super::{
    ContentPath, Name, NameError, Record,
    routers::{Reach, newest},
};

const MAX_NAMES: NonZeroUsize = NonZeroUsize::new(1024).expect("it is not zero");

/// The target of a name: the IPNS record of a key, or the DNSLink of a domain.
#[derive(Clone)]
pub(super) enum Target {
    Record(Arc<Record>),
    Link(ContentPath),
    /// A domain's last link, which DNS has not confirmed in time.
    LastLink(ContentPath),
}

/// The result of one lookup.
#[derive(Clone)]
pub(super) struct Entry {
    pub target: Result<Target, NameError>,
    /// When the entry expires, as time since boot.
    pub expires_at: Duration,
    /// The record that this node held as a DHT server at the time of the lookup. When the publisher
    /// replaces it, the entry is outdated.
    pub held: Option<Bytes>,
}

/// The shared result of a lookup, which is empty while the lookup runs.
pub(super) type Slot = Arc<OnceCell<Entry>>;

pub(super) struct Cache {
    slots: LruCache<(Name, Reach), Slot>,
    /// The newest record seen for each name. It outlasts the TTL, so that a server with an old
    /// record cannot roll a name back.
    newest: LruCache<PeerId, Record>,
}

impl Cache {
    pub(super) fn new() -> Self {
        Cache {
            slots: LruCache::sparse(MAX_NAMES),
            newest: LruCache::sparse(MAX_NAMES),
        }
    }

    /// The slot of a name. An expired or outdated entry is replaced by an empty slot.
    pub(super) fn slot(
        &mut self,
        name: &Name,
        reach: Reach,
        held: &Option<Bytes>,
        now: Duration,
    ) -> Slot {
        let slot = self
            .slots
            .get_or_insert_mut((name.clone(), reach), Slot::default);
        if slot
            .get()
            .is_some_and(|entry| entry.expires_at <= now || entry.held != *held)
        {
            *slot = Slot::default();
        }
        slot.clone()
    }

    /// Drops the entries of a name; a lookup that is running serves only its present callers.
    pub(super) fn forget(&mut self, name: &Name) {
        for reach in [Reach::Local, Reach::Dht, Reach::All] {
            self.slots.pop(&(name.clone(), reach));
        }
    }

    /// Remembers a verified record, and returns the name's newest record that has not expired.
    pub(super) fn newest(
        &mut self,
        name: PeerId,
        record: Option<Record>,
        now_ms: u64,
    ) -> Option<Record> {
        let valid =
            |record: Option<Record>| record.filter(|record| !record.remaining(now_ms).is_zero());
        let best = newest([self.newest.pop(&name), record].map(valid))?;
        self.newest.put(name, best.clone());
        Some(best)
    }
}
