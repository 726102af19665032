//! The outbox of a worker: outcomes that the leader has neither accepted nor refused yet.
//!
//! An outcome with an output is saved before it is sent, because its blocks are pinned here. Any
//! other is sent at once and saved only if it has to wait: losing it costs a lease and another
//! attempt, nothing else.
//!
//! An accepted output stays pinned as long as the cluster has its task. When the task should have
//! been deleted, the outcome is sent again: the response is accepted if the task still exists, and
//! stale if the output may be unpinned.
//!
//! Changes are staged in memory and written together, so that another thread can wait for the disk.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{HasKind, cbor};
use ipfs_kit_cluster::{
    model::{
        ClusterError, Fence, Outcome, TaskId, task::MAX_MESSAGE_BYTES, value::MAX_VALUE_BYTES,
    },
    state::TASK_KEPT_MS,
};
use ipfs_kit_store::{Batch, Durability, Kv, StoreError};

/// Pending outcomes, by sequence number.
const PENDING_TABLE: &str = "cluster_outbox";
/// Accepted outcomes with an output, by the time at which they are sent again.
const ACCEPTED_TABLE: &str = "cluster_accepted";
const MAX_ROW_BYTES: usize = MAX_VALUE_BYTES + 16 * 1024;
/// The maximum number of pending outcomes; at this number the worker takes no new tasks.
pub(crate) const MAX_WAITING: usize = 1_024;
/// Accepted outcomes sent again at once: a quarter of those that a leader takes before it stops
/// reading heartbeats.
const MAX_RESENT: usize = 256;
/// Accepted outcomes read at once.
const PAGE_SIZE: usize = 1_024;
/// How late a task may be deleted: the leader deletes old tasks once a minute, and clocks may
/// differ by another.
const DELETION_MARGIN_MS: u64 = 120_000;
/// Milliseconds until an accepted outcome is sent once more if the cluster still has the task.
const RESEND_INTERVAL_MS: u64 = 600_000;

/// An outcome that the leader has not decided on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingOutcome {
    /// The task.
    pub task: TaskId,
    /// The attempt.
    pub fence: Fence,
    /// The attempt's outcome.
    pub outcome: Outcome,
    /// When the cluster should have deleted the task, in milliseconds since 1970.
    #[serde(default)]
    pub known_ms: u64,
}

impl PendingOutcome {
    /// The outcome of an attempt at a task whose spec is valid until `not_after_ms`.
    pub fn new(task: TaskId, fence: Fence, outcome: Outcome, not_after_ms: u64) -> Self {
        PendingOutcome {
            task,
            fence,
            outcome,
            known_ms: not_after_ms.saturating_add(TASK_KEPT_MS + DELETION_MARGIN_MS),
        }
    }

    pub(super) fn has_output(&self) -> bool {
        matches!(
            self.outcome,
            Outcome::Success {
                result: Some(_),
                ..
            }
        )
    }

    /// The key in the table of accepted outcomes.
    fn accepted_key(&self) -> Vec<u8> {
        [&self.known_ms.to_be_bytes()[..], &self.task.0].concat()
    }
}

/// Changed rows by table and key; `None` removes one.
type Changes = BTreeMap<(&'static str, Vec<u8>), Option<Vec<u8>>>;

/// A worker's undecided outcomes, by sequence number, and its accepted outputs.
pub struct Outbox {
    kv: Arc<dyn Kv>,
    waiting: BTreeMap<u64, PendingOutcome>,
    /// The attempts of the outcomes in `waiting`, each with its sequence number.
    attempts: BTreeSet<(TaskId, Fence, u64)>,
    /// Accepted outcomes that were sent again.
    resent: BTreeMap<u64, PendingOutcome>,
    next_seq: u64,
    /// Pending outcomes without an output that have no row.
    unsaved: BTreeSet<u64>,
    /// Pending outcomes with an output whose rows are not durable yet; they are not sent.
    withheld: BTreeSet<u64>,
    /// The changes for the next write.
    changes: Changes,
    /// Rows of accepted outcomes whose removal is not durable yet.
    removed: BTreeSet<Vec<u8>>,
    /// The value of `next_seq` at the last call of [`Outbox::stage_overdue`].
    overdue_before: u64,
}

/// Changes of the outbox on their way to the disk.
pub(super) struct OutboxWrite {
    kv: Arc<dyn Kv>,
    changes: Changes,
    /// The withheld outcomes that this write saves.
    outputs: BTreeSet<u64>,
    error: Option<ClusterError>,
}

impl OutboxWrite {
    /// Makes the changes durable; blocks.
    pub(super) fn commit(mut self) -> Self {
        let mut batch = Batch::new();
        for ((table, key), value) in &self.changes {
            match value {
                Some(value) => batch.put(table, key.clone(), value.clone()),
                None => batch.delete(table, key.clone()),
            }
        }
        self.error = self
            .kv
            .commit(batch, Durability::Immediate)
            .err()
            .map(storage);
        self
    }
}

fn storage(e: StoreError) -> ClusterError {
    ClusterError::Storage {
        kind: e.kind(),
        message: format!("failed to access the outbox of outcomes: {e}"),
    }
}

impl Outbox {
    /// Opens the outbox and reads the pending outcomes.
    pub fn open(kv: Arc<dyn Kv>) -> Result<Self, ClusterError> {
        let rows = kv
            .scan(
                PENDING_TABLE,
                Bound::Unbounded,
                Bound::Unbounded,
                MAX_WAITING * 2,
            )
            .map_err(storage)?;

        let mut waiting = BTreeMap::new();
        for (key, value) in rows {
            let Ok(seq) = <[u8; 8]>::try_from(&key[..]).map(u64::from_be_bytes) else {
                continue;
            };
            // An unreadable outcome is dropped: its lease expires and the task runs again.
            if let Ok(entry) = cbor::from_slice(&value, MAX_ROW_BYTES) {
                waiting.insert(seq, entry);
            }
        }

        let next_seq = waiting.keys().next_back().map_or(0, |last| last + 1);
        let attempt = |(seq, entry): (&u64, &PendingOutcome)| (entry.task, entry.fence, *seq);
        Ok(Outbox {
            kv,
            attempts: waiting.iter().map(attempt).collect(),
            waiting,
            resent: BTreeMap::new(),
            next_seq,
            unsaved: BTreeSet::new(),
            withheld: BTreeSet::new(),
            changes: Changes::new(),
            removed: BTreeSet::new(),
            overdue_before: next_seq,
        })
    }

    /// Adds an outcome and returns its sequence number. One with an output is withheld until the
    /// next write ends.
    pub(super) fn stage(&mut self, entry: PendingOutcome) -> u64 {
        let seq = self.next_seq;
        let has_output = entry.has_output();
        self.attempts.insert((entry.task, entry.fence, seq));
        self.waiting.insert(seq, entry);
        self.next_seq += 1;

        if has_output {
            self.withheld.insert(seq);
            self.stage_row(seq);
        } else {
            self.unsaved.insert(seq);
        }
        seq
    }

    /// Stages the row of a pending outcome, or its removal if the outcome is no longer pending.
    fn stage_row(&mut self, seq: u64) {
        self.changes.insert(
            (PENDING_TABLE, seq.to_be_bytes().into()),
            self.waiting.get(&seq).map(cbor::to_vec),
        );
    }

    /// Adds the outcomes that were already pending at the last call to the next write.
    pub(super) fn stage_overdue(&mut self) {
        let recent = self.unsaved.split_off(&self.overdue_before);
        for seq in std::mem::replace(&mut self.unsaved, recent) {
            self.stage_row(seq);
        }
        self.overdue_before = self.next_seq;
    }

    /// Removes a decided outcome; an accepted output is recorded to be sent again later. The write
    /// can wait, because sending an outcome twice is harmless.
    pub(super) fn stage_decision(&mut self, seq: u64, accepted: bool, now_ms: u64) {
        let entry = if let Some(entry) = self.resent.remove(&seq) {
            self.changes
                .insert((ACCEPTED_TABLE, entry.accepted_key()), None);
            self.removed.insert(entry.accepted_key());
            entry
        } else if let Some(entry) = self.waiting.remove(&seq) {
            self.attempts.remove(&(entry.task, entry.fence, seq));
            if !self.unsaved.remove(&seq) {
                self.stage_row(seq);
            }
            entry
        } else {
            return;
        };

        if accepted && entry.has_output() {
            let known_ms = entry
                .known_ms
                .max(now_ms.saturating_add(RESEND_INTERVAL_MS));
            let entry = PendingOutcome { known_ms, ..entry };
            self.changes.insert(
                (ACCEPTED_TABLE, entry.accepted_key()),
                Some(cbor::to_vec(&entry)),
            );
        }
    }

    /// Makes the next write reach the disk, by removing a row that never exists.
    pub(super) fn stage_probe(&mut self) {
        self.changes.insert((PENDING_TABLE, b"probe".into()), None);
    }

    /// Whether an outcome waits for a write before it can be sent.
    pub(super) fn withholds(&self) -> bool {
        !self.withheld.is_empty()
    }

    /// Whether the outcomes that were sent again are all decided, and the next ones wait until that
    /// is written.
    pub(super) fn resend_awaits_write(&self) -> bool {
        self.resent.is_empty() && !self.removed.is_empty()
    }

    /// Takes the staged changes, if any. Pass them to [`Outbox::end_write`] before taking the next.
    pub(super) fn begin_write(&mut self) -> Option<OutboxWrite> {
        if self.changes.is_empty() {
            return None;
        }

        Some(OutboxWrite {
            kv: self.kv.clone(),
            changes: std::mem::take(&mut self.changes),
            outputs: self.withheld.clone(),
            error: None,
        })
    }

    /// Returns the outcomes that are no longer withheld, and the write's error. After an error they
    /// have become failures that another worker may retry, and the next write repeats the changes.
    pub(super) fn end_write(
        &mut self,
        write: OutboxWrite,
    ) -> (BTreeSet<u64>, Result<(), ClusterError>) {
        let OutboxWrite {
            changes,
            outputs,
            error,
            ..
        } = write;
        self.withheld.retain(|seq| !outputs.contains(seq));
        let Some(error) = error else {
            self.removed
                .retain(|key| !changes.contains_key(&(ACCEPTED_TABLE, key.clone())));
            return (outputs, Ok(()));
        };

        for (row, value) in changes {
            self.changes.entry(row).or_insert(value);
        }

        for seq in &outputs {
            let Some(PendingOutcome {
                task,
                fence,
                outcome,
                ..
            }) = self.waiting.get_mut(seq)
            else {
                continue;
            };
            error!(%task, %fence, "failed to save the output of an attempt: {error}");
            let message = format!("the result could not be saved: {error}");
            *outcome = shorten(Outcome::Failure {
                message,
                retryable: true,
            });
            self.stage_row(*seq);
        }
        (outputs, Err(error))
    }

    /// Writes the staged changes on this thread.
    pub(super) fn write_now(&mut self) -> Result<(), ClusterError> {
        let Some(write) = self.begin_write() else {
            return Ok(());
        };
        let (_sendable, result) = self.end_write(write.commit());
        result
    }

    /// Adds an outcome and returns its sequence number. One with an output is saved first, and not
    /// added if that fails.
    pub fn put(&mut self, entry: PendingOutcome) -> Result<u64, ClusterError> {
        let seq = self.stage(entry);
        if self.withholds()
            && let Err(error) = self.write_now()
        {
            self.stage_decision(seq, false, 0);
            return Err(error);
        }
        Ok(seq)
    }

    /// Saves outcomes that were already pending at the last call, and retries writes that failed.
    pub(crate) fn keep_overdue(&mut self) -> Result<(), ClusterError> {
        self.stage_overdue();
        self.write_now()
    }

    /// Removes a decided outcome, durably; [`Outbox::keep_overdue`] retries that after an error.
    pub fn decided(&mut self, seq: u64, accepted: bool, now_ms: u64) -> Result<(), ClusterError> {
        self.stage_decision(seq, accepted, now_ms);
        self.write_now()
    }

    /// Returns accepted outcomes to send again, whose tasks should have been deleted by `now_ms`.
    /// The next ones follow when these are decided, and that is saved.
    pub fn due_for_resend(
        &mut self,
        now_ms: u64,
    ) -> Result<Vec<(u64, PendingOutcome)>, ClusterError> {
        if !self.resent.is_empty() || !self.removed.is_empty() {
            return Ok(Vec::new());
        }

        let until = now_ms.to_be_bytes();
        let rows = self
            .kv
            .scan(
                ACCEPTED_TABLE,
                Bound::Unbounded,
                Bound::Excluded(&until),
                MAX_RESENT,
            )
            .map_err(storage)?;
        for (_, value) in rows {
            if let Ok(entry) = cbor::from_slice(&value, MAX_ROW_BYTES) {
                self.resent.insert(self.next_seq, entry);
                self.next_seq += 1;
            }
        }

        Ok(self
            .resent
            .iter()
            .map(|(seq, entry)| (*seq, entry.clone()))
            .collect())
    }

    /// Whether too many outcomes wait for a leader or for the disk to take new tasks.
    pub fn is_full(&self) -> bool {
        // An outcome changes at most two rows.
        self.waiting.len() >= MAX_WAITING || self.changes.len() > 2 * MAX_WAITING
    }

    /// Whether the outcome of this attempt, or of a later one at its task, is pending.
    pub(super) fn has_outcome(&self, task: TaskId, fence: Fence) -> bool {
        let next = self.attempts.range((task, fence, 0)..).next();
        next.is_some_and(|(other, ..)| *other == task)
    }

    /// An undecided outcome by its sequence number.
    pub fn get(&self, seq: u64) -> Option<&PendingOutcome> {
        self.waiting.get(&seq).or_else(|| self.resent.get(&seq))
    }

    /// All outcomes that a new session has to send.
    pub(crate) fn undelivered(&self) -> impl Iterator<Item = (u64, &PendingOutcome)> {
        let all = self
            .waiting
            .iter()
            .chain(&self.resent)
            .map(|(seq, entry)| (*seq, entry));
        all.filter(|(seq, _)| !self.withheld.contains(seq))
    }

    /// The attempts whose outputs may still be pinned: undecided and accepted ones.
    pub fn held(&self) -> Result<Vec<(TaskId, Fence)>, ClusterError> {
        let mut attempts: Vec<_> = self.iter().map(|entry| (entry.task, entry.fence)).collect();
        let mut from = Vec::new();
        loop {
            let rows = self
                .kv
                .scan(
                    ACCEPTED_TABLE,
                    Bound::Excluded(&from),
                    Bound::Unbounded,
                    PAGE_SIZE,
                )
                .map_err(storage)?;
            let Some((last, _)) = rows.last() else {
                return Ok(attempts);
            };
            from = last.to_vec();

            let entries = rows.iter().filter_map(|(_, value)| {
                cbor::from_slice::<PendingOutcome>(value, MAX_ROW_BYTES).ok()
            });
            attempts.extend(entries.map(|entry| (entry.task, entry.fence)));
        }
    }

    /// The pending outcomes, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &PendingOutcome> {
        self.waiting.values()
    }

    /// The number of pending outcomes.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Whether no outcome is pending.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

/// Truncates the message of a failure to the length that the log accepts.
pub(super) fn shorten(mut outcome: Outcome) -> Outcome {
    if let Outcome::Failure { message, .. } = &mut outcome {
        message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
    }
    outcome
}

#[cfg(test)]
mod tests {
    use ipfs_kit_store::MemoryKv;

    use super::*;

    fn waiting(n: u8, outcome: Outcome) -> PendingOutcome {
        PendingOutcome::new(
            TaskId([n; 32]),
            Fence {
                epoch: 1,
                index: n.into(),
            },
            outcome,
            1_000,
        )
    }

    #[test]
    fn outcomes_with_an_output_are_saved_at_once_and_others_when_they_wait() {
        let kv: Arc<dyn Kv> = Arc::new(MemoryKv::default());
        let kept = || {
            Outbox::open(kv.clone())
                .unwrap()
                .undelivered()
                .map(|(seq, w)| (seq, w.task.0[0]))
                .collect::<Vec<_>>()
        };
        let mut outbox = Outbox::open(kv.clone()).unwrap();
        let cid = ipfs_kit_base::Cid::try_from("bafkqaaa").unwrap();
        let output = Outcome::Success {
            result: Some(cid),
            bytes: 0,
            value: None,
        };
        let bare = Outcome::Success {
            result: None,
            bytes: 0,
            value: None,
        };
        let failure = Outcome::Failure {
            message: "no".into(),
            retryable: true,
        };

        outbox.put(waiting(1, output)).unwrap();
        assert_eq!(kept(), [(0, 1)]);

        outbox.keep_overdue().unwrap();
        outbox.put(waiting(2, bare.clone())).unwrap();
        outbox.put(waiting(3, failure)).unwrap();
        outbox.decided(1, true, 0).unwrap();
        // Added since the last call, so it is not overdue.
        outbox.keep_overdue().unwrap();
        assert_eq!(kept(), [(0, 1)]);

        outbox.put(waiting(4, bare)).unwrap();
        outbox.keep_overdue().unwrap();
        assert_eq!(kept(), [(0, 1), (2, 3)]);
        assert_eq!(outbox.len(), 3);

        for seq in [0, 2, 3] {
            outbox.decided(seq, true, 0).unwrap();
        }
        assert!(kept().is_empty() && outbox.is_empty());
    }

    #[test]
    fn accepted_outputs_are_sent_again_until_their_task_is_deleted() {
        let kv: Arc<dyn Kv> = Arc::new(MemoryKv::default());
        let cid = ipfs_kit_base::Cid::try_from("bafkqaaa").unwrap();
        let mut outbox = Outbox::open(kv.clone()).unwrap();
        let entry = waiting(
            1,
            Outcome::Success {
                result: Some(cid),
                bytes: 0,
                value: None,
            },
        );
        let due = entry.known_ms + 1;

        let seq = outbox.put(entry.clone()).unwrap();
        outbox.decided(seq, true, 0).unwrap();
        assert!(outbox.is_empty() && outbox.due_for_resend(due - 1).unwrap().is_empty());
        assert_eq!(outbox.held().unwrap(), [(entry.task, entry.fence)]);

        // A worker that is killed before the response sends it again.
        assert_eq!(outbox.due_for_resend(due).unwrap().len(), 1);
        let mut outbox = Outbox::open(kv.clone()).unwrap();
        let resent = outbox.due_for_resend(due).unwrap();
        assert_eq!(resent[0].1, entry);
        assert!(
            outbox.is_empty()
                && outbox.undelivered().count() == 1
                && outbox.due_for_resend(due).unwrap().is_empty()
        );

        // The task still exists: sent again later. Deleted: never again.
        outbox.decided(resent[0].0, true, due).unwrap();
        assert!(
            outbox
                .due_for_resend(due + RESEND_INTERVAL_MS)
                .unwrap()
                .is_empty()
        );
        let resent = outbox.due_for_resend(due + RESEND_INTERVAL_MS + 1).unwrap();
        outbox.decided(resent[0].0, false, due).unwrap();
        assert!(outbox.due_for_resend(u64::MAX).unwrap().is_empty());
    }
}
