//! The repo on disk.
//!
//! This crate is internal, and may change in any release. Programs use `ipfs-kit`.
#![forbid(unsafe_code)]

#[macro_use]
extern crate ipfs_kit_common;

#[path = "mod.rs"]
pub mod store;

use ipfs_kit_common::base;

/// The entry points of this crate's targets in `fuzz/`.
#[cfg(any(fuzzing, test))]
pub const FUZZ_TARGETS: &[base::fuzz::Target] = &[
    ("checkpoint", store::blocks::fuzz::checkpoint),
    ("journal", store::kv::journal::fuzz),
    ("pin_rows", store::pins::fuzz),
    ("segment", store::blocks::fuzz::segment),
    ("wal", store::wal::fuzz::wal),
];

#[test]
fn every_corpus_is_replayed() {
    for (name, target) in FUZZ_TARGETS {
        test_support::replay_corpus(name, *target);
    }
}
