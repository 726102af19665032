//! Announces this node as a provider. Many keys are announced region by region: the servers of a region are looked up
//! once, and each gets the records of all its keys on one stream.

use std::collections::{BTreeMap, HashMap};

use futures::{StreamExt, stream};

use super::{
    kademlia::{Kademlia, MAX_BITS, Remote},
    position::{KadId, common_bits, distance, flipped, kad_id, key_near},
    table::K,
    wire::{self, MessageType},
};
use crate::base::{PeerId, random};

/// Concurrent announcements to servers.
const MAX_SERVERS: usize = 10;
/// Records sent on one stream.
const MAX_RECORDS: usize = 256;
/// Lookups for one region. A few suffice; the limit is for servers that invent others.
const MAX_LOOKUPS: usize = 32;
/// The region of a lookup that has found few of many known servers: the link may have stalled, or the DHT has shrunk.
const DOUBTFUL_BITS: usize = 4;

/// Part of the key space with all its servers.
pub(super) struct Region {
    /// Leading bits that all its positions share.
    pub(super) bits: usize,
    servers: BTreeMap<KadId, PeerId>,
}

fn with_hubs(mut servers: Vec<PeerId>, hubs: &[PeerId]) -> Vec<PeerId> {
    servers.retain(|server| !hubs.contains(server));
    servers.extend(hubs);
    servers
}

impl<R: Remote> Kademlia<R> {
    /// Announces this node as a provider of a key. Returns how many servers have stored the record.
    pub(super) async fn provide(&self, key: &[u8]) -> usize {
        let servers = with_hubs(self.closest(key).await, &self.remote.hubs());
        let announced = servers.into_iter().map(|server| self.announce(server, vec![key]));
        stream::iter(announced).buffer_unordered(MAX_SERVERS).filter(|stored| std::future::ready(*stored)).count().await
    }

    /// As [`Kademlia::provide`] for many keys; the numbers have their order.
    pub(super) async fn provide_all(&self, keys: &[Vec<u8>]) -> Vec<usize> {
        let mut stored = vec![0; keys.len()];
        let mut order: Vec<(KadId, usize)> = keys.iter().enumerate().map(|(at, key)| (kad_id(key), at)).collect();
        order.sort_unstable();
        let mut rest = &order[..];
        while let Some((position, first)) = rest.first() {
            let region = self.region(&keys[*first], position).await;
            if region.servers.is_empty() {
                break;
            }
            let inside = rest.partition_point(|(other, _)| common_bits(other, position) >= region.bits);
            let (here, behind) = rest.split_at(inside);
            for (at, servers) in self.announce_region(&region, here, keys).await {
                stored[at] += servers;
            }
            rest = behind;
        }
        stored
    }

    /// Sends the records of one region. Returns how many servers have stored each.
    async fn announce_region(
        &self,
        region: &Region,
        positions: &[(KadId, usize)],
        keys: &[Vec<u8>],
    ) -> HashMap<usize, usize> {
        let mut by_server: HashMap<PeerId, Vec<usize>> = HashMap::new();
        let hubs = self.remote.hubs();
        for (position, at) in positions {
            let mut closest: Vec<_> =
                region.servers.iter().map(|(server, peer)| (distance(position, server), *peer)).collect();
            closest.sort_unstable_by_key(|(distance, _)| *distance);
            for server in with_hubs(closest.into_iter().take(K).map(|(_, server)| server).collect(), &hubs) {
                by_server.entry(server).or_default().push(*at);
            }
        }
        let batches = by_server.into_iter().flat_map(|(server, all)| {
            let batches: Vec<_> = all.chunks(MAX_RECORDS).map(<[usize]>::to_vec).collect();
            batches.into_iter().map(move |batch| (server, batch))
        });
        let announced = batches.map(|(server, batch)| async move {
            let stored = self.announce(server, batch.iter().map(|at| &keys[*at][..]).collect()).await;
            if stored { batch } else { Vec::new() }
        });
        let mut stored = HashMap::new();
        let mut announced = std::pin::pin!(stream::iter(announced).buffer_unordered(MAX_SERVERS));
        while let Some(batch) = announced.next().await {
            batch.into_iter().for_each(|at| *stored.entry(at).or_default() += 1);
        }
        stored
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

    /// The region around a key: at least [`K`] servers, unless the DHT has fewer, so that the closest servers of every
    /// position in it are among them.
    pub(super) async fn region(&self, key: &[u8], position: &KadId) -> Region {
        let closest = self.closest(key).await;
        let positions = |peers: Vec<PeerId>| peers.into_iter().map(|peer| (kad_id(&peer.to_bytes()), peer));
        let mut servers: BTreeMap<_, _> = positions(closest).collect();
        let bits = match servers.len() {
            K.. => servers.keys().map(|server| common_bits(server, position)).min().unwrap_or(0),
            _ if self.table().known() < K => return Region { bits: 0, servers },
            _ => return Region { bits: DOUBTFUL_BITS, servers },
        };
        // Of the half with the key the lookup has found all servers, of the other half only the closest.
        let mut halves = vec![(flipped(position, bits), bits + 1)];
        for _ in 0..MAX_LOOKUPS {
            let Some((prefix, shared)) = halves.pop() else { break };
            if shared > MAX_BITS {
                continue;
            }
            let found = self.closest(&key_near(&prefix, shared, random::bytes())).await;
            let found: Vec<_> = positions(found).collect();
            if found.len() >= K && found.iter().all(|(server, _)| common_bits(server, &prefix) >= shared) {
                halves.extend([(prefix, shared + 1), (flipped(&prefix, shared), shared + 1)]);
            }
            servers.extend(found);
        }
        Region { bits, servers }
    }
}
