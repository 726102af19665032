//! Sans-IO: selects the connections to close when the connection limit is near.

use std::{collections::HashMap, net::IpAddr, time::Duration};

use ipfs_kit_base::OrderBy;

/// The grace period of new idle connections: they are closed last, so that a new peer can open its
/// first stream.
const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// An open connection with the properties that decide its value.
#[derive(Clone, Copy, Debug)]
pub(super) struct TrimCandidate<K> {
    pub(super) id: K,
    /// The peer is protected, so the connection is never trimmed.
    pub(super) protected: bool,
    /// This node opened the connection.
    pub(super) dialled: bool,
    pub(super) has_outbound_streams: bool,
    pub(super) has_inbound_streams: bool,
    /// The peer's IP address.
    pub(super) ip: Option<IpAddr>,
    /// When the connection was opened.
    pub(super) opened: Duration,
    /// When a stream last opened or closed.
    pub(super) last_used: Duration,
}

/// The number of connections to trim to, below the limits so that new ones are accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TrimTarget {
    all: usize,
    inbound: usize,
    /// The low water mark: a trim continues down to this number, as far as there are idle
    /// connections.
    low: usize,
}

impl TrimTarget {
    /// The target for a limit of `connections`, an eighth of them reserved for outbound ones.
    pub(super) fn below(connections: u32, low_water: Option<u32>) -> Self {
        let connections = connections as usize;
        let spare = (connections / 32).max(2).min(connections / 2);
        let inbound = (connections - connections / 8).saturating_sub(spare);
        TrimTarget {
            all: connections - spare,
            inbound,
            low: low_water.map_or(usize::MAX, |low| low as usize),
        }
    }
}

/// The connections to close, the least valuable first; never `fresh`, the latest one.
pub(super) fn surplus<K: Copy + Eq>(
    connections: &[TrimCandidate<K>],
    fresh: K,
    target: TrimTarget,
    now: Duration,
) -> Vec<K> {
    let inbound = connections
        .iter()
        .filter(|connection| !connection.dialled)
        .count();
    let mut excess_inbound = inbound.saturating_sub(target.inbound);
    let mut excess_total = connections.len().saturating_sub(target.all);
    if excess_inbound == 0 && excess_total == 0 {
        return Vec::new();
    }

    let mut per_ip: HashMap<IpAddr, usize> = HashMap::new();
    for ip in connections.iter().filter_map(|connection| connection.ip) {
        *per_ip.entry(ip).or_default() += 1;
    }
    let in_grace =
        |connection: &TrimCandidate<K>| now.saturating_sub(connection.opened) < GRACE_PERIOD;
    let value = |connection: &&TrimCandidate<K>| {
        let same_ip = connection.ip.map_or(0, |ip| per_ip[&ip]);
        (
            connection.has_outbound_streams,
            connection.has_inbound_streams,
            in_grace(connection),
            std::cmp::Reverse(same_ip),
            connection.dialled,
            connection.last_used,
        )
    };

    let mut candidates: Vec<_> = connections
        .iter()
        .filter(|connection| !connection.protected && connection.id != fresh)
        .collect();
    candidates.order_by_key(value);

    let mut closed = Vec::new();
    for connection in candidates {
        // When only inbound ones exceed their target, closing outbound ones does not help.
        let needed = if connection.dialled {
            excess_total > excess_inbound
        } else {
            excess_total + excess_inbound > 0
        };
        let idle = !connection.has_outbound_streams
            && !connection.has_inbound_streams
            && !in_grace(connection);
        let above_low_water = connections.len() - closed.len() > target.low;
        if !(needed || (idle && above_low_water)) {
            continue;
        }

        excess_total = excess_total.saturating_sub(1);
        if !connection.dialled {
            excess_inbound = excess_inbound.saturating_sub(1);
        }
        closed.push(connection.id);
    }
    closed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connection(id: u32) -> TrimCandidate<u32> {
        let at = Duration::from_secs(u64::from(id));
        TrimCandidate {
            id,
            protected: false,
            dialled: false,
            has_outbound_streams: false,
            has_inbound_streams: false,
            ip: Some(IpAddr::from([10, 0, 0, id as u8])),
            opened: at,
            last_used: at,
        }
    }

    fn target(all: usize, inbound: usize) -> TrimTarget {
        TrimTarget {
            all,
            inbound,
            low: usize::MAX,
        }
    }

    fn later() -> Duration {
        Duration::from_secs(1000)
    }

    #[test]
    fn nothing_is_trimmed_below_the_target() {
        assert_eq!(TrimTarget::below(1024, None), target(992, 864));
        let connections: Vec<_> = (0..864).map(connection).collect();
        assert!(surplus(&connections, 863, target(992, 864), later()).is_empty());

        for connections in 0..10 {
            let target = TrimTarget::below(connections, None);
            assert!(target.inbound <= target.all && target.all <= connections as usize);
        }
    }

    #[test]
    fn the_least_valuable_connections_are_trimmed_first() {
        let mut connections: Vec<_> = (0..8).map(connection).collect();
        connections[0].protected = true;
        connections[1].has_outbound_streams = true;
        connections[2].has_inbound_streams = true;
        connections[3].ip = None;
        connections[4].ip = connections[5].ip;
        let order = |connections: &[TrimCandidate<u32>], left| {
            surplus(connections, 7, target(left, left), later())
        };

        // Addresses with more connections first, then the least recently used.
        assert_eq!(order(&connections, 7), [4]);
        assert_eq!(order(&connections, 0), [4, 5, 6, 3, 2, 1]);

        connections[6].opened = later();
        assert_eq!(order(&connections, 2), [4, 5, 3, 6, 2, 1]);
    }

    #[test]
    fn a_trim_goes_on_to_the_low_water_mark_with_idle_connections_only() {
        let mut connections: Vec<_> = (0..8).map(connection).collect();
        let trimmed = |connections: &[_], all, low| {
            surplus(
                connections,
                7,
                TrimTarget {
                    all,
                    inbound: 8,
                    low,
                },
                later(),
            )
        };

        assert_eq!(trimmed(&connections, 8, 4), [0; 0]);
        assert_eq!(trimmed(&connections, 7, 4), [0, 1, 2, 3]);

        connections[0].has_outbound_streams = true;
        connections[1].has_inbound_streams = true;
        connections[2].opened = later();
        assert_eq!(trimmed(&connections, 7, 1), [3, 4, 5, 6]);
    }

    #[test]
    fn excess_inbound_connections_do_not_trim_outbound_ones() {
        let mut connections: Vec<_> = (0..8).map(connection).collect();
        for connection in &mut connections[..4] {
            connection.dialled = true;
        }

        assert_eq!(surplus(&connections, 7, target(8, 2), later()), [4, 5]);
        assert_eq!(surplus(&connections, 7, target(6, 3), later()), [4, 5]);
        assert_eq!(surplus(&connections, 3, target(6, 4), later()).len(), 2);
    }
}
