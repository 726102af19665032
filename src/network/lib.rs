//! Transports: libp2p and HTTP.
//!
//! This crate is internal, and may change in any release. Programs use `ipfs-kit`.
#![forbid(unsafe_code)]

#[macro_use]
extern crate ipfs_kit_common;

pub mod net;
#[doc(hidden)]
pub mod pubsub;
#[doc(hidden)]
pub mod web;

use ipfs_kit_common::base;

/// The entry points of this crate's targets in `fuzz/`.
#[cfg(any(fuzzing, test))]
pub const FUZZ_TARGETS: &[base::fuzz::Target] = &[
    ("dht", net::fuzz_dht),
    ("net", net::fuzz::decoders),
    ("yamux", net::fuzz_yamux),
];

#[test]
fn every_corpus_is_replayed() {
    for (name, target) in FUZZ_TARGETS {
        test_support::replay_corpus(name, *target);
    }
}
