//! Tests of the walker on a small DAG, whose blocks are named by letters.

use std::{cell::RefCell, future::ready};

use ipfs_kit_base::{Block, Codec, Hash};

use super::*;

fn cid(name: char) -> Cid {
    *Block::new(Codec::Raw, Hash::Identity, vec![name as u8])
        .unwrap()
        .cid()
}

fn name(cid: Cid) -> char {
    cid.hash().digest()[0].into()
}

fn links(block: Cid) -> Vec<Cid> {
    let links = match name(block) {
        'a' => "bcd",
        'b' => "de",
        'd' => "f",
        'x' => "cd",
        _ => "",
    };
    links.chars().map(cid).collect()
}

fn order(mut walk: LinkWalk) -> Result<String, DagError> {
    let mut order = String::new();
    walk.add_root(cid('a'), ());
    while let Some((block, ())) = walk.pop() {
        order.push(name(block));
        walk.follow(&links(block))?;
    }
    Ok(order)
}

#[test]
fn repeats_decide_where_a_shared_block_is_visited() {
    assert_eq!(order(LinkWalk::new(Repeats::Visit)).unwrap(), "abdfecdf");
    assert_eq!(
        order(LinkWalk::new(Repeats::SkipVisited)).unwrap(),
        "abdfec"
    );
    assert_eq!(order(LinkWalk::new(Repeats::SkipQueued)).unwrap(), "abecdf");
}

#[test]
fn the_limit_counts_queued_links() {
    assert!(order(LinkWalk::new(Repeats::SkipQueued).with_limit(3)).is_ok());
    assert!(matches!(
        order(LinkWalk::new(Repeats::Visit).with_limit(3)),
        Err(DagError::TooLarge { count: 4, .. })
    ));
}

#[tokio::test]
async fn a_search_inspects_a_shared_block_once_and_reports_it_for_every_root() {
    let inspected = RefCell::new(String::new());
    let inspect = |block: Cid| {
        inspected.borrow_mut().push(name(block));
        ready(Ok(match name(block) {
            found @ ('e' | 'f') => Inspected::Found(found),
            _ => Inspected::Links(links(block)),
        }))
    };

    let mut search = DagSearch::new(2);
    for (root, expected) in [('a', "fe"), ('x', "f"), ('c', ""), ('e', "e")] {
        assert_eq!(
            String::from_iter(search.below(cid(root), inspect).await.unwrap()),
            expected
        );
    }
    assert_eq!(*inspected.borrow(), "abdfecx");
}
