//! Every acknowledged write is there in the end, unless a later write replaced it.

use std::collections::HashMap;

use super::{Invariant, Observation, State};

#[derive(Default)]
pub(super) struct NothingLost {
    /// The latest acknowledged write of each key.
    written: HashMap<String, (u64, String)>,
    count: usize,
}

impl Invariant for NothingLost {
    fn observe(&mut self, observation: &Observation) {
        if let Observation::Written {
            key,
            value,
            revision,
        } = observation
        {
            self.count += 1;
            let latest = self.written.entry(key.clone()).or_default();
            if latest.0 < *revision {
                *latest = (*revision, value.clone());
            }
        }
    }

    fn end(&mut self, state: &State) {
        for (key, (revision, value)) in &self.written {
            let stored = state
                .setting(key)
                .unwrap()
                .expect("an acknowledged write is there");
            // A later write may be committed without an acknowledgement.
            assert!(
                stored.revision >= *revision,
                "{key} went back from revision {revision} to {}",
                stored.revision
            );
            assert!(
                stored.revision > *revision || stored.value == *value,
                "{key} has changed its value"
            );
        }

        println!(
            "{} acknowledged writes of {} keys are there",
            self.count,
            self.written.len()
        );
    }
}
