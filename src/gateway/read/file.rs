//! Walks the blocks of a byte range of a UnixFS file.

use std::ops::Range;

use bytes::Bytes;
use futures::{StreamExt, stream};

use super::{Link, Pieces, Reader, Stack, check_limit};
use crate::{
    base::Cid,
    content::CidSet,
    dag::{DagError, read::UnixFsNode},
    gateway::error::Result,
};

/// Deepest file tree, as for `cat`. It bounds the blocks that are read for one byte.
const MAX_LEVELS: usize = 32;

/// A node's place in its file.
struct Place {
    offset: u64,
    /// As its parent declares it.
    size: Option<u64>,
    depth: usize,
}

/// A block of a file.
pub(super) struct FileBlock {
    pub cid: Cid,
    pub block: Bytes,
    /// The bytes of the range that are in the block itself.
    pub data: Bytes,
}

pub(super) struct FileWalk {
    range: Range<u64>,
    stack: Stack<Place>,
    /// The subtrees that were visited whole, if they are not to be visited again.
    complete: Option<CidSet>,
}

impl FileWalk {
    pub fn new(root: Cid, range: Range<u64>) -> Self {
        FileWalk {
            range,
            stack: Stack::new(
                root,
                Place {
                    offset: 0,
                    size: None,
                    depth: 0,
                },
            ),
            complete: None,
        }
    }

    /// Skips repeated subtrees, with which a few blocks can make a file of exabytes.
    pub fn without_repeats(self) -> Self {
        FileWalk {
            complete: Some(CidSet::default()),
            ..self
        }
    }

    pub async fn next(&mut self, reader: &Reader) -> Result<Option<FileBlock>> {
        while let Some((cid, place)) = self.stack.pop(reader).await {
            let is_whole = place
                .size
                .is_some_and(|size| self.overlap(place.offset, size) == (0..size));
            if is_whole
                && self
                    .complete
                    .as_mut()
                    .is_some_and(|complete| !complete.insert(&cid))
            {
                continue;
            }
            let block = reader.get(&cid).await?;
            return Ok(Some(FileBlock {
                cid,
                data: self.open(&cid, &block, &place)?,
                block,
            }));
        }
        Ok(None)
    }

    /// Queues the node's children within the range; returns its own bytes within it.
    fn open(&mut self, cid: &Cid, block: &Bytes, place: &Place) -> Result<Bytes> {
        check_limit("levels of a file", place.depth, MAX_LEVELS)?;
        let node = match UnixFsNode::decode(cid, block)? {
            UnixFsNode::File(node) => node,
            other => {
                return Err(DagError::NotAFile {
                    cid: Box::new(*cid),
                    found: other.kind(),
                }
                .into());
            }
        };
        if let Some(declared) = place.size.filter(|declared| *declared != node.size) {
            return Err(DagError::SizeMismatch {
                cid: Box::new(*cid),
                declared,
                actual: node.size,
            }
            .into());
        }
        // No sum overflows: the sizes in a node add up to the one in its parent.
        let mut offset = place.offset + node.data.len() as u64;
        let mut children = Vec::new();
        for (cid, size) in node.children {
            if !self.overlap(offset, size).is_empty() {
                let place = Place {
                    offset,
                    size: Some(size),
                    depth: place.depth + 1,
                };
                children.push(Link {
                    cid,
                    weight: Some(size),
                    place,
                });
            }
            offset += size;
        }
        self.stack.push(children.into_iter())?;
        let own = self.overlap(place.offset, node.data.len() as u64);
        Ok(if own.is_empty() {
            Bytes::new()
        } else {
            node.data.slice(own.start as usize..own.end as usize)
        })
    }

    /// The part of `size` bytes at `offset` that is in the range, counted from `offset`.
    fn overlap(&self, offset: u64, size: u64) -> Range<u64> {
        self.range.start.saturating_sub(offset)..self.range.end.saturating_sub(offset).min(size)
    }
}

/// The bytes of a range of a file.
pub fn file_bytes(reader: Reader, root: Cid, range: Range<u64>) -> Pieces {
    let pieces = stream::try_unfold(
        (reader, FileWalk::new(root, range)),
        |(reader, mut walk)| async move {
            while let Some(FileBlock { data, .. }) = walk.next(&reader).await? {
                if !data.is_empty() {
                    return Ok(Some((data, (reader, walk))));
                }
            }
            Ok(None)
        },
    );
    pieces.boxed()
}
