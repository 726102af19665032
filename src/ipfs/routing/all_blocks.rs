//! Announces the blocks below published roots in the DHT, beside the roots that `announcer.rs`
//! announces at once.
//!
//! A round walks all published DAGs, and announces their blocks in the order of the DHT's keyspace.
//! Until the next round, new roots are walked down to the nodes that are announced already. The
//! provider records are not kept in this node's memory.

use std::{collections::HashSet, io, sync::Arc, time::Duration};

use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use ipfs_kit_base::{
    Cid, cbor,
    retry::{self, Retry},
    spawn_blocking, time,
};
use ipfs_kit_net::Dht;
use ipfs_kit_store::{Batch, Blocks, Durability, Kv};

use super::{
    RootPages,
    announcements::{Announcements, QueuedCount, Sweep},
    provide::{MAX_QUEUED, REANNOUNCE},
};

const TABLE: &str = "sweep";
const KEY: &[u8] = b"published blocks";
/// How often new roots are walked. The blocks of one interval share their lookups.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The most nodes with links that are remembered between two walks.
const MAX_REMEMBERED: usize = 65_536;
/// Maximum size of an encoded [`Round`].
const MAX_ROUND_BYTES: usize = 128;

/// The saved progress of a round.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct Round {
    began_ms: u64,
    /// Where the round resumes after a restart; `None` once it has ended.
    next_slice: Option<u8>,
    /// The segment and offset at which the store ended when its roots were last listed. If it ends
    /// elsewhere after a restart, it may have roots that were never walked.
    store_end: (u32, u32),
}

/// The roots that were published since the last walk. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct NewRoots(Arc<Mutex<Vec<Cid>>>);

impl NewRoots {
    /// A root that does not fit is left to a new round.
    pub(super) fn push(&self, root: Cid) {
        let mut roots = self.0.lock();
        if roots.len() < MAX_QUEUED {
            roots.push(root);
        }
    }
}

/// What is announced, and when.
pub(super) struct Sources {
    pub blocks: Blocks,
    pub roots: RootPages,
    pub new_roots: NewRoots,
    /// Changes with this node's addresses.
    pub addresses: watch::Receiver<u64>,
}

/// Announces multihashes, except those of recent roots. Returns those that no server has stored.
pub(super) async fn publish(
    dht: Dht,
    shared: Arc<Announcements>,
    mut keys: Vec<Vec<u8>>,
) -> Vec<Vec<u8>> {
    if dht.is_alone() {
        return keys;
    }

    keys.retain(|key| !shared.take_root(key));
    let queued = QueuedCount::new(&shared, keys.len());
    let results = dht.announce(&keys, &|stored| queued.done(stored)).await;

    let mut stored = results.unwrap_or_default().into_iter();
    keys.retain(|_| stored.next().is_none_or(|servers| servers == 0));
    keys
}

struct Announcer<P> {
    sources: Sources,
    soft: Arc<dyn Kv>,
    shared: Arc<Announcements>,
    publish: P,
    round: Round,
    /// The nodes with links whose DAGs this round has walked.
    walked: HashSet<Cid>,
    /// Keys that no server has stored.
    unannounced: Vec<Vec<u8>>,
    queued: QueuedCount,
    retry: Retry,
}

/// Runs until the node stops. `publish` takes multihashes, and returns those that no server has
/// stored.
pub(super) async fn announce<F: Future<Output = Vec<Vec<u8>>>>(
    sources: Sources,
    soft: Arc<dyn Kv>,
    shared: Arc<Announcements>,
    publish: impl Fn(Vec<Vec<u8>>) -> F,
) {
    shared.track_roots();

    let reading = soft.clone();
    let saved = spawn_blocking(move || {
        cbor::from_slice::<Round>(&reading.get(TABLE, KEY).ok()??, MAX_ROUND_BYTES).ok()
    });
    let round = saved.await.ok().flatten().unwrap_or_default();

    let queued = QueuedCount::new(&shared, 0);
    Announcer {
        sources,
        soft,
        shared,
        publish,
        round,
        walked: HashSet::new(),
        unannounced: Vec::new(),
        queued,
        retry: Retry::new(retry::BACKGROUND),
    }
    .run()
    .await;
}

impl<F: Future<Output = Vec<Vec<u8>>>, P: Fn(Vec<Vec<u8>>) -> F> Announcer<P> {
    fn store_end(&self) -> (u32, u32) {
        let end = self.sources.blocks.end();
        (end.segment, end.offset)
    }

    async fn run(mut self) {
        let mut has_missed_roots = self.round.store_end != self.store_end();
        loop {
            // The pause also lets the roots be announced first.
            tokio::time::sleep(POLL_INTERVAL).await;

            if let Err(error) = self.step(&mut has_missed_roots).await {
                warn!(%error, "failed to list the blocks to announce");
                has_missed_roots = true;
                self.retry.wait().await;
            }
        }
    }

    /// Resumes a round, runs a new one, or announces the blocks of the new roots.
    async fn step(&mut self, has_missed_roots: &mut bool) -> io::Result<()> {
        if self.round.next_slice.is_some() {
            return self.finish_round().await;
        }

        let store_end = self.store_end();
        let new_roots = std::mem::take(&mut *self.sources.new_roots.0.lock());
        *has_missed_roots |= new_roots.len() == MAX_QUEUED;

        // Provider records contain this node's addresses, so a change needs a new round.
        let has_moved = self.sources.addresses.has_changed().unwrap_or_default();
        let age_ms = time::unix_ms().abs_diff(self.round.began_ms);
        if *has_missed_roots || has_moved || age_ms >= REANNOUNCE.as_millis() as u64 {
            *has_missed_roots = false;
            self.sources.addresses.mark_unchanged();
            self.round = Round {
                began_ms: time::unix_ms(),
                next_slice: Some(0),
                store_end,
            };
            self.finish_round().await?;
        }

        // The list of a round lacks new roots that have no pin.
        if !new_roots.is_empty() {
            let mut sweep = self.collect(stream::iter([new_roots]).boxed(), 0).await?;
            self.send_all(&mut sweep).await?;
        } else if !self.unannounced.is_empty() {
            self.retry.wait().await;
            self.send().await;
        }

        if std::mem::replace(&mut self.round.store_end, store_end) != store_end {
            save(self.soft.clone(), self.round).await;
        }
        Ok(())
    }

    /// Announces the blocks of all published roots, from the round's next slice on.
    async fn finish_round(&mut self) -> io::Result<()> {
        self.walked.clear();
        let first_slice = self.round.next_slice.unwrap_or_default();
        let mut sweep = self.collect((self.sources.roots)(), first_slice).await?;

        while self.round.next_slice.is_some() {
            self.send_batch(&mut sweep).await?;
            self.round.next_slice = sweep.next_slice;
            save(self.soft.clone(), self.round).await;
        }
        Ok(())
    }

    /// A sweep over the stored blocks below `roots`, except the DAGs that were walked before.
    async fn collect(
        &mut self,
        mut roots: BoxStream<'static, Vec<Cid>>,
        first_slice: u8,
    ) -> io::Result<Sweep> {
        let mut sweep = Sweep::new(&self.shared, first_slice);
        let mut page = Vec::new();

        while let Some(mut pending) = roots.next().await {
            if self.walked.len() > MAX_REMEMBERED {
                self.walked = HashSet::new();
            }

            while let Some(cid) = pending.pop() {
                tokio::task::consume_budget().await;
                if self.walked.contains(&cid) {
                    continue;
                }
                // A block that is missing or damaged is not announced.
                let Ok(Some(links)) = self.sources.blocks.links(&cid).await else {
                    continue;
                };

                if !links.is_empty() {
                    self.walked.insert(cid);
                    pending.extend(links);
                }
                page.push(cid);
                if page.len() == MAX_QUEUED {
                    self.add(&mut sweep, std::mem::take(&mut page)).await?;
                }
            }
        }

        self.add(&mut sweep, page).await?;
        Ok(sweep)
    }

    /// Adds a page to the sweep, or announces it at once if the sweep's file cannot be written.
    async fn add(&mut self, sweep: &mut Sweep, page: Vec<Cid>) -> io::Result<()> {
        if sweep.add(page.clone()).await {
            return Ok(());
        }

        let mut alone = Sweep::new(&self.shared, 0);
        alone.add(page).await;
        self.send_all(&mut alone).await
    }

    async fn send_all(&mut self, sweep: &mut Sweep) -> io::Result<()> {
        while sweep.next_slice.is_some() {
            self.send_batch(sweep).await?;
        }
        Ok(())
    }

    /// Publishes the sweep's next batch, and repeats that until servers take records.
    async fn send_batch(&mut self, sweep: &mut Sweep) -> io::Result<()> {
        let batch = sweep.next_batch().await?;
        self.unannounced
            .extend(batch.into_iter().map(|cid| cid.hash().to_bytes()));

        while !self.send().await {
            self.retry.wait().await;
        }
        Ok(())
    }

    /// Publishes the unannounced keys. Returns false if all of them, or at least [`MAX_QUEUED`],
    /// failed.
    async fn send(&mut self) -> bool {
        let count = self.unannounced.len();
        if count > 0 {
            self.queued.set(0);
            self.unannounced = (self.publish)(std::mem::take(&mut self.unannounced)).await;
            self.queued.set(self.unannounced.len() as u64);
            if self.unannounced.is_empty() {
                self.retry.reset();
            }
        }

        self.unannounced.len() < count.clamp(1, MAX_QUEUED)
    }
}

async fn save(soft: Arc<dyn Kv>, round: Round) {
    let mut batch = Batch::new();
    batch.put(TABLE, KEY, cbor::to_vec(&round));
    if let Ok(Err(error)) = spawn_blocking(move || soft.commit(batch, Durability::Lazy)).await {
        debug!(%error, "failed to save the progress of announcing all blocks");
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tokio::sync::{mpsc, oneshot};

    use ipfs_kit_base::{Block, Codec, Hash, Tasks};
    use ipfs_kit_store::{NewBlock, Repo, StoreOptions};

    use super::*;

    const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

    type Keys = Vec<Vec<u8>>;

    /// A repo with published roots, whose announcements the test answers with the keys that failed.
    struct Node {
        repo: Repo,
        published: Arc<Mutex<Vec<Cid>>>,
        new_roots: NewRoots,
        moves: watch::Sender<u64>,
        shared: Arc<Announcements>,
        sender: mpsc::Sender<(Keys, oneshot::Sender<Keys>)>,
        announced: mpsc::Receiver<(Keys, oneshot::Sender<Keys>)>,
        _folder: tempfile::TempDir,
    }

    impl Node {
        fn new() -> Node {
            let folder = tempfile::tempdir().unwrap();
            let (sender, announced) = mpsc::channel(1);
            Node {
                repo: Repo::open(folder.path(), StoreOptions::default()).unwrap(),
                published: Arc::default(),
                new_roots: NewRoots::default(),
                moves: watch::Sender::new(0),
                shared: Arc::default(),
                sender,
                announced,
                _folder: folder,
            }
        }

        fn start(&self) -> Tasks {
            let published = self.published.clone();
            let sources = Sources {
                blocks: self.repo.blocks().clone(),
                roots: Arc::new(move || stream::iter([published.lock().clone()]).boxed()),
                new_roots: self.new_roots.clone(),
                addresses: self.moves.subscribe(),
            };
            let sender = self.sender.clone();
            let publish = move |keys| {
                let (done, failed) = oneshot::channel();
                sender.try_send((keys, done)).unwrap();
                async { failed.await.unwrap_or_default() }
            };

            let tasks = Tasks::new();
            let soft = self.repo.soft().clone();
            tasks.spawn(
                "announce",
                announce(sources, soft, self.shared.clone(), publish),
            );
            tasks
        }

        async fn put(&self, number: u8, links: &[Cid]) -> Cid {
            let block = Block::new(Codec::DagCbor, Hash::Sha2_256, vec![number]).unwrap();
            let cid = *block.cid();
            let links = links.to_vec();
            let blocks = vec![NewBlock { block, links }];
            self.repo.blocks().put(blocks).await.unwrap();
            cid
        }

        fn publish(&self, root: Cid) {
            self.published.lock().push(root);
            self.new_roots.push(root);
        }

        /// Checks the next announcement, of which `failed` is not stored.
        async fn expect(&mut self, cids: &[Cid], failed: &[Cid]) {
            let key = |cid: &Cid| cid.hash().to_bytes();
            let (keys, done) = self.announced.recv().await.unwrap();

            assert_eq!(keys.len(), cids.len());
            assert_eq!(BTreeSet::from_iter(keys), cids.iter().map(key).collect());
            done.send(failed.iter().map(key).collect()).unwrap();
        }

        async fn expect_silence(&mut self) {
            let next = tokio::time::timeout(5 * POLL_INTERVAL, self.announced.recv());
            assert!(next.await.is_err());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_published_blocks_are_announced_once_and_again_at_a_new_address() {
        let mut node = Node::new();
        let leaf = node.put(1, &[]).await;
        let first = node.put(2, &[leaf, leaf]).await;
        let unpublished = node.put(3, &[]).await;
        node.put(4, &[unpublished, first]).await;
        node.published.lock().push(first);

        let tasks = node.start();
        node.expect(&[first, leaf], &[leaf]).await;
        node.expect(&[leaf], &[]).await;

        let second = node.put(5, &[first]).await;
        node.publish(second);
        node.expect(&[second], &[]).await;
        node.expect_silence().await;

        tasks.shutdown(SHUTDOWN_TIMEOUT).await;
        let tasks = node.start();
        node.expect_silence().await;

        node.moves.send_replace(1);
        node.expect(&[second, first, leaf], &[]).await;
        tasks.stop();
    }

    #[tokio::test(start_paused = true)]
    async fn a_root_that_was_added_without_the_daemon_is_announced_at_its_start() {
        let mut node = Node::new();
        let first = node.put(1, &[]).await;
        node.published.lock().push(first);

        let tasks = node.start();
        node.expect(&[first], &[]).await;
        node.expect_silence().await;
        tasks.shutdown(SHUTDOWN_TIMEOUT).await;

        let second = node.put(2, &[]).await;
        node.published.lock().push(second);
        let tasks = node.start();
        node.expect(&[first, second], &[]).await;
        tasks.stop();
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_round_goes_by_position_counts_as_queued_and_resumes_after_a_restart() {
        const BLOCKS: usize = MAX_QUEUED + 2000;
        let mut node = Node::new();
        let leaf = |number: usize| NewBlock {
            block: Block::new(Codec::Raw, Hash::Sha2_256, number.to_be_bytes().to_vec()).unwrap(),
            links: Vec::new(),
        };
        let leaves: Vec<_> = (0..BLOCKS).map(leaf).collect();
        let roots = leaves.iter().map(|leaf| *leaf.block.cid());
        node.published.lock().extend(roots);
        node.repo.blocks().put(leaves).await.unwrap();

        let slices = |keys: &Keys| -> Vec<u8> {
            let slice = |key: &Vec<u8>| Hash::Sha2_256.digest(key).unwrap().digest()[0];
            keys.iter().map(slice).collect()
        };

        let tasks = node.start();
        let (first, done) = node.announced.recv().await.unwrap();
        assert_eq!(node.shared.stat().queued as usize, BLOCKS - first.len());

        drop(done);
        let (second, _interrupted) = node.announced.recv().await.unwrap();
        assert_eq!(first.len() + second.len(), BLOCKS);
        assert!(slices(&first).iter().max() < slices(&second).iter().min());

        tasks.shutdown(SHUTDOWN_TIMEOUT).await;
        let tasks = node.start();
        assert_eq!(node.announced.recv().await.unwrap().0, second);
        tasks.stop();
    }
}
