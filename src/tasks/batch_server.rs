//! Answers the calls of members about many tasks at once. Each task is accepted or refused on its
//! own.

use std::time::Duration;

use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::time::timeout_at;

use ipfs_kit_base::time;
use ipfs_kit_cluster::{
    link::{
        LOG_TIMEOUT, Response, RpcResponse,
        batch_messages::{BatchRequest, BatchResponse, TaskAnswer},
        server::MAX_WAIT_MS,
    },
    model::{
        Certificate, ClusterError, ReceiptBody, TaskId, TaskSpec,
        batch::{self, Batch},
        progress::Progress,
        refused, storage,
    },
    state::{Command, Reply},
};

use super::{TaskServer, leader::LeaderMsg, server::check_own, signals::Subscription};

/// A task's submission in the Raft log.
struct Acceptance {
    index: u64,
    /// False if the same spec had been submitted before.
    is_new: bool,
}

type Verdict = Result<Acceptance, ClusterError>;

/// Handles a batch request of the member `from`.
pub async fn answer(server: &TaskServer, from: &Certificate, request: BatchRequest) -> Response {
    batch::check_count(request.count())?;

    let response = match request {
        BatchRequest::Submit(specs) => submit(server, from, &specs).await?,
        BatchRequest::Run { specs, wait_ms } => BatchResponse {
            tasks: run(server, from, &specs, wait_ms).await?,
            receipts: None,
        },
        BatchRequest::Wait { tasks, wait_ms } => BatchResponse {
            tasks: TaskEnds::subscribe(server, &tasks)
                .wait_for_first(true, wait_ms)
                .await?,
            receipts: None,
        },
    };
    Ok(RpcResponse::Batch(response))
}

/// Accepts tasks, and signs their receipts as one batch.
async fn submit(
    server: &TaskServer,
    from: &Certificate,
    specs: &[TaskSpec],
) -> Result<BatchResponse, ClusterError> {
    let tasks: Vec<TaskId> = specs.iter().map(TaskSpec::id).collect();
    let verdicts = accept_all(server, from, &tasks, specs).await;

    let mut bodies = Vec::new();
    for (task, verdict) in tasks.into_iter().zip(&verdicts) {
        if let Ok(acceptance) = verdict {
            bodies.push(ReceiptBody::Accepted {
                task,
                log_index: acceptance.index,
            });
        }
    }

    let receipts = if bodies.is_empty() {
        None
    } else {
        let link = &server.link;
        Some(Box::new(Batch::sign(
            bodies,
            link.certificate(),
            link.repo.keypair(),
        )?))
    };
    Ok(BatchResponse {
        tasks: verdicts.iter().map(to_answer).collect(),
        receipts,
    })
}

/// Accepts tasks, and waits up to `wait_ms` for the first to end. A refusal is returned at once.
async fn run(
    server: &TaskServer,
    from: &Certificate,
    specs: &[TaskSpec],
    wait_ms: u32,
) -> Result<Vec<TaskAnswer>, ClusterError> {
    let tasks: Vec<TaskId> = specs.iter().map(TaskSpec::id).collect();
    let ends = TaskEnds::subscribe(server, &tasks);

    let verdicts = accept_all(server, from, &tasks, specs).await;
    if verdicts.iter().any(Result::is_err) {
        return Ok(verdicts.iter().map(to_answer).collect());
    }

    let has_duplicates = verdicts
        .iter()
        .flatten()
        .any(|acceptance| !acceptance.is_new);
    ends.wait_for_first(has_duplicates, wait_ms).await
}

fn to_answer(verdict: &Verdict) -> TaskAnswer {
    match verdict {
        Ok(_) => TaskAnswer::Accepted,
        Err(error) => TaskAnswer::Error(error.to_wire()),
    }
}

async fn accept_all(
    server: &TaskServer,
    from: &Certificate,
    tasks: &[TaskId],
    specs: &[TaskSpec],
) -> Vec<Verdict> {
    let now_ms = server.link.log_ms();
    let is_leader = server.raft.watch().borrow().is_leader;

    let mut accepting = Vec::with_capacity(specs.len());
    for (task, spec) in tasks.iter().zip(specs) {
        accepting.push(async move {
            check_own(server, from, spec, now_ms)?;
            accept(server, is_leader, *task, spec).await
        });
    }
    join_all(accepting).await
}

async fn accept(server: &TaskServer, is_leader: bool, task: TaskId, spec: &TaskSpec) -> Verdict {
    let submission = |answer| LeaderMsg::Submit {
        task,
        spec: Box::new(spec.clone()),
        answer,
    };
    let reply = if is_leader && let Ok(Ok(reply)) = server.ask(submission).await {
        reply
    } else {
        // One by one, since a leader applies its quotas to forwarded proposals of a single task
        // only.
        Box::pin(server.link.propose_one(
            Command::Submit {
                task,
                spec: spec.clone(),
            },
            LOG_TIMEOUT,
        ))
        .await?
    };

    match reply {
        Reply::Task {
            index, duplicate, ..
        } => Ok(Acceptance {
            index,
            is_new: !duplicate,
        }),
        Reply::Refused { kind, message } => Err(refused(kind, message)),
        other => Err(ClusterError::Raft {
            reason: format!("unexpected reply to a task submission: {other:?}"),
        }),
    }
}

/// A subscription to the ends of some tasks. It misses ends from before its creation.
struct TaskEnds<'a> {
    server: &'a TaskServer,
    tasks: &'a [TaskId],
    signals: Vec<Subscription<'a>>,
}

impl<'a> TaskEnds<'a> {
    fn subscribe(server: &'a TaskServer, tasks: &'a [TaskId]) -> Self {
        TaskEnds {
            server,
            tasks,
            signals: tasks
                .iter()
                .map(|task| server.task_ends.subscribe(*task))
                .collect(),
        }
    }

    /// Waits for the first end, not the last: tasks of unrelated callers share a batch.
    async fn wait_for_first(
        mut self,
        mut may_have_ended: bool,
        wait_ms: u32,
    ) -> Result<Vec<TaskAnswer>, ClusterError> {
        let deadline = time::timer_now() + Duration::from_millis(wait_ms.min(MAX_WAIT_MS).into());
        loop {
            if may_have_ended {
                let answers = self.read(false)?;
                if answers
                    .iter()
                    .any(|answer| matches!(answer, TaskAnswer::Progress(_)))
                {
                    return Ok(answers);
                }
            }

            if timeout_at(deadline, self.woken()).await.is_err() {
                return self.read(true);
            }
            may_have_ended = true;
        }
    }

    async fn woken(&mut self) {
        let mut signals: FuturesUnordered<_> =
            self.signals.iter_mut().map(Subscription::woken).collect();
        signals.next().await;
    }

    /// The progress of the tasks that have ended, and with `include_running` of the others too.
    fn read(&self, include_running: bool) -> Result<Vec<TaskAnswer>, ClusterError> {
        let answer = |task| match self.server.raft.state().task(task).map_err(storage)? {
            Some(record) if include_running || record.state.is_final() => {
                Ok(TaskAnswer::Progress(Box::new(Progress::of(&record))))
            }
            _ => Ok(TaskAnswer::Accepted),
        };
        self.tasks.iter().map(answer).collect()
    }
}
