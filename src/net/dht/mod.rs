//! The Kademlia DHTs of a node: finding and announcing providers, finding peers, and value records.
//!
//! A node takes part in one DHT, or in the public one and that of the local network. `kademlia.rs`
//! is one DHT, with `table.rs`, `lookup.rs`, `backoff.rs` and `position.rs` as its sans-IO parts;
//! `provide.rs`, `region.rs` and `sweep_order.rs` announce, `find_providers.rs`, `find_peer.rs` and
//! `reach.rs` search, `values.rs` checks value records and `refresh.rs` does the upkeep.
//! `remote.rs` and `server.rs` connect it to the streams of this node, `wire.rs` encodes messages,
//! `provider_store.rs` and `value_store.rs` keep the records of others, and this file has the
//! handle.

mod backoff;
mod find_peer;
mod find_providers;
#[cfg(any(fuzzing, test))]
pub(crate) mod fuzz;
mod get_value;
mod kademlia;
mod lookup;
mod position;
mod provide;
mod provider_store;
mod reach;
mod refresh;
mod region;
mod remote;
mod server;
mod sweep_order;
mod table;
#[cfg(test)]
mod tests;
mod value_store;
mod values;
mod wire;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{
    StreamExt,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};

use ipfs_kit_base::{Multiaddr, PeerId, Tasks, time};

pub use self::provide::is_announced;
pub use self::sweep_order::SweepOrder;
pub(super) use self::{
    kademlia::Records,
    provider_store::{PendingWrites, ProviderStore},
    refresh::Servers,
    remote::SwarmRemote,
};
use self::{
    kademlia::{Kademlia, Remote},
    reach::MovedProviders,
};
use super::{Audience, PeerFilter, error::NetError, peers::Peers};

/// The capacity of the channel that returns the providers of one search.
const FOUND_QUEUE: usize = 1024;
/// Concurrent provider searches of a handle and its clones.
const MAX_SEARCHES: usize = 16;
/// Concurrent lookups of any other kind, of a handle and its clones.
const MAX_OTHER_LOOKUPS: usize = 16;
/// How long changes of records are batched before they are written.
const WRITE_DELAY: Duration = Duration::from_millis(500);

/// A provider of the requested content, and the peer that returned the record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProviderRecord {
    /// The provider.
    pub peer: PeerId,
    /// Its addresses, unverified.
    pub addrs: Vec<Multiaddr>,
    /// The peer that returned the record; this node when it stores the record itself.
    pub from: PeerId,
}

/// A stored record: its key and value.
pub type StoreRecord = (Vec<u8>, Vec<u8>);

/// A change of the stored records: the key, and its new value or `None` to delete it.
pub type StoreChange = (Vec<u8>, Option<Vec<u8>>);

/// Persists DHT records and saved peers. Their loss is harmless. Calls may block: they run outside
/// the swarm task.
pub trait DhtStore: Send + Sync + 'static {
    /// The next `limit` records in ascending order of keys, after the key given.
    ///
    /// # Errors
    /// A text for the log.
    fn load(&self, after: Option<&[u8]>, limit: usize) -> Result<Vec<StoreRecord>, String>;

    /// Applies changes.
    ///
    /// # Errors
    /// A text for the log.
    fn write(&self, changes: Vec<StoreChange>) -> Result<(), String>;
}

/// A [`DhtStore`] in memory, for tests and nodes without a disk.
#[derive(Debug, Default)]
pub struct MemoryDhtStore {
    map: Mutex<BTreeMap<Vec<u8>, Vec<u8>>>,
}

impl DhtStore for MemoryDhtStore {
    fn load(&self, after: Option<&[u8]>, limit: usize) -> Result<Vec<StoreRecord>, String> {
        use std::ops::Bound;
        let map = self.map.lock();
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        Ok(map
            .range::<[u8], _>((from, Bound::Unbounded))
            .take(limit)
            .map(|(k, v)| (k.clone(), v.clone()))
            .collect())
    }

    fn write(&self, changes: Vec<StoreChange>) -> Result<(), String> {
        let mut map = self.map.lock();
        for (key, value) in changes {
            match value {
                Some(value) => map.insert(key, value),
                None => map.remove(&key),
            };
        }
        Ok(())
    }
}

/// Concurrency limits of lookups; provider searches have their own, because those without a result
/// take long.
struct LookupLimits {
    searches: Semaphore,
    other: Semaphore,
    moved: MovedProviders,
}

impl LookupLimits {
    fn new() -> Arc<Self> {
        Arc::new(LookupLimits {
            searches: Semaphore::new(MAX_SEARCHES),
            other: Semaphore::new(MAX_OTHER_LOOKUPS),
            moved: MovedProviders::default(),
        })
    }

    /// Waits for a permit for any lookup but a provider search.
    async fn acquire_other(&self) -> Result<SemaphorePermit<'_>, NetError> {
        self.other.acquire().await.map_err(|_| NetError::Stopped)
    }
}

/// The error of an operation that reached no DHT server.
fn no_servers() -> NetError {
    NetError::NoPeers {
        what: "the DHT".into(),
    }
}

/// The DHT handle, for all DHTs of the node. Cheap to clone; clones share the limits of concurrent
/// lookups.
#[derive(Clone)]
pub struct Dht {
    limits: Arc<LookupLimits>,
    dhts: Arc<[Arc<Kademlia<SwarmRemote>>]>,
    pub(super) peers: Peers,
    pub(super) filter: PeerFilter,
    audience: Audience,
    tasks: Tasks,
}

impl Dht {
    pub(super) fn new(servers: &Servers, peers: Peers, filter: PeerFilter, tasks: Tasks) -> Self {
        Dht {
            limits: LookupLimits::new(),
            dhts: servers.dhts(),
            peers,
            filter,
            audience: Audience::Everyone,
            tasks,
        }
    }

    /// A handle whose announcements and provider searches reach only `audience`.
    pub fn for_audience(&self, audience: Audience) -> Dht {
        Dht {
            audience,
            ..self.clone()
        }
    }

    /// A handle with its own limits of concurrent lookups, so that one group of callers does not
    /// delay another.
    pub fn separate(&self) -> Dht {
        Dht {
            limits: LookupLimits::new(),
            ..self.clone()
        }
    }

    /// Finds up to `limit` providers of `key` (a multihash's bytes). They arrive as they are found,
    /// each peer once, first those in this node's own records. Providers without addresses are
    /// looked up, and come last if that fails. The channel closes with the search, after a minute
    /// at the latest; dropping it cancels the search.
    pub async fn find_providers(&self, key: &[u8], limit: usize) -> mpsc::Receiver<ProviderRecord> {
        self.start_search(key, limit)
    }

    fn start_search(&self, key: &[u8], limit: usize) -> mpsc::Receiver<ProviderRecord> {
        let (found, receiver) = mpsc::channel(FOUND_QUEUE);
        let limits = self.limits.clone();
        let dhts = self.dhts.clone();
        let key = key.to_vec();
        let audience = self.audience;

        self.tasks.spawn("dht search", async move {
            let caller = found.clone();
            let permits = &limits.searches;
            tokio::select! {
                () = caller.closed() => {}
                () = find_providers::providers(&dhts, permits, &key, audience, limit, found) => {}
            }
        });
        receiver
    }

    /// Announces this node as a provider of `key` (a multihash's bytes) to the closest DHT servers,
    /// and stores the record here. Records expire after 48 hours, so repeat the call before then.
    /// Servers reject keys over 80 bytes.
    ///
    /// # Errors
    /// [`NetError::NoPeers`] when no other node accepted the record; this node still returns it to
    /// others.
    pub async fn provide(&self, key: &[u8]) -> Result<(), NetError> {
        match self.provide_counted(key).await? {
            0 => Err(no_servers()),
            _ => Ok(()),
        }
    }

    /// As [`Dht::provide`]; returns how many other nodes accepted the record.
    ///
    /// # Errors
    /// [`NetError::Stopped`].
    pub(crate) async fn provide_counted(&self, key: &[u8]) -> Result<usize, NetError> {
        Ok(self.provide_all(&[key.to_vec()]).await?[0])
    }

    /// As [`Dht::provide_counted`] for many keys, with far fewer messages: keys close to each other
    /// share their lookups. The counts are in the order of the keys.
    ///
    /// # Errors
    /// [`NetError::Stopped`].
    pub async fn provide_all(&self, keys: &[Vec<u8>]) -> Result<Vec<usize>, NetError> {
        self.record_own(keys);
        self.announce(keys, &|_| ()).await
    }

    /// Stores this node's own records of keys.
    pub fn record_own(&self, keys: &[Vec<u8>]) {
        if let Some(first) = self.dhts.first() {
            let mut records = first.records.providers();
            let now = time::unix_ms();
            keys.iter().for_each(|key| records.add_own(key, now));
        }
    }

    /// As [`Dht::provide_all`], but saves memory by storing no local record. Calls `on_done` once
    /// for each key, with whether a server has stored it.
    pub fn announce<'a>(
        &'a self,
        keys: &'a [Vec<u8>],
        on_done: &'a (dyn Fn(bool) + Sync),
    ) -> BoxFuture<'a, Result<Vec<usize>, NetError>> {
        Box::pin(async move {
            // Without any peer a lookup per key would be wasted time, as for many pins on an offline
            // machine.
            if self.is_alone() {
                keys.iter().for_each(|_| on_done(false));
                return Ok(vec![0; keys.len()]);
            }

            let _permit = self.limits.acquire_other().await?;
            let results = Mutex::new(vec![(self.dhts.len(), 0); keys.len()]);
            let on_stored = |index: usize, servers: usize| {
                let (pending_dhts, stored) = &mut results.lock()[index];
                *pending_dhts -= 1;
                *stored += servers;
                if *pending_dhts == 0 {
                    on_done(*stored > 0);
                }
            };
            let dhts = self.dhts.iter();
            join_all(dhts.map(|dht| dht.provide(keys, self.audience, &on_stored))).await;

            Ok(results
                .into_inner()
                .into_iter()
                .map(|(_, stored)| stored)
                .collect())
        })
    }

    /// Looks up the addresses of a peer in the DHT. Uses the address book if the peer is connected
    /// or not found.
    ///
    /// # Errors
    /// [`NetError::NotFound`], [`NetError::NoPeers`], [`NetError::Stopped`].
    pub async fn find_peer(&self, peer: PeerId) -> Result<Vec<Multiaddr>, NetError> {
        let known = self.peers.addresses_of(&peer);
        if (!known.is_empty() && self.peers.is_connected(&peer)) || peer == self.peers.local {
            return Ok(if known.is_empty() {
                self.peers.announce_addrs()
            } else {
                known
            });
        }

        let _permit = self.limits.acquire_other().await?;
        match self.look_up(peer).await {
            (found, _) if !found.is_empty() => Ok(found),
            _ if !known.is_empty() => Ok(known),
            (_, 0) => Err(no_servers()),
            _ => Err(NetError::NotFound {
                what: format!("peer {peer}"),
            }),
        }
    }

    /// Looks up a peer in all DHTs until it is connected. Returns its addresses, and how many
    /// servers have answered.
    fn look_up(&self, peer: PeerId) -> BoxFuture<'_, (Vec<Multiaddr>, usize)> {
        Box::pin(async move {
            let mut searches: FuturesUnordered<_> =
                self.dhts.iter().map(|dht| dht.find_peer(peer)).collect();
            let mut found = Vec::new();
            let mut answers = 0;

            while (found.is_empty() || !self.peers.is_connected(&peer))
                && let Some((addrs, answered)) = searches.next().await
            {
                found.extend(addrs);
                answers += answered;
            }
            (found, answers)
        })
    }

    /// The closest DHT servers of a key that answer, closest first, with their addresses.
    ///
    /// # Errors
    /// [`NetError::NoPeers`], [`NetError::Stopped`].
    pub async fn closest_peers(
        &self,
        key: &[u8],
    ) -> Result<Vec<(PeerId, Vec<Multiaddr>)>, NetError> {
        let _permit = self.limits.acquire_other().await?;
        let all = join_all(self.dhts.iter().map(|dht| dht.closest(key))).await;

        let peers: Vec<_> = all
            .into_iter()
            .flatten()
            .map(|peer| (peer, self.peers.addresses_of(&peer)))
            .collect();
        if peers.is_empty() {
            Err(no_servers())
        } else {
            Ok(peers)
        }
    }

    /// The newest value of a key that is in the DHT: a public key (`/pk/…`) or an IPNS record
    /// (`/ipns/…`).
    ///
    /// # Errors
    /// [`NetError::NotFound`], [`NetError::NoPeers`], [`NetError::Stopped`].
    pub async fn get_value(&self, key: &[u8]) -> Result<Vec<u8>, NetError> {
        let _permit = self.limits.acquire_other().await?;
        let found = join_all(self.dhts.iter().map(|dht| dht.get_value(key))).await;

        let newest = found
            .iter()
            .filter_map(|(value, _)| value.as_ref())
            .max_by_key(|(version, _)| *version);
        match newest {
            Some((_, value)) => Ok(value.to_vec()),
            None if found.iter().all(|(_, answers)| *answers == 0) => Err(no_servers()),
            None => Err(NetError::NotFound {
                what: "a value of this key".into(),
            }),
        }
    }

    /// Stores a value at the closest DHT servers; returns how many have accepted it.
    ///
    /// # Errors
    /// [`NetError::BadValue`] for an invalid or outdated value, [`NetError::NoPeers`],
    /// [`NetError::Stopped`].
    pub async fn put_value(&self, key: &[u8], value: Vec<u8>) -> Result<usize, NetError> {
        let _permit = self.limits.acquire_other().await?;
        let bad_value = |error: values::ValueError| NetError::BadValue {
            reason: error.to_string(),
        };
        values::validate(key, &value, time::unix_ms()).map_err(bad_value)?;

        // The DHTs share their records.
        let value = bytes::Bytes::from(value);
        if let Some(dht) = self.dhts.first() {
            dht.records
                .values()
                .put(key, &value, time::unix_ms())
                .map_err(bad_value)?;
        }

        let counts = join_all(self.dhts.iter().map(|dht| dht.put_value(key, &value))).await;
        match counts.into_iter().sum() {
            0 if self.is_alone() => Err(no_servers()),
            0 => Err(NetError::BadValue {
                reason: "no DHT server accepted it; they may have a newer record".into(),
            }),
            stored => Ok(stored),
        }
    }

    /// Bootstraps: looks up this node's own id to fill the routing table.
    ///
    /// # Errors
    /// [`NetError::NoPeers`] when no DHT server is known.
    pub async fn bootstrap(&self) -> Result<(), NetError> {
        if self.is_alone() {
            return Err(no_servers());
        }
        join_all(self.dhts.iter().map(|dht| dht.refresh())).await;
        Ok(())
    }

    /// The routing table of the public DHT, or of the other one: servers with the time of their
    /// last answer.
    pub fn buckets(&self, public: bool) -> Vec<Vec<(PeerId, std::time::Instant)>> {
        let dht = self
            .dhts
            .iter()
            .find(|dht| matches!(dht.remote.scope, super::address::Scope::Public) == public);
        dht.map(|dht| dht.table().buckets()).unwrap_or_default()
    }

    /// Whether keys and records go to admitted peers only.
    pub fn is_private(&self) -> bool {
        self.filter.is_private()
    }

    /// Whether no DHT server of this handle's audience is known.
    pub fn is_alone(&self) -> bool {
        if self.audience == Audience::Members {
            return self.dhts.iter().all(|dht| dht.remote.hubs().is_empty());
        }

        self.routing_table_size() == 0
            && self
                .dhts
                .iter()
                .all(|dht| dht.remote.connected().is_empty())
    }

    /// The number of known servers in the DHT that bootstrap peers lead to: the public one, where
    /// the node has two.
    pub(super) fn primary_servers(&self) -> usize {
        let Some(dht) = self.dhts.first() else {
            return 0;
        };

        let in_table = dht.table().len();
        // A connected LAN peer may speak the protocol without leading into the public DHT.
        if dht.remote.is_public() {
            in_table
        } else {
            in_table.max(dht.remote.connected().len().min(1))
        }
    }

    /// The number of servers in the routing tables that answer.
    pub fn routing_table_size(&self) -> usize {
        self.dhts.iter().map(|dht| dht.table().len()).sum()
    }
}

/// Writes changed records to the store until `tasks` stop, and once more at that point.
pub(super) async fn persist_records(
    pending_writes: Arc<PendingWrites>,
    store: Arc<dyn DhtStore>,
    tasks: Tasks,
) {
    while !tasks.is_stopped() {
        tokio::select! {
            () = tasks.stopped() => {}
            () = async {
                pending_writes.changed().await;
                tokio::time::sleep(WRITE_DELAY).await;
            } => {}
        }

        let changes = pending_writes.take();
        if changes.is_empty() {
            continue;
        }

        let store = store.clone();
        match ipfs_kit_base::spawn_blocking(move || store.write(changes)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => warn!(error, "failed to persist DHT records"),
            Err(error) => warn!(%error, "the DHT's record store failed"),
        }
    }
}
