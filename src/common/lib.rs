//! Shared types, content addressing and deny lists.
//!
//! This crate is internal, and may change in any release. Programs use `ipfs-kit`.
#![forbid(unsafe_code)]

#[macro_use]
pub mod base;
pub mod dag;
#[doc(hidden)]
pub mod deny;

/// The entry points of this crate's targets in `fuzz/`.
#[cfg(any(fuzzing, test))]
pub const FUZZ_TARGETS: &[base::fuzz::Target] = &[
    ("car", dag::fuzz::car),
    ("cbor", dag::fuzz::cbor),
    ("cid", dag::fuzz::cid),
    ("dag_cbor", dag::fuzz::dag_cbor),
    ("dag_jose", dag::fuzz::dag_jose),
    ("dag_json", dag::fuzz::dag_json),
    ("dag_pb", dag::fuzz::dag_pb),
    ("deny_list", deny::fuzz),
    ("file", dag::fuzz::file),
    ("hamt", dag::fuzz::hamt),
    ("json", dag::fuzz::json),
    ("path", dag::fuzz::path),
    ("unixfs", dag::fuzz::unixfs),
];

#[test]
fn every_corpus_is_replayed() {
    for (name, target) in FUZZ_TARGETS {
        test_support::replay_corpus(name, *target);
    }
}
