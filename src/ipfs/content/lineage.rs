//! Finds the part of a cluster pin that has a block. Start with [`Content::place_of`].
//!
//! The cluster knows only roots. So a member remembers the links below the large nodes that it has
//! read, and asks about those nodes when a block is missing. This outlasts a request: a mount or a
//! verifying client asks for each link by its CID.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    sync::Arc,
};

use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::{
    Cid, Codec, PeerId,
    dag::{self, pb},
    heavy,
};

use super::Content;
use crate::routing::placement::{PlacedPart, Placement, Placements};

/// Only nodes that declare more than this size are spread over members.
const LARGE_BYTES: u64 = 4 << 20;
/// The links of nodes above this size are cached separately, as reading one child could evict the
/// others.
const HUGE_BYTES: u64 = 1 << 30;
/// Links per generation of the cache, which take about 6 MiB.
const GENERATION_LINKS: usize = 220_000;
/// Maximum large ancestors of a block that the cluster is asked about, and maximum levels of
/// manifests below each.
const MAX_DEPTH: usize = 32;

/// Where the cluster keeps a block: in a part, or in a pin that is kept whole.
pub struct Place {
    pub root: Cid,
    pub peers: Vec<PeerId>,
    /// The declared size of a pin that is kept whole; `None` in a spread pin.
    pub whole_bytes: Option<u64>,
}

/// The cluster did not answer a placement query.
pub(super) struct Unanswered;

/// A node that may be spread.
pub(super) struct LargeNode {
    cid: Cid,
    bytes: u64,
    parent: Option<Origin>,
    depth: usize,
}

/// The link of a large node by which a block was reached.
#[derive(Clone)]
pub(super) struct Origin {
    node: Arc<LargeNode>,
    position: u32,
}

/// A cache of the [`Origin`] of recently seen links.
#[derive(Default)]
pub(super) struct Lineage {
    hasher: RandomState,
    links: Mutex<Links>,
}

#[derive(Default)]
struct Links {
    of_huge_nodes: Generations,
    entries: Generations,
    chunks: Generations,
}

/// A bounded map: when the young generation is full, it replaces the old one.
#[derive(Default)]
struct Generations {
    young: HashMap<u64, Origin>,
    old: HashMap<u64, Origin>,
}

impl Generations {
    fn get(&self, key: u64) -> Option<&Origin> {
        self.young.get(&key).or_else(|| self.old.get(&key))
    }

    fn insert(&mut self, key: u64, origin: Origin) {
        if self.young.len() >= GENERATION_LINKS {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(key, origin);
    }
}

impl Lineage {
    fn links(&self) -> MutexGuard<'_, Links> {
        self.links.lock()
    }

    fn key(&self, cid: &Cid) -> u64 {
        self.hasher.hash_one(cid.hash().digest())
    }

    pub(super) fn origin_of(&self, cid: &Cid) -> Option<Origin> {
        let key = self.key(cid);
        let links = self.links();
        links
            .of_huge_nodes
            .get(key)
            .or(links.entries.get(key))
            .or(links.chunks.get(key))
            .cloned()
    }

    /// Remembers the links of a block that is large, or is below a large one, and returns its node
    /// in the first case. Only DAG-PB links declare sizes, so with other codecs the root of a read
    /// counts as large.
    pub(super) fn note(&self, cid: &Cid, block: &[u8], is_root: bool) -> Option<Arc<LargeNode>> {
        let mut keys = Vec::new();
        let mut bytes = block.len() as u64;
        let mut has_names = false;
        let is_large = if Codec::from(cid.codec()) == Codec::DagPb {
            let each = |link: pb::RawLink<'_>| {
                keys.push(self.key(&link.cid));
                bytes = bytes.saturating_add(link.tsize.unwrap_or(0));
                has_names |= link.name.is_some_and(|name| !name.is_empty());
            };
            pb::walk(block, each).ok()?;
            bytes > LARGE_BYTES
        } else if is_root {
            keys.extend(
                dag::links(cid, block)
                    .ok()?
                    .iter()
                    .map(|link| self.key(link)),
            );
            self.origin_of(cid).is_none()
        } else {
            false
        };
        if keys.is_empty() {
            return None;
        }

        let parent = self.origin_of(cid);
        let depth = parent.as_ref().map_or(0, |origin| origin.node.depth + 1);
        let is_large = is_large && depth < MAX_DEPTH;
        let node = is_large.then(|| {
            Arc::new(LargeNode {
                cid: *cid,
                bytes,
                parent: parent.clone(),
                depth,
            })
        });

        let mut links = self.links();
        let links = if bytes > HUGE_BYTES {
            &mut links.of_huge_nodes
        } else if has_names {
            &mut links.entries
        } else {
            &mut links.chunks
        };
        for (position, key) in (0..).zip(keys) {
            let origin = match &node {
                Some(node) => Origin {
                    node: node.clone(),
                    position,
                },
                None => parent.clone()?,
            };
            links.insert(key, origin);
        }
        node
    }
}

impl LargeNode {
    /// The place of this node's own block, if it is the root of a pin or a part.
    pub(super) async fn place(&self, placements: &Placements) -> Result<Option<Place>, Unanswered> {
        let placement = placements.get(self.cid).await.ok_or(Unanswered)?;
        Ok(self.place_by(&placement))
    }

    fn place_by(&self, placement: &Placement) -> Option<Place> {
        let is_whole = placement.pin.is_none() && placement.parts.is_empty();
        if is_whole && placement.peers.is_empty() {
            return None;
        }
        Some(Place {
            root: self.cid,
            peers: placement.peers.clone(),
            whole_bytes: is_whole.then_some(self.bytes),
        })
    }
}

impl Origin {
    /// Asks about the nodes above the block from the top down, as far as they are spread or not
    /// pinned.
    pub(super) async fn place(&self, placements: &Placements) -> Result<Option<Place>, Unanswered> {
        let mut path = Vec::new();
        let mut next = Some(self);
        while let Some(origin) = next {
            path.push(origin);
            next = origin.node.parent.as_ref();
        }

        let mut place = None;
        while let Some(Origin { node, position }) = path.pop() {
            let placement = placements.get(node.cid).await.ok_or(Unanswered)?;
            match part_at(placements, placement.clone(), *position).await {
                Some(part) => {
                    place = Some(Place {
                        root: part.root,
                        peers: part.peers,
                        whole_bytes: None,
                    });
                    if !part.is_spread {
                        break;
                    }
                }
                None if placement.peers.is_empty() => {}
                None => return Ok(node.place_by(&placement)),
            }
        }
        Ok(place)
    }
}

/// The smallest part that has a link of a spread node: a manifest may be spread in turn.
async fn part_at(
    placements: &Placements,
    mut placement: Arc<Placement>,
    mut position: u32,
) -> Option<PlacedPart> {
    let mut found = None;
    for _ in 0..MAX_DEPTH {
        let Some(part) = placement
            .parts
            .iter()
            .find(|part| part.links.contains(&position))
            .cloned()
        else {
            break;
        };
        let part = found.insert(part);
        if !part.is_spread || part.links.len() == 1 {
            break;
        }

        let Some(below) = placements.get(part.root).await else {
            break;
        };
        position -= part.links.start;
        placement = below;
    }
    found
}

#[doc(hidden)]
impl Content {
    /// The cluster's placements; `None` offline and outside a cluster.
    pub(super) fn placements(&self) -> Option<&Placements> {
        self.routing.as_ref()?.placements()
    }

    /// Where the cluster keeps a CID that this node has recently seen as a link.
    pub async fn place_of(&self, cid: &Cid) -> Option<Place> {
        self.lineage
            .origin_of(cid)?
            .place(self.placements()?)
            .await
            .ok()?
    }

    /// Whether a root is spread, or is known to be in a spread pin.
    pub async fn is_in_spread_pin(&self, root: Cid) -> bool {
        let Some(placements) = self.placements() else {
            return false;
        };
        if self
            .place_of(&root)
            .await
            .is_some_and(|place| place.whole_bytes.is_none())
        {
            return true;
        }

        let block = self.repo.blocks().at_hand(&root);
        let cost = block
            .as_ref()
            .map_or(0, |block| dag::decoding_cost(&root, block));
        heavy::step(cost).await;
        if block.is_some_and(|block| self.lineage.note(&root, &block, true).is_none()) {
            return false;
        }

        placements
            .get(root)
            .await
            .is_some_and(|placement| placement.pin.is_some() || !placement.parts.is_empty())
    }
}
