//! Checks for what a test needs from the machine, and notices about skipped or repeated checks.

use landlock::{AccessFs, CompatLevel, Compatible, Ruleset, RulesetAttr};
pub use test_support::loudly;

/// The system's Python, which is visible inside the sandbox.
pub const PYTHON: &str = "/usr/bin/python3";

/// The binary of an earlier release.
pub fn released_binary() -> String {
    std::env::var("IPFS_KIT_RELEASED").expect("IPFS_KIT_RELEASED names a release's binary")
}

/// Whether [`PYTHON`] exists; prints a notice if not.
pub fn has_python() -> bool {
    let exists = std::fs::exists(PYTHON).unwrap();
    if !exists {
        loudly(&format!("SKIPPED: there is no {PYTHON}"));
    }
    exists
}

/// Whether the kernel has Landlock; prints a notice if not.
///
/// This asks the kernel and not the daemon, so that a broken sandbox fails its tests.
pub fn has_sandbox() -> bool {
    let is_supported = Ruleset::default()
        .set_compatibility(CompatLevel::HardRequirement)
        .handle_access(AccessFs::Execute)
        .is_ok();
    if !is_supported {
        loudly("SKIPPED: this kernel cannot enforce the sandbox");
    }
    is_supported
}
