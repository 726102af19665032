//! Sans-IO: the status of jobs, stages and tasks, as reported to users.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_datasets::Version;

use super::{Error, spec::Plan};

// The maximum page sizes.
pub(super) const PAGE_JOBS: usize = 100;
pub(super) const PAGE_TASKS: usize = 1_000;
/// The maximum number of failed tasks in a job's status.
const MAX_FAILED: usize = 20;
/// The maximum number of entry names listed for a failed task.
const MAX_NAMES: usize = 10;
/// The maximum length of a name or an error in a job's status.
const MAX_TEXT_BYTES: usize = 500;

/// The state of a job, a stage or a task. A failed task is `split` when two smaller ones replace
/// it, `retried` when one does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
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
    /// The names of the states that a whole job can have.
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
    /// Job ID
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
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
    /// Warnings about the results
    #[serde(default)]
    pub notes: Vec<String>,
    /// The pushed version, such as `dataset:NAME@3`
    pub pushed: Option<String>,
    /// Stages of the job
    #[serde(default)]
    pub stages: Vec<JobStage>,
}

impl JobOutput {
    /// The failed tasks that have a log or a command.
    pub(super) fn explained(&self) -> Vec<FailedTask> {
        let is_explained = |task: &&FailedTask| task.log.is_some() || task.repeat.is_some();
        let explained = self.failed.iter().filter(is_explained);
        explained.map(FailedTask::truncated).collect()
    }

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
    /// Why the task failed
    pub error: String,
    /// Names of the task's entries
    pub entries: Vec<String>,
    /// Name of the task's stage
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stage: Option<String>,
    /// The end of the task's log, as plain text; only for the first failed task of a stage, and not
    /// in a list of jobs
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<String>,
    /// A shell command that runs this input again on one machine; only for the same task, and not
    /// in a list of jobs
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeat: Option<String>,
}

impl FailedTask {
    /// Shortens the task's names and error for a job's status.
    fn truncated(&self) -> FailedTask {
        let entries = self.entries.iter().take(MAX_NAMES);
        FailedTask {
            id: self.id.clone(),
            error: shortened(&self.error, MAX_TEXT_BYTES),
            entries: Vec::from_iter(entries.map(|name| shortened(name, MAX_TEXT_BYTES))),
            stage: self.stage.clone(),
            log: self.log.clone(),
            repeat: self.repeat.clone(),
        }
    }

    /// Removes the log and the command, which show the job's input.
    pub fn remove_explanation(&mut self) {
        self.log = None;
        self.repeat = None;
    }
}

/// The progress of a stage of a job.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct JobStage {
    /// Name of the stage
    pub name: String,
    /// Task kind
    pub kind: String,
    /// Name of the stage's script
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub script: Option<String>,
    /// `pending`, `running`, `completed`, `failed` or `cancelled`
    pub state: JobState,
    /// CID of the input, once the stage has started
    pub over: Option<String>,
    /// CID of the results, once the stage has ended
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
    /// Equal outputs of one name that counted as one; 0 unless a release up to 0.3.0 ran the stage
    pub merged: usize,
    /// Tasks that completed without an output
    pub empty: usize,
    /// Estimated seconds until the stage ends
    pub seconds_left: Option<u64>,
    /// Why a task is waiting, if no task has ended for several seconds
    pub waiting: Option<String>,
}

impl JobStage {
    pub(super) fn pending(plan: &Plan) -> Self {
        JobStage {
            name: plan.name.clone(),
            kind: plan.kind.clone(),
            script: plan.script.clone(),
            ..JobStage::default()
        }
    }
}

/// A detached job, or a foreground job of this node.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct JobStatus {
    /// Job ID
    pub id: String,
    /// Name of the job
    pub name: String,
    /// Whether the job runs or ran in the foreground
    #[serde(default)]
    pub foreground: bool,
    /// `pending` while its input is copied, `running`, `completed`, `failed` or `cancelled`
    pub state: JobState,
    /// Peer ID of the node that submitted the job
    pub author: String,
    /// Name of the API token that submitted a detached job, if that token lacks the scope `write`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// CID of the input
    pub over: String,
    /// The entry that `--only` has selected, if any
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only: Option<String>,
    /// CID of the folder with the results, which are partial if the job failed
    pub cid: Option<String>,
    /// The dataset or model that the result is to be pushed to
    pub push: Option<String>,
    /// The pushed version, such as `dataset:NAME@3`
    pub pushed: Option<String>,
    /// Why the job failed
    pub error: Option<String>,
    /// Submission time, in milliseconds since 1970
    pub created_ms: u64,
    /// End time, in milliseconds since 1970
    pub ended_ms: Option<u64>,
    /// When the job is removed with its input and results, in milliseconds since 1970; null until
    /// it ends, or if it never expires
    pub expires_ms: Option<u64>,
    /// Number of entries in the stages that have started
    pub entries: usize,
    /// Number of tasks in the stages that have started
    pub tasks: usize,
    /// Tasks that have ended
    pub ended: usize,
    /// Entries whose results were reused
    pub reused: usize,
    /// Estimated seconds until the running stages end
    pub seconds_left: Option<u64>,
    /// Why the job is waiting, if the wait is long
    pub waiting: Option<String>,
    /// Warnings about the results
    pub notes: Vec<String>,
    /// Stages of the job
    pub stages: Vec<JobStage>,
    /// The first few tasks that did not complete
    pub failed: Vec<FailedTask>,
}

impl JobStatus {
    /// Sets the stages and their sums.
    pub(super) fn set_stages(&mut self, stages: Vec<JobStage>) {
        let sum = |of: fn(&JobStage) -> usize| stages.iter().map(of).sum::<usize>();
        self.entries = sum(|stage| stage.entries);
        self.tasks = sum(|stage| stage.tasks);
        self.ended = sum(|stage| stage.ended);
        self.reused = sum(|stage| stage.reused);

        self.seconds_left = stages.iter().filter_map(|stage| stage.seconds_left).max();
        self.waiting = stages.iter().find_map(|stage| stage.waiting.clone());
        self.stages = stages;
    }

    /// The status as a list shows it.
    pub(super) fn summary(mut self) -> Self {
        self.failed.truncate(1);
        self.failed
            .iter_mut()
            .for_each(FailedTask::remove_explanation);
        self
    }

    /// Ends the job as completed or failed.
    pub(super) fn set_outcome(
        &mut self,
        outcome: &Result<JobOutput, Error>,
        stages: Vec<JobStage>,
        now_ms: u64,
    ) {
        self.cid = stages.iter().rev().find_map(|stage| stage.cid.clone());
        self.error = match outcome {
            Ok(output) => {
                let JobOutput { failed, tasks, .. } = output;
                self.pushed.clone_from(&output.pushed);
                self.notes.clone_from(&output.notes);
                self.failed =
                    Vec::from_iter(failed.iter().take(MAX_FAILED).map(FailedTask::truncated));
                (!failed.is_empty())
                    .then(|| format!("{} of {tasks} tasks did not complete", failed.len()))
            }
            Err(error) => Some(shortened(&error.to_string(), MAX_TEXT_BYTES)),
        };

        let state = if self.error.is_some() {
            JobState::Failed
        } else {
            JobState::Completed
        };
        self.end(state, stages, now_ms);
    }

    /// Moves the job and its running stages to the final `state`.
    pub(super) fn end(&mut self, state: JobState, mut stages: Vec<JobStage>, now_ms: u64) {
        for stage in stages
            .iter_mut()
            .filter(|stage| stage.state == JobState::Running)
        {
            stage.state = state;
            stage.seconds_left = None;
            stage.waiting = None;
        }

        self.state = state;
        self.ended_ms = Some(now_ms);
        self.set_stages(stages);
    }
}

/// A job that was removed.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RemovedJob {
    /// Job ID
    pub id: String,
    /// Whether the job ran in the foreground; its result then stays pinned until that pin expires
    #[serde(default)]
    pub foreground: bool,
}

/// A page of jobs.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct JobList {
    /// The jobs, the newest first
    pub jobs: Vec<JobStatus>,
    /// `after` for the next page; null on the last
    pub next: Option<String>,
}

/// A task of a job.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct JobTask {
    /// Task ID
    pub id: String,
    /// Name of the task's stage
    pub stage: String,
    /// State of the task
    pub state: JobState,
    /// Peer ID of the member that runs or ran the task
    pub worker: Option<String>,
    /// When the worker received the task, in milliseconds since 1970; null if the leader did not
    /// observe it
    pub started_ms: Option<u64>,
    /// End time, in milliseconds since 1970
    pub ended_ms: Option<u64>,
    /// Number of entries
    pub entries: usize,
    /// Name of the first entry
    pub first: String,
    /// Why the task failed
    pub error: Option<String>,
}

impl JobTask {
    pub(super) fn end(&mut self, state: JobState, error: Option<String>, now_ms: u64) {
        self.state = state;
        self.error = error;
        self.ended_ms = Some(now_ms);
    }
}

/// A page of a job's tasks.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobTasks {
    /// The tasks, in the order of their submission
    pub tasks: Vec<JobTask>,
    /// `after` for the next page; null on the last
    pub next: Option<u64>,
}

/// Truncates `text` to at most `bytes`, at a character boundary.
pub(super) fn shortened(text: &str, bytes: usize) -> String {
    text[..text.floor_char_boundary(bytes)].to_owned()
}
