//! Tests of garbage collection over an offline repo: reachable blocks, removed blocks, and
//! concurrent changes.
// Each test waits for the tasks that it spawns.
#![allow(clippy::disallowed_methods)]

use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use futures::TryStreamExt;

use ipfs_kit_base::{
    Block, Codec, HasKind, Hash, Kind,
    dag::{Chunking, ImportParams, pb},
    random,
};
use ipfs_kit_store::{NewBlock, PinKind, StoreOptions};

use super::{CollectionRun, MarkWalk, Marked, RootClass, TOTAL_SEND_TIMEOUT};
use crate::content::{
    mfs::{CpOptions, FilesPath},
    tests::noise,
    *,
};

struct Fixture {
    _dir: tempfile::TempDir,
    content: Content,
}

/// A repo with small segments, which causes frequent compaction.
fn fixture() -> Fixture {
    let dir = tempfile::tempdir().unwrap();
    let options = StoreOptions {
        segment_bytes: 64 << 10,
        ..StoreOptions::default()
    };
    let repo = Repo::open(&dir.path().join("repo"), options).unwrap();
    Fixture {
        content: Content::new(repo, None, None),
        _dir: dir,
    }
}

fn unpinned() -> AddOptions {
    AddOptions {
        pin: false,
        ..AddOptions::default()
    }
}

async fn collect(content: &Content) -> Result<Vec<Cid>, ContentError> {
    content.collect().try_collect().await
}

/// All blocks that roots reach, by hash.
async fn reached(content: &Content) -> HashSet<Vec<u8>> {
    let pins = content.list_pins(PinFilter::Roots).await.unwrap();
    let holds = content.repo().pins().holds("").unwrap();
    let files = content.files().root().unwrap();

    let mut out = HashSet::new();
    for root in pins
        .iter()
        .map(|pin| pin.cid)
        .chain(holds.into_iter().map(|(_, cid)| cid))
        .chain([files])
    {
        let mut open = vec![root];
        while let Some(cid) = open.pop() {
            if out.insert(cid.hash().to_bytes()) && cid.hash().code() != 0 {
                open.extend(content.source(cid).offline().links(&cid).await.unwrap());
            }
        }
    }
    out
}

async fn stored(content: &Content) -> HashSet<Vec<u8>> {
    content
        .local_refs()
        .map_ok(|cid| cid.hash().to_bytes())
        .try_collect()
        .await
        .unwrap()
}

struct Random(u64);

impl Random {
    fn below(&mut self, n: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6364136223846793005)
            .wrapping_add(1442695040888963407);
        (self.0 >> 33) % n
    }
}

/// A file's content, made of chunks that files share.
fn file(number: u64) -> Vec<u8> {
    let mut random = Random(number);
    let chunks = 1 + random.below(40);
    (0..chunks)
        .flat_map(|_| noise_of(random.below(48)))
        .collect()
}

fn noise_of(seed: u64) -> Vec<u8> {
    let mut random = Random(seed.wrapping_mul(77) + 1);
    (0..1024).map(|_| random.below(256) as u8).collect()
}

fn small_chunks() -> ImportParams {
    ImportParams {
        chunker: Chunking::parse("size-1024").unwrap(),
        max_file_links: 4,
        ..ImportParams::default()
    }
}

/// The expected state of a worker's file.
#[derive(Default, Clone, Copy, Debug)]
struct State {
    pinned: bool,
    held: bool,
    in_files: bool,
}

/// Adds, pins, holds, unpins and copies into the files tree the files it owns, in a random order.
async fn work(content: Content, own: Vec<u64>, mut random: Random, steps: u64) {
    let mut states = vec![State::default(); own.len()];
    for _ in 0..steps {
        let at = random.below(own.len() as u64) as usize;
        let number = own[at];
        let state = &mut states[at];
        let bytes = file(number);
        let options = |pin| AddOptions {
            params: small_chunks(),
            pin,
            ..AddOptions::default()
        };
        let only_hash = AddOptions {
            only_hash: true,
            ..options(false)
        };
        let cid = content
            .add_bytes(bytes.clone(), only_hash)
            .await
            .unwrap()
            .cid;
        let target = FilesPath::parse(&format!("/{number}")).unwrap();
        let name = format!("/{number}");

        match random.below(8) {
            0 => {
                content
                    .add_bytes(bytes.clone(), options(true))
                    .await
                    .unwrap();
                state.pinned = true;
            }
            // Becomes garbage, or is found and pinned before a collection.
            1 => drop(
                content
                    .add_bytes(bytes.clone(), options(false))
                    .await
                    .unwrap(),
            ),
            2 => match content.pin(&cid, PinKind::Recursive, None).await {
                Ok(_) => state.pinned = true,
                Err(error) => assert_eq!(error.kind(), Kind::NotFound, "{error}"),
            },
            3 if state.pinned => {
                content.unpin(&cid, None).await.unwrap();
                state.pinned = false;
            }
            4 => {
                let options = AddOptions {
                    hold: Some(format!("task:{number}")),
                    ..options(false)
                };
                content.add_bytes(bytes.clone(), options).await.unwrap();
                state.held = true;
            }
            5 if state.held => {
                content
                    .repo()
                    .pins()
                    .release(&format!("task:{number}"))
                    .await
                    .unwrap();
                state.held = false;
            }
            6 if (state.pinned || state.held) && !state.in_files => {
                let flush = random.below(2) == 0;
                content
                    .files()
                    .cp(
                        &format!("/ipfs/{cid}"),
                        &target,
                        &CpOptions::default(),
                        flush,
                    )
                    .await
                    .unwrap();
                state.in_files = true;
            }
            7 if state.in_files => {
                content.files().rm(&[name], false, false).await.unwrap();
                state.in_files = false;
            }
            _ => {}
        }

        if state.pinned || state.held || state.in_files {
            let read = content.cat_all(cid, u64::MAX).await;
            assert!(
                read.is_ok_and(|read| read == bytes),
                "file {number} ({cid}), {state:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; .ci/run long runs it"]
async fn concurrent_changes_lose_no_reachable_block() {
    let given = std::env::var("GC_SEED")
        .ok()
        .and_then(|text| text.parse().ok());
    let seed = given.unwrap_or_else(random::u64);
    println!("GC_SEED={seed}");

    let mut random = Random(seed);
    let fixture = fixture();
    let content = &fixture.content;
    let workers: Vec<_> = (0..3)
        .map(|worker| {
            let own = (0..8).map(|n| n * 3 + worker).collect();
            tokio::spawn(work(
                content.clone(),
                own,
                Random(random.below(u64::MAX >> 1)),
                120,
            ))
        })
        .collect();

    let stop = Arc::new(AtomicBool::new(false));
    let removed = AtomicU64::new(0);
    let rounds = AtomicU64::new(0);
    let collecting = async {
        while !stop.load(Ordering::Relaxed) {
            // One collection in four is cancelled.
            let some = if random.below(4) == 0 {
                random.below(40) as usize
            } else {
                usize::MAX
            };
            let mut found = content.collect();
            for _ in 0..some {
                let Some(_) = found.try_next().await.unwrap() else {
                    break;
                };
                removed.fetch_add(1, Ordering::Relaxed);
            }
            rounds.fetch_add(1, Ordering::Relaxed);
        }
    };
    let working = async {
        for worker in workers {
            worker.await.unwrap();
        }
        stop.store(true, Ordering::Relaxed);
    };

    tokio::join!(collecting, working);
    println!("{removed:?} blocks were removed in {rounds:?} rounds");
    assert!(removed.load(Ordering::Relaxed) > 0);

    // Without concurrent changes exactly the reachable blocks remain.
    content
        .files()
        .flush(&FilesPath::parse("/").unwrap())
        .await
        .unwrap();
    collect(content).await.unwrap();

    let mut reached = reached(content).await;
    let stored = stored(content).await;
    reached.retain(|hash| {
        stored.contains(hash)
            || *hash
                != crate::content::block_source::empty_dir()
                    .cid()
                    .hash()
                    .to_bytes()
    });
    assert_eq!(stored, reached);
    let report = content.repo().blocks().verify().await.unwrap();
    assert!(report.damaged.is_empty(), "{report:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; .ci/run long runs it"]
async fn garbage_added_again_during_a_collection_is_kept() {
    let fixture = fixture();
    let content = &fixture.content;
    let bytes = noise(200_000);
    let options = |pin| AddOptions {
        params: small_chunks(),
        pin,
        ..AddOptions::default()
    };

    let mut both = 0;
    let mut head_start = 0u64;
    for round in 0..60u64 {
        let cid = content
            .add_bytes(bytes.clone(), options(false))
            .await
            .unwrap()
            .cid;

        let collecting = tokio::spawn({
            let content = content.clone();
            async move { collect(&content).await.unwrap().len() }
        });
        for _ in (0..head_start).take_while(|_| !collecting.is_finished()) {
            tokio::task::yield_now().await;
        }
        content
            .add_bytes(bytes.clone(), options(true))
            .await
            .unwrap();

        let removed = collecting.await.unwrap() > 0;
        both += u64::from(removed);
        // Keeps the start of the add near the first removal, whatever the machine's speed.
        head_start = if removed {
            head_start * 2 / 3
        } else {
            head_start * 2 + 1
        };

        assert_eq!(
            content.cat_all(cid, u64::MAX).await.unwrap(),
            bytes,
            "round {round}"
        );
        collect(content).await.unwrap();
        assert_eq!(
            content.cat_all(cid, u64::MAX).await.unwrap(),
            bytes,
            "round {round}"
        );
        content.unpin(&cid, None).await.unwrap();
    }

    // The test is only valid if some adds overlap with the collection.
    assert!(both > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_of_a_running_add_are_kept() {
    let fixture = fixture();
    let content = &fixture.content;
    let blocks = content.repo().blocks();
    let block = |text: &'static str| Block::new(Codec::Raw, Hash::Sha2_256, text).unwrap();
    let new = |text| NewBlock {
        block: block(text),
        links: Vec::new(),
    };
    blocks
        .put(vec![new("garbage"), new("found")])
        .await
        .unwrap();

    // Ends a generation: older blocks are not protected by adds that begin now.
    content
        .pin(block("garbage").cid(), PinKind::Direct, None)
        .await
        .unwrap();
    content
        .pin(block("found").cid(), PinKind::Direct, None)
        .await
        .unwrap();
    assert!(collect(content).await.unwrap().is_empty());
    content
        .unpin_all(vec![*block("garbage").cid(), *block("found").cid()], None)
        .await
        .unwrap();

    let adding = blocks.adding();
    blocks.put(vec![new("found"), new("new")]).await.unwrap();
    assert_eq!(collect(content).await.unwrap(), [*block("garbage").cid()]);

    // A later add does not protect more blocks.
    let later = blocks.adding();
    assert!(collect(content).await.unwrap().is_empty());
    drop(adding);
    assert_eq!(collect(content).await.unwrap().len(), 2);
    drop(later);
    assert_eq!(blocks.stat().blocks, 0);
    // The disk space was freed.
    assert!(blocks.stat().disk_bytes < 4096, "{:?}", blocks.stat());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_add_does_not_protect_older_garbage() {
    let fixture = fixture();
    let content = &fixture.content;
    let params = ImportParams {
        chunker: Chunking::Size(64),
        ..small_chunks()
    };
    content
        .add_bytes(
            noise(200_000),
            AddOptions {
                params,
                ..unpinned()
            },
        )
        .await
        .unwrap();

    let blocks = content.repo().blocks();
    let _adding = blocks.adding();
    let kept = content.add_bytes("new", unpinned()).await.unwrap().cid;
    assert!(collect(content).await.unwrap().len() > 3000);
    assert!(blocks.stat().blocks == 1 && blocks.has(&kept).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_removed_when_a_pinned_block_is_missing() {
    let fixture = fixture();
    let content = &fixture.content;
    let blocks = content.repo().blocks();
    content.add_bytes("garbage", unpinned()).await.unwrap();
    let params = ImportParams {
        max_file_links: 2,
        ..small_chunks()
    };
    let root = content
        .add_bytes(
            noise(9000),
            AddOptions {
                params,
                ..AddOptions::default()
            },
        )
        .await
        .unwrap()
        .cid;

    let inner = blocks.links(&root).await.unwrap().unwrap()[0];
    blocks.remove(vec![inner]).await.unwrap();
    let before = blocks.stat().blocks;

    let error = collect(content).await.unwrap_err();
    assert_eq!(error.kind(), Kind::Corrupt);
    let text = error.to_string();
    assert!(
        text.contains(&inner.to_string()) && text.contains("pin verify"),
        "{text}"
    );
    assert_eq!(blocks.stat().blocks, before);

    // The files tree may be incomplete.
    let files = FilesPath::parse("/x").unwrap();
    content
        .files()
        .cp(&format!("/ipfs/{root}"), &files, &lazy(), true)
        .await
        .unwrap();
    content.unpin(&root, None).await.unwrap();
    let removed = collect(content).await.unwrap();
    assert!(blocks.has(&root).await.unwrap() && !removed.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn pins_added_while_pins_are_listed_are_kept() {
    let fixture = fixture();
    let content = fixture.content.clone();
    let root = content
        .add_bytes(noise(9000), unpinned())
        .await
        .unwrap()
        .cid;
    let mut under_way = Some(content.repo().pins().under_way(&root));

    let runtime = tokio::runtime::Handle::current();
    let walk = move || {
        let mut collection = content.repo().blocks().collect().unwrap();
        // A durable pin is no longer in progress, and its page may have been read before.
        let on_marked = |_: &_, marked| {
            if matches!(marked, Marked::All(RootClass::Pins)) {
                under_way = None;
            }
        };

        MarkWalk::strict(&content, collection.marker(), runtime)
            .mark_roots(&content, || Ok(()), on_marked)
            .unwrap();
        assert!(under_way.is_none() && content.repo().pins().roots_under_way().is_empty());
        assert!(collection.marker().keeps(&root));
    };
    ipfs_kit_base::spawn_blocking(walk).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn holds_that_become_pins_while_pins_are_listed_are_kept() {
    let fixture = fixture();
    let content = fixture.content.clone();
    let held = AddOptions {
        hold: Some("pin:x".into()),
        ..unpinned()
    };
    let root = content.add_bytes(noise(9000), held).await.unwrap().cid;

    let runtime = tokio::runtime::Handle::current();
    let walk = move || {
        let mut collection = content.repo().blocks().collect().unwrap();
        // As when a member leaves its cluster.
        let on_marked = |_: &_, marked| {
            if matches!(marked, Marked::All(RootClass::Pins)) {
                runtime
                    .block_on(
                        content
                            .repo()
                            .pins()
                            .pin_holds(super::OwnerKind::ClusterCopy),
                    )
                    .unwrap();
            }
        };

        MarkWalk::strict(&content, collection.marker(), runtime.clone())
            .mark_roots(&content, || Ok(()), on_marked)
            .unwrap();
        assert!(
            content.repo().pins().get(&root).unwrap().is_some() && collection.marker().keeps(&root)
        );
    };
    ipfs_kit_base::spawn_blocking(walk).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_collection_goes_on_without_a_reader_that_pauses() {
    let fixture = fixture();
    let (sender, _paused) = tokio::sync::mpsc::channel(1);
    let run = CollectionRun {
        content: fixture.content.clone(),
        sender,
        runtime: tokio::runtime::Handle::current(),
        send_time_left: TOTAL_SEND_TIMEOUT.into(),
        keeps_forgotten: false,
        _lock: fixture.content.collection_lock.clone().lock_owned().await,
    };

    // Not a blocking task, during which the paused clock would not advance.
    let reports = std::thread::spawn(move || {
        (0..10).try_for_each(|_| run.report_removed(Default::default()))
    });
    while !reports.is_finished() {
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    }
    reports.join().unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sweep_blocks_new_roots() {
    let fixture = fixture();
    let content = fixture.content.clone();
    let root = content
        .add_bytes(noise(9000), unpinned())
        .await
        .unwrap()
        .cid;

    let sweep = content.sweep_lock.write().await;
    let copied = content.clone();
    let copy = tokio::spawn(async move {
        let to = FilesPath::parse("/x").unwrap();
        copied
            .files()
            .cp(&format!("/ipfs/{root}"), &to, &lazy(), true)
            .await
    });

    // The root is removed last, and may still be readable.
    tokio::task::yield_now().await;
    content.repo().blocks().remove(vec![root]).await.unwrap();
    drop(sweep);
    assert_eq!(copy.await.unwrap().unwrap_err().kind(), Kind::NotFound);
    assert!(content.files().stat("/x", false).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_pinned_under_two_codecs_keeps_its_links() {
    let fixture = fixture();
    let content = &fixture.content;
    let leaf = content
        .block_put("leaf", BlockFormat::default(), false)
        .await
        .unwrap();
    let mut node = pb::PbNode::default();
    node.links.push(pb::PbLink {
        cid: leaf,
        name: b"leaf".to_vec(),
        tsize: 4,
    });
    let bytes = node.encode();

    // Stored as a raw block; pinned directly as raw, then recursively under its own codec.
    let raw = content
        .block_put(bytes, BlockFormat::default(), false)
        .await
        .unwrap();
    let node = Cid::new_v1(Codec::DagPb.code(), *raw.hash());

    content.pin(&raw, PinKind::Direct, None).await.unwrap();
    content.pin(&node, PinKind::Recursive, None).await.unwrap();
    assert!(collect(content).await.unwrap().is_empty());

    content.unpin(&node, None).await.unwrap();
    assert_eq!(collect(content).await.unwrap(), [leaf]);
    assert!(content.repo().blocks().has(&raw).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_tree_is_kept_flushed_or_not() {
    let fixture = fixture();
    let content = &fixture.content;
    let path = |text: &str| FilesPath::parse(text).unwrap();
    for (name, flush) in [("/flushed", true), ("/seen", false)] {
        let cid = content.add_bytes(name, unpinned()).await.unwrap().cid;
        content
            .files()
            .cp(
                &format!("/ipfs/{cid}"),
                &path(name),
                &CpOptions::default(),
                flush,
            )
            .await
            .unwrap();
        collect(content).await.unwrap();
        assert_eq!(content.cat_all(cid, u64::MAX).await.unwrap(), name);
    }
    // Exactly both roots and both files remain.
    assert_eq!(stored(content).await.len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn block_rm_refuses_blocks_in_use() {
    let fixture = fixture();
    let content = &fixture.content;
    let blocks = content.repo().blocks();
    let cid = content
        .block_put("found again", BlockFormat::default(), false)
        .await
        .unwrap();

    // Ends the generation that protected the block since it was stored.
    drop(blocks.collect().unwrap());
    let adding = blocks.adding();
    blocks.claim(&cid).unwrap();

    let refused = content
        .block_remove(&[cid], true)
        .await
        .unwrap()
        .remove(0)
        .unwrap_err();
    assert!(
        matches!(refused, ContentError::StillKept { .. }) && blocks.has(&cid).await.unwrap(),
        "{refused}"
    );

    drop(adding);
    content
        .block_remove(&[cid, cid], false)
        .await
        .unwrap()
        .into_iter()
        .for_each(|removed| removed.unwrap());
    assert!(!blocks.has(&cid).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn block_rm_refuses_blocks_below_a_hold() {
    let fixture = fixture();
    let content = &fixture.content;
    let options = AddOptions {
        hold: Some("task:1".into()),
        params: small_chunks(),
        ..unpinned()
    };
    let root = content.add_bytes(noise(9000), options).await.unwrap().cid;
    let node = content.repo().blocks().links(&root).await.unwrap().unwrap()[0];
    let leaf = content.repo().blocks().links(&node).await.unwrap().unwrap()[0];

    for cid in [root, node, leaf] {
        let refused = content
            .block_remove(&[cid], false)
            .await
            .unwrap()
            .remove(0)
            .unwrap_err();
        assert_eq!(refused.to_string(), RootClass::CompleteHolds.reason());
    }
    assert!(collect(content).await.unwrap().is_empty());
}

/// After a crash, an unlisted directory would keep the released blocks that it links to.
#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_a_job_is_listed_durably_when_it_is_stored() {
    let Fixture { content, _dir } = fixture();
    let for_job = content.for_cluster();

    let (directory, _) = for_job
        .put_directory(&[], &ImportParams::default())
        .await
        .unwrap();
    assert!(
        content
            .repo()
            .pins()
            .is_saved(ipfs_kit_store::pins::BlockClass::Spare, &directory)
            .unwrap()
    );
}

fn lazy() -> CpOptions {
    CpOptions {
        lazy: true,
        ..CpOptions::default()
    }
}
