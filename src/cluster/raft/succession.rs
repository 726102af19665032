//! Replaces a leader whose process has died without waiting until its lease has expired.
//!
//! When the leader's stream ends, or two heartbeats are missing, a follower looks whether the
//! leader's machine refuses connections. If it does, the follower gives up the lease that it has
//! granted, and asks for an election by pre-votes. The others grant these only after they have
//! given up the leader too, so one follower alone changes nothing. A machine that vanishes refuses
//! nothing; then the election timeouts decide.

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

use crate::{
    base::{NodeId, Tasks, time::since_boot},
    cluster::model::MasterInfo,
};

use super::{
    link::Link,
    options::Timing,
    state_machine::StateMachine,
    types::{TypeConfig, VoteOf},
};

type OpenRaft = openraft::Raft<TypeConfig, StateMachine>;

/// The leader's activity, as the server observes it.
#[derive(Default)]
pub(crate) struct Pulse {
    /// When an append or a heartbeat came last, in milliseconds since boot.
    last_ms: AtomicU64,
    lost: Notify,
}

impl Pulse {
    /// An append or a heartbeat has come.
    pub fn heard(&self) {
        self.last_ms
            .store(since_boot().as_millis() as u64, Ordering::Relaxed);
    }

    /// The stream of a master has ended.
    pub fn lost(&self) {
        self.lost.notify_one();
    }

    fn silence(&self) -> Duration {
        since_boot().saturating_sub(Duration::from_millis(self.last_ms.load(Ordering::Relaxed)))
    }
}

/// Watches the leader.
pub(crate) struct Succession {
    pub node: NodeId,
    pub raft: OpenRaft,
    pub link: Arc<dyn Link>,
    pub timing: Timing,
}

/// A leader that is no longer heard.
struct Lost {
    id: u64,
    info: MasterInfo,
    vote: VoteOf,
    /// This node's rank among the other voters.
    rank: u32,
}

impl Succession {
    /// Starts the task, which stops with `tasks`.
    pub fn start(self, pulse: Arc<Pulse>, tasks: &Tasks) {
        let heartbeat = self.heartbeat();
        // After more, the election timeouts have expired.
        let silent = 5 * heartbeat / 2..Duration::from_millis(2 * self.timing.election_max_ms);
        tasks.spawn("raft succession", async move {
            let mut look = interval(heartbeat);
            look.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    () = pulse.lost.notified() => {}
                    _ = look.tick() => if !silent.contains(&pulse.silence()) {
                        continue;
                    },
                }
                if let Some(lost) = self.leader()
                    && self.link.is_dead(lost.info.clone()).await
                {
                    tracing::info!(leader = %lost.info.peer, "the leader's process has ended");
                    self.replace(lost).await;
                }
            }
        });
    }

    fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.timing.heartbeat_ms)
    }

    /// The leader, if this node is a follower that votes.
    fn leader(&self) -> Option<Lost> {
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
        Some(Lost {
            id,
            info,
            vote: metrics.vote,
            rank: u32::try_from(rank).unwrap_or(u32::MAX),
        })
    }

    /// Gives up the leader's lease, and asks for elections until there is a new leader.
    async fn replace(&self, lost: Lost) {
        // openraft ends the lease with a transfer of the leadership, whose target here is not this
        // node. The last messages of the leader may renew it after that.
        let release = async || {
            let release = TransferLeaderRequest::new(lost.vote, lost.id, None);
            self.raft.handle_transfer_leader(release).await.is_ok()
        };
        let asking = async {
            // One follower after another, and at longer and longer intervals, so that they do not
            // share the votes for ever.
            let mut wait = self.heartbeat() / 2 * (1 + lost.rank);
            if !release().await
                || lost.rank > 0 && self.is_replaced(&lost, self.heartbeat() * lost.rank).await
            {
                return;
            }
            while release().await
                && self.raft.trigger().elect(true).await.is_ok()
                && !self.is_replaced(&lost, wait).await
            {
                wait = wait * 3 / 2;
            }
        };
        // Then it is left to the election timeouts, as when several new leaders get in each other's
        // way, or a majority still follows the leader.
        let _ = timeout(Duration::from_millis(self.timing.election_max_ms), asking).await;
    }

    /// Whether there is another leader, or none has to be found here any more. False when for
    /// `wait` no master has asked for votes.
    async fn is_replaced(&self, lost: &Lost, wait: Duration) -> bool {
        let mut metrics = self.raft.metrics();
        loop {
            let vote = metrics.borrow_watched().vote;
            if vote.committed && vote != lost.vote {
                return true;
            }
            let another = async {
                while metrics.borrow_watched().vote == vote {
                    if metrics.changed().await.is_err() {
                        return false;
                    }
                }
                true
            };
            match timeout(wait, another).await {
                Ok(true) => {}
                // Raft has stopped.
                Ok(false) => return true,
                Err(_) => return false,
            }
        }
    }
}
