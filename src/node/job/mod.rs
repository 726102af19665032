//! Jobs: runs a kind of task over the entries of a folder or the lines of a list, and merges the results.
//!
//! The cluster knows only the tasks; the job lives in the node that runs it. [`chunks`] divides the input, [`stage`] runs
//! the tasks of one kind, [`results`] merges their outputs. Start with [`Node::run_job`].

mod chunks;
mod results;
mod stage;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, num::NonZeroUsize, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{Node, NodeError};
use crate::{
    base::{Cid, HasKind, Kind},
    cluster::ClusterError,
    content::{ContentError, EntryKind},
    dag::{DagPath, read::DirEntry},
    names::ContentPath,
    store::PinKind,
};

/// The description of a job.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Job {
    /// The kind of task.
    pub kind: String,
    /// CID of a folder or a list, or a path to one.
    pub over: String,
    /// Further entries of every task's input: CIDs or paths by their names.
    pub with: BTreeMap<String, String>,
    /// Entries for each task; by default as many as make 100 tasks, and fewer where they are large.
    pub chunk: Option<NonZeroUsize>,
    /// Most tasks at a time; 0 runs them on this node alone. By default 256, and more while tasks are short.
    pub parallel: Option<usize>,
    /// The kinds of later stages, each of which runs over the results of the one before.
    pub then: Vec<String>,
    /// Parameters of every task.
    pub params: BTreeMap<String, String>,
    /// Priority of every task.
    pub priority: u8,
}

impl Job {
    /// A job of one stage.
    pub fn new(kind: impl Into<String>, over: impl ToString) -> Self {
        Job { kind: kind.into(), over: over.to_string(), ..Job::default() }
    }
}

/// How far the current stage is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct JobProgress {
    /// Its number, from 1.
    pub stage: usize,
    /// CID of its input; after the first stage, the results of the one before.
    pub over: String,
    /// Its tasks.
    pub tasks: usize,
    /// Those that have ended.
    pub ended: usize,
    /// Estimated seconds until its end; `None` before a task has ended.
    pub seconds_left: Option<u64>,
    /// Why one of its tasks waits, if none has ended for some seconds.
    pub waiting: Option<String>,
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

/// Why a job as a whole failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JobError {
    /// Its input or a result cannot be used.
    #[error("{0}")]
    Invalid(String),
    /// Content cannot be read or written.
    #[error(transparent)]
    Content(#[from] ContentError),
    /// The node has no network, or the cluster accepts none of its tasks.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// A stage after the first cannot run.
    #[error("{error}; the results of the stage before are pinned, and '--over {before}' continues with them")]
    Stage {
        /// The folder with the results of the stage before.
        before: Box<Cid>,
        /// Why this one cannot run.
        error: Box<JobError>,
    },
}

impl From<ClusterError> for JobError {
    fn from(error: ClusterError) -> Self {
        JobError::Node(error.into())
    }
}

impl HasKind for JobError {
    fn kind(&self) -> Kind {
        match self {
            JobError::Invalid(_) => Kind::Invalid,
            JobError::Content(error) => error.kind(),
            JobError::Node(error) => error.kind(),
            JobError::Stage { error, .. } => error.kind(),
        }
    }
}

/// The jobs of a node.
#[derive(Default)]
pub(super) struct RunningJobs {
    stopping: CancellationToken,
    /// Counts the stages that have tasks to cancel.
    stages: TaskTracker,
}

impl RunningJobs {
    /// Time limit for cancelling the tasks.
    const STOP_LIMIT: Duration = Duration::from_secs(2);

    /// Cancels the jobs' tasks while the cluster can still be reached: only this node would fetch their results.
    pub async fn stop(&self) {
        self.stopping.cancel();
        self.stages.close();
        if tokio::time::timeout(Self::STOP_LIMIT, self.stages.wait()).await.is_err() {
            tracing::warn!("some tasks of this node's jobs may continue; 'ipfs-kit task list' shows them");
        }
    }
}

impl Node {
    /// Runs a job and pins the folder with its results. Failed tasks are listed in the output, and no stage follows
    /// theirs. Dropping the future, or stopping the node, cancels its tasks.
    ///
    /// # Errors
    /// See [`JobError`].
    pub async fn run_job(&self, job: &Job, progress: &watch::Sender<JobProgress>) -> Result<JobOutput, JobError> {
        let ended = self.inner.jobs.stopping.run_until_cancelled(self.run_stages(job, progress)).await;
        ended.unwrap_or(Err(ClusterError::Stopped.into()))
    }

    async fn run_stages(&self, job: &Job, progress: &watch::Sender<JobProgress>) -> Result<JobOutput, JobError> {
        let cluster = &self.online()?.cluster;
        if job.parallel != Some(0) {
            cluster.check_member()?;
        }
        if let (Some(0), Some(runner)) = (job.parallel, &self.inner.runner) {
            let unknown = std::iter::once(&job.kind).chain(&job.then).find_map(|kind| runner.check_kind(kind).err());
            if let Some(error) = unknown {
                return Err(JobError::Invalid(error.to_string()));
            }
        }
        // Keeps the inputs of tasks and their results from garbage collection.
        let _adding = self.repo().blocks().adding();
        let mut over = self.resolve_text(&job.over).await?;
        let mut shared = Vec::new();
        for (name, path) in &job.with {
            shared.push(self.link(name, self.resolve_text(path).await?).await?.0);
        }
        let mut roots = Vec::new();
        for cid in shared.iter().map(|entry| entry.cid).chain([over]).collect::<Vec<_>>() {
            roots.push(self.repo().pins().under_way(&cid));
            self.content().protect(cid).await?;
        }
        let mut output = JobOutput::default();
        for (number, kind) in std::iter::once(&job.kind).chain(&job.then).enumerate() {
            let stage = async {
                let chunks = chunks::divide(self, over, job).await?;
                output.entries += chunks.iter().map(chunks::Chunk::len).sum::<usize>();
                output.tasks += chunks.len();
                progress.send_replace(JobProgress { stage: number + 1, over: over.to_string(), ..Default::default() });
                stage::Stage::new(self, job, kind, &shared).run(&chunks, progress).await
            };
            (over, output.failed) = match stage.await {
                // The stage before may have taken hours.
                Err(error) if number > 0 => {
                    self.content().pin(&over, PinKind::Recursive, None).await?;
                    return Err(JobError::Stage { before: Box::new(over), error: Box::new(error) });
                }
                ended => ended?,
            };
            if !output.failed.is_empty() {
                break;
            }
        }
        self.content().pin(&over, PinKind::Recursive, None).await?;
        Ok(JobOutput { cid: over.to_string(), ..output })
    }

    async fn resolve_text(&self, path: &str) -> Result<Cid, JobError> {
        let path = match ContentPath::is_named(path) {
            true => self.names().resolve_path(path).await.map_err(|error| JobError::Invalid(error.to_string()))?,
            false => DagPath::parse(path).map_err(ContentError::from)?,
        };
        Ok(self.content().resolve(&path).await?)
    }

    /// A directory's entry for `cid`, and whether that is a directory itself.
    async fn link(&self, name: &str, cid: Cid) -> Result<(DirEntry, bool), ContentError> {
        let stat = self.content().node_stat(&cid.into()).await?;
        let tsize = stat.cumulative_size.unwrap_or(stat.block_size);
        Ok((DirEntry { name: name.into(), cid, tsize }, stat.kind == EntryKind::Directory))
    }
}
