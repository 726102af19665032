//! Announces every stored block in the DHT, beside the roots that `service.rs` announces at once.
//!
//! Blocks are listed in the order in which they were stored, so one saved position serves as the queue of new blocks and
//! resumes a round after a restart. They get no record in this node's memory.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::provide::{MAX_QUEUED, REANNOUNCE};
use crate::{
    base::{cbor, spawn_blocking, time},
    store::{Batch, Blocks, Cursor, Durability, Kv},
};

const TABLE: &str = "sweep";
const KEY: &[u8] = b"blocks";
/// The interval between looks for new blocks. Those of one interval share their lookups.
const LOOK: Duration = Duration::from_secs(2);
/// The pause after no server has stored any record.
const RETRY: Duration = Duration::from_secs(10);

/// How far a round has come.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct Round {
    began_ms: u64,
    segment: u32,
    offset: u32,
}

/// Runs until the node stops. `announce` takes multihashes, and returns those that no server has stored;
/// `addresses` changes with this node's addresses.
pub(super) async fn announce<F: Future<Output = Vec<Vec<u8>>>>(
    blocks: Blocks,
    soft: Arc<dyn Kv>,
    mut addresses: watch::Receiver<u64>,
    announce: impl Fn(Vec<Vec<u8>>) -> F,
) {
    let reading = soft.clone();
    let saved = spawn_blocking(move || cbor::from_slice::<Round>(&reading.get(TABLE, KEY).ok()??, 128).ok());
    let mut round = saved.await.ok().flatten().unwrap_or_default();
    // Whether the round has reached the last block. More may have been stored since.
    let mut ended = false;
    // Keys behind the position that no server has stored, because their batch was interrupted.
    let mut left = Vec::new();
    loop {
        // Records name the addresses. Only a round that has ended is followed by another, so that each ends.
        let moved = addresses.has_changed().unwrap_or_default();
        if ended && (moved || time::unix_ms().abs_diff(round.began_ms) >= REANNOUNCE.as_millis() as u64) {
            (round, ended) = (Round::default(), false);
        }
        let (from, end) = (Cursor { segment: round.segment, offset: round.offset }, blocks.end());
        if from >= end {
            tokio::time::sleep(LOOK).await;
            ended = true;
            if !left.is_empty() {
                tokio::time::sleep(RETRY).await;
                left = announce(left).await;
            }
            continue;
        }
        if round == Round::default() {
            addresses.mark_unchanged();
        }
        let next = match blocks.list(Some(from), MAX_QUEUED).await {
            Ok((cids, next)) => {
                let keys: Vec<_> = cids.iter().map(|cid| cid.hash().to_bytes()).collect();
                let keys = [keys, left.clone()].concat();
                let (count, failed) = (keys.len(), if keys.is_empty() { keys } else { announce(keys).await });
                (count == 0 || failed.len() < count).then(|| {
                    left = failed.into_iter().take(MAX_QUEUED).collect();
                    next.unwrap_or(end)
                })
            }
            Err(error) => {
                tracing::warn!(%error, "the blocks to announce cannot be listed");
                None
            }
        };
        let Some(Cursor { segment, offset }) = next else {
            tokio::time::sleep(RETRY).await;
            continue;
        };
        ended |= Cursor { segment, offset } >= end;
        let began_ms = if round == Round::default() { time::unix_ms() } else { round.began_ms };
        round = Round { began_ms, segment, offset };
        let (soft, mut batch) = (soft.clone(), Batch::new());
        batch.put(TABLE, KEY, cbor::to_vec(&round));
        if let Ok(Err(error)) = spawn_blocking(move || soft.commit(batch, Durability::Lazy)).await {
            tracing::debug!(%error, "the progress of announcing all blocks was not saved");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::sync::mpsc;

    use super::*;
    use crate::{
        base::{Block, Codec, Hash, Tasks},
        store::{NewBlock, Repo, StoreOptions},
    };

    #[tokio::test(start_paused = true)]
    async fn each_block_is_announced_once_across_a_restart_and_again_at_a_new_address() {
        let folder = tempfile::tempdir().unwrap();
        Repo::init(folder.path()).unwrap();
        let repo = Repo::open(folder.path(), StoreOptions::default()).unwrap();
        let put = async |number: u8| {
            let block = Block::new(Codec::Raw, Hash::Sha2_256, vec![number]).unwrap();
            let key = block.cid().hash().to_bytes();
            repo.blocks().put(vec![NewBlock { block, links: Vec::new() }]).await.unwrap();
            key
        };
        let (moves, (sender, mut announced)) = (watch::Sender::new(0), mpsc::channel(1));
        let start = |fails_once: bool| {
            let (tasks, sender, fails) = (Tasks::new(), sender.clone(), AtomicBool::new(fails_once));
            let publish = move |mut keys: Vec<Vec<u8>>| {
                let (sender, fails) = (sender.clone(), fails.swap(false, Ordering::Relaxed));
                // The link is lost before the last key.
                let failed = keys.split_off(keys.len() - usize::from(fails));
                async move {
                    if !keys.is_empty() {
                        sender.send(keys).await.unwrap();
                    }
                    failed
                }
            };
            tasks.spawn("announce", announce(repo.blocks().clone(), repo.soft().clone(), moves.subscribe(), publish));
            tasks
        };
        let first = put(1).await;
        let tasks = start(true);
        assert_eq!(announced.recv().await.unwrap(), std::slice::from_ref(&first));
        let second = put(2).await;
        assert_eq!(announced.recv().await.unwrap(), std::slice::from_ref(&second));
        assert!(tokio::time::timeout(3 * LOOK, announced.recv()).await.is_err());
        tasks.shutdown(RETRY).await;

        let (third, fourth) = (put(3).await, put(4).await);
        let tasks = start(true);
        for key in [&third, &fourth] {
            let keys = tokio::time::timeout(REANNOUNCE / 2, announced.recv()).await;
            assert_eq!(keys.unwrap().unwrap(), std::slice::from_ref(key));
        }
        moves.send_replace(1);
        assert_eq!(announced.recv().await.unwrap(), [first, second, third, fourth]);
        tasks.stop();
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_ends_although_blocks_keep_arriving() {
        let folder = tempfile::tempdir().unwrap();
        Repo::init(folder.path()).unwrap();
        let repo = Repo::open(folder.path(), StoreOptions::default()).unwrap();
        let (moves, (sender, mut announced), tasks) = (watch::Sender::new(0), mpsc::channel(1), Tasks::new());
        let publish = move |keys| {
            let (sender, (done, wait)) = (sender.clone(), tokio::sync::oneshot::channel::<()>());
            async move {
                sender.send((keys, done)).await.unwrap();
                let _ = wait.await;
                Vec::new()
            }
        };
        tasks.spawn("announce", announce(repo.blocks().clone(), repo.soft().clone(), moves.subscribe(), publish));
        // Each block is stored while the one before is announced.
        let (mut sizes, mut pending) = (Vec::new(), None);
        for number in 0..3 {
            let block = Block::new(Codec::Raw, Hash::Sha2_256, vec![number]).unwrap();
            repo.blocks().put(vec![NewBlock { block, links: Vec::new() }]).await.unwrap();
            moves.send_if_modified(|_| number == 2);
            drop(pending.take());
            let (keys, done): (Vec<_>, _) = announced.recv().await.unwrap();
            sizes.push(keys.len());
            pending = Some(done);
        }
        assert_eq!(sizes, [1, 1, 3]);
        tasks.stop();
    }
}
