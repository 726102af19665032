//! The client's side of an incremental upload: the DAG of local files, built without a repo.
//!
//! A [`Scan`] lists the files, the [`FileCache`] knows the CIDs of unchanged ones, and a
//! [`LocalDag`] hashes the others and returns any block on request. Everything here blocks.
//! Invariant: the root equals that of a `TreeAdder`. Every upload, also a plain one, reads its
//! files through [`CheckedFile`].

mod cache;
mod checked;
mod dag;
mod file;
mod scan;
mod write_back;

pub use cache::{FileCache, ListedFile};
pub use checked::CheckedFile;
pub use dag::LocalDag;
pub(crate) use file::OnRead;
pub use file::{Hashed, hash_missing};
pub use scan::{Scan, Stamp};
pub use write_back::write_back;
