//! Settings, datasets, task handlers and jobs.
//!
//! This crate is internal, and may change in any release. Programs use `ipfs-kit`.
#![forbid(unsafe_code)]

#[macro_use]
extern crate ipfs_kit_common;

pub mod config;
#[doc(hidden)]
pub mod events;
#[doc(hidden)]
pub mod jobs;
#[doc(hidden)]
pub mod pinning;
#[doc(hidden)]
pub mod plugins;
#[doc(hidden)]
pub mod registry;
pub mod work;

use ipfs_kit_cluster::cluster;
use ipfs_kit_common::{base, dag};
use ipfs_kit_network::{net, web};
use ipfs_kit_peer::{content, metadata, names, routing, tier};
use ipfs_kit_store::store;

/// The entry points of this crate's targets in `fuzz/`.
#[cfg(any(fuzzing, test))]
pub const FUZZ_TARGETS: &[base::fuzz::Target] = &[
    ("events", events::fuzz),
    ("settings", config::fuzz::settings),
];

#[test]
fn every_corpus_is_replayed() {
    for (name, target) in FUZZ_TARGETS {
        test_support::replay_corpus(name, *target);
    }
}
