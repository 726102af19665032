//! Sans-IO: what large tasks weigh in the history. Its limits count records, and a task counts once
//! more for each full KiB of its parameters, and of its value. So they also limit its bytes.

use ipfs_kit_base::PeerId;

use super::{Positions, Run, Specs, batch::counts};
use crate::{
    model::TaskValue,
    state::{
        StateError, StateRead, StateReader,
        apply::EntryContext,
        reader::get,
        records::{self, META},
    },
};

/// The bytes that count as one record.
const RECORD_BYTES: usize = 1024;
/// The key in [`META`] of the further records that all tasks count as.
const WEIGHT: &[u8] = b"task_weight";

/// The further records that some tasks count as, for their parameters.
pub(super) fn of_specs(batch: &Specs, tasks: Positions) -> i64 {
    let each = tasks.iter().map(|at| batch.specs[at].param_bytes());
    each.map(|bytes| (bytes / RECORD_BYTES) as i64).sum()
}

/// The further records that the tasks of a run count as, for their values.
pub(super) fn of_values(run: &Run) -> i64 {
    (TaskValue::bytes_of(&run.detail.value) / RECORD_BYTES * run.count()) as i64
}

fn total(tables: &dyn StateRead) -> Result<u64, StateError> {
    Ok(get(tables, META, WEIGHT)?.unwrap_or(0))
}

impl<R: StateRead> StateReader<R> {
    /// The number of records that all tasks count as.
    pub fn history_size(&self) -> Result<u64, StateError> {
        Ok(self.meta()?.tasks + total(&self.tables)?)
    }
}

impl EntryContext<'_, '_> {
    /// The number of records that all tasks count as.
    pub(super) fn history_size(&self) -> Result<u64, StateError> {
        Ok(self.meta.tasks + total(self.view)?)
    }

    /// Counts further records for an author, or fewer.
    pub(super) fn add_weight(&mut self, author: &PeerId, growth: i64) -> Result<(), StateError> {
        if growth == 0 {
            return Ok(());
        }

        match total(self.view)?.saturating_add_signed(growth) {
            0 => self.view.delete(META, WEIGHT),
            total => self.view.put(META, WEIGHT, records::encode(&total)),
        }
        let mut counts = counts(self.view, author)?;
        counts.records = counts.records.saturating_add_signed(growth);
        self.put_counts(author, counts);
        Ok(())
    }
}
