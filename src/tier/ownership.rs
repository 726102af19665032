//! Only the repo folder in which `tier add` ran may change a tier. A copy knows the same objects, and would delete those
//! that its original still needs.

use std::{os::unix::fs::MetadataExt, path::Path, time::UNIX_EPOCH};

use super::{Result, Tiers, bucket::Bucket};
use crate::{
    base::{Kind, cbor},
    store::StoreError,
};

/// Inode and time of creation: a rename keeps them, a copy does not. Device numbers can change with each boot.
pub(super) fn identify(folder: &Path) -> Vec<u8> {
    let created = |found: &std::fs::Metadata| found.created().ok()?.duration_since(UNIX_EPOCH).ok();
    cbor::to_vec(&folder.metadata().ok().map(|found| (found.ino(), created(&found))))
}

impl Tiers {
    pub(super) fn check_owner(&self, bucket: &Bucket) -> Result<()> {
        if self.catalog.owner(bucket)?.as_ref() == Some(&self.folder_id) {
            return Ok(());
        }
        let message = format!(
            "this repo is a copy, and only reads the tier {}; if its original is gone, repeat 'ipfs-kit tier add'",
            bucket.spec.name
        );
        Err(StoreError::tier(Kind::Denied, message))
    }
}
