//! Measures the threads, memory and unlinked files of an attempt.

use std::{
    collections::HashMap,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use rustix::process::Pid;

/// The path prefixes in `/proc` of files that are kept in memory.
const IN_MEMORY: [&str; 2] = ["/memfd:", "/dev/shm/"];
/// The path suffix in `/proc` of unlinked files.
const UNLINKED: &str = " (deleted)";

/// The device and the inode of a file.
type FileId = (u64, u64);

/// The total number of threads in `processes`.
pub(super) fn threads(processes: &[Pid]) -> u64 {
    processes
        .iter()
        .filter_map(|pid| number(&read(*pid, "status"), "Threads:"))
        .sum()
}

/// The memory of a supervisor's descendants in bytes, without mapped disk files. A result up to
/// `limit` is a cheap estimate that may be too high.
pub(super) fn memory(supervisor: Pid, processes: &[Pid], limit: u64) -> u64 {
    // The supervisor holds the files of the sandbox's /dev/shm.
    let holders = [processes, &[supervisor]].concat();
    let files = open_unlinked(&holders, |path| {
        IN_MEMORY.iter().any(|start| path.starts_with(start))
    });
    let in_files: u64 = files.values().sum();

    let resident =
        |pid: &Pid| bytes(&read(*pid, "status"), &["RssAnon:", "RssShmem:"]).unwrap_or(0);
    let estimate = in_files + processes.iter().map(resident).sum::<u64>();
    if estimate <= limit {
        return estimate;
    }

    // A forked process shares its parent's pages. The kernel has to walk all pages to give each
    // process its share.
    in_files
        + processes
            .iter()
            .map(|pid| share(*pid, &files).unwrap_or_else(|| resident(pid)))
            .sum::<u64>()
}

/// A process's proportional set size, without the files in `counted`.
fn share(pid: Pid, counted: &HashMap<FileId, u64>) -> Option<u64> {
    let rollup = read(pid, "smaps_rollup");
    let private = bytes(&rollup, &["Pss_Anon:"])?;
    if counted.is_empty() {
        return Some(private + bytes(&rollup, &["Pss_Shmem:"])?);
    }

    let mut shared = 0;
    let mut counts = false;
    for line in read(pid, "smaps").lines() {
        if let Some(mapping) = Mapping::parse(line) {
            counts = mapping.is_shared && !counted.contains_key(&mapping.file);
        } else if counts {
            shared += bytes(line, &["Pss:"]).unwrap_or(0);
        }
    }

    // The other shared mappings may be of files on disks.
    Some(private + shared.min(bytes(&rollup, &["Pss_Shmem:"])?))
}

/// The disk space of files that were unlinked from `folder`, but that `processes` keep open or
/// mapped.
pub(crate) fn unlinked_space(processes: &[Pid], folder: &Path) -> u64 {
    let folder = PathBuf::from(folder.to_string_lossy().as_ref());
    let was_inside = |path: &str| path.ends_with(UNLINKED) && Path::new(path).starts_with(&folder);

    // Only root can ask for the size of a file that is mapped and closed, so the end of its mapping
    // counts.
    let mut by_inode = HashMap::new();
    for pid in processes {
        let maps = read(*pid, "maps");
        for mapping in maps
            .lines()
            .filter_map(Mapping::parse)
            .filter(|mapping| was_inside(mapping.path))
        {
            let (_, inode) = mapping.file;
            let size = by_inode.entry(inode).or_insert(0);
            *size = mapping.end_in_file.max(*size);
        }
    }

    // Match by inode only: on Btrfs and overlayfs, `stat` and `maps` report different devices.
    by_inode.extend(
        open_unlinked(processes, was_inside)
            .into_iter()
            .map(|((_, inode), size)| (inode, size)),
    );
    by_inode.into_values().fold(0, u64::saturating_add)
}

/// The size of each open, unlinked file whose former path satisfies `wanted`.
fn open_unlinked(processes: &[Pid], wanted: impl Fn(&str) -> bool) -> HashMap<FileId, u64> {
    let measure = |descriptor: fs::DirEntry| {
        fs::read_link(descriptor.path())
            .ok()
            .filter(|path| wanted(&path.to_string_lossy()))?;
        let file = fs::metadata(descriptor.path())
            .ok()
            .filter(|file| file.is_file() && file.nlink() == 0)?;
        Some(((file.dev(), file.ino()), file.blocks() * 512))
    };

    let tables = processes
        .iter()
        .filter_map(|pid| fs::read_dir(format!("/proc/{}/fd", pid.as_raw_nonzero())).ok());
    tables
        .flat_map(|table| table.map_while(Result::ok))
        .filter_map(measure)
        .collect()
}

/// A line of `/proc/PID/maps`.
struct Mapping<'a> {
    is_shared: bool,
    end_in_file: u64,
    file: FileId,
    path: &'a str,
}

impl<'a> Mapping<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let hex = |text| u64::from_str_radix(text, 16).ok();
        let mut fields = line.splitn(6, ' ');

        let (start, end) = fields.next()?.split_once('-')?;
        let is_shared = fields.next()?.ends_with('s');
        let end_in_file = hex(fields.next()?)?.saturating_add(hex(end)?.checked_sub(hex(start)?)?);
        let (major, minor) = fields.next()?.split_once(':')?;
        let device = rustix::fs::makedev(hex(major)? as u32, hex(minor)? as u32);
        let file = (device as _, fields.next()?.parse().ok()?);

        Some(Mapping {
            is_shared,
            end_in_file,
            file,
            path: fields.next().unwrap_or_default().trim_start(),
        })
    }
}

/// Reads `/proc/PID/FILE`. The result is empty if the process has exited.
fn read(pid: Pid, file: &str) -> String {
    String::from_utf8_lossy(
        &fs::read(format!("/proc/{}/{file}", pid.as_raw_nonzero())).unwrap_or_default(),
    )
    .into_owned()
}

/// The number in the first line that starts with `name`.
fn number(text: &str, name: &str) -> Option<u64> {
    text.lines()
        .find_map(|line| line.strip_prefix(name))?
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}

/// Sums the `NAME: N kB` lines with these names, in bytes.
fn bytes(text: &str, names: &[&str]) -> Option<u64> {
    names
        .iter()
        .map(|name| Some(number(text, name)? * 1024))
        .sum()
}
