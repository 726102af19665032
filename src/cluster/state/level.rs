//! Sans-IO: the feature level: the formats of log entries and records that every master of the
//! cluster can read.
//!
//! Level 0 is the format of builds that predate feature levels. The leader raises the level by a
//! log entry when every master supports the next one; it never falls. Code that writes a new
//! format, or applies a command in a new way, must check the level first.

use super::{
    apply::EntryContext,
    command::{Command, Reply},
    error::StateError,
};
use crate::base::Kind;

/// The highest feature level this build supports.
pub const FEATURE_LEVEL: u32 = 7;
/// From this level on a task's row lists its failed attempts.
pub(super) const FAILURES_LEVEL: u32 = 2;
/// From this level on the log may hold [`Command::Return`] and [`Command::Supersede`].
const RETURN_LEVEL: u32 = 3;
/// From this level on transient tasks are indexed for [`Command::Prune`], and the task records have
/// a reserve.
pub(super) const PRUNE_LEVEL: u32 = 4;
/// From this level on there are typed tables and [`Command::Write`].
pub(crate) const ROWS_LEVEL: u32 = 5;
/// From this level on the spec of a new task has a row of its own.
pub(super) const SPEC_ROW_LEVEL: u32 = 6;
/// The level from which every master keeps outsiders out when the settings say so.
pub(crate) const PRIVACY_LEVEL: u32 = 6;
/// From this level on placement groups split, and are placed by the members' loads.
pub(crate) const SPLIT_LEVEL: u32 = 6;
/// From this level on each hold has its own numbers of copies, and the registry is in the log.
pub const HOLDS_LEVEL: u32 = 6;
/// From this level on an entry whose time is far behind the log's sets the log's time back.
pub(crate) const REWIND_LEVEL: u32 = 7;
/// From this level on every master deletes the row of a leecher that gets another role.
pub(crate) const AUTHORS_LEVEL: u32 = 7;
/// From this level on the removal of a user's pin leaves a row, by which it can be undone.
pub(crate) const UNDO_LEVEL: u32 = 7;
/// From this level on the cluster's key can be replaced, and tasks may name any of its ids.
pub(crate) const REKEY_LEVEL: u32 = 7;
/// From this level on no leader deletes a transient task before the cluster is full.
pub(crate) const FULL_RETENTION_LEVEL: u32 = 7;
/// From this level on the tasks that one entry accepts share their rows, and there is
/// [`Command::Batch`].
pub(super) const BATCH_LEVEL: u32 = 7;
/// From this level on a version of a dataset or a model may have its own number of copies.
const VERSION_COPIES_LEVEL: u32 = 7;

impl Command {
    /// The lowest feature level at which the command may be logged.
    pub(crate) fn level(&self) -> u32 {
        match self {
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
}

impl EntryContext<'_, '_> {
    pub(super) fn raise_level(&mut self, level: u32, admission: u64) -> Result<Reply, StateError> {
        if level <= self.level {
            return Ok(self.done());
        }

        if level != self.level + 1 {
            let message = format!(
                "cannot raise the feature level from {} to {level}: levels cannot be skipped",
                self.level
            );
            return Ok(Reply::refused(Kind::Invalid, message));
        }
        if admission != self.meta.last_admission {
            return Ok(Reply::refused(
                Kind::Conflict,
                "cannot raise the feature level: a member joined after the masters were checked",
            ));
        }
        if level > FEATURE_LEVEL {
            let reason = format!(
                "it requires feature level {level}, but this version supports {FEATURE_LEVEL}"
            );
            return Err(StateError::Newer {
                index: self.index,
                reason,
            });
        }

        if level == ROWS_LEVEL {
            self.convert_strings()?;
        }
        self.level = level;
        Ok(self.done())
    }
}
