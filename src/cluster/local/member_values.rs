//! The values that the cluster sets for settings of its members, and their file.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use ipfs_kit_base::Kind;

use super::member_file;
use crate::model::ClusterError;

/// The largest file, in bytes.
const MAX_BYTES: u64 = 64 * 1024;

/// The values that the cluster sets for settings of its members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberValues {
    /// The revision of the cluster's settings.
    pub revision: u64,
    /// The values as numbers, each with the revision that set it, by the names of their settings.
    pub values: BTreeMap<String, (u64, u64)>,
}

impl MemberValues {
    /// The file in which a member stores the values.
    pub fn path(repo: &Path) -> PathBuf {
        repo.join("cluster/settings.json")
    }

    /// Reads the values that the member with this repo knows; none without a file.
    ///
    /// # Errors
    /// [`ClusterError::Membership`] for a damaged file, [`ClusterError::Storage`] for one that
    /// cannot be read.
    pub fn load(repo: &Path) -> Result<Self, ClusterError> {
        let path = Self::path(repo);
        let Some(bytes) = member_file::read(&path, MAX_BYTES)? else {
            return Ok(Self::default());
        };
        serde_json::from_slice(&bytes).map_err(|e| member_file::damaged(&path, e))
    }

    pub(in super::super) fn save(&self, repo: &Path) -> Result<(), ClusterError> {
        let text = serde_json::to_vec(self).map_err(|e| ClusterError::Storage {
            kind: Kind::Bug,
            message: e.to_string(),
        })?;
        member_file::write(&Self::path(repo), &text)
    }
}
