//! The leader's queue: a bounded part of the pending tasks of the replicated state, in the order of
//! their turns. Tasks that were accepted together, are [alike](are_alike) and have no input share
//! an entry; the limits count entries. Start with [`Leader::enqueue`] and [`Leader::refill`].

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use ipfs_kit_base::{Cid, NodeId, PeerId, Role};
use ipfs_kit_cluster::{
    local::boot_ms,
    model::{TaskId, TaskRecord, TaskSpec, TaskState, handlers::BYTES, needs::NEEDS, spec::NEAR},
    state::{
        StateError,
        tasks::{BatchId, Positions, Run},
    },
};

use super::{
    holders::Query,
    lanes::{Lanes, Wait},
    leader_core::Leader,
    slots::Demand,
    transfers::InputSize,
    turns::{TaskClass, Turn, Turns},
};
use crate::plan::prefetch::RequeueCause;

/// The maximum number of new tasks in the queue; more stay in the replicated state. A refill may
/// add as many again, so that new tasks do not always come first.
const MAX_QUEUE: usize = 2_000;
/// The maximum number of queued tasks that no connected member can run, so that they do not block
/// the others.
const MAX_UNRUNNABLE: usize = MAX_QUEUE / 2;
/// How many tasks of each class are admitted even to a full queue: they may run on other workers
/// than the backlog does.
const CLASS_SHARE: usize = 256;
/// The interval between refills of the queue from the replicated state.
pub(super) const REFILL_INTERVAL: Duration = Duration::from_secs(5);

/// Whether the scheduler can treat two tasks of one author as one.
pub(super) fn are_alike(a: &TaskSpec, b: &TaskSpec) -> bool {
    let has_place = |spec: &TaskSpec| spec.input.is_some() || spec.params.contains_key(NEAR);
    (&a.kind, a.priority) == (&b.kind, b.priority)
        && a.params.get(NEEDS) == b.params.get(NEEDS)
        && !has_place(a)
        && !has_place(b)
}

/// Pending tasks that would share an entry of the queue.
struct Candidate {
    first: TaskRecord,
    tasks: Vec<TaskId>,
    batch: BatchId,
    /// The member on which their last attempt failed.
    tried: Option<NodeId>,
}

/// An entry of the queue.
#[derive(Clone, Debug)]
pub(super) struct PendingTask {
    /// Its tasks in the order of their turns; only one if it has an input.
    pub tasks: Vec<TaskId>,
    turn: Turn,
    wait: Wait,
    pub author: PeerId,
    pub demand: Arc<Demand>,
    pub input: Option<Cid>,
    pub size: InputSize,
    pub attempts: u32,
    /// The member on which the last attempt failed.
    pub avoid: Option<NodeId>,
    /// The earliest start of the next attempt, by the log's clock.
    pub not_before_ms: u64,
    /// When the task was queued, in milliseconds since boot.
    pub since_ms: u64,
    pub query: Option<Query>,
    /// The members that have answered that they store the input.
    pub holders: BTreeSet<NodeId>,
}

/// Orders the queue: by turn, then in the order of acceptance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QueueKey {
    /// The [`Turn::position`] of the task.
    position: i64,
    batch: BatchId,
    /// Counts the entries. A task cannot name one: it may leave it, and be queued again.
    entry: u64,
}

/// The queue of pending tasks, and the assignments being proposed.
#[derive(Debug, Default)]
pub(super) struct PendingTasks {
    pub queue: BTreeMap<QueueKey, PendingTask>,
    turns: Turns,
    /// The number of the last entry.
    entries: u64,
    /// How many classes have more than their share of the queue.
    large_classes: usize,
    pub keys: HashMap<TaskId, QueueKey>,
    pub lanes: Lanes,
    /// The tasks that wait for a holder, which has not been asked for the size of their input.
    pub unsized_inputs: BTreeSet<QueueKey>,
    /// The task of each holder query, by the query's id.
    pub queries: HashMap<u64, QueueKey>,
    pub next_query: u64,
    /// The tasks whose assignments are being proposed.
    pub in_flight: HashSet<TaskId>,
    /// For assigned tasks with an input, whether the chosen member held it.
    pub held: HashMap<TaskId, bool>,
    /// Whether tasks that could run were left in the replicated state because the queue was full.
    overflowed: bool,
    /// Whether tasks were left in the replicated state because no connected member could run them.
    pub has_skipped: bool,
    /// Where the next refill starts.
    pub cursor: BatchId,
    /// Where [`Leader::search_backlog`] continues while the queue is full.
    search_cursor: Option<BatchId>,
    /// The kinds that no connected member ran when a task was last read, each with that task.
    pub stranded: BTreeMap<String, TaskId>,
}

impl PendingTasks {
    /// Divides those tasks of a run that are neither queued nor being assigned into entries.
    fn candidates(&self, run: &Run) -> Vec<Candidate> {
        let batch = &run.batch;
        let is_new = |at: &usize| {
            !self.in_flight.contains(&batch.ids[*at]) && !self.keys.contains_key(&batch.ids[*at])
        };
        let new = Vec::from_iter(run.positions.iter().filter(is_new));

        let candidate = |positions: &[usize]| Candidate {
            first: run.part(Positions::one(positions[0])).first(),
            tasks: positions.iter().map(|at| batch.ids[*at]).collect(),
            batch: batch.id,
            tried: run.detail.tried.last().copied(),
        };
        new.chunk_by(|a, b| are_alike(&batch.specs[*a], &batch.specs[*b]))
            .map(candidate)
            .collect()
    }

    fn add(&mut self, candidate: Candidate) {
        let Candidate {
            first: ref record,
            tasks,
            batch,
            tried,
        } = candidate;

        self.entries += 1;
        let turn = self.turns.give(self.entries, record, tasks.len());
        let key = QueueKey {
            position: turn.position,
            batch,
            entry: self.entries,
        };
        self.keys.extend(tasks.iter().map(|task| (*task, key)));

        let input = record.spec.near();
        let bytes = record
            .spec
            .params
            .get(BYTES)
            .and_then(|bytes| bytes.parse().ok());
        let waiting = PendingTask {
            tasks,
            turn,
            wait: Wait::default(),
            author: record.spec.author,
            demand: Demand::of(&record.spec),
            input,
            size: bytes.map_or(InputSize::Unasked, InputSize::Bytes),
            attempts: record.attempts,
            avoid: match RequeueCause::of(record) {
                RequeueCause::Failed => tried,
                RequeueCause::Returned => None,
            },
            not_before_ms: record.not_before_ms,
            since_ms: boot_ms(),
            query: None,
            holders: BTreeSet::new(),
        };

        self.queue.insert(key, waiting);
        self.review_now(key);
        if self.turns.waiting(turn.class) == CLASS_SHARE + 1 {
            self.large_classes += 1;
        }

        if self.queue.len() > 2 * MAX_QUEUE
            && let Some((&displaced, waiting)) = self.next_to_displace()
        {
            let (turn, count) = (waiting.turn, waiting.tasks.len());
            self.turns.give_back(turn, count);
            self.remove(displaced);
            // The displaced tasks come back before those that were accepted later.
            self.cursor = self.cursor.min(displaced.batch);
        }
    }

    /// The last task of a class that has more than its share of the queue, or else the last of all.
    fn next_to_displace(&self) -> Option<(&QueueKey, &PendingTask)> {
        let is_large = |waiting: &PendingTask| self.turns.waiting(waiting.turn.class) > CLASS_SHARE;
        self.queue
            .iter()
            .rfind(|(_, waiting)| self.large_classes == 0 || is_large(waiting))
    }

    /// Whether a task gets into a full queue: its class has less than its share and another has
    /// more, or its turn is before that of the task that it displaces.
    fn displaces(&self, record: &TaskRecord) -> bool {
        let turn = self.turns.next(record);
        self.large_classes > 0 && self.turns.waiting(turn.class) < CLASS_SHARE
            || self
                .next_to_displace()
                .is_some_and(|(last, _)| turn.position < last.position)
    }

    /// Removes a task that needs no assignment any more.
    pub(super) fn forget(&mut self, task: &TaskId) {
        self.in_flight.remove(task);
        self.unqueue(task);
    }

    /// Forgets a task that has ended.
    pub(super) fn ended(&mut self, task: &TaskId) {
        self.forget(task);
        self.held.remove(task);
    }

    /// The tasks of an entry that have their turns before the next entry; at least one.
    pub(super) fn next_tasks(&self, key: QueueKey) -> &[TaskId] {
        let mut entries = self.queue.range(key..);
        let Some((_, waiting)) = entries.next().filter(|(found, _)| **found == key) else {
            return &[];
        };

        let next = entries.next();
        let turns = next.map_or(usize::MAX, |(next, _)| {
            (next.position - key.position) as usize
        });
        &waiting.tasks[..turns.clamp(1, waiting.tasks.len())]
    }

    /// Takes the first tasks of an entry, whose assignments are about to be proposed.
    pub(super) fn take(&mut self, key: QueueKey, count: usize) -> Vec<TaskId> {
        self.turns.advance_to(key.position + count as i64 - 1);
        let Some(waiting) = self.queue.get_mut(&key) else {
            return Vec::new();
        };

        let taken = Vec::from_iter(waiting.tasks.drain(..count));
        if waiting.tasks.is_empty() {
            self.remove(key);
        } else {
            self.move_back(key, count);
        }
        for task in &taken {
            self.keys.remove(task);
        }
        self.in_flight.extend(&taken);
        taken
    }

    /// Moves an entry without an input back by the turns that it has had.
    fn move_back(&mut self, key: QueueKey, turns: usize) {
        let Some(mut waiting) = self.queue.remove(&key) else {
            return;
        };
        waiting.turn = self.turns.skip(key.entry, waiting.turn, turns);
        let later = QueueKey {
            position: waiting.turn.position,
            ..key
        };

        self.lanes.remove(key, waiting.turn.class, &waiting.wait);
        self.lanes.insert(later, waiting.turn.class, &waiting.wait);
        let tasks = waiting.tasks.iter();
        self.keys.extend(tasks.map(|task| (*task, later)));
        self.queue.insert(later, waiting);
    }

    /// Whether the member to which the task was assigned held its input; `None` without an input,
    /// and if an earlier leader assigned it.
    pub(super) fn was_held(&self, task: &TaskId) -> Option<bool> {
        self.held.get(task).copied()
    }

    /// After missed events: drops the assignments of tasks that are neither `pending` nor being
    /// submitted.
    pub(super) fn settle(&mut self, pending: impl Fn(&TaskId) -> bool) {
        self.in_flight.retain(pending);
        self.held.clear();
    }

    fn unqueue(&mut self, task: &TaskId) {
        let Some(key) = self.keys.remove(task) else {
            return;
        };
        if let Some(waiting) = self.queue.get_mut(&key) {
            waiting.tasks.retain(|other| other != task);
            if waiting.tasks.is_empty() {
                self.remove(key);
            }
        }
    }

    fn remove(&mut self, key: QueueKey) {
        let Some(waiting) = self.queue.remove(&key) else {
            return;
        };
        for task in &waiting.tasks {
            self.keys.remove(task);
        }

        self.turns.end(key.entry, waiting.turn);
        if self.turns.waiting(waiting.turn.class) == CLASS_SHARE {
            self.large_classes -= 1;
        }

        self.lanes.remove(key, waiting.turn.class, &waiting.wait);
        self.unsized_inputs.remove(&key);
        if let Some(query) = waiting.query {
            self.queries.remove(&query.id);
        }
    }

    /// Moves a task to other lanes.
    pub(crate) fn set_wait(&mut self, key: QueueKey, wait: Wait) {
        let Some(waiting) = self.queue.get_mut(&key) else {
            return;
        };
        self.lanes.remove(key, waiting.turn.class, &waiting.wait);
        self.lanes.insert(key, waiting.turn.class, &wait);
        waiting.wait = wait;
    }

    /// Lets the next round decide what a task waits for.
    pub(crate) fn review_now(&mut self, key: QueueKey) {
        self.set_wait(key, Wait::until(0));
    }

    /// Replaces a task's query, and forgets the answers to the earlier one.
    pub(super) fn set_query(&mut self, key: QueueKey, query: Option<Query>) {
        let Some(waiting) = self.queue.get_mut(&key) else {
            return;
        };

        waiting.holders.clear();
        if let Some(query) = &query {
            self.queries.insert(query.id, key);
        }
        if let Some(earlier) = std::mem::replace(&mut waiting.query, query) {
            self.queries.remove(&earlier.id);
        }
    }

    /// Whether the queue should be refilled before the regular time.
    pub(crate) fn needs_refill(&self) -> bool {
        self.overflowed && self.queue.len() < MAX_QUEUE
    }

    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }
}

impl Leader {
    /// Queues those of `tasks` that are pending.
    pub(super) fn enqueue_by_id(&mut self, tasks: &[TaskId]) {
        match self.raft.state().runs_of(tasks.iter().copied()) {
            Ok(runs) => runs.iter().for_each(|run| self.enqueue(run, false)),
            Err(e) => error!("failed to read tasks: {e}"),
        }
    }

    /// Queues the tasks of a run, if they are pending. They wait until their deadlines, even if no
    /// member runs their kind any longer.
    ///
    /// If none runs the kind of a task that `is_new`, it was published by mistake, and fails: unlike
    /// a refusal, that reaches its author at any rate.
    pub(super) fn enqueue(&mut self, run: &Run, is_new: bool) {
        if self.is_paused || run.status.state.is_final() {
            return;
        }
        self.watch_deadlines(run);
        if run.status.state != TaskState::Pending {
            return;
        }

        for candidate in self.pending.candidates(run) {
            let first = &candidate.first;
            if is_new
                && let Some(reason) = self.unknown_kind_error(&first.spec.kind)
                && self.fail_tasks(&candidate.tasks, reason)
            {
                continue;
            }

            let is_runnable = self.can_run(&Demand::of(&first.spec));
            let fits = first.attempts > 0
                || self.has_capacity(is_runnable, MAX_QUEUE)
                || (is_runnable && self.pending.displaces(first));
            self.pending.overflowed |= !fits && is_runnable;
            self.pending.has_skipped |= !fits && !is_runnable;
            if fits {
                self.pending.add(candidate);
            }
        }
    }

    pub(super) fn watch_deadlines(&mut self, run: &Run) {
        let deadline = |(task, spec)| (run.batch.deadline_ms(spec), task);
        self.deadlines.extend(run.tasks().map(deadline));
    }

    /// Whether a connected member runs this kind on a machine that meets the needs.
    pub(super) fn can_run(&mut self, demand: &Arc<Demand>) -> bool {
        self.runs(&demand.kind)
            && (demand.needs.is_empty()
                || [Role::Worker, Role::Master]
                    .into_iter()
                    .any(|role| !self.index(demand, role, boot_ms()).able.is_empty()))
    }

    /// Whether the queue has capacity for another task. `limit` applies to runnable tasks.
    fn has_capacity(&self, is_runnable: bool, limit: usize) -> bool {
        let limit = if is_runnable { limit } else { MAX_UNRUNNABLE };
        self.pending.len() < limit
    }

    /// Fills the queue with pending tasks of the replicated state; the next call continues where
    /// this one stopped.
    pub(crate) fn refill(&mut self) {
        self.last_refill_ms = boot_ms();
        if self.is_paused {
            return;
        }
        self.pending.turns.prune();
        let state = self.raft.state();
        self.pending.stranded.retain(|_, task| {
            matches!(state.task(task), Ok(Some(record)) if record.state == TaskState::Pending)
        });

        let demands: HashMap<_, _> = self
            .pending
            .queue
            .values()
            .map(|waiting| (waiting.turn.class, waiting.demand.clone()))
            .collect();
        let mut runnable: HashMap<_, _> = demands
            .iter()
            .map(|(class, demand)| (*class, self.can_run(demand)))
            .collect();

        let unrunnable = self
            .pending
            .queue
            .iter()
            .filter(|(_, waiting)| !runnable[&waiting.turn.class]);
        let unrunnable = Vec::from_iter(unrunnable.skip(MAX_UNRUNNABLE).map(|(key, _)| *key));
        for key in &unrunnable {
            self.pending.remove(*key);
        }
        self.pending.has_skipped |= !unrunnable.is_empty();

        let filled = match self.fill_in_order(&mut runnable) {
            Ok(true) => self.search_backlog(&mut runnable),
            Ok(false) => {
                self.pending.search_cursor = None;
                Ok(())
            }
            Err(e) => Err(e),
        };
        if let Err(e) = filled {
            error!("failed to read the pending tasks: {e}");
        }
    }

    /// As [`Leader::can_run`], with the result for each class cached in `known`.
    fn runs_class(&mut self, known: &mut HashMap<TaskClass, bool>, record: &TaskRecord) -> bool {
        let kind = &record.spec.kind;
        if !self.runs(kind) && !self.pending.stranded.contains_key(kind) {
            self.pending.stranded.insert(kind.clone(), record.id);
        }

        *known
            .entry(TaskClass::of(&record.spec))
            .or_insert_with(|| self.can_run(&Demand::of(&record.spec)))
    }

    /// Adds the next page of pending tasks; returns whether the queue got full before its end.
    fn fill_in_order(
        &mut self,
        classes: &mut HashMap<TaskClass, bool>,
    ) -> Result<bool, StateError> {
        let (page, next) = self.pending_page(self.pending.cursor)?;
        let mut stopped_at = None;
        let mut has_runnable = false;
        for run in &page {
            self.watch_deadlines(run);
            self.fail_missing_versions(run);

            has_runnable |= self.runs_class(classes, &run.first());
            for candidate in self.pending.candidates(run) {
                let is_runnable = self.runs_class(classes, &candidate.first);
                let fits = self.has_capacity(is_runnable, 2 * MAX_QUEUE);
                self.pending.has_skipped |= !fits && !is_runnable;
                if !fits && is_runnable {
                    stopped_at.get_or_insert(candidate.batch);
                } else if fits && stopped_at.is_none() {
                    self.pending.add(candidate);
                }
            }
        }

        let is_worth_reading_on = has_runnable || self.pending.len() > MAX_UNRUNNABLE;
        self.pending.overflowed = stopped_at.is_some() || (next.is_some() && is_worth_reading_on);
        self.pending.cursor = stopped_at.or(next).unwrap_or_default();
        Ok(stopped_at.is_some())
    }

    /// The pending tasks from a batch on, and where the next page starts unless this is the last.
    fn pending_page(&self, first: BatchId) -> Result<(Vec<Run>, Option<BatchId>), StateError> {
        let state = self.raft.state();
        let page = state.runs_in(TaskState::Pending, first, MAX_QUEUE)?;

        let is_full = page.iter().map(Run::count).sum::<usize>() >= MAX_QUEUE;
        let next = page.last().filter(|_| is_full);
        let next = next.map(|last| last.batch.id.next());
        Ok((page, next))
    }

    /// Fails the tasks of a run that require a version of their handler which no member has any
    /// more.
    fn fail_missing_versions(&mut self, run: &Run) {
        for (task, spec) in run.tasks() {
            if !self.pending.in_flight.contains(&task)
                && let Some(reason) = self.missing_version_error(spec, run.batch.accepted_ms)
            {
                self.fail_tasks(&[task], reason);
            }
        }
    }

    /// Reads a page behind a full queue for the tasks of other authors and classes, which a new
    /// leader has never enqueued.
    fn search_backlog(&mut self, classes: &mut HashMap<TaskClass, bool>) -> Result<(), StateError> {
        let first = self.pending.search_cursor.unwrap_or(self.pending.cursor);
        let (page, next) = self.pending_page(first)?;
        self.pending.search_cursor = next;

        for run in &page {
            for candidate in self.pending.candidates(run) {
                let first = &candidate.first;
                if self.runs_class(classes, first) && self.pending.displaces(first) {
                    self.watch_deadlines(run);
                    self.pending.add(candidate);
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
