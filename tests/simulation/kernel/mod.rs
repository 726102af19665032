//! What the simulation has in place of an operating system: threads that run one at a time, a
//! virtual clock, and seeded randomness.
//!
//! `libc.rs` replaces the functions of the C library through which Rust waits, reads clocks and
//! draws random bytes, so the product and its dependencies run unchanged. `scheduler.rs` decides
//! which thread runs. Time passes only while all threads wait.

mod libc;
mod memory;
mod scheduler;

use std::{
    fs,
    os::fd::RawFd,
    path::Path,
    sync::atomic::{AtomicI64, AtomicU8, AtomicU64, Ordering::Relaxed},
    thread,
    time::Duration,
};

pub use scheduler::{Alarm, fingerprint, now};

/// The Unix time at which every run begins. It is far ahead, so that all files seem old.
const EPOCH: Duration = Duration::from_secs(3_600_000_000);
/// How long a healthy disk takes to sync.
pub const FAST_SYNC: Duration = Duration::from_micros(500);

/// The hardware of a member, which outlasts its processes.
pub struct Machine {
    pub name: String,
    /// The error of the wall clock at the start of the run, if it had always drifted as now.
    clock_error_ns: AtomicI64,
    drift_ppm: AtomicI64,
    sync_ns: AtomicU64,
}

impl Machine {
    pub fn new(name: String) -> &'static Machine {
        Box::leak(Box::new(Machine {
            name,
            clock_error_ns: AtomicI64::new(0),
            drift_ppm: AtomicI64::new(0),
            sync_ns: AtomicU64::new(FAST_SYNC.as_nanos() as u64),
        }))
    }

    /// Makes the wall clock wrong by `error_ms`, and lets it drift from there.
    pub fn set_clock(&self, error_ms: i64, drift_ppm: i64) {
        self.drift_ppm.store(drift_ppm, Relaxed);
        let error_ns = error_ms * 1_000_000 - self.drift_ns();
        self.clock_error_ns.store(error_ns, Relaxed);
    }

    /// Sets how long the disk takes to sync a file.
    pub fn set_sync_time(&self, time: Duration) {
        self.sync_ns.store(time.as_nanos() as u64, Relaxed);
    }

    fn drift_ns(&self) -> i64 {
        now().as_millis() as i64 * self.drift_ppm.load(Relaxed)
    }

    fn wall_clock(&self) -> Duration {
        let true_ns = (EPOCH + now()).as_nanos() as u64;
        let error_ns = self.clock_error_ns.load(Relaxed) + self.drift_ns();
        Duration::from_nanos(true_ns.saturating_add_signed(error_ns))
    }
}

const RUNNING: u8 = 0;
const FROZEN: u8 = 1;
const DEAD: u8 = 2;

/// A group of threads on one machine. A new thread belongs to the process of its parent.
pub struct Process {
    machine: &'static Machine,
    state: AtomicU8,
}

impl Process {
    fn new(machine: &'static Machine) -> &'static Process {
        let state = AtomicU8::new(RUNNING);
        Box::leak(Box::new(Process { machine, state }))
    }

    pub fn start(machine: &'static Machine, main: impl FnOnce() + Send + 'static) -> &'static Self {
        let process = Process::new(machine);
        thread::spawn(move || {
            scheduler::current_or_panic().move_to(process);
            main();
        });
        process
    }

    /// As SIGSTOP.
    pub fn freeze(&self) {
        let _ = self
            .state
            .compare_exchange(RUNNING, FROZEN, Relaxed, Relaxed);
    }

    /// As SIGCONT.
    pub fn thaw(&self) {
        let _ = self
            .state
            .compare_exchange(FROZEN, RUNNING, Relaxed, Relaxed);
        scheduler::retry_frozen();
    }

    /// As SIGKILL: no thread runs again, no destructor either. The files below `folder` are closed,
    /// and the memory stays readable.
    pub fn kill(&self, folder: &Path) {
        self.state.store(DEAD, Relaxed);

        let descriptors = fs::read_dir("/proc/self/fd").unwrap().flatten();
        for entry in descriptors {
            if fs::read_link(entry.path()).is_ok_and(|file| file.starts_with(folder)) {
                let descriptor: RawFd = entry.file_name().to_str().unwrap().parse().unwrap();
                libc::detach(descriptor);
            }
        }
    }
}

/// The name of the machine on which this thread runs.
pub fn machine_name() -> &'static str {
    scheduler::current().map_or("", |thread| &thread.process().machine.name)
}

/// Runs `director` as the first thread of the simulation. It runs only while all other threads
/// wait, so what it sees and does happens between their steps. A process can call this once.
pub fn run(seed: u64, director: impl FnOnce() + Send + 'static) {
    libc::stay_on_this_core();
    memory::reserve();
    let simulation = thread::Builder::new().stack_size(64 << 20).spawn(move || {
        scheduler::begin(seed, Process::new(Machine::new("world".into())));
        director();
    });
    simulation.unwrap().join().unwrap();
}
