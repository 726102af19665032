//! Fetches blocks into the store ahead of a depth-first reader, which by itself would wait a round
//! trip for the links of every node. The reader stays in charge of order and errors; without a
//! missing block nothing is done.

mod budget;
#[cfg(test)]
mod tests;
mod window;

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicU64, Ordering},
};

use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use ipfs_kit_base::{
    Cid, Codec,
    dag::{
        self,
        hamt::{Shard, Slot},
        pb::PbNode,
        read::UnixFsNode,
    },
    time,
};

pub use self::budget::PrefetchBudget;
use self::window::{
    FetchedBlock, MIN_BLOCK_BYTES, PrefetchStep, PrefetchWindow, SizedLink, WINDOW_BYTES,
};
use super::{
    ContentError, block_source::BlockSource, links::check_pending_links, read::node,
    tree::MAX_DEPTH,
};

/// Bytes that the reader consumes between two moves of the window.
const STEP_BYTES: u64 = WINDOW_BYTES / 32;

/// The links that a reader follows.
#[derive(Clone, Copy, Debug)]
pub(super) enum Follow {
    /// All links, in the order of their node.
    Links,
    /// All links, down to this many levels below the root.
    Levels(u32),
    /// The links of a UnixFS tree, with the entries of a sharded directory sorted by name.
    Entries,
    /// The links between the shards of one directory.
    Shards,
}

/// The prefetch for one reader. It ends when it is dropped.
pub(super) struct BlockPrefetch {
    root: Cid,
    follow: Follow,
    reader: Arc<ReadProgress>,
    task: OnceLock<AbortOnDropHandle<()>>,
}

/// The progress of a reader, in bytes.
#[derive(Default)]
struct ReadProgress {
    bytes: AtomicU64,
    advanced: Notify,
}

impl BlockPrefetch {
    pub(super) fn new(root: Cid, follow: Follow) -> Self {
        BlockPrefetch {
            root,
            follow,
            reader: Arc::default(),
            task: OnceLock::new(),
        }
    }

    /// Counts a block that the reader got from `source`, and starts the prefetch after the first
    /// missing one.
    pub(super) fn count(&self, source: &BlockSource, bytes: u64) {
        let bytes = bytes.max(MIN_BLOCK_BYTES);
        let before = self.reader.bytes.fetch_add(bytes, Ordering::Relaxed);
        let Some(session) = source.unpaced_session() else {
            return;
        };

        self.task.get_or_init(|| {
            let source = source.without_prefetch();
            let reader = self.reader.clone();
            let root = self.root;
            let follow = self.follow;
            session.spawn("prefetch", async move {
                if let Err(error) = run(&source, &reader, root, follow).await {
                    debug!(%root, %error, "prefetch stopped; the reader fetches the rest");
                }
            })
        });

        if before % STEP_BYTES + bytes >= STEP_BYTES {
            self.reader.advanced.notify_one();
        }
    }
}

async fn run(
    source: &BlockSource,
    reader: &ReadProgress,
    root: Cid,
    follow: Follow,
) -> Result<(), ContentError> {
    let Some(session) = source.unpaced_session() else {
        return Ok(());
    };

    // Deeper levels than a UnixFS tree may have are left to the reader: positions grow with the
    // depth.
    let levels = if let Follow::Levels(levels) = follow {
        MAX_DEPTH.min(levels as usize)
    } else {
        MAX_DEPTH
    };
    let mut window = PrefetchWindow::new(root, levels, time::now());
    let mut in_flight = FuturesUnordered::new();

    loop {
        let read = reader.bytes.load(Ordering::Relaxed);
        let PrefetchStep {
            fetch: requests,
            open: node,
        } = window.step(read, session.block_bytes() as u64, time::now());
        in_flight.extend(
            requests
                .into_iter()
                .map(|(position, cid)| fetch(source, cid).map(|block| (position, block))),
        );

        let mut arrived = None;
        if let Some((position, cid)) = node {
            let (bytes, links) = open(source, cid, follow).await?;
            window.opened(position, bytes, links);
            check_pending_links(window.links)?;
            tokio::task::consume_budget().await;
        } else {
            tokio::select! {
                biased;
                Some(block) = in_flight.next() => arrived = Some(block),
                () = reader.advanced.notified() => {}
            }
        }

        // All blocks that have arrived share one pass over the window.
        while let Some((position, block)) = arrived
            .take()
            .or_else(|| in_flight.next().now_or_never().flatten())
        {
            window.arrived(position, block?);
        }
    }
}

/// Fetches a block if it is missing. Errors when the store is at its limit: the reader would fetch
/// the block again.
async fn fetch(source: &BlockSource, cid: Cid) -> Result<FetchedBlock, ContentError> {
    let was_missing = source.blocks.served_size(&cid).await.is_none();
    let bytes = source.fetch_ahead(&cid).await?;
    let is_leaf = source.blocks.claim_leaves([&cid])[0].is_some()
        || Codec::from(cid.codec()) == Codec::Raw
        || source.blocks.transit().has_leaf(&cid);
    Ok(FetchedBlock {
        cid,
        bytes,
        was_missing,
        is_leaf,
    })
}

/// The bytes that a stored block counts for, and the links to follow.
async fn open(
    source: &BlockSource,
    cid: Cid,
    follow: Follow,
) -> Result<(u64, Vec<SizedLink>), ContentError> {
    let bytes = source.get(&cid).await?;

    let links = match follow {
        Follow::Links | Follow::Levels(_) if Codec::from(cid.codec()) == Codec::DagPb => {
            PbNode::decode_shared(&bytes)?
                .links
                .into_iter()
                .map(|link| (link.cid, link.tsize))
                .collect()
        }
        Follow::Links | Follow::Levels(_) => dag::links(&cid, &bytes)?
            .into_iter()
            .map(|cid| (cid, 0))
            .collect(),
        Follow::Entries => match node(source, &cid, &bytes).await? {
            UnixFsNode::Directory(entries) => entries
                .into_iter()
                .map(|entry| (entry.cid, entry.tsize))
                .collect(),
            // The reader of a large file has its own window, which saves reading the blocks back
            // from the store.
            UnixFsNode::File(file) if file.size > WINDOW_BYTES => {
                return Ok((file.size, Vec::new()));
            }
            UnixFsNode::File(file) => file.children,
            UnixFsNode::Symlink(_) => Vec::new(),
        },
        Follow::Shards => {
            // Most of the size below a shard is in entries, which are not fetched.
            let shard = |(_, slot)| {
                if let Slot::Shard { cid, .. } = slot {
                    Some((cid, 0))
                } else {
                    None
                }
            };
            Shard::decode(&cid, &bytes)?
                .numbered()
                .filter_map(shard)
                .collect()
        }
    };
    Ok((bytes.len() as u64, links))
}
