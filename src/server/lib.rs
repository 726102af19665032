//! The node with its HTTP API, client and gateway.
//!
//! This crate is internal, and may change in any release. Programs use `ipfs-kit`.
#![forbid(unsafe_code)]

#[macro_use]
extern crate ipfs_kit_common;

pub mod api;
#[doc(hidden)]
pub mod gateway;
pub mod http;
pub mod node;

use ipfs_kit_cluster::cluster;
use ipfs_kit_common::{base, dag, deny};
use ipfs_kit_network::{net, pubsub, web};
use ipfs_kit_peer::{content, exchange, metadata, names, routing, tier};
use ipfs_kit_services::{config, events, jobs, pinning, plugins, registry, work};
use ipfs_kit_store::store;

/// The entry points of this crate's targets in `fuzz/`.
#[cfg(any(fuzzing, test))]
pub const FUZZ_TARGETS: &[base::fuzz::Target] = &[
    ("access", http::access::fuzz),
    ("export", http::model::moving::fuzz),
    ("gateway", gateway::fuzz::request),
    ("redirects", gateway::fuzz::redirects),
    ("upload", http::rpc::fuzz::upload),
];

#[test]
fn every_corpus_is_replayed() {
    for (name, target) in FUZZ_TARGETS {
        test_support::replay_corpus(name, *target);
    }
}
