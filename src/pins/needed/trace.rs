//! Sans-IO: the blocks below some roots, as far as their links have been read.
//!
//! A lookup stays pending until its result is reported, so the caller may stop at any time. Links
//! never change, so a trace is kept for as long as its root is wanted.

use std::collections::{HashMap, HashSet};

use ipfs_kit_base::{
    Cid,
    dag::{
        outline::{Child, Children, Fingerprint},
        parts::Part,
    },
};

/// A lookup takes about as much memory as this many fingerprints.
const LOOKUP_WEIGHT: usize = 16;

/// A block whose links are to be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lookup {
    pub root: Cid,
    pub cid: Cid,
    /// Whether the block is known to have no links.
    pub is_leaf: bool,
    /// The links that belong to the root: all, except in the node above a part.
    first: u32,
    count: u32,
    /// Whether the network was searched for the block in vain.
    pub was_searched: bool,
}

#[derive(Debug, Default)]
struct Trace {
    blocks: HashSet<Fingerprint>,
    /// The blocks that have had a lookup, each with its codec, which decides its links.
    followed: HashSet<(Fingerprint, u64)>,
    /// A stack, so that a wide DAG is read depth first.
    pending: Vec<Lookup>,
    /// The lookups of blocks that no member had.
    absent: Vec<Lookup>,
}

impl Trace {
    fn add(&mut self, root: Cid, child: Child, looks_up_leaves: bool) {
        let block = Fingerprint::of(&child.cid);
        self.blocks.insert(block);

        let is_wanted = looks_up_leaves || !child.is_leaf;
        if is_wanted && self.followed.insert((block, child.cid.codec())) {
            self.pending.push(Lookup {
                root,
                cid: child.cid,
                is_leaf: child.is_leaf,
                first: 0,
                count: u32::MAX,
                was_searched: false,
            });
        }
    }

    fn weight(&self) -> usize {
        self.blocks.len() + LOOKUP_WEIGHT * (self.pending.len() + self.absent.len())
    }
}

#[derive(Debug, Default)]
pub(crate) struct Traces {
    by_root: HashMap<Cid, Trace>,
    looks_up_leaves: bool,
}

impl Traces {
    /// Traces in which every block gets a lookup, to find out where it is.
    pub(crate) fn with_leaves() -> Self {
        Traces {
            looks_up_leaves: true,
            ..Traces::default()
        }
    }

    /// Keeps or begins the traces of these roots. Their absent blocks are looked up again.
    pub(super) fn set_roots(&mut self, roots: HashSet<Cid>) {
        self.by_root.retain(|root, _| roots.contains(root));

        for root in roots {
            let trace = self.by_root.entry(root).or_default();
            trace.add(root, root.into(), self.looks_up_leaves);
            trace.pending.extend(std::mem::take(&mut trace.absent));
        }
    }

    /// The known blocks of each root.
    pub(super) fn blocks(&self) -> Vec<&HashSet<Fingerprint>> {
        self.by_root.values().map(|trace| &trace.blocks).collect()
    }

    pub(crate) fn absent_blocks(&self) -> HashSet<Cid> {
        let lookups = self.by_root.values().flat_map(|trace| &trace.absent);
        lookups.map(|lookup| lookup.cid).collect()
    }

    pub(super) fn pending(&self) -> impl Iterator<Item = Lookup> {
        self.by_root
            .values()
            .flat_map(|trace| trace.pending.iter().rev().copied())
    }

    /// The root with the most blocks, if all together exceed `limit`.
    pub(crate) fn largest_if_over(&self, limit: usize) -> Option<Cid> {
        let total: usize = self.by_root.values().map(Trace::weight).sum();
        let (root, _) = self
            .by_root
            .iter()
            .max_by_key(|(_, trace)| trace.weight())?;
        (total > limit).then_some(*root)
    }

    pub(super) fn found(&mut self, lookup: &Lookup, children: &[Child]) {
        let looks_up_leaves = self.looks_up_leaves;
        let trace = self.finish(lookup);

        let own = children.iter().skip(lookup.first as usize);
        for child in own.take(lookup.count as usize) {
            trace.add(lookup.root, *child, looks_up_leaves);
        }
    }

    /// Takes the results of a search in the network. A search that has found a block of a root may
    /// only have run out of time for the others, so it is repeated for them.
    pub(super) fn searched(&mut self, results: Vec<(Lookup, Children)>) {
        let with_source: HashSet<Cid> = results
            .iter()
            .filter(|(_, children)| children.is_some())
            .map(|(lookup, _)| lookup.root)
            .collect();

        for (lookup, children) in results {
            match children {
                Some(children) => self.found(&lookup, &children),
                None if with_source.contains(&lookup.root) => {}
                None => self.finish(&lookup).pending.push(Lookup {
                    was_searched: true,
                    ..lookup
                }),
            }
        }
    }

    pub(super) fn absent(&mut self, lookup: &Lookup) {
        self.finish(lookup).absent.push(*lookup);
    }

    /// Replaces the lookup of a part's manifest by one of the same links in the node `whole`.
    pub(super) fn redirect(&mut self, lookup: &Lookup, whole: Cid, part: &Part) {
        let trace = self.finish(lookup);
        trace.blocks.insert(Fingerprint::of(&whole));
        trace.pending.push(Lookup {
            cid: whole,
            first: lookup.first.saturating_add(part.first),
            count: lookup.count.min(part.count),
            ..*lookup
        });
    }

    /// Removes a pending lookup, and returns its trace.
    fn finish(&mut self, lookup: &Lookup) -> &mut Trace {
        let trace = self.by_root.entry(lookup.root).or_default();
        if let Some(at) = trace.pending.iter().rposition(|other| other == lookup) {
            trace.pending.remove(at);
        }
        trace
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::{Codec, cid::Multihash};

    use super::*;

    fn cid(codec: Codec, number: u8) -> Cid {
        Cid::new_v1(codec.code(), Multihash::wrap(0x12, &[number; 32]).unwrap())
    }

    fn node(number: u8) -> Cid {
        cid(Codec::DagPb, number)
    }

    fn leaf(number: u8) -> Child {
        cid(Codec::Raw, number).into()
    }

    fn of_root() -> (Traces, Lookup) {
        let mut traces = Traces::default();
        traces.set_roots([node(0)].into());
        let lookup = only_lookup(&traces);
        (traces, lookup)
    }

    fn only_lookup(traces: &Traces) -> Lookup {
        assert_eq!(traces.pending().count(), 1);
        traces.pending().next().unwrap()
    }

    fn needed(traces: &Traces) -> Vec<u8> {
        let has = |number: &u8| traces.blocks()[0].contains(&Fingerprint::of(&node(*number)));
        (0..20).filter(has).collect()
    }

    #[test]
    fn a_block_that_is_also_linked_as_raw_is_followed_once() {
        let (mut traces, root) = of_root();
        traces.found(&root, &[leaf(1), node(1).into(), node(1).into()]);
        traces.found(&only_lookup(&traces), &[leaf(2)]);

        traces.set_roots([node(0)].into());
        assert_eq!(needed(&traces), [0, 1, 2]);
        assert_eq!(traces.pending().count(), 0);
        assert_eq!(traces.largest_if_over(2), Some(node(0)));
        assert_eq!(traces.largest_if_over(3), None);
    }

    #[test]
    fn a_part_of_a_part_needs_only_its_run_of_links() {
        let (mut traces, _) = of_root();
        for (whole, first, count) in [(1, 1, 2), (2, 3, 5)] {
            let lookup = only_lookup(&traces);
            let part = Part {
                root: lookup.cid,
                first,
                count,
                bytes: 0,
            };
            traces.redirect(&lookup, node(whole), &part);
        }

        traces.found(&only_lookup(&traces), &Vec::from_iter((10..20).map(leaf)));
        assert_eq!(needed(&traces), [0, 1, 2, 14, 15]);
    }

    #[test]
    fn a_search_is_repeated_while_it_finds_blocks() {
        let (mut traces, root) = of_root();
        traces.found(&root, &[node(1).into(), node(2).into()]);
        traces.searched(traces.pending().zip([Some(Vec::new()), None]).collect());
        assert!(!only_lookup(&traces).was_searched);

        traces.searched(vec![(only_lookup(&traces), None)]);
        traces.absent(&only_lookup(&traces));
        assert_eq!(traces.pending().count(), 0);

        traces.set_roots([node(0)].into());
        assert!(only_lookup(&traces).was_searched);
    }
}
