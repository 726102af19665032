//! Finds the parts of a spread pin that hold a stage's entries, and aligns the chunks with them.
//!
//! Only the chunks of `--each` are aligned. A program that sees its whole chunk would otherwise
//! give results that depend on the sizes of the workers.

use std::{
    collections::{BTreeMap, HashMap},
    ops::Range,
};

use ipfs_kit_base::{
    Cid, OrderBy,
    dag::{hamt::hash_name, read::DirEntry},
    heavy,
};

use super::{Jobs, input::Input, spec::Plan};

/// Maps a stage's entries to pin parts. Empty for a list, and outside a cluster.
#[derive(Default)]
pub(crate) struct Locality {
    /// The roots of the parts; `None` stands for all entries whose place is unknown.
    roots: Vec<Option<Cid>>,
    /// For each entry, its position in `roots`.
    parts: Vec<usize>,
    is_spread: bool,
}

impl Locality {
    /// Looks up the parts of an input that was just read, and may sort its entries by them.
    pub(crate) async fn arrange(
        jobs: &Jobs,
        input: &mut Input,
        plan: &Plan,
        is_reused: bool,
    ) -> Locality {
        let mut locality = Locality::default();
        let (Input::Entries(entries), Some(_)) = (input, &jobs.cluster) else {
            return locality;
        };

        let mut numbers = HashMap::new();
        for entry in entries.iter() {
            let place = jobs.content.place_of(&entry.cid).await;
            let root = place
                .filter(|place| place.whole_bytes.is_none())
                .map(|place| place.root);
            locality.is_spread |= root.is_some();

            let number = *numbers.entry(root).or_insert(locality.roots.len());
            if number == locality.roots.len() {
                locality.roots.push(root);
            }
            locality.parts.push(number);
            tokio::task::consume_budget().await;
        }

        if locality.is_spread && plan.each && (!is_reused || locality.is_scattered()) {
            heavy::step(entries.len() * size_of::<DirEntry>()).await;
            locality.sort(entries, is_reused);
        }
        locality
    }

    /// Whether neighbours by name are mostly in different parts, as in a sharded directory.
    fn is_scattered(&self) -> bool {
        let runs = self.parts.chunk_by(|a, b| a == b).count();
        runs > self.parts.len() / 4 && runs > 2 * self.roots.len()
    }

    fn sort(&mut self, entries: &mut Vec<DirEntry>, is_reused: bool) {
        let mut placed = Vec::from_iter(self.parts.drain(..).zip(entries.drain(..)));
        if is_reused {
            // Unlike the parts, this order stays the same when other files change.
            placed.order_by_key(|(_, entry)| shard_order(&entry.name));
        } else {
            placed.order_by_key(|(part, _)| *part);
        }
        (self.parts, *entries) = placed.into_iter().unzip();
    }

    /// Cuts chunks where a part ends, unless their results are reused or the user has chosen their
    /// size.
    pub(crate) fn align(
        &self,
        chunks: Vec<Range<usize>>,
        plan: &Plan,
        is_reused: bool,
    ) -> Vec<Range<usize>> {
        if !self.is_spread || !plan.each || is_reused || plan.reduce || plan.chunk.is_some() {
            return chunks;
        }

        let mut aligned = Vec::new();
        for chunk in chunks {
            let mut start = chunk.start;
            for run in self.parts[chunk].chunk_by(|a, b| a == b) {
                aligned.push(start..start + run.len());
                start += run.len();
            }
        }
        aligned
    }

    /// The part with most of a chunk's bytes.
    pub(crate) fn near(&self, input: &Input, chunk: Range<usize>) -> Option<Cid> {
        let parts = self.parts.get(chunk.clone())?;
        let entries = input.entries().get(chunk)?;

        let mut bytes = BTreeMap::<usize, u64>::new();
        for (part, entry) in parts.iter().zip(entries) {
            let sum = bytes.entry(*part).or_default();
            *sum = sum.saturating_add(entry.tsize);
        }

        let (largest, _) = bytes.into_iter().max_by_key(|(_, sum)| *sum)?;
        self.roots[largest]
    }
}

/// Sorts paths as sharded directories sort their links.
fn shard_order(path: &[u8]) -> Vec<u64> {
    path.split(|byte| *byte == b'/').map(hash_name).collect()
}
