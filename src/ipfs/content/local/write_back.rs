//! Makes the stamps of files follow writes through memory maps.
//!
//! Only the first write to a mapped page changes a file's times. Later ones leave no trace until
//! the kernel has written the page back to the disk. So a stamp stands for the content only after
//! these steps, in this order: take the stamp, call [`write_back`], read the file.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::Path,
};

use rustix::fs::OFlags;

use ipfs_kit_base::{
    platform::{self, WriteBack},
    time,
};

use super::Stamp;

/// Above this number of files, one sync of their file system replaces a sync of each.
const MAX_SINGLE_SYNCS: usize = 64;

/// Writes the dirty pages of files to their disks. Returns for each file whether every later write
/// will change its stamp.
pub fn write_back(paths: &[impl AsRef<Path>]) -> Vec<bool> {
    let now_ms = time::unix_ms();
    let mut is_tracked = vec![false; paths.len()];
    let mut devices = BTreeMap::new();

    for (index, path) in paths.iter().map(AsRef::as_ref).enumerate() {
        let Ok(meta) = path.metadata() else { continue };
        let (kind, dirty) = devices
            .entry(meta.dev())
            .or_insert_with(|| (platform::write_back_of(path), Vec::new()));

        match (kind, Stamp::of(&meta).may_be_dirty(now_ms)) {
            (WriteBack::Never, _) | (WriteBack::Periodic, true) => {}
            (WriteBack::OnSync, true) => dirty.push((index, path)),
            (_, false) => is_tracked[index] = true,
        }
    }

    for (_, dirty) in devices.into_values() {
        let are_synced = dirty.len() > MAX_SINGLE_SYNCS
            && open(dirty[0].1).is_ok_and(|file| platform::sync_file_system(&file).is_ok());
        for (index, path) in dirty {
            is_tracked[index] = are_synced || open(path).and_then(|file| file.sync_data()).is_ok();
        }
    }
    is_tracked
}

/// Opens a file without waiting for a pipe that has taken its place.
pub(super) fn open(path: &Path) -> io::Result<File> {
    let flags = OFlags::NONBLOCK.bits() as i32;
    File::options().read(true).custom_flags(flags).open(path)
}
