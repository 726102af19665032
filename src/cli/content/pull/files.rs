//! The bytes of an update's files: comparing them with a CID, and fetching the chunks that no local
//! file has.

use std::{cell::Cell, fs::File, io, ops::Range, os::unix::fs::FileExt, path::PathBuf};

use bytes::Bytes;

use super::{blocking, record::Item};
use crate::{
    base::{Cid, Codec, MAX_BLOCK_BYTES, cid},
    cli::{Failure, output::progress::Progress, upload::failure},
    content::set_attributes,
    dag::{
        ImportParams, Layout,
        file::{TreeBuilder, leaf, leaf_with},
        unixfs::Attributes,
    },
    http::{
        Client,
        rest::entries::{EntryReply, EntrySelection},
    },
};

/// Whether `file`, which has the item's size, also has its content. The content is downloaded for
/// comparison only if hashing the file does not give the item's CID.
pub async fn has_content(
    client: &Client,
    address: &str,
    item: &Item,
    file: File,
) -> Result<bool, Failure> {
    let cid = cid::parse(&item.node.cid)?;
    let params = if cid.version() == ::cid::Version::V0 {
        ImportParams::default()
    } else {
        ImportParams::v1_2025()
    };
    if hash(&file, item.node.size, &params, &item.attributes()).await == Some(cid) {
        return Ok(true);
    }

    let mut reply = client.cat(address, 0, None).await?;
    let mut offset = 0;
    while let Some(piece) = reply.next().await? {
        if read(&file, offset, piece.len() as u64).as_ref() != Some(&piece) {
            return Ok(false);
        }
        offset += piece.len() as u64;
    }
    Ok(offset == item.node.size)
}

/// The CID that `add` gives a file, with chunks of a fixed size.
async fn hash(
    file: &File,
    size: u64,
    params: &ImportParams,
    attributes: &Attributes,
) -> Option<Cid> {
    let step = params.chunker.max_bytes();
    if size <= step as u64 {
        tokio::task::yield_now().await;
        let (_, root) = leaf_with(params, read(file, 0, size)?, attributes).ok()?;
        return Some(root.cid);
    }

    let mut tree = TreeBuilder::new(params.clone()).ok()?;
    for offset in (0..size).step_by(step) {
        let chunk = read(file, offset, (size - offset).min(step as u64))?;
        let (_, link) = leaf(params, chunk).ok()?;
        tree.push(link).ok()?;

        // Yield, so that a signal can stop the command.
        tokio::task::yield_now().await;
    }

    let (_, root) = tree.finish(attributes).ok()?;
    Some(root.cid)
}

fn read(file: &File, offset: u64, length: u64) -> Option<Bytes> {
    let mut bytes = vec![0; length as usize];
    file.read_exact_at(&mut bytes, offset).ok()?;
    Some(bytes.into())
}

/// The bytes at an offset of a file, if they hash to the chunk's CID.
fn local_chunk(file: &File, offset: u64, chunk: &EntryReply) -> Option<Bytes> {
    if chunk.size > MAX_BLOCK_BYTES as u64 {
        return None;
    }

    let bytes = read(file, offset, chunk.size)?;
    let cid = cid::parse(&chunk.cid).ok()?;
    let hash = cid::admit(&cid).ok()?;
    let raw_leaves = Codec::from(cid.codec()) == Codec::Raw;

    let is_equal = [Layout::Balanced, Layout::Trickle]
        .into_iter()
        .any(|layout| {
            let params = ImportParams {
                layout,
                hash,
                raw_leaves,
                cid_version: 1,
                ..ImportParams::default()
            };
            leaf(&params, bytes.clone()).is_ok_and(|(_, link)| link.cid.hash() == cid.hash())
        });
    is_equal.then_some(bytes)
}

/// The bytes of all downloads of an update.
#[derive(Default)]
pub struct Totals {
    written: Cell<u64>,
    pub fetched: Cell<u64>,
}

/// Fills one staged file.
pub struct Download<'a> {
    pub client: &'a Client,
    pub progress: &'a Progress,
    pub totals: &'a Totals,
    pub address: String,
    /// The file's final path, for error messages.
    pub path: PathBuf,
    pub file: File,
}

impl Download<'_> {
    /// Writes and syncs the file. Chunks that `base` has at the same offset are copied instead of
    /// fetched.
    pub async fn run(self, item: &Item, base: Option<File>) -> Result<(), Failure> {
        let mut done = 0;
        if let Some(base) = base {
            let mut offset = 0u64;
            for chunk in self.chunks().await? {
                let end = offset.saturating_add(chunk.size);
                if let Some(bytes) = local_chunk(&base, offset, &chunk) {
                    self.fetch(done..offset).await?;
                    self.write(&bytes, offset)?;
                    done = end;
                }

                offset = end;
                tokio::task::yield_now().await;
            }
        }
        self.fetch(done..item.node.size).await?;

        let Download { file, path, .. } = self;
        let attributes = item.attributes();
        blocking(move || {
            let set = set_attributes(&file, &attributes).map_err(io::Error::from);
            set.and_then(|()| file.sync_all())
                .map_err(|error| failure(&path, error))
        })
        .await
    }

    /// Lists the file's chunks. The list is read in full first, because the node closes a reply
    /// that is read too slowly.
    async fn chunks(&self) -> Result<Vec<EntryReply>, Failure> {
        /// Further chunks of a file are always fetched.
        const MAX_CHUNKS: usize = 1_000_000;

        let mut lines = self
            .client
            .entry_lines(&self.address, EntrySelection::Chunks)
            .await?;
        let mut chunks = Vec::new();
        while chunks.len() < MAX_CHUNKS
            && let Some(chunk) = lines.next().await?
        {
            chunks.push(chunk);
        }
        Ok(chunks)
    }

    async fn fetch(&self, range: Range<u64>) -> Result<(), Failure> {
        if range.is_empty() {
            return Ok(());
        }

        let length = range.end - range.start;
        let mut reply = self
            .client
            .cat(&self.address, range.start, Some(length))
            .await?;
        let mut offset = range.start;
        while let Some(piece) = reply.next().await? {
            self.write(&piece, offset)?;
            offset += piece.len() as u64;
        }

        if offset != range.end {
            return Err(failure(
                &self.path,
                format!("the node sent {} of {length} bytes", offset - range.start),
            ));
        }
        self.totals.fetched.update(|bytes| bytes + length);
        Ok(())
    }

    fn write(&self, bytes: &[u8], offset: u64) -> Result<(), Failure> {
        self.file
            .write_all_at(bytes, offset)
            .map_err(|error| failure(&self.path, error))?;
        self.totals
            .written
            .update(|written| written + bytes.len() as u64);
        self.progress.bytes(self.totals.written.get());
        Ok(())
    }
}
