//! Sans-IO: the outline of a DAG, which names its blocks without their data.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    DagError,
    hamt::hash_name,
    pb::PbNode,
    unixfs::{DataType, UnixFs},
};
use crate::{Cid, Codec};

/// The bytes that a DAG-PB leaf adds to its chunk. A node with even one link adds more.
const LEAF_OVERHEAD_BYTES: std::ops::RangeInclusive<u64> = 6..=20;

/// A short name of a block, which is the same for all its CIDs. Two blocks may share one, so it
/// can be a reason to keep a block, and does not identify it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fingerprint(u64);

impl Fingerprint {
    pub fn of(cid: &Cid) -> Self {
        Fingerprint(hash_name(cid.hash().digest()))
    }
}

/// The target of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Child {
    pub cid: Cid,
    /// Whether the block is known to have no links, without reading it.
    pub is_leaf: bool,
}

impl From<Cid> for Child {
    fn from(cid: Cid) -> Self {
        let is_leaf = cid.codec() == Codec::Raw.code();
        Child { cid, is_leaf }
    }
}

/// The children of a block in the order of its links; `None` if the block was not found.
pub type Children = Option<Vec<Child>>;

/// The children of a block. The sizes in a file's node show which of them are chunks.
pub fn children(cid: &Cid, block: &Bytes) -> Result<Vec<Child>, DagError> {
    if Codec::from(cid.codec()) != Codec::DagPb {
        let links = super::links(cid, block)?;
        return Ok(links.into_iter().map(Child::from).collect());
    }

    let PbNode { links, data } = PbNode::decode_shared(block)?;
    let chunk_sizes = data
        .and_then(|data| UnixFs::decode(&data).ok())
        .filter(|message| message.kind == DataType::File)
        .map(|file| file.blocksizes)
        .unwrap_or_default();

    let mut children: Vec<Child> = links.iter().map(|link| link.cid.into()).collect();
    for ((child, link), chunk_size) in children.iter_mut().zip(&links).zip(chunk_sizes) {
        child.is_leaf |= LEAF_OVERHEAD_BYTES.contains(&link.tsize.saturating_sub(chunk_size));
    }
    Ok(children)
}
