//! Sans-IO: tasks in the replicated state. A task is accepted once, has one owner at a time, and
//! ends once.
//!
//! Tasks are stored in batches, and one task alone is a batch of one. Commands, events and reads
//! deal in [runs](Run): the tasks of a batch to which the same has happened. `batch` has the rows,
//! and `index` finds a task's batch. `accept`, `attempts` and `history` apply the commands.

mod accept;
mod attempts;
mod batch;
mod command;
mod history;
mod index;
mod places;
mod reader;
mod run;
mod weight;

pub use accept::over_quota;
pub(super) use attempts::no_such_task;
use batch::Batch;
pub(super) use batch::progress_key;
pub use batch::{Audience, BatchId, EncodedSpecs, Positions, Specs};
pub use command::{TaskChange, TaskCommand, TaskEvent};
pub(super) use history::{MIN_KEPT_MS, WATERMARK};
pub(crate) use index::TaskIndex;
pub use run::{Attempt, Detail, Run, Status};

/// From this feature level on, the log has [`TaskCommand`]s.
pub(super) const TASKS_LEVEL: u32 = 8;
/// The limit of tasks that have not ended; further submissions are refused as busy.
pub const MAX_LIVE_TASKS: u64 = 100_000;
/// Beyond this number of task records, the history drops its oldest early.
pub const HISTORY_TASKS: u64 = 1_000_000;
/// At this number of task records, the authors that have many are refused.
pub const MAX_TASKS: u64 = 5_000_000;
/// An ended task's record is kept this long after its deadline, in milliseconds.
pub const TASK_KEPT_MS: u64 = 3_600_000;
/// Attempts at a task before it fails permanently.
pub const MAX_ATTEMPTS: u32 = 5;
