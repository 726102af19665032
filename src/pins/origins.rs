//! Sans-IO: which member has added a recent pin. It probably has the content, so copies ask it
//! before they search.
//!
//! This is the leader's guess and not in the log: a wrong one costs a round trip, and a new leader
//! starts without any.

use std::collections::VecDeque;

use ipfs_kit_base::PeerId;
use ipfs_kit_cluster::model::PinRecord;

/// The maximum number of entries. Consecutive adds by one member share an entry.
const MAX_ENTRIES: usize = 1_024;
/// Older pins have no origin: by then they have copies, which share the load of further fetches.
const ORIGIN_TTL_MS: u64 = 600_000;

/// The members that have added pins, each with the last applied log index before its first pin;
/// oldest first.
#[derive(Debug, Default)]
pub(crate) struct Origins(VecDeque<(u64, PeerId)>);

impl Origins {
    /// Records that `peer` is about to add pins, while the log is applied up to `applied`.
    pub(crate) fn adding(&mut self, peer: PeerId, applied: u64) {
        if self.0.back().is_some_and(|(_, last)| *last == peer) {
            return;
        }
        if self.0.len() == MAX_ENTRIES {
            self.0.pop_front();
        }
        self.0.push_back((applied, peer));
    }

    /// The member that was the last to add pins before this one was applied. `now_ms` counts from
    /// 1970.
    pub(crate) fn of(&self, pin: &PinRecord, now_ms: u64) -> Option<PeerId> {
        let last = self
            .0
            .partition_point(|(applied, _)| *applied < pin.index)
            .checked_sub(1)?;
        let (_, peer) = self.0[last];
        (now_ms.saturating_sub(pin.time_ms) < ORIGIN_TTL_MS).then_some(peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recent_pin_is_from_the_member_that_added_last_before_it() {
        let cid = "bafkqaaa".parse().unwrap();
        let pin = |index| PinRecord {
            cid,
            holders: Vec::new(),
            task: None,
            index,
            time_ms: 0,
        };
        let mut origins = Origins::default();
        let first = PeerId::random();
        let second = PeerId::random();
        for (peer, applied) in [(first, 10), (first, 12), (second, 14)] {
            origins.adding(peer, applied);
        }

        let found = [10, 11, 14, 15].map(|index| origins.of(&pin(index), 0));
        assert_eq!(found, [None, Some(first), Some(first), Some(second)]);
        assert_eq!(origins.of(&pin(15), ORIGIN_TTL_MS), None);

        (20..)
            .take(MAX_ENTRIES)
            .for_each(|applied| origins.adding(PeerId::random(), applied));
        assert_eq!(
            (origins.0.len(), origins.of(&pin(15), 0)),
            (MAX_ENTRIES, None)
        );
    }
}
