//! Sans-IO: bundles, the form in which a program travels with its files, arguments and libraries.
//!
//! A bundle is a folder with a [`MANIFEST`], the program's [`FILES`], and an environment for each
//! kind of [`Python`].

use std::{collections::BTreeMap, fmt};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::needs::Feature;

pub const MANIFEST: &str = "manifest.json";
pub const FILES: &str = "program";
/// Arguments and variables reach the supervisor as single strings, which Linux limits to 128 KiB.
pub const MAX_MANIFEST_BYTES: usize = 64 * 1024;
/// The limit of environments in a bundle, since each takes up one of a task's needs.
const MAX_ENVIRONMENTS: usize = 8;

/// The feature of a worker that runs bundles.
pub const RUNS_BUNDLES: &str = "ipfs-kit.bundle";
/// The feature of a worker that has a Python.
const ANY_PYTHON: &str = "ipfs-kit.python";
/// The prefix of the features that name a specific Python. A worker has to meet only one of a
/// task's needs with this prefix.
pub(super) const ONE_PYTHON: &str = "ipfs-kit.python-";
/// The prefix of the names of a bundle's environments.
const ENVIRONMENT: &str = "python-";

/// How a bundle's program is started.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "BundleManifest")]
pub struct Manifest {
    /// The file to run, by its path among the program's files.
    pub entry: String,
    /// Whether to run the file with the worker's Python, ignoring its `#!` line.
    pub python: bool,
    /// The program's arguments.
    pub args: Vec<String>,
    /// The program's environment variables.
    pub env: BTreeMap<String, String>,
}

impl Manifest {
    pub fn parse(json: &[u8]) -> Result<Self, String> {
        let manifest: Manifest =
            serde_json::from_slice(json).map_err(|error| format!("{MANIFEST}: {error}"))?;
        manifest.check()?;
        Ok(manifest)
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("plain data becomes JSON")
    }

    pub fn check(&self) -> Result<(), String> {
        if self.to_json().len() > MAX_MANIFEST_BYTES {
            return Err(
                "the program's arguments and variables exceed 64 KiB; pass large data with `--with`"
                    .into(),
            );
        }

        if self.entry.contains(char::is_control)
            || self
                .entry
                .split('/')
                .any(|name| matches!(name, "" | "." | ".."))
        {
            return Err(format!(
                "the entry point {:?} is not a path inside the program's folder",
                self.entry
            ));
        }

        if self
            .args
            .iter()
            .chain(self.env.values())
            .any(|text| text.contains('\0'))
        {
            return Err(
                "a program's arguments and variables cannot contain a NUL character".into(),
            );
        }

        for name in self.env.keys() {
            if name.is_empty()
                || !name
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
            {
                return Err(format!(
                    "invalid variable name {name:?}: expected letters, digits and `_`"
                ));
            }
            // The worker identifies an attempt's processes by `HOME` and `TMPDIR`.
            if name == "HOME" || name == "TMPDIR" || name.starts_with("IPFS_KIT_") {
                return Err(format!(
                    "the variable `{name}` is set by the worker; choose another name"
                ));
            }
        }
        Ok(())
    }

    /// The needs of a task that runs the bundle with these environments.
    pub fn needs<'a>(
        &self,
        environments: impl Iterator<Item = &'a String>,
    ) -> Result<Vec<String>, String> {
        let mut needs = Vec::new();
        for name in environments {
            let need = feature(name);
            if !name.starts_with(ENVIRONMENT)
                || name.contains('=')
                || need.parse::<Feature>().is_err()
            {
                return Err(format!("invalid environment name {name:?}"));
            }
            needs.push(need);
        }

        if needs.len() > MAX_ENVIRONMENTS {
            return Err(format!(
                "a bundle can have libraries for at most {MAX_ENVIRONMENTS} kinds of Python"
            ));
        }

        if needs.is_empty() && self.python {
            needs.push(ANY_PYTHON.into());
        }
        needs.push(RUNS_BUNDLES.into());
        Ok(needs)
    }
}

/// The properties of a worker's CPython that determine which wheels it can use.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WorkerPython")]
pub struct Python {
    /// Major, minor and patch number.
    pub version: [u32; 3],
    /// Architecture and C library as uv names them, such as `x86_64-manylinux_2_36`.
    pub platform: String,
}

impl Python {
    /// The name of this Python's environment in a bundle. Patch releases share one.
    pub fn environment(&self) -> String {
        let [major, minor, _] = self.version;
        format!("{ENVIRONMENT}{major}.{minor}-{}", self.platform)
    }

    /// The features that a worker with this Python advertises.
    pub fn features(&self) -> [String; 2] {
        [ANY_PYTHON.into(), feature(&self.environment())]
    }

    pub fn version_text(&self) -> String {
        self.version.map(|number| number.to_string()).join(".")
    }
}

impl fmt::Display for Python {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Python {} on {}",
            self.version_text(),
            self.platform.escape_debug()
        )
    }
}

/// Whether a list of needs includes one that comes from a bundle.
pub fn is_named_in(needs: &str) -> bool {
    needs.contains(ANY_PYTHON) || needs.contains(RUNS_BUNDLES)
}

fn feature(environment: &str) -> String {
    format!("ipfs-kit.{environment}")
}
