//! The calls of one client about tasks, over its connection or in a stream. Each gets a line when
//! its task is accepted or has ended, so that no task waits for another.

use std::{
    collections::HashMap,
    task::{Context, Poll},
    time::Duration,
};

use futures::{
    FutureExt, StreamExt,
    future::{AbortHandle, Abortable, BoxFuture, abortable},
    stream::{self, BoxStream, FuturesUnordered, SelectAll},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedSemaphorePermit;

use ipfs_kit_base::Kind;
use ipfs_kit_cluster::{ClusterError, TaskId};
use ipfs_kit_member::batches::{Accepted, Order, OrderOptions};
use ipfs_kit_node::Node;

use super::{
    task_batches::{self, BatchTask},
    task_scopes::{self, owners},
    tasks::{self, PeerNames, RECEIPT_TIMEOUT, TaskReply, TaskReport},
};
use crate::http::{Caller, HttpError, Scope};

/// With `wait`, a task that ends within this time gets no line for its acceptance.
const FIRST_WAIT: Duration = Duration::from_secs(1);
/// No further lines are joined to this many.
const MAX_JOINED_LINES: usize = 256;

/// What has happened to one task. It has one of `accepted`, `ended` and `error`.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct StreamLine {
    /// The `index` of the call. In a stream it is the task's position in `tasks`, from 0, and those
    /// of `follow` continue the count.
    pub index: usize,
    /// The task, which a master has accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepted: Option<TaskReply>,
    /// The task, which has completed or ended otherwise. Only those of `follow` have all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<TaskReport>,
    /// Why nothing more is reported about the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<StreamError>,
}

/// The error that a request for this task alone would get.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct StreamError {
    /// Its kind, such as `denied`.
    #[schemars(with = "String")]
    pub kind: Kind,
    /// What has failed, and why.
    pub message: String,
    /// The ID of a submitted task; null if it was refused before it got one.
    #[serde(default)]
    pub id: Option<String>,
    /// Whether no master has answered the submission, so that the task may run.
    #[serde(default)]
    pub may_be_accepted: bool,
}

impl StreamError {
    /// The failure of a task's submission.
    pub(super) fn of_task(id: TaskId, error: ClusterError) -> Self {
        let is_refused = matches!(
            error,
            ClusterError::Spec(_)
                | ClusterError::Removed { .. }
                | ClusterError::Refused {
                    kind: Kind::Invalid | Kind::Denied | Kind::Conflict | Kind::Busy,
                    ..
                }
        );
        StreamError {
            id: Some(id.to_string()),
            may_be_accepted: !is_refused,
            ..HttpError::from(error).into()
        }
    }
}

impl From<HttpError> for StreamError {
    fn from(HttpError { kind, message, .. }: HttpError) -> Self {
        StreamError {
            kind,
            message,
            id: None,
            may_be_accepted: false,
        }
    }
}

impl StreamLine {
    fn of_end(index: usize, ended: Result<TaskReport, HttpError>) -> Self {
        match ended {
            Ok(task) => StreamLine {
                index,
                ended: Some(task),
                ..StreamLine::default()
            },
            Err(error) => StreamLine::failed(index, error),
        }
    }

    pub(super) fn failed(index: usize, error: impl Into<StreamError>) -> Self {
        StreamLine {
            index,
            error: Some(error.into()),
            ..StreamLine::default()
        }
    }
}

/// How tasks are submitted. Those with the same options can share an order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SubmitOptions {
    pub wait: bool,
    pub direct: bool,
    pub timeout_ms: Option<u64>,
}

/// The first line of a submitted task, with the task's id if its end is to be reported later.
type FirstLine = (StreamLine, Option<TaskId>);

/// The first lines of tasks that were submitted together.
pub(super) struct Submission(BoxStream<'static, Vec<FirstLine>>);

impl Submission {
    /// Submits tasks, each with its index. They may be those of unrelated callers of an SDK, so an
    /// invalid one fails alone. After an error none is submitted.
    pub(super) async fn begin(
        node: Node,
        caller: Caller,
        tasks: Vec<(usize, BatchTask)>,
        options: SubmitOptions,
    ) -> Result<Submission, HttpError> {
        caller.require(Scope::Tasks, "submitting a task")?;

        let mut invalid = Vec::new();
        let mut valid = Vec::with_capacity(tasks.len());
        let mut new = Vec::with_capacity(tasks.len());
        for (index, mut task) in tasks {
            let input = task.input.iter_mut().collect();
            let resolved = task_scopes::resolve_inputs(&node, &caller, input).await;
            match resolved.and_then(|()| task_batches::validate(&node, &caller, &task)) {
                Ok(checked) => {
                    valid.push(Submitted {
                        index,
                        kind: task.kind,
                        input: checked.input.map(|cid| cid.to_string()),
                    });
                    new.push(checked);
                }
                Err(error) => invalid.push((StreamLine::failed(index, error), None)),
            }
        }

        let order_options = OrderOptions {
            via: tasks::via(options.direct),
            timeout: options
                .timeout_ms
                .map_or(RECEIPT_TIMEOUT, Duration::from_millis),
            wait: options.wait.then_some(FIRST_WAIT),
            needs_receipts: false,
            waits_for_room: true,
        };
        let reporter = Reporter {
            turns: wait_for_turns(&node, new.len(), order_options.timeout).await?,
            order: node.online()?.cluster.order(new, order_options).await?,
            tasks: valid,
            reports_ends: options.wait,
            names: PeerNames::default(),
        };
        let settled = stream::unfold(Box::new(reporter), Reporter::next);
        Ok(Submission(stream::iter([invalid]).chain(settled).boxed()))
    }

    /// As [`Submission::begin`], which happens later. Each task gets its error as a line.
    pub(super) fn lazy(
        node: Node,
        caller: Caller,
        tasks: Vec<(usize, BatchTask)>,
        options: SubmitOptions,
    ) -> Submission {
        let indexes = Vec::from_iter(tasks.iter().map(|(index, _)| *index));
        let lines = Submission::begin(node, caller, tasks, options).map(move |begun| match begun {
            Ok(Submission(lines)) => lines,
            Err(error) => {
                let failed = |index| (StreamLine::failed(index, error.clone()), None);
                stream::iter([Vec::from_iter(indexes.into_iter().map(failed))]).boxed()
            }
        });
        Submission(lines.flatten_stream().boxed())
    }
}

/// Waits until `count` more tasks may be submitted, so that many clients do not add up in memory.
async fn wait_for_turns(
    node: &Node,
    count: usize,
    limit: Duration,
) -> Result<OwnedSemaphorePermit, HttpError> {
    let turns = node.submission_turns().acquire_many_owned(count as u32);
    match tokio::time::timeout(limit, turns).await {
        Ok(Ok(turns)) => Ok(turns),
        _ => Err(HttpError::new(
            Kind::Busy,
            "this node is submitting too many tasks; try again later",
        )),
    }
}

/// A valid task of a submission.
struct Submitted {
    index: usize,
    /// Receipts have neither the kind nor the input.
    kind: String,
    input: Option<String>,
}

/// Makes the first lines of an order's tasks.
struct Reporter {
    order: Order,
    tasks: Vec<Submitted>,
    /// One for each task that has had no line yet.
    turns: OwnedSemaphorePermit,
    reports_ends: bool,
    names: PeerNames,
}

impl Reporter {
    async fn next(mut self: Box<Self>) -> Option<(Vec<FirstLine>, Box<Self>)> {
        let settled = self.order.next().await?;
        drop(self.turns.split(settled.len()));

        let line = |(number, result)| self.first_line(number, result);
        Some((settled.into_iter().map(line).collect(), self))
    }

    fn first_line(&mut self, number: usize, result: Result<Accepted, ClusterError>) -> FirstLine {
        let id = self.order.ids()[number];
        let Submitted { index, kind, input } = &mut self.tasks[number];
        let mut report = match result {
            Ok(accepted) => tasks::accepted_report(accepted, &mut self.names),
            Err(error) => {
                return (
                    StreamLine::failed(*index, StreamError::of_task(id, error)),
                    None,
                );
            }
        };

        report.task.kind = Some(std::mem::take(kind));
        report.task.input = input.take();
        if report.task.outcome_index.is_some() {
            return (StreamLine::of_end(*index, Ok(report)), None);
        }

        let line = StreamLine {
            index: *index,
            accepted: Some(report.task),
            ..StreamLine::default()
        };
        (line, self.reports_ends.then_some(id))
    }
}

/// The calls of one client that await a line.
pub(super) struct Calls {
    node: Node,
    caller: Caller,
    submissions: SelectAll<BoxStream<'static, Vec<FirstLine>>>,
    /// The ends of the tasks that take long, or are only followed.
    ends: FuturesUnordered<Abortable<BoxFuture<'static, StreamLine>>>,
    /// By index; the handle of one that waits for its task's end.
    open: HashMap<usize, Option<AbortHandle>>,
    /// The submitted tasks that have had no line, with the forgotten ones.
    unanswered: usize,
}

impl Calls {
    pub(super) fn new(node: Node, caller: Caller) -> Self {
        Calls {
            node,
            caller,
            submissions: SelectAll::new(),
            ends: FuturesUnordered::new(),
            open: HashMap::new(),
            unanswered: 0,
        }
    }

    pub(super) fn is_open(&self, index: usize) -> bool {
        self.open.contains_key(&index)
    }

    pub(super) fn count(&self) -> usize {
        self.open.len()
    }

    pub(super) fn unanswered(&self) -> usize {
        self.unanswered
    }

    /// Opens the call of a task, whose submission has to follow.
    pub(super) fn expect(&mut self, index: usize) {
        self.open.insert(index, None);
        self.unanswered += 1;
    }

    pub(super) fn submit(&mut self, submission: Submission) {
        self.submissions.push(submission.0);
    }

    /// Reports the end of an earlier task, with its record.
    pub(super) fn follow(&mut self, index: usize, id: String) {
        self.await_end(
            index,
            record_at_end(self.node.clone(), self.caller.clone(), id),
        );
    }

    /// Sends no further line for a call. Its task continues.
    pub(super) fn forget(&mut self, index: usize) {
        if let Some(Some(end)) = self.open.remove(&index) {
            end.abort();
        }
    }

    fn await_end(
        &mut self,
        index: usize,
        end: impl Future<Output = Result<TaskReport, HttpError>> + Send + 'static,
    ) {
        let (end, handle) = abortable(
            end.map(move |ended| StreamLine::of_end(index, ended))
                .boxed(),
        );
        self.ends.push(end);
        self.open.insert(index, Some(handle));
    }

    /// The next lines, of which there is at least one. Cancel-safe.
    ///
    /// Without `takes_ends`, those of tasks that were already accepted have to wait. The others
    /// never do: a submission has turns that other clients wait for.
    pub(super) async fn next(&mut self, takes_ends: bool) -> Vec<StreamLine> {
        std::future::poll_fn(|context| {
            let lines = self.ready_lines(takes_ends, context);
            if lines.is_empty() {
                Poll::Pending
            } else {
                Poll::Ready(lines)
            }
        })
        .await
    }

    fn ready_lines(&mut self, takes_ends: bool, context: &mut Context<'_>) -> Vec<StreamLine> {
        let mut lines = Vec::new();
        while lines.len() < MAX_JOINED_LINES
            && let Poll::Ready(Some(first)) = self.submissions.poll_next_unpin(context)
        {
            self.unanswered -= first.len();
            for (line, later) in first {
                if self.open.remove(&line.index).is_none() {
                    continue;
                }
                if let (Some(id), Some(accepted)) = (later, &line.accepted) {
                    self.await_end(
                        line.index,
                        outcome_of(self.node.clone(), id, accepted.clone()),
                    );
                }
                lines.push(line);
            }
        }

        let limit = if takes_ends {
            lines.len() + MAX_JOINED_LINES
        } else {
            0
        };
        while lines.len() < limit
            && let Poll::Ready(Some(ended)) = self.ends.poll_next_unpin(context)
        {
            if let Ok(line) = ended {
                self.open.remove(&line.index);
                lines.push(line);
            }
        }
        lines
    }
}

/// Waits for the end of a task that the caller has submitted.
async fn outcome_of(node: Node, id: TaskId, accepted: TaskReply) -> Result<TaskReport, HttpError> {
    let outcome = node.online()?.cluster.follow_outcome(id).await?;
    let mut report = tasks::receipt_report(&outcome);
    report.task = TaskReply {
        kind: accepted.kind,
        input: accepted.input,
        accepted_index: accepted.accepted_index,
        accepted_by: accepted.accepted_by,
        ..report.task
    };
    Ok(report)
}

/// Waits for the end of an earlier task, and returns its record.
async fn record_at_end(node: Node, caller: Caller, id: String) -> Result<TaskReport, HttpError> {
    let id = tasks::parse_id(&id)?;
    let cluster = &node.online()?.cluster;
    let outcome = cluster.follow_outcome(id).await?;
    let record = cluster.ended_task(id).await?;
    tasks::hint_result(&node, &record);

    let mut report = owners::report(&node, &caller, record);
    report.task.outcome_by = Some(outcome.certificate.peer.to_string());
    Ok(report)
}
