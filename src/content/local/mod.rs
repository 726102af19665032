//! The client's side of an incremental upload: the DAG of local files, built without a repo.
//!
//! A [`Scan`] lists the files, the [`FileCache`] knows the CIDs of unchanged ones, and a
//! [`LocalDag`] hashes the others and returns any block on request. Everything here blocks.
//! Invariant: the root equals that of a `TreeAdder`.

mod cache;
mod dag;
mod file;
mod scan;

pub(crate) use cache::FileCache;
pub(crate) use dag::LocalDag;
pub(crate) use file::{Hashed, OnRead, hash_missing};
pub(crate) use scan::{Scan, Stamp};
