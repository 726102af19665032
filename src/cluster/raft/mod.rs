//! Raft among masters, the only module that imports openraft.
//!
//! The cluster's services use [`Raft`]: it replicates proposals, returns their replies once
//! applied, and publishes events and status. Invariants: a vote or an acknowledgement is sent only
//! after its fdatasync; state, applied index and membership are one commit; the log is purged only
//! up to a durable snapshot; masters authenticate each other by certificate, never by their own
//! view of the membership. Start reading at [`options`], then `proposer.rs`. `log.rs`,
//! `state_machine.rs` and `network.rs` implement openraft's traits.

mod background;
mod error;
mod faults;
mod heartbeats;
mod identity;
pub mod link;
mod log;
mod log_marker;
mod network;
pub mod options;
mod pacing;
mod proposer;
mod recovery;
mod server;
mod state_machine;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use openraft::{
    ChangeMembers, RaftMetrics, ReadPolicy,
    async_runtime::WatchReceiver,
    errors::{ClientWriteError, InitializeError, LinearizableReadError, RaftError},
    raft::Precondition,
};
use tokio::{
    sync::{broadcast, watch},
    time::timeout,
};

use ipfs_kit_base::{Multiaddr, NodeId, PeerId, Tasks};

use super::{
    local::{clock::Clock, round_trips::RoundTrips},
    model::{ClusterError, MasterInfo},
    state::{Command, Event, KvTables, Reply, Request, StateReader},
};
use background::Background;
use proposer::{LogClock, Proposer};
use state_machine::StateMachine;
use timer_clock::TimerClock;
use types::{MasterNode, TypeConfig};

#[cfg(any(fuzzing, test))]
pub(crate) use identity::fuzz as fuzz_identity;
#[cfg(any(fuzzing, test))]
pub(crate) use snapshot::fuzz as fuzz_snapshot;
#[cfg(any(fuzzing, test))]
pub(crate) use types::fuzz as fuzz_record;
mod snapshot;
mod snapshot_messages;
mod start;
mod status;
mod stored;
mod succession;
#[cfg(test)]
mod tests;
mod timer_clock;
mod transfer;
mod types;
mod wire;

pub use error::ProposeError;
pub use identity::check as check_identity;
pub use link::{Link, NetLink};
pub use options::{Authorise, CertifiedMasters, RaftOptions, RaftStatus, SnapshotPolicy, Timing};
pub use recovery::{NewEpoch, renew};
pub use snapshot::read_rows as read_snapshot;
pub use start::discard_ended;

pub use status::{RaftGroup, RaftPeer};

type OpenRaft = openraft::Raft<TypeConfig, StateMachine>;

/// Reads this node's applied state.
pub type State = StateReader<KvTables>;

/// Time limit for a membership change or a snapshot.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval at which a snapshot is triggered until it has been built.
const SNAPSHOT_TRIGGER_INTERVAL: Duration = Duration::from_millis(250);
/// Time limit for a read barrier.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The handle of this node's Raft instance. Cheap to clone; clones share the instance.
#[derive(Clone)]
pub struct Raft {
    inner: Arc<Inner>,
}

struct Inner {
    node: NodeId,
    raft: OpenRaft,
    machine: StateMachine,
    state: State,
    time: LogClock,
    proposer: Proposer,
    status: watch::Receiver<RaftStatus>,
    leads: watch::Receiver<bool>,
    leader: watch::Receiver<Option<PeerId>>,
    events: broadcast::Sender<(u64, Event)>,
    snapshots: SnapshotPolicy,
    timing: Timing,
    timers: TimerClock,
    background: Background,
    round_trips: RoundTrips,
    /// The tasks that serve other masters.
    serving: Tasks,
}

/// Checks the whole file of a snapshot. Blocks the thread.
pub fn check_snapshot(path: &std::path::Path) -> std::io::Result<()> {
    snapshot::check(path).map(drop)
}

impl Raft {
    /// Opens log and state, checks that they are this node's, and runs Raft until `tasks` are
    /// stopped.
    ///
    /// # Errors
    /// [`ClusterError::Identity`] when the disk is not the one `options.node` was admitted with or
    /// is behind what it acknowledged, [`ClusterError::Storage`] when log or state are damaged,
    /// [`ClusterError::Raft`].
    pub async fn start(options: RaftOptions, tasks: &Tasks) -> Result<Raft, ClusterError> {
        Raft::start_by(Clock::default(), options, tasks).await
    }

    /// [`Raft::start`] with the clock that gives log entries their time.
    pub async fn start_by(
        clock: Clock,
        options: RaftOptions,
        tasks: &Tasks,
    ) -> Result<Raft, ClusterError> {
        start::start(clock, options, tasks).await
    }

    /// Makes this node the only voter of a new log; does nothing if it has a log.
    pub async fn initialize(&self, me: MasterInfo) -> Result<(), ClusterError> {
        let members = BTreeMap::from([(self.inner.node.0, MasterNode::from(me))]);
        match self.inner.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(e) => Err(ClusterError::Raft {
                reason: e.to_string(),
            }),
        }
    }

    /// Replicates requests in order and returns their replies once they are applied here. On the
    /// leader only. Requests of one call are in the same entry, perhaps with those of concurrent
    /// callers.
    pub async fn propose(&self, requests: Vec<Request>) -> Result<Vec<Reply>, ProposeError> {
        if let Err(forward) = self.inner.raft.as_leader() {
            return Err(match self.status().stopped {
                Some(reason) => ProposeError::Stopped(reason),
                None => proposer::not_leader(&forward),
            });
        }
        self.inner.proposer.propose(requests).await
    }

    /// Sets how long commands about tasks wait for others to share their log entry.
    pub fn set_linger(&self, linger: Duration) {
        self.inner.proposer.linger.send_replace(linger);
    }

    /// Linearizable read: returns when all entries committed before the call are applied here. On
    /// the leader only.
    pub async fn read_barrier(&self) -> Result<(), ProposeError> {
        match timeout(
            READ_TIMEOUT,
            self.inner.raft.ensure_linearizable(ReadPolicy::ReadIndex),
        )
        .await
        {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(f)))) => {
                Err(proposer::not_leader(&f))
            }
            Ok(Err(RaftError::APIError(_))) | Err(_) => Err(ProposeError::Timeout),
            Ok(Err(RaftError::Fatal(e))) => Err(ProposeError::Stopped(status::reason(&e))),
        }
    }

    /// Watches Raft's status on this node.
    pub fn watch(&self) -> watch::Receiver<RaftStatus> {
        self.inner.status.clone()
    }

    /// Watches [`RaftStatus::is_leader`] alone: the whole status changes several times with each
    /// entry.
    pub fn watch_leads(&self) -> watch::Receiver<bool> {
        self.inner.leads.clone()
    }

    /// Watches the leader's peer id alone.
    pub(crate) fn watch_leader(&self) -> watch::Receiver<Option<PeerId>> {
        self.inner.leader.clone()
    }

    /// The last index that is applied here. The one in [`Raft::status`] may be behind the events.
    pub fn applied(&self) -> u64 {
        self.inner.machine.applied().map_or(0, |id| id.index)
    }

    /// Raft's current status on this node.
    pub fn status(&self) -> RaftStatus {
        let metrics = self.inner.raft.metrics();
        status::of(self.inner.node, &metrics.borrow_watched())
    }

    /// The timers this node runs with.
    pub fn timing(&self) -> Timing {
        self.inner.timing
    }

    /// The round trips to the other masters, which heartbeats measure.
    pub fn round_trips(&self) -> &RoundTrips {
        &self.inner.round_trips
    }

    /// Subscribes to the events of applied entries, each with its log index. A receiver that lags
    /// must read the state again, as after [`Event::Reloaded`].
    pub fn events(&self) -> broadcast::Receiver<(u64, Event)> {
        self.inner.events.subscribe()
    }

    /// The time that the next log entry would have, in milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        self.inner.time.now_ms()
    }

    /// The applied state.
    pub fn state(&self) -> &State {
        &self.inner.state
    }

    /// Adds a master as a learner; returns when that is committed, not when it has caught up.
    pub async fn add_learner(&self, node: NodeId, info: MasterInfo) -> Result<(), ProposeError> {
        let added = BTreeMap::from([(node.0, MasterNode::from(info))]);
        self.change(ChangeMembers::AddNodes(added), true).await
    }

    /// The masters in the Raft membership, with their replication state on the leader.
    pub fn group(&self) -> RaftGroup {
        let max_ack_age = Duration::from_millis(2 * self.inner.timing.election_max_ms);
        status::group(
            self.inner.node,
            &self.inner.raft.metrics().borrow_watched(),
            self.inner.timers.now(),
            max_ack_age,
        )
    }

    /// Replaces the voters, if the membership is still that of `group`. Removed voters become
    /// learners.
    pub(crate) async fn set_voters(
        &self,
        group: &RaftGroup,
        voters: BTreeSet<NodeId>,
    ) -> Result<(), ProposeError> {
        let voters = voters.into_iter().map(types::raw).collect();
        self.change_from(group, ChangeMembers::ReplaceAllVoters(voters))
            .await
    }

    /// Completes an interrupted change of voters: leaves joint consensus for the new configuration.
    pub(crate) async fn complete_change(&self, group: &RaftGroup) -> Result<(), ProposeError> {
        // Any change of the voters leaves the joint configuration; this one changes nothing else.
        self.change_from(group, ChangeMembers::AddVoterIds(BTreeSet::new()))
            .await
    }

    /// Makes learners voters.
    pub async fn promote(&self, nodes: Vec<NodeId>) -> Result<(), ProposeError> {
        let nodes: BTreeSet<u64> = nodes.into_iter().map(types::raw).collect();
        self.change(ChangeMembers::AddVoterIds(nodes), true).await
    }

    /// Removes a master from the membership.
    pub async fn remove(&self, node: NodeId) -> Result<(), ProposeError> {
        let nodes = BTreeSet::from([node.0]);
        let status = self.status();
        if status.voters.iter().any(|(n, _)| *n == node) {
            self.change(ChangeMembers::RemoveVoters(nodes), false).await
        } else if status.learners.iter().any(|(n, _)| *n == node) {
            self.change(ChangeMembers::RemoveNodes(nodes), false).await
        } else {
            Ok(())
        }
    }

    /// Replaces a master's addresses.
    pub(crate) async fn set_addrs(
        &self,
        node: NodeId,
        addrs: Vec<Multiaddr>,
    ) -> Result<(), ProposeError> {
        let status = self.status();
        let known = status
            .voters
            .iter()
            .chain(&status.learners)
            .find(|(n, _)| *n == node);
        let Some((_, info)) = known else {
            return Err(ProposeError::Membership(format!(
                "node {node} is not in the group of masters"
            )));
        };
        if info.addrs == addrs {
            return Ok(());
        }

        // The peer id stays: a node id is never given to another peer.
        let changed = MasterNode {
            peer: Some(info.peer),
            addrs,
        };
        self.change(
            ChangeMembers::SetNodes(BTreeMap::from([(node.0, changed)])),
            true,
        )
        .await
    }

    /// Changes the membership, by joint consensus if an old and a new majority could be disjoint.
    /// With `retain`, removed voters stay as learners.
    async fn change(
        &self,
        change: ChangeMembers<u64, MasterNode>,
        retain: bool,
    ) -> Result<(), ProposeError> {
        self.change_if(change, retain, None).await
    }

    /// Changes the membership if it is still that of `group`.
    async fn change_from(
        &self,
        group: &RaftGroup,
        change: ChangeMembers<u64, MasterNode>,
    ) -> Result<(), ProposeError> {
        let unchanged = Precondition::LastMembershipLogId {
            last_membership_log_id: group.entry,
        };
        self.change_if(change, true, Some(unchanged)).await
    }

    async fn change_if(
        &self,
        change: ChangeMembers<u64, MasterNode>,
        retain: bool,
        condition: Option<Precondition<TypeConfig>>,
    ) -> Result<(), ProposeError> {
        let raft = &self.inner.raft;
        let changed = async {
            // openraft refuses a change until the leader has committed an entry of its own. If Raft
            // has stopped, the change has the reason.
            let is_ready = |m: &RaftMetrics<TypeConfig>| {
                let applied_by = m.last_applied.map(|id| id.leader_id);
                !m.state.is_leader() || applied_by == Some(m.vote.leader_id)
            };
            let _ = raft.wait(None).metrics(is_ready, "the first entry").await;

            raft.change_membership_if(change, retain, condition).await
        };

        match timeout(CHANGE_TIMEOUT, changed).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(f)))) => {
                Err(proposer::not_leader(&f))
            }
            Ok(Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)))) | Err(_) => {
                Err(ProposeError::Timeout)
            }
            Ok(Err(RaftError::APIError(e))) => Err(ProposeError::Membership(e.to_string())),
            Ok(Err(RaftError::Fatal(e))) => Err(ProposeError::Stopped(status::reason(&e))),
        }
    }

    /// Waits until no change of the voters is in progress, or this node is not the leader. During a
    /// change, the new voters still need the former ones.
    pub async fn settled(&self) -> Result<(), ProposeError> {
        let wait = self.inner.raft.wait(Some(CHANGE_TIMEOUT));
        let settled = wait.metrics(
            |m| status::settled(m) || !m.state.is_leader(),
            "no change of the voters",
        );
        settled.await.map(drop).map_err(|_| ProposeError::Timeout)
    }

    /// Builds a snapshot now and purges the log up to it; returns when that is done.
    pub(crate) async fn snapshot_now(&self) -> Result<(), ProposeError> {
        let stopped =
            |e: openraft::errors::Fatal<TypeConfig>| ProposeError::Stopped(status::reason(&e));

        let applied = self.status().applied;
        let built = async {
            let mut status = self.watch();
            loop {
                let at = status.borrow_and_update().snapshot;
                if at >= applied {
                    return Ok(());
                }

                // openraft ignores the trigger during a build, so trigger again after it.
                self.inner
                    .raft
                    .trigger()
                    .snapshot()
                    .await
                    .map_err(stopped)?;
                let done = timeout(
                    SNAPSHOT_TRIGGER_INTERVAL,
                    status.wait_for(|s| s.snapshot > at),
                )
                .await;
                if let Ok(Err(_)) = done {
                    return Err(ProposeError::Stopped("the node is stopping".into()));
                }
            }
        };
        timeout(CHANGE_TIMEOUT, built)
            .await
            .map_err(|_| ProposeError::Timeout)??;

        let upto = self
            .status()
            .snapshot
            .saturating_sub(self.inner.snapshots.keep);
        if upto > self.status().purged {
            self.inner
                .raft
                .trigger()
                .purge_log(upto)
                .await
                .map_err(stopped)?;
            self.wait(CHANGE_TIMEOUT, |s| s.purged >= upto).await?;
        }
        Ok(())
    }

    /// Waits at most `limit` for a status that meets `condition`.
    async fn wait(
        &self,
        limit: Duration,
        condition: impl FnMut(&RaftStatus) -> bool,
    ) -> Result<(), ProposeError> {
        let mut status = self.watch();
        match timeout(limit, status.wait_for(condition)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ProposeError::Stopped("the node is stopping".into())),
            Err(_) => Err(ProposeError::Timeout),
        }
    }

    /// Stops Raft on this node; returns when log and state are durable.
    pub async fn shutdown(&self) {
        // Stop serving first: openraft logs an error for each request that reaches it after its
        // shutdown.
        self.inner.serving.stop();

        if let Err(e) = self.inner.raft.shutdown().await {
            warn!(%e, "raft did not stop cleanly");
        }
        self.inner.background.end().await;

        if let Err(e) = self.inner.machine.sync().await {
            warn!(%e, "failed to sync the cluster's state to disk");
        }
    }

    /// As [`Raft::shutdown`], so that another Raft can use the files although handles of this one
    /// remain. The log closes by itself, once nothing applies entries any more.
    pub async fn shutdown_for_restart(&self) {
        self.shutdown().await;

        let snapshots = self.inner.machine.snapshots().clone();
        let _ = ipfs_kit_base::spawn_blocking(move || snapshots.close()).await;
    }

    /// Whether this master leads and a majority has answered it within the leader's lease.
    /// Otherwise proposals fail at once.
    pub fn has_majority(&self) -> bool {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let lease = Duration::from_millis(self.inner.timing.election_max_ms);

        metrics
            .membership_config
            .voter_ids()
            .eq([self.inner.node.0])
            || metrics
                .last_quorum_acked
                .is_some_and(|acked| self.inner.timers.now() - acked.into_inner() < lease)
    }

    /// Paces a leader's duty: waits for `interval`, and longer while proposals would fail for lack
    /// of a majority.
    pub async fn next_turn(&self, interval: Duration) {
        tokio::time::sleep(interval).await;
        while !self.has_majority() {
            tokio::time::sleep(interval).await;
        }
    }

    /// Proposes idempotent commands, if there are any.
    pub async fn propose_all(&self, commands: Vec<Command>) -> Result<Vec<Reply>, ProposeError> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        self.propose(commands.into_iter().map(Request::once).collect())
            .await
    }
}
