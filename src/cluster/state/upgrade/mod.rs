//! Sans-IO: what the state machine knows of the feature levels up to 7.
//!
//! The log of an upgraded master may have entries that it has not applied yet. It replays them by
//! the rules of their level, as the masters of that time did, so these rules never change. The
//! entry that raises the level converts the rows.

mod catalog;
mod strings;
pub(super) mod tasks;

use ipfs_kit_base::Kind;

use super::{
    Command, Reply, StateError,
    apply::EntryContext,
    catalog::{Change, Entry, PIN_AUTHORS_LEVEL},
    tasks::TASKS_LEVEL,
};

/// From this level on a task's row lists its failed attempts.
pub(super) const FAILURES_LEVEL: u32 = 2;
/// From this level on the log may hold [`Command::Return`] and [`Command::Supersede`].
const RETURN_LEVEL: u32 = 3;
/// From this level on transient tasks are indexed for [`Command::Prune`], and the task records have
/// a reserve.
pub(super) const PRUNE_LEVEL: u32 = 4;
/// From this level on there are typed tables and [`Command::Write`].
pub(super) const ROWS_LEVEL: u32 = 5;
/// From this level on the spec of a new task has a row of its own.
pub(super) const SPEC_ROW_LEVEL: u32 = 6;
/// From this level on each hold has its own numbers of copies, and the registry is in the log.
const HOLDS_LEVEL: u32 = 6;
/// From this level on an entry whose time is far behind the log's sets the log's time back.
const REWIND_LEVEL: u32 = 7;
/// From this level on the removal of a user's pin leaves a row, by which it can be undone.
const UNDO_LEVEL: u32 = 7;
/// From this level on the tasks that one entry accepts share their rows, and there is
/// [`Command::Batch`].
pub(super) const BATCH_LEVEL: u32 = 7;
/// From this level on a version of a dataset or a model may have its own number of copies.
const VERSION_COPIES_LEVEL: u32 = 7;
/// From this level on no entry of the catalog has the format of level 5.
const CONVERTED_HOLDS_LEVEL: u32 = 8;

impl Command {
    /// The lowest feature level at which the command may be logged.
    pub fn level(&self) -> u32 {
        match self {
            Command::Tasks(_) => TASKS_LEVEL,
            Command::Batch(_) => BATCH_LEVEL,
            Command::Registry(append) if append.pool.is_some() => VERSION_COPIES_LEVEL,
            Command::Registry(_) => HOLDS_LEVEL,
            Command::Return { .. } | Command::Supersede { .. } => RETURN_LEVEL,
            Command::Prune { .. } => PRUNE_LEVEL,
            Command::Write { .. } => ROWS_LEVEL,
            Command::Catalog(change) => change.level(),
            _ => 0,
        }
    }

    /// Whether this is one of the three commands that every task needs up to level 7.
    pub(super) fn is_step_of_task(&self) -> bool {
        matches!(
            self,
            Command::Submit { .. } | Command::Assign { .. } | Command::Complete { .. }
        )
    }

    /// Whether [`Command::Tasks`] has taken its place.
    fn is_replaced(&self) -> bool {
        self.is_step_of_task()
            || matches!(
                self,
                Command::Expire { .. }
                    | Command::ForgetTasks { .. }
                    | Command::Return { .. }
                    | Command::Prune { .. }
            )
    }
}

impl Change {
    /// The lowest feature level at which every master can decode this change.
    pub fn level(&self) -> u32 {
        let has_new_fields = |entry: &Entry| entry.pool.is_some() || !entry.replaced.is_empty();
        match self {
            Change::Withdraw(_) | Change::Edit(_) => PIN_AUTHORS_LEVEL,
            Change::Put { entries, .. } if entries.iter().any(|entry| entry.id.is_authored()) => {
                PIN_AUTHORS_LEVEL
            }
            Change::Unpin { .. } | Change::Derive(_) | Change::Update { name: Some(_), .. } => {
                HOLDS_LEVEL
            }
            Change::Spread { .. } | Change::DropWhole(_) => HOLDS_LEVEL,
            Change::Put { entries, .. } if entries.iter().any(has_new_fields) => HOLDS_LEVEL,
            Change::Request { entry, .. } if has_new_fields(entry) => HOLDS_LEVEL,
            _ => ROWS_LEVEL,
        }
    }
}

impl EntryContext<'_, '_> {
    /// Converts the rows whose format ends with the new `level`.
    pub(super) fn convert_for(&mut self, level: u32) -> Result<(), StateError> {
        match level {
            ROWS_LEVEL => self.convert_strings(),
            CONVERTED_HOLDS_LEVEL => {
                self.begin_converting_tasks();
                self.convert_holds()
            }
            _ => Ok(()),
        }
    }

    /// Refuses a command that the log cannot have at this level.
    pub(super) fn refusal_by_level(&self, command: &Command) -> Option<Reply> {
        let message = match command {
            _ if command.level() > self.level => {
                format!("the command needs feature level {}", command.level())
            }
            _ if command.is_replaced() && self.level >= TASKS_LEVEL => {
                format!("the command ended with feature level {}", TASKS_LEVEL - 1)
            }
            Command::SetSetting { key, .. }
                if self.level >= ROWS_LEVEL && strings::holds_rows(key) =>
            {
                format!("setting `{key}` has moved to a table; try again")
            }
            _ => return None,
        };
        Some(Reply::refused(Kind::Conflict, message))
    }

    /// Whether numbers of copies belong to the CID, and not to each of its holds.
    pub(super) fn has_copies_by_cid(&self) -> bool {
        self.level < HOLDS_LEVEL
    }

    pub(super) fn can_undo_removals(&self) -> bool {
        self.level >= UNDO_LEVEL
    }

    pub(super) fn can_rewind(&self) -> bool {
        self.level >= REWIND_LEVEL
    }
}
