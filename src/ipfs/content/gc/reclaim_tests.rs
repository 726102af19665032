//! Tests of sweeps below spare roots, over an offline repo.

use std::{collections::HashSet, sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, future::BoxFuture};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use ipfs_kit_base::{
    Block, Cid,
    dag::{self, outline::Fingerprint},
};
use ipfs_kit_store::{Repo, StoreOptions, pins::BlockClass};

use super::{ClusterNeeds, DueRoots, Reclaimed, Unknown};
use crate::content::{AddOptions, Content};

const CHUNK_BYTES: usize = 256 << 10;

fn content(folder: &tempfile::TempDir) -> Content {
    let repo = Repo::open(&folder.path().join("repo"), StoreOptions::default()).unwrap();
    Content::new(repo, None, None)
}

/// Adds a file that has these chunks.
async fn add(content: &Content, chunks: &[u8]) -> Cid {
    let bytes: Vec<u8> = chunks.iter().flat_map(|n| vec![*n; CHUNK_BYTES]).collect();
    let options = AddOptions {
        pin: false,
        ..AddOptions::default()
    };
    content.add_bytes(bytes, options).await.unwrap().cid
}

/// Sweeps below spare roots, which go in the given order.
async fn reclaim(content: &Content, roots: &[Cid], goal_bytes: u64) -> Reclaimed {
    let mut pages = content.repo().pins().roots(BlockClass::Spare);
    let listed = pages.next().await.unwrap().unwrap();
    let row_of = |root: &Cid| *listed.iter().find(|row| row.root == *root).unwrap();

    let due = DueRoots {
        rows: roots.iter().map(row_of).collect(),
        abandoned: HashSet::new(),
        goal_bytes,
    };
    content.reclaim(due).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sweep_ends_at_its_goal_and_leaves_later_roots_whole() {
    let folder = tempfile::tempdir().unwrap();
    let content = content(&folder).for_cluster();
    let first = add(&content, &[1, 2, 3]).await;
    let second = add(&content, &[4, 5]).await;
    let third = add(&content, &[2, 3, 6]).await;

    // The first root frees one chunk only, as the third has the others.
    let reclaimed = reclaim(&content, &[first, second, third], 2 * CHUNK_BYTES as u64).await;
    assert_eq!(reclaimed.blocks, 5);
    assert!(reclaimed.has_more && !reclaimed.is_final);
    assert!(content.has_all_blocks(&third).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sweep_below_a_held_root_is_final_until_the_hold_ends() {
    let folder = tempfile::tempdir().unwrap();
    let content = content(&folder);
    let root = add(&content.for_cluster(), &[1, 2]).await;
    let pins = content.repo().pins();
    pins.hold("owner", &root).await.unwrap();

    let before = content.holds_version().unwrap();
    let reclaimed = reclaim(&content, &[root], u64::MAX).await;
    assert!(reclaimed.blocks == 0 && reclaimed.is_final);
    assert!(content.holds_version().unwrap() == before);

    pins.release("owner").await.unwrap();
    assert!(content.holds_version().unwrap() != before);
    assert_eq!(reclaim(&content, &[root], u64::MAX).await.blocks, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_in_use_is_found_again_from_its_spare_root() {
    let folder = tempfile::tempdir().unwrap();
    let content = content(&folder).for_cluster();
    let root = add(&content, &[1, 2]).await;
    let chunk = content.repo().blocks().links(&root).await.unwrap().unwrap()[0];

    let in_use = content.hold(chunk).await.unwrap();
    let reclaimed = reclaim(&content, &[root], u64::MAX).await;
    assert!(reclaimed.blocks == 1 && !reclaimed.is_final);

    drop(in_use);
    assert_eq!(reclaim(&content, &[root], u64::MAX).await.blocks, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_in_use_stays_spare_when_its_root_is_collected() {
    let folder = tempfile::tempdir().unwrap();
    let content = content(&folder).for_cluster();
    let root = add(&content, &[1, 2]).await;
    let chunk = content.repo().blocks().links(&root).await.unwrap().unwrap()[0];

    let in_use = content.hold(chunk).await.unwrap();
    assert_eq!(content.collect().count().await, 2);

    drop(in_use);
    assert_eq!(reclaim(&content, &[chunk], u64::MAX).await.blocks, 1);
}

/// A leader that needs no block. While it is first asked, a fetch stores one.
struct SlowLeader {
    content: Content,
    fetched: Mutex<Option<Block>>,
}

impl ClusterNeeds for SlowLeader {
    fn is_member(&self) -> bool {
        true
    }

    fn is_leecher(&self) -> bool {
        false
    }

    fn needed(&self, _: Vec<Fingerprint>) -> BoxFuture<'_, Result<Vec<Fingerprint>, Unknown>> {
        let fetched = self.fetched.lock().take();
        Box::pin(async move {
            if let Some(block) = fetched {
                let leaf = dag::with_links(block, Some(Vec::new())).unwrap();
                let blocks = self.content.repo().blocks();
                blocks.put_fetched(vec![leaf]).await.unwrap();
            }
            Ok(Vec::new())
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_that_arrives_during_a_sweep_stays_spare() {
    for is_collection in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let content = content(&folder).for_cluster();
        let root = add(&content, &[1, 2]).await;
        let blocks = content.repo().blocks();
        let chunk = blocks.links(&root).await.unwrap().unwrap()[0];

        let bytes = blocks.get(&chunk).await.unwrap().unwrap();
        let kept = content.remove_unless_kept(vec![chunk]).await.unwrap();
        assert!(kept.is_empty());
        content.set_cluster_needs(Box::new(SlowLeader {
            content: content.clone(),
            fetched: Mutex::new(Some(Block::verify(chunk, bytes).unwrap())),
        }));

        if is_collection {
            assert_eq!(content.collect().count().await, 2);
        } else {
            assert_eq!(reclaim(&content, &[root], u64::MAX).await.blocks, 2);
        }
        assert_eq!(reclaim(&content, &[chunk], u64::MAX).await.blocks, 1);
    }
}

/// A leader that reports each question, and never answers.
struct SilentLeader {
    asked: Arc<Notify>,
}

impl ClusterNeeds for SilentLeader {
    fn is_member(&self) -> bool {
        true
    }

    fn is_leecher(&self) -> bool {
        false
    }

    fn needed(&self, _: Vec<Fingerprint>) -> BoxFuture<'_, Result<Vec<Fingerprint>, Unknown>> {
        self.asked.notify_one();
        Box::pin(async {
            loop {
                sleep(Duration::from_secs(1)).await;
            }
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_stops_waiting_for_the_leader_when_its_caller_leaves() {
    let folder = tempfile::tempdir().unwrap();
    let content = content(&folder).for_cluster();
    let root = add(&content, &[1, 2]).await;
    let asked = Arc::new(Notify::new());
    content.set_cluster_needs(Box::new(SilentLeader {
        asked: asked.clone(),
    }));

    let roots = [root];
    let deletions = [
        reclaim(&content, &roots, u64::MAX).map(drop).boxed_local(),
        content.collect().count().map(drop).boxed_local(),
        content
            .remove_unless_kept(vec![root])
            .map(drop)
            .boxed_local(),
    ];
    for deletion in deletions {
        tokio::select! {
            () = deletion => panic!("the deletion ended without an answer"),
            () = asked.notified() => {}
        }

        let ended = timeout(Duration::from_secs(30), content.collection_lock.lock()).await;
        assert!(ended.is_ok(), "the deletion goes on");
        assert!(content.has_all_blocks(&root).await.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_operators_collection_removes_forgotten_copies() {
    let folder = tempfile::tempdir().unwrap();
    let content = content(&folder);
    let pins = content.repo().pins();
    pins.adopt_history(Some("first".into()), false)
        .await
        .unwrap();
    let root = add(&content.for_cluster(), &[1, 2]).await;
    pins.adopt_history(Some("second".into()), true)
        .await
        .unwrap();

    assert_eq!(reclaim(&content, &[root], u64::MAX).await.blocks, 0);
    assert_eq!(content.collect_unattended().count().await, 0);
    let bytes = content.class_bytes().await.unwrap();
    assert!(bytes.forgotten > 2 * CHUNK_BYTES as u64 && bytes.held == bytes.forgotten);

    assert_eq!(content.collect().count().await, 3);
}
