//! Enforces the sandbox of a task's program. Landlock limits its files and signals; [seccomp](super::syscalls) denies the rest.

use std::{error::Error, path::PathBuf};

use landlock::{
    ABI, Access, AccessFs, CompatLevel, Compatible, Ruleset, RulesetAttr, RulesetCreated, RulesetCreatedAttr, Scope,
    path_beneath_rules,
};
use rustix::thread::{CapabilitySet, CapabilitySets, set_capabilities};

/// The first version of Landlock that confines signals.
const LANDLOCK: ABI = ABI::V6;

fn ruleset() -> Result<RulesetCreated, String> {
    let create = || {
        let strict = Ruleset::default().set_compatibility(CompatLevel::HardRequirement);
        strict.handle_access(AccessFs::from_all(LANDLOCK))?.scope(Scope::from_all(LANDLOCK))?.create()
    };
    create().map_err(|_| {
        "this kernel cannot enforce the sandbox, which needs Linux 6.12 or later with Landlock enabled \
         (see /sys/kernel/security/lsm)"
            .into()
    })
}

/// Fails if the kernel cannot enforce a sandbox.
pub(crate) fn check_sandbox() -> Result<(), String> {
    ruleset().map(drop)
}

/// Confines this thread and the processes that it starts to these paths, for good.
pub(crate) fn enter_sandbox(
    readable: impl Iterator<Item = PathBuf>,
    writable: impl Iterator<Item = PathBuf>,
) -> Result<(), Box<dyn Error>> {
    // This also sets no_new_privs, so that no program regains capabilities.
    ruleset()?
        .add_rules(path_beneath_rules(readable, AccessFs::from_read(LANDLOCK)))?
        .add_rules(path_beneath_rules(writable, AccessFs::from_all(LANDLOCK)))?
        .restrict_self()?;
    let none = CapabilitySet::empty();
    set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })?;
    super::syscalls::restrict().map_err(|error| format!("the sandbox needs seccomp: {error}").into())
}
