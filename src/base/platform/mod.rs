//! The calls that differ between Linux and macOS. Both modules have the same items, which `linux`
//! documents.
//!
//! Outside this module only `work::process` reads `/proc`, after [`check_supervision`] has passed.
//! `docs/guides/install.md` lists what macOS lacks.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "macos")]
mod macos;

#[cfg(target_os = "linux")]
pub use linux::*;
#[cfg(target_os = "macos")]
pub use macos::*;

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!("ipfs-kit needs Linux or macOS; on Windows, use WSL2");

/// The memory of the machine or of a control group, in bytes.
pub struct Memory {
    pub total: u64,
    pub available: u64,
}

/// When a file system writes dirty pages to a disk.
#[derive(Clone, Copy, PartialEq, Eq)]
#[cfg_attr(target_os = "macos", allow(dead_code))]
pub enum WriteBack {
    /// At a sync, and periodically.
    OnSync,
    /// Only periodically: a volatile overlay ignores syncs.
    Periodic,
    /// It has no disk. A write through a memory map may then never change a file's times.
    Never,
}
