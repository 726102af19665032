//! The source of the cluster's events for the layers above: the changes that a master applies, and
//! the check of who may subscribe to them.

use futures::{Stream, StreamExt, stream};
use tokio_stream::wrappers::{BroadcastStream, errors::BroadcastStreamRecvError::Lagged};

use ipfs_kit_base::{Cid, OrderBy, PeerId};
use ipfs_kit_cluster::{
    Certificate, ClusterError, TaskId, TaskRecord, TaskState,
    jobs::{JobRow, JobRows},
    membership::admission,
    raft::State,
    state::{
        Event, PinId,
        group::Group,
        rows::Table,
        tasks::{TaskChange, TaskEvent},
    },
};

use crate::Cluster;

/// A change of the replicated state.
pub enum Change {
    /// A member was admitted, changed or removed.
    Members,
    /// A task has entered `state`. Its `record` may be ahead of that, or deleted.
    Task {
        id: TaskId,
        state: TaskState,
        worker: Option<PeerId>,
        record: Option<Box<TaskRecord>>,
    },
    /// A pin has changed; `pinned` is the state when the change is read.
    Pin { cid: Cid, pinned: bool },
    /// A detached job is in `state`, with the result `cid`.
    Job {
        id: String,
        state: String,
        cid: Option<String>,
    },
    /// Changes were skipped, by a slow reader or a snapshot.
    Missed,
}

/// Translates a log event into what is of interest to users.
fn changes(applied: &State, event: Event) -> Vec<Change> {
    Vec::from_iter(match event {
        Event::Tasks(event) => return tasks(&event),
        Event::MemberChanged { .. } | Event::MemberRemoved { .. } => Some(Change::Members),
        Event::PinChanged { id, cid } => pin(applied, id, cid),
        Event::SettingChanged { revision, .. } => {
            JobRows::changed(&event).and_then(|id| job(applied, id, revision))
        }
        Event::Reloaded => Some(Change::Missed),
    })
}

fn tasks(TaskEvent { run, change }: &TaskEvent) -> Vec<Change> {
    let has_worker = *change
        != TaskChange::Ended {
            was_assigned: false,
        };
    let change = |record: TaskRecord| Change::Task {
        id: record.id,
        state: record.state,
        worker: record.worker.filter(|_| has_worker),
        record: Some(Box::new(record)),
    };
    run.records().map(change).collect()
}

/// The state that a log entry has given a job. It is missed if a later entry has replaced it.
fn job(applied: &State, id: &str, revision: u64) -> Option<Change> {
    let rows = applied.rows(&JobRows::path(id), "", 1).ok()?;
    let JobRow { state, cid, .. } = JobRows::decode(&rows).ok()?.remove(id)?;
    let is_replaced = rows.first()?.revision != Some(revision);
    Some(if is_replaced {
        Change::Missed
    } else {
        Change::Job {
            id: id.into(),
            state,
            cid,
        }
    })
}

/// The change of a user's pin. Neither the result of a task nor the end of a move between pools is
/// one.
fn pin(applied: &State, id: PinId, cid: Cid) -> Option<Change> {
    let is_user_pin = |id: &PinId| Group::of(id).pool.pin_id(&cid) == *id;
    if !is_user_pin(&id) {
        return None;
    }

    let ids = applied.pin_ids_of(&cid).ok()?;
    let pinned = ids.contains(&id);
    let has_moved = !pinned && ids.iter().any(is_user_pin);
    if has_moved {
        return None;
    }
    Some(Change::Pin { cid, pinned })
}

impl Cluster {
    /// On a master, the changes from now on.
    pub fn changes(&self) -> Option<impl Stream<Item = Change> + Send + use<>> {
        let raft = self.raft()?;
        Some(BroadcastStream::new(raft.events()).flat_map(move |event| {
            stream::iter(match event {
                Ok((_, event)) => changes(raft.state(), event),
                Err(Lagged(_)) => vec![Change::Missed],
            })
        }))
    }

    /// On a master, the final states of the tasks that end from now on. It reads no records, and a
    /// slow reader misses some.
    pub fn task_ends(&self) -> Option<impl Stream<Item = TaskState> + Send + use<>> {
        Some(
            BroadcastStream::new(self.raft()?.events()).flat_map(|event| {
                stream::iter(match event {
                    Ok((_, Event::Tasks(event))) if event.run.status.state.is_final() => {
                        vec![event.run.status.state; event.run.count()]
                    }
                    _ => Vec::new(),
                })
            }),
        )
    }

    /// The known masters, the leader first.
    pub fn master_peers(&self) -> Vec<PeerId> {
        let Ok(link) = self.link() else {
            return Vec::new();
        };

        let mut peers = Vec::from_iter(link.masters().iter().map(|master| master.peer));
        let leader = link.leader();
        peers.order_by_key(|peer| Some(*peer) != leader);
        peers
    }

    /// Checks that `peer` is a member by this certificate; only masters know of removals.
    pub async fn verify_member(
        &self,
        peer: PeerId,
        certificate: &Certificate,
    ) -> Result<(), ClusterError> {
        let link = self.link()?;
        certificate.verify_shown_by(peer, &link.cluster, link.clock.now_ms())?;
        admission::refuse_removed(&link, certificate).await
    }

    /// Whether this node is a master without other masters or workers.
    pub fn is_only_member(&self) -> bool {
        self.raft()
            .is_some_and(|raft| raft.state().meta().is_ok_and(|meta| meta.members == 1))
    }
}
