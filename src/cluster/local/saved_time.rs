//! The file in which a master keeps its [confirmed time](crate::model::steady_time).

use std::{
    fs,
    path::{Path, PathBuf},
};

use ipfs_kit_base::cbor;

use super::member_file;
use crate::model::{ClusterError, steady_time::SavedTime};

const MAX_FILE_BYTES: usize = 1024;

pub(super) fn path(repo: &Path) -> PathBuf {
    repo.join("cluster").join("time")
}

/// `None` if the file is missing or damaged: the master then takes its clock to be right.
pub fn load(repo: &Path) -> Option<SavedTime> {
    cbor::from_slice(&fs::read(path(repo)).ok()?, MAX_FILE_BYTES).ok()
}

pub fn save(repo: &Path, time: SavedTime) -> Result<(), ClusterError> {
    member_file::write(&path(repo), &cbor::to_vec(&time))
}
