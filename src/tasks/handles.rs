//! The handles of the three sides of a task: its author, the masters and the member that runs it.

use std::{num::NonZeroUsize, sync::Arc, time::Duration};

use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use ipfs_kit_base::{HasKind, NodeId};
use ipfs_kit_cluster::{
    link::Link,
    local::options::DataPlane,
    membership::Members,
    model::{ClusterError, TaskId, TaskSpec, refused},
    raft::{ProposeError, Raft},
    state::PinId,
};

use super::{
    batch_calls::{self, Call},
    board::Board,
    coalesce::Queue,
    inputs,
    leader::{LeaderMsg, Source, Submission, Verdicts},
    publisher::{self, Reach},
    signals::TaskSignals,
};

/// The maximum number of concurrent requests about single tasks of a batch; each takes a stream.
const MAX_INQUIRIES: usize = 16;
/// A quarter of the waits that a master holds for one leecher.
const MAX_FOLLOW_TURNS: usize = 128;
/// The number of retries that are remembered, so that repeating one makes no further task.
const MAX_RETRIES: NonZeroUsize = NonZeroUsize::new(1_024).expect("it is not zero");
/// The number of published specs that are kept, to be repeated until their outcomes arrive.
const MAX_PUBLISHED: NonZeroUsize = NonZeroUsize::new(4_096).expect("it is not zero");
/// How long a submission waits while tasks are paused, as they are briefly in a new cluster.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Submits tasks and collects their receipts, on every member.
pub struct Submitter {
    pub link: Arc<Link>,
    pub board: Arc<Board>,
    /// Specs to publish.
    pub(super) publications: Queue<Reach>,
    /// The published tasks that have been accepted, and whose outcomes have not been collected.
    pub(super) published: Mutex<LruCache<TaskId, Arc<TaskSpec>>>,
    /// Specs to send to a master.
    pub(super) calls: Queue<Call>,
    /// Enforces [`MAX_INQUIRIES`].
    pub inquiries: Semaphore,
    /// Limits the followed tasks that masters are asked about at once.
    pub follow_turns: Semaphore,
    /// Notified when holds on inputs have been stored.
    pub(super) inputs_held: Notify,
    /// The new task of each recent retry, by the old task and the new one's lifetime.
    pub retries: Mutex<LruCache<(TaskId, Duration), TaskSpec>>,
    /// `Some` on masters only.
    pub server: Option<Arc<TaskServer>>,
}

impl Submitter {
    pub fn new(link: Arc<Link>, server: Option<Arc<TaskServer>>) -> Self {
        Submitter {
            link,
            board: Arc::default(),
            publications: Queue::new(),
            published: Mutex::new(LruCache::new(MAX_PUBLISHED)),
            calls: Queue::new(),
            inquiries: Semaphore::new(MAX_INQUIRIES),
            follow_turns: Semaphore::new(MAX_FOLLOW_TURNS),
            inputs_held: Notify::new(),
            retries: Mutex::new(LruCache::new(MAX_RETRIES)),
            server,
        }
    }

    /// Sends queued specs, and releases the inputs of ended tasks, until the membership ends.
    pub fn start(self: &Arc<Self>) {
        let specs = self.publications.batches();
        self.link
            .tasks
            .spawn("own task specs", publisher::run(self.clone(), specs));

        let calls = self.calls.batches();
        self.link
            .tasks
            .spawn("own task calls", batch_calls::run(self.clone(), calls));
        self.link
            .tasks
            .spawn("inputs of tasks", inputs::run(self.clone()));
    }
}

/// Runs tasks, on masters and workers.
pub struct Worker {
    pub link: Arc<Link>,
    pub data: Arc<dyn DataPlane>,
    /// `Some` on masters only.
    pub server: Option<Arc<TaskServer>>,
    /// Cancelled when this node is about to stop, and is to take no more tasks.
    pub stopping: CancellationToken,
    /// Cancelled when this node has returned its tasks to the leader.
    pub tasks_returned: CancellationToken,
}

/// Looks up, in memory, the members on which a pin is placed.
pub(crate) type PinPlacement = Arc<dyn Fn(&PinId) -> Vec<NodeId> + Send + Sync>;

/// Accepts tasks and serves sessions, on a master.
pub struct TaskServer {
    pub link: Arc<Link>,
    pub raft: Raft,
    pub data: Arc<dyn DataPlane>,
    pub members: Arc<Members>,
    pub placed_on: PinPlacement,
    /// The queue of the leader's task, which runs on every master and is active on the leader.
    pub leader_task: mpsc::Sender<LeaderMsg>,
    /// Signals when the log has changed a task.
    pub task_changes: TaskSignals,
    /// Signals when the log has ended a task.
    pub task_ends: TaskSignals,
}

impl TaskServer {
    /// Asks the leader task, which answers only on the leader.
    pub async fn ask<T>(
        &self,
        message: impl FnOnce(oneshot::Sender<T>) -> LeaderMsg,
    ) -> Result<T, ClusterError> {
        let (answer, reply) = oneshot::channel();
        self.leader_task
            .send(message(answer))
            .await
            .map_err(|_| ClusterError::Stopped)?;
        reply.await.map_err(|_| ClusterError::NoLeader {
            reason: "the masters are electing a leader".into(),
        })
    }

    /// Accepts up to 64 valid specs of one author, on the leader.
    pub async fn accept(&self, specs: Vec<(TaskId, TaskSpec)>) -> Result<Verdicts, ClusterError> {
        if specs.is_empty() {
            return Ok(Verdicts::default());
        }

        let is_open = || !matches!(self.raft.state().are_tasks_paused(), Ok(true));
        if !is_open() {
            let mut status = self.raft.watch();
            let opening = status.wait_for(|_| is_open());
            drop(Box::pin(tokio::time::timeout(PAUSE_TIMEOUT, opening)).await);
        }

        let submit = |answer| {
            let source = Source::Called(answer);
            LeaderMsg::Submit(Submission { specs, source })
        };
        self.ask(submit).await?.map_err(|error| match error {
            ProposeError::NotLeader { .. } | ProposeError::Timeout => ClusterError::NoLeader {
                reason: error.to_string(),
            },
            ProposeError::Stopped(reason) => ClusterError::Raft { reason },
            error => refused(error.kind(), error.to_string()),
        })
    }
}
