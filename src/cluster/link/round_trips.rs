//! Measures the round trips to the masters that no other call has measured lately.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;

use ipfs_kit_base::{PeerId, time};

use super::{Link, RpcRequest};
use crate::model::round_trip::MAX_ROUND_TRIP;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The age at which a master repeats a measurement. Followers do not call each other otherwise,
/// and need the round trip for an election.
const MASTER_MAX_AGE: Duration = Duration::from_secs(2);
/// The same for a worker, of which there may be thousands.
const WORKER_MAX_AGE: Duration = Duration::from_secs(300);
/// A worker's pause after a master has not answered.
const WORKER_RETRY_DELAY: Duration = Duration::from_secs(10);
/// A call takes two round trips.
const CALL_TIMEOUT: Duration = MAX_ROUND_TRIP.saturating_mul(2);

/// Keeps the measurements current, on masters and workers.
pub async fn run(link: Arc<Link>) {
    let (max_age, retry_delay) = match link.master {
        Some(_) => (MASTER_MAX_AGE, CHECK_INTERVAL),
        None => (WORKER_MAX_AGE, WORKER_RETRY_DELAY),
    };
    let is_due = |master: &PeerId| {
        let measured_at = link.round_trips.measured_at(master);
        measured_at.is_none_or(|at| time::now().duration_since(at) >= max_age)
    };

    loop {
        let due = connected_masters(&link).filter(is_due);
        let calls: Vec<_> = due.map(|master| measure(&link, master)).collect();
        let has_failed = join_all(calls).await.contains(&None);

        let pause = if has_failed {
            retry_delay
        } else {
            CHECK_INTERVAL
        };
        tokio::time::sleep(pause).await;
    }
}

/// The other masters that can be called without a dial.
pub fn connected_masters(link: &Link) -> impl Iterator<Item = PeerId> {
    let masters = link.candidates(None).into_iter();
    masters.filter(|master| link.net.peers().is_connected(master))
}

/// Calls a master, and returns the round trip if it answers.
pub async fn measure(link: &Link, master: PeerId) -> Option<Duration> {
    let answered = link.timed_call(master, RpcRequest::Level, CALL_TIMEOUT);
    answered.await.ok().map(|(_, took)| took)
}
