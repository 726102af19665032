//! Kubo's filestore (`add --nocopy`) and urlstore: blocks whose bytes are in files outside the
//! repo, or at a URL.

use std::{
    ffi::OsStr,
    io,
    os::unix::{ffi::OsStrExt, fs::FileExt},
    path::Path,
};

use bytes::Bytes;
use data_encoding::BASE32_NOPAD;
use prost::Message;

use ipfs_kit_base::{Block, Cid, MAX_BLOCK_BYTES};

use super::{SourceBlock, kubo::USE_API_HINT, open};

/// Key prefix of references, before the multihash.
const PREFIX: &str = "/filestore/";
/// Maximum characters of a URL in messages.
const MAX_URL_CHARS: usize = 300;

/// Where a block's bytes are: Kubo's message `DataObj`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Reference {
    /// A URL, or a path relative to the parent folder of the repo.
    #[prost(bytes = "vec", tag = "1")]
    path: Vec<u8>,
    #[prost(uint64, tag = "2")]
    offset: u64,
    #[prost(uint64, tag = "3")]
    size: u64,
}

/// The datastore's key of the reference to a block.
pub(super) fn key(cid: &Cid) -> Vec<u8> {
    format!("{PREFIX}{}", BASE32_NOPAD.encode(&cid.hash().to_bytes())).into_bytes()
}

/// Reads the block that `record` refers to, with blocking I/O. URLs are never fetched.
pub(super) fn read(cid: &Cid, record: &[u8], repo_parent: &Path) -> SourceBlock {
    let Reference { path, offset, size } = match Reference::decode(record) {
        Ok(reference) => reference,
        Err(error) => {
            return SourceBlock::Bad(format!("invalid filestore reference: {error}"));
        }
    };

    if path.starts_with(b"http://") || path.starts_with(b"https://") {
        let url: String = String::from_utf8_lossy(&path)
            .chars()
            .take(MAX_URL_CHARS)
            .collect();
        return SourceBlock::Bad(format!(
            "Kubo stores only a reference to {url}, which is not fetched; {USE_API_HINT}"
        ));
    }
    if size > MAX_BLOCK_BYTES as u64 {
        return SourceBlock::Bad(format!(
            "it exceeds the block size limit of {MAX_BLOCK_BYTES} bytes"
        ));
    }

    // `Path::join` with an absolute path would leave the folder.
    let start = path
        .iter()
        .position(|byte| *byte != b'/')
        .unwrap_or(path.len());
    let path = repo_parent.join(OsStr::from_bytes(&path[start..]));

    let mut data = vec![0; size as usize];
    let read = open(&path).and_then(|file| file.read_exact_at(&mut data, offset));
    // Verified here, so that the message names a changed file.
    let block = read.map(|()| Block::verify(*cid, Bytes::from(data)));

    let file = path.display();
    match block {
        Ok(Ok(block)) => SourceBlock::Bytes(block.into_data()),
        Err(e)
            if matches!(
                e.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ) =>
        {
            SourceBlock::Bad(format!(
                "Kubo stores only a reference to the file {file}, which is missing; restore it, \
                 then import again"
            ))
        }
        Err(e) if e.kind() != io::ErrorKind::UnexpectedEof => {
            SourceBlock::Bad(format!("{file}: {e}"))
        }
        _ => SourceBlock::Bad(format!(
            "Kubo stores only a reference to the file {file}, which has changed; restore the \
             original, then import again"
        )),
    }
}
