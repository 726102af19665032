//! A read sees every write that was acknowledged before it began.

use super::{Invariant, Observation};

#[derive(Default)]
pub(super) struct CurrentReads;

impl Invariant for CurrentReads {
    fn observe(&mut self, observation: &Observation) {
        if let Observation::Read { key, known, found } = observation {
            assert!(
                found >= known,
                "a read of {key} found revision {found} after {known} was acknowledged"
            );
        }
    }
}
