//! Tasks: specs and receipts travel by gossipsub or by RPC to a master, and the leader assigns them
//! over sessions.
//!
//! A spec is published repeatedly until a receipt arrives that verifies against the cluster
//! id; only the log decides whether a task is accepted. Start with [`submit`], the submitter's
//! side; `server` is the masters' side, [`intake`] validates messages of both topics, `leader`
//! schedules by the rules of [`plan`], and [`session`] runs tasks on workers. Concurrent
//! submissions travel in batches: `publisher` and `batch_calls` send them, `batch_server` answers
//! the calls.

pub(in crate::cluster) mod batch_calls;
pub(in crate::cluster) mod batch_server;
pub mod bucket;
mod coalesce;
mod compat;
mod handles;
pub(in crate::cluster) mod inquiry;
pub mod intake;
pub(in crate::cluster) mod kinds;
pub(super) mod leader;
mod offer;
pub mod plan;
pub(in crate::cluster) mod publisher;
pub mod receipt_cache;
pub mod receipt_waiters;
pub(in crate::cluster) mod server;
pub mod session;
pub(in crate::cluster) mod signals;
pub mod submit;
pub mod topics;

pub use super::model::reports;
#[doc(hidden)]
pub use compat::{book, desk};
pub(super) use handles::{Submitter, TaskServer, Worker};

pub use super::local::resources::cgroup_memory;

/// The memory that this member offers to tasks, in bytes.
pub fn memory_total(repo: &std::path::Path) -> u64 {
    super::local::resources::measure(repo, 0).memory_total
}
