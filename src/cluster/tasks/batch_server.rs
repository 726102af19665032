//! Answers the calls of members about many tasks at once. Each task is accepted or refused on its
//! own.

use std::time::Duration;

use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::time::timeout_at;

use super::{TaskServer, leader::LeaderMsg, server::check_own, signals::Subscription};
use crate::base::time;
use crate::cluster::link::{
    LOG_TIMEOUT, Response, RpcResponse,
    batch_messages::{BatchRequest, BatchResponse, TaskAnswer},
    server::MAX_WAIT_MS,
};
use crate::cluster::model::{
    Certificate, ClusterError, ReceiptBody, TaskId, TaskSpec,
    batch::{self, Batch},
    progress::Progress,
    refused, storage,
};
use crate::cluster::state::{Command, Reply};

struct Acceptance {
    index: u64,
    is_new: bool,
}

type Verdict = Result<Acceptance, ClusterError>;

pub async fn answer(server: &TaskServer, from: &Certificate, request: BatchRequest) -> Response {
    batch::check_count(request.count())?;

    let response = match request {
        BatchRequest::Submit(specs) => submit(server, from, &specs).await?,
        BatchRequest::Run { specs, wait_ms } => BatchResponse {
            tasks: run(server, from, &specs, wait_ms).await?,
            receipts: None,
        },
        BatchRequest::Wait { tasks, wait_ms } => BatchResponse {
            tasks: Ends::of(server, &tasks).first(true, wait_ms).await?,
            receipts: None,
        },
    };
    Ok(RpcResponse::Batch(response))
}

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

    let receipts = match bodies.is_empty() {
        true => None,
        false => Some(Box::new(Batch::sign(
            bodies,
            server.link.certificate(),
            server.link.repo.keypair(),
        )?)),
    };
    Ok(BatchResponse {
        tasks: verdicts.iter().map(to_answer).collect(),
        receipts,
    })
}

async fn run(
    server: &TaskServer,
    from: &Certificate,
    specs: &[TaskSpec],
    wait_ms: u32,
) -> Result<Vec<TaskAnswer>, ClusterError> {
    let tasks: Vec<TaskId> = specs.iter().map(TaskSpec::id).collect();
    let ends = Ends::of(server, &tasks);

    let verdicts = accept_all(server, from, &tasks, specs).await;
    if verdicts.iter().any(Result::is_err) {
        return Ok(verdicts.iter().map(to_answer).collect());
    }

    let has_repeats = verdicts
        .iter()
        .flatten()
        .any(|acceptance| !acceptance.is_new);
    ends.first(has_repeats, wait_ms).await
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
    let leads = server.raft.watch().borrow().is_leader;

    let mut accepting = Vec::with_capacity(specs.len());
    for (task, spec) in tasks.iter().zip(specs) {
        accepting.push(async move {
            check_own(server, from, spec, now_ms)?;
            accept(server, leads, *task, spec).await
        });
    }
    join_all(accepting).await
}

async fn accept(server: &TaskServer, leads: bool, task: TaskId, spec: &TaskSpec) -> Verdict {
    let submission = |answer| LeaderMsg::Submit {
        task,
        spec: Box::new(spec.clone()),
        answer,
    };
    let reply = if leads && let Ok(Ok(reply)) = server.ask(submission).await {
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
            reason: format!("a submission was answered with {other:?}"),
        }),
    }
}

/// Hears of the ends of tasks, from its creation on.
struct Ends<'a> {
    server: &'a TaskServer,
    tasks: &'a [TaskId],
    signals: Vec<Subscription<'a>>,
}

impl<'a> Ends<'a> {
    fn of(server: &'a TaskServer, tasks: &'a [TaskId]) -> Self {
        Ends {
            server,
            tasks,
            signals: tasks
                .iter()
                .map(|task| server.task_ends.subscribe(*task))
                .collect(),
        }
    }

    /// Waits for the first end, not the last: tasks of unrelated callers share a batch.
    async fn first(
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

    /// The progress of the tasks that have ended, or of `all`.
    fn read(&self, all: bool) -> Result<Vec<TaskAnswer>, ClusterError> {
        let answer = |task| match self.server.raft.state().task(task).map_err(storage)? {
            Some(record) if all || record.state.is_final() => {
                Ok(TaskAnswer::Progress(Box::new(Progress::of(&record))))
            }
            _ => Ok(TaskAnswer::Accepted),
        };
        self.tasks.iter().map(answer).collect()
    }
}
