//! Keeps all attempts together below the memory limit of the daemon's cgroup. At that limit
//! Kubernetes kills the daemon too.
//!
//! Each supervisor polls the cgroup's free memory, more often as it runs low. When only a reserve
//! is left, the supervisor pauses its attempt. The largest attempt is killed, and the others
//! continue once its memory is free.

use std::{
    fs::File,
    io,
    sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    thread::{self, JoinHandle},
    time::Duration,
};

use rustix::process::{Pid, Signal, getpid};

use ipfs_kit_tasks::cgroup_memory;

use super::{
    descendants::{self, Roots},
    supervisor::{self, End},
    usage,
};

/// The bounds of the reserve, in bytes.
const MIN_RESERVE: u64 = 96 << 20;
const MAX_RESERVE: u64 = 1 << 30;
/// An attempt with fewer bytes is left alone, so that scripts still run when something else fills
/// the cgroup.
const SMALL_ATTEMPT_BYTES: u64 = 8 << 20;
/// The assumed maximum rate at which programs allocate memory.
const BYTES_PER_MS: u64 = 16 << 20;
/// The bounds of the interval between two checks.
const MIN_CHECK_INTERVAL_MS: u64 = 5;
const MAX_CHECK_INTERVAL_MS: u64 = 200;

/// Guards this supervisor's attempt. It runs on its own thread, because the main thread can be busy
/// measuring disk space.
pub(crate) struct MemoryGuard {
    stop: SyncSender<()>,
    thread: JoinHandle<io::Result<Option<End>>>,
}

impl MemoryGuard {
    /// Starts the guard. Returns `None` if no cgroup limits the memory.
    pub(super) fn start() -> io::Result<Option<Self>> {
        if cgroup_memory().is_none() {
            return Ok(None);
        }

        // The supervisors of one daemon coordinate through a lock on their attempts' parent folder.
        let lock = File::open("..")?;
        let (stop, stopped) = sync_channel(0);
        let thread = thread::Builder::new().spawn(move || {
            // After an error, kill the attempt rather than leave it paused or unguarded.
            watch(lock, &stopped).inspect_err(|_| drop(descendants::kill(Roots::Children)))
        })?;
        Ok(Some(MemoryGuard { stop, thread }))
    }

    /// Stops the guard. Returns how the attempt ended if the guard killed it.
    pub(super) fn stop(self) -> io::Result<Option<End>> {
        drop(self.stop);
        self.thread
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

/// How much of a cgroup's `limit` is kept free.
fn reserve(limit: u64) -> u64 {
    (limit / 8).clamp(MIN_RESERVE, MAX_RESERVE).min(limit / 3)
}

/// The free bytes beyond the reserve.
fn headroom() -> u64 {
    cgroup_memory().map_or(u64::MAX, |memory| {
        memory.available.saturating_sub(reserve(memory.total))
    })
}

fn watch(lock: File, stopped: &Receiver<()>) -> io::Result<Option<End>> {
    let mut is_paused = false;
    loop {
        let left = headroom();
        if left == 0 {
            let processes = descendants::of(getpid())?;
            let used = usage::memory(getpid(), &processes, u64::MAX);
            if is_paused || used >= SMALL_ATTEMPT_BYTES {
                for pid in &processes {
                    descendants::send(*pid, Signal::STOP);
                }
                is_paused = true;

                if let Some(end) = kill_if_largest(&lock)? {
                    // The lock lasts until this process exits, when the attempt's memory is free.
                    std::mem::forget(lock);
                    return Ok(Some(end));
                }
            }
        } else if is_paused {
            descendants::signal(Signal::CONT)?;
            is_paused = false;
        }

        let interval = Duration::from_millis(
            (left / BYTES_PER_MS).clamp(MIN_CHECK_INTERVAL_MS, MAX_CHECK_INTERVAL_MS),
        );
        if stopped.recv_timeout(interval) != Err(RecvTimeoutError::Timeout) {
            return Ok(None);
        }
    }
}

/// Kills this attempt if it is the largest and memory is still short. In that case `lock` stays
/// locked.
fn kill_if_largest(lock: &File) -> io::Result<Option<End>> {
    lock.lock()?;

    let size = |supervisor: Pid| {
        descendants::of(supervisor).map(|processes| usage::memory(supervisor, &processes, 0))
    };
    let used = size(getpid())?;
    let others: Vec<u64> = descendants::siblings(supervisor::NAME)?
        .into_iter()
        .map(size)
        .collect::<io::Result<_>>()?;

    // Ignore attempts that are too small to be paused, because they are never killed.
    let is_largest = used > 0
        && others
            .into_iter()
            .all(|other| other <= used || other < SMALL_ATTEMPT_BYTES);
    if is_largest && headroom() == 0 {
        descendants::kill(Roots::Children)?;
        return Ok(Some(End::CgroupMemory {
            used,
            limit: cgroup_memory().map_or(0, |memory| memory.total),
        }));
    }

    lock.unlock().map(|()| None)
}
