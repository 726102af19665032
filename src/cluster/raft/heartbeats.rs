//! Sends the leader's heartbeats, at a shorter interval than the time limit for their responses.
//!
//! openraft has one setting for both, and ignores a late response. A leader whose round trip
//! exceeds the interval would lose its lease permanently, while its heartbeats keep the followers
//! from starting an election.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use tokio::time::{MissedTickBehavior, interval};

use super::{OpenRaft, options::Timing};
use crate::base::{PeerId, Tasks, time};
use crate::cluster::local::round_trips::RoundTrips;

/// Time limit for the response to a heartbeat. A vote takes two round trips within the shortest
/// election timeout, so a longer limit would keep a leader that no election can replace.
pub(super) fn response_timeout_ms(timing: Timing) -> u64 {
    (timing.election_min_ms / 2).clamp(timing.heartbeat_ms, timing.heartbeat_ms.saturating_mul(2))
}

/// Starts the task, which stops with `tasks` or with Raft. openraft ignores it on a master that
/// does not lead.
pub(super) fn start(raft: OpenRaft, timing: Timing, tasks: &Tasks) {
    tasks.spawn("raft heartbeats", async move {
        let mut ticks = interval(Duration::from_millis(timing.heartbeat_ms));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while raft.trigger().heartbeat().await.is_ok() {
            ticks.tick().await;
        }
    });
}

/// Measures the round trips of the heartbeats on one stream, also of those that have timed out.
pub(super) struct Stopwatch {
    peer: PeerId,
    round_trips: RoundTrips,
    /// When each heartbeat without a response was sent. Responses come in order.
    sent: VecDeque<Instant>,
}

impl Stopwatch {
    pub fn new(peer: PeerId, round_trips: RoundTrips) -> Self {
        Stopwatch {
            peer,
            round_trips,
            sent: VecDeque::new(),
        }
    }

    pub fn record_request(&mut self) {
        self.sent.push_back(time::now());
    }

    pub fn record_response(&mut self) {
        if let Some(sent) = self.sent.pop_front() {
            let took = time::now().duration_since(sent);
            self.round_trips.record(self.peer, took);
        }
    }
}
