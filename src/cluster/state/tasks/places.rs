//! Sans-IO: the batches in which a task may be, by the first bytes of its id.

use std::collections::{BTreeSet, HashMap, hash_map::Entry};

use super::BatchId;

/// A table that grows moves all its entries while the log waits, so there are many small ones.
const TABLES: usize = 256;

/// A set of pairs of an id's start and a batch. A tree would miss the processor's cache at each
/// level, which slows a master down as its history grows.
pub(super) struct Places {
    tables: Vec<HashMap<u64, BatchId>>,
    /// The pairs whose start has another batch in `tables`.
    further: BTreeSet<(u64, BatchId)>,
}

impl Default for Places {
    fn default() -> Self {
        Places {
            tables: vec![HashMap::new(); TABLES],
            further: BTreeSet::new(),
        }
    }
}

impl Places {
    pub(super) fn insert(&mut self, start: u64, batch: BatchId) {
        match self.tables[start as usize % TABLES].entry(start) {
            Entry::Vacant(entry) => drop(entry.insert(batch)),
            Entry::Occupied(entry) if *entry.get() == batch => {}
            Entry::Occupied(_) => drop(self.further.insert((start, batch))),
        }
    }

    pub(super) fn remove(&mut self, start: u64, batch: BatchId) {
        self.further.remove(&(start, batch));

        let table = &mut self.tables[start as usize % TABLES];
        if table.get(&start) == Some(&batch) {
            table.remove(&start);
            if table.len() < table.capacity() / 8 {
                table.shrink_to_fit();
            }
        }
    }

    pub(super) fn batches(&self, start: u64) -> impl Iterator<Item = BatchId> {
        let first = self.tables[start as usize % TABLES].get(&start).copied();
        let further = self
            .further
            .range((start, BatchId(0))..=(start, BatchId(u64::MAX)));
        first.into_iter().chain(further.map(|(_, batch)| *batch))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig {
        cases: 64,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

        #[test]
        fn it_is_a_set_of_pairs(steps in prop::collection::vec((any::<bool>(), 0..3u64, 0..3u64), 0..60)) {
            let (mut places, mut model) = (Places::default(), BTreeSet::new());
            for (inserts, start, batch) in steps {
                let (start, batch) = (start * TABLES as u64, BatchId(batch));
                if inserts {
                    places.insert(start, batch);
                    model.insert((start, batch));
                } else {
                    places.remove(start, batch);
                    model.remove(&(start, batch));
                }

                let found = BTreeSet::from_iter(places.batches(start).map(|batch| (start, batch)));
                prop_assert!(found.iter().eq(model.iter().filter(|pair| pair.0 == start)));
            }
        }
    }
}
