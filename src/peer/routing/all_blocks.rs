//! Announces every stored block in the DHT, beside the roots that `service.rs` announces at once.
//!
//! Blocks are listed in the order in which they were stored, so one saved position serves as the
//! queue of new blocks. The blocks after that position form a sweep, which announces them in the
//! order of the DHT's keyspace. Their provider records are not kept in this node's memory.

use std::{io, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::{
    announcements::{Announcements, QueuedCount, Sweep},
    provide::{MAX_QUEUED, REANNOUNCE},
};
use crate::{
    base::{
        cbor,
        retry::{self, Retry},
        spawn_blocking, time,
    },
    net::Dht,
    store::{Batch, Blocks, Cursor, Durability, Kv},
};

const TABLE: &str = "sweep";
const KEY: &[u8] = b"blocks";
/// How often the store is checked for new blocks. The blocks of one interval share their lookups.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The delay before a sweep, which lets roots go first: an add announces its roots only after it
/// has stored their blocks.
const SWEEP_DELAY: Duration = Duration::from_secs(1);
/// Maximum size of an encoded [`Round`].
const MAX_ROUND_BYTES: usize = 128;

/// The saved progress of a round, which is one pass over all blocks. The blocks before `segment`
/// and `offset` have been announced.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct Round {
    began_ms: u64,
    segment: u32,
    offset: u32,
    /// The sweep in progress: the segment and offset of its end, and its next slice.
    #[serde(default)]
    sweep: Option<(u32, u32, u8)>,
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
    blocks: Blocks,
    soft: Arc<dyn Kv>,
    shared: Arc<Announcements>,
    addresses: watch::Receiver<u64>,
    publish: P,
    round: Round,
    /// Keys before the position that no server has stored.
    unannounced: Vec<Vec<u8>>,
    queued: QueuedCount,
    retry: Retry,
}

/// Runs until the node stops. `publish` takes multihashes, and returns those that no server has
/// stored; `addresses` changes with this node's addresses.
pub(super) async fn announce<F: Future<Output = Vec<Vec<u8>>>>(
    blocks: Blocks,
    soft: Arc<dyn Kv>,
    shared: Arc<Announcements>,
    addresses: watch::Receiver<u64>,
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
        blocks,
        soft,
        shared,
        addresses,
        publish,
        round,
        unannounced: Vec::new(),
        queued,
        retry: Retry::new(retry::BACKGROUND),
    }
    .run()
    .await;
}

impl<F: Future<Output = Vec<Vec<u8>>>, P: Fn(Vec<Vec<u8>>) -> F> Announcer<P> {
    fn position(&self) -> Cursor {
        Cursor {
            segment: self.round.segment,
            offset: self.round.offset,
        }
    }

    async fn run(mut self) {
        // Whether the round has reached the last block. More may have been stored since.
        let mut ended = false;
        loop {
            // Provider records contain this node's addresses, so a change needs a new round. It
            // waits for the current round to end, or the last blocks might never be announced.
            let addresses_changed = self.addresses.has_changed().unwrap_or_default();
            let age_ms = time::unix_ms().abs_diff(self.round.began_ms);
            if ended && (addresses_changed || age_ms >= REANNOUNCE.as_millis() as u64) {
                self.round = Round::default();
                ended = false;
            }

            let end = self.blocks.end();
            if self.position() >= end {
                tokio::time::sleep(POLL_INTERVAL).await;
                if !self.unannounced.is_empty() {
                    self.retry.wait().await;
                    self.send().await;
                }
            } else if let Err(error) = self.sweep(end).await {
                warn!(%error, "failed to list the blocks to announce");
                self.retry.wait().await;
            }
            ended |= self.position() >= end;
        }
    }

    /// Announces the blocks from the position to `end`, or the rest of an interrupted sweep.
    async fn sweep(&mut self, end: Cursor) -> io::Result<()> {
        let resumed = self
            .round
            .sweep
            .map(|(segment, offset, slice)| (end.min(Cursor { segment, offset }), slice));
        let (end, first_slice) = resumed.unwrap_or((end, 0));

        let mut sweep = Sweep::new(&self.shared, first_slice);
        let mut listed = self.position();
        while listed < end {
            let (cids, next) = self
                .blocks
                .list(Some(listed), MAX_QUEUED)
                .await
                .map_err(io::Error::other)?;
            if !sweep.add(cids).await {
                break;
            }
            // A page may have newer blocks too, of which a resumed sweep takes only some.
            listed = next.map_or(end, |next| next.min(end));
        }

        tokio::time::sleep(SWEEP_DELAY).await;
        loop {
            let batch = sweep.next_batch().await?;
            self.unannounced
                .extend(batch.into_iter().map(|cid| cid.hash().to_bytes()));
            while !self.send().await {
                self.retry.wait().await;
            }

            if self.round == Round::default() {
                self.round.began_ms = time::unix_ms();
            }
            self.round.sweep = sweep
                .next_slice
                .map(|slice| (listed.segment, listed.offset, slice));
            if self.round.sweep.is_none() {
                break;
            }
            save(self.soft.clone(), self.round).await;
        }

        self.round.segment = listed.segment;
        self.round.offset = listed.offset;
        save(self.soft.clone(), self.round).await;
        Ok(())
    }

    /// Publishes the unannounced keys. Returns false if all of them, or at least [`MAX_QUEUED`],
    /// failed.
    async fn send(&mut self) -> bool {
        if self.round == Round::default() {
            self.addresses.mark_unchanged();
        }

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
    use std::{
        collections::BTreeSet,
        sync::atomic::{AtomicBool, Ordering},
    };

    use tokio::sync::mpsc;

    use super::*;
    use crate::{
        base::{Block, Codec, Hash, Tasks},
        store::{NewBlock, Repo, StoreOptions},
    };

    const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn each_block_is_announced_once_across_a_restart_and_again_at_a_new_address() {
        let folder = tempfile::tempdir().unwrap();
        Repo::init(folder.path()).unwrap();
        let repo = Repo::open(folder.path(), StoreOptions::default()).unwrap();
        let put = async |number: u8| {
            let block = Block::new(Codec::Raw, Hash::Sha2_256, vec![number]).unwrap();
            let key = block.cid().hash().to_bytes();
            repo.blocks()
                .put(vec![NewBlock {
                    block,
                    links: Vec::new(),
                }])
                .await
                .unwrap();
            key
        };

        let moves = watch::Sender::new(0);
        let (sender, mut announced) = mpsc::channel(1);
        let start = |fails_once: bool| {
            let tasks = Tasks::new();
            let sender = sender.clone();
            let fails = AtomicBool::new(fails_once);
            let publish = move |mut keys: Vec<Vec<u8>>| {
                let sender = sender.clone();
                let fails = fails.swap(false, Ordering::Relaxed);
                keys.sort();
                // The link is lost before the last key.
                let failed = keys.split_off(keys.len() - usize::from(fails));
                async move {
                    if !keys.is_empty() {
                        sender.send(keys).await.unwrap();
                    }
                    failed
                }
            };
            tasks.spawn(
                "announce",
                announce(
                    repo.blocks().clone(),
                    repo.soft().clone(),
                    Arc::default(),
                    moves.subscribe(),
                    publish,
                ),
            );
            tasks
        };

        let first = put(1).await;
        let tasks = start(true);
        assert_eq!(
            announced.recv().await.unwrap(),
            std::slice::from_ref(&first)
        );

        let second = put(2).await;
        assert_eq!(
            announced.recv().await.unwrap(),
            std::slice::from_ref(&second)
        );
        assert!(
            tokio::time::timeout(3 * POLL_INTERVAL, announced.recv())
                .await
                .is_err()
        );
        tasks.shutdown(SHUTDOWN_TIMEOUT).await;

        let third = put(3).await;
        let fourth = put(4).await;
        let tasks = start(true);
        for key in BTreeSet::from([&third, &fourth]) {
            let keys = tokio::time::timeout(REANNOUNCE / 2, announced.recv()).await;
            assert_eq!(keys.unwrap().unwrap(), std::slice::from_ref(key));
        }

        moves.send_replace(1);
        assert_eq!(
            announced.recv().await.unwrap(),
            Vec::from_iter(BTreeSet::from([first, second, third, fourth]))
        );
        tasks.stop();
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_ends_although_blocks_keep_arriving() {
        let folder = tempfile::tempdir().unwrap();
        Repo::init(folder.path()).unwrap();
        let repo = Repo::open(folder.path(), StoreOptions::default()).unwrap();
        let moves = watch::Sender::new(0);
        let (sender, mut announced) = mpsc::channel(1);
        let tasks = Tasks::new();
        let publish = move |keys| {
            let sender = sender.clone();
            let (done, wait) = tokio::sync::oneshot::channel::<()>();
            async move {
                sender.send((keys, done)).await.unwrap();
                let _ = wait.await;
                Vec::new()
            }
        };

        let store = async |number: u8| {
            let block = Block::new(Codec::Raw, Hash::Sha2_256, vec![number]).unwrap();
            let links = Vec::new();
            repo.blocks()
                .put(vec![NewBlock { block, links }])
                .await
                .unwrap();
        };

        // A block that arrives while a sweep lists the store may be announced twice.
        store(0).await;
        tasks.spawn(
            "announce",
            announce(
                repo.blocks().clone(),
                repo.soft().clone(),
                Arc::default(),
                moves.subscribe(),
                publish,
            ),
        );

        // Each block is stored while the one before is announced.
        let mut sizes = Vec::new();
        let mut pending = None;
        for number in 0..3 {
            if number > 0 {
                store(number).await;
            }
            moves.send_if_modified(|_| number == 2);
            drop(pending.take());
            let (keys, done): (Vec<_>, _) = announced.recv().await.unwrap();
            sizes.push(keys.len());
            pending = Some(done);
        }

        assert_eq!(sizes, [1, 1, 3]);
        tasks.stop();
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_sweep_goes_by_position_counts_as_queued_and_resumes_after_a_restart() {
        const BLOCKS: usize = MAX_QUEUED + 2000;
        let folder = tempfile::tempdir().unwrap();
        let repo = Repo::open(folder.path(), StoreOptions::default()).unwrap();
        let block =
            |n: usize| Block::new(Codec::Raw, Hash::Sha2_256, n.to_be_bytes().to_vec()).unwrap();
        repo.blocks()
            .put(
                (0..BLOCKS)
                    .map(|n| NewBlock {
                        block: block(n),
                        links: Vec::new(),
                    })
                    .collect(),
            )
            .await
            .unwrap();

        let shared = Arc::new(Announcements::default());
        let (sender, mut announced) = mpsc::channel(1);
        let publish = move |keys: Vec<Vec<u8>>| {
            let (done, wait) = tokio::sync::oneshot::channel::<()>();
            let slices: Vec<_> = keys
                .iter()
                .map(|key| Hash::Sha2_256.digest(key).unwrap().digest()[0])
                .collect();
            sender.try_send((slices, done)).unwrap();
            futures::FutureExt::map(wait, |_| Vec::new())
        };
        let start = || {
            let tasks = Tasks::new();
            let blocks = repo.blocks().clone();
            let soft = repo.soft().clone();
            tasks.spawn(
                "announce",
                announce(
                    blocks,
                    soft,
                    shared.clone(),
                    watch::channel(0).1,
                    publish.clone(),
                ),
            );
            tasks
        };

        let tasks = start();
        let (first, done) = announced.recv().await.unwrap();
        assert_eq!(shared.stat().queued as usize, BLOCKS - first.len());

        drop(done);
        let (second, _interrupted) = announced.recv().await.unwrap();
        assert!(first.len() + second.len() == BLOCKS && first.iter().max() < second.iter().min());

        tasks.shutdown(SHUTDOWN_TIMEOUT).await;
        let tasks = start();
        assert_eq!(announced.recv().await.unwrap().0, second);
        tasks.stop();
    }
}
