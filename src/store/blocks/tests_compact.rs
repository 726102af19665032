//! Tests of compaction: it frees the space of removed blocks and loses no live one, wherever it is
//! interrupted.

use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    os::unix::fs::FileExt,
    path::PathBuf,
};

use super::{
    tests::{Random, all, block, copy, open},
    *,
};

/// Segment files and their lengths.
fn segments(dir: &Path) -> BTreeMap<PathBuf, u64> {
    let entries = fs::read_dir(dir).unwrap().map(|e| e.unwrap());
    let files = entries.map(|e| (e.path(), e.metadata().unwrap().len()));
    files
        .filter(|(path, _)| path.extension().is_some_and(|e| e == "seg"))
        .collect()
}

async fn assert_matches_model(blocks: &Blocks, model: &BTreeMap<u64, NewBlock>, what: &str) {
    assert_eq!(blocks.stat().blocks as usize, model.len(), "{what}");
    for (n, new) in model {
        let cid = new.block.cid();
        assert_eq!(
            blocks.get(cid).await.unwrap().as_ref(),
            Some(new.block.data()),
            "{what}: block {n}"
        );
        assert_eq!(
            blocks.links(cid).await.unwrap().as_ref(),
            Some(&new.links),
            "{what}: block {n}"
        );
    }
    let names = model.values().map(|b| b.block.cid().to_bytes()).collect();
    assert_eq!(all(blocks).await, names, "{what}");
}

#[tokio::test]
async fn compaction_frees_the_space_of_removed_blocks() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());
    let many: Vec<NewBlock> = (0..400).map(|n| block(n, 1000)).collect();
    for some in many.chunks(20) {
        blocks.put(some.to_vec()).await.unwrap();
    }
    let full = blocks.stat();
    assert!(
        full.live_bytes > 400_000 && full.disk_bytes - full.live_bytes < 1000,
        "{full:?}"
    );
    assert_eq!(blocks.compact(1).await.unwrap(), Compacted::default());

    let removed: Vec<Cid> = many
        .iter()
        .filter(|n| n.links.len() != 3)
        .map(|n| *n.block.cid())
        .collect();
    blocks.remove(removed).await.unwrap();
    assert!(blocks.stat().disk_bytes >= full.disk_bytes);

    let done = blocks.compact(20).await.unwrap();
    let stat = blocks.stat();
    assert!(
        done.segments.len() >= 6 && done.removed_bytes > done.moved_bytes,
        "{done:?}"
    );
    assert!(
        stat.disk_bytes < full.disk_bytes / 3 && stat.disk_bytes - stat.live_bytes < 2000,
        "{stat:?}"
    );

    // The file system agrees.
    assert_eq!(segments(dir.path()).values().sum::<u64>(), stat.disk_bytes);
    let left: BTreeMap<u64, NewBlock> = (0..400)
        .filter(|n| n % 4 == 3)
        .map(|n| (n, block(n, 1000)))
        .collect();
    assert_matches_model(&blocks, &left, "compacted").await;

    drop(blocks);
    let blocks = open(dir.path());
    assert_matches_model(&blocks, &left, "opened again").await;
    assert_eq!(blocks.verify().await.unwrap().damaged, []);
}

#[tokio::test]
async fn segments_that_are_half_garbage_are_compacted_in_the_background() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());
    for n in 0..200 {
        blocks.put(vec![block(n, 1000)]).await.unwrap();
    }
    let before = blocks.stat().disk_bytes;

    blocks
        .remove((0..120).map(|n| *block(n, 1000).block.cid()).collect())
        .await
        .unwrap();
    blocks.tidy();
    // Requests are handled in order, so this one waits for the background compaction.
    let done = blocks.compact(100).await.unwrap();
    assert!(done.segments.is_empty());
    assert!(blocks.stat().disk_bytes < before * 2 / 3);

    // Garbage left at the end is compacted at the next start.
    blocks
        .remove((120..170).map(|n| *block(n, 1000).block.cid()).collect())
        .await
        .unwrap();
    let before = blocks.stat().disk_bytes;

    drop(blocks);
    let blocks = open(dir.path());
    blocks.compact(100).await.unwrap();
    assert!(blocks.stat().disk_bytes < before);
    assert_eq!(blocks.stat().blocks, 30);
}

#[tokio::test]
async fn a_tombstone_is_kept_while_an_older_segment_holds_the_block() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());
    // The first segment stays nearly full; the others become garbage.
    for n in 0..240 {
        blocks.put(vec![block(n, 1000)]).await.unwrap();
    }

    let first = *block(5, 1000).block.cid();
    blocks.remove(vec![first]).await.unwrap();
    blocks
        .remove((80..240).map(|n| *block(n, 1000).block.cid()).collect())
        .await
        .unwrap();
    blocks.compact(40).await.unwrap();
    assert!(segments(dir.path()).len() <= 3);
    assert!(dir.path().join("00000001.seg").exists());

    drop(blocks);
    let blocks = open(dir.path());
    assert!(
        !blocks.has(&first).await.unwrap(),
        "a removed block is back"
    );
    assert_eq!(blocks.stat().blocks, 79);

    // Without the old record its tombstone is not needed.
    while !blocks.compact(1).await.unwrap().segments.is_empty() {}
    drop(blocks);
    let blocks = open(dir.path());
    assert_eq!(blocks.stat().blocks, 79);
    let stat = blocks.stat();
    assert!(stat.disk_bytes - stat.live_bytes < 500, "{stat:?}");
}

/// State after a crash during a compaction that removed the segments `order`: copies partly or
/// fully written beside the old files, or some of the old files removed. `links` has the old files
/// as they were when they were removed.
fn crashed(
    random: &mut Random,
    before: &Path,
    links: &Path,
    after: &Path,
    order: &[u32],
) -> tempfile::TempDir {
    let image = copy(after);
    let path = |dir: &Path, segment: u32| core::segment_path(dir, segment);

    // Segments created and compacted again in the same run were not copied.
    let first = order
        .iter()
        .rposition(|n| !path(before, *n).exists())
        .map_or(0, |at| at + 1);
    let removed = first + random.below((order.len() - first) as u64 + 1) as usize;
    for &segment in &order[removed..] {
        fs::copy(path(links, segment), path(image.path(), segment)).unwrap();
    }
    if removed > 0 {
        return image;
    }

    let old = segments(before);
    let name = |path: &PathBuf| path.file_name().unwrap().to_owned();
    // If no file was removed, the last copies may be missing; everything before the compaction was
    // synced.
    let last = segments(image.path()).keys().next_back().unwrap().clone();
    let len = fs::metadata(&last).unwrap().len();
    let synced_len = old
        .get(&before.join(name(&last)))
        .copied()
        .unwrap_or(record::HEAD_BYTES as u64);
    let at = synced_len + random.below(len - synced_len + 1);

    let file = OpenOptions::new().write(true).open(&last).unwrap();
    if random.below(2) == 0 {
        file.set_len(at).unwrap();
    } else {
        file.write_all_at(&vec![0; (len - at) as usize], at)
            .unwrap();
    }
    image
}

#[tokio::test]
#[ignore = "slow; .ci/run slow runs it"]
async fn interrupted_compaction_loses_no_blocks() {
    let mut random = Random::new();
    for _ in 0..2 {
        let dir = tempfile::tempdir().unwrap();
        let mut blocks = open(dir.path());
        let mut model: BTreeMap<u64, NewBlock> = BTreeMap::new();
        for round in 0..12 {
            for _ in 0..40 {
                let n = random.below(300);
                if random.below(3) > 0 {
                    let new = block(n, 8 + (n * 37 % 3000) as usize);
                    blocks.put(vec![new.clone()]).await.unwrap();
                    model.insert(n, new);
                } else if let Some(old) = model.remove(&n) {
                    blocks.remove(vec![*old.block.cid()]).await.unwrap();
                }
            }

            blocks.sync().await.unwrap();
            let before = copy(dir.path());
            // The active segment may get copies before it is compacted itself.
            let links = tempfile::tempdir().unwrap();
            for path in segments(dir.path()).keys() {
                fs::hard_link(path, links.path().join(path.file_name().unwrap())).unwrap();
            }

            // One segment at a time, or all.
            let least = 1 + random.below(80) as u8;
            let done = blocks.compact(least).await.unwrap();
            let after = copy(dir.path());
            assert_matches_model(&blocks, &model, "while open").await;

            for _ in 0..3 {
                let image = crashed(
                    &mut random,
                    before.path(),
                    links.path(),
                    after.path(),
                    &done.segments,
                );
                let opened = open(image.path());
                let what = format!("round {round}, {done:?}");
                assert_matches_model(&opened, &model, &what).await;
                // Completes what the crash interrupted.
                opened.compact(1).await.unwrap();
                assert_matches_model(&opened, &model, &what).await;
                assert!(opened.damage().is_empty());
                drop(opened);
                assert_matches_model(&open(image.path()), &model, &what).await;
            }

            if random.below(3) == 0 {
                drop(blocks);
                blocks = open(dir.path());
                // Wait for the background compaction of the opening, which syncs what it moves.
                blocks.compact(100).await.unwrap();
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_and_writes_continue_during_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());
    let stay: Vec<NewBlock> = (0..300)
        .filter(|n| n % 3 == 0)
        .map(|n| block(n, 900))
        .collect();
    for n in 0..300 {
        blocks.put(vec![block(n, 900)]).await.unwrap();
    }

    let (stop, stopped) = tokio::sync::watch::channel(false);
    let reader = |seed: usize| {
        let blocks = blocks.clone();
        let stay = stay.clone();
        let stopped = stopped.clone();
        async move {
            let mut reads = 0;
            while !*stopped.borrow() || reads < 300 {
                let new = &stay[(reads + seed) % stay.len()];
                assert_eq!(
                    blocks.get(new.block.cid()).await.unwrap().as_ref(),
                    Some(new.block.data())
                );
                reads += 1;
            }
        }
    };

    let lister = {
        let blocks = blocks.clone();
        let stopped = stopped.clone();
        let stay = stay.clone();
        async move {
            let mut lists = 0;
            while !*stopped.borrow() || lists < 3 {
                let found = all(&blocks).await;
                let missing = stay
                    .iter()
                    .filter(|n| !found.contains(&n.block.cid().to_bytes()))
                    .count();
                assert_eq!(missing, 0, "blocks that are moved stay listed");
                lists += 1;
            }
        }
    };

    #[allow(clippy::disallowed_methods)]
    let running = [
        tokio::spawn(reader(0)),
        tokio::spawn(reader(50)),
        tokio::spawn(lister),
    ];

    for round in 0..10u64 {
        let extra = 1000 + round * 100;
        blocks
            .remove(
                (0..300)
                    .filter(|n| n % 3 != 0)
                    .map(|n| *block(n, 900).block.cid())
                    .collect(),
            )
            .await
            .unwrap();
        let (compacted, put) = tokio::join!(
            blocks.compact(1),
            blocks.put((extra..extra + 50).map(|n| block(n, 900)).collect())
        );
        assert!(!compacted.unwrap().segments.is_empty());
        put.unwrap();
        blocks
            .put((0..300).map(|n| block(n, 900)).collect())
            .await
            .unwrap();
    }

    stop.send(true).unwrap();
    for task in running {
        task.await.unwrap();
    }
    assert_eq!(blocks.stat().blocks, 300 + 500);
    assert_eq!(blocks.verify().await.unwrap().damaged, []);
}

#[tokio::test]
async fn a_store_that_cannot_sync_keeps_its_segments() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());
    for n in 0..200 {
        blocks.put(vec![block(n, 1000)]).await.unwrap();
    }
    blocks
        .remove((0..150).map(|n| *block(n, 1000).block.cid()).collect())
        .await
        .unwrap();

    let before = segments(dir.path());
    blocks.inner.core.poison(&"the disk said no");
    let refused = blocks.compact(1).await.unwrap_err();
    assert!(matches!(refused, StoreError::Poisoned { .. }), "{refused}");
    assert_eq!(segments(dir.path()), before);
    assert!(
        blocks
            .get(block(180, 1000).block.cid())
            .await
            .unwrap()
            .is_some()
    );

    drop(blocks);
    let blocks = open(dir.path());
    let done = blocks.compact(1).await.unwrap();
    assert!(!done.segments.is_empty() || blocks.stat().disk_bytes < before.values().sum());
    assert_eq!(blocks.stat().blocks, 50);
}

#[tokio::test]
async fn compaction_drops_only_damaged_blocks() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());
    for n in 0..60 {
        blocks.put(vec![block(n, 900)]).await.unwrap();
    }
    blocks.sync().await.unwrap();

    let bytes = fs::read(dir.path().join("00000001.seg")).unwrap();
    let head = block(40, 900).block.data()[..9].to_vec();
    let at = bytes.windows(9).position(|w| w == head).unwrap() as u64;
    let file = OpenOptions::new()
        .write(true)
        .open(dir.path().join("00000001.seg"))
        .unwrap();
    file.write_all_at(&[0xff], at + 500).unwrap();

    blocks
        .remove((0..30).map(|n| *block(n, 900).block.cid()).collect())
        .await
        .unwrap();
    assert_eq!(blocks.compact(1).await.unwrap().segments, [1]);
    let left: BTreeMap<u64, NewBlock> = (30..60)
        .filter(|n| *n != 40)
        .map(|n| (n, block(n, 900)))
        .collect();
    assert_matches_model(&blocks, &left, "all but the damaged one").await;
    assert!(!blocks.has(block(40, 900).block.cid()).await.unwrap());
}

#[tokio::test]
async fn a_segment_is_removed_only_after_all_copies_are_durable() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());
    let new = block(1, 1000);
    blocks.put(vec![new.clone()]).await.unwrap();
    blocks.job(Job::Rotate).await.unwrap();

    let core = &blocks.inner.core;
    let hash = new.block.cid().hash().to_bytes();
    let (found, from) = core.read(&hash, true).await.unwrap().unwrap();
    let moved = MovedRecord::Block {
        hash,
        from,
        meta: found.meta.to_vec(),
        data: found.data.clone(),
    };
    blocks
        .job(|reply| Job::Move(vec![moved], reply))
        .await
        .unwrap();
    assert!(!core.is_synced());

    assert_eq!(blocks.compact(1).await.unwrap().segments, [1]);
    assert!(core.is_synced());
}
