//! The IPFS peer, from routing and Bitswap to files and pins.
//!
//! This crate is internal, and may change in any release. Programs use `ipfs-kit`.
#![forbid(unsafe_code)]

#[macro_use]
extern crate ipfs_kit_common;

pub mod content;
#[doc(hidden)]
pub mod exchange;
pub mod metadata;
#[doc(hidden)]
pub mod names;
#[doc(hidden)]
pub mod routing;
#[doc(hidden)]
pub mod tier;

use ipfs_kit_common::{base, dag, deny};
use ipfs_kit_network::{net, web};
use ipfs_kit_store::store;

/// The entry points of this crate's targets in `fuzz/`.
#[cfg(any(fuzzing, test))]
pub const FUZZ_TARGETS: &[base::fuzz::Target] = &[
    ("bitswap", exchange::fuzz::bitswap),
    ("files_path", content::fuzz::files_path),
    ("metadata", metadata::fuzz),
    ("moving", content::repo_transfer::fuzz::moving),
    ("names", names::fuzz::parsers),
    ("records", metadata::files::fuzz),
    ("reputation", routing::reputation::fuzz),
    ("routing_v1", routing::http::records::fuzz),
    ("rules", content::fuzz::rules),
    ("tar", content::fuzz::tar),
];

#[test]
fn every_corpus_is_replayed() {
    for (name, target) in FUZZ_TARGETS {
        test_support::replay_corpus(name, *target);
    }
}
