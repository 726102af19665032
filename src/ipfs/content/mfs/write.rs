//! [`Mfs::write`]: writes into files of the tree. Other changes continue while data arrives; only
//! the final update of the entry takes the lock.

use std::{io, pin::pin};

use bytes::Bytes;
use futures::{Stream, StreamExt};

use ipfs_kit_base::{
    Cid, LinkedBlock,
    dag::unixfs::{Attributes, DataType},
};

use super::{
    Mfs, MfsError, NodeStyle, TreeState, block_buffer::BlockBuffer, dag_modifier::DagModifier,
    node::FsNode, path::FilesPath, working_tree::WorkingTree,
};
use crate::content::ContentError;

/// Options of [`Mfs::write`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WriteOptions {
    /// Offset of the first byte; a gap after the file's end is filled with zeros.
    pub offset: u64,
    /// Maximum bytes to write; the rest of the input is ignored.
    pub count: Option<u64>,
    /// Create a missing file.
    pub create: bool,
    /// Create missing parent directories.
    pub parents: bool,
    /// Truncate the file first.
    pub truncate: bool,
    /// Whether new leaves are raw blocks; `None`: when the file's CID is of version 1.
    pub raw_leaves: Option<bool>,
    /// The CID format of new files and directories.
    pub style: NodeStyle,
    /// New attributes of the file; `None` keeps the old ones.
    pub attributes: Option<Attributes>,
}

/// The options of a write that depend on the file's state, and so are applied under its lock.
#[derive(Debug, Clone, Copy, Default)]
pub struct WriteMode {
    /// Write at the file's end instead of at the offset.
    pub append: bool,
    /// Fail if the file exists.
    pub exclusive: bool,
}

/// An exclusive lock on writing one file.
struct FileWriteLock<'a> {
    state: &'a TreeState,
    path: FilesPath,
}

impl<'a> FileWriteLock<'a> {
    /// Waits until no other write of the file runs.
    async fn begin(state: &'a TreeState, path: &FilesPath) -> Self {
        loop {
            let mut released = pin!(state.written.notified());
            // Registered before the check, so that no notification is missed.
            released.as_mut().enable();
            if state.writing.lock().insert(path.clone()) {
                return FileWriteLock {
                    state,
                    path: path.clone(),
                };
            }
            released.await;
        }
    }
}

impl Drop for FileWriteLock<'_> {
    fn drop(&mut self) {
        self.state.writing.lock().remove(&self.path);
        self.state.written.notify_waiters();
    }
}

impl Mfs {
    /// Writes bytes into a file. The file changes atomically at the end of the input; nothing
    /// changes when the input fails or another change has replaced the file.
    pub async fn write(
        &self,
        path: &FilesPath,
        options: &WriteOptions,
        source: impl Stream<Item = io::Result<Bytes>> + Send,
        flush: bool,
    ) -> Result<(), ContentError> {
        self.write_in_mode(path, options, WriteMode::default(), source, flush)
            .await
    }

    /// As [`Mfs::write`]. Concurrent appends all take effect, and of concurrent exclusive writes
    /// only one does.
    #[doc(hidden)]
    pub async fn write_in_mode(
        &self,
        path: &FilesPath,
        options: &WriteOptions,
        mode: WriteMode,
        source: impl Stream<Item = io::Result<Bytes>> + Send,
        flush: bool,
    ) -> Result<(), ContentError> {
        let state = self.state().clone();
        let _writing = FileWriteLock::begin(&state, path).await;
        let _adding = self.content.repo.blocks().adding();

        let view = self.view()?;
        let before = self.writable(&view, path, options).await?;
        let node = match before {
            Some(_) if mode.exclusive => {
                return Err(MfsError::Exists {
                    path: path.to_string(),
                    force: false,
                }
                .into());
            }
            Some(cid) => view.node(&cid).await?,
            None => FsNode::empty(
                options.style.params()?,
                DataType::File,
                Attributes::default(),
            ),
        };
        drop(view);

        let end = if options.truncate { 0 } else { node.size() };
        let offset = if mode.append { end } else { options.offset };
        let mut batch = BlockBuffer::new(self.content.source(before.unwrap_or(self.root()?)));
        let file = fill(&mut batch, node, offset, options, source).await?;
        let cid = *file.block.cid();
        batch.put(file).await?;
        batch.flush().await?;
        if self.content.is_member() {
            self.content.without_syncs().list_added(&[cid]).await?;
        }

        self.change(flush, |mut tx| async move {
            if options.parents {
                tx.make_dirs(path.parent(), options.style).await?;
            }
            tx.tree.parent_dir(path).await?;
            if tx.tree.lookup(path.names()).await? != before {
                return Err(MfsError::Changed {
                    path: path.to_string(),
                }
                .into());
            }

            if before != Some(cid) {
                tx.tree.put(path.names(), cid).await?;
            }
            Ok((tx, ()))
        })
        .await
    }

    /// The CID of an existing file; an error when the path cannot be written.
    async fn writable(
        &self,
        view: &WorkingTree,
        path: &FilesPath,
        options: &WriteOptions,
    ) -> Result<Option<Cid>, ContentError> {
        if path.names_directory() {
            return Err(MfsError::NotAFile {
                path: path.to_string(),
            }
            .into());
        }

        let found = view.lookup(path.names()).await?;
        match found {
            Some(cid) if !view.node(&cid).await?.is_file() => Err(MfsError::NotAFile {
                path: path.to_string(),
            }
            .into()),
            Some(cid) => Ok(Some(cid)),
            None if !options.create => {
                Err(MfsError::missing(path.names(), "; pass `--create` to create it").into())
            }
            None if options.parents => Ok(None),
            None => view.parent_dir(path).await.map(|_| None),
        }
    }
}

/// Writes `source` into the file `node`, and returns its new root block.
async fn fill(
    batch: &mut BlockBuffer,
    node: FsNode,
    offset: u64,
    options: &WriteOptions,
    source: impl Stream<Item = io::Result<Bytes>> + Send,
) -> Result<LinkedBlock, ContentError> {
    let mut file = DagModifier::new(batch, node, options.raw_leaves);
    if options.truncate {
        file.truncate().await?;
    }
    file.seek(offset).await?;

    let mut remaining = options.count.unwrap_or(u64::MAX);
    let mut source = pin!(source);
    while remaining > 0 {
        let Some(piece) = source.next().await else {
            break;
        };
        let mut piece = piece.map_err(ContentError::Input)?;
        piece.truncate(usize::try_from(remaining).unwrap_or(usize::MAX));
        remaining -= piece.len() as u64;
        file.write(piece).await?;
    }

    file.finish(options.attributes).await
}
