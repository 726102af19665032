//! The provider records of this node: its own, without a limit, and those of other peers, bounded.
//! Both expire after 48 hours and persist in a [`DhtStore`].

use std::{
    cmp::Reverse,
    collections::{BTreeSet, HashMap},
    net::IpAddr,
    sync::Arc,
};

use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::Notify;

use ipfs_kit_base::{Multiaddr, PeerId, time};

use super::{
    super::{
        address,
        peers::{self, AddressBook, SwarmState},
    },
    DhtStore, StoreChange,
    value_store::{self, ValueStore},
    wire,
};

/// The lifetime of a record, in milliseconds.
const TTL_MS: u64 = 48 * 3600 * 1000;
/// The maximum number of providers stored for one key, which all fit into a response.
const MAX_PROVIDERS: usize = 20;
/// The longest key, in bytes: a multihash.
const MAX_KEY_BYTES: usize = 128;
/// Records in one read from the store.
const PAGE_RECORDS: usize = 1000;
/// The first byte of the store key of this node's own records.
const OWN_PREFIX: u8 = b'o';
/// The first byte of the store key of other peers' records.
const REMOTE_PREFIX: u8 = b'r';

/// Changes to be written to the store. Bounded: only the last change of each record is kept.
#[derive(Debug, Default)]
pub(in super::super) struct PendingWrites {
    changes: Mutex<HashMap<Vec<u8>, Option<Vec<u8>>>>,
    notify: Notify,
}

impl PendingWrites {
    pub(in super::super) fn put(&self, key: Vec<u8>, value: Option<Vec<u8>>) {
        self.changes.lock().insert(key, value);
        self.notify.notify_one();
    }

    /// Takes the pending changes.
    pub(super) fn take(&self) -> Vec<StoreChange> {
        std::mem::take(&mut *self.changes.lock())
            .into_iter()
            .collect()
    }

    /// Resolves when there may be changes.
    pub(super) async fn changed(&self) {
        self.notify.notified().await;
    }
}

#[derive(Clone, Debug)]
struct StoredRecord {
    provider: PeerId,
    addrs: Vec<Multiaddr>,
    expires_ms: u64,
    origin: Origin,
}

/// The origin of a record, which decides the order of eviction.
#[derive(Clone, Copy, Debug, Default)]
struct Origin {
    /// The IP address of the provider's connection; for records from the store, that of its first
    /// listen address.
    ip: Option<IpAddr>,
    /// The address book has a proven address of the provider.
    proven: bool,
}

/// The expiry times and keys of one provider's records.
type ExpiryIndex = BTreeSet<(u64, Vec<u8>)>;

/// A provider's rank for eviction. The greatest rank loses a record first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct EvictionRank {
    records: usize,
    earliest_expiry_ms: Reverse<u64>,
    provider: PeerId,
}

/// The provider records.
#[derive(Debug)]
pub(in super::super) struct ProviderStore {
    local: PeerId,
    /// The maximum number of records of other peers.
    max: usize,
    /// The expiry time of each of this node's own records, in Unix milliseconds.
    own: HashMap<Vec<u8>, u64>,
    remote: HashMap<Vec<u8>, Vec<StoredRecord>>,
    /// The number of records of other peers.
    count: usize,
    /// The expiry times of other peers' records, by provider.
    expiries: HashMap<PeerId, ExpiryIndex>,
    ranks: BTreeSet<EvictionRank>,
    pending_writes: Arc<PendingWrites>,
    /// The sources of [`Origin`].
    origins: Option<(Arc<AddressBook>, Arc<SwarmState>)>,
}

impl ProviderStore {
    /// An empty store for up to `max` records of other peers.
    pub(super) fn new(local: PeerId, max: usize) -> Self {
        ProviderStore {
            local,
            max: max.max(1),
            own: HashMap::new(),
            remote: HashMap::new(),
            count: 0,
            expiries: HashMap::new(),
            ranks: BTreeSet::new(),
            pending_writes: Arc::default(),
            origins: None,
        }
    }

    /// Loads the persisted records of providers and values, without damaged and expired ones; stops
    /// at the first error of the store.
    pub(in super::super) fn load(
        local: PeerId,
        max: usize,
        store: &dyn DhtStore,
    ) -> (Self, ValueStore) {
        let mut records = ProviderStore::new(local, max);
        let mut values = ValueStore::new(records.pending_writes.clone());
        let now = time::unix_ms();

        let mut after = None::<Vec<u8>>;
        loop {
            let page = match store.load(after.as_deref(), PAGE_RECORDS) {
                Ok(page) => page,
                Err(error) => {
                    warn!(
                        error,
                        "failed to read the persisted DHT records; continuing without them"
                    );
                    return (records, values);
                }
            };

            for (key, row) in &page {
                let restored = match key.split_first() {
                    Some((&value_store::PREFIX, key)) => values.restore(key, row, now),
                    _ => records.restore(key, row, now),
                };
                if !restored {
                    records.pending_writes.put(key.clone(), None);
                }
            }

            if page.len() < PAGE_RECORDS {
                return (records, values);
            }
            after = page.last().map(|(key, _)| key.clone());
        }
    }

    /// Sets where the origin of a new record is looked up.
    pub(in super::super) fn with_origins(
        self,
        book: Arc<AddressBook>,
        state: Arc<SwarmState>,
    ) -> Self {
        ProviderStore {
            origins: Some((book, state)),
            ..self
        }
    }

    pub(in super::super) fn pending_writes(&self) -> Arc<PendingWrites> {
        self.pending_writes.clone()
    }

    /// Restores a record from its row in the store. Returns false if the row should be deleted.
    fn restore(&mut self, key: &[u8], value: &[u8], now: u64) -> bool {
        let Some((head, rest)) = value.split_first_chunk::<8>() else {
            return false;
        };

        // A clock that was set back must not extend the lifetime.
        let expires_ms = u64::from_be_bytes(*head).min(now + TTL_MS);
        if expires_ms <= now {
            return false;
        }

        match key.split_first() {
            Some((&OWN_PREFIX, key)) if key.len() <= MAX_KEY_BYTES => {
                self.own.insert(key.to_vec(), expires_ms);
                true
            }
            // Rows of the saved peers.
            Some((&peers::PREFIX, _)) => true,
            Some((&REMOTE_PREFIX, rest_key)) => {
                let Some((len, rest_key)) = rest_key.split_first() else {
                    return false;
                };
                let Some((key, _)) = rest_key.split_at_checked(usize::from(*len)) else {
                    return false;
                };
                let Ok(peer) = wire::Peer::decode(rest) else {
                    return false;
                };
                let Some((provider, addrs)) = wire::peers(&[peer]).next() else {
                    return false;
                };

                let origin = Origin {
                    ip: addrs.first().and_then(address::ip),
                    proven: false,
                };
                self.insert_remote(
                    key.to_vec(),
                    StoredRecord {
                        provider,
                        addrs,
                        expires_ms,
                        origin,
                    },
                );
                true
            }
            _ => false,
        }
    }

    fn own_key(key: &[u8]) -> Vec<u8> {
        [&[OWN_PREFIX], key].concat()
    }

    fn remote_key(key: &[u8], provider: &PeerId) -> Vec<u8> {
        [
            [REMOTE_PREFIX].as_slice(),
            &[key.len() as u8],
            key,
            &provider.to_bytes(),
        ]
        .concat()
    }

    /// Picks the provider to evict from a full key: the oldest record of the IP address with the
    /// most records, proven providers last. The identities of one machine thus evict only each
    /// other.
    fn pick_evicted(records: &[StoredRecord], incoming: &StoredRecord) -> Option<PeerId> {
        let same_ip = |stored: &StoredRecord| {
            records
                .iter()
                .chain([incoming])
                .filter(|other| other.origin.ip == stored.origin.ip)
                .count()
        };
        let victim = records.iter().max_by_key(|stored| {
            (
                !stored.origin.proven,
                same_ip(stored),
                Reverse(stored.expires_ms),
            )
        });
        victim.map(|stored| stored.provider)
    }

    /// Inserts or replaces a record of another peer; at the limit the provider with the most
    /// records loses its oldest.
    fn insert_remote(&mut self, key: Vec<u8>, stored: StoredRecord) {
        self.remove_remote(&key, &stored.provider);
        if let Some(records) = self
            .remote
            .get(&key)
            .filter(|records| records.len() >= MAX_PROVIDERS)
            && let Some(evicted) = Self::pick_evicted(records, &stored)
        {
            self.evict(&key, &evicted);
        }

        while self.count >= self.max {
            let Some(largest) = self.ranks.last().map(|rank| rank.provider) else {
                break;
            };
            let Some((_, oldest)) = self
                .expiries
                .get(&largest)
                .and_then(BTreeSet::first)
                .cloned()
            else {
                break;
            };
            self.evict(&oldest, &largest);
        }

        self.count += 1;
        self.update_expiries(stored.provider, |expiries| {
            expiries.insert((stored.expires_ms, key.clone()))
        });

        // Most keys have one or two providers, but a `Vec` would allocate for four.
        let providers = self.remote.entry(key).or_default();
        providers.reserve_exact(1);
        providers.push(stored);
    }

    /// Changes the expiry index of a provider, and updates its eviction rank.
    fn update_expiries(&mut self, provider: PeerId, change: impl FnOnce(&mut ExpiryIndex) -> bool) {
        let rank_of = |expiries: &ExpiryIndex| {
            let (earliest_expiry_ms, _) = expiries.first()?;
            Some(EvictionRank {
                records: expiries.len(),
                earliest_expiry_ms: Reverse(*earliest_expiry_ms),
                provider,
            })
        };

        let mut expiries = self.expiries.remove(&provider).unwrap_or_default();
        if let Some(rank) = rank_of(&expiries) {
            self.ranks.remove(&rank);
        }

        change(&mut expiries);
        if let Some(rank) = rank_of(&expiries) {
            self.ranks.insert(rank);
            self.expiries.insert(provider, expiries);
        }
    }

    /// Removes a record of another peer from memory.
    fn remove_remote(&mut self, key: &[u8], provider: &PeerId) -> bool {
        let Some(records) = self.remote.get_mut(key) else {
            return false;
        };
        let Some(at) = records
            .iter()
            .position(|stored| stored.provider == *provider)
        else {
            return false;
        };

        let stored = records.swap_remove(at);
        if records.is_empty() {
            self.remote.remove(key);
        }

        self.count -= 1;
        self.update_expiries(stored.provider, |expiries| {
            expiries.remove(&(stored.expires_ms, key.to_vec()))
        });
        true
    }

    /// Removes a record of another peer from memory and the store.
    fn evict(&mut self, key: &[u8], provider: &PeerId) {
        if self.remove_remote(key, provider) {
            self.pending_writes
                .put(Self::remote_key(key, provider), None);
        }
    }

    /// Removes expired records.
    pub(super) fn sweep(&mut self, now_ms: u64) {
        let expired = self.expiries.iter().flat_map(|(provider, expiries)| {
            expiries
                .iter()
                .take_while(|(expires_ms, _)| *expires_ms <= now_ms)
                .map(|(_, key)| (*provider, key.clone()))
        });
        for (provider, key) in expired.collect::<Vec<_>>() {
            self.evict(&key, &provider);
        }

        let pending_writes = &self.pending_writes;
        self.own.retain(|key, expires_ms| {
            let keep = *expires_ms > now_ms;
            if !keep {
                pending_writes.put(Self::own_key(key), None);
            }
            keep
        });
    }

    /// The unexpired records of a key; this node's own has no addresses.
    pub(super) fn of(&self, key: &[u8], now_ms: u64) -> Vec<(PeerId, Vec<Multiaddr>)> {
        let own = self
            .own
            .get(key)
            .filter(|expires_ms| **expires_ms > now_ms)
            .map(|_| (self.local, Vec::new()));
        let others = self
            .remote
            .get(key)
            .into_iter()
            .flatten()
            .filter(|stored| stored.expires_ms > now_ms);
        own.into_iter()
            .chain(others.map(|stored| (stored.provider, stored.addrs.clone())))
            .collect()
    }

    /// Stores a record of this node.
    pub(super) fn add_own(&mut self, key: &[u8], now_ms: u64) {
        let expires_ms = now_ms + TTL_MS;
        self.pending_writes
            .put(Self::own_key(key), Some(expires_ms.to_be_bytes().into()));
        self.own.insert(key.to_vec(), expires_ms);
    }

    /// Stores a record that its provider sent.
    ///
    /// # Errors
    /// A text for the log, when the key is too long.
    pub(super) fn add(
        &mut self,
        key: &[u8],
        provider: PeerId,
        addrs: Vec<Multiaddr>,
        now_ms: u64,
    ) -> Result<(), String> {
        let origin = self.origins.as_ref().map(|(book, state)| Origin {
            ip: state.ip(&provider),
            proven: book.is_proven(&provider),
        });
        self.add_with_origin(key, provider, addrs, origin.unwrap_or_default(), now_ms)
    }

    fn add_with_origin(
        &mut self,
        key: &[u8],
        provider: PeerId,
        addrs: Vec<Multiaddr>,
        origin: Origin,
        now_ms: u64,
    ) -> Result<(), String> {
        if key.len() > MAX_KEY_BYTES {
            return Err(format!(
                "a key of {} bytes is over the limit of {MAX_KEY_BYTES}",
                key.len()
            ));
        }

        let expires_ms = now_ms + TTL_MS;
        let addrs = address::fitting(addrs);
        let row = [
            &expires_ms.to_be_bytes()[..],
            &wire::peer(provider, &addrs).encode_to_vec(),
        ]
        .concat();
        self.pending_writes
            .put(Self::remote_key(key, &provider), Some(row));

        self.insert_remote(
            key.to_vec(),
            StoredRecord {
                provider,
                addrs,
                expires_ms,
                origin,
            },
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::MemoryDhtStore, *};

    impl ProviderStore {
        fn add_from(&mut self, key: &[u8], provider: PeerId, origin: Origin, now_ms: u64) {
            self.add_with_origin(
                key,
                provider,
                vec!["/ip4/127.0.0.1/tcp/1".parse().unwrap()],
                origin,
                now_ms,
            )
            .unwrap();
        }
    }

    #[test]
    fn own_records_are_unlimited_and_remote_ones_evict_the_oldest() {
        let local = PeerId::random();
        let mut records = ProviderStore::new(local, 10);
        for i in 0..3000u32 {
            records.add_own(&i.to_be_bytes(), 1000);
        }
        assert_eq!(records.own.len(), 3000);

        for i in 0..30u32 {
            records.add_from(
                &i.to_be_bytes(),
                PeerId::random(),
                Origin::default(),
                1000 + u64::from(i),
            );
        }
        assert_eq!(records.count, 10);
        assert_eq!(records.of(&29u32.to_be_bytes(), 2000).len(), 2);
        assert_eq!(records.of(&0u32.to_be_bytes(), 2000).len(), 1);

        for _ in 0..40 {
            records.add_from(b"popular", PeerId::random(), Origin::default(), 5000);
        }
        assert!(records.count <= 10 && records.of(b"popular", 6000).len() <= MAX_PROVIDERS);
        assert!(
            records
                .add(&[0; MAX_KEY_BYTES + 1], PeerId::random(), Vec::new(), 5000)
                .is_err()
        );
    }

    #[test]
    #[ignore = "slow; .ci/run slow runs it"]
    fn the_largest_provider_evicts_its_own_records() {
        let honest = PeerId::random();
        let greedy = PeerId::random();
        let mut records = ProviderStore::new(PeerId::random(), 100);
        records.add_from(b"honest", honest, Origin::default(), 1000);

        for i in 0..100_000u32 {
            records.add_from(
                &i.to_be_bytes(),
                greedy,
                Origin::default(),
                2000 + u64::from(i),
            );
        }

        assert_eq!(records.of(b"honest", 3000).len(), 1);
        assert_eq!(
            records.of(&99_999u32.to_be_bytes(), 3000).len(),
            1,
            "the newest of its own are kept"
        );
        assert_eq!(records.of(&99_900u32.to_be_bytes(), 3000).len(), 0);
    }

    #[test]
    fn records_persist_and_expire() {
        let local = PeerId::random();
        let other = PeerId::random();
        let store = MemoryDhtStore::default();
        let now = time::unix_ms();
        let mut records = ProviderStore::new(local, 100);
        records.add_own(b"mine", now);
        records.add_from(b"theirs", other, Origin::default(), now);
        records.add_from(b"gone", other, Origin::default(), now);
        records.evict(b"gone", &other);
        records.add_from(b"old", other, Origin::default(), now - TTL_MS);

        store.write(records.pending_writes.take()).unwrap();
        store
            .write(vec![
                (b"rubbish".to_vec(), Some(vec![1])),
                (b"r".to_vec(), Some(vec![255; 20])),
            ])
            .unwrap();

        let (mut back, _) = ProviderStore::load(local, 100, &store);
        assert_eq!(back.of(b"mine", now), vec![(local, vec![])]);
        assert_eq!(back.of(b"theirs", now), records.of(b"theirs", now));
        assert!(back.of(b"gone", now).is_empty() && back.of(b"old", now).is_empty());

        store.write(back.pending_writes.take()).unwrap();
        assert_eq!(store.load(None, 100).unwrap().len(), 2);

        back.sweep(now + TTL_MS);
        store.write(back.pending_writes.take()).unwrap();
        assert!(store.load(None, 100).unwrap().is_empty());
    }

    #[test]
    fn sybil_identities_of_one_ip_evict_each_other_only() {
        let mut records = ProviderStore::new(PeerId::random(), 1000);
        let from = |ip: [u8; 4], proven| Origin {
            ip: Some(ip.into()),
            proven,
        };
        let honest = PeerId::random();
        let proven = PeerId::random();
        records.add_from(b"key", honest, from([10, 0, 0, 1], false), 1000);
        records.add_from(b"key", proven, from([10, 0, 0, 9], true), 1001);

        for i in 0..100 {
            records.add_from(
                b"key",
                PeerId::random(),
                from([10, 0, 0, 9], false),
                2000 + i,
            );
        }

        let kept: Vec<_> = records
            .of(b"key", 3000)
            .into_iter()
            .map(|(peer, _)| peer)
            .collect();
        assert!(kept.len() == MAX_PROVIDERS && kept.contains(&honest) && kept.contains(&proven));
    }

    #[test]
    fn addresses_in_a_response_are_limited() {
        let mut records = ProviderStore::new(PeerId::random(), 1000);
        for _ in 0..MAX_PROVIDERS {
            let long = |i| {
                format!("/dns/{i}.{}/tcp/1", "a".repeat(150))
                    .parse()
                    .unwrap()
            };
            records
                .add(b"key", PeerId::random(), (0..16).map(long).collect(), 1000)
                .unwrap();
        }

        let of = records.of(b"key", 1000);
        let bytes: usize = of
            .iter()
            .map(|(peer, addrs)| wire::peer(*peer, addrs).encoded_len())
            .sum();
        // The other half of a response is for the closest peers.
        assert!(of.iter().all(|(_, addrs)| addrs.len() > 4) && bytes < wire::MAX_REQUEST_BYTES / 2);
    }
}
