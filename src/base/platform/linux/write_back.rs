//! Finds out when a file system writes dirty pages to a disk.

use std::{fs::File, io, path::Path};

use rustix::fs::{AtFlags, CWD, StatFs, StatxFlags, fstatfs, statfs, statx, syncfs};

use crate::platform::WriteBack;

/// The magic numbers of tmpfs, ramfs and hugetlbfs.
const IN_MEMORY: [u32; 3] = [0x0102_1994, 0x8584_58f6, 0x9584_58f6];
const OVERLAY: u32 = 0x794c_7630;

/// Whether a file's own file system has no disk. Unlike [`write_back_of`], it is cheap enough to
/// ask for each file.
pub fn is_in_memory(file: &File) -> bool {
    fstatfs(file).is_ok_and(has_no_disk)
}

/// When the file system of `path` writes dirty pages back.
pub fn write_back_of(path: &Path) -> WriteBack {
    match statfs(path) {
        Ok(system) if has_no_disk(system) => WriteBack::Never,
        Ok(system) if system.f_type as u32 == OVERLAY => {
            of_overlay(&mount_options(path).unwrap_or_default())
        }
        _ => WriteBack::OnSync,
    }
}

/// Writes back the dirty pages of all files in the file system of `file`.
pub fn sync_file_system(file: &File) -> io::Result<()> {
    Ok(syncfs(file)?)
}

fn has_no_disk(system: StatFs) -> bool {
    IN_MEMORY.contains(&(system.f_type as u32))
}

fn of_overlay(options: &str) -> WriteBack {
    let options = || options.split(',');

    // A container cannot see its upper folder, which then counts as one on a disk.
    let upper = options().find_map(|option| option.strip_prefix("upperdir="));
    if upper.is_some_and(|folder| statfs(folder).is_ok_and(has_no_disk)) {
        WriteBack::Never
    } else if options().any(|option| matches!(option, "volatile" | "fsync=volatile")) {
        WriteBack::Periodic
    } else {
        WriteBack::OnSync
    }
}

/// The options of the file system at `path`, separated by commas.
fn mount_options(path: &Path) -> Option<String> {
    let status = statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID).ok()?;
    let start = format!("{} ", status.stx_mnt_id);

    let mounts = super::read("/proc/self/mountinfo");
    let line = mounts.lines().find(|line| line.starts_with(&start))?;
    line.rsplit(' ').next().map(str::to_owned)
}
