//! What all crates share: CIDs, blocks, identities, roles, time, error kinds, frames, backoff and
//! tasks, with content addressing ([`dag`]) and [`deny`] lists.
//!
//! This crate has no application logic. Invariants: a [`Block`] is always verified ([`block`]), a
//! frame never exceeds its reader's limit ([`frame`]), and only [`time`] and [`random`] read clocks
//! and randomness. Start with [`block`] and [`tasks`].
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

// First, so that the other modules see its macros.
#[macro_use]
pub mod log;

pub mod backoff;
pub mod block;
pub mod cbor;
pub mod cid;
pub mod dag;
pub mod deny;
mod duty_cycle;
pub mod error;
pub mod frame;
pub mod fuzz;
pub mod heavy;
pub mod id_text;
pub mod ids;
pub mod ipns;
pub mod latencies;
mod ordering;
pub mod pace;
pub mod platform;
mod printable;
pub mod random;
pub mod retry;
pub mod role;
pub mod tasks;
pub mod text_file;
pub mod time;
pub mod units;

pub use block::{Block, BlockError, LinkedBlock, MAX_BLOCK_BYTES, MAX_MADE_BLOCK_BYTES};
pub use cbor::CborError;
pub use cid::{Cid, CidError, Codec, Hash};
pub use duty_cycle::DutyCycle;
pub use error::{HasKind, Kind};
pub use frame::FrameError;
pub use ids::{Keypair, Multiaddr, NodeId, PeerId};
pub use ordering::{CollectMap, OrderBy};
pub use printable::printable;
pub use role::Role;
pub use tasks::Tasks;
pub use tasks::{Blocking, alongside, spawn_blocking};

/// The entry points of this crate's targets in `fuzz/`.
#[cfg(any(fuzzing, test))]
pub const FUZZ_TARGETS: &[fuzz::Target] = &[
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
    test_support::replay_corpora(FUZZ_TARGETS);
}
