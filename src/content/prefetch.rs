//! Fetches blocks into the store ahead of a depth-first reader, which by itself would wait a round trip for the links of
//! every node. The reader stays in charge of order and errors; without a missing block nothing is done.

use std::{
    collections::BTreeMap,
    iter::Enumerate,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    vec,
};

use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::{
    ContentError,
    block_source::{BlockSource, check_pending_links},
    cid_set::CidSet,
    read::node,
    tree::MAX_DEPTH,
};
use crate::{
    base::Cid,
    dag::{
        self,
        hamt::{Shard, Slot},
        read::UnixFsNode,
    },
};

/// How far the prefetch is ahead of the reader, in bytes.
const WINDOW_BYTES: u64 = 32 * 1024 * 1024;
/// The reader moves the window in such steps.
const STEP_BYTES: u64 = WINDOW_BYTES / 32;
/// Smaller blocks count as this many bytes, which limits the blocks in the window.
const MIN_BLOCK_BYTES: u64 = 8 * 1024;
/// Concurrent requests: as many as one peer gets.
const MAX_REQUESTS: usize = 768;

/// The links that a reader follows.
#[derive(Clone, Copy, Debug)]
pub(super) enum Follow {
    /// All, in the order of their node.
    Links,
    /// Those of a UnixFS tree, with the entries of a sharded directory sorted by name.
    Entries,
    /// Those between the shards of one directory.
    Shards,
}

/// The prefetch for one reader. It ends when it is dropped.
pub(super) struct Prefetch {
    root: Cid,
    follow: Follow,
    reader: Arc<Reader>,
    task: OnceLock<AbortOnDropHandle<()>>,
}

/// The progress of a reader, in bytes.
#[derive(Default)]
struct Reader {
    bytes: AtomicU64,
    advanced: Notify,
}

impl Prefetch {
    pub(super) fn new(root: Cid, follow: Follow) -> Self {
        Prefetch { root, follow, reader: Arc::default(), task: OnceLock::new() }
    }

    /// Counts a block that the reader got from `source`, and starts the prefetch after the first missing one.
    pub(super) fn count(&self, source: &BlockSource, bytes: u64) {
        let bytes = bytes.max(MIN_BLOCK_BYTES);
        let before = self.reader.bytes.fetch_add(bytes, Ordering::Relaxed);
        let Some(session) = source.unpaced_session() else { return };
        self.task.get_or_init(|| {
            let (source, reader, root, follow) =
                (source.without_prefetch(), self.reader.clone(), self.root, self.follow);
            // The reader meets the same error at its place.
            session.spawn("prefetch", async move { drop(run(&source, &reader, root, follow).await) })
        });
        if before % STEP_BYTES + bytes >= STEP_BYTES {
            self.reader.advanced.notify_one();
        }
    }
}

async fn run(source: &BlockSource, reader: &Reader, root: Cid, follow: Follow) -> Result<(), ContentError> {
    let Some(session) = source.unpaced_session() else { return Ok(()) };
    let (mut window, mut coming) = (Window::new(root), FuturesUnordered::new());
    loop {
        let (read, expected) = (reader.bytes.load(Ordering::Relaxed), session.block_bytes() as u64);
        let Step { fetch: requests, open: node } = window.step(read, expected, MAX_REQUESTS - coming.len());
        coming.extend(requests.into_iter().map(|(position, cid)| fetch(source, cid).map(|part| (position, part))));
        let mut arrived = None;
        if let Some((position, cid)) = node {
            let (bytes, links) = open(source, cid, follow).await?;
            window.opened(position, bytes, links);
            check_pending_links(window.links)?;
            tokio::task::consume_budget().await;
        } else {
            tokio::select! {
                biased;
                Some(block) = coming.next() => arrived = Some(block),
                () = reader.advanced.notified() => {}
            }
        }
        // All that have arrived share one pass over the window.
        while let Some((position, part)) = arrived.take().or_else(|| coming.next().now_or_never().flatten()) {
            window.parts.insert(position, part?);
        }
    }
}

/// Fetches a block if it is missing. Errors when the store is at its limit: the reader would fetch the block again.
async fn fetch(source: &BlockSource, cid: Cid) -> Result<Part, ContentError> {
    let bytes = source.claim(&cid).await?;
    Ok(if source.blocks.claim_leaves([&cid])[0].is_some() { Part::Done(bytes) } else { Part::Closed(cid.into()) })
}

/// The bytes that a stored block counts for, and the links to follow.
async fn open(source: &BlockSource, cid: Cid, follow: Follow) -> Result<(u64, Vec<Cid>), ContentError> {
    let bytes = source.get(&cid).await?;
    let links = match follow {
        Follow::Links => dag::links(&cid, &bytes)?,
        Follow::Entries => match node(source, &cid, &bytes).await? {
            UnixFsNode::Directory(entries) => entries.into_iter().map(|entry| entry.cid).collect(),
            // Its reader has a window of its own, and gets the blocks without a read from the store.
            UnixFsNode::File(file) if file.size > WINDOW_BYTES => return Ok((file.size, Vec::new())),
            UnixFsNode::File(file) => file.children.into_iter().map(|(cid, _)| cid).collect(),
            UnixFsNode::Symlink(_) => Vec::new(),
        },
        Follow::Shards => {
            let shard = |(_, slot)| if let Slot::Shard { cid, .. } = slot { Some(cid) } else { None };
            Shard::decode(&cid, &bytes)?.numbered().filter_map(shard).collect()
        }
    };
    Ok((bytes.len() as u64, links))
}

/// A block's place in the DAG: the number of the link on each level. Positions sort in depth-first order.
type Position = Vec<usize>;

enum Part {
    Requested,
    /// A stored block whose links are not read yet. They take memory only once the window reaches them.
    Closed(Box<Cid>),
    /// A stored block, with the bytes that it counts for.
    Done(u64),
    /// The links of a block that are not requested yet, positioned after all that are.
    Links(Enumerate<vec::IntoIter<Cid>>),
}

/// The blocks to fetch, and the next one whose links are needed.
#[derive(Default)]
struct Step {
    fetch: Vec<(Position, Cid)>,
    open: Option<(Position, Cid)>,
}

/// Sans-IO: the part of a DAG from the first block that is not done, in depth-first order.
struct Window {
    parts: BTreeMap<Position, Part>,
    /// The bytes of all blocks before `parts`.
    passed: u64,
    /// The links in `parts`.
    links: usize,
    seen: CidSet,
}

impl Window {
    fn new(root: Cid) -> Self {
        let parts = BTreeMap::from([(vec![usize::MAX], Part::Links(vec![root].into_iter().enumerate()))]);
        Window { parts, passed: 0, links: 1, seen: CidSet::default() }
    }

    /// The next step, with at most `most` requests, when the reader has `read` bytes and a block has about `expected`.
    fn step(&mut self, read: u64, expected: u64, most: usize) -> Step {
        let add = |offset: u64, bytes: u64| offset.saturating_add(bytes.max(MIN_BLOCK_BYTES));
        while let Some(first) = self.parts.first_entry() {
            match first.get() {
                Part::Done(bytes) => self.passed = add(self.passed, *bytes),
                Part::Links(links) if links.len() == 0 => {}
                _ => break,
            }
            first.remove();
        }
        let (end, mut offset, mut step) = (read.min(self.passed) + WINDOW_BYTES, self.passed, Step::default());
        let has_room = |offset, step: &Step| offset < end && step.fetch.len() < most;
        for (position, part) in &mut self.parts {
            if !has_room(offset, &step) {
                break;
            }
            match part {
                Part::Requested => offset = add(offset, expected),
                Part::Done(bytes) => offset = add(offset, *bytes),
                Part::Closed(cid) => {
                    step.open = Some((position.clone(), **cid));
                    break;
                }
                Part::Links(links) => {
                    while has_room(offset, &step)
                        && let Some((number, cid)) = links.next()
                    {
                        self.links -= 1;
                        if self.seen.insert(&cid) {
                            step.fetch.push(([&position[..position.len() - 1], &[number]].concat(), cid));
                            offset = add(offset, expected);
                        }
                    }
                }
            }
        }
        self.parts.extend(step.fetch.iter().map(|(position, _)| (position.clone(), Part::Requested)));
        step
    }

    /// Takes the links of a block. Deeper levels than a UnixFS tree may have are left to the reader.
    fn opened(&mut self, position: Position, bytes: u64, links: Vec<Cid>) {
        if !links.is_empty() && position.len() < MAX_DEPTH {
            self.links += links.len();
            self.parts.insert([&position[..], &[usize::MAX]].concat(), Part::Links(links.into_iter().enumerate()));
        }
        self.parts.insert(position, Part::Done(bytes));
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::base::{Codec, Hash};

    const BLOCK: u64 = WINDOW_BYTES / 8;

    fn cids(numbers: Range<u8>) -> Vec<Cid> {
        numbers.map(|n| Cid::new_v1(Codec::Raw.code(), Hash::Sha2_256.digest(&[n]).unwrap())).collect()
    }

    fn next(window: &mut Window, read: u64) -> (Vec<Position>, Vec<Cid>) {
        window.step(read, BLOCK, MAX_REQUESTS).fetch.into_iter().unzip()
    }

    /// A window whose root links to the blocks 1 to 99.
    fn opened() -> Window {
        let mut window = Window::new(cids(0..1)[0]);
        let root = next(&mut window, 0).0.remove(0);
        window.opened(root, BLOCK, cids(1..100));
        window
    }

    #[test]
    fn the_window_moves_with_the_reader_and_stays_at_a_block_that_does_not_arrive() {
        let mut window = opened();
        let (positions, requested) = next(&mut window, 0);
        assert_eq!(requested, cids(1..8));
        window.parts.extend(positions.into_iter().map(|position| (position, Part::Done(BLOCK))));
        assert_eq!(next(&mut window, 0).1, []);
        let (positions, requested) = next(&mut window, 2 * BLOCK);
        assert_eq!(requested, cids(8..10));
        window.parts.insert(positions[1].clone(), Part::Done(BLOCK));
        assert_eq!(next(&mut window, 1_000 * BLOCK).1, cids(10..16));
    }

    #[test]
    fn earlier_links_go_first_and_later_nodes_stay_closed_until_the_window_reaches_them() {
        let mut window = opened();
        let (positions, nodes) = next(&mut window, 0);
        window.parts.extend(positions.into_iter().zip(nodes.into_iter().map(|cid| Part::Closed(cid.into()))));
        let (position, first) = window.step(0, BLOCK, MAX_REQUESTS).open.unwrap();
        assert_eq!([first], cids(1..2)[..]);
        // The block 7 has been requested already.
        window.opened(position, BLOCK, [cids(7..8), cids(100..200)].concat());
        assert_eq!(window.step(0, BLOCK, 2).fetch.len(), 2);
        let step = window.step(0, BLOCK, MAX_REQUESTS);
        assert_eq!(step.fetch.into_iter().map(|(_, cid)| cid).collect::<Vec<_>>(), cids(102..106));
        assert_eq!(step.open, None);
    }
}
