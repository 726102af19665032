//! An order: tasks that one caller submits together. It is the only way to submit, for one task as
//! for a thousand, over pubsub as by a call to a master.
//!
//! An order queues its specs, and repeats each until it is accepted, refused or out of time. That is
//! safe because equal specs are one task. Concurrent orders share their messages and signatures.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::time::Instant;

use ipfs_kit_base::{
    HasKind, Kind,
    backoff::Backoff,
    retry::{self, Retry},
    time,
};
use ipfs_kit_cluster::{
    link::{Link, calls::LAST_ATTEMPT, server::MAX_WAIT_MS},
    model::{
        ClusterError, ReceiptBody, TaskId, TaskRecord, TaskSpec,
        batch::ProvenReceipt,
        refused,
        spec::{MAX_LIFE_MS, check_author},
        view::Via,
    },
};

use super::{
    Submitter,
    batch_calls::{self, Call},
    board::{News, Watch},
    coalesce::Outgoing,
    publisher::{self, Reach, republish_delay},
    submit::{self, PENDING_REASON_TIMEOUT},
};

/// After this many publications without an answer, this member doubts that it knows the leader.
const PUBLICATIONS_TO_LEADER: u32 = 3;
/// An accepted spec is published again after this time, in case its outcome was lost.
const OUTCOME_DELAY: Duration = Duration::from_secs(2);
/// The backoff between calls while the cluster has no room for a task. It grows further than
/// [`retry::REQUEST`], to relieve a leader that is already busy.
const BUSY_BACKOFF: Backoff = Backoff {
    base: Duration::from_millis(100),
    max: Duration::from_secs(1),
};

/// How the tasks of an order are submitted.
#[derive(Clone, Copy)]
pub struct OrderOptions {
    pub via: Via,
    /// The time limit for their acceptance.
    pub timeout: Duration,
    /// How long to wait for them to end, 20 s at most.
    pub wait: Option<Duration>,
    /// Whether receipts are needed even where a master could answer with records, which is faster.
    pub needs_receipts: bool,
    /// Whether a worker or a leecher repeats a call that is refused for lack of room.
    pub waits_for_room: bool,
}

impl OrderOptions {
    /// The options for getting the receipts of the acceptance.
    pub fn new(via: Via, timeout: Duration) -> Self {
        OrderOptions {
            via,
            timeout,
            wait: None,
            needs_receipts: true,
            waits_for_room: true,
        }
    }
}

/// An accepted task: its receipts, or its record.
pub enum Accepted {
    Receipts {
        accepted: ProvenReceipt,
        outcome: Option<ProvenReceipt>,
    },
    Record(Box<TaskRecord>),
}

/// A task's position in its order, with its result.
pub type Settled = (usize, Result<Accepted, ClusterError>);

/// A task that has no result yet.
struct Open {
    spec: Arc<TaskSpec>,
    accepted: Option<ProvenReceipt>,
    outcome: Option<ProvenReceipt>,
    /// How often it was sent since it was last refused for lack of room.
    unanswered: u32,
    repeat_at: Option<Instant>,
    /// When the wait for its next receipt ends. A call has its own limit.
    gives_up_at: Option<Instant>,
    /// The failure of a call after which the task may have been accepted.
    doubt: Option<ClusterError>,
}

/// Tasks on their way into the cluster. Dropping it ends the repetitions, and no accepted task.
pub struct Order {
    author: Arc<Submitter>,
    options: OrderOptions,
    began: Instant,
    watch: Watch,
    tasks: Vec<Option<Open>>,
    open: usize,
    settled: Vec<Settled>,
    /// No task is due before this time.
    next_due: Option<Instant>,
    /// How often specs were sent.
    rounds: u32,
    retry: Retry,
    /// Calls that go on meanwhile. One may end with the reason why the leader accepts no task.
    inquiries: FuturesUnordered<BoxFuture<'static, Option<String>>>,
    /// When the leader is asked for that reason, unless all tasks are accepted by then.
    inquires_at: Option<Instant>,
    reason: Option<String>,
}

impl Order {
    /// Submits specs of this member. An invalid one fails alone.
    pub fn new(author: Arc<Submitter>, specs: Vec<TaskSpec>, mut options: OrderOptions) -> Self {
        options.timeout = options.timeout.min(Duration::from_millis(MAX_LIFE_MS));
        let max_wait = Duration::from_millis(MAX_WAIT_MS.into());
        options.wait = options.wait.map(|wait| wait.min(max_wait));

        let began = time::timer_now();
        let is_published = options.via == Via::Gossip;
        let gives_up_at = is_published.then_some(began + options.timeout);
        let watch = author.board.watch(specs.iter().map(TaskSpec::id).collect());

        let now_ms = author.link.log_ms();
        let mut settled = Vec::new();
        let mut tasks = Vec::with_capacity(specs.len());
        for (number, spec) in specs.into_iter().enumerate() {
            let checked = check(&author.link, &spec, now_ms);
            tasks.push(checked.is_ok().then(|| Open {
                spec: Arc::new(spec),
                accepted: None,
                outcome: None,
                unanswered: 0,
                repeat_at: Some(began),
                gives_up_at,
                doubt: None,
            }));
            settled.extend(checked.err().map(|error| (number, Err(error))));
        }

        let inquiry_time = PENDING_REASON_TIMEOUT.min(options.timeout / 2);
        let mut order = Order {
            author,
            options,
            began,
            watch,
            open: tasks.len() - settled.len(),
            tasks,
            settled,
            next_due: None,
            rounds: 0,
            retry: Retry::new(if is_published {
                retry::REQUEST
            } else {
                BUSY_BACKOFF
            }),
            inquiries: FuturesUnordered::new(),
            inquires_at: gives_up_at.map(|at| at - inquiry_time),
            reason: None,
        };
        order.handle_due(began);
        order
    }

    /// The ids of its tasks.
    pub fn ids(&self) -> &[TaskId] {
        &self.watch.tasks
    }

    /// The next results, as soon as there are any; `None` after the last. Cancel-safe.
    pub async fn next(&mut self) -> Option<Vec<Settled>> {
        while self.settled.is_empty() && self.open > 0 {
            let timer = tokio::time::sleep_until(self.next_due.unwrap_or(self.began));
            tokio::select! {
                biased;
                news = self.watch.inbox.next() => self.hear(news),
                Some(reason) = self.inquiries.next() => self.reason = reason.or(self.reason.take()),
                () = timer, if self.next_due.is_some() => self.handle_due(time::timer_now()),
                () = self.author.link.tasks.stopped() => {
                    for number in 0..self.tasks.len() {
                        self.give_up(number, |order| submit::membership_error(&order.author.link));
                    }
                }
            }
        }
        (!self.settled.is_empty()).then(|| std::mem::take(&mut self.settled))
    }

    /// The results of all its tasks, in their order.
    pub async fn finish(mut self) -> Vec<(TaskId, Result<Accepted, ClusterError>)> {
        let mut results = Vec::from_iter(self.tasks.iter().map(|_| None));
        while let Some(settled) = self.next().await {
            for (number, result) in settled {
                results[number] = Some((self.ids()[number], result));
            }
        }
        results.into_iter().flatten().collect()
    }

    fn schedule(&mut self, at: Instant) {
        self.next_due = Some(self.next_due.map_or(at, |due| due.min(at)));
    }

    fn settle(&mut self, number: usize, result: Result<Accepted, ClusterError>) {
        if self.tasks[number].take().is_some() {
            self.open -= 1;
            self.settled.push((number, result));
        }
    }

    /// Stops waiting for a task. It is accepted even if its outcome has not arrived.
    fn give_up(&mut self, number: usize, error: impl FnOnce(&Order) -> ClusterError) {
        let Some(task) = &mut self.tasks[number] else {
            return;
        };
        let Some(accepted) = task.accepted.take() else {
            return self.settle(number, Err(error(self)));
        };

        let outcome = task.outcome.take();
        if outcome.is_none() && self.options.via == Via::Gossip {
            let mut published = self.author.published.lock();
            published.put(self.watch.tasks[number], task.spec.clone());
        }
        self.settle(number, Ok(Accepted::Receipts { accepted, outcome }));
    }

    fn timeout_error(&self, number: usize) -> ClusterError {
        let reason = self.reason.as_ref().map(|reason| format!(": {reason}"));
        let (task, reason) = (self.ids()[number], reason.unwrap_or_default());
        ClusterError::Timeout {
            what: format!("a leader to accept task {task}{reason}"),
            limit: self.options.timeout,
        }
    }

    /// Ends the waits that are over, and sends the specs that are due.
    fn handle_due(&mut self, now: Instant) {
        let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= now);
        if self.inquires_at.take_if(|at| *at <= now).is_some() {
            self.inquire();
        }

        let mut due = Vec::new();
        for number in 0..self.tasks.len() {
            match &self.tasks[number] {
                Some(task) if is_due(task.gives_up_at) && self.rounds > 0 => {
                    self.give_up(number, |order| order.timeout_error(number));
                }
                Some(task) if is_due(task.repeat_at) => due.push(number),
                _ => {}
            }
        }
        if !due.is_empty() {
            self.rounds += 1;
            match self.options.via {
                Via::Gossip => self.publish(due, now),
                Via::Direct => self.call(due, now),
            }
        }

        let open = self.tasks.iter().flatten();
        let times = open.flat_map(|task| [task.repeat_at, task.gives_up_at]);
        self.next_due = times.chain([self.inquires_at]).flatten().min();
    }

    /// Marks tasks as sent, and returns them with the way that `way` chooses for each.
    fn outgoing<W>(
        &mut self,
        numbers: Vec<usize>,
        mut way: impl FnMut(&mut Open) -> W,
    ) -> Vec<Outgoing<W>> {
        let outgoing = |number: usize| {
            let task = self.tasks[number].as_mut()?;
            task.repeat_at = None;
            Some(Outgoing {
                task: self.watch.tasks[number],
                spec: task.spec.clone(),
                way: way(task),
                address: self.watch.inbox.address(number),
            })
        };
        numbers.into_iter().filter_map(outgoing).collect()
    }

    fn publish(&mut self, numbers: Vec<usize>, now: Instant) {
        // One delay for all, so that they stay together.
        let most = numbers.iter().filter_map(|at| self.tasks[*at].as_ref());
        let most = most.map(|task| task.unanswered).max().unwrap_or(0);
        let repeat_at = now + republish_delay(most + 1);

        let specs = self.outgoing(numbers, |task| {
            task.repeat_at = Some(repeat_at);
            task.unanswered += 1;
            match task.unanswered > PUBLICATIONS_TO_LEADER && task.accepted.is_none() {
                true => Reach::AllMasters,
                false => Reach::Leader,
            }
        });
        publisher::enqueue(&self.author, specs);
    }

    fn call(&mut self, numbers: Vec<usize>, now: Instant) {
        let wait = self.options.wait.filter(|_| !self.options.needs_receipts);
        let remaining = wait.map(|wait| wait.saturating_sub(now - self.began));
        let call = Call {
            wait_ms: remaining.map(|wait| wait.as_millis() as u32),
            deadline: self.call_deadline(now),
        };

        let specs = self.outgoing(numbers, |_| call);
        batch_calls::enqueue(&self.author, specs);
    }

    /// Until when a call looks for a leader. One that is repeated has at least a short time.
    fn call_deadline(&self, now: Instant) -> Instant {
        let deadline = self.began + self.options.timeout;
        match self.rounds {
            0 | 1 => deadline,
            _ => deadline.max(now + LAST_ATTEMPT),
        }
    }

    /// Asks the leader why it has not accepted the first such task.
    fn inquire(&mut self) {
        let is_unaccepted =
            |task: &Option<Open>| task.as_ref().is_some_and(|it| it.accepted.is_none());
        if let Some(number) = self.tasks.iter().position(is_unaccepted) {
            let (author, task) = (self.author.clone(), self.ids()[number]);
            self.inquiries.push(Box::pin(async move {
                let _permit = author.inquiries.acquire().await;
                submit::waits(&author.link, task).await
            }));
        }
    }

    fn hear(&mut self, news: Vec<(usize, News)>) {
        let now = time::timer_now();
        // One delay for all that have to be sent again, so that they stay together.
        let mut retry_at = None;

        for (number, news) in news {
            let Some(task) = &mut self.tasks[number] else {
                continue;
            };
            match news {
                News::Receipt(receipt) => self.hear_receipt(number, receipt, now),
                News::Progress(progress) => {
                    let spec = TaskSpec::clone(&task.spec);
                    let record = progress.into_record(self.ids()[number], spec);
                    self.settle(number, Ok(Accepted::Record(Box::new(record))));
                }
                _ if task.accepted.is_some() => {}
                // The leader has been reached, so the next publication goes to it again.
                News::Refusal(refusal) if refusal.kind == Kind::Busy => {
                    task.unanswered = task.unanswered.min(PUBLICATIONS_TO_LEADER - 1);
                }
                News::Refusal(refusal) => {
                    let message = format!("task {} is refused: {}", refusal.task, refusal.message);
                    self.settle(number, Err(refused(refusal.kind, message)));
                }
                News::Unsent => {
                    let at = *retry_at.get_or_insert_with(|| now + self.retry.next_delay());
                    task.unanswered = task.unanswered.saturating_sub(1);
                    task.repeat_at = Some(at);
                    self.schedule(at);
                }
                News::Interrupted(error) => {
                    task.doubt = Some(error);
                    task.repeat_at =
                        Some(*retry_at.get_or_insert_with(|| now + self.retry.next_delay()));
                    self.schedule(now);
                }
                News::Failed(error) => {
                    let at = *retry_at.get_or_insert_with(|| now + self.retry.next_delay());
                    self.hear_failure(number, error, at);
                }
            }
        }
    }

    fn hear_receipt(&mut self, number: usize, receipt: ProvenReceipt, now: Instant) {
        let Some(task) = &mut self.tasks[number] else {
            return;
        };
        // A call that waits for the end has to return the record.
        let (via, wait) = (self.options.via, self.options.wait);
        if via == Via::Direct && wait.is_some() && !self.options.needs_receipts {
            return;
        }

        let is_acceptance = matches!(receipt.body(), ReceiptBody::Accepted { .. });
        let is_new = is_acceptance && task.accepted.is_none();
        match is_acceptance {
            true => task.accepted = Some(receipt),
            false => task.outcome = wait.map(|_| receipt),
        }

        match wait.filter(|_| task.outcome.is_none()) {
            _ if task.accepted.is_none() => {}
            None => self.give_up(number, |order| order.timeout_error(number)),
            Some(wait) if is_new => {
                task.gives_up_at = Some(now + wait);
                task.repeat_at = (via == Via::Gossip).then_some(now + OUTCOME_DELAY);
                self.schedule(now + wait.min(OUTCOME_DELAY));
                if via == Via::Direct {
                    let (author, task) = (self.author.clone(), self.ids()[number]);
                    // The outcome arrives as news.
                    let asking = async move { submit::outcome(&author, task, wait).await };
                    self.inquiries.push(asking.map(|_| None).boxed());
                }
            }
            Some(_) => {}
        }
    }

    /// Handles a failed call: it is repeated at `retry_at` if that may help, and there is time.
    fn hear_failure(&mut self, number: usize, error: ClusterError, retry_at: Instant) {
        let id = self.ids()[number];
        let Some(task) = &mut self.tasks[number] else {
            return;
        };

        let is_busy = error.kind() == Kind::Busy;
        let is_unanswered = matches!(
            error,
            ClusterError::NoLeader { .. } | ClusterError::Timeout { .. }
        );
        let waits_for_room = self.options.waits_for_room && self.author.link.master.is_none();
        // If the limit cut the next call short, the task could be accepted unknown to the caller.
        let has_time = retry_at + LAST_ATTEMPT < self.began + self.options.timeout;

        if has_time && (is_unanswered || (is_busy && waits_for_room)) {
            task.doubt = is_unanswered.then_some(error).or(task.doubt.take());
            task.repeat_at = Some(retry_at);
            return self.schedule(retry_at);
        }

        let error = task.doubt.take().filter(|_| is_busy).unwrap_or(error);
        self.settle(number, Err(with_task(error, id, self.options.timeout)));
    }
}

/// Validates a spec before it is sent. The masters do so too, but publish only a few refusals a
/// second.
fn check(link: &Link, spec: &TaskSpec, now_ms: u64) -> Result<(), ClusterError> {
    spec.check(&link.cluster, now_ms)?;
    check_author(link.role, &spec.kind).map_err(|why| refused(Kind::Denied, why))
}

/// Names the task in an error that leaves open whether it was accepted within `limit`.
fn with_task(error: ClusterError, task: TaskId, limit: Duration) -> ClusterError {
    let hint = format!("the task may still be accepted; check with `ipfs-kit task status {task}`");
    match error {
        ClusterError::NoLeader { reason } => ClusterError::NoLeader {
            reason: format!("{reason}; {hint}"),
        },
        ClusterError::Timeout { what, .. } => ClusterError::Timeout {
            what: format!("{what}; {hint}"),
            limit,
        },
        error => error,
    }
}
