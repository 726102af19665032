//! Storage: blocks, key-value engines, pins, keys, and the write-ahead log.
//!
//! [`Repo`] is the folder that holds everything; one process opens it at a time. [`Blocks`] stores
//! blocks in append-only segment files, [`Kv`] is the interface of the key-value engines (redb for
//! durable state, sled for data that can be relearnt), [`Pins`] are the garbage-collection roots,
//! and [`Wal`] is the Raft log. `docs/internals/storage.md` says what is durable when.

#[doc(hidden)]
pub mod blocks;
mod cache;
mod compat;
mod drop_behind;
mod encoding;
#[doc(hidden)]
pub mod error;
#[doc(hidden)]
pub mod files;
mod frames;
#[doc(hidden)]
pub mod keys;
#[doc(hidden)]
pub mod kv;
mod migrate;
#[doc(hidden)]
pub mod owner;
#[doc(hidden)]
pub mod pins;
mod remove_tree;
#[doc(hidden)]
pub mod repo;
#[cfg(test)]
mod repo_tests;
mod verify;
#[doc(hidden)]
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
#[doc(hidden)]
pub use wal::{AppendDone, Recovered, Wal};
#[doc(hidden)]
pub use {
    cache::{DiskCache, ReaderId},
    drop_behind::DropBehind,
    files::{sync_dir, write_atomic},
    remove_tree::remove_tree,
};

#[allow(deprecated)]
pub use compat::{Moment, UnderWay};
