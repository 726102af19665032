//! A node's HTTP servers: the API ([`http`]) and the [`gateway`].
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

#[macro_use]
extern crate ipfs_kit_base;

pub mod gateway;
pub mod http;

/// The entry points of this crate's targets in `fuzz/`.
#[cfg(any(fuzzing, test))]
pub const FUZZ_TARGETS: &[ipfs_kit_base::fuzz::Target] = &[
    ("access", http::access::fuzz),
    ("export", http::model::moving::fuzz),
    ("gateway", gateway::fuzz::request),
    ("redirects", gateway::fuzz::redirects),
    ("upload", http::rpc::fuzz::upload),
];

#[test]
fn every_corpus_is_replayed() {
    test_support::replay_corpora(FUZZ_TARGETS);
}
