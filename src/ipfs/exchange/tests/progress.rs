//! Fetches on slow links: their time limits, and how much they request at once.

use ipfs_kit_base::dag::pb::{PbLink, PbNode};
use ipfs_kit_net::RateLimits;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(4);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn blocks_that_wait_for_their_turn_do_not_time_out_and_missing_ones_do() {
    let holder = Node::new().await;
    let node = Node::new().await;
    // Twice what the limit lets through in one timeout.
    let mut want = blocks(66, 250_000);
    holder.net.streams().set_rates(RateLimits {
        upload: 2_000_000,
        ..RateLimits::default()
    });
    let missing = want.pop().unwrap();
    holder.hold(&want).await;
    meet(&node.net, &holder.net).await;

    let session = node.exchange.session(want[0].cid());
    let fetching = futures::future::try_join_all(
        want.iter()
            .map(|block| session.get_within(block.cid(), TIMEOUT)),
    );
    let (fetched, absent) = soon(
        "the fetches",
        futures::future::join(fetching, node.exchange.fetch(missing.cid(), TIMEOUT)),
    )
    .await;

    assert_eq!(fetched.unwrap().len(), want.len());
    assert!(
        matches!(absent, Err(ExchangeError::NotFound { .. })),
        "{absent:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_chunks_of_a_file_are_expected_to_be_as_large_as_its_root_says() {
    let holder = Node::new().await;
    let node = Node::new().await;
    meet(&node.net, &holder.net).await;

    // The size of a folder's entry includes its children.
    for (name, is_large) in [("", true), ("entry", false)] {
        let link = |block: &Block| PbLink {
            cid: *block.cid(),
            name: name.into(),
            tsize: 250_000,
        };
        let bytes = PbNode {
            links: blocks(3, 8).iter().map(link).collect(),
            data: None,
        }
        .encode();
        let root = Block::new(Codec::DagPb, Hash::Sha2_256, bytes).unwrap();
        holder.hold(std::slice::from_ref(&root)).await;

        let session = node.exchange.session(root.cid());
        soon("the root", session.get(root.cid())).await.unwrap();
        assert_eq!(session.block_bytes() >= 250_000, is_large, "{name}");
    }
}
