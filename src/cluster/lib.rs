//! Raft, members, pins and tasks.
//!
//! This crate is internal, and may change in any release. Programs use `ipfs-kit`.
#![forbid(unsafe_code)]

#[macro_use]
extern crate ipfs_kit_common;

#[path = "mod.rs"]
pub mod cluster;

use ipfs_kit_common::{base, dag};
use ipfs_kit_network::net;
use ipfs_kit_store::store;

/// The entry points of this crate's targets in `fuzz/`.
#[cfg(any(fuzzing, test))]
pub const FUZZ_TARGETS: &[base::fuzz::Target] = &[
    ("cluster", cluster::fuzz::messages),
    ("member_files", cluster::fuzz::files),
    ("snapshot", cluster::raft::fuzz_snapshot),
];

#[test]
fn every_corpus_is_replayed() {
    for (name, target) in FUZZ_TARGETS {
        test_support::replay_corpus(name, *target);
    }
}
