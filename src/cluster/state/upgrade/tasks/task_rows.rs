//! Sans-IO: the layout of a task in the table [`TASKS`].
//!
//! From [`SPEC_ROW_LEVEL`](crate::state::upgrade::SPEC_ROW_LEVEL) on, a new task has two rows: its progress
//! under its id, and its spec, which is written once, under the next key. An older task keeps its
//! single row until it is deleted.

use serde::{Deserialize, Serialize};
use serde_bytes::{ByteArray, Bytes};

use ipfs_kit_base::{NodeId, cbor};

use super::batch_rows::Place;
use crate::model::{Fence, TaskId, TaskRecord, TaskSpec, progress::Progress, task::FailedAttempt};
use crate::state::{
    error::StateError,
    records::{self, TASKS},
    view::StateRead,
};

/// The format version of a row without the spec.
const SPLIT_VERSION: u8 = 2;

/// A task record with internal fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::state) struct TaskRow {
    pub record: TaskRecord,
    /// Nodes whose attempts failed or expired, oldest first.
    pub tried: Vec<NodeId>,
    /// The last reported outcome as its fence and the start of its hash, so that a repeated report
    /// is harmless.
    #[serde(rename = "told")]
    pub last_report: Option<(Fence, [u8; 8])>,
    /// The failed attempts, oldest first; empty below
    /// [`FAILURES_LEVEL`](crate::state::upgrade::FAILURES_LEVEL).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<FailedAttempt>,
    /// Whether the spec has a row of its own.
    #[serde(skip)]
    pub is_split: bool,
    /// Set while the task is in a [batch](super::batch_rows).
    #[serde(skip)]
    pub place: Option<Place>,
}

/// [`TaskRow::last_report`] as it is stored: epoch, index and digest.
type Report = (u16, u64, ByteArray<8>);

pub(super) fn spec_key(id: &TaskId) -> Vec<u8> {
    [&id.0[..], &[0]].concat()
}

pub(super) fn encode_spec(spec: &TaskSpec) -> Vec<u8> {
    let TaskSpec {
        cluster,
        author,
        nonce,
        kind,
        input,
        params,
        not_after_ms,
        priority,
    } = spec;
    records::encode(&(
        cluster,
        author,
        Bytes::new(nonce),
        kind,
        input,
        params,
        not_after_ms,
        priority,
    ))
}

fn decode_spec(bytes: &[u8]) -> Result<TaskSpec, StateError> {
    let (cluster, author, nonce, kind, input, params, not_after_ms, priority) =
        records::decode(TASKS, bytes)?;
    let nonce = ByteArray::into_array(nonce);
    Ok(TaskSpec {
        cluster,
        author,
        nonce,
        kind,
        input,
        params,
        not_after_ms,
        priority,
    })
}

/// The value under a task's id.
pub(super) fn encode(row: &TaskRow) -> Vec<u8> {
    if !row.is_split {
        return records::encode(row);
    }

    let report: Option<Report> = row
        .last_report
        .map(|(fence, digest)| (fence.epoch, fence.index, ByteArray::new(digest)));
    let body = cbor::to_vec(&(Progress::of(&row.record), &row.tried, report, &row.failures));
    [&[SPLIT_VERSION], &body[..]].concat()
}

/// Decodes the value under a task's id; `None` if the task was deleted after the value was read.
pub(super) fn decode(
    tables: &dyn StateRead,
    id: &TaskId,
    bytes: &[u8],
) -> Result<Option<TaskRow>, StateError> {
    let Some((&SPLIT_VERSION, body)) = bytes.split_first() else {
        return records::decode(TASKS, bytes).map(Some);
    };
    let (progress, tried, report, failures): (Progress, _, Option<Report>, _) =
        records::decode_body(TASKS, body)?;

    let spec = match tables.get(TASKS, &spec_key(id))? {
        Some(spec) => decode_spec(&spec)?,
        None if tables.get(TASKS, &id.0)?.is_none() => return Ok(None),
        None => {
            return Err(StateError::Damaged {
                table: TASKS,
                reason: format!("task {id} has no spec"),
            });
        }
    };

    let last_report =
        report.map(|(epoch, index, digest)| (Fence { epoch, index }, digest.into_array()));
    Ok(Some(TaskRow {
        record: progress.into_record(*id, spec),
        tried,
        last_report,
        failures,
        is_split: true,
        place: None,
    }))
}
