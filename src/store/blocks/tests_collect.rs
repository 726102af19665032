//! Tests of markers that run beside a collection: the collection still marks everything reachable
//! from its roots.

use std::{sync::atomic::Ordering::SeqCst, thread};

use ipfs_kit_base::{Block, Hash};

use super::{tests::open, *};

/// A DAG-PB block with this text and these links.
fn node(text: &str, links: &[&NewBlock]) -> NewBlock {
    let block = Block::new(Codec::DagPb, Hash::Sha2_256, text.to_owned()).unwrap();
    NewBlock {
        block,
        links: links.iter().map(|new| *new.block.cid()).collect(),
    }
}

/// Puts blocks and makes them old.
fn put_old(blocks: &Blocks, new: Vec<NewBlock>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    runtime.block_on(blocks.put(new)).unwrap();
    drop(blocks.collect().unwrap());
}

/// The number of unreachable blocks if this is the only root.
fn unreachable_beside(mut collection: Collection, root: &NewBlock) -> usize {
    collection.marker().keep(root.block.cid());
    assert_eq!(collection.marker().walk(1000).unwrap(), MarkStep::End);
    collection.dead().len()
}

#[test]
fn concurrent_markers_end_before_marks_are_cleared() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());
    let leaves: Vec<NewBlock> = (0..200).map(|n| node(&n.to_string(), &[])).collect();
    let root = node("root", &leaves.iter().collect::<Vec<_>>());
    put_old(
        &blocks,
        leaves.iter().cloned().chain([root.clone()]).collect(),
    );

    let first = blocks.collect().unwrap();
    let mut marker = blocks.marker().unwrap();
    drop(first);

    thread::scope(|scope| {
        let second = scope.spawn(|| blocks.collect().unwrap());
        while !blocks.inner.core.collecting.load(SeqCst) {
            thread::yield_now();
        }
        // The second collection has not read roots yet, and waits for the first one's marker.
        assert!(blocks.marker().is_none() && !second.is_finished());
        marker.keep(root.block.cid());
        assert_eq!(marker.walk(1).unwrap(), MarkStep::More);
        drop(marker);
        assert_eq!(unreachable_beside(second.join().unwrap(), &root), 0);
    });
    assert!(blocks.marker().is_none());
}

#[test]
fn a_collection_does_not_rely_on_concurrent_markers() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = open(dir.path());
    let leaf = node("leaf", &[]);
    let middle = node("middle", &[&leaf]);
    let root = node("root", &[&middle]);
    let broken = node("broken", &[&node("missing", &[])]);
    put_old(&blocks, vec![leaf, middle, root.clone(), broken.clone()]);

    let mut collection = blocks.collect().unwrap();
    let walk = |root: &NewBlock, most| {
        let mut marker = blocks.marker().unwrap();
        marker.keep(root.block.cid());
        marker.walk(most).unwrap()
    };

    // The first marker is dropped halfway, the second skips a missing block.
    assert_eq!(walk(&root, 1), MarkStep::More);
    assert!(matches!(walk(&broken, 9), MarkStep::Missing(_)));
    collection.marker().keep(broken.block.cid());
    assert!(matches!(
        collection.marker().walk(9).unwrap(),
        MarkStep::Missing(_)
    ));

    // The next marker walks everything itself; later ones rely on its completed walk.
    assert_eq!(walk(&root, 2), MarkStep::More);
    assert_eq!(walk(&root, 9), MarkStep::End);
    assert_eq!(walk(&root, 1), MarkStep::End);
    assert_eq!(unreachable_beside(collection, &root), 0);
}
