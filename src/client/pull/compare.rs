//! Compares the bytes of local files with the CIDs of files and chunks.

use std::{fs::File, os::unix::fs::FileExt};

use bytes::Bytes;

use crate::{Client, ClientError};
use ipfs_kit_base::{
    Cid, Codec, MAX_BLOCK_BYTES, cid,
    dag::{
        Chunking, ImportParams, Layout,
        chunk::Chunker,
        file::{TreeBuilder, leaf, leaf_with},
        unixfs::Attributes,
    },
};
use ipfs_kit_server::http::rest::entries::{EntryReply, EntrySelection};

use super::record::Item;

/// Files up to this size have one chunk by default, so their lists of chunks are of no use.
pub const SMALL_BYTES: u64 = 256 << 10;
/// Further chunks of a file are not listed, and count as different from any local ones.
const MAX_CHUNKS: usize = 1_000_000;

/// Whether `file`, which has the item's size, also has its content. Only the bytes that no hash
/// confirms are downloaded for comparison, up to the first difference.
pub async fn has_content(
    client: &Client,
    address: &str,
    item: &Item,
    file: &File,
) -> Result<bool, ClientError> {
    if has_cid(file, item).await {
        return Ok(true);
    }

    let mut offset = 0u64;
    if item.node.size > SMALL_BYTES {
        for chunk in chunks(client, address).await? {
            if local_chunk(file, offset, &chunk).is_none()
                && !has_range(client, address, file, offset, chunk.size).await?
            {
                return Ok(false);
            }
            offset = offset.saturating_add(chunk.size);
            tokio::task::yield_now().await;
        }
    }

    let rest = item.node.size.saturating_sub(offset);
    Ok(rest == 0 || has_range(client, address, file, offset, rest).await?)
}

async fn has_range(
    client: &Client,
    address: &str,
    file: &File,
    start: u64,
    length: u64,
) -> Result<bool, ClientError> {
    let mut reply = client.cat(address, start, Some(length)).await?;
    let mut offset = start;
    while let Some(piece) = reply.next().await? {
        if read(file, offset, piece.len() as u64).as_ref() != Some(&piece) {
            return Ok(false);
        }
        offset += piece.len() as u64;
    }
    Ok(offset - start == length)
}

/// Whether the first bytes of `file` give the item's CID with the defaults of `add`, or buzhash.
pub(crate) async fn has_cid(file: &File, item: &Item) -> bool {
    let Ok(cid) = cid::parse(&item.node.cid) else {
        return false;
    };
    let params = if cid.version() == ::cid::Version::V0 {
        ImportParams::default()
    } else {
        ImportParams::v1_2025()
    };

    let by_content = ImportParams {
        chunker: Chunking::Buzhash,
        ..params.clone()
    };

    for params in [params, by_content] {
        if hash(file, item.node.size, &params, &item.attributes()).await == Some(cid) {
            return true;
        }
    }
    local_chunk(file, 0, &item.node).is_some()
}

/// The CID that `add` gives the first `size` bytes of a file.
async fn hash(
    file: &File,
    size: u64,
    params: &ImportParams,
    attributes: &Attributes,
) -> Option<Cid> {
    let step = params.chunker.max_bytes();
    let mut chunker = Chunker::new(params.chunker);
    let mut tree = TreeBuilder::new(params.clone()).ok()?;
    let mut only_chunk = (size == 0).then(Bytes::new);
    let mut add = |chunk: Bytes| {
        if chunk.len() as u64 == size {
            only_chunk = Some(chunk);
        } else {
            let (_, link) = leaf(params, chunk).ok()?;
            tree.push(link).ok()?;
        }
        Some(())
    };

    for offset in (0..size).step_by(step) {
        chunker.push(read(file, offset, (size - offset).min(step as u64))?);
        while let Some(chunk) = chunker.next_chunk() {
            add(chunk)?;
        }

        // Yield, so that a signal can stop the command.
        tokio::task::yield_now().await;
    }
    if let Some(last) = chunker.finish() {
        add(last)?;
    }

    Some(match only_chunk {
        Some(chunk) => leaf_with(params, chunk, attributes).ok()?.1.cid,
        None => tree.finish(attributes).ok()?.1.cid,
    })
}

pub fn read(file: &File, offset: u64, length: u64) -> Option<Bytes> {
    let mut bytes = vec![0; length as usize];
    file.read_exact_at(&mut bytes, offset).ok()?;
    Some(bytes.into())
}

/// The bytes at an offset of a file, if they hash to the chunk's CID.
pub(crate) fn local_chunk(file: &File, offset: u64, chunk: &EntryReply) -> Option<Bytes> {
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

/// Lists a file's chunks. The list is read in full first, because the node closes a reply that is
/// read too slowly.
pub async fn chunks(client: &Client, address: &str) -> Result<Vec<EntryReply>, ClientError> {
    let mut lines = client.entry_lines(address, EntrySelection::Chunks).await?;
    let mut chunks = Vec::new();
    while chunks.len() < MAX_CHUNKS
        && let Some(chunk) = lines.next().await?
    {
        chunks.push(chunk);
    }
    Ok(chunks)
}
