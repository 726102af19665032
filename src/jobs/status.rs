//! Sans-IO: what users see of jobs, their stages and their tasks.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::spec::Plan;
use crate::registry::Version;

/// The state of a job, a stage or a task. A failed task is `split` when two smaller ones replace
/// it, `retried` when one does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum JobState {
    #[default]
    Pending,
    Running,
    Completed,
    Failed,
    Cancelled,
    Split,
    Retried,
}

impl JobState {
    pub const NAMES: &[&str] = &[
        "pending",
        "running",
        "completed",
        "failed",
        "cancelled",
        "split",
        "retried",
    ];
    pub const OF_JOBS: &[&str] = Self::NAMES.split_at(JobState::Split as usize).0;

    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    pub fn has_ended(self) -> bool {
        !matches!(self, JobState::Pending | JobState::Running)
    }
}

/// The outcome of a job.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct JobOutput {
    /// CID of the folder with the results
    pub cid: String,
    /// Number of entries
    pub entries: usize,
    /// Number of tasks
    pub tasks: usize,
    /// The tasks that did not complete
    pub failed: Vec<FailedTask>,
    /// Number of entries whose results were reused
    #[serde(default)]
    pub reused: usize,
    /// What may be unexpected about the results
    #[serde(default)]
    pub notes: Vec<String>,
    /// The version that it has pushed, as `dataset:NAME@3`
    pub pushed: Option<String>,
    /// Its stages
    #[serde(default)]
    pub(crate) stages: Vec<JobStage>,
}

impl JobOutput {
    pub(super) fn set_pushed(&mut self, version: Option<Version>) {
        if let Some(Version {
            reference,
            warnings,
            ..
        }) = version
        {
            self.pushed = Some(reference);
            self.notes.extend(warnings);
        }
    }
}

/// A task of a job that did not complete.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FailedTask {
    /// Task ID; null if it was not accepted
    pub id: Option<String>,
    /// Why it failed
    pub error: String,
    /// Names of its entries
    pub entries: Vec<String>,
}

/// How far a stage of a job is.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct JobStage {
    /// Name of the stage
    pub name: String,
    /// Its kind of task
    pub kind: String,
    /// `pending`, `running`, `completed`, `failed` or `cancelled`
    pub state: JobState,
    /// CID of its input, once it runs
    pub over: Option<String>,
    /// CID of its results, once it has ended
    pub cid: Option<String>,
    /// Number of entries
    pub entries: usize,
    /// Number of tasks, reused ones included
    pub tasks: usize,
    /// Tasks that have ended
    pub ended: usize,
    /// Tasks that have failed
    pub failed: usize,
    /// Entries whose results were reused
    pub reused: usize,
    /// Outputs that were merged with an equal one of the same name
    pub merged: usize,
    /// Tasks that completed without an output
    pub empty: usize,
    /// Estimated seconds until its end
    pub seconds_left: Option<u64>,
    /// Why one of its tasks waits, if none has ended for some seconds
    pub waiting: Option<String>,
}

impl JobStage {
    pub(super) fn pending(plan: &Plan) -> Self {
        JobStage {
            name: plan.name.clone(),
            kind: plan.kind.clone(),
            ..JobStage::default()
        }
    }
}

/// A detached job.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct JobStatus {
    /// Job ID
    pub id: String,
    /// Its name
    pub name: String,
    /// `pending` while its input is copied, `running`, `completed`, `failed` or `cancelled`
    pub state: JobState,
    /// Peer ID of the node that submitted it
    pub author: String,
    /// CID of its input
    pub over: String,
    /// CID of the folder with the results; of a failed job, those so far
    pub cid: Option<String>,
    /// The version that it has pushed, as `dataset:NAME@3`
    pub pushed: Option<String>,
    /// Why it failed
    pub error: Option<String>,
    /// When it was submitted, in milliseconds since 1970
    pub created_ms: u64,
    /// When it ended, in milliseconds since 1970
    pub ended_ms: Option<u64>,
    /// When it is removed with its input and results, in milliseconds since 1970; null until it
    /// ends, or if it never is
    pub expires_ms: Option<u64>,
    /// Number of entries of the stages that have begun
    pub entries: usize,
    /// Number of their tasks
    pub tasks: usize,
    /// Tasks that have ended
    pub ended: usize,
    /// Entries whose results were reused
    pub reused: usize,
    /// Estimated seconds until the running stages end
    pub seconds_left: Option<u64>,
    /// What it waits for, if that takes long
    pub waiting: Option<String>,
    /// What may be unexpected about the results
    pub notes: Vec<String>,
    /// Its stages
    pub stages: Vec<JobStage>,
    /// The first of the tasks that did not complete
    pub failed: Vec<FailedTask>,
}

impl JobStatus {
    /// Sets the stages and their sums.
    pub(super) fn set_stages(&mut self, stages: Vec<JobStage>) {
        let sum = |of: fn(&JobStage) -> usize| stages.iter().map(of).sum::<usize>();
        (self.entries, self.tasks) = (sum(|stage| stage.entries), sum(|stage| stage.tasks));
        (self.ended, self.reused) = (sum(|stage| stage.ended), sum(|stage| stage.reused));
        self.seconds_left = stages.iter().filter_map(|stage| stage.seconds_left).max();
        self.waiting = stages.iter().find_map(|stage| stage.waiting.clone());
        self.stages = stages;
    }

    /// Ends the job with its running stages.
    pub(super) fn end(&mut self, state: JobState, mut stages: Vec<JobStage>, now_ms: u64) {
        for stage in stages
            .iter_mut()
            .filter(|stage| stage.state == JobState::Running)
        {
            (stage.state, stage.seconds_left, stage.waiting) = (state, None, None);
        }
        (self.state, self.ended_ms) = (state, Some(now_ms));
        self.set_stages(stages);
    }
}

/// A job that was removed.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct RemovedJob {
    /// Job ID
    pub id: String,
}

/// A page of the detached jobs.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct JobList {
    /// The jobs, the newest first
    pub jobs: Vec<JobStatus>,
    /// `after` for the next page; null on the last
    pub next: Option<String>,
}

/// A task of a detached job.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct JobTask {
    /// Task ID
    pub id: String,
    /// Name of its stage
    pub stage: String,
    /// Its state
    pub state: JobState,
    /// Peer ID of the member that runs or ran it
    pub worker: Option<String>,
    /// When that member got it, in milliseconds since 1970; null if the leader has not seen that
    pub started_ms: Option<u64>,
    /// When it ended, in milliseconds since 1970
    pub ended_ms: Option<u64>,
    /// Number of its entries
    pub entries: usize,
    /// Name of the first
    pub first: String,
    /// Why it failed
    pub error: Option<String>,
}

/// A page of a job's tasks.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct JobTasks {
    /// The tasks, in the order of their submission
    pub tasks: Vec<JobTask>,
    /// `after` for the next page; null on the last
    pub next: Option<u64>,
}

/// The start of a text, of at most `bytes`.
pub(super) fn shortened(text: &str, bytes: usize) -> String {
    text[..text.floor_char_boundary(bytes)].to_owned()
}
