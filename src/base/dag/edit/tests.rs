//! Tests of directory edits against directories that are built from scratch.

use std::collections::{BTreeMap, HashMap};

use proptest::prelude::*;

use super::*;
use crate::{Block, Codec};

type Store = HashMap<Cid, Bytes>;

fn cid(number: u64, raw: bool) -> Cid {
    let data = number.to_le_bytes().to_vec();
    if raw {
        *Block::new(Codec::Raw, Hash::Sha2_256, data).unwrap().cid()
    } else {
        *Block::new_v0(data).unwrap().cid()
    }
}

/// A new directory with these entries.
fn built(params: &ImportParams, entries: &BTreeMap<Vec<u8>, (Cid, u64)>, store: &mut Store) -> Cid {
    let bytes = entries.iter().fold(
        params.directory_bytes(&Attributes::default()),
        |sum, (name, (cid, tsize))| sum + params.entry_bytes(name, cid, *tsize),
    );
    let mut put = |block: LinkedBlock| {
        store.insert(*block.block.cid(), block.block.data().clone());
        Ok(())
    };

    if params.must_shard(bytes, entries.len()) {
        let mut builder = HamtBuilder::new();
        entries
            .iter()
            .for_each(|(name, (cid, tsize))| builder.add(name.clone(), *cid, *tsize).unwrap());
        return builder.build(params, &mut put).unwrap().0;
    }

    let mut builder = DirBuilder::new();
    entries
        .iter()
        .for_each(|(name, (cid, tsize))| builder.add(name.clone(), *cid, *tsize).unwrap());
    let (block, _) = builder.build(params).unwrap();
    put(block.clone()).unwrap();
    *block.block.cid()
}

/// Runs an edit; returns its result and the number of blocks read.
fn run(mut edit: Edit, store: &mut Store) -> Result<(Edited, usize), DagError> {
    let mut read = 0;
    loop {
        let needs = edit.needs();
        if needs.is_empty() {
            break;
        }
        for cid in needs {
            read += 1;
            edit.feed(&cid, &store[&cid].clone())?;
        }
    }

    let edited = edit.finish().unwrap();
    for block in &edited.blocks {
        store.insert(*block.block.cid(), block.block.data().clone());
        assert_eq!(
            block.links,
            crate::dag::links(block.block.cid(), block.block.data()).unwrap()
        );
    }
    Ok((edited, read))
}

fn params() -> impl Strategy<Value = ImportParams> {
    let estimation = prop_oneof![
        Just(SizeEstimation::Links),
        Just(SizeEstimation::Block),
        Just(SizeEstimation::Disabled)
    ];
    (
        estimation,
        0u8..2,
        prop::sample::select(vec![8usize, 16, 256, 1024]),
        60u64..2500,
        0usize..30,
    )
        .prop_map(
            |(
                size_estimation,
                cid_version,
                hamt_fanout,
                hamt_threshold_bytes,
                max_directory_links,
            )| ImportParams {
                size_estimation,
                cid_version,
                hamt_fanout,
                hamt_threshold_bytes,
                max_directory_links,
                ..ImportParams::default()
            },
        )
}

proptest! {
    /// After any order of changes the CID is that of a new directory with the same entries.
    #[test]
    #[ignore = "slow; .ci/run slow runs it"]
    fn any_order_of_changes_gives_the_same_directory(
        params in params(),
        changes in proptest::collection::vec(
            (0u16..120, any::<bool>(), any::<bool>(), any::<bool>()),
            1..150,
        ),
    ) {
        let mut store = Store::new();
        let mut model = BTreeMap::new();
        let mut root = built(&params, &model, &mut store);
        let mut at_least = 0;

        for (number, (key, put, raw, long)) in changes.into_iter().enumerate() {
            let name = if long { format!("{key}-{}", "n".repeat(40)) } else { key.to_string() };
            let name = name.into_bytes();
            let value = (cid(number as u64, raw), number as u64 * 1000);
            let edit = if put {
                Edit::put(params.clone(), root, &name, value.0, value.1).unwrap()
            } else {
                Edit::remove(params.clone(), root, &name).unwrap()
            };
            let old = if put { model.insert(name.clone(), value) } else { model.remove(&name) };

            match run(edit.knowing(at_least), &mut store) {
                Ok((edited, _)) => {
                    prop_assert_eq!(edited.old.map(|e| (e.cid, e.tsize)), old);
                    let last = edited.blocks.last().map(|b| *b.block.cid());
                    prop_assert_eq!(last, Some(edited.cid));
                    root = edited.cid;
                    at_least = edited.at_least.unwrap_or(0);
                }
                Err(DagError::NoEntry { .. }) => prop_assert!(!put && old.is_none()),
                Err(error) => panic!("{error}"),
            }
            let expected = built(&params, &model, &mut Store::new());
            prop_assert_eq!(root, expected, "after change {}", number);
        }
    }

    #[test]
    #[ignore = "slow; .ci/run long runs it"]
    fn damaged_directories_never_panic(
        at: prop::sample::Index,
        to: u8,
        name in 0u16..300,
        put: bool,
    ) {
        let params = ImportParams { hamt_threshold_bytes: 500, ..ImportParams::default() };
        let mut store = Store::new();
        let mut model = BTreeMap::new();
        for n in 0..300u64 {
            model.insert(n.to_string().into_bytes(), (cid(n, true), n));
        }
        let root = built(&params, &model, &mut store);

        let mut damaged = store[&root].to_vec();
        let at = at.index(damaged.len());
        damaged[at] = to;
        store.insert(root, damaged.into());

        let name = name.to_string().into_bytes();
        let mut edit = if put {
            Edit::put(params, root, &name, cid(1, true), 1).unwrap()
        } else {
            Edit::remove(params, root, &name).unwrap()
        };

        'run: loop {
            let needs = edit.needs();
            if needs.is_empty() { break }
            for cid in needs {
                let Some(bytes) = store.get(&cid) else { break 'run };
                if edit.feed(&cid, bytes).is_err() { break 'run }
            }
        }
    }
}

#[test]
#[ignore = "slow; .ci/run slow runs it"]
fn a_change_of_a_large_directory_reads_only_its_way() {
    let params = ImportParams::default();
    let mut store = Store::new();
    let mut model = BTreeMap::new();
    for n in 0..50_000u64 {
        model.insert(format!("file-{n}").into_bytes(), (cid(n, true), n));
    }
    let mut root = built(&params, &model, &mut store);

    let edit = Edit::put(params.clone(), root, b"new", cid(1, true), 1).unwrap();
    let (edited, read) = run(edit, &mut store).unwrap();
    assert!(read <= 5 && edited.blocks.len() <= 5, "{read} blocks read");

    // The first removal measures, those that follow need not.
    let mut at_least = 0;
    for n in 0..1000 {
        let edit = Edit::remove(params.clone(), root, format!("file-{n}").as_bytes())
            .unwrap()
            .knowing(at_least);
        let (edited, read) = run(edit, &mut store).unwrap();
        root = edited.cid;
        at_least = edited.at_least.unwrap();
        model.remove(format!("file-{n}").as_bytes());
        assert!(
            if n == 0 { read < 150 } else { read <= 5 },
            "removal {n} read {read} blocks"
        );
    }

    assert_eq!(root, built(&params, &model, &mut store));
}

#[test]
fn a_directory_keeps_its_attributes_when_it_is_sharded_and_flattened() {
    let params = ImportParams {
        hamt_threshold_bytes: 100,
        cid_version: 1,
        ..ImportParams::default()
    };
    let attributes = Attributes {
        mode: Some(0o750),
        mtime: Some((1_700_000_000, 5)),
    };
    let (empty, _) = DirBuilder::new()
        .with_attributes(attributes)
        .build(&params)
        .unwrap();
    let first = *empty.block.cid();
    let mut store = Store::from([(first, empty.block.data().clone())]);

    let mut root = first;
    for n in 0..10u64 {
        let name = n.to_string();
        root = run(
            Edit::put(params.clone(), root, name.as_bytes(), cid(n, true), n).unwrap(),
            &mut store,
        )
        .unwrap()
        .0
        .cid;
    }
    assert_eq!(
        Shard::decode(&root, &store[&root]).unwrap().attributes,
        attributes
    );

    for n in 0..10u64 {
        root = run(
            Edit::remove(params.clone(), root, n.to_string().as_bytes()).unwrap(),
            &mut store,
        )
        .unwrap()
        .0
        .cid;
    }
    assert_eq!(root, first);
}
