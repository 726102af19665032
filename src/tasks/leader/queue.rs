//! The leader's queue: a bounded part of the pending tasks of the replicated state, in the order of
//! their turns. Start with [`Leader::enqueue`] and [`Leader::refill`].

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use ipfs_kit_base::{Cid, NodeId, PeerId, Role};
use ipfs_kit_cluster::{
    local::boot_ms,
    model::{TaskId, TaskRecord, TaskState, handlers::BYTES},
    state::StateError,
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

/// A task in the queue.
#[derive(Clone, Debug)]
pub(super) struct PendingTask {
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

/// The position after a pending task, by its log index and id; `None` is before the first.
type Cursor = Option<(u64, TaskId)>;

/// Orders the queue: by turn, then in the order of acceptance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QueueKey {
    /// The [`Turn::position`] of the task.
    position: i64,
    accepted_index: u64,
    pub task: TaskId,
}

/// The queue of pending tasks, and the assignments being proposed.
#[derive(Debug, Default)]
pub(super) struct PendingTasks {
    pub queue: BTreeMap<QueueKey, PendingTask>,
    turns: Turns,
    /// How many classes have more than their share of the queue.
    large_classes: usize,
    pub keys: HashMap<TaskId, QueueKey>,
    pub lanes: Lanes,
    /// The tasks that wait for a holder, which has not been asked for the size of their input.
    pub unsized_inputs: BTreeSet<QueueKey>,
    /// The task of each holder query, by the query's id.
    pub queries: HashMap<u64, QueueKey>,
    pub next_query: u64,
    /// Assignments being proposed, by task.
    pub in_flight: HashMap<TaskId, NodeId>,
    /// For assigned tasks with an input, whether the chosen member held it.
    pub held: HashMap<TaskId, bool>,
    /// Whether tasks that could run were left in the replicated state because the queue was full.
    overflowed: bool,
    /// Whether tasks were left in the replicated state because no connected member could run them.
    pub has_skipped: bool,
    /// Where the next refill starts.
    pub cursor: Cursor,
    /// Where [`Leader::search_backlog`] continues while the queue is full.
    search_cursor: Cursor,
    /// The kinds that no connected member ran when a task was last read, each with that task.
    pub stranded: BTreeMap<String, TaskId>,
}

impl PendingTasks {
    fn add(&mut self, record: &TaskRecord, tried: Option<NodeId>) {
        if self.keys.contains_key(&record.id) || self.in_flight.contains_key(&record.id) {
            return;
        }

        let turn = self.turns.give(record);
        let key = QueueKey {
            position: turn.position,
            accepted_index: record.accepted_index,
            task: record.id,
        };
        let input = record.spec.near();
        let bytes = record
            .spec
            .params
            .get(BYTES)
            .and_then(|bytes| bytes.parse().ok());
        let waiting = PendingTask {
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

        self.keys.insert(record.id, key);
        self.queue.insert(key, waiting);
        self.review_now(key);
        if self.turns.waiting(turn.class) == CLASS_SHARE + 1 {
            self.large_classes += 1;
        }

        if self.queue.len() > 2 * MAX_QUEUE
            && let Some((&displaced, &PendingTask { turn, .. })) = self.next_to_displace()
        {
            self.turns.give_back(turn);
            self.unqueue(&displaced.task);
            // The displaced task comes back before the tasks that were accepted later.
            self.cursor = self
                .cursor
                .min(Some((displaced.accepted_index, TaskId([0; 32]))));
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

    /// Marks the task's assignment to `node` as being proposed.
    pub(super) fn take(&mut self, task: TaskId, node: NodeId) {
        if let Some(key) = self.keys.get(&task) {
            self.turns.advance_to(key.position);
        }
        self.unqueue(&task);
        self.in_flight.insert(task, node);
    }

    /// Whether an assignment of the task is being proposed.
    fn is_in_flight(&self, task: &TaskId) -> bool {
        self.in_flight.contains_key(task)
    }

    /// Whether the member to which the task was assigned held its input; `None` without an input,
    /// and if an earlier leader assigned it.
    pub(super) fn was_held(&self, task: &TaskId) -> Option<bool> {
        self.held.get(task).copied()
    }

    /// Records that the task's assignment is in the log.
    pub(super) fn placed(&mut self, task: &TaskId) {
        self.forget(task);
    }

    /// After missed events: drops the assignments of tasks that are neither `pending` nor being
    /// submitted.
    pub(super) fn settle(&mut self, pending: impl Fn(&TaskId) -> bool) {
        self.in_flight.retain(|task, _| pending(task));
        self.held.clear();
    }

    fn unqueue(&mut self, task: &TaskId) {
        let Some(key) = self.keys.remove(task) else {
            return;
        };
        let Some(waiting) = self.queue.remove(&key) else {
            return;
        };

        self.turns.end(*task, waiting.turn);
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
    /// Adds a pending task to the queue. It waits until its deadline, even if no member runs its
    /// kind any longer.
    pub(super) fn enqueue(&mut self, task: TaskId) {
        self.enqueue_as(task, false);
    }

    /// Adds a task that has just been accepted. If no member runs its kind, it was published by
    /// mistake, and fails: unlike a refusal, that reaches its author at any rate.
    pub(super) fn enqueue_new(&mut self, task: TaskId) {
        self.enqueue_as(task, true);
    }

    fn enqueue_as(&mut self, task: TaskId, is_new: bool) {
        let record = match self.raft.state().task(&task) {
            Ok(Some(record)) if !record.state.is_final() => record,
            Ok(_) => return,
            Err(e) => return error!("failed to read a task: {e}"),
        };
        self.deadlines.insert((record.spec.not_after_ms, task));

        let is_pending = record.state == TaskState::Pending;
        if is_pending
            && is_new
            && let Some(reason) = self.unknown_kind_error(&record.spec.kind)
            && self.fail_task(&record, reason)
        {
            return;
        }

        let is_runnable = self.can_run(&Demand::of(&record.spec));
        let fits = record.attempts > 0
            || self.has_capacity(is_runnable, MAX_QUEUE)
            || (is_runnable && self.pending.displaces(&record));
        self.pending.overflowed |= !fits && is_runnable;
        self.pending.has_skipped |= !fits && !is_runnable;
        if is_pending && fits {
            self.pending.add(&record, self.last_tried(&record));
        }
    }

    /// The member on which the task's last attempt failed.
    fn last_tried(&self, record: &TaskRecord) -> Option<NodeId> {
        if record.attempts == 0 {
            None
        } else {
            self.raft.state().task_tried(&record.id).ok()?.pop()
        }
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
        let unrunnable: Vec<TaskId> = unrunnable
            .skip(MAX_UNRUNNABLE)
            .map(|(key, _)| key.task)
            .collect();
        for task in &unrunnable {
            self.pending.unqueue(task);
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
        let page =
            self.raft
                .state()
                .tasks_in(TaskState::Pending, self.pending.cursor, MAX_QUEUE)?;
        let more = page.len() == MAX_QUEUE;

        let mut full = false;
        for record in page {
            self.deadlines.insert((record.spec.not_after_ms, record.id));

            if let Some(reason) = self.missing_version_error(&record)
                && !self.pending.is_in_flight(&record.id)
                && self.fail_task(&record, reason)
            {
                continue;
            }

            let is_runnable = self.runs_class(classes, &record);
            let fits = self.has_capacity(is_runnable, 2 * MAX_QUEUE)
                || self.pending.keys.contains_key(&record.id);
            full |= !fits && is_runnable;
            self.pending.has_skipped |= !fits && !is_runnable;
            if full {
                continue;
            }

            self.pending.cursor = Some((record.accepted_index, record.id));
            if fits {
                self.pending.add(&record, self.last_tried(&record));
            }
        }

        self.pending.overflowed = full || (more && self.pending.len() > MAX_UNRUNNABLE);
        if !more && !full {
            self.pending.cursor = None;
        }
        Ok(full)
    }

    /// Reads a page behind a full queue for the tasks of other authors and classes, which a new
    /// leader has never enqueued.
    fn search_backlog(&mut self, classes: &mut HashMap<TaskClass, bool>) -> Result<(), StateError> {
        let after = self.pending.search_cursor.or(self.pending.cursor);
        let page = self
            .raft
            .state()
            .tasks_in(TaskState::Pending, after, MAX_QUEUE)?;
        self.pending.search_cursor = match page.last() {
            Some(last) if page.len() == MAX_QUEUE => Some((last.accepted_index, last.id)),
            _ => None,
        };

        for record in page {
            if self.runs_class(classes, &record) && self.pending.displaces(&record) {
                self.deadlines.insert((record.spec.not_after_ms, record.id));
                self.pending.add(&record, self.last_tried(&record));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::random;
    use ipfs_kit_cluster::{
        model::{MemberInfo, TaskSpec, needs::NEEDS},
        state::Command,
    };

    use super::*;
    use crate::test_member::Node;
    use crate::{
        leader::{LeaderMsg, NewSession},
        submit,
    };

    /// Logs `count` tasks of an author.
    async fn log_tasks(
        leader: &Leader,
        author: PeerId,
        kind: &str,
        needs: &str,
        count: usize,
    ) -> Vec<TaskId> {
        let params: BTreeMap<_, _> = (!needs.is_empty())
            .then(|| (NEEDS.into(), needs.into()))
            .into_iter()
            .collect();
        let spec = submit::sign(&leader.link, kind, None, params, Duration::from_secs(600))
            .unwrap()
            .spec;
        let specs: Vec<_> = (0..count)
            .map(|_| TaskSpec {
                author,
                nonce: random::bytes(),
                ..spec.clone()
            })
            .collect();

        for part in specs.chunks(200) {
            let commands = part.iter().map(|spec| Command::Submit {
                task: spec.id(),
                spec: spec.clone(),
            });
            leader.propose(commands.collect()).await.unwrap();
        }
        specs.iter().map(TaskSpec::id).collect()
    }

    /// A second leader on the state of `master`, with a worker that only it knows and that runs
    /// `slow` and `quick`.
    async fn leader_beside(master: &Node) -> Leader {
        master.cluster.init().await.unwrap();
        let mut leader = Leader::new(&master.task_server(), tokio::sync::mpsc::channel(1).0);
        let node = NodeId::new(1, 98);
        let peer = PeerId::random();
        let role = Role::Worker;
        let down = tokio::sync::mpsc::channel(64).0;

        // An absent worker may run any kind, so the real leader leaves the tasks pending.
        let member = MemberInfo {
            peer,
            storage_id: [1; 16],
            role,
            addrs: Vec::new(),
        };
        leader
            .propose(vec![Command::Admit {
                member,
                token_id: [0; 16],
            }])
            .await
            .unwrap();

        let kinds = vec!["slow".into(), "quick".into()];
        let session = NewSession {
            id: 1,
            node,
            peer,
            role,
            kinds,
            capacity: 1,
            running: Vec::new(),
            down,
        };
        leader.handle_message(LeaderMsg::Session(Box::new(session)));
        leader
    }

    /// How many tasks come before one in the queue.
    fn position(leader: &Leader, task: TaskId) -> Option<usize> {
        leader.pending.queue.keys().position(|key| key.task == task)
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "slow; .ci/run slow runs it"]
    async fn a_backlog_keeps_no_other_tasks_out_of_the_queue() {
        let master = Node::start().await;
        let mut leader = leader_beside(&master).await;
        let [author, other] = [(); 2].map(|()| PeerId::random());
        let mut backlog = log_tasks(&leader, author, "slow", "", 2 * MAX_QUEUE + 1).await;
        backlog.sort_by_cached_key(|task| {
            (
                leader
                    .raft
                    .state()
                    .task(task)
                    .unwrap()
                    .unwrap()
                    .accepted_index,
                *task,
            )
        });
        let of_other = log_tasks(&leader, other, "slow", "", 1).await[0];
        let of_other_kind = log_tasks(&leader, author, "quick", "", 1).await[0];

        // As after an election.
        (0..4).for_each(|_| leader.refill());
        assert!(position(&leader, of_other).is_some_and(|before| before < 5));
        assert!(position(&leader, of_other_kind).is_some());

        // Other workers have run many tasks meanwhile.
        leader.pending.turns.advance_to(1_000_000);
        for task in log_tasks(&leader, author, "quick", "", 10).await {
            leader.enqueue(task);
            assert!(position(&leader, task).is_some());
        }
        assert_eq!(leader.pending.len(), 2 * MAX_QUEUE);

        // The tasks that they have displaced come back first.
        backlog[..20]
            .iter()
            .for_each(|task| leader.pending.take(*task, NodeId::new(1, 98)));
        (0..2).for_each(|_| leader.refill());
        let positions: Option<Vec<_>> = backlog[2 * MAX_QUEUE - 20..]
            .iter()
            .map(|task| position(&leader, *task))
            .collect();
        assert!(positions.is_some_and(|positions| positions.is_sorted()));

        drop(leader);
        master.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn tasks_whose_needs_no_member_meets_do_not_fill_the_queue() {
        let master = Node::start().await;
        let mut leader = leader_beside(&master).await;

        for task in log_tasks(&leader, PeerId::random(), "slow", "gpu", MAX_UNRUNNABLE + 1).await {
            leader.enqueue(task);
        }
        assert_eq!(leader.pending.len(), MAX_UNRUNNABLE);

        drop(leader);
        master.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn tasks_that_pass_a_backlog_cost_no_other_author_its_turn() {
        let master = Node::start().await;
        let mut leader = leader_beside(&master).await;
        let [author, other] = [(); 2].map(|()| PeerId::random());
        let backlog = log_tasks(&leader, author, "slow", "", 50).await;
        backlog.iter().for_each(|task| leader.enqueue(*task));

        for task in log_tasks(&leader, author, "quick", "", 100).await {
            leader.enqueue(task);
            leader.pending.take(task, NodeId::new(1, 98));
        }
        leader.refill();

        let own = log_tasks(&leader, author, "slow", "", 1).await[0];
        let of_other = log_tasks(&leader, other, "slow", "", 1).await[0];
        [own, of_other]
            .into_iter()
            .for_each(|task| leader.enqueue(task));
        assert_eq!(
            [of_other, own].map(|task| position(&leader, task)),
            [Some(2), Some(51)]
        );

        // A third class waits for the backlog, but not for its later tasks.
        let third = log_tasks(&leader, other, "quick", "", 1).await[0];
        leader.enqueue(third);
        log_tasks(&leader, author, "slow", "", 10)
            .await
            .into_iter()
            .for_each(|task| leader.enqueue(task));
        assert_eq!(position(&leader, third), Some(52));

        drop(leader);
        master.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "slow; .ci/run slow runs it"]
    async fn a_displaced_task_gives_its_turn_back() {
        let master = Node::start().await;
        let mut leader = leader_beside(&master).await;
        let [author, other] = [(); 2].map(|()| PeerId::random());
        log_tasks(&leader, author, "slow", "", 2 * MAX_QUEUE).await;
        (0..2).for_each(|_| leader.refill());

        let of_other = log_tasks(&leader, other, "slow", "", MAX_QUEUE + 100).await;
        of_other.iter().for_each(|task| leader.enqueue(*task));

        let first: Vec<_> = leader
            .pending
            .queue
            .keys()
            .take(100)
            .map(|key| key.task)
            .collect();
        for task in first {
            leader.pending.take(task, NodeId::new(1, 98));
            leader
                .propose(vec![Command::Cancel { task }])
                .await
                .unwrap();
        }
        (0..4).for_each(|_| leader.refill());

        let queued = of_other
            .iter()
            .filter(|task| leader.pending.keys.contains_key(task))
            .count();
        assert!(queued.abs_diff(MAX_QUEUE) <= 1, "{queued}");

        drop(leader);
        master.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn tasks_with_many_different_needs_share_the_turns_of_their_author() {
        let master = Node::start().await;
        let mut leader = leader_beside(&master).await;
        let [author, other] = [(); 2].map(|()| PeerId::random());
        for cores in 1..20 {
            let task = log_tasks(&leader, author, "slow", &format!("cores={cores}"), 1).await[0];
            leader.enqueue(task);
        }

        let of_other = log_tasks(&leader, other, "slow", "", 1).await[0];
        leader.enqueue(of_other);
        assert_eq!(position(&leader, of_other), Some(1));

        drop(leader);
        master.stop().await;
    }
}
