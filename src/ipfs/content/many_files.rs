//! Many small files at once, for data loaders: a request for each would take longer than reading
//! it.

use std::future::ready;

use bytes::{BufMut, Bytes, BytesMut};
use futures::{
    FutureExt, StreamExt, TryFutureExt, TryStreamExt, future::Either, stream, stream::BoxStream,
};

use ipfs_kit_base::{
    Cid,
    dag::{
        DagError,
        read::{DEFAULT_WINDOW_BYTES, UnixFsNode},
    },
};

use super::{
    Content, ContentError, EntryKind, LsEntry, LsOptions,
    block_source::{channel_stream, stream_closed},
    links::check_pending_links,
    read::send_file,
};

/// Files whose first blocks are read or fetched at once.
const CONCURRENT_FILES: usize = 64;
/// Small files are gathered into pieces of this size.
const PIECE_BYTES: usize = 256 * 1024;
const PAGE_ENTRIES: usize = 1_024;
const MAX_PATH_BYTES: u64 = 4_096;

/// Some of what is below a directory, named by path.
#[derive(Default)]
pub struct TreePage {
    /// Entries other than directories.
    pub entries: Vec<LsEntry>,
    pub empty_folders: Vec<String>,
}

impl TreePage {
    fn take_if_full(&mut self) -> Option<TreePage> {
        (self.entries.len() + self.empty_folders.len() == PAGE_ENTRIES)
            .then(|| std::mem::take(self))
    }
}

#[doc(hidden)]
impl Content {
    /// Lists a directory recursively. The order depends on the CID only.
    pub fn files_below(&self, root: Cid) -> BoxStream<'static, Result<TreePage, ContentError>> {
        let content = self.clone();
        channel_stream(2, move |sender| async move {
            let mut folders = vec![(String::new(), root)];
            let mut page = TreePage::default();
            while let Some((prefix, folder)) = folders.pop() {
                let mut entries = content.ls_stream(folder, LsOptions::default());
                let mut is_empty = true;
                while let Some(mut entry) = entries.try_next().await? {
                    is_empty = false;
                    entry.name.insert_str(0, &prefix);
                    let count = entry.name.len() as u64;
                    if count > MAX_PATH_BYTES {
                        return Err(DagError::TooLarge {
                            what: "bytes of a path",
                            count,
                            limit: MAX_PATH_BYTES,
                        }
                        .into());
                    }

                    match entry.kind {
                        EntryKind::Directory => folders.push((entry.name + "/", entry.cid)),
                        EntryKind::File | EntryKind::Symlink | EntryKind::Unknown => {
                            page.entries.push(entry)
                        }
                    }
                    check_pending_links(folders.len())?;

                    if let Some(full) = page.take_if_full() {
                        sender.send(Ok(full)).await.map_err(stream_closed)?;
                    }
                }

                if is_empty && let Some(path) = prefix.strip_suffix('/') {
                    page.empty_folders.push(path.to_owned());
                    if let Some(full) = page.take_if_full() {
                        sender.send(Ok(full)).await.map_err(stream_closed)?;
                    }
                }
            }
            sender.send(Ok(page)).await.map_err(stream_closed)
        })
    }

    /// The bytes of `files`, one after another. Missing blocks are searched at the providers of
    /// `root`.
    pub fn cat_many(
        &self,
        root: Cid,
        files: Vec<Cid>,
    ) -> BoxStream<'static, Result<Bytes, ContentError>> {
        let source = self.source(root).reading();
        channel_stream(2, move |sender| async move {
            let source = &source;
            let first_block = move |cid: Cid| match source.blocks.at_hand(&cid) {
                Some(block) => Either::Left(ready(Ok((cid, block)))),
                None => Either::Right(
                    async move { source.get(&cid).map_ok(|block| (cid, block)).await }.boxed(),
                ),
            };
            let mut blocks = stream::iter(files)
                .map(first_block)
                .buffered(CONCURRENT_FILES);

            let mut piece = BytesMut::new();
            while let Some((cid, block)) = blocks.try_next().await? {
                let UnixFsNode::File(file) = UnixFsNode::decode(&cid, &block)? else {
                    return Err(DagError::NotAFile {
                        cid: Box::new(cid),
                        found: "directory or symbolic link",
                    }
                    .into());
                };

                // A file of one block joins the current piece; a larger one is streamed after it.
                let is_single_block = file.children.is_empty();
                if is_single_block {
                    piece.put_slice(&file.data);
                }
                if !is_single_block || piece.len() >= PIECE_BYTES {
                    sender
                        .send(Ok(piece.split().freeze()))
                        .await
                        .map_err(stream_closed)?;
                }
                if !is_single_block {
                    send_file(
                        source,
                        cid,
                        Some(block),
                        0..file.size,
                        DEFAULT_WINDOW_BYTES,
                        &sender,
                        |bytes| bytes,
                    )
                    .await?;
                }
            }
            sender.send(Ok(piece.freeze())).await.map_err(stream_closed)
        })
    }
}
