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

use ipfs_kit_base::{NodeId, random};
use ipfs_kit_store::{Durability, Repo};

use super::{
    identity,
    log::LogStore,
    start::{RaftFiles, io_error},
    state_machine::{Applied, StateMachine},
    types::{CommittedLeaderId, MasterNode, VoteOf},
};
use crate::model::{ClusterError, ClusterId, MasterInfo, MemberInfo, storage};
use crate::state::{KvTables, Overlay, TaskIndex, begin_epoch};

pub use crate::state::NewEpoch;

/// Replaces the log in `repo` by one whose only master is `me`. A master keeps its number `node`;
/// `None` gives a new one to a repo that has only a snapshot. Can be repeated after an
/// interruption. Also returns the other masters of the old log.
pub async fn renew(
    repo: &Repo,
    me: MemberInfo,
    node: Option<NodeId>,
    new_id: Option<ClusterId>,
) -> Result<(NewEpoch, Vec<MasterInfo>), ClusterError> {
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

    let mut log = LogStore::open(wal, recovered).await.map_err(io_error)?;
    let (events, _) = broadcast::channel(1);
    let machine =
        StateMachine::open(kv.clone(), &folder.join("snapshots"), events).map_err(io_error)?;
    machine
        .check_recoverable(log.last(), log.purged())
        .map_err(io_error)?;

    let applied =
        apply_remaining(&mut log, &KvTables(kv.clone()), machine.applied_record()).await?;

    let old_masters = applied.membership.nodes();
    let mut others = Vec::from_iter(old_masters.filter_map(|(_, master)| master.info()));
    others.retain(|master| master.peer != me.peer);

    let last = applied
        .last
        .max(log.last())
        .ok_or_else(|| io_error(io::Error::from(io::ErrorKind::NotFound)))?;
    let base = KvTables(kv.clone());
    let mut view = Overlay::new(&base);
    let info = MasterInfo {
        peer: me.peer,
        addrs: me.addrs.clone(),
    };
    let renewed =
        begin_epoch(&mut view, last.index + 1, &me, random::u64(), new_id).map_err(storage)?;
    if node.is_some_and(|node| node != renewed.node) {
        let reason = "it is no longer a master of this cluster".into();
        return Err(ClusterError::Identity {
            node: renewed.node,
            reason,
        });
    }
    identity::bind(&folder, renewed.node, storage_id, node.is_none())?;

    // The new log starts in a term above any that this master has seen.
    let vote = log.read_vote().await.map_err(io_error)?;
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

    // The old log is purged only after a snapshot covers it.
    let snapshots = machine.snapshots().clone();
    let built = ipfs_kit_base::spawn_blocking(move || snapshots.build().map(drop)).await;
    built
        .map_err(|_| ClusterError::Stopped)?
        .map_err(io_error)?;
    log.save_vote(&VoteOf {
        leader_id,
        committed: false,
    })
    .await
    .map_err(io_error)?;
    log.purge(begin).await.map_err(io_error)?;
    Ok((renewed, others))
}

/// Applies all entries after `applied`, whether or not they are known to be committed.
async fn apply_remaining(
    log: &mut LogStore,
    tables: &KvTables,
    mut applied: Applied,
) -> Result<Applied, ClusterError> {
    let end = log.last().map_or(0, |last| last.index + 1);
    let tasks = TaskIndex::default();
    loop {
        let from = applied.last.map_or(0, |last| last.index + 1);
        if from >= end {
            return Ok(applied);
        }
        let entries = log
            .limited_get_log_entries(from, end)
            .await
            .map_err(io_error)?;
        if entries.is_empty() {
            return Ok(applied);
        }

        let mut view = Overlay::with_index(tables, tasks.clone());
        for entry in entries {
            applied.apply_entry(&mut view, entry).map_err(io_error)?;
        }
        tables
            .0
            .commit(applied.batch(view), Durability::Lazy)
            .map_err(storage)?;
    }
}
