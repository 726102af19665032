//! Measures the disk space, memory and load of this member's machine, within the limits of its
//! control groups.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::LazyLock,
    thread::available_parallelism,
};

use ipfs_kit_base::platform;
use ipfs_kit_store::Repo;

use super::cgroup;
use crate::model::{alerts::low_disk_bytes, resources::Resources};

/// With less free space a large disk counts as full, whatever the storage limit is.
const FULL_BYTES: u64 = 64 << 20;

/// The folders of this process's memory cgroup and of its ancestors.
static GROUPS: LazyLock<Vec<PathBuf>> = LazyLock::new(|| {
    platform::control_groups()
        .map(|(groups, mounts)| cgroup::groups(&groups, &mounts))
        .unwrap_or_default()
});

fn read(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

/// The resources of this machine; values that cannot be read are 0.
pub fn measure(repo: &Path, tasks: u32) -> Resources {
    let disk = rustix::fs::statvfs(repo)
        .map(|disk| (disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize));
    let (disk_free, disk_total) = disk.unwrap_or_default();
    let memory = platform::memory();
    let (memory_total, memory_free) =
        cgroup::limit(&GROUPS, &read, (memory.total, memory.available));

    Resources {
        disk_free,
        disk_total,
        memory_free,
        memory_total,
        load_percent: (platform::load() * 100.0) as u32,
        // This respects CPU quotas and CPU sets.
        cores: available_parallelism().map_or(1, |cores| cores.get() as u32),
        tasks,
    }
}

/// The memory limit of this process's control groups, and what is left of it; `None` without a
/// limit.
pub fn cgroup_memory() -> Option<platform::Memory> {
    // Without a limit, cgroup v1 reports nearly 2^63.
    const UNLIMITED: u64 = 1 << 62;

    let (total, available) = cgroup::limit(&GROUPS, &read, (UNLIMITED, UNLIMITED));
    (total < UNLIMITED).then_some(platform::Memory { total, available })
}

/// As [`measure`], with the disk space that the storage limit leaves.
pub fn usable(repo: &Repo, tasks: u32) -> Resources {
    let blocks = repo.blocks();
    let limit = blocks.limit().unwrap_or(u64::MAX);
    within_limit(measure(repo.dir(), tasks), limit, blocks.stat().disk_bytes)
}

fn within_limit(all: Resources, limit: u64, used: u64) -> Resources {
    // The default limit shrinks with the free space, so a full disk would look like a tiny one with
    // room to spare.
    let is_full = all.disk_free < low_disk_bytes(all.disk_total).min(FULL_BYTES);
    Resources {
        disk_free: all.disk_free.min(limit.saturating_sub(used)),
        disk_total: if is_full {
            all.disk_total
        } else {
            all.disk_total.min(limit)
        },
        ..all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_low_although_the_limit_has_shrunk_with_it() {
        let is_low = |disk_free, limit| {
            let all = Resources {
                disk_free,
                disk_total: 1 << 30,
                ..Resources::default()
            };
            let usable = within_limit(all, limit, 0);
            usable.disk_free < low_disk_bytes(usable.disk_total)
        };

        assert!(is_low(0, 0) && is_low(4_096, 3_200));
        assert!(!is_low(1 << 29, 1 << 20));
    }
}
