//! Slows this member's copies while they delay its calls to the masters. A router has one queue
//! for all connections, so Raft's messages wait behind the blocks.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;

use ipfs_kit_base::{PeerId, time};
use ipfs_kit_cluster::link::{Link, round_trips};

use super::{
    Replicator,
    copy_limit::{CopyLimit, MAX_QUEUE_DELAY},
};

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// The slow calls in a row that prove a queue. One may have met a burst, or a busy process.
const SLOW_CALLS: usize = 3;

/// Adjusts the rate of copies until the membership ends.
pub async fn run(member: Arc<Replicator>) {
    let mut rounds = tokio::time::interval(ROUND_INTERVAL);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    loop {
        rounds.tick().await;
        let copied = member.data.copied_bytes();
        member.limit.lock().record_progress(copied, time::now());

        let may_yield = member.limit.lock().may_yield();
        let has_queue = may_yield && has_queue_to_any_master(&member.link).await;
        update_limit(&member, |limit| limit.adjust(has_queue, time::now()));
    }
}

/// Changes the limit, and passes the resulting rate to the data plane.
pub(super) fn update_limit(member: &Replicator, change: impl FnOnce(&mut CopyLimit)) {
    let mut limit = member.limit.lock();
    change(&mut limit);
    member.data.set_copy_rate(limit.rate());
}

/// Any master counts: the full link may be this member's, or that of a master that sends blocks.
async fn has_queue_to_any_master(link: &Link) -> bool {
    let masters = round_trips::connected_masters(link);
    let calls: Vec<_> = masters.map(|master| has_queue(link, master)).collect();
    join_all(calls).await.contains(&true)
}

/// False for a master that does not answer: copies are most urgent when one has failed.
async fn has_queue(link: &Link, master: PeerId) -> bool {
    for _ in 0..SLOW_CALLS {
        let took = round_trips::measure(link, master).await;
        let shortest = link.round_trips.shortest(&master);

        match took.zip(shortest) {
            Some((took, shortest)) if took > shortest + MAX_QUEUE_DELAY => {}
            _ => return false,
        }
    }
    true
}
