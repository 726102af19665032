//! Measures the disk space, memory and load of this member's machine, within the limits of its
//! control groups.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::LazyLock,
    thread::available_parallelism,
};

use super::cgroup;
use crate::base::platform;
use crate::cluster::model::resources::Resources;
use crate::store::Repo;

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
pub(crate) fn measure(repo: &Path, tasks: u32) -> Resources {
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
pub(crate) fn usable(repo: &Repo, tasks: u32) -> Resources {
    let all = measure(repo.dir(), tasks);
    let limit = repo.blocks().limit().unwrap_or(u64::MAX);
    let disk_free = all
        .disk_free
        .min(limit.saturating_sub(repo.blocks().stat().disk_bytes));
    Resources {
        disk_free,
        disk_total: all.disk_total.min(limit),
        ..all
    }
}
