//! Finds all servers of a region of the key space, so that its keys share their lookups.

use std::{collections::BTreeMap, ops::ControlFlow};

use ipfs_kit_base::{PeerId, random};

use super::{
    kademlia::{Kademlia, MAX_BITS, Remote},
    position::{KadId, common_bits, distance, flipped, kad_id, key_near},
    table::K,
    wire::{self, MessageType},
};

/// Lookups for one region. A few suffice; the limit is for servers that invent others.
const MAX_LOOKUPS: usize = 32;
/// The shortest prefix of an unreliable region, which bounds its width.
const MIN_UNRELIABLE_BITS: usize = 4;

/// The part of the key space around a position, with all its servers that answer.
pub(super) struct Region {
    position: KadId,
    /// The number of leading bits that all positions in the region share.
    pub(super) bits: usize,
    /// The servers that answered, by position. Some lie just outside the region.
    pub(super) servers: BTreeMap<KadId, PeerId>,
    /// The lookup found few of many known servers: the link may have stalled, or the DHT has
    /// shrunk.
    unreliable: bool,
}

impl Region {
    pub(super) fn contains(&self, position: &KadId) -> bool {
        common_bits(position, &self.position) >= self.bits
    }

    /// The servers that store the record of a position.
    pub(super) fn closest(&self, position: &KadId) -> Vec<PeerId> {
        let mut all: Vec<_> = self
            .servers
            .iter()
            .map(|(server, peer)| (distance(position, server), peer))
            .collect();
        if all.len() > K {
            all.select_nth_unstable_by_key(K, |(distance, _)| *distance);
        }
        all.into_iter().take(K).map(|(_, peer)| *peer).collect()
    }

    /// Whether the region contains the closest servers of each of its positions.
    fn is_sufficient(&self) -> bool {
        self.bits == 0
            || self
                .servers
                .keys()
                .filter(|server| self.contains(server))
                .count()
                >= K
    }
}

impl<R: Remote> Kademlia<R> {
    /// The region that one lookup of a key covers.
    pub(super) async fn region(&self, key: &[u8]) -> Region {
        let request = wire::request(MessageType::FindNode, key);
        let lookup = self
            .walk(request, None, |_, _| ControlFlow::Continue(()))
            .await;
        let servers: BTreeMap<_, _> = lookup
            .answered_peers()
            .map(|peer| (kad_id(&peer.to_bytes()), peer))
            .collect();

        let expects_many = !self.is_private() && self.table().known() >= K;
        let unreliable = servers.is_empty() || (servers.len() < K / 2 && expects_many);
        let min_bits = if unreliable { MIN_UNRELIABLE_BITS } else { 0 };
        let bits = lookup.covered_bits().clamp(min_bits, MAX_BITS);

        Region {
            position: kad_id(key),
            bits,
            servers,
            unreliable,
        }
    }

    /// Doubles a region until it has [`K`] servers, or is the whole DHT.
    pub(super) async fn widen(&self, region: &mut Region) {
        let mut lookups = 0;
        while !region.unreliable && !region.is_sufficient() {
            // Explore the sibling half. Each lookup covers a part of it, and queues the rest.
            let mut unexplored = vec![(flipped(&region.position, region.bits - 1), region.bits)];
            while let Some((prefix, bits)) = unexplored.pop() {
                let part = self.region(&key_near(&prefix, bits, random::bytes())).await;
                region.servers.extend(part.servers);
                lookups += 1;
                if part.unreliable || lookups == MAX_LOOKUPS {
                    return;
                }
                unexplored
                    .extend((bits..part.bits).map(|bit| (flipped(&part.position, bit), bit + 1)));
            }

            region.bits -= 1;
        }
    }

    /// Estimates how many leading bits the positions of two neighbouring regions share, from the
    /// servers around this node.
    pub(super) fn area_bits(&self) -> usize {
        let own = kad_id(&self.local.to_bytes());
        let farthest = self
            .table()
            .closest(&own, K)
            .get(K - 1)
            .map(|peer| kad_id(&peer.to_bytes()));
        farthest.map_or(0, |position| {
            common_bits(&position, &own).clamp(1, MAX_BITS) - 1
        })
    }
}
