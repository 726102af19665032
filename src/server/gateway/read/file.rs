//! Reads a byte range of a UnixFS file block by block, as the client wants it.

use std::{
    collections::{HashMap, hash_map::Entry},
    ops::Range,
};

use bytes::Bytes;
use futures::{StreamExt, stream};
use tokio_util::task::AbortOnDropHandle;

use ipfs_kit_base::{Cid, dag::read::FileReader};
use ipfs_kit_ipfs::content::CidSet;

use super::{Pieces, Reader};
use crate::gateway::error::Result;

/// How far blocks are fetched into the store ahead of the client.
const AHEAD_BYTES: u64 = 16 << 20;
const AHEAD_BLOCKS: usize = 64;

/// A block of a file.
pub(super) struct FileBlock {
    pub cid: Cid,
    pub block: Bytes,
    /// The bytes of the range that are in the block itself.
    pub data: Bytes,
}

pub(super) struct FileWalk {
    file: FileReader,
    fetches: HashMap<Cid, AbortOnDropHandle<()>>,
    /// The subtrees that were visited whole, if they are not to be visited again.
    complete: Option<CidSet>,
}

impl FileWalk {
    pub(super) fn new(root: Cid, range: Range<u64>) -> Self {
        FileWalk {
            file: FileReader::with_range(root, range),
            fetches: HashMap::new(),
            complete: None,
        }
    }

    /// Skips repeated subtrees, with which a few blocks can make a file of exabytes.
    pub(super) fn without_repeats(self) -> Self {
        FileWalk {
            complete: Some(CidSet::default()),
            ..self
        }
    }

    pub(super) async fn next(&mut self, reader: &Reader) -> Result<Option<FileBlock>> {
        while let Some(cid) = self.file.next_wanted() {
            // Stored blocks are read without waiting, so a long walk would never yield otherwise.
            tokio::task::consume_budget().await;

            // Ending the fetch would cancel the want.
            let _fetch = self.fetches.remove(&cid);
            if let Some(complete) = &mut self.complete
                && self.file.is_next_within_range()
                && !complete.insert(&cid)
            {
                self.file.skip_next();
                continue;
            }

            self.fetch_ahead(reader);
            let block = reader.get(&cid).await?;
            self.file.feed_next(&block)?;
            let data = self.file.next_bytes().unwrap_or_default();
            return Ok(Some(FileBlock { cid, block, data }));
        }
        Ok(None)
    }

    /// Starts fetching the blocks after the next one, as far as the read-ahead allows.
    fn fetch_ahead(&mut self, reader: &Reader) {
        let mut ahead = 0u64;
        for (cid, size) in self.file.upcoming().skip(1).take(AHEAD_BLOCKS) {
            if ahead >= AHEAD_BYTES || self.fetches.len() >= 2 * AHEAD_BLOCKS {
                break;
            }

            ahead = ahead.saturating_add(size);
            if let Entry::Vacant(entry) = self.fetches.entry(cid) {
                let Some(fetch) = reader.blocks.fetch_ahead(cid) else {
                    break;
                };
                entry.insert(fetch);
            }
        }
    }
}

/// The bytes of a range of a file.
pub(crate) fn file_bytes(reader: Reader, root: Cid, range: Range<u64>) -> Pieces {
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
