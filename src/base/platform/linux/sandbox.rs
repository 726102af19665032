//! Enforces the sandbox of a task's program. Landlock limits its files; [seccomp](super::syscalls)
//! denies the rest, including what an older Landlock leaves open.

use std::{
    error::Error,
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
};

use landlock::{
    ABI, Access, AccessFs, CompatLevel, Compatible, Ruleset, RulesetAttr, RulesetCreated,
    RulesetCreatedAttr, RulesetError, Scope, path_beneath_rules,
};
use rustix::thread::{CapabilitySet, CapabilitySets, set_capabilities};

/// The first versions of Landlock that confine truncation, the ioctls of devices, and signals.
pub(super) const CONFINES_TRUNCATION: u8 = 3;
const CONFINES_DEVICES: u8 = 5;
pub(super) const CONFINES_SIGNALS: u8 = 6;
/// The environment variable with which tests select an older version of Landlock.
const TEST_VERSION_VARIABLE: &str = "IPFS_KIT_TEST_LANDLOCK";

fn ruleset(landlock: u8) -> Result<RulesetCreated, RulesetError> {
    let abi = ABI::from(i32::from(landlock));
    let strict = Ruleset::default().set_compatibility(CompatLevel::HardRequirement);

    let files = strict.handle_access(AccessFs::from_all(abi))?;
    if landlock < CONFINES_SIGNALS {
        files.create()
    } else {
        files.scope(Scope::from_all(abi))?.create()
    }
}

/// Chooses the version of Landlock for a sandbox that also grants read access to `read`. Fails if
/// the kernel cannot enforce that sandbox.
pub fn check_sandbox(read: &[PathBuf]) -> Result<u8, String> {
    let tested = std::env::var(TEST_VERSION_VARIABLE)
        .ok()
        .and_then(|version| version.parse().ok());
    let newest = CONFINES_SIGNALS.min(tested.unwrap_or(u8::MAX));

    // Some kernels with backports refuse the version that they report.
    let landlock = (1..=newest)
        .rev()
        .find(|version| ruleset(*version).is_ok())
        .ok_or(
            "this kernel cannot enforce the sandbox, which needs Linux 5.13 or later with \
             Landlock enabled (boot option `lsm=`) and allowed by the container's seccomp profile",
        )?;

    if landlock < CONFINES_DEVICES
        && let Some(device) = read.iter().find(|path| has_devices(path))
    {
        return Err(format!(
            "the sandbox cannot keep {} read-only before Linux 6.10; grant write access instead",
            device.display()
        ));
    }
    Ok(landlock)
}

/// Whether `path` is a device, or a folder of devices.
pub(super) fn has_devices(path: &Path) -> bool {
    let Ok(path) = path.canonicalize() else {
        return false;
    };
    let Ok(kind) = path.metadata().map(|found| found.file_type()) else {
        return false;
    };

    kind.is_char_device()
        || kind.is_block_device()
        || (path.starts_with("/dev") && !path.starts_with("/dev/shm"))
}

/// Irreversibly confines the sockets that this thread binds to `folder`.
pub(super) fn bind_only_in(folder: &Path) -> Result<(), RulesetError> {
    ruleset(1)?
        .add_rules(path_beneath_rules([folder], AccessFs::MakeSock))?
        .restrict_self()
        .map(drop)
}

/// Irreversibly confines this process and its descendants to these paths. The process must have one
/// thread, and must have been started by [`spawn_brokered`](super::spawn_brokered) with the same
/// version of Landlock.
pub fn enter_sandbox(
    landlock: u8,
    readable: impl Iterator<Item = PathBuf>,
    writable: impl Iterator<Item = PathBuf>,
) -> Result<(), Box<dyn Error>> {
    // A process can join any process group of its session, and signal its own group.
    rustix::process::setsid()?;

    // This also sets no_new_privs, so that no program regains capabilities.
    let abi = ABI::from(i32::from(landlock));
    ruleset(landlock)?
        .add_rules(path_beneath_rules(readable, AccessFs::from_read(abi)))?
        .add_rules(path_beneath_rules(writable, AccessFs::from_all(abi)))?
        .restrict_self()?;

    let none = CapabilitySet::empty();
    set_capabilities(
        None,
        CapabilitySets {
            effective: none,
            permitted: none,
            inheritable: none,
        },
    )?;

    super::syscalls::restrict(landlock)
        .map_err(|error| format!("the sandbox needs seccomp: {error}").into())
}
