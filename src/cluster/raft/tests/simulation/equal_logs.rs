//! All masters apply the same entry at an index.

use std::collections::HashMap;

use super::{Invariant, Observation};
use crate::state::Event;

#[derive(Default)]
pub(super) struct EqualLogs {
    /// The key that the entry at an index has set, and the master that applied it first.
    applied: HashMap<u64, (String, u8)>,
}

impl Invariant for EqualLogs {
    fn observe(&mut self, observation: &Observation) {
        if let Observation::Applied(n, index, Event::SettingChanged { key, revision }) = observation
        {
            assert_eq!(revision, index, "a revision is the index of its entry");
            let (first, by) = self
                .applied
                .entry(*index)
                .or_insert_with(|| (key.clone(), *n));
            assert_eq!(
                first, key,
                "masters {by} and {n} applied different entries at index {index}"
            );
        }
    }
}
