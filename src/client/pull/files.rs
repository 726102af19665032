//! Fills one large file. It fetches only the chunks that neither an earlier attempt nor the file
//! that it replaces has.

use std::{collections::HashMap, fs::File, ops::Range, os::unix::fs::FileExt, path::PathBuf};

use bytes::Bytes;

use crate::ClientError;
use ipfs_kit_base::dag::{Chunking, chunk::Chunker};
use ipfs_kit_server::http::rest::entries::EntryReply;

use super::{
    Pull, PullError,
    compare::{chunks, local_chunk, read},
    error::failure,
};

const READ_BYTES: u64 = 4 << 20;
/// How many chunks of the right size are hashed in the search for one that has moved.
const MAX_CANDIDATES: usize = 8;

/// A local file that may have chunks of the new one.
struct Earlier {
    file: File,
    /// The chunker of the new file, if it cuts by content.
    chunking: Option<Chunking>,
    /// The ascending offsets of its chunks by their size. Only a miss fills it.
    offsets: Option<HashMap<u64, Vec<u64>>>,
    /// How far the last chunk that was found lies behind its place in the new file.
    shift: i64,
}

impl Earlier {
    /// The bytes of the new file's chunk at `offset`, from wherever this file has them.
    async fn find(&mut self, offset: u64, chunk: &EntryReply) -> Option<Bytes> {
        let expected = offset.saturating_add_signed(self.shift);
        if let Some(bytes) = local_chunk(&self.file, expected, chunk) {
            return Some(bytes);
        }

        if self.offsets.is_none() {
            self.offsets = Some(offsets_by_size(&self.file, self.chunking?).await);
        }
        let offsets = self.offsets.as_ref()?.get(&chunk.size)?;
        let nearest = offsets.partition_point(|found| *found < expected);
        let first = nearest.saturating_sub(MAX_CANDIDATES / 2);

        for found in offsets[first..].iter().take(MAX_CANDIDATES) {
            if let Some(bytes) = local_chunk(&self.file, *found, chunk) {
                self.shift = found.wrapping_sub(offset) as i64;
                return Some(bytes);
            }
        }
        None
    }
}

/// Cuts a file into chunks without hashing them.
async fn offsets_by_size(file: &File, chunking: Chunking) -> HashMap<u64, Vec<u64>> {
    let size = file.metadata().map_or(0, |metadata| metadata.len());
    let mut chunker = Chunker::new(chunking);
    let mut offsets: HashMap<u64, Vec<u64>> = HashMap::new();
    let mut end = 0;
    let mut note = |chunk: Bytes| {
        offsets.entry(chunk.len() as u64).or_default().push(end);
        end += chunk.len() as u64;
    };

    for offset in (0..size).step_by(READ_BYTES as usize) {
        let Some(piece) = read(file, offset, READ_BYTES.min(size - offset)) else {
            break;
        };
        chunker.push(piece);
        while let Some(chunk) = chunker.next_chunk() {
            note(chunk);
        }
        tokio::task::yield_now().await;
    }

    if let Some(last) = chunker.finish() {
        note(last);
    }
    offsets
}

/// The chunker that has cut these chunks, if it cuts by content. A version names none if the
/// node's settings have chosen it.
fn chunking_of(chunks: &[EntryReply], named: Option<&str>) -> Option<Chunking> {
    let (_, full) = chunks.split_last()?;
    if full.iter().all(|chunk| chunk.size == full[0].size) && named.is_none() {
        return None;
    }

    match named.map(Chunking::parse) {
        Some(Ok(Chunking::Size(_))) => None,
        Some(Ok(chunking)) => Some(chunking),
        _ => Some(Chunking::Buzhash),
    }
}

/// Fills one staged file.
pub(crate) struct Download<'a> {
    pub pull: &'a Pull<'a>,
    pub address: String,
    /// The file's final path, for error messages.
    pub path: PathBuf,
    /// It may have any bytes of an earlier attempt.
    pub file: &'a File,
}

impl Download<'_> {
    /// Writes the file, which then has `size` bytes. `earlier` is a local file that may have some
    /// of its chunks.
    pub(super) async fn run(&self, size: u64, earlier: Option<File>) -> Result<(), PullError> {
        let metadata = self.file.metadata();
        let staged_bytes = metadata.map_err(|error| failure(&self.path, error))?.len();

        let mut done = 0;
        if staged_bytes > 0 || earlier.is_some() {
            done = self.reuse_chunks(staged_bytes, earlier).await?;
        }
        self.fetch(done..size).await?;

        if staged_bytes > size {
            let cut = self.file.set_len(size);
            cut.map_err(|error| failure(&self.path, error))?;
        }
        Ok(())
    }

    /// Completes the file up to the last chunk that is on this machine, and returns that offset.
    async fn reuse_chunks(
        &self,
        staged_bytes: u64,
        earlier: Option<File>,
    ) -> Result<u64, PullError> {
        let listing = self
            .pull
            .link
            .call(async |client| chunks(client, &self.address).await);
        let chunks = listing.await?;
        let mut earlier = earlier.map(|file| Earlier {
            file,
            chunking: chunking_of(&chunks, self.pull.chunker.as_deref()),
            offsets: None,
            shift: 0,
        });

        let mut done = 0;
        let mut offset = 0u64;
        for chunk in &chunks {
            let end = offset.saturating_add(chunk.size);
            if end <= staged_bytes && local_chunk(self.file, offset, chunk).is_some() {
                self.fetch(done..offset).await?;
                self.pull.count_reused(chunk.size);
                done = end;
            } else if let Some(earlier) = &mut earlier
                && let Some(bytes) = earlier.find(offset, chunk).await
            {
                self.fetch(done..offset).await?;
                self.write(&bytes, offset)?;
                self.pull.count_reused(chunk.size);
                done = end;
            }

            offset = end;
            tokio::task::yield_now().await;
        }
        Ok(done)
    }

    /// Fetches a range, and continues at its offset when the connection breaks.
    async fn fetch(&self, mut range: Range<u64>) -> Result<(), PullError> {
        while !range.is_empty() {
            if let Err(error) = self.fetch_once(&mut range).await {
                self.pull.link.recover(error).await?;
            }
        }
        Ok(())
    }

    async fn fetch_once(&self, range: &mut Range<u64>) -> Result<(), ClientError> {
        let length = Some(range.end - range.start);
        let client = &self.pull.link.client;
        let mut reply = client.cat(&self.address, range.start, length).await?;

        while let Some(mut piece) = reply.next().await? {
            piece.truncate((range.end - range.start) as usize);
            self.write(&piece, range.start)?;
            self.pull.count_fetched(piece.len() as u64);
            range.start += piece.len() as u64;
        }

        if range.is_empty() {
            return Ok(());
        }
        Err(ClientError::Malformed {
            reason: format!("{} ended at byte {}", self.address, range.start),
        })
    }

    fn write(&self, bytes: &[u8], offset: u64) -> Result<(), ClientError> {
        self.file
            .write_all_at(bytes, offset)
            .map_err(|error| ClientError::file(&self.path, &error))
    }
}
