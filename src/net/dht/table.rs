//! Sans-IO: the routing table: known DHT servers in buckets, by how many leading bits their
//! position shares with this node's.
//!
//! A server that does not answer stays in its bucket until another takes its slot: when this node's
//! own link is down, no server answers, and an empty table would leave it with no server to query.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use ipfs_kit_base::PeerId;

use super::position::{KadId, common_bits, distance, kad_id};

/// The slots of a bucket, and the peers of a response (`k` in specs/kad-dht).
pub(super) const K: usize = 20;
/// A server that has not answered for this long is removed.
const MAX_AGE: Duration = Duration::from_secs(24 * 3600);
/// A refresh pings a server that has been silent for this long (specs/kad-dht).
const MAX_SILENCE: Duration = Duration::from_secs(300);
/// The maximum number of servers from one IP network in a bucket of the public DHT, so that one
/// operator cannot fill it.
const MAX_PER_NETWORK_IN_BUCKET: usize = 2;
/// The maximum number of servers from one IP network in the whole table of the public DHT.
const MAX_PER_NETWORK: usize = 3;

/// An IP network whose addresses probably have one operator: a /16 of IPv4, a /32 of IPv6.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IpNetwork {
    V4([u8; 2]),
    V6([u8; 4]),
}

impl From<IpAddr> for IpNetwork {
    fn from(ip: IpAddr) -> Self {
        match ip.to_canonical() {
            IpAddr::V4(ip) => IpNetwork::V4([ip.octets()[0], ip.octets()[1]]),
            IpAddr::V6(ip) => IpNetwork::V6(std::array::from_fn(|i| ip.octets()[i])),
        }
    }
}

#[derive(Clone, Debug)]
struct Entry {
    peer: PeerId,
    position: KadId,
    network: Option<IpNetwork>,
    /// Failed requests since the last answer.
    failures: u32,
    last_answer: Instant,
}

/// The routing table.
#[derive(Debug)]
pub(super) struct RoutingTable {
    local: KadId,
    /// Whether to limit the servers of one IP network.
    diverse: bool,
    buckets: Vec<Vec<Entry>>,
}

impl RoutingTable {
    /// An empty table; `diverse` limits the servers of one IP network.
    pub(super) fn new(local: &PeerId, diverse: bool) -> Self {
        RoutingTable {
            local: kad_id(&local.to_bytes()),
            diverse,
            buckets: Vec::new(),
        }
    }

    fn bucket(&mut self, position: &KadId) -> &mut Vec<Entry> {
        let index = common_bits(&self.local, position).min(255);
        if self.buckets.len() <= index {
            self.buckets.resize_with(index + 1, Vec::new);
        }
        &mut self.buckets[index]
    }

    /// The servers that answer, by bucket, with the time of their last answer.
    pub(super) fn buckets(&self) -> Vec<Vec<(PeerId, Instant)>> {
        let answering =
            |entry: &Entry| (entry.failures == 0).then_some((entry.peer, entry.last_answer));
        self.buckets
            .iter()
            .map(|bucket| bucket.iter().filter_map(answering).collect())
            .collect()
    }

    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.buckets.iter().flatten()
    }

    /// Adds a server that has just answered. False when its bucket is full of others that answer,
    /// or the table has enough servers of its IP network.
    pub(super) fn insert(&mut self, peer: PeerId, ip: Option<IpAddr>, now: Instant) -> bool {
        let position = kad_id(&peer.to_bytes());
        let network = ip.map(IpNetwork::from);
        let limited = self.diverse && network.is_some();
        let same_network =
            |entry: &&Entry| limited && entry.network == network && entry.peer != peer;
        let in_table = if limited {
            self.entries().filter(same_network).count()
        } else {
            0
        };

        let bucket = self.bucket(&position);
        if let Some(entry) = bucket.iter_mut().find(|entry| entry.peer == peer) {
            entry.failures = 0;
            entry.last_answer = now;
            entry.network = network.or(entry.network);
            return true;
        }

        if in_table >= MAX_PER_NETWORK
            || bucket.iter().filter(same_network).count() >= MAX_PER_NETWORK_IN_BUCKET
        {
            return false;
        }

        if bucket.len() >= K {
            let worst = bucket
                .iter()
                .enumerate()
                .filter(|(_, entry)| entry.failures > 0);
            let Some((worst, _)) =
                worst.max_by_key(|(_, entry)| (entry.failures, now - entry.last_answer))
            else {
                return false;
            };
            bucket.swap_remove(worst);
        }

        bucket.push(Entry {
            peer,
            position,
            network,
            failures: 0,
            last_answer: now,
        });
        true
    }

    /// Adds a server from an earlier run, unless its bucket is full. It counts as failed until it
    /// answers.
    pub(super) fn restore(&mut self, peer: PeerId, now: Instant) {
        let position = kad_id(&peer.to_bytes());
        let bucket = self.bucket(&position);
        if bucket.len() < K && bucket.iter().all(|entry| entry.peer != peer) {
            bucket.push(Entry {
                peer,
                position,
                network: None,
                failures: 1,
                last_answer: now,
            });
        }
    }

    /// Records that a server did not answer.
    pub(super) fn failed(&mut self, peer: &PeerId) {
        let bucket = self.bucket(&kad_id(&peer.to_bytes()));
        if let Some(entry) = bucket.iter_mut().find(|entry| entry.peer == *peer) {
            entry.failures = entry.failures.saturating_add(1);
        }
    }

    /// Removes a peer that is no longer a server.
    pub(super) fn remove(&mut self, peer: &PeerId) {
        self.bucket(&kad_id(&peer.to_bytes()))
            .retain(|entry| entry.peer != *peer);
    }

    /// Removes servers that have not answered for a day.
    pub(super) fn sweep(&mut self, now: Instant) {
        for bucket in &mut self.buckets {
            bucket.retain(|entry| {
                entry.failures == 0 || now.saturating_duration_since(entry.last_answer) < MAX_AGE
            });
        }
    }

    /// The servers closest to a position, closest first. Failed servers are included only if no
    /// server answers.
    pub(super) fn closest(&self, target: &KadId, count: usize) -> Vec<PeerId> {
        let any_responsive = !self.is_empty();
        let known = self
            .entries()
            .filter(|entry| !any_responsive || entry.failures == 0);
        let mut known: Vec<_> = known
            .map(|entry| (distance(target, &entry.position), entry.peer))
            .collect();

        if known.len() > count {
            known.select_nth_unstable_by_key(count, |(distance, _)| *distance);
            known.truncate(count);
        }
        known.sort_unstable_by_key(|(distance, _)| *distance);
        known.into_iter().map(|(_, peer)| peer).collect()
    }

    /// The servers that count as answering, but have not been heard lately.
    pub(super) fn silent(&self, now: Instant) -> Vec<PeerId> {
        let silent = self
            .entries()
            .filter(|entry| entry.failures == 0 && now >= entry.last_answer + MAX_SILENCE);
        silent.map(|entry| entry.peer).collect()
    }

    /// Whether no server answers.
    pub(super) fn is_empty(&self) -> bool {
        self.entries().all(|entry| entry.failures > 0)
    }

    /// The number of servers, including failed ones.
    pub(super) fn known(&self) -> usize {
        self.entries().count()
    }

    /// The number of servers that answer.
    pub(super) fn len(&self) -> usize {
        self.entries().filter(|entry| entry.failures == 0).count()
    }

    /// The index of the last bucket with a server that answers, which is the longest prefix that
    /// such a server shares with this node.
    pub(super) fn depth(&self) -> usize {
        self.buckets
            .iter()
            .rposition(|bucket| bucket.iter().any(|entry| entry.failures == 0))
            .unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::time;

    use super::*;

    /// Peers of the first bucket: half of all.
    fn far(local: &PeerId, count: usize) -> Vec<PeerId> {
        let here = kad_id(&local.to_bytes());
        let far = |peer: &PeerId| common_bits(&kad_id(&peer.to_bytes()), &here) == 0;
        std::iter::repeat_with(PeerId::random)
            .filter(far)
            .take(count)
            .collect()
    }

    #[test]
    fn a_full_bucket_takes_new_servers_for_those_that_fail_only() {
        let local = PeerId::random();
        let now = time::now();
        let mut table = RoutingTable::new(&local, false);
        let peers = far(&local, K + 2);
        assert_eq!(
            peers
                .iter()
                .filter(|peer| table.insert(**peer, None, now))
                .count(),
            K
        );

        table.failed(&peers[3]);
        table.failed(&peers[7]);
        table.failed(&peers[7]);
        assert_eq!(table.len(), K - 2);

        assert!(table.insert(peers[K], None, now) && table.insert(peers[3], None, now));
        let closest = table.closest(&kad_id(b"x"), 100);
        assert!(closest.contains(&peers[3]) && !closest.contains(&peers[7]) && closest.len() == K);
        assert!(!table.insert(peers[K + 1], None, now));

        table.remove(&peers[0]);
        assert!(table.insert(peers[K + 1], None, now));
    }

    #[test]
    fn after_an_outage_the_servers_are_still_known() {
        let local = PeerId::random();
        let now = time::now();
        let mut table = RoutingTable::new(&local, false);
        let peers = far(&local, 5);
        peers[1..]
            .iter()
            .for_each(|peer| assert!(table.insert(*peer, None, now)));
        table.restore(peers[0], now);
        assert_eq!((table.len(), table.closest(&kad_id(b"x"), 9).len()), (4, 4));

        peers.iter().for_each(|peer| table.failed(peer));
        assert_eq!((table.len(), table.closest(&kad_id(b"x"), 9).len()), (0, 5));

        table.insert(peers[2], None, now);
        assert_eq!(table.closest(&kad_id(b"x"), 9), [peers[2]]);

        table.sweep(now + MAX_AGE);
        table.failed(&peers[2]);
        assert_eq!(table.closest(&kad_id(b"x"), 9), [peers[2]]);
    }

    #[test]
    fn one_ip_network_has_few_slots_of_the_public_table() {
        let local = PeerId::random();
        let now = time::now();
        let ip = |last: u8| Some(IpAddr::from([198, 18, 0, last]));
        for (diverse, most) in [(true, MAX_PER_NETWORK), (false, 60)] {
            let mut table = RoutingTable::new(&local, diverse);
            let added = (0..200)
                .filter(|i| table.insert(PeerId::random(), ip(*i), now))
                .count();
            assert!(
                if diverse {
                    added == most
                } else {
                    added >= most
                },
                "{added}"
            );

            let other = far(&local, 1)[0];
            assert_eq!(
                table.insert(other, Some([198, 19, 0, 1].into()), now),
                diverse
            );
        }
    }
}
