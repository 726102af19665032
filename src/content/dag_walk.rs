//! [`Content::walk`]: streams a UnixFS tree in the order in which `get` and tar streams write it.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use futures::{
    Stream,
    future::{BoxFuture, MaybeDone, maybe_done},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{
    Content, ContentError, TreeEvent,
    block_source::{BlockSource, Sender, channel_stream, check_pending_links, stream_closed},
    prefetch::Follow,
    read::{node, send_file},
    tree::MAX_DEPTH,
};
use crate::{
    base::{Cid, Codec},
    dag::{
        DagError, pb,
        read::{DEFAULT_WINDOW_BYTES, DirEntry, UnixFsNode},
        unixfs::{Attributes, UnixFs},
    },
};

/// Maximum blocks read ahead into memory in one walk.
const AHEAD_BLOCKS: usize = 64;
/// The same in one directory.
const AHEAD_IN_DIR: usize = 32;

impl Content {
    /// Streams a file, a symbolic link or a whole directory. Entries are fetched ahead, so that small files do not cost
    /// a round trip each.
    pub fn walk(&self, root: Cid) -> impl Stream<Item = Result<TreeEvent, ContentError>> + Send + Unpin + 'static {
        let source = self.source(root).caching().with_prefetch(root, Follow::Entries);
        channel_stream(8, move |sender| async move {
            let bytes = source.get(&root).await?;
            let walk =
                Walk { source, sender, permits: Arc::new(Semaphore::new(AHEAD_BLOCKS)), pending: AtomicUsize::new(0) };
            walk.node(root, bytes, Vec::new()).await
        })
    }
}

type PendingBlock = Pin<Box<MaybeDone<BoxFuture<'static, Result<Bytes, ContentError>>>>>;

struct Walk {
    source: BlockSource,
    sender: Sender<TreeEvent>,
    permits: Arc<Semaphore>,
    /// Unvisited entries of all open directories.
    pending: AtomicUsize,
}

impl Walk {
    async fn send(&self, event: TreeEvent) -> Result<(), ContentError> {
        self.sender.send(Ok(event)).await.map_err(stream_closed)
    }

    fn node<'a>(&'a self, cid: Cid, bytes: Bytes, path: Vec<Vec<u8>>) -> BoxFuture<'a, Result<(), ContentError>> {
        Box::pin(async move {
            if path.len() > MAX_DEPTH {
                let (count, limit) = (path.len() as u64, MAX_DEPTH as u64);
                return Err(DagError::TooLarge { what: "levels of folders", count, limit }.into());
            }
            let attributes = attributes(&cid, &bytes);
            if !attributes.is_empty() {
                self.send(TreeEvent::Attributes(attributes)).await?;
            }
            match node(&self.source, &cid, &bytes).await? {
                UnixFsNode::Symlink(target) => self.send(TreeEvent::Symlink { path, target }).await,
                UnixFsNode::File(file) => {
                    self.send(TreeEvent::File { path, size: file.size }).await?;
                    drop(file);
                    let (all, window) = (0..u64::MAX, DEFAULT_WINDOW_BYTES);
                    send_file(&self.source, cid, Some(bytes), all, window, &self.sender, TreeEvent::Data).await
                }
                UnixFsNode::Directory(entries) => {
                    drop(bytes);
                    self.send(TreeEvent::Dir { path: path.clone() }).await?;
                    self.dir(entries, path).await
                }
            }
        })
    }

    async fn dir(&self, entries: Vec<DirEntry>, path: Vec<Vec<u8>>) -> Result<(), ContentError> {
        check_pending_links(self.pending.fetch_add(entries.len(), Ordering::Relaxed) + entries.len())?;
        let mut rest = entries.into_iter();
        let mut ahead: VecDeque<(DirEntry, PendingBlock, Option<OwnedSemaphorePermit>)> = VecDeque::new();
        loop {
            while ahead.len() < AHEAD_IN_DIR {
                // The first entry needs no permit, so that deep trees make progress when all permits are taken.
                let permit = self.permits.clone().try_acquire_owned().ok();
                if permit.is_none() && !ahead.is_empty() {
                    break;
                }
                let Some(entry) = rest.next() else { break };
                let (source, cid) = (self.source.clone(), entry.cid);
                let get: BoxFuture<'static, _> = Box::pin(async move { source.get(&cid).await });
                let mut coming = Box::pin(maybe_done(get));
                // Polled once to start the request while earlier entries are written.
                let _ = futures::poll!(coming.as_mut());
                ahead.push_back((entry, coming, permit));
            }
            let Some((entry, mut coming, permit)) = ahead.pop_front() else { return Ok(()) };
            self.pending.fetch_sub(1, Ordering::Relaxed);
            coming.as_mut().await;
            let bytes = coming.as_mut().take_output().expect("it was waited for")?;
            drop((coming, permit));
            let mut below = path.clone();
            below.push(entry.name);
            self.node(entry.cid, bytes, below).await?;
        }
    }
}

/// A node's mode and time. An invalid node has none here; reading it reports the error.
fn attributes(cid: &Cid, bytes: &Bytes) -> Attributes {
    let data = (Codec::from(cid.codec()) == Codec::DagPb).then(|| pb::data(bytes).ok().flatten()).flatten();
    data.and_then(|data| UnixFs::decode(&data).ok()).map(|node| node.attributes()).unwrap_or_default()
}
