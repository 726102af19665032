//! Replaces a leader whose process has died without waiting until its lease has expired.
//!
//! When the leader's stream ends, or two heartbeats are missing, a follower looks whether the
//! leader's machine refuses connections. If it does, the follower gives up the lease that it has
//! granted, and asks for an election by pre-votes. The others grant these only after they have
//! given up the leader too, so one follower alone changes nothing. A machine that vanishes refuses
//! nothing; then the election timeouts decide.
//!
//! It also replaces a leader that has handed the only vote to this master.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use openraft::{ServerState, async_runtime::WatchReceiver, raft::TransferLeaderRequest};
use tokio::{
    sync::Notify,
    time::{MissedTickBehavior, interval, timeout},
};

use ipfs_kit_base::{NodeId, Tasks, time::since_boot};

use crate::model::MasterInfo;

use super::{
    link::Link,
    options::Timing,
    state_machine::StateMachine,
    timer_clock::TimerClock,
    types::{TypeConfig, VoteOf},
};

type OpenRaft = openraft::Raft<TypeConfig, StateMachine>;

/// The leader's activity, as the server observes it.
#[derive(Default)]
pub(crate) struct LeaderActivity {
    /// When an append or a heartbeat came last, in milliseconds since boot.
    last_ms: AtomicU64,
    stream_ended: Notify,
}

impl LeaderActivity {
    /// Records that an append or a heartbeat has arrived.
    pub(crate) fn record_append(&self) {
        self.last_ms
            .store(since_boot().as_millis() as u64, Ordering::Relaxed);
    }

    /// Records that the stream of a master has ended.
    pub(crate) fn record_stream_end(&self) {
        self.stream_ended.notify_one();
    }

    fn silence(&self) -> Duration {
        since_boot().saturating_sub(Duration::from_millis(self.last_ms.load(Ordering::Relaxed)))
    }
}

/// Watches the leader, and starts an election when its process has died.
pub(crate) struct Succession {
    pub node: NodeId,
    pub raft: OpenRaft,
    pub link: Arc<dyn Link>,
    pub timing: Timing,
    pub timers: TimerClock,
}

/// A leader whose process may have died.
struct SuspectedLeader {
    id: u64,
    info: MasterInfo,
    vote: VoteOf,
    /// This node's rank among the other voters.
    rank: u32,
}

impl Succession {
    /// Starts the task, which stops with `tasks`.
    pub(super) fn start(self, activity: Arc<LeaderActivity>, tasks: &Tasks) {
        let heartbeat = self.heartbeat();

        tasks.spawn("raft succession", async move {
            let mut ticks = interval(heartbeat);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    () = activity.stream_ended.notified() => {}
                    _ = ticks.tick() => {
                        self.take_over_as_only_voter().await;
                        if !self.is_suspicious(activity.silence()) {
                            continue;
                        }
                    }
                }

                if let Some(leader) = self.leader()
                    && self.link.is_dead(leader.info.clone()).await
                {
                    info!(leader = %leader.info.peer, "the leader's process has ended");
                    self.replace(leader).await;
                }
            }
        });
    }

    fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.timing.heartbeat_ms)
    }

    /// openraft lets a leader without a vote lead on, and released masters do not step down.
    async fn take_over_as_only_voter(&self) {
        let follows_alone = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.current_leader.is_some_and(|id| id != self.node.0)
                && metrics.membership_config.voter_ids().eq([self.node.0])
        };

        // If Raft has stopped, its status has the reason.
        if follows_alone {
            let _ = self.raft.trigger().elect(false).await;
        }
    }

    /// Whether two heartbeats are missing, and the election timeouts have not expired anyway.
    fn is_suspicious(&self, silence: Duration) -> bool {
        let from = 5 * self.heartbeat() / 2;
        let until = Duration::from_millis(2 * self.timing.election_max_ms);
        (self.timers.real(from)..self.timers.real(until)).contains(&silence)
    }

    /// The leader, if this node is a follower that votes.
    fn leader(&self) -> Option<SuspectedLeader> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let id = metrics
            .current_leader
            .filter(|_| metrics.state == ServerState::Follower)?;

        let members = metrics.membership_config.membership();
        let rank = members
            .voter_ids()
            .filter(|voter| *voter != id)
            .position(|voter| voter == self.node.0)?;
        let info = members.get_node(&id)?.info()?;
        Some(SuspectedLeader {
            id,
            info,
            vote: metrics.vote,
            rank: u32::try_from(rank).unwrap_or(u32::MAX),
        })
    }

    /// Gives up the leader's lease, and asks for elections until there is a new leader.
    async fn replace(&self, leader: SuspectedLeader) {
        // openraft ends the lease with a transfer of the leadership, whose target here is not this
        // node. The last messages of the leader may renew it after that.
        let release = async || {
            let release = TransferLeaderRequest::new(leader.vote, leader.id, None);
            self.raft.handle_transfer_leader(release).await.is_ok()
        };

        let campaign = async {
            // Followers campaign in the order of their ranks and at growing intervals, so that they
            // do not split the vote forever.
            let mut wait = self.heartbeat() / 2 * (1 + leader.rank);
            if !release().await {
                return;
            }
            if leader.rank > 0
                && self
                    .is_replaced(&leader, self.heartbeat() * leader.rank)
                    .await
            {
                return;
            }

            while release().await
                && self.raft.trigger().elect(true).await.is_ok()
                && !self.is_replaced(&leader, wait).await
            {
                wait = wait * 3 / 2;
            }
        };

        // After this time the election timeouts take over, as when several candidates compete or a
        // majority still follows the leader.
        let _ = timeout(Duration::from_millis(self.timing.election_max_ms), campaign).await;
    }

    /// Waits for a new leader. Returns true if there is one or Raft has stopped, and false if no
    /// master has asked for votes for the duration of `wait`.
    async fn is_replaced(&self, leader: &SuspectedLeader, wait: Duration) -> bool {
        let mut metrics = self.raft.metrics();
        loop {
            let vote = metrics.borrow_watched().vote;
            if vote.committed && vote != leader.vote {
                // Until its first entry is committed, a late candidate with a shorter log can depose
                // the new leader without winning. The campaign has to go on then.
                let applied = metrics.borrow_watched().last_applied;
                let is_established = applied.is_some_and(|id| id.leader_id == vote.leader_id);
                if is_established || metrics.changed().await.is_err() {
                    return true;
                }
                continue;
            }

            let vote_changed = async {
                while metrics.borrow_watched().vote == vote {
                    if metrics.changed().await.is_err() {
                        return false;
                    }
                }
                true
            };
            match timeout(wait, vote_changed).await {
                Ok(true) => {}
                // Raft has stopped.
                Ok(false) => return true,
                Err(_) => return false,
            }
        }
    }
}
