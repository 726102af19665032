//! Sends the leader's heartbeats, and keeps their time limit above the round trip.
//!
//! openraft has one setting for the interval and the limit, and a late response does not count. A
//! leader whose round trip exceeds the limit loses its lease, and no election can replace it. So
//! this module sends the heartbeats, and slows the [`TimerClock`] when the round trip nears the
//! limit.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use openraft::async_runtime::WatchReceiver;
use tokio::time::{MissedTickBehavior, interval};

use ipfs_kit_base::{PeerId, Tasks, time};

use super::{OpenRaft, options::Timing, timer_clock::TimerClock};
use crate::local::round_trips::RoundTrips;

/// Time limit for the response to a heartbeat. A vote takes two round trips within the shortest
/// election timeout, so a longer limit would keep a leader that no election can replace.
pub(super) fn response_timeout_ms(timing: Timing) -> u64 {
    (timing.election_min_ms / 2).clamp(timing.heartbeat_ms, timing.heartbeat_ms.saturating_mul(2))
}

/// Starts the task, which stops with `tasks` or with Raft. openraft ignores the heartbeats of a
/// master that does not lead.
pub(super) fn start(
    raft: OpenRaft,
    timing: Timing,
    timers: TimerClock,
    round_trips: RoundTrips,
    tasks: &Tasks,
) {
    let response_timeout = Duration::from_millis(response_timeout_ms(timing));

    tasks.spawn("raft heartbeats", async move {
        let mut ticks = interval(Duration::from_millis(timing.heartbeat_ms));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while raft.trigger().heartbeat().await.is_ok() {
            ticks.tick().await;

            // The margin is for a queue that is still growing.
            let round_trip = round_trips.longest(needed_masters(&raft));
            timers.stretch(response_timeout, round_trip * 3 / 2);
        }
    });
}

/// The masters whose responses must arrive in time: all for the leader, and the voters for a master
/// that may become a candidate.
fn needed_masters(raft: &OpenRaft) -> Vec<PeerId> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let members = metrics.membership_config.membership();

    members
        .nodes()
        .filter(|(id, _)| {
            metrics.state.is_leader() || members.voter_ids().any(|voter| voter == **id)
        })
        .filter_map(|(_, node)| node.peer)
        .collect()
}

/// Measures the round trips of the heartbeats on one stream, also of those that have timed out.
pub(super) struct Stopwatch {
    peer: PeerId,
    round_trips: RoundTrips,
    /// When each heartbeat without a response was sent. Responses come in order.
    sent: VecDeque<Instant>,
}

impl Stopwatch {
    pub(super) fn new(peer: PeerId, round_trips: RoundTrips) -> Self {
        Stopwatch {
            peer,
            round_trips,
            sent: VecDeque::new(),
        }
    }

    pub(crate) fn record_request(&mut self) {
        self.sent.push_back(time::now());
    }

    pub(crate) fn record_response(&mut self) {
        if let Some(sent) = self.sent.pop_front() {
            let took = time::now().duration_since(sent);
            self.round_trips.record(self.peer, took);
        }
    }
}
