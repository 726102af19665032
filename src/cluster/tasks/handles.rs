//! The handles of the three sides of a task: its author, the masters and the member that runs it.

use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::{
    batch_calls::{self, Answer, Call},
    coalesce::Queue,
    leader::LeaderMsg,
    publisher::{self, Publication},
    receipt_waiters::ReceiptWaiters,
    signals::TaskSignals,
};
use crate::base::NodeId;
use crate::cluster::link::Link;
use crate::cluster::local::options::DataPlane;
use crate::cluster::membership::Members;
use crate::cluster::model::ClusterError;
use crate::cluster::raft::{ProposeError, Raft};
use crate::cluster::state::{Command, PinId, Reply, Request};

/// The maximum number of concurrent requests about single tasks of a batch; each takes a stream.
const MAX_INQUIRIES: usize = 16;
/// A quarter of the waits that a master holds for one leecher.
const MAX_FOLLOW_TURNS: usize = 128;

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
    pub(in crate::cluster) inquiries: Semaphore,
    /// Limits the followed tasks that masters are asked about at once.
    pub(in crate::cluster) follow_turns: Semaphore,
    /// `Some` on masters only.
    pub server: Option<Arc<TaskServer>>,
}

impl Submitter {
    pub(crate) fn new(link: Arc<Link>, server: Option<Arc<TaskServer>>) -> Self {
        Submitter {
            link,
            receipts: ReceiptWaiters::default(),
            specs: Queue::new(),
            calls: Queue::new(),
            inquiries: Semaphore::new(MAX_INQUIRIES),
            follow_turns: Semaphore::new(MAX_FOLLOW_TURNS),
            server,
        }
    }

    /// Sends queued specs until the membership ends.
    pub(crate) fn start(self: &Arc<Self>) {
        let specs = self.specs.batches(publisher::LINGER_DELAY);
        self.link
            .tasks
            .spawn("own task specs", publisher::run(self.clone(), specs));

        let calls = self.calls.batches(batch_calls::LINGER_DELAY);
        self.link
            .tasks
            .spawn("own task calls", batch_calls::run(self.clone(), calls));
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
pub type PinPlacement = Arc<dyn Fn(&PinId) -> Vec<NodeId> + Send + Sync>;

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
