//! Storage: blocks, key-value engines, pins, keys, and the write-ahead log.
//!
//! [`Repo`] is the folder that holds everything; one process opens it at a time. [`Blocks`] stores
//! blocks in append-only segment files, [`Kv`] is the interface of the key-value engines (redb for
//! durable state, sled for data that can be relearnt), [`Pins`] are the garbage-collection roots,
//! and [`Wal`] is the Raft log. `docs/internals/storage.md` says what is durable when.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

#[macro_use]
extern crate ipfs_kit_base;

pub mod blocks;
mod cache;
mod drop_behind;
mod encoding;
pub mod error;
pub mod files;
mod frames;
pub mod keys;
pub mod kv;
mod migrate;
pub mod owner;
pub mod pins;
mod remove_tree;
pub mod repo;
#[cfg(test)]
mod repo_tests;
mod verify;
pub mod wal;

pub use blocks::{
    AddGuard, BlockStat, Blocks, Compacted, Cursor, Damage, NewBlock, RemovalGeneration,
    VerifyReport,
};
pub use cache::CacheStat;
pub use error::StoreError;
pub use keys::Keys;
pub use kv::{Batch, Durability, Kv, KvPair, MemoryKv};
pub use migrate::Migration;
pub use pins::{Pin, PinKind, Pins, TemporaryPin};
pub use repo::{BLOCK_CACHE_BYTES, InitReport, Repo, StoreOptions};
pub use verify::Fault;
pub use wal::{AppendDone, Recovered, Wal};
pub use {
    cache::{DiskCache, ReaderId},
    drop_behind::DropBehind,
    files::{sync_dir, write_atomic},
    remove_tree::remove_tree,
};

/// The entry points of this crate's targets in `fuzz/`.
#[cfg(any(fuzzing, test))]
pub const FUZZ_TARGETS: &[ipfs_kit_base::fuzz::Target] = &[
    ("checkpoint", blocks::fuzz::checkpoint),
    ("journal", kv::journal::fuzz),
    ("pin_rows", pins::fuzz),
    ("segment", blocks::fuzz::segment),
    ("wal", wal::fuzz::wal),
];

#[test]
fn every_corpus_is_replayed() {
    test_support::replay_corpora(FUZZ_TARGETS);
}
