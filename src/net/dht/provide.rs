//! Announces this node as a provider. Many keys are announced by regions, several at a time: the
//! servers of a region are looked up once, and each gets the records of its keys on few streams.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicBool, Ordering},
};

use futures::{FutureExt, StreamExt, future::join_all, stream};
use tokio::sync::Semaphore;

use ipfs_kit_base::{Cid, Hash, PeerId};

use super::{
    kademlia::{Kademlia, Remote},
    position::{KadId, common_bits, kad_id},
    region::Region,
    wire::{self, MessageType},
};
use crate::Audience;

/// The longest key of a provider record (specs/kad-dht). Servers reset the stream over a longer
/// one.
const MAX_KEY_BYTES: usize = 80;
/// Regions that are looked up at a time. Each leaves dials of dead servers pending, which the swarm
/// limits.
const MAX_REGIONS: usize = 8;
/// The share of the connection limit that each concurrent region needs. Keeps a node with a low
/// limit from trimming a transfer's connection for an announcement.
const CONNECTIONS_PER_REGION: usize = 32;
/// Concurrent streams of records for each concurrent region.
const STREAMS_PER_REGION: usize = 4;
/// Concurrent streams when a single key is announced.
const SINGLE_KEY_STREAMS: usize = 10;
/// Records sent on one stream.
const MAX_RECORDS: usize = 256;

/// The position of a key, and its index among the keys.
type KeyPosition = (KadId, usize);

/// Called once for each key, with its index and the number of servers that stored its record.
pub(super) type OnStored<'a> = &'a (dyn Fn(usize, usize) + Sync);

/// Whether a CID gets provider records. An inline CID holds its content, so no peer searches for
/// it.
pub fn is_announced(cid: &Cid) -> bool {
    cid.hash().code() != Hash::Identity.code() && cid.hash().encoded_len() <= MAX_KEY_BYTES
}

/// The limits that all announcements by regions share.
pub(super) struct ProvideLimits {
    regions: Semaphore,
    streams: Semaphore,
}

impl ProvideLimits {
    pub(super) fn new(max_connections: usize) -> Self {
        let regions = (max_connections / CONNECTIONS_PER_REGION).clamp(1, MAX_REGIONS);
        ProvideLimits {
            regions: Semaphore::new(regions),
            streams: Semaphore::new(regions * STREAMS_PER_REGION),
        }
    }
}

/// Appends `hubs` to `servers`, without duplicates.
pub(super) fn with_hubs(mut servers: Vec<PeerId>, hubs: &[PeerId]) -> Vec<PeerId> {
    servers.retain(|server| !hubs.contains(server));
    servers.extend(hubs);
    servers
}

impl<R: Remote> Kademlia<R> {
    /// Announces this node as a provider of the keys.
    pub(super) async fn provide(
        &self,
        keys: &[Vec<u8>],
        audience: Audience,
        on_stored: OnStored<'_>,
    ) {
        let mut order = Vec::with_capacity(keys.len());
        for (key_index, key) in keys.iter().enumerate() {
            if key.len() <= MAX_KEY_BYTES {
                order.push((kad_id(key), key_index))
            } else {
                on_stored(key_index, 0)
            }
        }

        // Go's servers refuse a record without addresses. Hubs accept it, because they can
        // introduce the provider.
        if audience == Audience::Members || self.remote.own_addresses().is_empty() {
            return self.announce_region(None, &order, keys, on_stored).await;
        }

        if let [(_, key_index)] = order[..] {
            // A single key does not wait behind a sweep.
            let servers = with_hubs(self.closest(&keys[key_index]).await, &self.remote.hubs());
            let sending = stream::iter(servers)
                .map(|server| self.announce(server, vec![&keys[key_index][..]]));
            let stored = sending
                .buffer_unordered(SINGLE_KEY_STREAMS)
                .filter(|stored| std::future::ready(*stored))
                .count()
                .boxed();
            return on_stored(key_index, stored.await);
        }

        order.sort_unstable();
        let bits = self.area_bits();
        let offline = AtomicBool::new(false);
        let areas: Vec<_> = order
            .chunk_by(|a, b| common_bits(&a.0, &b.0) >= bits)
            .map(|area| self.announce_area(area, keys, &offline, on_stored).boxed())
            .collect();
        stream::iter(areas)
            .buffer_unordered(MAX_REGIONS)
            .count()
            .boxed()
            .await;
    }

    /// Announces neighbouring keys, region by region. `offline` is set when no server answers a
    /// lookup.
    async fn announce_area(
        &self,
        mut rest: &[KeyPosition],
        keys: &[Vec<u8>],
        offline: &AtomicBool,
        on_stored: OnStored<'_>,
    ) {
        while let Some((position, first)) = rest.first()
            && !offline.load(Ordering::Relaxed)
        {
            let permit = self.provide_limits.regions.acquire().await;
            let mut region = self.region(&keys[*first]).await;
            offline.fetch_or(region.servers.is_empty(), Ordering::Relaxed);

            // A whole region takes about three lookups, so one or two keys get a lookup each.
            let is_dense = rest
                .get(2)
                .is_some_and(|(third, _)| common_bits(third, position) + 1 >= region.bits);
            let mut inside = 1;
            if is_dense || region.bits == 0 {
                self.widen(&mut region).await;
                inside = rest.partition_point(|(other, _)| region.contains(other));
            }
            drop(permit);

            self.announce_region(Some(&region), &rest[..inside], keys, on_stored)
                .await;
            rest = &rest[inside..];
        }

        rest.iter()
            .for_each(|(_, key_index)| on_stored(*key_index, 0));
    }

    /// Sends records to the hubs, and to the servers of their region.
    async fn announce_region(
        &self,
        region: Option<&Region>,
        positions: &[KeyPosition],
        keys: &[Vec<u8>],
        on_stored: OnStored<'_>,
    ) {
        let mut by_server: HashMap<PeerId, Vec<usize>> = HashMap::new();
        let hubs = self.remote.hubs();
        for (index, (position, _)) in positions.iter().enumerate() {
            let closest = region
                .map(|region| region.closest(position))
                .unwrap_or_default();
            for server in with_hubs(closest, &hubs) {
                by_server.entry(server).or_default().push(index);
            }
            tokio::task::coop::consume_budget().await;
        }

        let sending = by_server
            .into_iter()
            .map(|(server, mut indexes)| async move {
                let mut sent = 0;
                for batch in indexes.chunks(MAX_RECORDS) {
                    let _permit = self.provide_limits.streams.acquire().await;
                    let batch_keys = batch
                        .iter()
                        .map(|index| &keys[positions[*index].1][..])
                        .collect();
                    // Each further stream would wait for its timeout too.
                    if !self.announce(server, batch_keys).await {
                        break;
                    }
                    sent += batch.len();
                }
                indexes.truncate(sent);
                indexes
            });

        let mut stored = vec![0; positions.len()];
        for index in join_all(sending).await.into_iter().flatten() {
            stored[index] += 1;
        }
        for ((_, key_index), servers) in positions.iter().zip(stored) {
            on_stored(*key_index, servers);
        }
    }

    /// Sends `ADD_PROVIDER` for keys to a server; true once it has processed them.
    async fn announce(&self, server: PeerId, keys: Vec<&[u8]>) -> bool {
        let own = wire::peer(self.local, &self.remote.own_addresses());
        let record = |key| {
            let mut record = wire::request(MessageType::AddProvider, key);
            record.provider_peers.push(own.clone());
            record
        };

        // `ADD_PROVIDER` has no response, so a final request on the same stream confirms the
        // records.
        let last = wire::request(MessageType::FindNode, &self.local.to_bytes());
        let messages = keys.into_iter().map(record).chain([last]).collect();
        self.exchange(server, messages).await.is_ok()
    }
}
