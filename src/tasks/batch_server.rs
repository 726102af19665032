//! Answers the calls of members that submit tasks or wait for them. Each task is accepted or refused
//! on its own.

use std::{collections::HashMap, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use tokio::time::timeout_at;

use ipfs_kit_base::{Kind, Role, time};
use ipfs_kit_cluster::{
    link::{
        REQUEST_TIMEOUT, Response, RpcRequest, RpcResponse,
        batch_messages::{BatchRequest, BatchResponse, TaskAnswer},
        server::MAX_WAIT_MS,
    },
    model::{
        Certificate, ClusterError, ReceiptBody, TaskId, TaskSpec,
        batch::{self, Batch},
        progress::Progress,
        refused,
        spec::check_author,
        storage,
    },
};

use super::{TaskServer, leader::Acceptance, signals::Subscription};

type Verdict = Result<Acceptance, ClusterError>;

/// Handles a batch request of the member `from`.
pub async fn answer(server: &TaskServer, from: &Certificate, request: BatchRequest) -> Response {
    batch::check_count(request.count())?;
    if !*server.raft.watch_leads().borrow() {
        return forward(server, from, request).await;
    }

    let response = match request {
        BatchRequest::Submit(specs) => submit(server, from, specs).await?,
        BatchRequest::Run { specs, wait_ms } => BatchResponse {
            tasks: run(server, from, specs, wait_ms).await?,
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

/// Passes a request on to the leader, which its caller may be unable to reach. A request that the
/// leader has to judge by its caller is redirected instead.
async fn forward(server: &TaskServer, from: &Certificate, request: BatchRequest) -> Response {
    let link = &server.link;
    let is_allowed = |spec: &TaskSpec| check_caller(from, spec).is_ok();
    let may_forward = match &request {
        BatchRequest::Submit(specs) | BatchRequest::Run { specs, .. } => {
            specs.iter().all(is_allowed)
                && matches!(server.raft.state().are_tasks_paused(), Ok(false))
        }
        BatchRequest::Wait { .. } => true,
    };
    let Some(leader) = link.leader().filter(|it| may_forward && *it != link.peer) else {
        return Ok(link.redirect());
    };

    let limit = REQUEST_TIMEOUT + Duration::from_millis(request.wait_ms().unwrap_or(0).into());
    let request = RpcRequest::Batch(request);
    match link.call(leader, request, limit).await {
        Ok(response @ RpcResponse::Batch(_)) => Ok(response),
        Ok(_) => Ok(link.redirect()),
        Err(error) => Err(ClusterError::NoLeader {
            reason: error.to_string(),
        }),
    }
}

/// Checks that `from` may submit a spec without a signature.
fn check_caller(from: &Certificate, spec: &TaskSpec) -> Result<(), ClusterError> {
    // A master forwards the specs of callers that it has checked.
    if spec.author != from.peer && from.role != Role::Master {
        let reason = format!("only {} itself can submit its tasks", spec.author);
        return Err(refused(Kind::Denied, reason));
    }
    check_author(from.role, &spec.kind).map_err(|reason| refused(Kind::Denied, reason))
}

/// Accepts tasks, and signs their receipts as one batch.
async fn submit(
    server: &TaskServer,
    from: &Certificate,
    specs: Vec<TaskSpec>,
) -> Result<BatchResponse, ClusterError> {
    let tasks = Vec::from_iter(specs.iter().map(TaskSpec::id));
    let verdicts = accept_all(server, from, &tasks, specs).await?;

    let receipt = |(task, verdict): (TaskId, &Verdict)| {
        let log_index = verdict.as_ref().ok()?.index;
        Some(ReceiptBody::Accepted { task, log_index })
    };
    let bodies = Vec::from_iter(tasks.into_iter().zip(&verdicts).filter_map(receipt));

    let link = &server.link;
    let sign = |bodies| Batch::sign(bodies, link.certificate(), link.repo.keypair()).map(Box::new);
    Ok(BatchResponse {
        tasks: verdicts.iter().map(to_answer).collect(),
        receipts: (!bodies.is_empty())
            .then_some(bodies)
            .map(sign)
            .transpose()?,
    })
}

/// Accepts tasks, and waits up to `wait_ms` for the first to end. A refusal is returned at once.
async fn run(
    server: &TaskServer,
    from: &Certificate,
    specs: Vec<TaskSpec>,
    wait_ms: u32,
) -> Result<Vec<TaskAnswer>, ClusterError> {
    let tasks = Vec::from_iter(specs.iter().map(TaskSpec::id));
    let ends = TaskEnds::subscribe(server, &tasks);

    let verdicts = accept_all(server, from, &tasks, specs).await?;
    if verdicts.iter().any(Result::is_err) {
        return Ok(verdicts.iter().map(to_answer).collect());
    }

    let has_duplicates = verdicts.iter().flatten().any(|it| !it.is_new);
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
    specs: Vec<TaskSpec>,
) -> Result<Vec<Verdict>, ClusterError> {
    server.link.clock.settled().await;
    let now_ms = server.link.log_ms();
    let mut checks = Vec::with_capacity(specs.len());
    let mut valid: Vec<(TaskId, TaskSpec)> = Vec::with_capacity(specs.len());
    for (task, spec) in tasks.iter().zip(specs) {
        let is_mixed = valid
            .first()
            .is_some_and(|(_, it)| it.author != spec.author);
        let checked = match check_caller(from, &spec) {
            Ok(()) if is_mixed => Err(refused(Kind::Invalid, "a batch has only one author")),
            Ok(()) => spec.check(&server.link.cluster, now_ms).map_err(Into::into),
            denied => denied,
        };
        valid.extend(checked.is_ok().then_some((*task, spec)));
        checks.push(checked);
    }

    let verdicts = server.accept(valid).await?;
    let verdict = |(task, checked): (&TaskId, Result<(), ClusterError>)| {
        checked?;
        verdicts.of(task).map_err(|(kind, why)| refused(kind, why))
    };
    Ok(tasks.iter().zip(checks).map(verdict).collect())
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
        let state = self.server.raft.state();
        let runs = state.runs_of(self.tasks.iter().copied()).map_err(storage)?;

        let mut progress = HashMap::new();
        for run in runs {
            if include_running || run.status.state.is_final() {
                progress.extend(run.records().map(|it| (it.id, Progress::of(&it))));
            }
        }

        let answer = |task| match progress.get(task) {
            Some(progress) => TaskAnswer::Progress(Box::new(progress.clone())),
            None => TaskAnswer::Accepted,
        };
        Ok(self.tasks.iter().map(answer).collect())
    }
}
