//! Sans-IO: bundles, the form in which a program travels with its files, arguments and libraries.
//!
//! A bundle is a folder with a [`MANIFEST`], the program's [`FILES`], and an environment for each
//! kind of [`Python`].

use std::{collections::BTreeMap, fmt};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::needs::Feature;

pub(crate) const MANIFEST: &str = "manifest.json";
pub(crate) const FILES: &str = "program";
/// Arguments and variables reach the supervisor as single strings, which Linux limits to 128 KiB.
pub(crate) const MAX_MANIFEST_BYTES: usize = 64 * 1024;
/// Each is one of a task's needs.
const MAX_ENVIRONMENTS: usize = 8;

/// The feature of a worker that runs bundles.
pub(crate) const RUNS_BUNDLES: &str = "ipfs-kit.bundle";
/// The feature of a worker that has a Python.
const ANY_PYTHON: &str = "ipfs-kit.python";
/// The prefix of the features that say which. Of a task's needs with this prefix, one is enough.
pub(super) const ONE_PYTHON: &str = "ipfs-kit.python-";
const ENVIRONMENT: &str = "python-";

/// How a bundle's program is started.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "BundleManifest")]
pub(crate) struct Manifest {
    /// The file to run, by its path among the program's files.
    pub entry: String,
    /// Whether the worker's Python runs it, whatever its first line says.
    pub python: bool,
    /// Its arguments.
    pub args: Vec<String>,
    /// Its environment variables.
    pub env: BTreeMap<String, String>,
}

impl Manifest {
    pub fn parse(json: &[u8]) -> Result<Self, String> {
        let manifest: Manifest =
            serde_json::from_slice(json).map_err(|error| format!("{MANIFEST}: {error}"))?;
        manifest.check().map(|()| manifest)
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("plain data becomes JSON")
    }

    pub fn check(&self) -> Result<(), String> {
        if self.to_json().len() > MAX_MANIFEST_BYTES {
            return Err(
                "a program's arguments and variables have at most 64 KiB; pass more by --with"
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
                    "{name:?} is not a variable's name; use letters, digits and '_'"
                ));
            }
            // The worker finds an attempt's processes by the first two.
            if name == "HOME" || name == "TMPDIR" || name.starts_with("IPFS_KIT_") {
                return Err(format!(
                    "the variable {name} is set by the worker; choose another name"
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
                return Err(format!("{name:?} is not the name of an environment"));
            }
            needs.push(need);
        }
        if needs.len() > MAX_ENVIRONMENTS {
            return Err(format!(
                "a bundle has libraries for at most {MAX_ENVIRONMENTS} kinds of Python"
            ));
        }

        if needs.is_empty() && self.python {
            needs.push(ANY_PYTHON.into());
        }
        needs.push(RUNS_BUNDLES.into());
        Ok(needs)
    }
}

/// A worker's CPython, as far as it decides which wheels fit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WorkerPython")]
pub(crate) struct Python {
    /// Major, minor and patch number.
    pub version: [u32; 3],
    /// Architecture and C library as uv names them, such as `x86_64-manylinux_2_36`.
    pub platform: String,
}

impl Python {
    /// The name of its environment in a bundle. Patch releases share one.
    pub fn environment(&self) -> String {
        let [major, minor, _] = self.version;
        format!("{ENVIRONMENT}{major}.{minor}-{}", self.platform)
    }

    /// The features of a worker that has it.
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

/// Whether a list of needs has one of a bundle.
pub(crate) fn is_named_in(needs: &str) -> bool {
    needs.contains(ANY_PYTHON) || needs.contains(RUNS_BUNDLES)
}

fn feature(environment: &str) -> String {
    format!("ipfs-kit.{environment}")
}
