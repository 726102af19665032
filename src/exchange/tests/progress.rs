//! Time limits of fetches that take long, but make progress.

use super::*;
use crate::net::RateLimits;

const TIMEOUT: Duration = Duration::from_secs(4);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn blocks_that_wait_for_their_turn_do_not_time_out_and_missing_ones_do() {
    let (holder, node) = (Node::new().await, Node::new().await);
    // Twice what the limit lets through in one timeout.
    let mut want = blocks(66, 250_000);
    holder.net.streams().set_rates(RateLimits { upload: 2_000_000, ..RateLimits::default() });
    let missing = want.pop().unwrap();
    holder.hold(&want).await;
    meet(&node.net, &holder.net).await;
    let session = node.exchange.session(want[0].cid());
    let fetching = futures::future::try_join_all(want.iter().map(|block| session.get_within(block.cid(), TIMEOUT)));
    let (fetched, absent) =
        soon("the fetches", futures::future::join(fetching, node.exchange.fetch(missing.cid(), TIMEOUT))).await;
    assert_eq!(fetched.unwrap().len(), want.len());
    assert!(matches!(absent, Err(ExchangeError::NotFound { .. })), "{absent:?}");
}
