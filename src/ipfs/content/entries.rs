//! [`Content::entries`]: the nodes of a tree as a file system needs them, with exact names and
//! checked sizes.

use futures::{StreamExt, TryStreamExt, stream, stream::BoxStream};

use ipfs_kit_base::{
    Cid,
    dag::{DagError, DagPath, MAX_CHUNK_BYTES, read::UnixFsNode, unixfs::Attributes},
};

use super::{
    Content, ContentError, EntryKind,
    block_source::{BlockSource, Sender, channel_stream, stream_closed},
    dag_walk::attributes,
    dagnode::resolve,
    links::{LinkWalk, Repeats},
    read::{find, list},
};

const CONCURRENT_FETCHES: usize = 64;
const QUEUE_LENGTH: usize = 64;

/// Which nodes at a path are wanted.
pub enum Selection {
    /// The node at the path.
    Itself,
    /// The entries of a directory.
    All,
    /// Only the names and CIDs of a directory's entries, whose blocks are not read.
    Links,
    /// The entry of this name, if there is one.
    Name(Vec<u8>),
    /// These nodes below the path. They are requested from the providers of the path's root.
    Cids(Vec<Cid>),
    /// The CIDs and sizes of a file's chunks, which are not read.
    Chunks,
}

pub struct TreeEntry {
    pub name: Vec<u8>,
    pub cid: Cid,
    /// Unknown if its block was not read.
    pub kind: EntryKind,
    pub size: u64,
    /// The target of a symbolic link; empty for other kinds.
    pub target: Vec<u8>,
    pub attributes: Attributes,
}

impl TreeEntry {
    fn unread(name: Vec<u8>, cid: Cid, size: u64) -> Self {
        TreeEntry {
            name,
            cid,
            kind: EntryKind::Unknown,
            size,
            target: Vec::new(),
            attributes: Attributes::default(),
        }
    }

    async fn read(source: &BlockSource, name: Vec<u8>, cid: Cid) -> Result<Self, ContentError> {
        let bytes = source.get(&cid).await?;
        let (kind, size, target) = match UnixFsNode::decode(&cid, &bytes) {
            Ok(UnixFsNode::File(file)) => (EntryKind::File, file.size, Vec::new()),
            Ok(UnixFsNode::Symlink(target)) => (EntryKind::Symlink, target.len() as u64, target),
            Ok(UnixFsNode::Directory(_)) | Err(DagError::Sharded { .. }) => {
                (EntryKind::Directory, 0, Vec::new())
            }
            Err(error) => return Err(error.into()),
        };

        Ok(TreeEntry {
            name,
            cid,
            kind,
            size,
            target,
            attributes: attributes(&cid, &bytes),
        })
    }
}

impl Content {
    /// Streams the selected nodes in order, up to the first error.
    #[doc(hidden)]
    pub fn entries(
        &self,
        path: DagPath,
        selection: Selection,
    ) -> BoxStream<'static, Result<TreeEntry, ContentError>> {
        let source = self.source(path.root).caching();
        channel_stream(QUEUE_LENGTH, move |sender| async move {
            let source = &source;
            let target = resolve(source, &path).await?;
            let read = move |name: Vec<u8>, cid: Cid| TreeEntry::read(source, name, cid);

            let mut entries = match selection {
                Selection::Itself => stream::once(read(Vec::new(), target)).boxed(),
                Selection::All => {
                    let reads = list(source, target).map_ok(move |link| read(link.name, link.cid));
                    reads.try_buffered(CONCURRENT_FETCHES).boxed()
                }
                Selection::Links => list(source, target)
                    .map_ok(|link| TreeEntry::unread(link.name, link.cid, 0))
                    .boxed(),
                Selection::Name(name) => {
                    let Some(cid) = find(source, &target, &name).await? else {
                        return Ok(());
                    };
                    stream::once(read(name, cid)).boxed()
                }
                Selection::Cids(cids) => stream::iter(cids)
                    .map(move |cid| read(Vec::new(), cid))
                    .buffered(CONCURRENT_FETCHES)
                    .boxed(),
                Selection::Chunks => return send_chunks(source, target, &sender).await,
            };

            while let Some(entry) = entries.try_next().await? {
                sender.send(Ok(entry)).await.map_err(stream_closed)?;
            }
            Ok(())
        })
    }
}

/// Sends the CID and size of each chunk of a file. A child that is small enough to be a chunk
/// counts as one, since only its block could tell.
async fn send_chunks(
    source: &BlockSource,
    root: Cid,
    sender: &Sender<TreeEntry>,
) -> Result<(), ContentError> {
    let mut walk = LinkWalk::new(Repeats::Visit);
    walk.add_root(root, u64::MAX);

    while let Some((cid, mut size)) = walk.pop() {
        if size > MAX_CHUNK_BYTES as u64 {
            let file = match UnixFsNode::decode(&cid, &source.get(&cid).await?)? {
                UnixFsNode::File(file) => file,
                other => {
                    return Err(DagError::NotAFile {
                        cid: Box::new(cid),
                        found: other.kind(),
                    }
                    .into());
                }
            };
            if cid != root && file.size != size {
                return Err(DagError::SizeMismatch {
                    cid: Box::new(cid),
                    declared: size,
                    actual: file.size,
                }
                .into());
            }

            size = file.data.len() as u64;
            walk.follow_noted(file.children)?;
        }

        if size > 0 {
            sender
                .send(Ok(TreeEntry::unread(Vec::new(), cid, size)))
                .await
                .map_err(stream_closed)?;
        }
    }
    Ok(())
}
