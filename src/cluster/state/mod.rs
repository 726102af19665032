//! Sans-IO: the replicated state machine: members, tasks, pins and settings, changed by entries of
//! the Raft log only.
//!
//! Invariants: it is deterministic, so the same entries give the same bytes, replies and events on
//! every master, and nothing reads a clock or draws a random number; node numbers and fences are
//! log indexes and so unique; a completion and the pin of its result are one step. Start with
//! [`command`], then [`apply`](mod@apply).

pub mod admission;
pub mod apply;
pub mod backups;
pub mod catalog;
pub mod command;
mod dedup;
mod error;
pub mod facts;
pub mod group;
pub mod keys;
mod level;
mod member_cache;
mod members;
mod pins;
pub mod reader;
pub mod records;
pub mod registry;
pub mod rows;
pub mod settings;
pub mod stored_errors;
pub mod subgroup;
pub mod tables;
pub mod tasks;
#[cfg(test)]
mod tests;
mod upgrade;
pub mod view;

use ipfs_kit_base::NodeId;

pub use apply::{Applied, apply};
pub use command::{Command, Entry, Event, PinChange, Reply, Request};
pub use error::StateError;
pub use level::{FEATURE_LEVEL, OLDEST_LEVEL};
pub(crate) use member_cache::MemberCache;
pub use members::NewEpoch;
pub(crate) use members::begin_epoch;
pub use reader::StateReader;
pub(crate) use records::STATE_TABLES;
pub use records::{Meta, PinId, SettingRecord};
pub use tables::KvTables;
pub(crate) use tasks::TaskIndex;
pub use tasks::{MAX_ATTEMPTS, MAX_LIVE_TASKS, TASK_KEPT_MS, TaskCommand};
pub use view::{Change, Overlay, Row, StateRead};

/// The node number of the founder of every cluster.
pub const FOUNDER: NodeId = NodeId(1 << 48);
/// The epoch of a cluster that was never recovered from lost quorum.
pub const FIRST_EPOCH: u16 = 1;

/// The limit of pin records.
pub const MAX_PINS: u64 = 10_000_000;
/// The limit of current members.
pub const MAX_MEMBERS: u64 = 10_000;
/// The limit of settings.
pub(crate) const MAX_SETTINGS: usize = 1_000;
/// The limit of replies kept for deduplication.
pub const MAX_REPLIES: u64 = 100_000;
/// A reply is kept at least this long, in milliseconds.
pub(crate) const REPLY_KEPT_MS: u64 = 600_000;
/// The limit of holders of one pin.
pub(crate) const MAX_HOLDERS: usize = 64;
/// The limit of records that one command removes.
pub(crate) const FORGET_BATCH: usize = 1_000;
