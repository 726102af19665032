//! Sessions: each worker keeps a stream to the leader, which assigns tasks over it and receives
//! their outcomes.
//!
//! `link::session` has the messages, [`client`] the worker's side, [`runner`] its attempts,
//! [`outbox`] their undelivered outcomes, [`server`] the leader's side. Invariants: an outcome
//! leaves the outbox only when the leader has committed or refused it; a worker without an
//! acknowledged heartbeat for 7.5 s of boot time has stopped its attempts.

pub mod client;
mod commits;
pub mod outbox;
mod reconnects;
pub mod runner;
pub mod server;
mod stop;

use std::time::Duration;

use ipfs_kit_cluster::link::Link;

const PATIENCE_PER_MEMBER: Duration = Duration::from_millis(5);
const MAX_PATIENCE: Duration = Duration::from_secs(30);

/// How much longer each side of a session waits for the other in a cluster of this size. A leader
/// that is short of CPU serves all in turn, and thousands of new sessions would slow it down for
/// good. An election still ends the wait at once.
fn patience(link: &Link) -> Duration {
    let members = link.net.filter().admitted().peers.len();
    MAX_PATIENCE.min(PATIENCE_PER_MEMBER.saturating_mul(members.try_into().unwrap_or(u32::MAX)))
}
