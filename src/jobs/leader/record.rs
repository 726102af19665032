//! Sans-IO: what the log stores of a job. Rows of earlier releases lack the fields that have
//! defaults.

use serde::{Deserialize, Serialize};

use crate::{
    base::{Cid, PeerId},
    cluster::{
        job_leader::{JobRow, JobRows},
        state::rows::{Table, Write},
    },
    jobs::{
        Job, JobStatus,
        quota::{Account, Usage},
        to_json,
    },
};

/// The part of a job that never changes.
#[derive(Serialize, Deserialize)]
pub struct Spec {
    pub job: Job,
    pub author: PeerId,
    /// For each stage; its chunks depend on it.
    pub reuse: Vec<Option<bool>>,
    #[serde(default)]
    pub terms: Terms,
}

/// For whom the cluster keeps a job. The default is what earlier releases promised: no expiry and
/// no quota.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Terms {
    /// Whether `jobs.retention` applies.
    pub expires: bool,
    /// The name of the submitting token, if that may not pin.
    pub token: Option<String>,
    pub account: Option<Account>,
}

pub struct Specs;

impl Table for Specs {
    const NAME: &str = "job-specs";
    /// A [`Spec`] in JSON.
    type Row = String;
}

/// The records of ended jobs. They leave [`JobRows`], because each event about a job reads that
/// whole table.
pub struct Archive;

impl Table for Archive {
    const NAME: &str = "job-archive";
    type Row = JobRow;
}

/// The part of a job that changes.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Record {
    pub status: JobStatus,
    /// When it was submitted or last retried.
    pub round_ms: u64,
    /// Whether members have copied its input.
    pub has_input: bool,
    /// The number of the last checkpoint, which decides its slot, and its root.
    pub checkpoint: Option<(u64, Cid)>,
    /// A user has given up the checkpoint, and the next coordinator discards it.
    #[serde(default)]
    pub from_scratch: bool,
    #[serde(default)]
    pub usage: Usage<u64>,
    /// The positions of the inputs that others had pinned. They count for no quota, and are
    /// released at the job's end.
    #[serde(default)]
    pub borrowed: Vec<usize>,
    #[serde(default)]
    pub is_archived: bool,
    /// Users no longer see the job. Its rows stay until its tasks and holds are gone.
    #[serde(default)]
    pub is_removed: bool,
}

impl Record {
    pub fn writes(&self) -> Vec<Write> {
        let JobStatus { id, state, cid, .. } = &self.status;
        let row = JobRow {
            state: state.name().into(),
            cid: cid.clone(),
            record: to_json(self),
        };

        vec![
            JobRows::write(id, (!self.is_archived).then_some(&row)),
            Archive::write(id, self.is_archived.then_some(&row)),
        ]
    }

    pub fn is_in_round(&self, round_ms: u64) -> bool {
        self.round_ms == round_ms && !self.status.state.has_ended()
    }

    /// Whether the job was removed or has expired.
    pub fn is_gone(&self, now_ms: u64) -> bool {
        self.is_removed
            || self
                .status
                .expires_ms
                .is_some_and(|expires_ms| expires_ms <= now_ms)
    }
}
