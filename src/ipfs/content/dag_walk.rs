//! [`Content::walk`]: streams a UnixFS tree in the order in which `get` and tar streams write it.

use std::sync::Arc;

use bytes::Bytes;
use futures::Stream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use ipfs_kit_base::{
    Cid, Codec,
    dag::{
        DagError, pb,
        read::{DEFAULT_WINDOW_BYTES, DirEntry, UnixFsNode},
        unixfs::{Attributes, UnixFs},
    },
};

use super::{
    Content, ContentError, TreeEvent,
    block_source::{BlockSource, Sender, channel_stream, stream_closed},
    links::{LinkWalk, ReadAhead, Repeats},
    prefetch::Follow,
    read::{node, send_file},
    tree::MAX_DEPTH,
};

/// Maximum blocks read ahead into memory in one walk.
const AHEAD_BLOCKS: usize = 64;
/// Maximum blocks read ahead in one directory.
const AHEAD_IN_DIR: usize = 32;

impl Content {
    /// Streams a file, a symbolic link or a whole directory. Entries are fetched ahead, so that
    /// small files do not cost a round trip each.
    pub fn walk(
        &self,
        root: Cid,
    ) -> impl Stream<Item = Result<TreeEvent, ContentError>> + Send + Unpin + 'static {
        self.walk_below(root, root)
    }

    /// Walks `cid`, and asks the providers of `root` for it: only roots are announced.
    #[doc(hidden)]
    pub fn walk_below(
        &self,
        root: Cid,
        cid: Cid,
    ) -> impl Stream<Item = Result<TreeEvent, ContentError>> + Send + Unpin + 'static {
        let source = self
            .source(root)
            .of_content(cid)
            .caching()
            .with_prefetch(cid, Follow::Entries);
        channel_stream(8, move |sender| {
            TreeSender { source, sender }.send_tree(cid, Vec::new())
        })
    }

    /// Walks a directory without its entries `skipped`. It has no prefetch, which would fetch those
    /// too.
    #[doc(hidden)]
    pub fn walk_except(
        &self,
        root: Cid,
        skipped: Vec<Vec<u8>>,
    ) -> impl Stream<Item = Result<TreeEvent, ContentError>> + Send + Unpin + 'static {
        let source = self.source(root).caching();
        channel_stream(8, move |sender| {
            TreeSender { source, sender }.send_tree(root, skipped)
        })
    }
}

/// A directory entry that is queued in the walk.
#[derive(Default)]
struct Entry {
    name: Vec<u8>,
    /// The number of names in its path.
    depth: usize,
    started: Option<(ReadAhead<Bytes>, OwnedSemaphorePermit)>,
}

struct TreeSender {
    source: BlockSource,
    sender: Sender<TreeEvent>,
}

impl TreeSender {
    async fn send_tree(self, root: Cid, skipped: Vec<Vec<u8>>) -> Result<(), ContentError> {
        let permits = Arc::new(Semaphore::new(AHEAD_BLOCKS));
        let mut walk = LinkWalk::new(Repeats::Visit);
        walk.add_root(root, Entry::default());

        let mut path = Vec::new();
        while let Some((cid, entry)) = walk.pop() {
            let Entry {
                name,
                depth,
                started,
            } = entry;
            if depth > MAX_DEPTH {
                let error = DagError::TooLarge {
                    what: "levels of folders",
                    count: depth as u64,
                    limit: MAX_DEPTH as u64,
                };
                return Err(error.into());
            }
            if depth > 0 {
                path.truncate(depth - 1);
                path.push(name);
            }

            // This entry needs no permit, so that deep trees make progress when all are taken.
            let block = started.map_or_else(|| self.request(cid), |(block, _permit)| block);
            for (cid, entry) in walk.upcoming(AHEAD_IN_DIR, |entry| {
                entry.depth == depth && entry.started.is_none()
            }) {
                let Ok(permit) = permits.clone().try_acquire_owned() else {
                    break;
                };
                entry.started = Some((self.request(*cid), permit));
            }

            let mut entries = self
                .send_node(cid, block.finish().await?, path.clone())
                .await?;
            entries.retain(|entry| depth > 0 || !skipped.contains(&entry.name));
            let note = |entry: DirEntry| {
                (
                    entry.cid,
                    Entry {
                        name: entry.name,
                        depth: depth + 1,
                        started: None,
                    },
                )
            };
            walk.follow_noted(entries.into_iter().map(note))?;
        }
        Ok(())
    }

    fn request(&self, cid: Cid) -> ReadAhead<Bytes> {
        let source = self.source.clone();
        ReadAhead::start(async move { source.get(&cid).await })
    }

    /// Sends the events of one node, and returns its entries if it is a directory.
    async fn send_node(
        &self,
        cid: Cid,
        bytes: Bytes,
        path: Vec<Vec<u8>>,
    ) -> Result<Vec<DirEntry>, ContentError> {
        let attributes = attributes(&cid, &bytes);
        if !attributes.is_empty() {
            self.send(TreeEvent::Attributes(attributes)).await?;
        }

        match node(&self.source, &cid, &bytes).await? {
            UnixFsNode::Symlink(target) => self.send(TreeEvent::Symlink { path, target }).await?,
            UnixFsNode::File(file) => {
                self.send(TreeEvent::File {
                    path,
                    size: file.size,
                })
                .await?;
                drop(file);
                let all = 0..u64::MAX;
                send_file(
                    &self.source,
                    cid,
                    Some(bytes),
                    all,
                    DEFAULT_WINDOW_BYTES,
                    &self.sender,
                    TreeEvent::Data,
                )
                .await?;
            }
            UnixFsNode::Directory(entries) => {
                self.send(TreeEvent::Dir { path }).await?;
                return Ok(entries);
            }
        }
        Ok(Vec::new())
    }

    async fn send(&self, event: TreeEvent) -> Result<(), ContentError> {
        self.sender.send(Ok(event)).await.map_err(stream_closed)
    }
}

/// A node's mode and time. An invalid node has none here; reading it reports the error.
pub(super) fn attributes(cid: &Cid, bytes: &Bytes) -> Attributes {
    if Codec::from(cid.codec()) != Codec::DagPb {
        return Attributes::default();
    }

    let data = pb::data(bytes).ok().flatten();
    data.and_then(|data| UnixFs::decode(&data).ok())
        .map(|node| node.attributes())
        .unwrap_or_default()
}
