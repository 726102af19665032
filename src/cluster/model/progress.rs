//! Sans-IO: the part of a task's record that changes. It is stored and sent without the spec.

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, NodeId, PeerId};

use super::{Fence, TaskId, TaskRecord, TaskSpec, TaskState, TaskValue};

/// A log index and the time of its entry.
type LogPosition = (u64, u64);
/// The fields `attempts`, `fence`, `node`, `worker` and `not_before_ms`.
type Attempt = (u32, Option<(u16, u64)>, Option<NodeId>, Option<PeerId>, u64);
/// The fields `result`, `result_bytes` and `error`.
type Ending = (Option<Cid>, u64, Option<String>);

/// A [`TaskRecord`] without id and spec. It is encoded as arrays, since the names would be most of
/// its bytes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Progress(
    TaskState,
    LogPosition,
    LogPosition,
    Attempt,
    Ending,
    #[serde(default, skip_serializing_if = "Option::is_none")] Option<TaskValue>,
);

impl TaskRecord {
    /// The record of a task that the log entry at `index` has just accepted.
    pub fn pending(id: TaskId, spec: TaskSpec, index: u64, time_ms: u64) -> Self {
        let accepted = (index, time_ms);
        let attempt = (0, None, None, None, 0);
        Progress(
            TaskState::Pending,
            accepted,
            accepted,
            attempt,
            (None, 0, None),
            None,
        )
        .into_record(id, spec)
    }
}

impl Progress {
    pub fn of(record: &TaskRecord) -> Self {
        let fence = record.fence.map(|fence| (fence.epoch, fence.index));
        Progress(
            record.state,
            (record.accepted_index, record.accepted_ms),
            (record.changed_index, record.changed_ms),
            (
                record.attempts,
                fence,
                record.node,
                record.worker,
                record.not_before_ms,
            ),
            (record.result, record.result_bytes, record.error.clone()),
            record.value.clone(),
        )
    }

    pub fn into_record(self, id: TaskId, spec: TaskSpec) -> TaskRecord {
        let Progress(
            state,
            (accepted_index, accepted_ms),
            (changed_index, changed_ms),
            attempt,
            ending,
            value,
        ) = self;
        let (attempts, fence, node, worker, not_before_ms) = attempt;
        let (result, result_bytes, error) = ending;

        TaskRecord {
            id,
            spec,
            state,
            accepted_index,
            accepted_ms,
            attempts,
            fence: fence.map(|(epoch, index)| Fence { epoch, index }),
            node,
            worker,
            not_before_ms,
            result,
            result_bytes,
            value,
            error,
            changed_index,
            changed_ms,
        }
    }
}
