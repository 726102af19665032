//! Converts openraft's metrics to [`RaftStatus`] and [`RaftGroup`].

use std::{sync::Arc, time::Duration};

use openraft::{RaftMetrics, async_runtime::WatchReceiver, errors::Fatal};
use tokio::sync::watch;

use ipfs_kit_base::{NodeId, PeerId, Tasks};

use crate::model::MasterInfo;

use super::{
    OpenRaft,
    options::RaftStatus,
    timer_clock::TimerInstant,
    types::{LogIdOf, TypeConfig},
};

/// The reason why openraft has stopped, without the location and error type that openraft puts
/// before it.
pub(super) fn reason(fatal: &Fatal<TypeConfig>) -> String {
    let text = fatal.to_string();
    let error_type = format!("{}: ", std::any::type_name::<std::io::Error>());
    text.rsplit_once(&error_type)
        .map_or(text.as_str(), |(_, cause)| cause)
        .to_owned()
}

/// The status from openraft's metrics.
pub(super) fn of(node: NodeId, metrics: &RaftMetrics<TypeConfig>) -> RaftStatus {
    let mut status = RaftStatus {
        node,
        ..RaftStatus::default()
    };
    update(&mut status, metrics, true);
    status
}

/// Brings a status up to date; returns whether it has changed. The masters' addresses are copied
/// only if needed.
fn update(
    status: &mut RaftStatus,
    metrics: &RaftMetrics<TypeConfig>,
    new_membership: bool,
) -> bool {
    /// Assigns `value`; returns whether the field has changed.
    fn set<T: PartialEq>(field: &mut T, value: T) -> bool {
        std::mem::replace(field, value) != *field
    }

    let membership = metrics.membership_config.membership();
    let info = |id: &u64| membership.get_node(id).and_then(|n| n.info());
    let listed = |ids: &mut dyn Iterator<Item = u64>| -> Vec<(NodeId, MasterInfo)> {
        ids.filter_map(|id| info(&id).map(|info| (NodeId(id), info)))
            .collect()
    };
    let index = |id: &Option<LogIdOf>| id.map_or(0, |id| id.index);

    let stopped = metrics.running_state.as_ref().err().map(reason);
    // The metrics keep the last leader after Raft has stopped.
    let leader = metrics.current_leader.filter(|_| stopped.is_none());
    let mut changed = set(&mut status.leader, leader.map(NodeId));
    if changed || new_membership {
        changed |= set(&mut status.leader_info, leader.and_then(|id| info(&id)))
            | set(&mut status.voters, listed(&mut membership.voter_ids()))
            | set(
                &mut status.learners,
                listed(&mut membership.non_write_voter_ids()),
            );
    }

    // openraft refuses proposals until the leader's own committed vote is durable.
    let is_leader = leader == Some(status.node.0)
        && metrics.state.is_leader()
        && metrics.vote.committed
        && metrics.vote.leader_id.term == metrics.current_term;
    let matched = metrics
        .replication
        .iter()
        .flatten()
        .map(|(id, matched)| (NodeId(*id), index(matched)));

    // `|` rather than `||`, so that every field is assigned.
    changed
        | set(&mut status.term, metrics.current_term)
        | set(
            &mut status.committed,
            index(&metrics.cluster_committed.max(metrics.local_committed)),
        )
        | set(&mut status.applied, index(&metrics.last_applied))
        | set(&mut status.last_log, metrics.last_log_index.unwrap_or(0))
        | set(&mut status.snapshot, index(&metrics.snapshot))
        | set(&mut status.purged, index(&metrics.purged))
        | set(&mut status.is_leader, is_leader)
        | set(&mut status.matched, matched.collect())
        | set(&mut status.stopped, stopped)
}

/// Receivers of Raft's status, and of two parts of it that change far less often.
pub(super) struct Watches {
    pub status: watch::Receiver<RaftStatus>,
    /// Whether this node is the leader.
    pub leads: watch::Receiver<bool>,
    pub leader: watch::Receiver<Option<PeerId>>,
}

/// Starts the task that publishes the status, whether this node leads, and which one does.
pub(super) fn watch(node: NodeId, raft: &OpenRaft, tasks: &Tasks) -> Watches {
    let mut metrics = raft.metrics();
    let first = of(node, &metrics.borrow_watched());
    let leader_of = |status: &RaftStatus| status.leader_info.as_ref().map(|info| info.peer);
    let leader = watch::Sender::new(leader_of(&first));
    let leads = watch::Sender::new(first.is_leader);
    let status = watch::Sender::new(first);
    let receivers = Watches {
        status: status.subscribe(),
        leads: leads.subscribe(),
        leader: leader.subscribe(),
    };

    tasks.spawn("raft status", async move {
        let mut membership = Arc::default();
        loop {
            status.send_if_modified(|status| {
                let metrics = metrics.borrow_watched();
                let before = std::mem::replace(&mut membership, metrics.membership_config.clone());
                let changed = update(status, &metrics, !Arc::ptr_eq(&before, &membership));
                // Under the status's lock, so that a reader of the new status finds the same here.
                leads.send_if_modified(|leads| {
                    std::mem::replace(leads, status.is_leader) != status.is_leader
                });
                leader.send_if_modified(|leader| {
                    std::mem::replace(leader, leader_of(status)) != *leader
                });
                changed
            });
            if metrics.changed().await.is_err() {
                return;
            }
        }
    });
    receivers
}

/// The Raft membership with each master's replication state, from which the leader chooses the
/// voters.
#[derive(Clone, Debug)]
pub struct RaftGroup {
    /// The entry that holds the membership.
    pub(crate) entry: Option<LogIdOf>,
    /// Whether that entry is committed, before which no other change is possible.
    pub committed: bool,
    /// Whether the configuration is joint: a change of voters is in progress.
    pub joint: bool,
    /// Voters and learners.
    pub peers: Vec<RaftPeer>,
}

/// A master in a [`RaftGroup`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftPeer {
    pub node: NodeId,
    /// Whether the master is a voter, in either half of a joint configuration.
    pub votes: bool,
    /// Whether the master has acknowledged a recent heartbeat.
    pub live: bool,
    /// The last log index that the master has stored.
    pub stored: Option<u64>,
}

/// Whether no change of the Raft membership is in progress.
pub(super) fn settled(metrics: &RaftMetrics<TypeConfig>) -> bool {
    let effective = &metrics.membership_config;
    let committed = &metrics.committed_membership_config;
    effective.membership().get_joint_config().len() == 1 && effective.log_id() == committed.log_id()
}

/// The group from the leader's metrics. A master is live if its last acknowledgement is at most
/// `max_ack_age` old.
pub(super) fn group(
    node: NodeId,
    metrics: &RaftMetrics<TypeConfig>,
    now: TimerInstant,
    max_ack_age: Duration,
) -> RaftGroup {
    let effective = &metrics.membership_config;
    let committed = &metrics.committed_membership_config;
    let membership = effective.membership();

    let acknowledged = |id: &u64| {
        metrics
            .heartbeat
            .as_ref()
            .and_then(|all| all.get(id).copied().flatten())
    };
    let peer = |id: u64| RaftPeer {
        node: NodeId(id),
        votes: membership
            .get_joint_config()
            .iter()
            .any(|voters| voters.contains(&id)),
        live: id == node.0
            || acknowledged(&id).is_some_and(|at| now - at.into_inner() <= max_ack_age),
        stored: metrics
            .replication
            .as_ref()
            .and_then(|all| all.get(&id).copied().flatten())
            .map(|id| id.index),
    };

    RaftGroup {
        entry: *effective.log_id(),
        committed: effective.log_id() == committed.log_id(),
        joint: membership.get_joint_config().len() > 1,
        peers: membership.nodes().map(|(id, _)| peer(*id)).collect(),
    }
}
