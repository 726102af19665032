//! Sans-IO: the memory that this process's control groups leave it, with cgroup v1 or v2.

use std::path::{Path, PathBuf};

/// Returns a file's text; an empty one if it cannot be read.
type ReadFile<'a> = &'a dyn Fn(&Path) -> String;

/// The folders of this process's memory group and of its ancestors, as far as they are mounted.
pub(super) fn groups(cgroup: &str, mountinfo: &str) -> Vec<PathBuf> {
    let has_memory = |list: &str| list.split(',').any(|word| word == "memory");
    // Each line of `/proc/self/cgroup` is `id:controllers:path`; v2 lists no controllers.
    let entries = || {
        cgroup
            .lines()
            .filter_map(|line| line.split_once(':')?.1.split_once(':'))
    };
    let v1 = entries().find(|(controllers, _)| has_memory(controllers));
    let Some((_, group)) = v1.or_else(|| entries().find(|(controllers, _)| controllers.is_empty()))
    else {
        return Vec::new();
    };

    let folders = |line: &str| {
        let (mount, filesystem) = line.split_once(" - ")?;
        let is_wanted = match v1 {
            Some(_) => {
                filesystem.starts_with("cgroup ") && has_memory(filesystem.rsplit(' ').next()?)
            }
            None => filesystem.starts_with("cgroup2 "),
        };
        if !is_wanted {
            return None;
        }

        // The fourth and fifth fields are the mount's root and its mount point, with octal escapes.
        let mut paths = mount
            .split(' ')
            .skip(3)
            .map(|path| path.replace("\\040", " ").replace("\\134", "\\"));
        // In a container the mount's root is the container's own group.
        let root = paths.next()?;
        let mount_point = PathBuf::from(paths.next()?);
        Some(
            Path::new(group)
                .strip_prefix(root)
                .ok()?
                .ancestors()
                .map(|below| mount_point.join(below))
                .collect(),
        )
    };
    mountinfo.lines().find_map(folders).unwrap_or_default()
}

/// Lowers the machine's total and free memory to what the tightest of `groups` allows.
pub(super) fn limit(groups: &[PathBuf], read: ReadFile<'_>, machine: (u64, u64)) -> (u64, u64) {
    groups.iter().fold(machine, |(total, free), group| {
        let number = |file: &str| read(&group.join(file)).trim().parse::<u64>().ok();
        let stats = read(&group.join("memory.stat"));
        let stat = |key: &str| {
            stats.lines().find_map(|line| {
                line.strip_prefix(key)?
                    .strip_prefix(' ')?
                    .parse::<u64>()
                    .ok()
            })
        };

        let limits = ["memory.max", "memory.high", "memory.limit_in_bytes"]
            .into_iter()
            .filter_map(number);
        let Some(limit) = limits.chain(stat("hierarchical_memory_limit")).min() else {
            return (total, free);
        };

        // The kernel reclaims the page cache before the group reaches its limit.
        let cached = |key: &str| {
            stat(&format!("total_{key}"))
                .or_else(|| stat(key))
                .unwrap_or(0)
        };
        let used = number("memory.current")
            .or_else(|| number("memory.usage_in_bytes"))
            .unwrap_or(0);
        let used = used
            .saturating_sub(cached("inactive_file"))
            .saturating_sub(cached("active_file"));

        // It also reclaims dentries and inodes, which v1 does not separate from other kernel
        // memory.
        let reclaimable = stat("slab_reclaimable").or_else(|| number("memory.kmem.usage_in_bytes"));
        let used = used.saturating_sub(reclaimable.unwrap_or(0));
        (total.min(limit), free.min(limit.saturating_sub(used)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str = "30 23 0:26 / /cg rw shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";

    fn memory(cgroup: &str, mounts: &str, files: &[(&str, &str)]) -> (u64, u64) {
        let read = |path: &Path| {
            files
                .iter()
                .find(|(at, _)| Path::new(at) == path)
                .map_or("", |file| file.1)
                .to_owned()
        };
        limit(&groups(cgroup, mounts), &read, (64_000, 32_000))
    }

    #[test]
    fn the_tightest_group_of_v2_counts_without_its_cached_files() {
        let files = [
            ("/cg/a/b/memory.max", "max\n"),
            ("/cg/a/b/memory.high", "2000\n"),
            ("/cg/a/b/memory.current", "500\n"),
            ("/cg/a/memory.max", "3000\n"),
            ("/cg/a/memory.current", "2900\n"),
            (
                "/cg/a/memory.stat",
                "anon 2000\ninactive_file 600\nactive_file 200\nslab_reclaimable 100\n",
            ),
        ];

        assert_eq!(memory("0::/a/b\n", V2, &files), (2_000, 1_000));
        assert_eq!(
            memory("0::/\n", V2, &[("/cg/memory.max", "2000\n")]),
            (2_000, 2_000)
        );
        assert_eq!(memory("0::/other\n", V2, &files), (64_000, 32_000));
        assert_eq!(memory("", "", &files), (64_000, 32_000));
    }

    #[test]
    fn a_container_of_v1_has_its_group_at_the_root_of_the_mount() {
        let mounts = format!(
            "{V2}1 2 0:3 /docker/x /v1/cpu ro - cgroup cgroup rw,cpu\n\
             1 2 0:4 /docker/x /v1/memory ro - cgroup cgroup rw,memory\n"
        );
        let with = |limit, stats| {
            let files = [
                ("/v1/memory/memory.limit_in_bytes", limit),
                ("/v1/memory/memory.usage_in_bytes", "900\n"),
                ("/v1/memory/memory.stat", stats),
            ];
            memory(
                "5:cpu:/docker/x\n4:memory:/docker/x\n0::/\n",
                &mounts,
                &files,
            )
        };

        assert_eq!(
            with("2000\n", "inactive_file 1\ntotal_inactive_file 400\n"),
            (2_000, 1_500)
        );
        assert_eq!(with("9223372036854771712\n", ""), (64_000, 32_000));
        assert_eq!(
            with("9223372036854771712\n", "hierarchical_memory_limit 1000\n"),
            (1_000, 100)
        );
    }
}
