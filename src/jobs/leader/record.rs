//! Sans-IO: the rows that the Raft log stores for a job. Fields with a default are missing from the
//! rows of earlier releases.

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, PeerId};
use ipfs_kit_cluster::state::rows::{Table, Write};
use ipfs_kit_member::job_leader::{JobRow, JobRows};

use crate::{
    Job, JobStatus,
    quota::{Account, Usage},
    to_json,
};

/// The part of a job that never changes.
#[derive(Serialize, Deserialize)]
pub(super) struct Spec {
    pub job: Job,
    pub author: PeerId,
    /// Whether each stage reuses results. Fixed at submission, because the chunks depend on it.
    pub reuse: Vec<Option<bool>>,
    #[serde(default)]
    pub terms: Terms,
}

/// The retention and quota terms of a job. The default is the behaviour of earlier releases: no
/// expiry and no quota.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Terms {
    /// Whether `jobs.retention` applies.
    pub expires: bool,
    /// The name of the submitting token, if the token may not pin.
    pub token: Option<String>,
    pub account: Option<Account>,
}

/// The table of job specs, by job ID.
pub(crate) struct Specs;

impl Table for Specs {
    const NAME: &str = "job-specs";
    /// A [`Spec`] in JSON.
    type Row = String;
}

/// The records of ended jobs. They leave [`JobRows`], because each event about a job reads that
/// whole table.
pub(super) struct Archive;

impl Table for Archive {
    const NAME: &str = "job-archive";
    type Row = JobRow;
}

/// The part of a job that changes.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Record {
    pub status: JobStatus,
    /// When the job was submitted or last retried. Identifies the current round.
    pub round_ms: u64,
    /// Whether members have copied the job's input.
    pub has_input: bool,
    /// The number of the last checkpoint, which decides its slot, and its root.
    pub checkpoint: Option<(u64, Cid)>,
    /// Set by `job retry --from-scratch`: the next coordinator discards the checkpoint.
    #[serde(default)]
    pub from_scratch: bool,
    #[serde(default)]
    pub usage: Usage<u64>,
    /// The positions of the inputs that another owner had already pinned. They count towards no
    /// quota, and are released when the job ends.
    #[serde(default)]
    pub borrowed: Vec<usize>,
    #[serde(default)]
    pub is_archived: bool,
    /// Users no longer see the job. Its rows stay until its tasks and holds are gone.
    #[serde(default)]
    pub is_removed: bool,
}

impl Record {
    /// The writes that put the record into its table and delete it from the other one.
    pub(super) fn writes(&self) -> Vec<Write> {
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

    /// Whether the round that began at `round_ms` is still in progress.
    pub(crate) fn is_in_round(&self, round_ms: u64) -> bool {
        self.round_ms == round_ms && !self.status.state.has_ended()
    }

    pub(crate) fn is_removed_or_expired(&self, now_ms: u64) -> bool {
        self.is_removed
            || self
                .status
                .expires_ms
                .is_some_and(|expires_ms| expires_ms <= now_ms)
    }
}
