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

/// A node's position in its file.
struct Position {
    offset: u64,
    /// The size that the node's parent declares; `None` for the root.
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
    stack: Stack<Position>,
    /// The subtrees that were visited whole, if they are not to be visited again.
    complete: Option<CidSet>,
}

impl FileWalk {
    pub fn new(root: Cid, range: Range<u64>) -> Self {
        FileWalk {
            range,
            stack: Stack::new(
                root,
                Position {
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
        while let Some((cid, position)) = self.stack.pop(reader).await {
            let is_whole = position
                .size
                .is_some_and(|size| self.overlap(position.offset, size) == (0..size));
            if is_whole
                && let Some(complete) = &mut self.complete
                && !complete.insert(&cid)
            {
                continue;
            }

            let block = reader.get(&cid).await?;
            let data = self.open(&cid, &block, &position)?;
            return Ok(Some(FileBlock { cid, block, data }));
        }
        Ok(None)
    }

    /// Queues the node's children within the range; returns its own bytes within it.
    fn open(&mut self, cid: &Cid, block: &Bytes, position: &Position) -> Result<Bytes> {
        check_limit("levels of a file", position.depth, MAX_LEVELS)?;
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
        if let Some(declared) = position.size.filter(|declared| *declared != node.size) {
            return Err(DagError::SizeMismatch {
                cid: Box::new(*cid),
                declared,
                actual: node.size,
            }
            .into());
        }

        // No sum overflows: the sizes in a node add up to the one in its parent.
        let mut offset = position.offset + node.data.len() as u64;
        let mut children = Vec::new();
        for (cid, size) in node.children {
            if !self.overlap(offset, size).is_empty() {
                let position = Position {
                    offset,
                    size: Some(size),
                    depth: position.depth + 1,
                };
                children.push(Link {
                    cid,
                    weight: Some(size),
                    position,
                });
            }
            offset += size;
        }
        self.stack.push(children.into_iter())?;

        let own = self.overlap(position.offset, node.data.len() as u64);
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
