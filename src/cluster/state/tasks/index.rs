//! Sans-IO: finds the batch of a task, by an index in memory.
//!
//! Ids are hashes, so a stored index would rewrite a page for each task. This one is built from the
//! rows, and then follows the entries that are applied. It only names batches: their rows decide
//! whether a task exists, so the index may be ahead of the last commit.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, OnceLock},
};

use parking_lot::{Mutex, RwLock};

use super::{
    Batch, BatchId, Positions, Run, Specs,
    batch::{SPECS, SpecsRow, progress_key},
    places::Places,
};
use crate::{
    model::TaskId,
    state::{
        StateError, StateRead,
        reader::{get, next_key},
        records::{self, TASK_STATES},
    },
};

/// The number of batches whose specs are kept decoded.
const CACHED_BATCHES: u64 = 251;
/// Rows per read while the index is built.
const PAGE_ROWS: usize = 256;

fn start_of(task: &TaskId) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| task.0[at]))
}

/// The index, and the specs of recent batches. Clones share them. A new one reads the tables at its
/// first use, and from then on misses the tasks that are added without it.
#[derive(Clone, Default)]
pub(crate) struct TaskIndex(Arc<Shared>);

#[derive(Default)]
struct Shared {
    places: OnceLock<RwLock<Places>>,
    /// Each batch has one slot, which others share.
    specs: Mutex<BTreeMap<u64, Arc<Specs>>>,
}

impl fmt::Debug for TaskIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TaskIndex")
    }
}

fn read_places(tables: &dyn StateRead) -> Result<Places, StateError> {
    let mut places = Places::default();
    let mut from = vec![SPECS];
    loop {
        let rows = tables.range(TASK_STATES, &from, Some(&[SPECS + 1]), PAGE_ROWS)?;
        let Some((last, _)) = rows.last() else {
            return Ok(places);
        };
        from = next_key(last);

        for (key, value) in &rows {
            let batch = BatchId::of_key(key)?;
            let row: SpecsRow = records::decode(TASK_STATES, value)?;
            for task in row.ids() {
                places.insert(start_of(&task), batch);
            }
        }
    }
}

impl TaskIndex {
    /// Reads the index from the tables, at the start and after a snapshot has replaced them. No
    /// entry may be applied meanwhile.
    pub(crate) fn rebuild(&self, tables: &dyn StateRead) -> Result<(), StateError> {
        self.0.specs.lock().clear();
        let places = read_places(tables)?;
        *self.0.places.get_or_init(RwLock::default).write() = places;
        Ok(())
    }

    fn places(&self, tables: &dyn StateRead) -> Result<&RwLock<Places>, StateError> {
        if let Some(places) = self.0.places.get() {
            return Ok(places);
        }
        let places = read_places(tables)?;
        Ok(self.0.places.get_or_init(|| RwLock::new(places)))
    }

    pub(super) fn add(
        &self,
        tables: &dyn StateRead,
        batch: &Arc<Specs>,
        tasks: Positions,
    ) -> Result<(), StateError> {
        self.cache(batch);
        let mut places = self.places(tables)?.write();
        for at in tasks.iter() {
            places.insert(start_of(&batch.ids[at]), batch.id);
        }
        Ok(())
    }

    /// Forgets the tasks of a batch, apart from those that are `left` in it.
    pub(super) fn retain(&self, batch: &Specs, left: Positions) {
        let Some(places) = self.0.places.get() else {
            return;
        };

        // Two ids of a batch may begin alike.
        let needed = BTreeSet::from_iter(left.iter().map(|at| start_of(&batch.ids[at])));
        let mut places = places.write();
        for start in batch.ids.iter().map(start_of) {
            if !needed.contains(&start) {
                places.remove(start, batch.id);
            }
        }
    }

    fn cache(&self, specs: &Arc<Specs>) {
        let slot = specs.id.0 % CACHED_BATCHES;
        self.0.specs.lock().insert(slot, specs.clone());
    }

    fn specs(&self, tables: &dyn StateRead, id: BatchId) -> Result<Option<Arc<Specs>>, StateError> {
        let cached = self.0.specs.lock().get(&(id.0 % CACHED_BATCHES)).cloned();
        if let Some(specs) = cached.filter(|specs| specs.id == id) {
            return Ok(Some(specs));
        }

        let Some(row) = get::<SpecsRow>(tables, TASK_STATES, &id.key(&[SPECS]))? else {
            return Ok(None);
        };
        let specs = Arc::new(row.into_specs(id)?);
        self.cache(&specs);
        Ok(Some(specs))
    }

    /// A batch; `None` if it was deleted.
    pub(super) fn batch(
        &self,
        tables: &dyn StateRead,
        id: BatchId,
    ) -> Result<Option<Batch>, StateError> {
        let Some(progress) = get(tables, TASK_STATES, &progress_key(id))? else {
            return Ok(None);
        };
        let specs = self.specs(tables, id)?;
        Ok(specs.map(|specs| Batch { specs, progress }))
    }

    /// A task's batch, and its position there.
    pub(super) fn find(
        &self,
        tables: &dyn StateRead,
        task: &TaskId,
    ) -> Result<Option<(Batch, usize)>, StateError> {
        let candidates = Vec::from_iter(self.places(tables)?.read().batches(start_of(task)));
        for id in candidates {
            if let Some(batch) = self.batch(tables, id)?
                && let Some(position) = batch.position_of(task)
            {
                return Ok(Some((batch, position)));
            }
        }
        Ok(None)
    }

    /// The runs of those of `tasks` that exist, each of which is in one.
    pub(in crate::state) fn runs(
        &self,
        tables: &dyn StateRead,
        tasks: impl IntoIterator<Item = TaskId>,
    ) -> Result<Vec<Run>, StateError> {
        let mut found = BTreeMap::<BatchId, (Batch, Positions)>::new();
        let mut last = None;
        for task in tasks {
            // Tasks that are named together were mostly accepted together.
            if let Some((batch, positions)) = last.and_then(|id| found.get_mut(&id))
                && let Some(at) = batch.position_of(&task)
            {
                *positions = *positions | Positions::one(at);
            } else if let Some((batch, at)) = self.find(tables, &task)? {
                last = Some(batch.specs.id);
                let entry = found.entry(batch.specs.id);
                let (_, positions) = entry.or_insert((batch, Positions::default()));
                *positions = *positions | Positions::one(at);
            }
        }

        let mut runs = Vec::new();
        for (batch, positions) in found.into_values() {
            runs.extend(batch.runs(tables, positions)?);
        }
        Ok(runs)
    }
}
