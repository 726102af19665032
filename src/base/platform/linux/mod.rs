//! Linux: its own system calls, and the files of `/proc`.

mod broker;
mod sandbox;
mod socket_owners;
mod syscalls;
mod write_back;

use std::{
    fs::{self, File},
    io::{self, IoSliceMut},
    net::Ipv4Addr,
    num::NonZeroU64,
    os::{fd::AsRawFd, unix::fs::FileExt},
    path::{Path, PathBuf},
    time::Duration,
};

pub use broker::{Broker, check_broker, spawn_brokered};
use rustix::{
    fs::{Advice, FallocateFlags, fadvise, fallocate, fstatfs},
    io::{ReadWriteFlags, preadv2},
    process::{Signal, getpid, set_child_subreaper, set_parent_process_death_signal},
    time::ClockId,
};
pub use sandbox::{check_sandbox, enter_sandbox};
pub use socket_owners::SocketOwners;
use socket2::SockRef;
pub use write_back::{is_in_memory, sync_file_system, write_back_of};

use super::Memory;

/// The clock that counts from boot, also during suspend.
pub(crate) const BOOT_CLOCK: ClockId = ClockId::Boottime;
/// The highest soft limit of open files, if the system has one besides the hard limit.
pub const MAX_OPEN_FILES: Option<u64> = None;

/// Drops a file's clean pages from the page cache; without `length`, up to its end.
pub fn drop_cached(file: &File, from: u64, length: Option<NonZeroU64>) {
    let _ = fadvise(file, from, length, Advice::DontNeed);
}

/// Preallocates a range that is about to be written. Only ext4 gets this speed-up: on btrfs it
/// would disable compression.
pub fn allocate_ahead(file: &File, from: u64, length: u64) {
    const EXT4: rustix::fs::FsWord = 0xef53;
    if fstatfs(file).is_ok_and(|system| system.f_type == EXT4) {
        let _ = fallocate(file, FallocateFlags::KEEP_SIZE, from, length);
    }
}

/// Reads from the page cache only. Fails with `AGAIN` where it would wait for the disk.
pub fn read_cached(file: &File, buffer: &mut [u8], at: u64) -> rustix::io::Result<usize> {
    preadv2(
        file,
        &mut [IoSliceMut::new(buffer)],
        at,
        ReadWriteFlags::NOWAIT,
    )
}

/// A short path to a folder, valid while it stays open.
pub fn short_path(folder: &File) -> io::Result<PathBuf> {
    Ok(Path::new("/proc/self/fd").join(folder.as_raw_fd().to_string()))
}

/// Makes the kernel end a TCP connection whose data is not acknowledged within `timeout`.
pub fn limit_retransmissions(socket: SockRef<'_>, timeout: Duration) -> io::Result<()> {
    socket.set_tcp_user_timeout(Some(timeout))
}

/// The router of the IPv4 default route.
pub async fn default_router() -> Option<Ipv4Addr> {
    router(&tokio::fs::read_to_string("/proc/net/route").await.ok()?)
}

/// Finds the default gateway in the text of `/proc/net/route`.
fn router(routes: &str) -> Option<Ipv4Addr> {
    let gateway = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [_, "00000000", gateway, ..] = fields[..] else {
            return None;
        };
        // The address is in native byte order.
        let ip = u32::from_str_radix(gateway, 16)
            .ok()
            .map(|raw| Ipv4Addr::from(raw.to_ne_bytes()))?;
        (!ip.is_unspecified()).then_some(ip)
    };

    routes.lines().skip(1).find_map(gateway)
}

/// The machine's memory; a figure that cannot be read is 0.
pub fn memory() -> Memory {
    let memory = read("/proc/meminfo");
    let bytes = |name: &str| {
        let line = memory
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        line.and_then(|line| line.trim().split(' ').next()?.parse::<u64>().ok())
            .unwrap_or_default()
            * 1024
    };

    Memory {
        total: bytes("MemTotal"),
        available: bytes("MemAvailable"),
    }
}

/// The load average of the last minute, or 0 if it cannot be read.
pub fn load() -> f64 {
    read("/proc/loadavg")
        .split(' ')
        .next()
        .and_then(|load| load.parse().ok())
        .unwrap_or_default()
}

/// The kernel's lists of this process's control groups and of its mounts, on a system with control
/// groups.
pub fn control_groups() -> Option<(String, String)> {
    Some((read("/proc/self/cgroup"), read("/proc/self/mountinfo")))
}

/// The resident memory of this process.
pub fn resident_bytes() -> Option<u64> {
    let pages: u64 = read("/proc/self/statm").split(' ').nth(1)?.parse().ok()?;
    Some(pages * rustix::param::page_size() as u64)
}

/// Overwrites each argument of this process that ends with `secret`, from there on, because every
/// account can read the arguments with `ps`.
pub fn hide_argument(secret: &str) -> io::Result<()> {
    /// The index of `arg_start` among the fields of `stat` that follow the program's name.
    const ARG_START: usize = 45;

    let stat = read("/proc/self/stat");
    let mut address: u64 = stat
        .rsplit_once(") ")
        .and_then(|(_, fields)| fields.split(' ').nth(ARG_START)?.parse().ok())
        .ok_or(io::ErrorKind::Unsupported)?;
    let memory = File::options().write(true).open("/proc/self/mem")?;

    for argument in fs::read("/proc/self/cmdline")?.split(|byte| *byte == 0) {
        if let Some(kept) = argument.strip_suffix(secret.as_bytes()) {
            memory.write_all_at(&vec![b'*'; secret.len()], address + kept.len() as u64)?;
        }
        address += argument.len() as u64 + 1;
    }
    Ok(())
}

/// Whether this process ignores SIGHUP.
pub fn ignores_hangup() -> bool {
    let status = read("/proc/self/status");
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .unwrap_or(0);
    ignored & signal_bit(Signal::HUP) != 0
}

/// A signal's bit in the masks of `/proc/PID/status`.
fn signal_bit(signal: Signal) -> u64 {
    1 << (signal.as_raw() - 1)
}

/// Whether SIGINT, SIGTERM, SIGQUIT or a fatal signal is pending for a thread. Only `mount` needs
/// this, so macOS lacks it.
pub fn has_pending_termination(thread: u32) -> bool {
    let status = fs::read_to_string(format!("/proc/{thread}/status")).unwrap_or_default();
    let masks = status.lines().filter_map(|line| {
        line.strip_prefix("SigPnd:")
            .or(line.strip_prefix("ShdPnd:"))
    });
    let pending = masks
        .filter_map(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .fold(0, |all, mask| all | mask);

    // The kernel adds SIGKILL to a fatal signal.
    [Signal::INT, Signal::TERM, Signal::QUIT, Signal::KILL]
        .into_iter()
        .any(|signal| pending & signal_bit(signal) != 0)
}

/// Asks for SIGTERM when the present parent of this process dies.
pub fn terminate_with_parent() -> io::Result<()> {
    Ok(set_parent_process_death_signal(Some(Signal::TERM))?)
}

/// Fails if this system cannot keep a task's program within its limits.
pub fn check_supervision() -> Result<(), String> {
    Ok(())
}

/// Makes this process a subreaper: the new parent of its orphaned descendants.
pub fn adopt_orphans() -> io::Result<()> {
    Ok(set_child_subreaper(Some(getpid()))?)
}

/// Lets this process and its later children use transparent huge pages.
pub fn allow_huge_pages() {
    let _ = rustix::thread::disable_transparent_huge_pages(false);
}

/// The text of a file; empty if it cannot be read.
fn read(path: &str) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_router_is_that_of_the_default_route() {
        let routes = |gateway: [u8; 4]| {
            let gateway = u32::from_ne_bytes(gateway);
            format!(
                "Iface\tDestination\tGateway\n\
                 eth0\t0000A8C0\t00000000\t1\n\
                 eth0\t00000000\t{gateway:08X}\t3\n"
            )
        };

        assert_eq!(
            router(&routes([192, 168, 0, 1])),
            Some([192, 168, 0, 1].into())
        );
        assert_eq!((router(&routes([0; 4])), router("")), (None, None));
    }
}
