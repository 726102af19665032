//! macOS: figures come from `sysinfo`, and tasks run no programs.

use std::{
    error::Error,
    fs::File,
    io,
    net::{Ipv4Addr, SocketAddr},
    num::NonZeroU64,
    path::{Path, PathBuf},
    process::{Child, Command},
    thread,
    time::Duration,
};

use rustix::{
    io::Errno,
    process::{Signal, getpid, getppid, kill_process},
    time::ClockId,
};
use socket2::SockRef;
use sysinfo::{ProcessRefreshKind, ProcessesToUpdate, System};

use super::{Memory, WriteBack};

/// The monotonic clock of macOS, unlike that of Linux, continues during sleep.
pub(crate) const BOOT_CLOCK: ClockId = ClockId::Monotonic;
/// `OPEN_MAX`: setrlimit(2) may refuse more, even without a hard limit.
pub const MAX_OPEN_FILES: Option<u64> = Some(10_240);

const NO_PROGRAMS: &str =
    "macOS cannot enforce the sandbox or the limits of a task's program; use a worker on Linux";
const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// macOS has no `fadvise`, so the pages stay until the kernel evicts them.
pub fn drop_cached(_file: &File, _from: u64, _length: Option<NonZeroU64>) {}

pub fn allocate_ahead(_file: &File, _from: u64, _length: u64) {}

pub fn read_cached(_file: &File, _buffer: &mut [u8], _at: u64) -> rustix::io::Result<usize> {
    Err(Errno::NOSYS)
}

pub fn is_in_memory(_file: &File) -> bool {
    false
}

pub fn write_back_of(_path: &Path) -> WriteBack {
    WriteBack::OnSync
}

/// macOS can only sync all file systems at once.
pub fn sync_file_system(_file: &File) -> io::Result<()> {
    rustix::fs::sync();
    Ok(())
}

pub fn short_path(_folder: &File) -> io::Result<PathBuf> {
    Err(io::Error::new(
        io::ErrorKind::InvalidInput,
        "the path is too long for a socket on macOS; use a shorter one",
    ))
}

pub fn limit_retransmissions(_socket: SockRef<'_>, _timeout: Duration) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// macOS tells the owner of a TCP socket only through calls that need unsafe code.
#[derive(Debug)]
pub enum SocketOwners {}

impl SocketOwners {
    pub fn open() -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub fn find(&mut self, _client: SocketAddr, _server: SocketAddr) -> Option<u32> {
        match *self {}
    }
}

pub fn hide_argument(_secret: &str) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub async fn default_router() -> Option<Ipv4Addr> {
    let route = tokio::process::Command::new("/sbin/route")
        .args(["-n", "get", "default"])
        .output()
        .await;
    let route = route
        .inspect_err(|error| warn!(%error, "failed to find the router with /sbin/route"))
        .ok()?;

    let text = String::from_utf8_lossy(&route.stdout);
    text.lines()
        .find_map(|line| line.trim().strip_prefix("gateway:")?.trim().parse().ok())
}

pub fn memory() -> Memory {
    let Some(mut system) = measured(System::new()) else {
        return Memory {
            total: 0,
            available: 0,
        };
    };

    system.refresh_memory();
    Memory {
        total: system.total_memory(),
        available: system.available_memory(),
    }
}

pub fn load() -> f64 {
    measured(System::load_average()).map_or(0.0, |load| load.one)
}

pub fn control_groups() -> Option<(String, String)> {
    None
}

pub fn resident_bytes() -> Option<u64> {
    let own = measured(sysinfo::get_current_pid())?;
    let memory = ProcessRefreshKind::nothing().with_memory();

    let mut system = measured(System::new())?;
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[own]), false, memory);
    Some(system.process(own)?.memory())
}

/// Logs a failed measurement and turns it into `None`.
fn measured<T>(result: Result<T, sysinfo::Error>) -> Option<T> {
    result
        .inspect_err(|error| warn!(%error, "failed to measure memory or load"))
        .ok()
}

/// Tests whether a child survives SIGHUP, since children inherit ignored signals. Calling
/// `sigaction` would need unsafe code.
pub fn ignores_hangup() -> bool {
    let child = Command::new("/bin/sh")
        .args(["-c", "kill -HUP $$"])
        .status();
    let child = child.inspect_err(|error| warn!(%error, "failed to run /bin/sh to detect nohup"));
    child.is_ok_and(|status| status.success())
}

pub fn terminate_with_parent() -> io::Result<()> {
    let parent = getppid();
    let watch = move || {
        while getppid() == parent {
            // Waiting with kqueue needs unsafe code.
            #[allow(clippy::disallowed_methods)]
            thread::sleep(PARENT_POLL_INTERVAL);
        }
        kill_process(getpid(), Signal::TERM)
    };

    thread::Builder::new()
        .name("parent-watch".into())
        .spawn(watch)
        .map(drop)
}

/// No process can adopt orphans here, so a program's children could outlive its attempt.
pub fn check_supervision() -> Result<(), String> {
    Err(NO_PROGRAMS.into())
}

pub fn adopt_orphans() -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::Unsupported, NO_PROGRAMS))
}

/// macOS has no transparent huge pages.
pub fn allow_huge_pages() {}

pub fn check_sandbox(_read: &[PathBuf]) -> Result<u8, String> {
    Err(NO_PROGRAMS.into())
}

pub fn check_broker() -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::Unsupported, NO_PROGRAMS))
}

pub enum Broker {}

pub fn spawn_brokered(
    _command: Command,
    _landlock: u8,
    _read: &[PathBuf],
    _write: &[PathBuf],
) -> io::Result<(Child, Broker)> {
    Err(io::Error::new(io::ErrorKind::Unsupported, NO_PROGRAMS))
}

pub fn enter_sandbox(
    _landlock: u8,
    _readable: impl Iterator<Item = PathBuf>,
    _writable: impl Iterator<Item = PathBuf>,
) -> Result<(), Box<dyn Error>> {
    Err(NO_PROGRAMS.into())
}
