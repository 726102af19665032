//! What the members of a cluster agree on, and how they call each other: Raft among the masters,
//! the replicated state, membership and certificates.
//!
//! Invariants: a peer is a member only with a certificate of this cluster ([`model`]); durable
//! state goes through the Raft log ([`raft`], [`state`]), and heartbeats, leases and workers'
//! addresses never do. The folders are layers, which `docs/internals/cluster.md` lists. Start with
//! [`model`] and [`state`], then [`link`].
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

#[macro_use]
extern crate ipfs_kit_base;

pub mod api_tokens;
pub mod founding;
#[cfg(any(fuzzing, test))]
mod fuzz;
pub mod jobs;
pub mod link;
pub mod local;
pub mod membership;
pub mod model;
pub mod privacy;
pub mod raft;
pub mod registry;
pub mod settings;
pub mod state;

pub use error::ClusterError;
pub use founding::{FoundingOptions, read_secrets};
pub use link::pin_messages::{
    CopyFailure, PinState, PinStatus, PinsPage, ReplicaState, ReplicaStatus,
};
pub use link::{pin_messages, rpc, session};
pub use local::options;
pub use membership::{recovery::Recovery, tokens};
pub use model::alerts::{Alert, problems};
pub use model::reports::{MemberFit, TaskExplanation, TaskOutput};
pub use model::{
    Certificate, ClusterId, Fence, Outcome, PinRecord, Receipt, ReceiptBody, TaskId, TaskRecord,
    TaskSpec, TaskState, TaskValue, Token, ValueError, task::FailedAttempt,
};
pub use model::{cluster_error as error, view};
pub use options::{
    Assignment, BoxFuture, ClusterOptions, CopyError, DataPlane, NoData, SUSPENDED, TaskOutcome,
};
pub use raft::Timing;
pub use state::{PinId, group::Pool};
pub use view::{ClusterStatus, MeStatus, MemberStatus, Membership, Submitted, Via};

/// The entry points of this crate's targets in `fuzz/`.
#[cfg(any(fuzzing, test))]
pub const FUZZ_TARGETS: &[ipfs_kit_base::fuzz::Target] = &[
    ("cluster", fuzz::messages),
    ("member_files", fuzz::files),
    ("snapshot", raft::fuzz_snapshot),
];

#[test]
fn every_corpus_is_replayed() {
    test_support::replay_corpora(FUZZ_TARGETS);
}
