//! Gives a cluster that has lost the majority of its masters, or all of them, a new log with one
//! master.
//!
//! The new state is built from a master's log and state, or from the snapshot of a backup. Every
//! entry of the log counts as committed, since it is unknown which ones a majority had. The new log
//! begins with a snapshot, so that masters that join get the same state.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use openraft::{LogId, Membership, RaftLogReader, StoredMembership, storage::RaftLogStorage};
use tokio::sync::broadcast;

use super::{
    identity,
    log::LogStore,
    start::{RaftFiles, failed},
    state_machine::{Applied, StateMachine},
    types::{CommittedLeaderId, MasterNode, VoteOf},
};
use crate::base::{NodeId, random};
use crate::cluster::model::{ClusterError, MasterInfo, MemberInfo, storage};
use crate::cluster::state::{KvTables, Overlay, begin_epoch};
use crate::store::{Durability, Repo};

pub(crate) use crate::cluster::state::NewEpoch;

/// Replaces the log in `repo` by one whose only master is `me`. A master keeps its number `node`;
/// `None` gives a new one to a repo that has a snapshot alone. Can be repeated after an
/// interruption.
pub(crate) async fn renew(
    repo: &Repo,
    me: MemberInfo,
    node: Option<NodeId>,
) -> Result<NewEpoch, ClusterError> {
    let RaftFiles {
        folder,
        storage_id,
        wal: (wal, recovered),
        kv,
        ..
    } = RaftFiles::open(repo)?;
    if let Some(node) = node {
        identity::check(&folder, node, storage_id)?;
    }
    let mut log = LogStore::open(wal, recovered).await.map_err(failed)?;
    let (events, _) = broadcast::channel(1);
    let machine =
        StateMachine::open(kv.clone(), &folder.join("snapshots"), events).map_err(failed)?;
    machine
        .check_recoverable(log.last(), log.purged())
        .map_err(failed)?;

    let mut applied = machine.applied_record();
    let end = log.last().map_or(0, |last| last.index + 1);
    loop {
        let from = applied.last.map_or(0, |last| last.index + 1);
        let entries = if from < end {
            log.limited_get_log_entries(from, end)
                .await
                .map_err(failed)?
        } else {
            Vec::new()
        };
        if entries.is_empty() {
            break;
        }
        let base = KvTables(kv.clone());
        let mut view = Overlay::new(&base);
        for entry in entries {
            applied.take(&mut view, entry).map_err(failed)?;
        }
        kv.commit(applied.batch(view), Durability::Lazy)
            .map_err(storage)?;
    }

    let last = applied
        .last
        .max(log.last())
        .ok_or_else(|| failed(io::Error::from(io::ErrorKind::NotFound)))?;
    let base = KvTables(kv.clone());
    let mut view = Overlay::new(&base);
    let info = MasterInfo {
        peer: me.peer,
        addrs: me.addrs.clone(),
    };
    let renewed = begin_epoch(&mut view, last.index + 1, &me, random::u64()).map_err(storage)?;
    if node.is_some_and(|node| node != renewed.node) {
        let reason = "it is no master of this cluster any more".into();
        return Err(ClusterError::Identity {
            node: renewed.node,
            reason,
        });
    }
    identity::bind(&folder, renewed.node, storage_id, node.is_none())?;
    let vote = log.read_vote().await.map_err(failed)?;
    let term = vote
        .map_or(0, |vote| vote.leader_id.term)
        .max(last.leader_id.term)
        + 1;
    let leader_id = CommittedLeaderId {
        term,
        node_id: renewed.node.0,
    };
    let begin = LogId {
        leader_id,
        index: last.index + 1,
    };
    let masters = BTreeMap::from([(renewed.node.0, MasterNode::from(info))]);
    let membership = Membership::new(vec![BTreeSet::from([renewed.node.0])], masters);
    let membership = membership.map_err(|e| ClusterError::Raft {
        reason: e.to_string(),
    })?;
    let applied = Applied {
        last: Some(begin),
        membership: StoredMembership::new(Some(begin), membership),
    };
    kv.commit(applied.batch(view), Durability::Immediate)
        .map_err(storage)?;
    let snapshots = machine.snapshots().clone();
    let built = crate::base::spawn_blocking(move || snapshots.build().map(drop)).await;
    built.map_err(|_| ClusterError::Stopped)?.map_err(failed)?;
    log.save_vote(&VoteOf {
        leader_id,
        committed: false,
    })
    .await
    .map_err(failed)?;
    log.purge(begin).await.map_err(failed)?;
    Ok(renewed)
}
