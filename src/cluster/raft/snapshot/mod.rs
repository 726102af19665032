//! Raft snapshots: the file format, the folder, the transfer to other masters, and the purging of
//! the log.
//!
//! Used by [`state_machine`](super::state_machine), `network.rs` and `server.rs`. Invariants: a
//! damaged snapshot or a full disk stops neither Raft nor the start of a master whose state and log
//! are complete; a snapshot changes no state before all of it is checked. Start reading at
//! `store.rs`.

mod format;
#[cfg(any(fuzzing, test))]
mod fuzzing;
mod partial;
mod receive;
mod retention;
mod send;
mod store;
#[cfg(test)]
mod tests;

pub(super) use format::check;
pub use format::read_rows;
#[cfg(any(fuzzing, test))]
pub(crate) use fuzzing::fuzz;
pub(super) use retention::LogSizes;
pub(crate) use retention::maintain_log;
pub(super) use store::{SnapshotContent, SnapshotFile, SnapshotStore};
