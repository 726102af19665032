//! Sans-IO: tasks as the feature levels up to 7 store them, and the rules of their commands.
//!
//! No leader of this build proposes those commands. It lets tasks wait until the level has risen,
//! and then has `convert` move them into today's batches. Until then `reader` finds them here.

mod batch_commands;
mod batch_rows;
mod batches;
mod convert;
#[cfg(test)]
mod packing;
pub(in crate::state) mod pruning;
mod reader;
mod rules;
mod task_rows;

pub(in crate::state) use batch_commands::BatchCommand;
#[cfg(test)]
pub(in crate::state) use batch_rows::BatchId;
pub(in crate::state) use batches::ChangedBatches;
pub(in crate::state) use task_rows::TaskRow;

/// The limit of task records, without the reserve and the transient ones of a fast flow.
pub(in crate::state) const MAX_TASKS: u64 = 1_000_000;
/// Task records beyond [`MAX_TASKS`] that are reserved for authors that have few.
pub(in crate::state) const RESERVED_TASKS: u64 = 100_000;
