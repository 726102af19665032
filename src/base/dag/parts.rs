//! Sans-IO: splits the links of a large node into parts, which different members can pin. Start
//! with [`cut`].
//!
//! A part is a run of consecutive links. The hashes of the links decide where a run ends, so an
//! edit changes few parts. A run of one link has that link as its root. A longer one has a
//! manifest: a DAG-PB node with just those links.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    DagError,
    hamt::hash_name,
    pb::{PbLink, PbNode},
};
use crate::{Block, Cid, Codec, Hash};

/// The most parts of one node. A node that needs more gets larger parts, which are cut again.
pub const MAX_PARTS: usize = 256;
/// The number of parts that hold the node's own block.
const BLOCK_PARTS: usize = 2;
/// The most links in one part.
const MAX_RUN_LINKS: usize = 4_096;
/// Larger declared sizes count as this one, so that their sum cannot overflow.
const MAX_WEIGHT: u64 = 1 << 44;
/// A node whose links understate their sizes is cut as if it filled this many parts.
const ASSUMED_PARTS: u64 = 8;

/// The hash function of manifests. Little other content uses it, so a member can recognise a
/// manifest by its CID alone.
const SHA3_256: u64 = 0x16;
const MANIFEST_DATA: &[u8] = b"ipfs-kit part 1";

/// Some links of a node with everything below them, or the node's own block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub root: Cid,
    /// The index of the part's first link among the node's links.
    pub first: u32,
    /// The number of links in the part; 0 for the node's own block.
    pub count: u32,
    /// The total size that the part's links declare.
    pub bytes: u64,
}

/// Whether this may be the CID of a manifest.
pub fn is_manifest(cid: &Cid) -> bool {
    cid.codec() == Codec::DagPb.code() && cid.hash().code() == SHA3_256
}

/// A raw CID for the block of `node`, by which a hold retains that block without its links. This
/// works because blocks are stored by multihash.
pub fn block_alone(node: &Cid) -> Cid {
    Cid::new_v1(Codec::Raw.code(), *node.hash())
}

/// The roots of the parts that keep a node's own block.
pub fn block_roots(node: &Cid) -> [Cid; BLOCK_PARTS] {
    let block = block_alone(node);
    [block, *encode(&[(block, 0)]).cid()]
}

/// The links of a block with their declared sizes, or 0.
pub fn sized_links(node: &Cid, block: &Bytes) -> Result<Vec<(Cid, u64)>, DagError> {
    if Codec::from(node.codec()) == Codec::DagPb {
        return Ok(PbNode::decode_shared(block)?
            .links
            .into_iter()
            .map(|link| (link.cid, link.tsize))
            .collect());
    }
    Ok(super::links(node, block)?
        .into_iter()
        .map(|link| (link, 0))
        .collect())
}

/// The parts of a node that is larger than `part_bytes`. Together they have every block of its DAG.
///
/// Losing a node's block loses everything below it, so two parts hold that block, which doubles its
/// replicas.
pub fn cut(node: &Cid, links: &[(Cid, u64)], part_bytes: u64) -> Vec<Part> {
    let mut bound = part_bytes.clamp(1, MAX_WEIGHT);
    let weighted = with_weights(links, bound);

    let mut lengths = run_lengths(&weighted, bound);
    while lengths.len() + BLOCK_PARTS > MAX_PARTS && bound < u64::MAX {
        bound = bound.saturating_mul(2);
        lengths = run_lengths(&weighted, bound);
    }

    let mut parts = Vec::from(block_roots(node).map(|root| Part {
        root,
        first: 0,
        count: 0,
        bytes: 0,
    }));

    let mut first = 0;
    for count in lengths {
        let run = &links[first..first + count];
        let root = if let [(only, _)] = run {
            *only
        } else {
            *encode(run).cid()
        };
        parts.push(Part {
            root,
            first: first as u32,
            count: count as u32,
            bytes: total(run),
        });
        first += count;
    }
    parts
}

/// The root block of a part of `node`; `None` if that is not a manifest of these links.
pub fn manifest(node: &Cid, links: &[(Cid, u64)], part: &Part) -> Option<Block> {
    let block = match part.count as usize {
        0 => encode(&[(block_alone(node), 0)]),
        count @ 2..=MAX_RUN_LINKS => encode(links.get(part.first as usize..)?.get(..count)?),
        _ => return None,
    };
    (*block.cid() == part.root).then_some(block)
}

fn total(links: &[(Cid, u64)]) -> u64 {
    links
        .iter()
        .map(|(_, bytes)| *bytes)
        .fold(0, u64::saturating_add)
}

/// The links with the sizes by which they are cut.
fn with_weights(links: &[(Cid, u64)], bound: u64) -> Vec<(Cid, u64)> {
    if total(links) > bound {
        return links
            .iter()
            .map(|(cid, bytes)| (*cid, MAX_WEIGHT.min(*bytes)))
            .collect();
    }

    let each = (ASSUMED_PARTS * bound).div_ceil(links.len().max(1) as u64);
    links.iter().map(|(cid, _)| (*cid, each)).collect()
}

/// The number of links in each run. A run weighs half of `bound` on average, and exceeds `bound`
/// only if it is a single link.
fn run_lengths(links: &[(Cid, u64)], bound: u64) -> Vec<usize> {
    let quarter = bound.div_ceil(4);
    let mut lengths = Vec::new();
    let mut bytes = 0u64;
    let mut is_open = false;

    for (cid, weight) in links {
        match lengths.last_mut() {
            Some(length)
                if is_open && *length < MAX_RUN_LINKS && bytes.saturating_add(*weight) <= bound =>
            {
                *length += 1;
                bytes = bytes.saturating_add(*weight);
            }
            _ => {
                lengths.push(1);
                bytes = *weight;
            }
        }

        let is_boundary = hash_name(cid.hash().digest()) % quarter < *weight;
        is_open = bytes < quarter || !is_boundary;
    }
    lengths
}

/// Builds the manifest of a run.
fn encode(run: &[(Cid, u64)]) -> Block {
    let links = run
        .iter()
        .map(|(cid, bytes)| PbLink {
            cid: *cid,
            name: Vec::new(),
            tsize: *bytes,
        })
        .collect();
    let node = PbNode {
        links,
        data: Some(Bytes::from_static(MANIFEST_DATA)),
    };
    Block::new(Codec::DagPb, Hash::Sha3(SHA3_256), node.encode())
        .expect("the links of a run fit into a block")
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    const BOUND: u64 = 1 << 20;

    fn cid(number: usize) -> Cid {
        *Block::new_v0(number.to_string()).unwrap().cid()
    }

    fn links(sizes: impl IntoIterator<Item = u64>) -> Vec<(Cid, u64)> {
        sizes
            .into_iter()
            .enumerate()
            .map(|(number, size)| (cid(number + 1), size))
            .collect()
    }

    fn sizes() -> impl Strategy<Value = Vec<u64>> {
        let largest = prop_oneof![Just(0), Just(BOUND / 50), Just(3 * BOUND), Just(u64::MAX)];
        largest.prop_flat_map(|largest| prop::collection::vec(0..=largest, 2..700))
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 32,
            rng_seed: RngSeed::Fixed(79),
            ..ProptestConfig::default()
        })]

        #[test]
        fn parts_have_every_link_once_and_each_is_smaller_than_the_whole(sizes in sizes()) {
            let links = links(sizes);
            let parts = cut(&cid(0), &links, BOUND);
            prop_assert!((BLOCK_PARTS + 2..=MAX_PARTS).contains(&parts.len()));

            let mut kept = Vec::new();
            for part in &parts {
                match manifest(&cid(0), &links, part) {
                    Some(block) => kept.extend(crate::dag::links(block.cid(), block.data()).unwrap()),
                    None => kept.push(part.root),
                }
                let has_many_links = links.len() + BLOCK_PARTS > MAX_PARTS;
                prop_assert!(part.count == 1 || part.bytes <= BOUND || has_many_links);
            }

            let mut expected = vec![block_alone(&cid(0)); BLOCK_PARTS];
            expected.extend(links.iter().map(|(cid, _)| *cid));
            prop_assert_eq!(kept, expected);
        }
    }

    #[test]
    fn an_inserted_link_changes_few_parts() {
        let before = links([BOUND / 40; 1_000]);
        let old: Vec<Cid> = cut(&cid(0), &before, BOUND)
            .iter()
            .map(|part| part.root)
            .collect();
        assert!(old.len() > 40);

        let mut changed = 0;
        for position in (0..1_000).step_by(100) {
            let mut after = before.clone();
            after.insert(position, (cid(5_000 + position), BOUND / 40));
            changed += cut(&cid(0), &after, BOUND)
                .iter()
                .filter(|part| !old.contains(&part.root))
                .count();
        }
        assert!((10..=25).contains(&changed), "{changed}");
    }
}
