//! Keeps all attempts together below the memory limit of the daemon's cgroup. At that limit
//! Kubernetes kills the daemon too.
//!
//! Each supervisor watches the cgroup's free memory, the more often the less there is. When only a
//! reserve is left, it pauses its attempt. The largest attempt is killed, and the others continue
//! once its memory is free.

use std::{
    fs::File,
    io,
    sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    thread::{self, JoinHandle},
    time::Duration,
};

use rustix::process::{Pid, Signal, getpid};

use super::{
    descendants::{self, Roots},
    supervisor::{self, End},
    usage,
};
use crate::cluster::tasks::cgroup_memory;

/// The bounds of the reserve, in bytes.
const MIN_RESERVE: u64 = 96 << 20;
const MAX_RESERVE: u64 = 1 << 30;
/// An attempt with fewer bytes is left alone, so that scripts still run when something else fills
/// the cgroup.
const SMALL_ATTEMPT: u64 = 8 << 20;
/// How fast programs are assumed to take memory, and the bounds of the pause between two checks.
const BYTES_PER_MS: u64 = 16 << 20;
const MIN_PAUSE_MS: u64 = 5;
const MAX_PAUSE_MS: u64 = 200;

/// The guard of this supervisor's attempt. It has a thread, because measuring disk space can take
/// long.
pub struct MemoryGuard {
    stop: SyncSender<()>,
    thread: JoinHandle<io::Result<Option<End>>>,
}

impl MemoryGuard {
    /// `None` if no cgroup limits the memory.
    pub fn start() -> io::Result<Option<Self>> {
        if cgroup_memory().is_none() {
            return Ok(None);
        }

        // The supervisors of one daemon lock the folder that has their attempts.
        let lock = File::open("..")?;
        let (stop, stopped) = sync_channel(0);
        let thread = thread::Builder::new().spawn(move || {
            // An attempt must stay neither paused nor unguarded.
            watch(lock, &stopped).inspect_err(|_| drop(descendants::kill(Roots::Children)))
        })?;
        Ok(Some(MemoryGuard { stop, thread }))
    }

    /// Returns the attempt's end if the guard has killed it.
    pub fn stop(self) -> io::Result<Option<End>> {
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
            if is_paused || used >= SMALL_ATTEMPT {
                processes
                    .iter()
                    .for_each(|pid| descendants::send(*pid, Signal::STOP));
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

        let pause = Duration::from_millis((left / BYTES_PER_MS).clamp(MIN_PAUSE_MS, MAX_PAUSE_MS));
        if stopped.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
            return Ok(None);
        }
    }
}

/// Keeps the lock if it kills.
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

    // An attempt that is too small to be paused never gives way.
    let is_largest = used > 0
        && others
            .into_iter()
            .all(|other| other <= used || other < SMALL_ATTEMPT);
    if is_largest && headroom() == 0 {
        descendants::kill(Roots::Children)?;
        return Ok(Some(End::CgroupMemory {
            used,
            limit: cgroup_memory().map_or(0, |memory| memory.total),
        }));
    }
    lock.unlock().map(|()| None)
}
