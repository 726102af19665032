//! The handles of the three sides of a task: its author, the masters and the member that runs it.

use std::{num::NonZeroUsize, sync::Arc, time::Duration};

use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use ipfs_kit_base::NodeId;
use ipfs_kit_cluster::{
    link::Link,
    local::options::DataPlane,
    membership::Members,
    model::{ClusterError, SignedSpec, TaskId},
    raft::{ProposeError, Raft},
    state::{Command, PinId, Reply, Request},
};

use super::{
    batch_calls::{self, Answer, Call},
    coalesce::Queue,
    inputs,
    leader::LeaderMsg,
    publisher::{self, Publication},
    receipt_waiters::ReceiptWaiters,
    signals::TaskSignals,
};

/// The maximum number of concurrent requests about single tasks of a batch; each takes a stream.
const MAX_INQUIRIES: usize = 16;
/// A quarter of the waits that a master holds for one leecher.
const MAX_FOLLOW_TURNS: usize = 128;
/// The number of retries that are remembered, so that repeating one makes no further task.
const MAX_RETRIES: NonZeroUsize = NonZeroUsize::new(1_024).expect("it is not zero");

/// Submits tasks and collects their receipts, on every member.
pub struct Submitter {
    pub link: Arc<Link>,
    /// Task receipts and the callers that wait for them.
    pub receipts: ReceiptWaiters,
    /// Specs to publish; the answer is whether a peer got them.
    pub(super) specs: Queue<Publication, bool>,
    /// Specs to send to a master.
    pub(super) calls: Queue<Call, Answer>,
    /// Enforces [`MAX_INQUIRIES`].
    pub inquiries: Semaphore,
    /// Limits the followed tasks that masters are asked about at once.
    pub follow_turns: Semaphore,
    /// Notified when holds on inputs have been stored.
    pub(super) inputs_held: Notify,
    /// The new task of each recent retry, by the old task and the new one's lifetime.
    pub retries: Mutex<LruCache<(TaskId, Duration), SignedSpec>>,
    /// `Some` on masters only.
    pub server: Option<Arc<TaskServer>>,
}

impl Submitter {
    pub fn new(link: Arc<Link>, server: Option<Arc<TaskServer>>) -> Self {
        Submitter {
            link,
            receipts: ReceiptWaiters::default(),
            specs: Queue::new(),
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
        let specs = self.specs.batches(publisher::LINGER_DELAY);
        self.link
            .tasks
            .spawn("own task specs", publisher::run(self.clone(), specs));

        let calls = self.calls.batches(batch_calls::LINGER_DELAY);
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

    /// Proposes requests, on the leader. A submission goes through the leader's task, which may
    /// assign the task to a worker in the same entry.
    pub async fn propose(&self, requests: Vec<Request>) -> Result<Vec<Reply>, ProposeError> {
        if let [request] = &requests[..]
            && let Command::Submit { task, spec } = &request.command
            && request.client == [0; 16]
            && self.raft.watch().borrow().is_leader
        {
            let submission = |answer| LeaderMsg::Submit {
                task: *task,
                spec: Box::new(spec.clone()),
                answer,
            };
            // The leader's task drops the message when leadership has just been lost or won.
            if let Ok(reply) = self.ask(submission).await {
                return reply.map(|reply| vec![reply]);
            }
        }

        self.raft.propose(requests).await
    }
}
