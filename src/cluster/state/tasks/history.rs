//! Sans-IO: the history: batches whose tasks have all ended, until they are dropped.
//!
//! A task stays until an hour after its deadline, and one that has failed or timed out for a week.
//! A full history drops the oldest tasks of the authors that have many, the failed ones last.
//!
//! A record also keeps a repeated spec from running again. For tasks that are dropped before their
//! deadlines a watermark does that: the latest creation time of any of them. An unknown spec that is
//! not newer is refused. So only specs that [state their time](TaskSpec::created_ms) go early.

use ipfs_kit_base::{OrderBy, PeerId};

use super::{
    Batch, BatchId, Positions, TASK_KEPT_MS, TaskCommand,
    batch::{AUTHORS, Counts, EXPIRIES, OLDEST, damaged},
};
use crate::{
    model::{TaskSpec, TaskState},
    state::{
        StateError, StateRead, StateReader,
        apply::EntryContext,
        reader::get,
        records::{self, META, TASK_STATES},
    },
};

/// A task that has failed or timed out is kept this long after its end, in milliseconds.
const FAILED_KEPT_MS: u64 = 7 * 24 * 3_600_000;
/// Any task is kept at least this long after its creation and its end, in milliseconds: twice the
/// default time for which an author repeats its submission.
pub(in crate::state) const MIN_KEPT_MS: u64 = 120_000;
/// Failed tasks are dropped early only beyond this multiple of the history's size.
const FAILED_SURPLUS: u64 = 4;
/// The key of the watermark in [`META`].
pub(in crate::state) const WATERMARK: &[u8] = b"pruned";
/// The most batches that one command drops. Later entries wait while it is applied.
const MAX_BATCHES: usize = 128;
/// It stops earlier after this many tasks with a detail, which may have a pin too.
const MAX_DETAILS: usize = 512;

/// Whether an author has a hundredth of a history of this size.
pub(super) fn is_large_author(counts: Counts, history_tasks: u64) -> bool {
    counts.records >= history_tasks / 100
}

/// The start of the keys of an author's batches, by the time from which they may be dropped early.
fn oldest_prefix(author: &PeerId, failed: bool) -> Vec<u8> {
    [vec![OLDEST], author.to_bytes(), vec![failed.into()]].concat()
}

fn with_time(prefix: &[u8], time_ms: u64) -> Vec<u8> {
    [prefix, &time_ms.to_be_bytes()].concat()
}

/// The first batches in an index whose times are before `now_ms`.
fn due(
    tables: &dyn StateRead,
    prefix: &[u8],
    now_ms: u64,
    limit: usize,
) -> Result<Vec<BatchId>, StateError> {
    let end = with_time(prefix, now_ms);
    let rows = tables.range(TASK_STATES, prefix, Some(&end), limit)?;
    rows.iter().map(|(key, _)| BatchId::of_key(key)).collect()
}

impl Batch {
    /// The tasks that are dropped next, and whether they are the failed ones.
    fn next_to_drop(&self) -> (Positions, bool) {
        let has_failed = |state| matches!(state, TaskState::Failed | TaskState::TimedOut);
        let others = self.progress.positions(|state| !has_failed(state));
        match others.is_empty() {
            true => (self.progress.all(), true),
            false => (others, false),
        }
    }

    /// When the last of some tasks was created, if all of them state that.
    fn created_ms(&self, tasks: Positions) -> Option<u64> {
        let mut times = tasks.iter().map(|at| self.specs.specs[at].created_ms());
        times.try_fold(0, |last, time| Some(time?.max(last)))
    }

    /// The batch's keys in the two indexes of the history; none while it has unfinished tasks.
    pub(super) fn history_keys(&self) -> Vec<Vec<u8>> {
        let Batch { specs, progress } = self;
        let (tasks, failed) = self.next_to_drop();
        if tasks.is_empty() || !progress.positions(|state| !state.is_final()).is_empty() {
            return Vec::new();
        }

        let ends = progress.statuses().map(|(_, status)| status.changed_ms);
        let ended_ms = ends.max().unwrap_or(0);
        let deadlines = tasks.iter().map(|at| specs.deadline_ms(&specs.specs[at]));
        let kept_ms = deadlines.max().unwrap_or(0).saturating_add(TASK_KEPT_MS);

        let (expires_ms, early_ms) = if failed {
            let week_ms = ended_ms.saturating_add(FAILED_KEPT_MS);
            (kept_ms.max(week_ms), Some(kept_ms))
        } else {
            // A creation time in the future delays it; the watermark would refuse new tasks.
            let last_ms = self.created_ms(tasks).map(|time| time.max(ended_ms));
            (
                kept_ms,
                last_ms.map(|time| time.saturating_add(MIN_KEPT_MS)),
            )
        };

        let key = |prefix: &[u8], time_ms| specs.id.key(&with_time(prefix, time_ms));
        let early = early_ms.map(|time| key(&oldest_prefix(&specs.author(), failed), time));
        Vec::from_iter(early.into_iter().chain([key(&[EXPIRIES], expires_ms)]))
    }
}

impl<R: StateRead> StateReader<R> {
    /// Whether [`TaskCommand::Forget`] would drop a task at `now_ms`.
    pub(in crate::state) fn has_expired_tasks(&self, now_ms: u64) -> Result<bool, StateError> {
        Ok(!due(&self.tables, &[EXPIRIES], now_ms, 1)?.is_empty())
    }

    /// The authors that have a hundredth of a history of this size, the largest first.
    pub fn large_authors(&self, history_tasks: u64) -> Result<Vec<PeerId>, StateError> {
        let end = [AUTHORS + 1];
        let rows = self
            .tables
            .range(TASK_STATES, &[AUTHORS], Some(&end), usize::MAX)?;

        let mut authors = Vec::new();
        for (key, value) in rows {
            let counts = records::decode(TASK_STATES, &value)?;
            if is_large_author(counts, history_tasks) {
                let author = PeerId::from_bytes(&key[1..]).map_err(|e| damaged(e.to_string()))?;
                authors.push((counts.records, author));
            }
        }
        authors.order_by_key(|(records, _)| std::cmp::Reverse(*records));
        Ok(authors.into_iter().map(|(_, author)| author).collect())
    }

    /// The command that drops tasks early at `now_ms`, if there are more than `keep` and any may go.
    pub fn prune_command(&self, keep: u64, now_ms: u64) -> Result<Option<TaskCommand>, StateError> {
        let records = self.history_size()?;
        if records <= keep {
            return Ok(None);
        }

        let authors = self.large_authors(keep)?;
        let failed = records > keep.saturating_mul(FAILED_SURPLUS);
        let is_due = !oldest(&self.tables, &authors, failed, now_ms, 1)?.is_empty();
        Ok(is_due.then_some(TaskCommand::Prune {
            authors,
            keep,
            failed,
        }))
    }
}

/// The oldest batches of some authors from which tasks may be dropped early at `now_ms`.
fn oldest(
    tables: &dyn StateRead,
    authors: &[PeerId],
    with_failed: bool,
    now_ms: u64,
    limit: usize,
) -> Result<Vec<BatchId>, StateError> {
    let mut batches = Vec::new();
    for failed in [false, true] {
        if batches.is_empty() && (with_failed || !failed) {
            for author in authors {
                batches.extend(due(tables, &oldest_prefix(author, failed), now_ms, limit)?);
            }
        }
    }

    batches.sort_unstable();
    batches.dedup();
    batches.truncate(limit);
    Ok(batches)
}

impl EntryContext<'_, '_> {
    pub(in crate::state) fn watermark(&self) -> Result<Option<u64>, StateError> {
        get(self.view, META, WATERMARK)
    }

    /// Whether a task without a record may have had one.
    pub(super) fn may_have_run(&self, spec: &TaskSpec) -> Result<bool, StateError> {
        match spec.created_ms() {
            // The watermark is older than `MIN_KEPT_MS`, so newer tasks need no read.
            Some(ms) if ms.saturating_add(MIN_KEPT_MS) < self.meta.time_ms => {
                Ok(Some(ms) <= self.watermark()?)
            }
            _ => Ok(false),
        }
    }

    pub(super) fn drop_expired(&mut self) -> Result<(), StateError> {
        let batches = due(self.view, &[EXPIRIES], self.meta.time_ms, MAX_BATCHES)?;
        self.drop_from(batches, 0).map(drop)
    }

    pub(super) fn drop_oldest(
        &mut self,
        authors: &[PeerId],
        keep: u64,
        failed: bool,
    ) -> Result<(), StateError> {
        let batches = oldest(self.view, authors, failed, self.meta.time_ms, MAX_BATCHES)?;
        let created_ms = self.drop_from(batches, keep)?;
        if let Some(watermark) = self.watermark()?.max(created_ms) {
            self.view.put(META, WATERMARK, records::encode(&watermark));
        }
        Ok(())
    }

    /// Drops the next tasks of each batch, while there are more than `keep` records. Returns the
    /// latest creation time among them.
    fn drop_from(&mut self, batches: Vec<BatchId>, keep: u64) -> Result<Option<u64>, StateError> {
        let mut created_ms = None;
        let mut details = 0;
        for id in batches {
            if self.history_size()? <= keep || details >= MAX_DETAILS {
                break;
            }

            let batch = self.view.tasks.batch(self.view, id)?;
            let batch = batch.ok_or_else(|| damaged("an indexed batch is missing"))?;
            let (tasks, failed) = batch.next_to_drop();
            // The deadlines of failed tasks have passed, which refuses their specs.
            created_ms = created_ms.max(batch.created_ms(tasks).filter(|_| !failed));
            details += (tasks & batch.progress.detailed()).count();
            self.drop_tasks(batch, tasks)?;
        }
        Ok(created_ms)
    }
}
