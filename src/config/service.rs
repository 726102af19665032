//! Finds the service of `deploy/systemd/ipfs-kit.service` on this machine.

use std::path::Path;

pub(crate) use ipfs_kit_store::owner::SERVICE_HOME as HOME;
pub use ipfs_kit_store::owner::SERVICE_REPO as REPO;

/// The settings file that the unit names.
pub const FILE: &str = "/etc/ipfs_kit/daemon.yaml";
/// The environment variable that the unit sets.
pub(super) const VARIABLE_NAME: &str = "IPFS_KIT_API_AUTH";
pub(super) const VARIABLE_VALUE: &str = "required";

/// Whether the service was ever started: systemd makes its home folder then.
pub fn has_run() -> bool {
    Path::new(HOME).is_dir()
}

/// Whether commands use the service's repo in place of `default_repo`. Only root can enter it.
pub fn replaces(default_repo: Option<&Path>) -> bool {
    rustix::process::geteuid().is_root() && !default_repo.is_some_and(Path::exists)
}
