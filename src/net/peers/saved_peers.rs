//! Sans-IO: selects DHT servers to save with the addresses that worked, and which of them to dial
//! again after an outage or a restart.

use std::{
    cmp::Reverse,
    collections::HashMap,
    time::{Duration, Instant},
};

use ipfs_kit_base::{Multiaddr, OrderBy, PeerId, backoff::Backoff};

use super::super::StoreChange;

/// The first byte of the keys of saved peers in the store.
pub(in super::super) const PREFIX: u8 = b'p';
/// The maximum number of saved peers.
pub(super) const MAX_PEERS: usize = 256;
/// The maximum number of saved addresses for one peer; the latest success comes first.
const MAX_ADDRESSES: usize = 4;
/// A peer without a successful connection for this long is removed.
const MAX_AGE_MS: u64 = 30 * 24 * 3600 * 1000;
/// Successes within this interval are counted, and written to the store, only once.
const COUNT_INTERVAL_MS: u64 = 3600 * 1000;
/// While fewer saved peers are connected, others are dialled.
const MIN_CONNECTED: usize = 4;
/// Concurrent dials.
const MAX_DIALS: usize = 4;
/// With so many saved peers, no further addresses are probed.
const MIN_SAVED: usize = 8;
/// The wait before a saved peer is dialled again. The ceiling is high because many of them are gone
/// for good.
const REDIAL_BACKOFF: Backoff = Backoff {
    base: Duration::from_secs(1),
    max: Duration::from_secs(60),
};
/// The version of a row's format.
const FORMAT: u8 = 1;

/// An address that has worked, and whether the operator or the cluster gave it.
pub(super) type SavedAddress = (Multiaddr, bool);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    /// Connected, or disconnected by a regular close.
    Connected { since: Instant },
    /// A dial is pending.
    Dialing,
    /// Unreachable, or not dialled yet; the next dial is at `due`.
    Unreachable { due: Instant },
}

#[derive(Clone, Debug)]
struct SavedPeer {
    addrs: Vec<SavedAddress>,
    /// The time of the last counted success, in Unix milliseconds.
    last_success_ms: u64,
    successes: u32,
    status: Status,
    failures: u32,
}

/// How reliable a saved peer is; the lowest rank is evicted first. Fields compare in order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    has_trusted_address: bool,
    successes: u32,
    last_success_ms: u64,
}

/// The saved peers.
#[derive(Debug, Default)]
pub(in super::super) struct SavedPeers {
    peers: HashMap<PeerId, SavedPeer>,
}

impl SavedPeers {
    /// Restores a peer from its row in the store; false when the row is damaged or too old.
    pub(super) fn restore(&mut self, key: &[u8], value: &[u8], now_ms: u64, now: Instant) -> bool {
        let Some((peer, mut saved)) = decode(key, value, now) else {
            return false;
        };

        // A clock that was set back must not extend its age limit.
        saved.last_success_ms = saved.last_success_ms.min(now_ms);
        let keep = now_ms - saved.last_success_ms < MAX_AGE_MS && self.peers.len() < MAX_PEERS;
        if keep {
            self.peers.insert(peer, saved);
        }
        keep
    }

    /// Records a successful connection to a DHT server. Returns the changes for the store.
    pub(super) fn record_success(
        &mut self,
        peer: PeerId,
        address: SavedAddress,
        now_ms: u64,
        now: Instant,
    ) -> Vec<StoreChange> {
        let status = Status::Connected { since: now };
        let fresh = SavedPeer {
            addrs: Vec::new(),
            last_success_ms: 0,
            successes: 0,
            status,
            failures: 0,
        };
        let saved = self.peers.entry(peer).or_insert(fresh);
        let is_new_address = saved.addrs.first() != Some(&address);
        let counts = now_ms.saturating_sub(saved.last_success_ms) >= COUNT_INTERVAL_MS;
        if !is_new_address && !counts {
            return Vec::new();
        }

        saved.addrs.retain(|(other, _)| *other != address.0);
        saved.addrs.insert(0, address);
        saved.addrs.truncate(MAX_ADDRESSES);
        if counts {
            saved.successes = saved.successes.saturating_add(1);
            saved.last_success_ms = now_ms;
        }

        let mut changes = vec![(key(&peer), Some(encode(saved)))];
        if self.peers.len() > MAX_PEERS {
            let others = self.peers.iter().filter(|(other, _)| **other != peer);
            let evicted = others
                .min_by_key(|(_, saved)| saved.rank())
                .map(|(other, _)| *other);
            changes.extend(evicted.and_then(|evicted| self.forget(&evicted)));
        }
        changes
    }

    /// Removes a peer that is no longer a DHT server. Returns the change for the store.
    pub(super) fn forget(&mut self, peer: &PeerId) -> Option<StoreChange> {
        self.peers.remove(peer).map(|_| (key(peer), None))
    }

    /// Removes an address at which another peer answers. Returns the change for the store.
    pub(super) fn remove_address(
        &mut self,
        peer: &PeerId,
        address: &Multiaddr,
    ) -> Option<StoreChange> {
        let saved = self.peers.get_mut(peer)?;
        let before = saved.addrs.len();
        saved.addrs.retain(|(other, _)| other != address);
        match saved.addrs.len() {
            0 => self.forget(peer),
            left if left < before => Some((key(peer), Some(encode(saved)))),
            _ => None,
        }
    }

    /// Records a connection to the peer.
    pub(super) fn mark_connected(&mut self, peer: &PeerId, now: Instant) {
        if let Some(saved) = self.peers.get_mut(peer)
            && !saved.is_connected()
        {
            saved.status = Status::Connected { since: now };
        }
    }

    /// Records a failed dial or a lost connection, and schedules the next dial.
    pub(super) fn mark_unreachable(&mut self, peer: &PeerId, now: Instant, jitter: f64) {
        if let Some(saved) = self.peers.get_mut(peer) {
            // A short connection does not reset the backoff.
            if let Status::Connected { since } = saved.status
                && now.saturating_duration_since(since) >= REDIAL_BACKOFF.max
            {
                saved.failures = 0;
            }

            saved.failures = saved.failures.saturating_add(1);
            saved.status = Status::Unreachable {
                due: now + REDIAL_BACKOFF.wait(saved.failures, jitter),
            };
        }
    }

    /// Records the loss of the connection to the last DHT server. Peers that closed their
    /// connections earlier no longer count as connected either.
    pub(super) fn mark_lost(&mut self, last: &PeerId, now: Instant, jitter: f64) {
        let lost = self
            .peers
            .iter()
            .filter(|(peer, saved)| saved.is_connected() || *peer == last);
        for peer in lost.map(|(peer, _)| *peer).collect::<Vec<_>>() {
            self.mark_unreachable(&peer, now, jitter);
        }
    }

    /// The peers to dial now; none while enough are connected.
    pub(super) fn due(&mut self, now: Instant) -> Vec<PeerId> {
        let connected = self.peers.values().filter(|saved| saved.is_connected());
        if connected.count() >= MIN_CONNECTED {
            return Vec::new();
        }

        let dialing = self
            .peers
            .values()
            .filter(|saved| saved.status == Status::Dialing)
            .count();
        let is_due =
            |saved: &SavedPeer| matches!(saved.status, Status::Unreachable { due } if due <= now);
        let mut due: Vec<_> = self
            .peers
            .iter_mut()
            .filter(|(_, saved)| is_due(saved))
            .collect();
        due.order_by_key(|(_, saved)| (saved.failures, Reverse(saved.rank())));
        due.truncate(MAX_DIALS.saturating_sub(dialing));

        for (_, saved) in &mut due {
            saved.status = Status::Dialing;
        }
        due.into_iter().map(|(peer, _)| *peer).collect()
    }

    /// Whether more peers should be probed and saved.
    pub(super) fn needs_more(&self) -> bool {
        self.peers.len() < MIN_SAVED
    }

    pub(super) fn contains(&self, peer: &PeerId) -> bool {
        self.peers.contains_key(peer)
    }

    /// All saved peers, the most reliable first.
    pub(in super::super) fn all(&self) -> Vec<(PeerId, &[SavedAddress])> {
        let mut all: Vec<_> = self.peers.iter().collect();
        all.order_by_key(|(_, saved)| (saved.failures, Reverse(saved.rank())));
        all.into_iter()
            .map(|(peer, saved)| (*peer, &saved.addrs[..]))
            .collect()
    }
}

impl SavedPeer {
    fn is_connected(&self) -> bool {
        matches!(self.status, Status::Connected { .. })
    }

    fn rank(&self) -> Rank {
        Rank {
            has_trusted_address: self.addrs.iter().any(|(_, trusted)| *trusted),
            successes: self.successes,
            last_success_ms: self.last_success_ms,
        }
    }
}

fn key(peer: &PeerId) -> Vec<u8> {
    [PREFIX].into_iter().chain(peer.to_bytes()).collect()
}

fn encode(saved: &SavedPeer) -> Vec<u8> {
    let mut row = vec![FORMAT];
    row.extend(saved.last_success_ms.to_be_bytes());
    row.extend(saved.successes.to_be_bytes());
    for (address, trusted) in &saved.addrs {
        row.push(u8::from(*trusted));
        row.extend((address.len() as u16).to_be_bytes());
        row.extend(address.to_vec());
    }
    row
}

fn decode(key: &[u8], value: &[u8], now: Instant) -> Option<(PeerId, SavedPeer)> {
    let peer = PeerId::from_bytes(key.strip_prefix(&[PREFIX])?).ok()?;
    let value = value.strip_prefix(&[FORMAT])?;
    let (last_success_ms, value) = value.split_first_chunk::<8>()?;
    let (successes, mut rest) = value.split_first_chunk::<4>()?;

    let mut addrs = Vec::new();
    while let Some(([trusted, high, low], more)) = rest.split_first_chunk::<3>() {
        let (address, more) =
            more.split_at_checked(usize::from(u16::from_be_bytes([*high, *low])))?;
        addrs.push((Multiaddr::try_from(address.to_vec()).ok()?, *trusted != 0));
        rest = more;
    }

    let is_valid = rest.is_empty() && (1..=MAX_ADDRESSES).contains(&addrs.len());
    let last_success_ms = u64::from_be_bytes(*last_success_ms);
    let successes = u32::from_be_bytes(*successes);
    let saved = SavedPeer {
        addrs,
        last_success_ms,
        successes,
        status: Status::Unreachable { due: now },
        failures: 0,
    };
    is_valid.then_some((peer, saved))
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::time;

    use super::*;

    fn at(port: u64) -> SavedAddress {
        (format!("/ip4/127.0.0.1/tcp/{port}").parse().unwrap(), false)
    }

    #[test]
    fn rows_round_trip_unless_old_or_damaged() {
        let mut before = SavedPeers::default();
        let peer = PeerId::random();
        let now = time::now();
        before.record_success(peer, at(1), MAX_AGE_MS, now);
        let row = before
            .record_success(peer, (at(2).0, true), MAX_AGE_MS, now)
            .remove(0);
        let key = row.0;
        let value = row.1.unwrap();
        assert!(
            before
                .record_success(peer, (at(2).0, true), MAX_AGE_MS + 1, now)
                .is_empty(),
            "it is not written for each connection"
        );

        let mut after = SavedPeers::default();
        assert!(after.restore(&key, &value, MAX_AGE_MS + 5, now));
        assert_eq!(after.all(), [(peer, &[(at(2).0, true), at(1)][..])]);
        assert_eq!(after.due(now), [peer]);

        assert!(!after.restore(&key, &value, 2 * MAX_AGE_MS, now), "too old");
        for len in 0..value.len() {
            // Cut after its first address the row is still valid.
            let whole = len == value.len() - 3 - at(1).0.len();
            assert_eq!(
                SavedPeers::default().restore(&key, &value[..len], MAX_AGE_MS, now),
                whole,
                "{len}"
            );
        }
        assert!(!after.restore(&key[1..], &value, MAX_AGE_MS, now));

        assert!(
            after.remove_address(&peer, &at(3).0).is_none()
                && after.remove_address(&peer, &at(2).0).unwrap().1.is_some()
        );
        assert_eq!(after.remove_address(&peer, &at(1).0), Some((key, None)));
    }

    #[test]
    fn peers_with_more_successes_are_evicted_last() {
        let mut saved = SavedPeers::default();
        let old = PeerId::random();
        let trusted = PeerId::random();
        let now = time::now();
        saved.record_success(old, at(1), COUNT_INTERVAL_MS, now);
        saved.record_success(old, at(1), 3 * COUNT_INTERVAL_MS, now);
        saved.record_success(trusted, (at(2).0, true), COUNT_INTERVAL_MS, now);

        for i in 0..2 * MAX_PEERS as u64 {
            let changes =
                saved.record_success(PeerId::random(), at(i + 3), 4 * COUNT_INTERVAL_MS + i, now);
            assert_eq!(
                changes.len() > 1,
                saved.peers.len() == MAX_PEERS && i >= MAX_PEERS as u64 - 2
            );
        }

        assert_eq!(saved.peers.len(), MAX_PEERS);
        assert!(saved.contains(&old) && saved.contains(&trusted));
    }

    #[test]
    fn unreachable_peers_are_dialled_with_backoff_until_enough_are_connected() {
        let mut saved = SavedPeers::default();
        let now = time::now();
        let peers: Vec<_> = (0..6).map(|_| PeerId::random()).collect();
        peers
            .iter()
            .for_each(|peer| drop(saved.record_success(*peer, at(1), COUNT_INTERVAL_MS, now)));
        assert!(saved.due(now).is_empty());

        peers
            .iter()
            .for_each(|peer| saved.mark_unreachable(peer, now, 0.0));
        assert!(saved.due(now).is_empty(), "they wait");

        let mut later = now + Duration::from_secs(1);
        let first = saved.due(later);
        assert_eq!(first.len(), MAX_DIALS);
        assert!(saved.due(later).is_empty(), "no more at once");

        first
            .iter()
            .for_each(|peer| saved.mark_unreachable(peer, later, 0.0));
        let second = saved.due(later);
        assert!(
            second.len() == 2 && second.iter().all(|peer| !first.contains(peer)),
            "the others have their turn"
        );

        // The backoff ends at one minute.
        for _ in 0..100 {
            peers
                .iter()
                .for_each(|peer| saved.mark_unreachable(peer, later, 0.0));
            later += REDIAL_BACKOFF.max;
            assert_eq!(saved.due(later).len(), MAX_DIALS);
        }

        peers[..MIN_CONNECTED]
            .iter()
            .for_each(|peer| saved.mark_connected(peer, later));
        saved.mark_unreachable(&peers[5], later, 0.0);
        assert!(saved.due(later + REDIAL_BACKOFF.max).is_empty());
    }
}
