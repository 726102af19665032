//! Files that Landlock cannot grant without granting those of other processes.
//!
//! The C library keeps named semaphores and shared memory in `/dev/shm`. For a task attempt the
//! broker backs them with memfds, which are freed when the attempt ends. An attempt that may use a
//! device also gets the part of `/proc/self` that GPU drivers open.

use std::{
    collections::HashMap,
    ffi::{CStr, OsStr},
    fs::File,
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::{ffi::OsStrExt, fs::FileExt},
    },
    path::{Path, PathBuf},
    sync::Arc,
};

use rustix::{
    fs::{AtFlags, MemfdFlags, Mode, OFlags, memfd_create},
    io::Errno,
};
use seccompiler::{
    BackendError,
    SeccompCmpOp::{Eq, MaskedEq},
};

use super::{Call, Reply};
use crate::platform::linux::{
    sandbox::has_devices,
    syscalls::{OPENS, Rules, when},
};

const SHARED_MEMORY: &str = "/dev/shm";
/// Most names in an attempt's `/dev/shm`. Each may use one of this process's descriptors, of which
/// there may be only 1024.
const MAX_NAMES: usize = 512;
/// The files of `/proc/self` that a program with a device may read.
const OWN_PROCESS: [&str; 4] = ["cmdline", "maps", "statm", "status"];
/// DuckDB fails if it cannot open this file. The broker serves it empty, so that the program looks
/// for no further cgroup files.
const OWN_CGROUP: &str = "/proc/self/cgroup";

/// The files that the broker emulates for one attempt.
pub(super) struct Files {
    /// The paths that the operator has granted, where the program sees the real files.
    granted: Vec<PathBuf>,
    has_device: bool,
    /// The entries of the emulated `/dev/shm`.
    shared: HashMap<PathBuf, Arc<OwnedFd>>,
}

impl Files {
    pub(super) fn new(read: &[PathBuf], write: &[PathBuf]) -> Self {
        let has_device = write.iter().any(|path| has_devices(path));
        Files {
            granted: [read, write].concat(),
            has_device,
            shared: HashMap::new(),
        }
    }

    /// The calls that may name an emulated file. The rules are narrow, because each matching call
    /// waits for the broker.
    pub(super) fn rules(&self) -> Result<Rules, BackendError> {
        let mut rules = Rules::new();
        for &(call, flags) in OPENS {
            // `shm_open` and `sem_open` always pass one of these flags.
            let with_flag = |flag: i32| {
                when(
                    flags,
                    MaskedEq((flag | libc::O_DIRECTORY | libc::O_PATH) as u64),
                    flag,
                )
            };
            let mut wanted = if self.has_device {
                vec![with_flag(0)?]
            } else {
                vec![with_flag(libc::O_NOFOLLOW)?, with_flag(libc::O_EXCL)?]
            };

            if self
                .granted
                .iter()
                .any(|path| path == Path::new(OWN_CGROUP))
            {
                // Python and the dynamic loader always add `O_CLOEXEC`.
                wanted.push(when(flags, Eq, libc::O_RDONLY)?);
            }
            rules.insert(call, wanted);
        }

        for call in [libc::SYS_linkat, libc::SYS_unlinkat] {
            rules.insert(call, vec![when(0, Eq, libc::AT_FDCWD)?]);
        }
        #[cfg(target_arch = "x86_64")]
        rules.extend([(libc::SYS_link, Vec::new()), (libc::SYS_unlink, Vec::new())]);
        Ok(rules)
    }

    /// Answers a call about files; `None` for any other call.
    pub(super) fn answer(&mut self, call: &Call<'_>) -> Option<Result<Reply, Errno>> {
        // An unreadable path is left to Landlock, like any path that is not emulated.
        let path = |index| read_path(call, index).unwrap_or_default();
        let flags = |index| OFlags::from_bits_retain(call.int(index) as u32);

        Some(match call.number() {
            libc::SYS_openat => self.open(call, path(1), flags(2)),
            libc::SYS_utimensat => touch(call),
            libc::SYS_linkat => self.link(&path(1), path(3)),
            libc::SYS_unlinkat => self.unlink(&path(1)),
            #[cfg(target_arch = "x86_64")]
            libc::SYS_open => self.open(call, path(0), flags(1)),
            #[cfg(target_arch = "x86_64")]
            libc::SYS_link => self.link(&path(0), path(1)),
            #[cfg(target_arch = "x86_64")]
            libc::SYS_unlink => self.unlink(&path(0)),
            _ => return None,
        })
    }

    fn is_shared_memory(&self, path: &Path) -> bool {
        path.parent() == Some(Path::new(SHARED_MEMORY))
            && !self.granted.iter().any(|granted| path.starts_with(granted))
    }

    fn open(&mut self, call: &Call<'_>, path: PathBuf, flags: OFlags) -> Result<Reply, Errno> {
        if self.has_device
            && let Some(file) = own_process_file(call, &path, flags)
        {
            return call.add_descriptor(&file, None, flags).map(Reply::Return);
        }
        if path == Path::new(OWN_CGROUP) {
            return call
                .add_descriptor(&memfd_create("cgroup", MemfdFlags::CLOEXEC)?, None, flags)
                .map(Reply::Return);
        }
        if !self.is_shared_memory(&path) {
            return Ok(Reply::Continue);
        }

        if flags.contains(OFlags::CREATE)
            && (flags.contains(OFlags::EXCL) || !self.shared.contains_key(&path))
        {
            self.insert(
                path.clone(),
                memfd_create("shm", MemfdFlags::CLOEXEC)?.into(),
            )?;
        }
        let memory = self.shared.get(&path).ok_or(Errno::NOENT)?;

        // Reopen the memfd, so that the caller gets its own offset and access mode.
        let access_flags = flags & (OFlags::RWMODE | OFlags::TRUNC | OFlags::APPEND);
        let file = rustix::fs::open(
            format!("/proc/self/fd/{}", memory.as_raw_fd()),
            access_flags | OFlags::CLOEXEC,
            Mode::empty(),
        )?;
        call.add_descriptor(&file, None, flags).map(Reply::Return)
    }

    fn link(&mut self, old: &Path, new: PathBuf) -> Result<Reply, Errno> {
        if !self.is_shared_memory(old) || !self.is_shared_memory(&new) {
            return Ok(Reply::Continue);
        }
        let memory = self.shared.get(old).ok_or(Errno::NOENT)?.clone();
        self.insert(new, memory).map(|()| Reply::Return(0))
    }

    fn unlink(&mut self, path: &Path) -> Result<Reply, Errno> {
        if !self.is_shared_memory(path) {
            return Ok(Reply::Continue);
        }
        self.shared
            .remove(path)
            .map(|_| Reply::Return(0))
            .ok_or(Errno::NOENT)
    }

    fn insert(&mut self, path: PathBuf, memory: Arc<OwnedFd>) -> Result<(), Errno> {
        if self.shared.contains_key(&path) {
            return Err(Errno::EXIST);
        }
        if self.shared.len() >= MAX_NAMES {
            return Err(Errno::NOSPC);
        }
        self.shared.insert(path, memory);
        Ok(())
    }
}

/// Changes no times, but fails for a missing file: Python's `Path.touch` creates a file only then.
fn touch(call: &Call<'_>) -> Result<Reply, Errno> {
    let path = call
        .proc_path("cwd")
        .join(read_path(call, 1).ok_or(Errno::PERM)?);
    let flags = AtFlags::from_bits_retain(call.int(3) as u32) & AtFlags::SYMLINK_NOFOLLOW;
    rustix::fs::statat(rustix::fs::CWD, path, flags).map(|_| Reply::Return(0))
}

/// The path that an argument points to.
fn read_path(call: &Call<'_>, index: usize) -> Option<PathBuf> {
    let mut buffer = [0; libc::PATH_MAX as usize];
    let length = call
        .proc_file("mem")?
        .read_at(&mut buffer, call.pointer(index))
        .ok()?;

    let path = CStr::from_bytes_until_nul(&buffer[..length]).ok()?;
    Some(OsStr::from_bytes(path.to_bytes()).into())
}

/// Opens `path` on the caller's behalf, if it is a file of `/proc/self` that GPU drivers need.
fn own_process_file(call: &Call<'_>, path: &Path, flags: OFlags) -> Option<File> {
    let name = path.to_str()?.strip_prefix("/proc/self/")?;
    if !flags.intersects(OFlags::RWMODE) {
        return call.proc_file(OWN_PROCESS.into_iter().find(|known| *known == name)?);
    }

    // CUDA does not start unless it can name its threads. The names are discarded.
    name.strip_prefix("task/")?.strip_suffix("/comm")?;
    File::options()
        .read(true)
        .write(true)
        .open("/dev/null")
        .ok()
}
