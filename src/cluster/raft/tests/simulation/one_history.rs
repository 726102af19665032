//! No two leaders acknowledge different writes at one index. A term may have several leaders here,
//! one after another: openraft orders them by term and node.

use std::collections::HashMap;

use super::{Invariant, Observation};

#[derive(Default)]
pub(super) struct OneHistory {
    /// The acknowledged values by their revisions.
    written: HashMap<u64, String>,
}

impl Invariant for OneHistory {
    fn observe(&mut self, observation: &Observation) {
        if let Observation::Written {
            value, revision, ..
        } = observation
            && let Some(other) = self.written.insert(*revision, value.clone())
        {
            panic!("the writes {other} and {value} were both acknowledged as revision {revision}");
        }
    }
}
