//! Sans-IO: pure content addressing: DAG-PB and UnixFS codecs, chunking, building and reading files
//! and directories, content paths.
//!
//! Invariants: the default parameters give the same CIDs as Kubo's defaults (IPIP-499 profile
//! `unixfs-v0-2015`), no input causes a panic, and memory for a file is bounded by a window. Start
//! with [`mod@file`] to write and [`read`] to read.

pub mod car;
pub mod cbor;
pub mod chunk;
mod chunkers;
pub mod cids;
pub mod codec;
mod cost;
pub mod dir;
pub mod edit;
mod error;
pub mod file;
#[cfg(any(fuzzing, test))]
pub(crate) mod fuzz;
pub mod hamt;
pub mod outline;
mod params;
pub mod parts;
pub mod path;
pub mod pb;
pub mod read;
pub mod shards;
mod trickle;
pub mod unixfs;
mod wire;

#[cfg(test)]
mod vectors;

pub use cost::decoding_cost;
pub use error::DagError;
pub use params::{Chunking, ImportParams, Layout, MAX_CHUNK_BYTES, SizeEstimation};
pub use path::DagPath;

use crate::{Block, BlockError, Cid, Codec, LinkedBlock};

/// The CIDs of a block's links, in order, with duplicates. Raw blocks and those of an unknown codec
/// have none.
///
/// Errors when the bytes are malformed for their codec.
pub fn links(cid: &Cid, data: &[u8]) -> Result<Vec<Cid>, DagError> {
    match Codec::from(cid.codec()) {
        Codec::DagPb => pb::link_cids(data),
        Codec::DagCbor => cbor::link_cids(data),
        Codec::DagJson => codec::json_links(data),
        codec::DAG_JOSE => Ok(Vec::from_iter(codec::signed_link(data))),
        Codec::Raw | Codec::Cbor | Codec::Json | Codec::Other(_) => Ok(Vec::new()),
    }
}

/// Fails for a block whose codec may have links that [`links`] cannot read. A recursive pin or an
/// export would silently end at it.
pub fn check_links_readable(cid: &Cid) -> Result<(), DagError> {
    /// An IPNS name, which has no links.
    const LIBP2P_KEY: u64 = 0x72;

    if codec::names::is_known(cid.codec().into()) || cid.codec() == LIBP2P_KEY {
        return Ok(());
    }
    Err(DagError::UnreadableLinks {
        cid: Box::new(*cid),
    })
}

/// A block with its links, for the store. A malformed one (`links` is `None`) becomes a raw block
/// of the same bytes, so that it is available, but does not count as a complete DAG without links.
pub fn with_links(block: Block, links: Option<Vec<Cid>>) -> Result<LinkedBlock, BlockError> {
    match links {
        Some(links) => Ok(LinkedBlock { block, links }),
        None => {
            let raw = Cid::new_v1(Codec::Raw.code(), *block.cid().hash());
            Ok(LinkedBlock {
                block: Block::verify(raw, block.into_data())?,
                links: Vec::new(),
            })
        }
    }
}

/// Parses a CID without trailing bytes.
fn exact_cid(codec: &'static str, bytes: &[u8]) -> Result<Cid, DagError> {
    let mut rest = bytes;
    let cid = crate::cid::read(&mut rest)
        .map_err(|e| DagError::malformed(codec, format!("invalid CID in a link: {e}")))?;
    if rest.is_empty() {
        Ok(cid)
    } else {
        Err(DagError::malformed(
            codec,
            "trailing bytes after a link's CID",
        ))
    }
}
