//! Tasks: specs and receipts travel by gossipsub or by RPC to a master, and the leader assigns them
//! over sessions.
//!
//! A spec is published repeatedly until a receipt arrives that verifies against the cluster
//! id; only the log decides whether a task is accepted. Start with [`order`], the submitter's side: it
//! sends batches through [`publisher`] or `batch_calls`, and hears of them on the [`board`]. On the
//! masters [`intake`] and [`batch_server`] receive them, and [`leader`] accepts and schedules them by
//! the rules of [`plan`]. [`session`] runs them on workers.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

#[macro_use]
extern crate ipfs_kit_base;

mod batch_calls;
pub mod batch_server;
pub mod board;
pub mod bucket;
mod coalesce;
#[cfg(any(fuzzing, test))]
mod fuzz;
mod handles;
pub mod inputs;
pub mod inquiry;
pub mod intake;
pub mod kinds;
pub mod leader;
mod offer;
pub mod order;
pub mod plan;
pub mod publisher;
pub mod receipt_cache;
pub mod server;
pub mod session;
pub(crate) mod signals;
pub mod submit;
#[cfg(test)]
mod test_member;
pub mod topics;

pub use handles::{Submitter, TaskServer, Worker};
pub use ipfs_kit_cluster::model::reports;

pub use ipfs_kit_cluster::local::resources::cgroup_memory;

/// The memory that this member offers to tasks, in bytes.
pub fn memory_total(repo: &std::path::Path) -> u64 {
    ipfs_kit_cluster::local::resources::measure(repo, 0).memory_total
}

/// The entry points of this crate's targets in `fuzz/`.
#[cfg(any(fuzzing, test))]
pub const FUZZ_TARGETS: &[ipfs_kit_base::fuzz::Target] = &[("task_topics", fuzz::topics)];

#[test]
fn every_corpus_is_replayed() {
    test_support::replay_corpora(FUZZ_TARGETS);
}
