//! Tests of all engines: random operations against the in-memory model, and durability after
//! crashes.

use std::fs;

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Step {
    Commit(Vec<Change>, bool),
    Scan(u8, Bound<Vec<u8>>, Bound<Vec<u8>>, usize),
    Reopen,
}

#[derive(Clone, Debug)]
enum Change {
    Put(u8, Vec<u8>, Vec<u8>),
    Delete(u8, Vec<u8>),
    Clear(u8),
}

const TABLES: [&str; 3] = ["a", "ab", "b"];

fn key() -> impl Strategy<Value = Vec<u8>> {
    let end = proptest::collection::vec(
        prop_oneof![Just(0u8), Just(1), Just(0x61), Just(0xff)],
        0..4,
    );
    // A buffer compares the first 16 bytes as two numbers.
    (prop_oneof![4 => Just(0), 1 => Just(7), 2 => Just(15)], end)
        .prop_map(|(same, end)| [vec![1; same], end].concat())
}

fn bound() -> impl Strategy<Value = Bound<Vec<u8>>> {
    prop_oneof![
        Just(Bound::Unbounded),
        key().prop_map(Bound::Included),
        key().prop_map(Bound::Excluded)
    ]
}

fn change() -> impl Strategy<Value = Change> {
    let value = proptest::collection::vec(any::<u8>(), 0..40);
    prop_oneof![
        6 => (0..3u8, key(), value).prop_map(|(t, k, v)| Change::Put(t, k, v)),
        2 => (0..3u8, key()).prop_map(|(t, k)| Change::Delete(t, k)),
        1 => (0..3u8).prop_map(Change::Clear),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (proptest::collection::vec(change(), 0..12), any::<bool>()).prop_map(|(c, now)| Step::Commit(c, now)),
        4 => (0..3u8, bound(), bound(), 0..6usize).prop_map(|(t, a, b, n)| Step::Scan(t, a, b, n)),
        1 => Just(Step::Reopen),
    ]
}

fn batch(changes: &[Change]) -> Batch {
    let mut out = Batch::new();
    for change in changes {
        match change.clone() {
            Change::Put(t, k, v) => out.put(TABLES[t as usize], k, v),
            Change::Delete(t, k) => out.delete(TABLES[t as usize], k),
            Change::Clear(t) => out.clear(TABLES[t as usize]),
        }
    }
    out
}

fn as_slices(bound: &Bound<Vec<u8>>) -> Bound<&[u8]> {
    bound.as_ref().map(Vec::as_slice)
}

fn all(kv: &dyn Kv) -> Vec<(String, Vec<u8>, Vec<u8>)> {
    let mut out = Vec::new();
    kv.dump(&TABLES, &mut |t, k, v| {
        out.push((t.to_owned(), k.to_vec(), v.to_vec()));
        Ok(())
    })
    .unwrap();
    out
}

fn conforms(steps: &[Step], open: &dyn Fn() -> Box<dyn Kv>) {
    let model = MemoryKv::new();
    let mut kv = Some(open());

    for step in steps {
        let engine = kv.as_deref().unwrap();
        match step {
            Step::Commit(changes, now) => {
                let durability = if *now {
                    Durability::Immediate
                } else {
                    Durability::Lazy
                };
                model.commit(batch(changes), durability).unwrap();
                engine.commit(batch(changes), durability).unwrap();
            }
            Step::Scan(t, from, to, limit) => {
                let table = TABLES[*t as usize];
                let from = as_slices(from);
                let to = as_slices(to);
                assert_eq!(
                    engine.scan(table, from, to, *limit).unwrap(),
                    model.scan(table, from, to, *limit).unwrap(),
                    "{table} {from:?} {to:?}"
                );
            }
            Step::Reopen => {
                engine.sync().unwrap();
                drop(kv.take());
                kv = Some(open());
            }
        }

        let engine = kv.as_deref().unwrap();
        assert_eq!(all(engine), all(&model));
        for table in TABLES {
            let last = model.last(table).unwrap();
            assert_eq!(engine.last(table).unwrap(), last);
            if let Some((key, value)) = last {
                assert_eq!(engine.get(table, &key).unwrap(), Some(value));
            }
            assert_eq!(engine.get(table, b"never put").unwrap(), None);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn redb_matches_the_model(steps in proptest::collection::vec(step(), 1..24)) {
        let dir = tempfile::tempdir().unwrap();
        conforms(&steps, &|| Box::new(RedbKv::open(&dir.path().join("x.redb"), 1 << 20, None).unwrap()));
    }

    #[test]
    fn redb_behind_buffers_matches_the_model(steps in proptest::collection::vec(step(), 1..24)) {
        let dir = tempfile::tempdir().unwrap();
        conforms(&steps, &|| Box::new(buffered(&dir.path().join("x.redb"))));
    }

    #[test]
    fn redb_with_a_journal_matches_the_model(steps in proptest::collection::vec(step(), 1..24)) {
        let dir = tempfile::tempdir().unwrap();
        conforms(&steps, &|| Box::new(RedbKv::journaled(&dir.path().join("x.redb"), 1 << 20, None).unwrap()));
    }

    /// After a crash at any step all immediate commits exist, with the lazy ones before them.
    #[test]
    fn a_journal_recovers_commits_that_redb_lacks(steps in proptest::collection::vec(step(), 1..24)) {
        let dir = tempfile::tempdir().unwrap();
        let kv = RedbKv::journaled(&dir.path().join("x.redb"), 1 << 20, None).unwrap();
        let model = MemoryKv::new();
        for (number, step) in steps.iter().enumerate() {
            let Step::Commit(changes, now) = step else {
                kv.sync().unwrap();
                continue;
            };
            let durability = if *now { Durability::Immediate } else { Durability::Lazy };
            model.commit(batch(changes), durability).unwrap();
            kv.commit(batch(changes), durability).unwrap();
            if !now {
                continue;
            }

            // The state after a crash at this point.
            let copy = dir.path().join(number.to_string());
            fs::create_dir(&copy).unwrap();
            for name in ["x.redb", "x.journal"] {
                fs::copy(dir.path().join(name), copy.join(name)).unwrap();
            }
            for _ in 0..2 {
                let after = RedbKv::journaled(&copy.join("x.redb"), 1 << 20, None).unwrap();
                prop_assert_eq!(all(&after), all(&model));
            }
        }
    }

    #[test]
    fn sled_matches_the_model(steps in proptest::collection::vec(step(), 1..24)) {
        let dir = tempfile::tempdir().unwrap();
        conforms(&steps, &|| Box::new(SledKv::open(&dir.path().join("soft"), 1 << 20, None)));
    }
}

fn buffered(path: &std::path::Path) -> WriteBehind {
    WriteBehind::new(RedbKv::open(path, 1 << 20, None).unwrap(), 1_024)
}

/// Each commit moves a window of rows on by one, so that the window spans redb and both buffers.
#[test]
fn readers_see_whole_lazy_commits_while_buffers_are_written() {
    const WINDOW: u32 = 12;
    const END: u32 = 2_000;

    let dir = tempfile::tempdir().unwrap();
    let kv = buffered(&dir.path().join("x.redb"));
    let end_of = |keys: Vec<Vec<u8>>| {
        let numbers: Vec<_> = keys
            .into_iter()
            .map(|key| u32::from_be_bytes(key.try_into().unwrap()))
            .collect();
        let end = numbers.last().map_or(0, |last| last + 1);
        assert_eq!(numbers, Vec::from_iter(end.saturating_sub(WINDOW)..end));
        end
    };
    let scanned = |kv: &dyn Kv| {
        end_of(
            kv.scan("a", Bound::Unbounded, Bound::Unbounded, 99)
                .unwrap()
                .into_iter()
                .map(|row| row.0)
                .collect(),
        )
    };

    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for number in 0..END {
                let mut batch = one(&number.to_be_bytes(), b"");
                batch.delete("a", number.wrapping_sub(WINDOW).to_be_bytes());
                kv.commit(batch, Durability::Lazy).unwrap();
                assert_eq!(scanned(&kv), number + 1);
            }
        });
        while !writer.is_finished() {
            let mut ends: Vec<_> = (0..50).map(|_| scanned(&kv)).collect();
            ends.push(end_of(all(&kv).into_iter().map(|row| row.1).collect()));
            assert!(ends.is_sorted(), "{ends:?}");
        }
    });

    drop(kv);
    assert_eq!(scanned(&buffered(&dir.path().join("x.redb"))), END);
}

fn one(key: &[u8], value: &[u8]) -> Batch {
    let mut batch = Batch::new();
    batch.put("a", key, value);
    batch
}

#[test]
fn bad_names_and_sizes_are_refused_whole() {
    let kv = MemoryKv::new();
    let mut batch = one(b"k", b"v");
    batch.put("no spaces", b"k".to_vec(), b"v".to_vec());

    assert!(matches!(
        kv.commit(batch, Durability::Lazy),
        Err(StoreError::Invalid { .. })
    ));
    assert_eq!(kv.get("a", b"k").unwrap(), None);
    assert!(
        kv.commit(one(&[0; MAX_KEY_BYTES + 1], b""), Durability::Lazy)
            .is_err()
    );
}

#[test]
fn redb_keeps_synced_commits_and_no_part_of_others() {
    let dir = tempfile::tempdir().unwrap();
    let live = dir.path().join("live.redb");
    let copy = dir.path().join("copy.redb");
    let kv = buffered(&live);

    kv.commit(one(b"now", b"1"), Durability::Immediate).unwrap();
    kv.commit(one(b"lazy", b"1"), Durability::Lazy).unwrap();
    kv.sync().unwrap();
    kv.commit(one(b"lost", b"1"), Durability::Lazy).unwrap();

    // The state after a crash at this point.
    fs::copy(&live, &copy).unwrap();
    let after = RedbKv::open(&copy, 1 << 20, None).unwrap();
    assert!(after.get("a", b"now").unwrap().is_some());
    assert!(after.get("a", b"lazy").unwrap().is_some());
    assert!(after.get("a", b"lost").unwrap().is_none());
}

#[test]
fn a_damaged_journal_is_reported_and_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let redb = dir.path().join("x.redb");
    let journal = dir.path().join("x.journal");
    let kv = RedbKv::journaled(&redb, 1 << 20, None).unwrap();

    kv.commit(one(b"first", b"1"), Durability::Immediate)
        .unwrap();
    kv.commit(one(b"second", b"1"), Durability::Immediate)
        .unwrap();
    kv.check().unwrap();
    kv.commit(one(b"third", b"1"), Durability::Immediate)
        .unwrap();
    kv.commit(one(b"fourth", b"1"), Durability::Immediate)
        .unwrap();

    let mut bytes = fs::read(&journal).unwrap();
    bytes[30] ^= 4;
    fs::write(&journal, &bytes).unwrap();

    // A new process must refuse the journal, because acknowledged changes are lost.
    let copy = dir.path().join("copy");
    fs::create_dir(&copy).unwrap();
    fs::copy(&redb, copy.join("x.redb")).unwrap();
    fs::copy(&journal, copy.join("x.journal")).unwrap();
    let refused = RedbKv::journaled(&copy.join("x.redb"), 1 << 20, None)
        .err()
        .unwrap()
        .to_string();
    assert!(
        refused.contains("x.journal") && refused.contains("backup"),
        "{refused}"
    );

    // The running process has them in memory.
    let named = kv.check().unwrap_err().to_string();
    assert!(
        named.contains("x.journal") && named.contains("nothing is lost"),
        "{named}"
    );
    kv.check().unwrap();
    kv.commit(one(b"fifth", b"1"), Durability::Immediate)
        .unwrap();

    drop(kv);
    let kv = RedbKv::journaled(&redb, 1 << 20, None).unwrap();
    for key in [&b"first"[..], b"second", b"third", b"fourth", b"fifth"] {
        assert!(kv.get("a", key).unwrap().is_some());
    }
}

#[test]
fn redb_works_without_a_writable_journal() {
    let dir = tempfile::tempdir().unwrap();
    let redb = dir.path().join("x.redb");
    let journal = dir.path().join("x.journal");
    let kv = RedbKv::journaled(&redb, 1 << 20, None).unwrap();
    kv.commit(one(b"before", b"1"), Durability::Immediate)
        .unwrap();

    kv.journal().unwrap().fail(&journal);
    for key in [&b"first"[..], b"second"] {
        kv.commit(one(key, b"1"), Durability::Immediate).unwrap();
    }

    let copy = dir.path().join("copy");
    fs::create_dir(&copy).unwrap();
    fs::copy(&redb, copy.join("x.redb")).unwrap();
    fs::copy(&journal, copy.join("x.journal")).unwrap();
    let after = RedbKv::journaled(&copy.join("x.redb"), 1 << 20, None).unwrap();
    assert_eq!(all(&after).len(), 3);
}

#[test]
fn an_interrupted_redb_file_is_recreated_and_a_foreign_one_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("repo.redb");

    // An interrupted creation by redb: the file has its length, but no header.
    for (name, len) in [
        ("repo.redb.tmp", 1 << 20),
        ("repo.redb.tmp", 0),
        ("repo.redb", 0),
    ] {
        fs::write(dir.path().join(name), vec![0; len]).unwrap();
        let kv = RedbKv::open(&path, 1 << 20, None).unwrap();
        kv.commit(one(b"k", b"v"), Durability::Immediate).unwrap();
        drop(kv);

        assert!(
            RedbKv::open(&path, 1 << 20, None)
                .unwrap()
                .get("a", b"k")
                .unwrap()
                .is_some()
        );
        assert_eq!(
            fs::read_dir(dir.path()).unwrap().count(),
            1,
            "nothing is left beside it"
        );
        fs::remove_file(&path).unwrap();
    }

    fs::write(&path, vec![7; 1 << 20]).unwrap();
    let refused = RedbKv::open(&path, 1 << 20, None).err().unwrap();
    assert!(matches!(refused, StoreError::Damaged { .. }), "{refused}");
    assert!(refused.to_string().contains("repo.redb"), "{refused}");
}

#[test]
fn lazy_commits_reach_the_sled_folder_while_it_is_open() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("soft");
    let kv = SledKv::open(&path, 1 << 20, None);

    for value in [&b"the first value"[..], b"one after a flush"] {
        kv.commit(one(b"k", value), Durability::Lazy).unwrap();

        let is_written = || {
            let file = fs::read(path.join("db")).unwrap();
            file.windows(value.len()).any(|bytes| bytes == value)
        };
        let began = ipfs_kit_base::time::now();
        while !is_written() {
            assert!(began.elapsed().as_secs() < 60, "it was never written");
            std::thread::yield_now();
        }
    }
}

#[test]
fn a_deleted_sled_folder_is_rebuilt() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("soft");
    let kv = SledKv::open(&path, 1 << 20, None);
    kv.commit(one(b"k", b"v"), Durability::Immediate).unwrap();
    drop(kv);

    fs::remove_dir_all(&path).unwrap();
    let kv = SledKv::open(&path, 1 << 20, None);
    assert_eq!(kv.get("a", b"k").unwrap(), None);
    kv.commit(one(b"k", b"v"), Durability::Immediate).unwrap();
}

#[test]
fn a_sled_folder_that_cannot_be_created_acts_as_an_empty_store() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    fs::write(&file, b"no folder").unwrap();

    let kv = SledKv::open(&file.join("soft"), 1 << 20, None);
    kv.commit(one(b"k", b"v"), Durability::Immediate).unwrap();
    assert_eq!(kv.get("a", b"k").unwrap(), None);
    assert_eq!(kv.last("a").unwrap(), None);
    assert!(
        kv.scan("a", Bound::Unbounded, Bound::Unbounded, 9)
            .unwrap()
            .is_empty()
    );
    kv.sync().unwrap();

    // As if the retry interval had passed.
    fs::remove_file(&file).unwrap();
    fs::create_dir(&file).unwrap();
    kv.try_now();
    kv.commit(one(b"k", b"v"), Durability::Immediate).unwrap();
    assert_eq!(kv.get("a", b"k").unwrap().unwrap(), b"v");
}

#[test]
fn a_damaged_sled_folder_is_never_fatal() {
    let seed = ipfs_kit_base::random::u64();
    println!("seed {seed}");
    let mut random = seed;
    let mut next = move || {
        random = random
            .wrapping_mul(6364136223846793005)
            .wrapping_add(1442695040888963407);
        random >> 33
    };

    for round in 0..12 {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("soft");
        let kv = SledKv::open(&path, 1 << 20, None);
        for i in 0..400u32 {
            kv.commit(one(&i.to_be_bytes(), &[7; 200]), Durability::Lazy)
                .unwrap();
        }
        drop(kv);

        for entry in fs::read_dir(&path).unwrap() {
            let file = entry.unwrap().path();
            if !file.is_file() {
                continue;
            }
            let mut bytes = fs::read(&file).unwrap();
            match round % 3 {
                0 => bytes.truncate(bytes.len() / 2),
                1 => bytes.iter_mut().for_each(|b| *b = next() as u8),
                _ => (0..64).for_each(|_| {
                    let at = next() as usize % bytes.len().max(1);
                    if let Some(b) = bytes.get_mut(at) {
                        *b ^= 1 << (next() % 8);
                    }
                }),
            }
            fs::write(&file, bytes).unwrap();
        }

        let kv = SledKv::open(&path, 1 << 20, None);
        kv.commit(one(b"k", b"v"), Durability::Immediate).unwrap();
        for i in 0..400u32 {
            kv.get("a", &i.to_be_bytes()).unwrap();
        }
        kv.commit(one(b"k", b"v"), Durability::Immediate).unwrap();
        assert_eq!(kv.get("a", b"k").unwrap().unwrap(), b"v");
    }
}

/// The time to open a file after a crash must not depend on its size.
#[test]
fn a_redb_file_opens_without_a_full_scan_after_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("x.redb");
    let copy = dir.path().join("copy.redb");

    for journaled in [false, true] {
        let kv = if journaled {
            RedbKv::journaled(&path, 1 << 20, None).unwrap()
        } else {
            RedbKv::open(&path, 1 << 20, None).unwrap()
        };
        for (n, durability) in [Durability::Lazy, Durability::Immediate, Durability::Lazy]
            .into_iter()
            .enumerate()
        {
            let mut batch = Batch::new();
            batch.put("pins", format!("{n}").as_bytes(), vec![7; 10_000]);
            kv.commit(batch, durability).unwrap();
        }

        // The state after a crash at this point.
        std::fs::copy(&path, &copy).unwrap();
        let opened = ::redb::Database::builder()
            .set_repair_callback(::redb::RepairSession::abort)
            .open(&copy);
        assert!(opened.is_ok(), "journaled: {journaled}: {:?}", opened.err());
    }
}

/// Otherwise a start would trust cached pages that a failed sync has not written.
#[test]
fn a_redb_file_counts_as_closed_only_after_its_close() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    let closed = || super::redb::was_closed(&fs::File::open(&path).unwrap());

    for _ in 0..2 {
        let kv = RedbKv::open(&path, 1 << 20, None).unwrap();
        assert!(!closed());
        kv.commit(
            batch(&[Change::Put(0, vec![1], vec![2])]),
            Durability::Immediate,
        )
        .unwrap();
        assert_eq!(
            (kv.get(TABLES[0], &[1]).unwrap(), closed()),
            (Some(vec![2]), false)
        );

        drop(kv);
        assert!(closed());
    }
}
