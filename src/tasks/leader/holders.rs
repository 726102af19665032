//! Finds the members that store a task's input, by asking a few likely ones. Start with
//! [`Leader::review`].

use std::{collections::BTreeSet, hash::Hash, mem, num::NonZeroUsize, sync::Arc};

use lru::LruCache;

use ipfs_kit_base::{Cid, NodeId, PeerId};
use ipfs_kit_cluster::{
    link::session::ToWorker, model::clocks::MAX_LOG_AHEAD_MS, settings, state::StateError,
};

use super::{
    lanes::{Target, Wait},
    leader_core::Leader,
    queue::QueueKey,
    slots::Demand,
    transfers::InputSize,
};
use crate::plan::{prefetch::MAX_WINDOW, scheduler::PATIENCE_MS};

/// The maximum number of members that are queried for one input. If no more than this can run the
/// task, all are queried.
pub(super) const MAX_ASKED: usize = 8;
/// How long a task without a known holder waits for a likely one's answer, in milliseconds. Only
/// busy machines need that long, and waiting costs less than moving the input. No task waits for a
/// member that has answered nothing for so long.
const ANSWER_TIMEOUT_MS: u64 = 1_000;
/// How long a task waits for less important answers, in milliseconds: that of a less loaded member
/// once a holder is known, or of a member that was only a guess.
const GRACE_MS: u64 = 50;
/// Slots of a session's queue that holder queries leave free for other messages.
const RESERVED_SLOTS: usize = 3 * MAX_WINDOW;
/// The maximum number of pin records that are read for one input.
const MAX_PINS: usize = 3;
/// The maximum number of inputs, and of authors, whose holders are remembered.
const MAX_RECENT: NonZeroUsize = NonZeroUsize::new(16_384).expect("it is not zero");
/// How many holders are remembered for each input or author.
const RECENT_HOLDERS: usize = 3;

/// The latest members that had an input, by its CID or by the task's author.
pub(super) struct RecentHolders<K>(LruCache<K, Vec<NodeId>>);

impl<K: Hash + Eq> RecentHolders<K> {
    pub(super) fn new() -> Self {
        // Unlike `LruCache::new`, this allocates nothing in advance.
        let mut cache = LruCache::unbounded();
        cache.resize(MAX_RECENT);
        RecentHolders(cache)
    }

    pub(super) fn note(&mut self, key: K, node: NodeId) {
        let nodes = self.0.get_or_insert_mut(key, Vec::new);
        nodes.retain(|other| *other != node);
        nodes.insert(0, node);
        nodes.truncate(RECENT_HOLDERS);
    }

    fn of(&self, key: &K) -> &[NodeId] {
        self.0.peek(key).map_or(&[], Vec::as_slice)
    }
}

/// A query for the members that store a task's input. Answers stay valid while the task is queued.
#[derive(Clone, Debug, Default)]
pub(super) struct Query {
    pub id: u64,
    asked_ms: u64,
    /// The likely holders, connected or not; `None` if all members that can run the task were
    /// asked.
    likely: Option<Vec<NodeId>>,
    unanswered: Vec<NodeId>,
    /// The workers that would have been asked, and are about to connect.
    returning: Vec<NodeId>,
}

impl Query {
    fn is_likely(&self, node: NodeId) -> bool {
        self.likely
            .as_ref()
            .is_none_or(|likely| likely.contains(&node))
    }
}

impl Leader {
    /// Decides what a queued task waits for: its next attempt, answers, a holder's slot or any
    /// slot.
    pub(super) fn review(&mut self, key: QueueKey, now: u64) -> Option<Wait> {
        let task = self.pending.queue.get(&key)?;
        // A longer wait is from before the log's time was set back.
        if task.not_before_ms > 0
            && let remaining_ms @ 1..MAX_LOG_AHEAD_MS =
                task.not_before_ms.saturating_sub(self.raft.now_ms())
        {
            // The log's clock may jump.
            return Some(Wait::until(now + remaining_ms.min(ANSWER_TIMEOUT_MS)));
        }

        let anywhere = Wait {
            targets: vec![Target::Any],
            review_ms: None,
        };
        let Some(input) = task.input else {
            return Some(anywhere);
        };
        let demand = task.demand.clone();
        let mut holders = Vec::from_iter(
            task.holders
                .iter()
                .copied()
                .filter(|node| Some(*node) != task.avoid),
        );

        // A query is repeated once no worker that it waited for is returning any more: they are
        // back, or others run the task in their place.
        let is_outdated = |query: &Query| {
            let has_waited = holders.is_empty() && !query.returning.is_empty();
            has_waited
                && !query
                    .returning
                    .iter()
                    .any(|node| self.is_returning(*node, now))
        };
        if task.query.as_ref().is_none_or(is_outdated) && self.send_query(key, input, now).is_none()
        {
            return Some(Wait::until(now + GRACE_MS));
        }

        holders.retain(|node| self.is_worth_waiting_for(*node, &demand, now));
        let query = self.pending.queue.get(&key)?.query.as_ref()?;
        if let Some(until_ms) = self.answers_due(query, &holders, now) {
            return Some(Wait::until(until_ms));
        }

        if holders.is_empty() {
            Some(anywhere)
        } else {
            self.wait_for_holders(key, &holders, now)
        }
    }

    /// Whether tasks wait for this holder while it is full.
    pub(super) fn is_worth_waiting_for(
        &mut self,
        node: NodeId,
        demand: &Arc<Demand>,
        now: u64,
    ) -> bool {
        self.is_candidate(node, demand, now) && !self.reliability.is_unreliable(node, now)
    }

    /// The time until which a task waits for further answers; `None` if it waits no longer.
    fn answers_due(&self, query: &Query, holders: &[NodeId], now: u64) -> Option<u64> {
        if holders.is_empty()
            && query
                .returning
                .iter()
                .any(|node| self.is_returning(*node, now))
        {
            return Some(now + GRACE_MS);
        }

        let least_load = holders
            .iter()
            .map(|node| self.reservations.load(*node))
            .min();
        let due = |node: &NodeId| {
            let timeout_ms = match least_load {
                None if query.is_likely(*node) => ANSWER_TIMEOUT_MS,
                Some(load) if load <= self.reservations.load(*node) => return None,
                _ => GRACE_MS,
            };
            let silent_since_ms = self.sessions.get(node)?.unanswered_since_ms.unwrap_or(now);
            Some((query.asked_ms + timeout_ms).min(silent_since_ms + ANSWER_TIMEOUT_MS))
        };

        query
            .unanswered
            .iter()
            .filter_map(due)
            .max()
            .filter(|due_ms| *due_ms > now)
    }

    /// Makes a task wait for a slot on its holders, and after a while on other members too.
    fn wait_for_holders(&mut self, key: QueueKey, holders: &[NodeId], now: u64) -> Option<Wait> {
        let task = self.pending.queue.get(&key)?;
        if task.size == InputSize::Unasked {
            self.pending.unsized_inputs.insert(key);
        }

        // A task keeps waiting for a holder that completes other tasks.
        let waited_ms = now.saturating_sub(task.since_ms);
        let stalled_ms = holders
            .iter()
            .map(|node| self.prefetch.stalled_ms(*node, now))
            .fold(waited_ms, u64::min);
        let (fallback, review_ms) = if stalled_ms >= PATIENCE_MS {
            (Some(Target::Any), now + PATIENCE_MS)
        } else if waited_ms >= task.size.patience_ms() {
            (Some(Target::Spare), now + PATIENCE_MS - stalled_ms)
        } else {
            (None, task.since_ms + task.size.patience_ms())
        };

        let targets = holders
            .iter()
            .copied()
            .map(Target::Holder)
            .chain(fallback)
            .collect();
        Some(Wait {
            targets,
            review_ms: Some(review_ms),
        })
    }

    /// Sends a task's query; `None` if a member's queue is too full for it yet.
    fn send_query(&mut self, key: QueueKey, cid: Cid, now: u64) -> Option<()> {
        let task = self.pending.queue.get(&key)?;
        let demand = task.demand.clone();
        let mut query = self.plan_query(&demand, &cid, task.author, now);

        for node in mem::take(&mut query.unanswered) {
            let session = self.sessions.get_mut(&node)?;
            if session.down.capacity() > RESERVED_SLOTS {
                query.unanswered.push(node);
            } else if now < *session.unanswered_since_ms.get_or_insert(now) + ANSWER_TIMEOUT_MS {
                return None;
            }
        }

        self.pending.next_query += 1;
        query.id = self.pending.next_query;
        for node in &query.unanswered {
            self.sessions
                .get_mut(node)?
                .unanswered_since_ms
                .get_or_insert(now);
            self.send(
                *node,
                ToWorker::HoldsQuery {
                    query: query.id,
                    cid,
                },
            );
        }
        self.pending.set_query(key, Some(query));
        Some(())
    }

    /// Chooses the members to ask.
    fn plan_query(&mut self, demand: &Arc<Demand>, cid: &Cid, author: PeerId, now: u64) -> Query {
        let role = self.role_for(&demand.kind, now);
        let mut query = Query {
            asked_ms: now,
            ..Query::default()
        };
        if self.index(demand, role, now).able.len() + self.view.expected.len() <= MAX_ASKED {
            query.unanswered = self.open_members(demand, role, NodeId(0), MAX_ASKED, now);
            query.returning.extend(
                self.view
                    .expected
                    .iter()
                    .filter(|node| self.is_returning(**node, now)),
            );
            return query;
        }

        let recorded = self.recorded_holders(cid);
        let mut likely = recorded
            .inspect_err(|e| error!("failed to read the pins of a task's input: {e}"))
            .unwrap_or_default();
        let is_recorded = !likely.is_empty();
        if is_recorded {
            // Spread the queries evenly over the replicas.
            let first = self.pending.next_query as usize % likely.len();
            likely.rotate_left(first);
        }
        likely.extend(self.view.nodes.get(&author));
        likely.extend(self.input_holders.of(cid));

        // The log records only the roots of pins. But the inputs of one job tend to have the same
        // holders, and querying all members in rotation finds those.
        let mut guessed = Vec::new();
        if !is_recorded {
            guessed.extend(self.author_holders.of(&author));
            guessed.extend(self.open_members(demand, role, self.next_guess, MAX_ASKED, now));
        }

        for node in likely.iter().chain(&guessed).copied() {
            if query.unanswered.len() == MAX_ASKED {
                break;
            }
            if !query.unanswered.contains(&node) && self.is_candidate(node, demand, now) {
                query.unanswered.push(node);
            }
        }
        if !is_recorded && let Some(last) = query.unanswered.last() {
            self.next_guess = NodeId(last.0 + 1);
        }

        query
            .returning
            .extend(likely.iter().filter(|node| self.is_returning(**node, now)));
        Query {
            likely: Some(likely),
            ..query
        }
    }

    /// The members that have `cid` according to the log, as a pin or as the result of a task.
    fn recorded_holders(&self, cid: &Cid) -> Result<Vec<NodeId>, StateError> {
        let state = self.raft.state();
        let mut holders = Vec::new();
        for (id, pin) in state.pins_of(cid, MAX_PINS)? {
            if pin.task.is_none() || state.is_copied(&pin, settings::copy_results(state)?) {
                holders.extend((self.placed_on)(&id));
            }
            holders.extend(pin.holders);
        }
        Ok(holders)
    }

    /// Records a member's answer to a query.
    pub(super) fn answered(&mut self, node: NodeId, query: u64, is_held: bool) {
        if let Some(session) = self.sessions.get_mut(&node) {
            session.unanswered_since_ms = None;
        }

        let Some(key) = self.pending.queries.get(&query).copied() else {
            return;
        };
        let Some(task) = self.pending.queue.get_mut(&key) else {
            return;
        };
        let Some(query) = task
            .query
            .as_mut()
            .filter(|query| query.unanswered.contains(&node))
        else {
            return;
        };

        query.unanswered.retain(|other| *other != node);
        if is_held {
            task.holders.insert(node);
            self.author_holders.note(task.author, node);
        }
        self.pending.review_now(key);
    }

    /// Repeats the queries that the members with a new session would have got, in one pass over the
    /// queue.
    pub(super) fn ask_new_sessions(&mut self) {
        let new: BTreeSet<NodeId> = mem::take(&mut self.new_sessions);
        if new.is_empty() {
            return;
        }

        let mut outdated = Vec::new();
        for (key, task) in &self.pending.queue {
            let is_able = |node: &NodeId| {
                self.sessions
                    .get(node)
                    .is_some_and(|s| task.demand.is_met_by(&s.kinds))
            };
            let is_outdated = task
                .query
                .as_ref()
                .is_some_and(|query| match &query.likely {
                    Some(likely) => likely.iter().any(|node| new.contains(node)),
                    None => new.len() > MAX_ASKED || new.iter().any(is_able),
                });
            if is_outdated {
                outdated.push(*key);
            }
        }

        for key in outdated {
            self.pending.set_query(key, None);
            self.pending.review_now(key);
        }
    }
}
