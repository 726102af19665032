//! Jobs: runs kinds of tasks over the entries of a folder or the lines of a list, in stages, and
//! merges the results.
//!
//! A foreground job lives in the node that runs it, and in its `history`; a detached one in the
//! cluster's log, and the `leader` runs it.
//!
//! Both use `run`, in which `input` and `chunks` divide a stage's input, `stage`
//! runs its tasks or takes their results from `reuse`, and `results` merges them. Invariant: the
//! result does not depend on where or in which order tasks run, nor on reuse. Start with
//! [`Jobs::run`] and [`Jobs::submit`].
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

#[macro_use]
extern crate ipfs_kit_base;

mod bundles;
mod calls;
mod chunks;
mod error;
mod executor;
mod history;
mod holds;
mod input;
mod journal;
mod leader;
mod lease;
mod links;
mod locality;
mod logs;
mod planning;
mod quota;
mod remote;
mod repeat;
mod results;
mod reuse;
mod run;
mod scripts;
mod spec;
mod stage;
mod status;
mod topics;
mod tree;
mod versions;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::sync::oneshot;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use ipfs_kit_base::{
    Cid, Tasks,
    dag::{DagPath, ImportParams, read::DirEntry},
    random,
};
use ipfs_kit_cluster::{ClusterError, TaskId};
use ipfs_kit_datasets::Registry;
use ipfs_kit_ipfs::{
    content::{AddOptions, Content, ContentError, EntryKind},
    names::{ContentPath, Names},
};
use ipfs_kit_member::Cluster;
use ipfs_kit_net::Net;
use ipfs_kit_worker::{TaskResult, TaskRunner, WorkError};

pub use self::bundles::{BundleParts, PackedBundle, WorkerPythons};
pub use self::calls::Request;
pub use self::error::Error;
pub use self::links::name_some;
pub use self::logs::JobLog;
pub use self::repeat::{option as shell_option, shell_word};
pub use self::status::{JobList, JobStage, JobState, JobStatus, JobTask, JobTasks, RemovedJob};
pub use self::{
    spec::Job,
    status::{FailedTask, JobOutput},
};

/// Time limit for cancelling the tasks of foreground jobs when the node stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the result of a task that ran without a cluster is kept from garbage collection.
const LOCAL_RESULT_TTL: Duration = Duration::from_secs(600);

/// The jobs of a node. Cheap to clone.
#[derive(Clone)]
pub struct Jobs {
    content: Content,
    names: Names,
    /// `None` where every job runs on this node alone.
    cluster: Option<Cluster>,
    registry: Arc<Registry>,
    pub runner: TaskRunner,
    import: ImportParams,
    tasks: Tasks,
    stopping: CancellationToken,
    /// Tracks the stages that still have tasks to cancel or results to cache.
    stages: TaskTracker,
    history: Arc<history::History>,
}

impl Jobs {
    /// Runs the cluster's detached jobs whenever this node leads, until `tasks` are stopped.
    pub fn start(
        online: Option<(Net, Cluster)>,
        content: Content,
        names: Names,
        registry: Arc<Registry>,
        runner: TaskRunner,
        import: ImportParams,
        tasks: &Tasks,
    ) -> Self {
        let cluster = online.as_ref().map(|(_, cluster)| cluster.clone());
        let jobs = Jobs {
            content,
            names,
            cluster,
            registry,
            runner,
            import,
            tasks: tasks.clone(),
            stopping: CancellationToken::new(),
            stages: TaskTracker::new(),
            history: Arc::default(),
        };

        if let Some((net, cluster)) = online {
            let detached = jobs.for_cluster();
            tasks.spawn(
                "detached jobs",
                Box::pin(leader::serve(detached, cluster.clone())),
            );
            tasks.spawn("jobs over pubsub", Box::pin(topics::serve(cluster, net)));
        }
        jobs
    }

    /// See [`TaskRunner::for_owner`].
    pub fn for_owner(&self) -> Self {
        Jobs {
            runner: self.runner.for_owner(),
            ..self.clone()
        }
    }

    /// Whether sent programs run as they do without a cluster: they are the owner's, this node is
    /// the only one that could run them, and it would refuse them as the cluster's tasks.
    async fn runs_programs_alone(&self) -> bool {
        self.cluster().is_ok_and(Cluster::is_lone_founder) && self.runner.relies_on_owner().await
    }

    fn cluster(&self) -> Result<&Cluster, ClusterError> {
        self.cluster.as_ref().ok_or(ClusterError::NotMember)
    }

    /// Cancels the tasks of foreground jobs while the cluster can still be reached: only this node
    /// would fetch their results.
    pub async fn stop(&self) {
        self.stopping.cancel();
        self.stages.close();
        if tokio::time::timeout(STOP_TIMEOUT, self.stages.wait())
            .await
            .is_err()
        {
            warn!("timed out cancelling the tasks of this node's jobs; check `ipfs-kit task ls`");
        }

        // A daemon does this when it starts, but this repo may never have one.
        if self.cluster.is_none() {
            self.runner.release_old().await;
        }
    }

    /// Runs a task on this node alone.
    pub async fn run_task(
        &self,
        kind: String,
        input: Option<Cid>,
        params: BTreeMap<String, String>,
    ) -> Result<TaskResult, WorkError> {
        self.run_task_as(TaskId(random::bytes()), kind, input, params)
            .await
    }

    /// Like [`Jobs::run_task`], with a given ID. The ID must be new for each attempt, and names the
    /// log and the hold on the result.
    async fn run_task_as(
        &self,
        task: TaskId,
        kind: String,
        input: Option<Cid>,
        params: BTreeMap<String, String>,
    ) -> Result<TaskResult, WorkError> {
        // A task that fails or is dropped may have stored an output too.
        let (keep, kept) = oneshot::channel();
        let runner = self.runner.clone();
        self.tasks.spawn("result of a task", async move {
            if kept.await.is_ok() {
                tokio::time::sleep(LOCAL_RESULT_TTL).await;
            }
            runner.release_here(&task).await;
        });

        let result = tokio::select! {
            biased;
            () = self.tasks.stopped() => return Err(WorkError::Stopped),
            result = self.runner.run_here(task, kind, input, params) => result?,
        };
        if result.cid.is_some() {
            let _ = keep.send(());
        }
        Ok(result)
    }

    /// Resolves a CID, an IPFS path or an IPNS path.
    async fn resolve(&self, path: &str) -> Result<Cid, Error> {
        let path = if ContentPath::is_named(path) {
            Box::pin(self.names.resolve_path(path))
                .await
                .map_err(|error| Error::Invalid(error.to_string()))?
        } else {
            DagPath::parse(path).map_err(ContentError::from)?
        };
        let path = ipfs_kit_datasets::files_of(&self.content, path).await?;
        Ok(Box::pin(self.content.resolve(&path)).await?)
    }

    /// Builds a directory entry for `cid`. Also returns whether `cid` is itself a directory.
    pub async fn link(&self, name: &str, cid: Cid) -> Result<(DirEntry, bool), ContentError> {
        let stat = Box::pin(self.content.node_stat(&cid.into())).await?;
        let tsize = stat.cumulative_size.unwrap_or(stat.block_size);
        let entry = DirEntry {
            name: name.into(),
            cid,
            tsize,
        };
        Ok((entry, stat.kind == EntryKind::Directory))
    }

    /// Stores a file without a pin; returns its entry.
    async fn put_file(&self, name: &str, text: String) -> Result<DirEntry, ContentError> {
        let options = AddOptions {
            pin: false,
            params: self.import.clone(),
            ..AddOptions::default()
        };
        let file = Box::pin(
            self.content
                .offline()
                .without_syncs()
                .add_bytes(text, options),
        )
        .await?;
        Ok(self.link(name, file.cid).await?.0)
    }
}

/// An ID for a foreground job.
pub fn new_job_id() -> String {
    job_id(&random::bytes())
}

fn job_id(bytes: &[u8; 32]) -> String {
    data_encoding::BASE32_NOPAD
        .encode(&bytes[..10])
        .to_ascii_lowercase()
}

fn to_json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).expect("plain data becomes JSON")
}

fn from_json<T: serde::de::DeserializeOwned>(json: impl AsRef<[u8]>) -> Result<T, Error> {
    serde_json::from_slice(json.as_ref())
        .map_err(|error| Error::Invalid(format!("unexpected JSON: {error}")))
}

/// The SHA2-256 of a value in CBOR.
fn digest(value: &impl serde::Serialize) -> [u8; 32] {
    <sha2::Sha256 as sha2::Digest>::digest(ipfs_kit_base::cbor::to_vec(value)).into()
}
