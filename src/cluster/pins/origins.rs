//! Sans-IO: which member has added a recent pin. It probably has the content, so copies ask it
//! before they search.
//!
//! This is the leader's guess and not in the log: a wrong one costs a round trip, and a new leader
//! starts without any.

use std::collections::VecDeque;

use crate::base::PeerId;
use crate::cluster::model::PinRecord;

/// Most changes of the adding member that are remembered.
const MAX_CHANGES: usize = 1_024;
/// Pins older than this have copies, which share the load of later ones; in milliseconds.
const RECENT_MS: u64 = 600_000;

/// The members that have added pins, each with the last applied log index before its first pin;
/// oldest first.
#[derive(Debug, Default)]
pub struct Origins(VecDeque<(u64, PeerId)>);

impl Origins {
    /// `peer` is about to add pins, while the log is applied up to `applied`.
    pub fn adding(&mut self, peer: PeerId, applied: u64) {
        if self.0.back().is_some_and(|(_, last)| *last == peer) {
            return;
        }
        if self.0.len() == MAX_CHANGES {
            self.0.pop_front();
        }
        self.0.push_back((applied, peer));
    }

    /// The member that was the last to add pins before this one was applied. `now_ms` counts from
    /// 1970.
    pub fn of(&self, pin: &PinRecord, now_ms: u64) -> Option<PeerId> {
        let last = self
            .0
            .partition_point(|(applied, _)| *applied < pin.index)
            .checked_sub(1)?;
        (now_ms.saturating_sub(pin.time_ms) < RECENT_MS).then(|| self.0[last].1)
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
        assert_eq!(origins.of(&pin(15), RECENT_MS), None);

        (20..)
            .take(MAX_CHANGES)
            .for_each(|applied| origins.adding(PeerId::random(), applied));
        assert_eq!(
            (origins.0.len(), origins.of(&pin(15), 0)),
            (MAX_CHANGES, None)
        );
    }
}
