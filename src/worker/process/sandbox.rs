//! The sandbox of a task's program: the paths that it may use. [`platform`] enforces it.

use std::{
    error::Error,
    io,
    path::{Path, PathBuf},
    process::{Child, Command},
};

use serde::{Deserialize, Serialize};

use ipfs_kit_base::platform;

/// Programs and libraries are in these folders of each prefix. Other folders there may have
/// settings or a repo.
const PREFIXES: [&str; 3] = ["/", "/usr", "/usr/local"];
const FOLDERS: [&str; 5] = ["bin", "sbin", "lib", "lib64", "libexec"];
/// Other paths that system libraries read.
const SYSTEM: &[&str] = &[
    "/usr/share",
    "/usr/include",
    "/usr/local/share",
    "/usr/local/include",
    "/etc/fonts",
    "/etc/group",
    "/etc/ld.so.cache",
    "/etc/localtime",
    "/etc/mime.types",
    "/etc/nsswitch.conf",
    "/etc/passwd",
    "/etc/ssl/openssl.cnf",
    "/dev/random",
    "/dev/urandom",
    "/proc/cpuinfo",
    "/proc/meminfo",
    "/sys/devices/system/cpu",
];
/// A further path that Python libraries read. Granting it slows down access to other files, so only
/// programs with libraries get it.
pub(crate) const FOR_LIBRARIES: &str = "/proc/self/cgroup";
const DEVICES: [&str; 2] = ["/dev/null", "/dev/zero"];

/// The paths that a program may use, besides the system's and its working folder.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Sandbox {
    pub read: Vec<PathBuf>,
    pub write: Vec<PathBuf>,
    /// The version of Landlock. It is chosen once, so that supervisor and launcher agree on the
    /// gaps to close.
    landlock: u8,
}

impl Sandbox {
    /// Fails if the kernel cannot enforce the sandbox. Blocking.
    pub(super) fn new(read: Vec<PathBuf>, write: Vec<PathBuf>) -> Result<Self, String> {
        let landlock = platform::check_sandbox(&read)?;
        Ok(Sandbox {
            read,
            write,
            landlock,
        })
    }

    /// All paths that are granted read-only.
    pub(super) fn readable(&self) -> impl Iterator<Item = PathBuf> {
        let programs = PREFIXES
            .into_iter()
            .flat_map(|prefix| FOLDERS.map(|folder| Path::new(prefix).join(folder)));
        programs
            .chain(SYSTEM.iter().map(PathBuf::from))
            .chain(self.read.clone())
    }

    /// Fails if the sandbox would expose one of the `private` paths. Blocking.
    pub(super) fn check(&self, private: &[PathBuf]) -> Result<(), String> {
        let private: Vec<PathBuf> = private
            .iter()
            .filter_map(|path| path.canonicalize().ok())
            .collect();

        for granted in self
            .readable()
            .chain(self.write.clone())
            .filter_map(|path| path.canonicalize().ok())
        {
            if let Some(inside) = private.iter().find(|path| path.starts_with(&granted)) {
                let granted = granted.display();
                let inside = inside.display();
                return Err(format!(
                    "the sandbox would expose {granted}, which contains the daemon's {inside}"
                ));
            }
        }
        Ok(())
    }

    /// Starts the process that will [enter](Sandbox::enter) the sandbox.
    pub(super) fn spawn(&self, launcher: Command) -> io::Result<(Child, platform::Broker)> {
        platform::spawn_brokered(launcher, self.landlock, &self.read, &self.write)
    }

    /// Irreversibly confines this process and its future children.
    pub(super) fn enter(&self) -> Result<(), Box<dyn Error>> {
        let writable = DEVICES
            .iter()
            .chain(&["."])
            .map(PathBuf::from)
            .chain(self.write.clone());
        platform::enter_sandbox(self.landlock, self.readable(), writable)
    }
}
