//! Sans-IO: the rows of a batch: up to 64 tasks of one author that one log entry has accepted.
//!
//! From [`BATCH_LEVEL`](crate::state::upgrade::BATCH_LEVEL) on, such tasks share a row for their
//! specs, a row for their progress, and their index keys. Under its id a task has only its
//! [`Place`]. The progress covers a first attempt that succeeds; a task to which anything else
//! happens *leaves* its batch, and gets [rows of its own](super::task_rows).

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use serde_bytes::{ByteArray, ByteBuf};

use ipfs_kit_base::{Cid, NodeId, PeerId, cbor};

use super::{
    TaskRow,
    rules::{digest, state_prefix},
};
use crate::model::{ClusterId, Fence, Outcome, TaskId, TaskRecord, TaskSpec, TaskState};
use crate::state::{
    error::StateError,
    records::{self, TASK_STATES, TASKS},
    view::StateRead,
};

/// The tasks of a batch, each of which has a bit in [`Positions`].
pub(super) const MAX_BATCH_TASKS: usize = Positions::BITS as usize;

/// The format version of a [`Place`] in [`TASKS`].
const PLACE_VERSION: u8 = 3;
/// The first bytes of keys in [`TASK_STATES`], which no task state uses: of the rows of batches, and
/// of their index by state.
pub(super) const ROWS_PREFIX: u8 = 0x81;
const STATES_PREFIX: u8 = 0x82;

/// The states that a task can have in its batch.
pub(super) const BATCH_STATES: [TaskState; 3] = [
    TaskState::Pending,
    TaskState::Assigned,
    TaskState::Completed,
];

/// A set of tasks of one batch, as bits.
pub(super) type Positions = u64;

/// The results and their sizes by position, of the tasks that have either.
pub(super) type Outputs = BTreeMap<u8, (Option<Cid>, u64)>;

/// The set with one position; empty for one that no batch has.
pub(super) fn bit(position: u8) -> Positions {
    Positions::checked_shl(1, position.into()).unwrap_or(0)
}

/// The positions of a set, in ascending order.
pub(super) fn each_position(mut positions: Positions) -> impl Iterator<Item = u8> {
    std::iter::from_fn(move || {
        let first = (positions != 0).then(|| positions.trailing_zeros() as u8)?;
        positions &= !bit(first);
        Some(first)
    })
}

/// Names a batch: the log index of its entry, and its number in that entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BatchId {
    pub index: u64,
    pub number: u16,
}

impl BatchId {
    pub(super) fn to_bytes(self) -> Vec<u8> {
        [&self.index.to_be_bytes()[..], &self.number.to_be_bytes()].concat()
    }

    /// `None` unless `bytes` has the length of a batch's id, which no task's id has.
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<BatchId> {
        let (index, number) = bytes.split_first_chunk()?;
        Some(BatchId {
            index: u64::from_be_bytes(*index),
            number: u16::from_be_bytes(number.try_into().ok()?),
        })
    }

    pub(super) fn specs_key(self) -> Vec<u8> {
        [&[ROWS_PREFIX][..], &self.to_bytes(), &[0]].concat()
    }

    pub(super) fn progress_key(self) -> Vec<u8> {
        [&[ROWS_PREFIX][..], &self.to_bytes(), &[1]].concat()
    }

    /// The key that a batch has while any of its tasks is in `state`.
    pub(super) fn state_key(self, state: TaskState) -> Vec<u8> {
        [&batch_state_prefix(state)[..], &self.to_bytes()].concat()
    }
}

/// The key prefix of the batches with tasks in `state`.
pub(super) fn batch_state_prefix(state: TaskState) -> [u8; 2] {
    [STATES_PREFIX, state_prefix(state)[0]]
}

/// Where a task is in its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::state) struct Place {
    pub batch: BatchId,
    pub position: u8,
}

impl Place {
    /// The value under the task's id.
    pub(super) fn encode(self) -> Vec<u8> {
        [
            &[PLACE_VERSION],
            &self.batch.to_bytes()[..],
            &[self.position],
        ]
        .concat()
    }

    /// `None` unless the task is in a batch.
    pub(super) fn read(tables: &dyn StateRead, task: &TaskId) -> Result<Option<Place>, StateError> {
        let bytes = tables.get(TASKS, &task.0)?;
        Ok(bytes.and_then(|bytes| Place::decode(&bytes)))
    }

    /// `None` for the value of a task that has its own rows.
    pub(super) fn decode(bytes: &[u8]) -> Option<Place> {
        let [PLACE_VERSION, batch @ .., position] = bytes else {
            return None;
        };
        Some(Place {
            batch: BatchId::from_bytes(batch)?,
            position: *position,
        })
    }
}

/// A spec without its cluster and its author: nonce, kind, input, parameters, deadline and priority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpecFields(
    ByteArray<16>,
    String,
    Option<Cid>,
    BTreeMap<String, String>,
    u64,
    u8,
);

impl From<TaskSpec> for SpecFields {
    fn from(spec: TaskSpec) -> Self {
        let nonce = ByteArray::new(spec.nonce);
        SpecFields(
            nonce,
            spec.kind,
            spec.input,
            spec.params,
            spec.not_after_ms,
            spec.priority,
        )
    }
}

impl SpecFields {
    pub(super) fn into_spec(self, cluster: ClusterId, author: PeerId) -> TaskSpec {
        let SpecFields(nonce, kind, input, params, not_after_ms, priority) = self;
        TaskSpec {
            cluster,
            author,
            nonce: nonce.into_array(),
            kind,
            input,
            params,
            not_after_ms,
            priority,
        }
    }
}

/// What the tasks of a batch were submitted with. It is written once.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Specs {
    pub cluster: ClusterId,
    pub author: PeerId,
    pub accepted_ms: u64,
    /// The earliest and the latest deadline of the tasks.
    pub first_deadline_ms: u64,
    pub not_after_ms: u64,
    /// When the last of the tasks was created, if they are transient.
    pub transient_since: Option<u64>,
    /// Each id with the rest of its spec, which is decoded only for the task that is read.
    tasks: Vec<(TaskId, ByteBuf)>,
}

impl Specs {
    /// An empty batch for tasks like `first`.
    pub(super) fn new(first: &TaskSpec, accepted_ms: u64) -> Self {
        Specs {
            cluster: first.cluster,
            author: first.author,
            accepted_ms,
            first_deadline_ms: first.not_after_ms,
            not_after_ms: first.not_after_ms,
            transient_since: first.created_ms(),
            tasks: Vec::new(),
        }
    }

    pub(super) fn ids(&self) -> impl ExactSizeIterator<Item = TaskId> {
        self.tasks.iter().map(|(id, _)| *id)
    }

    pub(super) fn id_at(&self, position: u8) -> Option<TaskId> {
        self.tasks.get(usize::from(position)).map(|(id, _)| *id)
    }

    pub(super) fn bytes(&self) -> usize {
        self.tasks.iter().map(|(_, spec)| spec.len()).sum()
    }

    /// Adds a task, and returns its position.
    pub(super) fn push(&mut self, id: TaskId, spec: &TaskSpec) -> u8 {
        let fields = cbor::to_vec(&SpecFields::from(spec.clone()));

        self.first_deadline_ms = self.first_deadline_ms.min(spec.not_after_ms);
        self.not_after_ms = self.not_after_ms.max(spec.not_after_ms);
        self.transient_since = self.transient_since.max(spec.created_ms());
        self.tasks.push((id, fields.into()));
        (self.tasks.len() - 1) as u8
    }

    fn spec(&self, position: u8) -> Result<(TaskId, TaskSpec), StateError> {
        let Some((id, rest)) = self.tasks.get(usize::from(position)) else {
            return Err(StateError::Damaged {
                table: TASKS,
                reason: "a task is beyond the end of its batch".into(),
            });
        };

        let fields: SpecFields = records::decode_body(TASK_STATES, rest)?;
        Ok((*id, fields.into_spec(self.cluster, self.author)))
    }
}

/// The tasks that one entry has assigned to one member, with the fence's epoch and the entry's
/// index and time.
type Assignment = (Positions, NodeId, PeerId, u16, u64, u64);
/// The tasks that one entry has completed, with its index and time.
type Completion = (Positions, u64, u64);

/// What has happened to the tasks of a batch.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Steps {
    assigned: Vec<Assignment>,
    completed: Vec<Completion>,
    results: Outputs,
    left: Positions,
}

impl Steps {
    pub(super) fn assign(
        &mut self,
        tasks: Positions,
        node: NodeId,
        worker: PeerId,
        Fence { epoch, index }: Fence,
        time_ms: u64,
    ) {
        let is_same = |other: &&mut Assignment| (other.1, other.4) == (node, index);
        match self.assigned.iter_mut().find(is_same) {
            Some((positions, ..)) => *positions |= tasks,
            None => self
                .assigned
                .push((tasks, node, worker, epoch, index, time_ms)),
        }
    }

    pub(super) fn complete(&mut self, tasks: Positions, index: u64, time_ms: u64) {
        match self.completed.last_mut().filter(|last| last.1 == index) {
            Some((positions, ..)) => *positions |= tasks,
            None => self.completed.push((tasks, index, time_ms)),
        }
    }

    /// Records the new state of a task. False if it has to leave the batch for that.
    pub(super) fn record(&mut self, position: u8, record: &TaskRecord) -> bool {
        let bit = bit(position);

        match (record.state, record.node, record.worker, record.fence) {
            (TaskState::Assigned, Some(node), Some(worker), Some(fence)) => {
                self.assign(bit, node, worker, fence, record.changed_ms);
            }
            (TaskState::Completed, ..) => {
                self.complete(bit, record.changed_index, record.changed_ms);
                if record.result.is_some() || record.result_bytes > 0 {
                    self.results
                        .insert(position, (record.result, record.result_bytes));
                }
            }
            _ => {
                self.left |= bit;
                return false;
            }
        }
        true
    }

    pub(super) fn has_result(&self, position: u8) -> bool {
        let result = self.results.get(&position);
        result.is_some_and(|(cid, _)| cid.is_some())
    }

    /// When the last task was completed.
    pub(super) fn completed_ms(&self) -> u64 {
        let times = self.completed.iter().map(|(.., time_ms)| *time_ms);
        times.max().unwrap_or(0)
    }
}

/// Both rows of a batch. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Batch {
    pub id: BatchId,
    pub specs: Arc<Specs>,
    pub steps: Arc<Steps>,
}

impl Batch {
    /// The tasks that are in the batch and in `state`.
    pub(super) fn positions_in(&self, state: TaskState) -> Positions {
        let steps = &self.steps;
        let assigned = steps.assigned.iter().fold(0, |all, step| all | step.0);
        let completed = steps.completed.iter().fold(0, |all, step| all | step.0);
        let unused = MAX_BATCH_TASKS - self.specs.ids().len();
        let all = Positions::MAX.checked_shr(unused as u32).unwrap_or(0);

        let positions = match state {
            TaskState::Pending => all & !assigned,
            TaskState::Assigned => assigned & !completed,
            TaskState::Completed => completed,
            _ => 0,
        };
        positions & !steps.left
    }

    /// The tasks whose attempt with `fence` runs on `node`.
    pub(super) fn running(&self, node: NodeId, fence: Fence) -> Positions {
        let attempt = (node, fence.epoch, fence.index);
        let mut assignments = self.steps.assigned.iter();
        let assignment = assignments.find(|step| (step.1, step.3, step.4) == attempt);
        assignment.map_or(0, |step| step.0) & self.positions_in(TaskState::Assigned)
    }

    /// The positions and ids of the tasks that are in the batch and in `state`.
    pub(super) fn tasks_in(&self, state: TaskState) -> impl Iterator<Item = (u8, TaskId)> {
        let positions = self.positions_in(state);
        (0..)
            .zip(self.specs.ids())
            .filter(move |(position, _)| positions & bit(*position) != 0)
    }

    pub(super) fn has_results(&self) -> bool {
        self.steps.results.values().any(|(cid, _)| cid.is_some())
    }

    /// Whether every task has completed or left.
    pub(super) fn has_ended(&self) -> bool {
        self.positions_in(TaskState::Pending) | self.positions_in(TaskState::Assigned) == 0
    }

    /// A task's row; `None` if it has left.
    pub(super) fn row(&self, position: u8) -> Result<Option<TaskRow>, StateError> {
        let (id, spec) = self.specs.spec(position)?;
        let bit = bit(position);
        if self.steps.left & bit != 0 {
            return Ok(None);
        }

        let mut record = TaskRecord::pending(id, spec, self.id.index, self.specs.accepted_ms);
        let mut last_report = None;

        let assignment = self.steps.assigned.iter().find(|step| step.0 & bit != 0);
        if let Some(&(_, node, worker, epoch, index, time_ms)) = assignment {
            let fence = Fence { epoch, index };
            record.state = TaskState::Assigned;
            record.attempts = 1;
            record.fence = Some(fence);
            record.node = Some(node);
            record.worker = Some(worker);
            record.changed_index = index;
            record.changed_ms = time_ms;

            let completion = self.steps.completed.iter().find(|step| step.0 & bit != 0);
            if let Some(&(_, index, time_ms)) = completion {
                let result = self.steps.results.get(&position).copied();
                let (result, bytes) = result.unwrap_or_default();
                record.state = TaskState::Completed;
                record.result = result;
                record.result_bytes = bytes;
                record.changed_index = index;
                record.changed_ms = time_ms;
                last_report = Some((
                    fence,
                    digest(
                        node,
                        &Outcome::Success {
                            result,
                            bytes,
                            value: None,
                        },
                    ),
                ));
            }
        }

        let place = Place {
            batch: self.id,
            position,
        };
        Ok(Some(TaskRow {
            record,
            tried: Vec::new(),
            last_report,
            failures: Vec::new(),
            is_split: true,
            place: Some(place),
        }))
    }
}
