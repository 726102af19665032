//! Sans-IO: the rows of a batch: up to 64 tasks of one author that were accepted together.
//!
//! All are in [`TASK_STATES`], under a first byte of their own. Numbers in keys are big-endian.
//!
//! | key | value |
//! |---|---|
//! | `0x90` batch | its [`Specs`], which are written once |
//! | `0x91` batch | its [`Progress`] |
//! | `0x92` batch, position | the [`Detail`] of a task that has one |
//! | `0x93` state, batch | nothing: it has tasks in that state |
//! | `0x94` and `0x95` | the indexes of the [history](super::history) |
//! | `0x96` author | its [`Counts`] |

use std::{
    collections::BTreeMap,
    ops::{BitAnd, BitOr, Sub},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use serde_bytes::{ByteArray, ByteBuf, Bytes};

use ipfs_kit_base::{Cid, PeerId, cbor};

use super::{Detail, Run, Status, TaskChange, TaskEvent, weight};
use crate::{
    model::{ClusterId, SpecError, TaskId, TaskSpec, TaskState, batch::check_count},
    state::{
        Event, StateError, StateRead,
        apply::EntryContext,
        command::MAX_ENTRY_BYTES,
        reader::get,
        records::{self, TASK_STATES},
    },
};

pub(super) const SPECS: u8 = 0x90;
const PROGRESS: u8 = 0x91;
const DETAILS: u8 = 0x92;
const STATES: u8 = 0x93;
pub(super) const EXPIRIES: u8 = 0x94;
pub(super) const OLDEST: u8 = 0x95;
pub(super) const AUTHORS: u8 = 0x96;

/// Names a batch by the log index of its entry, and its number in that entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BatchId(pub(super) u64);

impl BatchId {
    pub fn new(index: u64, number: u16) -> Self {
        BatchId(index << u16::BITS | u64::from(number))
    }

    /// The log index that has accepted it.
    pub fn index(self) -> u64 {
        self.0 >> u16::BITS
    }

    /// The least id after this one.
    pub fn next(self) -> Self {
        BatchId(self.0.saturating_add(1))
    }

    pub(super) fn key(self, prefix: &[u8]) -> Vec<u8> {
        [prefix, &self.0.to_be_bytes()].concat()
    }

    /// The id at the end of a key.
    pub(super) fn of_key(key: &[u8]) -> Result<Self, StateError> {
        let bytes = key.last_chunk().ok_or_else(|| damaged("a key is short"))?;
        Ok(BatchId(u64::from_be_bytes(*bytes)))
    }
}

pub(super) fn damaged(reason: impl Into<String>) -> StateError {
    StateError::Damaged {
        table: TASK_STATES,
        reason: reason.into(),
    }
}

pub(in crate::state) fn progress_key(id: BatchId) -> Vec<u8> {
    id.key(&[PROGRESS])
}

fn detail_key(id: BatchId, position: usize) -> Vec<u8> {
    [id.key(&[DETAILS]), vec![position as u8]].concat()
}

/// The start of the keys of the batches that have tasks in `state`.
pub(super) fn state_prefix(state: TaskState) -> [u8; 2] {
    // Spelled out: the format must not depend on the order of the variants.
    let number = match state {
        TaskState::Pending => 1,
        TaskState::Assigned => 2,
        TaskState::Running => 3,
        TaskState::Completed => 4,
        TaskState::Failed => 5,
        TaskState::Cancelled => 6,
        TaskState::TimedOut => 7,
    };
    [STATES, number]
}

/// A set of tasks of one batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Positions(u64);

impl Positions {
    pub const ALL: Positions = Positions(u64::MAX);

    pub fn one(position: usize) -> Self {
        Positions(1 << position)
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn count(self) -> usize {
        self.0.count_ones() as usize
    }

    pub fn contains(self, position: usize) -> bool {
        !(self & Positions::one(position)).is_empty()
    }

    /// The positions in ascending order.
    pub fn iter(mut self) -> impl Iterator<Item = usize> {
        std::iter::from_fn(move || {
            let first = (!self.is_empty()).then(|| self.0.trailing_zeros() as usize)?;
            self = self - Positions::one(first);
            Some(first)
        })
    }
}

impl FromIterator<usize> for Positions {
    fn from_iter<I: IntoIterator<Item = usize>>(positions: I) -> Self {
        let each = positions.into_iter().map(Positions::one);
        each.fold(Positions::default(), BitOr::bitor)
    }
}

impl BitAnd for Positions {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Positions(self.0 & other.0)
    }
}

impl BitOr for Positions {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Positions(self.0 | other.0)
    }
}

impl Sub for Positions {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Positions(self.0 & !other.0)
    }
}

/// Who gets the receipts of a batch over pubsub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Audience {
    /// The author has called a master, and asks one for the outcomes.
    Nobody,
    /// All members, which forward them to the author.
    Everyone,
    /// The author, with a signature for each receipt.
    Author,
    /// The author, with one signature for many receipts.
    BatchAuthor,
}

/// The specs of a batch as the log and the state have them: their cluster, their author, and an
/// array with the other fields of each.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct EncodedSpecs(ByteBuf);

type Fields = (
    ByteArray<16>,
    String,
    Option<Cid>,
    BTreeMap<String, String>,
    u64,
    u8,
);

impl EncodedSpecs {
    /// Encodes specs that have the same cluster and author.
    pub fn new<'a>(specs: impl IntoIterator<Item = &'a TaskSpec>) -> Self {
        let mut specs = specs.into_iter().peekable();
        let common = specs.peek().map(|first| (first.cluster, first.author));
        let fields = Vec::from_iter(specs.map(|spec| {
            debug_assert_eq!(common, Some((spec.cluster, spec.author)));
            (
                Bytes::new(&spec.nonce),
                &spec.kind,
                &spec.input,
                &spec.params,
                spec.not_after_ms,
                spec.priority,
            )
        }));
        EncodedSpecs(cbor::to_vec(&(common, fields)).into())
    }

    /// The specs, of which there are 1 to 64.
    pub(super) fn decode(&self) -> Result<Vec<TaskSpec>, SpecError> {
        let ((cluster, author), fields): ((ClusterId, PeerId), Vec<Fields>) =
            cbor::from_slice(&self.0, MAX_ENTRY_BYTES).map_err(|error| SpecError::Malformed {
                why: error.to_string(),
            })?;
        check_count(fields.len())?;

        let spec = |(nonce, kind, input, params, not_after_ms, priority): Fields| TaskSpec {
            cluster,
            author,
            nonce: nonce.into_array(),
            kind,
            input,
            params,
            not_after_ms,
            priority,
        };
        Ok(fields.into_iter().map(spec).collect())
    }
}

/// What the tasks of a batch were submitted with. There is at least one.
#[derive(Debug, PartialEq, Eq)]
pub struct Specs {
    pub id: BatchId,
    pub accepted_ms: u64,
    /// How long an upgrade has paused the tasks. Their deadlines are that much later.
    pub paused_ms: u64,
    pub audience: Audience,
    pub ids: Vec<TaskId>,
    pub specs: Vec<TaskSpec>,
}

/// The row of [`Specs`]. The ids are one string of bytes, which the index reads quickly.
#[derive(Serialize, Deserialize)]
pub(super) struct SpecsRow(ByteBuf, u64, u64, Audience, EncodedSpecs);

impl SpecsRow {
    pub(super) fn ids(&self) -> impl Iterator<Item = TaskId> {
        self.0.as_chunks().0.iter().copied().map(TaskId)
    }

    pub(super) fn into_specs(self, id: BatchId) -> Result<Specs, StateError> {
        let ids = Vec::from_iter(self.ids());
        let SpecsRow(_, accepted_ms, paused_ms, audience, specs) = self;
        let specs = specs.decode().map_err(|error| damaged(error.to_string()))?;
        if specs.len() != ids.len() {
            return Err(damaged("a batch has unequal numbers of ids and specs"));
        }

        Ok(Specs {
            id,
            accepted_ms,
            paused_ms,
            audience,
            ids,
            specs,
        })
    }
}

impl Specs {
    pub fn author(&self) -> PeerId {
        self.specs[0].author
    }

    /// When one of the tasks times out, in milliseconds since 1970.
    pub fn deadline_ms(&self, spec: &TaskSpec) -> u64 {
        spec.not_after_ms.saturating_add(self.paused_ms)
    }
}

/// What has happened to the tasks of a batch. A task without a status is not in the batch: it was
/// refused, or the history has dropped it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress(
    Vec<(Positions, Status)>,
    /// The tasks that have a detail.
    Positions,
);

impl Progress {
    pub(super) fn statuses(&self) -> impl Iterator<Item = &(Positions, Status)> {
        self.0.iter()
    }

    /// The tasks whose state is `wanted`.
    pub(super) fn positions(&self, wanted: impl Fn(TaskState) -> bool) -> Positions {
        let found = self.statuses().filter(|(_, status)| wanted(status.state));
        found.fold(Positions::default(), |all, (positions, _)| all | *positions)
    }

    pub(super) fn all(&self) -> Positions {
        self.positions(|_| true)
    }

    pub(super) fn detailed(&self) -> Positions {
        self.1
    }

    fn remove_statuses(&mut self, positions: Positions) {
        self.0.retain_mut(|(others, _)| {
            *others = *others - positions;
            !others.is_empty()
        });
    }

    fn set_status(&mut self, positions: Positions, status: Status) {
        self.remove_statuses(positions);
        match self.0.iter_mut().find(|(_, other)| *other == status) {
            Some((others, _)) => *others = *others | positions,
            None => self.0.push((positions, status)),
        }
    }
}

/// A batch as it is stored.
#[derive(Clone, Debug)]
pub(super) struct Batch {
    pub specs: Arc<Specs>,
    pub progress: Progress,
}

impl Batch {
    /// The position of a task that is in the batch.
    pub(super) fn position_of(&self, task: &TaskId) -> Option<usize> {
        let mut positions = self.progress.all().iter();
        positions.find(|at| self.specs.ids.get(*at) == Some(task))
    }

    /// Divides some of its tasks into runs. One whose detail was dropped meanwhile is left out.
    pub(super) fn runs(
        &self,
        tables: &dyn StateRead,
        wanted: Positions,
    ) -> Result<Vec<Run>, StateError> {
        let detailed = self.progress.detailed();
        let mut runs = Vec::new();
        for &(positions, status) in self.progress.statuses() {
            let run = |positions, detail| Run {
                batch: self.specs.clone(),
                positions,
                status,
                detail,
            };

            let plain = (positions & wanted) - detailed;
            if !plain.is_empty() {
                runs.push(run(plain, Detail::default()));
            }
            for at in (positions & wanted & detailed).iter() {
                let detail = get(tables, TASK_STATES, &detail_key(self.specs.id, at))?;
                runs.extend(detail.map(|detail| run(Positions::one(at), detail)));
            }
        }
        Ok(runs)
    }

    /// The keys that the batch has in the indexes.
    fn index_keys(&self) -> Vec<Vec<u8>> {
        let has_tasks = |state: &TaskState| !self.progress.positions(|it| it == *state).is_empty();
        let states = TaskState::ALL.into_iter().filter(has_tasks);
        let by_state = states.map(|state| self.specs.id.key(&state_prefix(state)));
        by_state.chain(self.history_keys()).collect()
    }
}

/// The numbers of an author's tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Counts {
    /// Those that have not ended.
    pub live: u64,
    /// The records that all of them [count as](weight).
    pub records: u64,
}

fn author_key(author: &PeerId) -> Vec<u8> {
    [vec![AUTHORS], author.to_bytes()].concat()
}

pub(super) fn counts(tables: &dyn StateRead, author: &PeerId) -> Result<Counts, StateError> {
    Ok(get(tables, TASK_STATES, &author_key(author))?.unwrap_or_default())
}

impl EntryContext<'_, '_> {
    /// Stores a new batch, whose tasks are those of `runs`.
    pub(in crate::state) fn create_batch(
        &mut self,
        specs: &Arc<Specs>,
        encoded: EncodedSpecs,
        runs: &[Run],
    ) -> Result<(), StateError> {
        let row = SpecsRow(
            Vec::from_iter(specs.ids.iter().flat_map(|id| id.0)).into(),
            specs.accepted_ms,
            specs.paused_ms,
            specs.audience,
            encoded,
        );
        let key = specs.id.key(&[SPECS]);
        self.view.put(TASK_STATES, key, records::encode(&row));

        let empty = Batch {
            specs: specs.clone(),
            progress: Progress::default(),
        };
        let mut progress = Progress::default();
        for run in runs {
            self.record_run(&mut progress, run);
        }
        self.view.tasks.add(self.view, specs, progress.all())?;
        self.add_weight(&specs.author(), weight::of_specs(specs, progress.all()))?;
        self.store_progress(empty, progress)
    }

    /// Stores the new status and detail of a run, and announces the change.
    pub(super) fn save_run(&mut self, mut run: Run, change: TaskChange) -> Result<(), StateError> {
        run.status.changed_index = self.index;
        run.status.changed_ms = self.meta.time_ms;

        let stored = get(self.view, TASK_STATES, &progress_key(run.batch.id))?;
        let mut progress: Progress = stored.ok_or_else(|| damaged("a batch has no progress"))?;
        let before = Batch {
            specs: run.batch.clone(),
            progress: progress.clone(),
        };
        self.record_run(&mut progress, &run);
        self.store_progress(before, progress)?;

        self.announce(run, change);
        Ok(())
    }

    pub(in crate::state) fn announce(&mut self, run: Run, change: TaskChange) {
        let event = TaskEvent { run, change };
        self.events.push(Event::Tasks(Arc::new(event)));
    }

    /// Removes tasks that have ended from their batch, with the pins of their results.
    pub(super) fn drop_tasks(&mut self, batch: Batch, tasks: Positions) -> Result<(), StateError> {
        let detailed = tasks & batch.progress.detailed();
        let values: i64 = batch
            .runs(self.view, detailed)?
            .iter()
            .map(weight::of_values)
            .sum();
        let weight = values + weight::of_specs(&batch.specs, tasks);
        self.add_weight(&batch.specs.author(), -weight)?;

        for at in detailed.iter() {
            let key = detail_key(batch.specs.id, at);
            self.view.delete(TASK_STATES, key);
            self.release_result(batch.specs.ids[at])?;
        }

        let mut progress = batch.progress.clone();
        progress.remove_statuses(tasks);
        progress.1 = progress.1 - tasks;
        self.view.tasks.retain(&batch.specs, progress.all());
        self.store_progress(batch, progress)
    }

    /// Enters a run into the progress of its batch, and writes its details.
    fn record_run(&mut self, progress: &mut Progress, run: &Run) {
        progress.set_status(run.positions, run.status);
        if run.detail != Detail::default() {
            progress.1 = progress.1 | run.positions;
        }

        for at in (run.positions & progress.detailed()).iter() {
            let key = detail_key(run.batch.id, at);
            self.view
                .put(TASK_STATES, key, records::encode(&run.detail));
        }
    }

    /// Replaces the progress of a batch, and keeps the indexes and the counts in step with it. A
    /// batch without tasks is deleted.
    fn store_progress(&mut self, before: Batch, progress: Progress) -> Result<(), StateError> {
        let after = Batch {
            specs: before.specs.clone(),
            progress,
        };

        let (old_keys, new_keys) = (before.index_keys(), after.index_keys());
        for key in old_keys.iter().filter(|key| !new_keys.contains(key)) {
            self.view.delete(TASK_STATES, key.clone());
        }
        for key in new_keys.into_iter().filter(|key| !old_keys.contains(key)) {
            self.view.put(TASK_STATES, key, Vec::new());
        }

        let id = after.specs.id;
        if after.progress.all().is_empty() {
            self.view.delete(TASK_STATES, id.key(&[SPECS]));
            self.view.delete(TASK_STATES, progress_key(id));
        } else {
            let row = records::encode(&after.progress);
            self.view.put(TASK_STATES, progress_key(id), row);
        }
        self.recount(&after.specs.author(), &before.progress, &after.progress)
    }

    fn recount(
        &mut self,
        author: &PeerId,
        before: &Progress,
        after: &Progress,
    ) -> Result<(), StateError> {
        let growth = |wanted: fn(TaskState) -> bool| {
            after.positions(wanted).count() as i64 - before.positions(wanted).count() as i64
        };
        let (live, records) = (growth(|state| !state.is_final()), growth(|_| true));
        if (live, records) == (0, 0) {
            return Ok(());
        }

        self.meta.live_tasks = self.meta.live_tasks.saturating_add_signed(live);
        self.meta.tasks = self.meta.tasks.saturating_add_signed(records);

        let mut counts = counts(self.view, author)?;
        counts.live = counts.live.saturating_add_signed(live);
        counts.records = counts.records.saturating_add_signed(records);
        self.put_counts(author, counts);
        Ok(())
    }

    pub(super) fn put_counts(&mut self, author: &PeerId, counts: Counts) {
        match counts.records {
            0 => self.view.delete(TASK_STATES, author_key(author)),
            _ => self
                .view
                .put(TASK_STATES, author_key(author), records::encode(&counts)),
        }
    }
}
