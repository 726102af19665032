//! Tests of the block store: crashes, damage, full segments and concurrent callers.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, OpenOptions},
    os::unix::fs::FileExt,
};

use ipfs_kit_base::{Block, Codec, Hash, cid::Multihash, random};

use super::*;

pub(super) struct Random(u64);

impl Random {
    pub(super) fn new() -> Self {
        let seed =
            std::env::var("SEED").map_or_else(|_| random::u64(), |seed| seed.parse().unwrap());
        println!("seed {seed}");
        Random(seed)
    }

    pub(super) fn below(&mut self, n: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6364136223846793005)
            .wrapping_add(1442695040888963407);
        (self.0 >> 33) % n.max(1)
    }
}

pub(super) fn open(dir: &Path) -> Blocks {
    Blocks::open(dir, 64 << 10, 1 << 20, None).unwrap()
}

pub(super) fn block(n: u64, len: usize) -> NewBlock {
    let mut data = n.to_le_bytes().to_vec();
    data.resize(len.max(8), n as u8);
    let links = (0..n % 4).map(|i| {
        *Block::new(Codec::Raw, Hash::Blake3, i.to_le_bytes().to_vec())
            .unwrap()
            .cid()
    });
    NewBlock {
        block: Block::new(Codec::DagPb, Hash::Sha2_256, data).unwrap(),
        links: links.collect(),
    }
}

pub(super) async fn all(blocks: &Blocks) -> BTreeSet<Vec<u8>> {
    let mut out = BTreeSet::new();
    let mut from = None;
    loop {
        let (page, next) = blocks.list(from, 7).await.unwrap();
        out.extend(page.iter().map(Cid::to_bytes));
        from = next;
        if from.is_none() {
            return out;
        }
    }
}

pub(super) fn copy(from: &Path) -> tempfile::TempDir {
    let to = tempfile::tempdir().unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), to.path().join(entry.file_name())).unwrap();
    }
    to
}

#[tokio::test]
async fn blocks_are_put_got_listed_and_removed() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());
    let mut events = blocks.subscribe();
    let one = block(3, 100_000);
    let cid = *one.block.cid();
    assert_eq!(blocks.get(&cid).await.unwrap(), None);

    blocks
        .put(vec![one.clone(), one.clone(), block(1, 8)])
        .await
        .unwrap();
    let disk = || {
        std::fs::read_dir(dir.path())
            .unwrap()
            .map(|file| file.unwrap().metadata().unwrap().len())
            .sum::<u64>()
    };
    blocks.sync().await.unwrap();
    let once = disk();
    assert!((100_008..102_000).contains(&once), "{once}");

    blocks.put(vec![one.clone()]).await.unwrap();
    blocks.sync().await.unwrap();
    assert_eq!(disk(), once, "put again it takes no more");
    assert_eq!(*events.try_recv().unwrap(), [cid, *block(1, 8).block.cid()]);
    assert_eq!(blocks.get(&cid).await.unwrap().unwrap(), one.block.data());

    // Blocks are found by multihash, whatever the codec.
    let raw = Cid::new_v1(0x55, *cid.hash());
    assert!(blocks.has(&raw).await.unwrap());
    assert_eq!(blocks.size(&cid).await.unwrap(), Some(100_000));
    assert_eq!(blocks.links(&cid).await.unwrap().unwrap(), one.links);
    let stat = blocks.stat();
    assert_eq!((stat.blocks, stat.bytes), (2, 100_008));
    assert_eq!(all(&blocks).await.len(), 2);

    blocks.remove(vec![cid, cid]).await.unwrap();
    assert!(!blocks.has(&cid).await.unwrap());
    assert_eq!(blocks.stat().blocks, 1);

    blocks.sync().await.unwrap();
    drop(blocks);
    let blocks = open(dir.path());
    assert!(!blocks.has(&cid).await.unwrap());
    assert_eq!(blocks.stat().blocks, 1);

    blocks.put(vec![one.clone()]).await.unwrap();
    assert!(blocks.has(&cid).await.unwrap());
    assert_eq!(blocks.verify().await.unwrap().blocks, 2);
}

#[test]
fn verifying_ends_with_its_caller() {
    // With one blocking thread, work runs in the order in which it was started.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(1)
        .build()
        .unwrap();

    runtime.block_on(async {
        let dir = tempfile::tempdir().unwrap();
        let blocks = open(dir.path());
        let counted = Arc::new(AtomicU64::new(0));
        blocks.put(vec![block(1, 8)]).await.unwrap();

        let (release, gate) = oneshot::channel();
        ipfs_kit_base::spawn_blocking(move || gate.blocking_recv());
        assert!(futures::FutureExt::now_or_never(blocks.verify_counted(counted.clone())).is_none());
        release.send(()).unwrap();

        assert_eq!(blocks.verify().await.unwrap().blocks, 1);
        assert_eq!(counted.load(Ordering::Relaxed), 0);
    });
}

#[tokio::test]
async fn leaves_are_recognised_from_the_index_alone() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());
    let far = *block(0, 8).block.cid();
    // The shortest link there is.
    let near = Cid::new_v1(0x55, Multihash::wrap(0, b"").unwrap());

    let mut recognised = 0;
    for (n, links) in [vec![], vec![near], vec![far], vec![near, far]]
        .into_iter()
        .enumerate()
    {
        let kinds = [
            (Codec::DagPb, 0),
            (Codec::DagPb, 1),
            (Codec::DagCbor, 1),
            (Codec::Raw, 1),
        ];
        for (kind, (codec, version)) in kinds.into_iter().enumerate() {
            if codec == Codec::Raw && !links.is_empty() {
                continue;
            }

            let data = vec![n as u8, kind as u8, version];
            let block_v1 = Block::new(codec, Hash::Sha2_256, data.clone()).unwrap();
            let block = match version {
                0 => Block::verify(Cid::new_v0(*block_v1.cid().hash()).unwrap(), data).unwrap(),
                _ => block_v1,
            };
            let hash = *block.cid().hash();
            assert_eq!(blocks.claim_leaves([block.cid()]), [None], "not there");
            blocks
                .put(vec![NewBlock {
                    block,
                    links: links.clone(),
                }])
                .await
                .unwrap();

            for asked in [
                Cid::new_v0(hash).unwrap(),
                Cid::new_v1(0x70, hash),
                Cid::new_v1(0x71, hash),
                Cid::new_v1(0x55, hash),
            ] {
                if let [Some(bytes)] = blocks.claim_leaves([&asked])[..] {
                    assert_eq!(
                        (bytes, blocks.links(&asked).await.unwrap()),
                        (3, Some(vec![])),
                        "{asked}"
                    );
                    recognised += 1;
                }
            }
        }
    }

    // All four as raw, and CIDv0 DAG-PB blocks as both versions.
    assert_eq!(recognised, 4 + 3 + 3 + 3 + 2);
}

#[tokio::test]
async fn links_are_returned_only_for_the_codec_a_block_was_put_with() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());
    let node = block(3, 500);
    let pb = *node.block.cid();
    let data = node.block.data().clone();
    let raw = Block::new(Codec::Raw, Hash::Sha2_256, data.clone()).unwrap();
    let raw_cid = *raw.cid();
    assert_eq!(blocks.links(&raw_cid).await.unwrap(), None);

    blocks
        .put(vec![NewBlock {
            block: raw,
            links: vec![],
        }])
        .await
        .unwrap();
    assert_eq!(blocks.links(&raw_cid).await.unwrap(), Some(vec![]));
    assert_eq!(blocks.links(&pb).await.unwrap(), None);
    assert_eq!(blocks.get(&pb).await.unwrap(), Some(data));

    // A put under another codec changes nothing while the block is stored.
    blocks.put(vec![node.clone()]).await.unwrap();
    assert_eq!(blocks.links(&pb).await.unwrap(), None);

    blocks.remove(vec![pb]).await.unwrap();
    blocks.put(vec![node.clone()]).await.unwrap();
    assert_eq!(blocks.links(&pb).await.unwrap(), Some(node.links));
    assert_eq!(
        blocks
            .links(&Cid::new_v0(*pb.hash()).unwrap())
            .await
            .unwrap()
            .unwrap()
            .len(),
        3
    );
    assert_eq!(blocks.links(&raw_cid).await.unwrap(), Some(vec![]));
    assert_eq!(
        blocks.links(&Cid::new_v1(0x71, *pb.hash())).await.unwrap(),
        None
    );
}

#[tokio::test]
async fn identity_blocks_are_never_stored() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());
    let new = NewBlock {
        block: Block::new(Codec::Raw, Hash::Identity, &b"me"[..]).unwrap(),
        links: vec![],
    };
    let cid = *new.block.cid();

    blocks.put(vec![new]).await.unwrap();
    assert_eq!(blocks.stat().blocks, 0);
    assert_eq!(blocks.get(&cid).await.unwrap().unwrap(), &b"me"[..]);
    assert_eq!(blocks.size(&cid).await.unwrap(), Some(2));
    assert_eq!(blocks.links(&cid).await.unwrap(), Some(vec![]));
    assert_eq!(
        blocks.links(&Cid::new_v1(0x70, *cid.hash())).await.unwrap(),
        None
    );
}

#[tokio::test]
#[ignore = "slow; .ci/run long runs it"]
async fn the_store_matches_a_map_after_crashes() {
    let mut random = Random::new();
    for _ in 0..2 {
        let dir = tempfile::tempdir().unwrap();
        let mut blocks = open(dir.path());
        let mut model: BTreeMap<u64, NewBlock> = BTreeMap::new();
        let mut synced = model.clone();

        for _ in 0..150 {
            match random.below(12) {
                0..=5 => {
                    let max = if random.below(8) == 0 { 60_000 } else { 600 };
                    let numbers: Vec<u64> = (0..1 + random.below(6))
                        .map(|_| random.below(200))
                        .collect();
                    let new = numbers
                        .iter()
                        .map(|&n| block(n, 8 + (n * 37 % max) as usize))
                        .collect::<Vec<_>>();
                    for (n, new) in numbers.iter().zip(&new) {
                        // The same number with another length is another block; the model keeps the
                        // first.
                        if model
                            .get(n)
                            .is_some_and(|old| old.block.cid() != new.block.cid())
                        {
                            blocks.remove(vec![*model[n].block.cid()]).await.unwrap();
                        }
                        model.insert(*n, new.clone());
                    }
                    blocks.put(model.values().cloned().collect()).await.unwrap();
                    blocks.put(new).await.unwrap();
                }
                6 | 7 => {
                    let n = random.below(200);
                    if let Some(removed) = model.remove(&n) {
                        blocks.remove(vec![*removed.block.cid()]).await.unwrap();
                    }
                }
                8 | 9 => {
                    blocks.sync().await.unwrap();
                    synced = model.clone();
                }
                10 => {
                    drop(blocks);
                    blocks = open(dir.path());
                    synced = model.clone();
                }
                _ => {
                    // A crash: whatever was appended after the last sync is cut at a random offset.
                    // Files are copied one by one, so background compaction must have ended.
                    blocks.compact(TIDY_PERCENT).await.unwrap();
                    let before = copy(dir.path());
                    blocks.sync().await.unwrap();
                    let base = copy(dir.path());
                    drop(before);
                    let extra = block(1_000 + random.below(1000), 700);
                    blocks.put(vec![extra.clone()]).await.unwrap();
                    let crashed = copy(dir.path());
                    synced = model.clone();

                    for entry in fs::read_dir(crashed.path()).unwrap() {
                        let path = entry.unwrap().path();
                        let old = fs::metadata(base.path().join(path.file_name().unwrap()))
                            .map_or(0, |m| m.len());
                        let len = fs::metadata(&path).unwrap().len();
                        if path.extension().is_some_and(|e| e == "seg") && len > old && old > 0 {
                            let file = OpenOptions::new().write(true).open(&path).unwrap();
                            if random.below(2) == 0 {
                                file.set_len(old + random.below(len - old)).unwrap();
                            } else {
                                let at = old + random.below(len - old);
                                file.write_all_at(&vec![0; (len - at) as usize], at)
                                    .unwrap();
                            }
                        }
                    }

                    let after = open(crashed.path());
                    for kept in synced.values() {
                        let got = after.get(kept.block.cid()).await.unwrap();
                        assert_eq!(got.as_ref(), Some(kept.block.data()));
                    }
                    assert!(after.damage().is_empty());
                    after.put(vec![extra.clone()]).await.unwrap();
                    assert!(after.has(extra.block.cid()).await.unwrap());

                    drop(after);
                    let after = open(crashed.path());
                    assert_eq!(after.stat().blocks as usize, synced.len() + 1);
                    blocks.remove(vec![*extra.block.cid()]).await.unwrap();
                }
            }
            assert_eq!(blocks.stat().blocks as usize, model.len());
        }

        assert!(synced.len() <= 200);
        let names: BTreeSet<_> = model.values().map(|b| b.block.cid().to_bytes()).collect();
        assert_eq!(all(&blocks).await, names);
        for new in model.values() {
            assert_eq!(
                blocks.get(new.block.cid()).await.unwrap().as_ref(),
                Some(new.block.data())
            );
            assert_eq!(
                blocks.links(new.block.cid()).await.unwrap().as_ref(),
                Some(&new.links)
            );
        }
    }
}

#[tokio::test]
async fn damage_is_reported_and_affects_only_its_block() {
    let mut random = Random::new();
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());
    let many: Vec<NewBlock> = (0..60).map(|n| block(n, 900)).collect();
    blocks.put(many.clone()).await.unwrap();
    blocks.sync().await.unwrap();
    drop(blocks);

    for round in 0..40 {
        let copy = copy(dir.path());
        // Without a checkpoint the segment is scanned.
        if round % 2 == 0 {
            fs::remove_file(copy.path().join("00000001.idx")).unwrap();
        }
        let path = copy.path().join("00000001.seg");
        let mut bytes = fs::read(&path).unwrap();
        // Not in the last record, where damage counts as a torn write.
        let at = record::HEAD_BYTES as u64 + random.below(bytes.len() as u64 - 2000);
        bytes[at as usize] ^= 1 << random.below(8);
        fs::write(&path, bytes).unwrap();

        let blocks = open(copy.path());
        assert_eq!(blocks.damage().len(), (round + 1) % 2);
        // Not every filesystem supports RWF_NOWAIT.
        assert!(many.iter().all(|new| {
            blocks
                .at_hand(new.block.cid())
                .is_none_or(|data| data == new.block.data())
        }));

        let report = blocks.verify().await.unwrap();
        assert_eq!((report.blocks, report.damaged.len()), (59, 1), "byte {at}");
        let found = report.damaged[0].offset;
        assert!(found <= at && at < found + 1200, "{found} {at}");

        let mut missing = 0;
        for new in &many {
            match blocks.get(new.block.cid()).await.unwrap() {
                Some(data) => assert_eq!(&data, new.block.data()),
                None => missing += 1,
            }
        }
        assert_eq!(missing, 1);
        assert_eq!(all(&blocks).await.len(), 59);

        blocks.put(many.clone()).await.unwrap();
        assert_eq!(blocks.verify().await.unwrap().blocks, 60);
    }
}

#[tokio::test]
async fn after_the_last_segment_number_the_store_is_read_only() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());
    blocks.put(vec![block(1, 40_000)]).await.unwrap();
    drop(blocks);

    for kind in ["seg", "idx"] {
        let [first, last] =
            [1, locations::MAX_SEGMENT].map(|n| dir.path().join(format!("{n:08}.{kind}")));
        fs::rename(first, last).unwrap();
    }

    let blocks = open(dir.path());
    blocks.put(vec![block(2, 20_000)]).await.unwrap();
    for _ in 0..2 {
        let refused = blocks.put(vec![block(3, 20_000)]).await.unwrap_err();
        assert!(
            refused
                .to_string()
                .contains("up to 16777215; continue in a new repo"),
            "{refused}"
        );
    }

    assert_eq!(
        (
            all(&blocks).await.len(),
            blocks.verify().await.unwrap().blocks
        ),
        (2, 2)
    );
}

#[tokio::test]
async fn a_segment_stored_as_a_block_is_not_read_as_records() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());
    blocks
        .put((0..20).map(|n| block(n, 500)).collect())
        .await
        .unwrap();
    let bytes = fs::read(dir.path().join("00000001.seg")).unwrap();

    let other = tempfile::tempdir().unwrap();
    let store = open(other.path());
    let inner = Block::new(Codec::Raw, Hash::Sha2_256, bytes).unwrap();
    store
        .put(vec![
            NewBlock {
                block: inner,
                links: vec![],
            },
            block(99, 50),
        ])
        .await
        .unwrap();
    drop(store);

    fs::remove_file(other.path().join("00000001.idx")).unwrap();
    let path = other.path().join("00000001.seg");
    let mut bytes = fs::read(&path).unwrap();
    bytes[record::HEAD_BYTES] ^= 1;
    fs::write(&path, bytes).unwrap();

    let store = open(other.path());
    assert_eq!(store.stat().blocks, 1);
    assert_eq!(store.damage().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_puts_and_syncs() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());

    let tasks: Vec<_> = (0..16u64)
        .map(|task| {
            let blocks = blocks.clone();
            let run = async move {
                for i in 0..20 {
                    let new = block(task / 2 * 1000 + i, 3000);
                    let cid = *new.block.cid();
                    blocks.put(vec![new.clone()]).await.unwrap();
                    blocks.sync().await.unwrap();
                    assert_eq!(
                        blocks.get(&cid).await.unwrap().as_ref(),
                        Some(new.block.data())
                    );
                }
            };
            #[allow(clippy::disallowed_methods)]
            tokio::spawn(run)
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }

    assert_eq!(blocks.stat().blocks, 160);
    drop(blocks);
    let blocks = open(dir.path());
    assert_eq!(blocks.stat().blocks, 160);
    assert_eq!(blocks.verify().await.unwrap().blocks, 160);
}

#[tokio::test]
async fn reads_continue_if_a_new_segment_cannot_be_created() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("blocks");
    let blocks = open(&path);
    let one = block(1, 60_000);
    blocks.put(vec![one.clone()]).await.unwrap();
    assert!(blocks.get(one.block.cid()).await.unwrap().is_some());

    fs::rename(&path, dir.path().join("away")).unwrap();
    assert!(blocks.put(vec![block(2, 60_000)]).await.is_err());
    assert!(blocks.get(one.block.cid()).await.unwrap().is_some());

    fs::rename(dir.path().join("away"), &path).unwrap();
    blocks.put(vec![block(2, 60_000)]).await.unwrap();
    assert_eq!(blocks.stat().blocks, 2);
}

/// Small blocks are cached when they are read; removed ones leave the cache.
#[tokio::test]
async fn small_blocks_are_cached_until_they_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());
    let small = block(3, 5_000);
    let large = block(2, 100_000);
    let one = *small.block.cid();
    let two = *large.block.cid();
    blocks
        .put(vec![small.clone(), large.clone()])
        .await
        .unwrap();

    for _ in 0..3 {
        assert_eq!(blocks.get(&one).await.unwrap().unwrap(), small.block.data());
        assert_eq!(blocks.get(&two).await.unwrap().unwrap(), large.block.data());
    }
    let stat = blocks.cache_stat();
    assert_eq!((stat.hits, stat.misses, stat.entries), (2, 1, 1));
    assert!((5_000..7_000).contains(&stat.bytes), "{stat:?}");

    blocks.remove(vec![one]).await.unwrap();
    assert_eq!(blocks.get(&one).await.unwrap(), None);
    assert_eq!(blocks.cache_stat().entries, 0);
    blocks.put(vec![small.clone()]).await.unwrap();
    assert_eq!(blocks.get(&one).await.unwrap().unwrap(), small.block.data());

    // The cache stays within its capacity.
    for n in 0..600 {
        let next = block(10 + n, 5_000);
        blocks.put(vec![next.clone()]).await.unwrap();
        blocks.get(next.block.cid()).await.unwrap().unwrap();
        assert!(blocks.cache_stat().bytes <= 1 << 20);
    }

    let off = Blocks::open(&dir.path().join("off"), 64 << 10, 0, None).unwrap();
    off.put(vec![small.clone()]).await.unwrap();
    for _ in 0..2 {
        assert_eq!(off.get(&one).await.unwrap().unwrap(), small.block.data());
    }
    assert_eq!(off.cache_stat(), CacheStat::default());
}

/// The kernel reports a write error to one sync only.
#[tokio::test]
async fn a_failed_sync_fails_for_all_waiting_callers() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());
    blocks.put(vec![block(1, 100)]).await.unwrap();

    let core = &blocks.inner.core;
    std::thread::scope(|scope| {
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        let failed = writer::sync_by(core, |_| {
            scope.spawn(move || sender.send(writer::sync_by(core, |_| Ok(()))).unwrap());
            // Long enough for a sync that did not wait for the first one.
            let early = receiver.recv_timeout(std::time::Duration::from_millis(100));
            assert!(early.is_err(), "{early:?}");
            Err(std::io::Error::other("the disk said no"))
        });
        assert!(matches!(failed, Err(StoreError::Io { .. })), "{failed:?}");
        let other = receiver.recv().unwrap();
        assert!(
            matches!(other, Err(StoreError::Poisoned { .. })),
            "{other:?}"
        );
    });

    assert!(blocks.sync().await.is_err());
}

#[tokio::test]
async fn a_truncated_segment_keeps_its_remaining_blocks() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());
    let many: Vec<NewBlock> = (1..=4).map(|n| block(n, 500)).collect();
    blocks.put(many[..3].to_vec()).await.unwrap();
    drop(blocks);

    let path = dir.path().join("00000001.seg");
    let file = OpenOptions::new().write(true).open(&path).unwrap();
    file.set_len(fs::metadata(&path).unwrap().len() - 300)
        .unwrap();

    let blocks = open(dir.path());
    assert_eq!((blocks.damage().len(), blocks.stat().blocks), (1, 2));
    blocks.put(many[3..].to_vec()).await.unwrap();

    drop(blocks);
    let blocks = open(dir.path());
    assert_eq!(blocks.damage(), []);
    for (new, there) in many.iter().zip([true, true, false, true]) {
        assert_eq!(blocks.get(new.block.cid()).await.unwrap().is_some(), there);
    }
}

#[test]
fn a_failed_put_does_not_fail_removals() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("blocks");
    let (core, checkpoint) = open::open(&path, 64 << 10, 0, None).unwrap();
    let core = std::sync::Arc::new(core);
    let run = |jobs: Vec<Job>| {
        let (sender, queue) = mpsc::channel(QUEUE_CAPACITY);
        jobs.into_iter()
            .for_each(|job| assert!(sender.try_send(job).is_ok()));
        drop(sender);
        queue
    };

    let (put, mut was_put) = oneshot::channel();
    let (remove, mut removed) = oneshot::channel();
    let (fail, mut failed) = oneshot::channel();
    let old = block(1, 100);
    let cid = *old.block.cid();
    // Enough for two writes, the second of which needs a new segment.
    let many = (2..8).map(|n| block(n, 1 << 20)).collect();
    let old = core.filter_missing(vec![old]);
    let many = core.filter_missing(many);
    let queue = run(vec![
        Job::Put(old, put),
        Job::Remove(vec![cid], remove),
        Job::Put(many, fail),
    ]);

    fs::rename(&path, dir.path().join("away")).unwrap();
    Writer::new(std::sync::Arc::clone(&core), checkpoint).run(queue);

    assert!(was_put.try_recv().unwrap().is_ok());
    assert!(removed.try_recv().unwrap().is_ok());
    assert!(failed.try_recv().unwrap().is_err());
    assert!(
        core.index()
            .get(&core.index().key(&cid.hash().to_bytes()))
            .is_none()
    );
}

#[tokio::test]
async fn the_store_works_without_writable_checkpoints() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()));
    let path = dir.path().join("00000001.idx");
    fs::remove_file(&path).unwrap();
    fs::create_dir(&path).unwrap();

    for n in 0..3 {
        let blocks = open(dir.path());
        assert_eq!(blocks.stat().blocks, n);
        blocks.put(vec![block(n, 500)]).await.unwrap();
    }

    fs::remove_dir(&path).unwrap();
    assert_eq!(open(dir.path()).stat().blocks, 3);
    assert!(fs::metadata(&path).unwrap().len() > 100);
}

/// A start after a crash reads what no checkpoint covers.
#[tokio::test]
async fn checkpoints_keep_up_with_large_blocks() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = Blocks::open(dir.path(), 64 << 20, 0, None).unwrap();
    for n in 0..5 {
        blocks.put(vec![block(n, 2_000_000)]).await.unwrap();
        blocks.sync().await.unwrap();
    }

    // The writing thread handles jobs in order.
    blocks.put(vec![block(9, 8)]).await.unwrap();
    let covered = checkpoint::load(&dir.path().join("00000001.idx"), None).covered;
    assert!(covered > 10_000_000, "{covered}");

    // Unsynced blocks survive the crash of the process, and the next sync makes them durable.
    let copy = copy(dir.path());
    let opened = open(copy.path());
    assert_eq!(opened.stat().blocks, 6);
    opened.sync().await.unwrap();
    assert!(opened.inner.core.is_synced());
}
