//! Announces this node as a provider. Many keys are announced by regions, several at a time: the
//! servers of a region are looked up once, and each gets the records of its keys on few streams.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicBool, Ordering},
};

use futures::{FutureExt, StreamExt, future::join_all, stream};
use tokio::sync::Semaphore;

use super::{
    kademlia::{Kademlia, Remote},
    position::{KadId, common_bits, kad_id},
    region::Region,
    wire::{self, MessageType},
};
use crate::base::{Cid, Hash, PeerId};

/// The longest key of a provider record (specs/kad-dht). Servers reset the stream over a longer
/// one.
const MAX_KEY_BYTES: usize = 80;
/// Regions that are looked up at a time. Each leaves dials of dead servers pending, which the swarm
/// limits.
const MAX_REGIONS: usize = 8;
/// A node with few connections looks up one region for each so many, so that none of a transfer is
/// trimmed for it.
const CONNECTIONS_PER_REGION: usize = 32;
/// Concurrent streams with records for each of those regions, and for a single key.
const STREAMS_PER_REGION: usize = 4;
const STREAMS_OF_KEY: usize = 10;
/// Records sent on one stream.
const MAX_RECORDS: usize = 256;

/// The position of a key, and its index among the keys.
type Placed = (KadId, usize);
/// Takes the index of a key and how many servers have stored its record, once for each key.
pub(super) type OnStored<'a> = &'a (dyn Fn(usize, usize) + Sync);

/// Whether a CID gets provider records. An inline one holds its content, so no peer searches for
/// it.
pub(crate) fn is_announced(cid: &Cid) -> bool {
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

pub(super) fn with_hubs(mut servers: Vec<PeerId>, hubs: &[PeerId]) -> Vec<PeerId> {
    servers.retain(|server| !hubs.contains(server));
    servers.extend(hubs);
    servers
}

impl<R: Remote> Kademlia<R> {
    /// Announces this node as a provider of the keys.
    pub(super) async fn provide(&self, keys: &[Vec<u8>], on_stored: OnStored<'_>) {
        let mut order = Vec::with_capacity(keys.len());
        for (at, key) in keys.iter().enumerate() {
            if key.len() <= MAX_KEY_BYTES {
                order.push((kad_id(key), at))
            } else {
                on_stored(at, 0)
            }
        }
        // Go's servers refuse a record without addresses. Hubs take it: they introduce the
        // provider.
        if self.remote.own_addresses().is_empty() {
            return self.announce_region(None, &order, keys, on_stored).await;
        }
        if let [(_, at)] = order[..] {
            // A single key does not wait behind a sweep.
            let servers = with_hubs(self.closest(&keys[at]).await, &self.remote.hubs());
            let sending =
                stream::iter(servers).map(|server| self.announce(server, vec![&keys[at][..]]));
            let stored = sending
                .buffer_unordered(STREAMS_OF_KEY)
                .filter(|stored| std::future::ready(*stored))
                .count()
                .boxed();
            return on_stored(at, stored.await);
        }
        order.sort_unstable();
        let bits = self.area_bits();
        let cut_off = AtomicBool::new(false);
        let areas: Vec<_> = order
            .chunk_by(|a, b| common_bits(&a.0, &b.0) >= bits)
            .map(|area| self.announce_area(area, keys, &cut_off, on_stored).boxed())
            .collect();
        stream::iter(areas)
            .buffer_unordered(MAX_REGIONS)
            .count()
            .boxed()
            .await;
    }

    /// Announces neighbouring keys, region by region. `cut_off` is set when no server answers a
    /// lookup.
    async fn announce_area(
        &self,
        mut rest: &[Placed],
        keys: &[Vec<u8>],
        cut_off: &AtomicBool,
        on_stored: OnStored<'_>,
    ) {
        while let Some((position, first)) = rest.first()
            && !cut_off.load(Ordering::Relaxed)
        {
            let permit = self.provide_limits.regions.acquire().await;
            let mut region = self.region(&keys[*first]).await;
            cut_off.fetch_or(region.servers.is_empty(), Ordering::Relaxed);
            // A whole region takes about three lookups, so fewer keys get one each.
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
        rest.iter().for_each(|(_, at)| on_stored(*at, 0));
    }

    /// Sends records to the hubs, and to the servers of their region.
    async fn announce_region(
        &self,
        region: Option<&Region>,
        placed: &[Placed],
        keys: &[Vec<u8>],
        on_stored: OnStored<'_>,
    ) {
        let mut by_server: HashMap<PeerId, Vec<usize>> = HashMap::new();
        let hubs = self.remote.hubs();
        for (index, (position, _)) in placed.iter().enumerate() {
            for server in with_hubs(
                region
                    .map(|region| region.closest(position))
                    .unwrap_or_default(),
                &hubs,
            ) {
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
                        .map(|index| &keys[placed[*index].1][..])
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
        let mut stored = vec![0; placed.len()];
        join_all(sending)
            .await
            .into_iter()
            .flatten()
            .for_each(|index| stored[index] += 1);
        placed
            .iter()
            .zip(stored)
            .for_each(|((_, at), servers)| on_stored(*at, servers));
    }

    /// Sends `ADD_PROVIDER` for keys to a server; true once it has processed them.
    async fn announce(&self, server: PeerId, keys: Vec<&[u8]>) -> bool {
        let own = wire::peer(self.local, &self.remote.own_addresses());
        let record = |key| {
            let mut record = wire::request(MessageType::AddProvider, key);
            record.provider_peers.push(own.clone());
            record
        };
        // `ADD_PROVIDER` has no answer; the one to a last request on the same stream confirms them.
        let last = wire::request(MessageType::FindNode, &self.local.to_bytes());
        let messages = keys.into_iter().map(record).chain([last]).collect();
        self.exchange(server, messages).await.is_ok()
    }
}
