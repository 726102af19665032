//! Finds the Python interpreter that runs a worker's bundles, and creates each attempt's virtual
//! environment.

use std::{
    ffi::OsStr,
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use parking_lot::Mutex;

use ipfs_kit_cluster::model::bundle::Python;

use super::{sandbox::Sandbox, version::Stamp};

/// Searched after `PATH`.
const SYSTEM_FOLDERS: [&str; 2] = ["/usr/local/bin", "/usr/bin"];

#[derive(Clone, Debug)]
pub(super) struct Interpreter {
    pub python: Python,
    /// The path as found, which may be in a virtual environment of the operator.
    pub path: PathBuf,
    /// The binary that `path` resolves to.
    binary: PathBuf,
}

impl Interpreter {
    /// Runs the interpreter at `path` to learn its version and platform.
    fn describe(path: &Path) -> Option<Self> {
        let answer = Command::new(path)
            .args(["-I", "-S", "-c", include_str!("describe.py")])
            .output()
            .ok()?;
        let (python, binary) = serde_json::from_slice(&answer.stdout).ok()?;
        Some(Interpreter {
            python,
            path: path.into(),
            binary,
        })
    }

    /// The command that writes bytecode for the modules below `folder`.
    pub(crate) fn compiler(&self, folder: &Path) -> Vec<String> {
        let binary = self.binary.to_string_lossy();
        let folder = folder.to_string_lossy();
        [
            &*binary,
            "-I",
            "-S",
            "-Wignore",
            "-c",
            include_str!("bytecode.py"),
            &*folder,
        ]
        .map(String::from)
        .into()
    }

    /// Makes `venv` a virtual environment with `libraries`. Unlike `PYTHONPATH`, that hides the
    /// worker's own packages and applies `.pth` files. Blocking.
    pub(crate) fn create_venv(&self, venv: &Path, libraries: &Path) -> io::Result<()> {
        let [major, minor, _] = self.python.version;
        let versioned = format!("python{major}.{minor}");

        let lib = venv.join("lib").join(&versioned);
        fs::create_dir_all(&lib)?;
        symlink(libraries, lib.join("site-packages"))?;

        let bin = venv.join("bin");
        fs::create_dir(&bin)?;
        for name in ["python", "python3", &versioned] {
            symlink(&self.binary, bin.join(name))?;
        }

        let home = self.binary.parent().unwrap_or(&self.binary).display();
        fs::write(
            venv.join("pyvenv.cfg"),
            format!("home = {home}\ninclude-system-site-packages = false\n"),
        )
    }
}

/// The folders of `search` but those of virtual environments that the sandbox hides, where
/// `#!/usr/bin/env python3` would find a Python that cannot start. `None` if there are none.
/// Blocking.
pub(super) fn without_hidden_venvs(search: &str, sandbox: &Sandbox) -> Option<String> {
    let is_hidden_venv = |folder: &str| {
        let Ok(settings) = Path::new(folder).join("../pyvenv.cfg").canonicalize() else {
            return false;
        };
        let granted = sandbox.readable().chain(sandbox.write.clone());
        let mut granted = granted.filter_map(|path| path.canonicalize().ok());
        !granted.any(|path| settings.starts_with(path))
    };

    let kept = Vec::from_iter(search.split(':').filter(|folder| !is_hidden_venv(folder)));
    Some(kept.join(":")).filter(|kept| kept != search)
}

/// Finds and caches the first `python3` that works in the sandbox.
#[derive(Debug, Default)]
pub(super) struct Finder {
    /// The candidates of the last search. Locked during a search.
    candidates: Mutex<Vec<(PathBuf, Stamp)>>,
    found: Mutex<Option<Interpreter>>,
}

impl Finder {
    /// The result of the last [`Finder::refresh`].
    pub(super) fn last(&self) -> Option<Interpreter> {
        self.found.lock().clone()
    }

    /// Searches the folders of `search`. Runs the candidates only if they have changed or none has
    /// worked yet. Blocking.
    pub(super) fn refresh(&self, search: &OsStr, sandbox: Option<&Sandbox>) {
        let readable: Vec<PathBuf> = match sandbox {
            Some(sandbox) => sandbox
                .readable()
                .filter_map(|path| path.canonicalize().ok())
                .collect(),
            None => vec!["/".into()],
        };
        let is_readable = |path: &PathBuf| {
            path.canonicalize()
                .is_ok_and(|path| readable.iter().any(|granted| path.starts_with(granted)))
        };

        let folders = std::env::split_paths(search).chain(SYSTEM_FOLDERS.map(PathBuf::from));
        let folders = folders.filter(|folder| folder.is_absolute() && is_readable(folder));
        let files = folders
            .map(|folder| folder.join("python3"))
            .filter(is_readable);
        let current: Vec<_> = files
            .filter_map(|file| {
                file.metadata()
                    .ok()
                    .map(|metadata| (file, Stamp::of(&metadata)))
            })
            .collect();

        let mut candidates = self.candidates.lock();
        if *candidates != current || self.last().is_none() {
            let mut working = current
                .iter()
                .filter_map(|(file, _)| Interpreter::describe(file));
            let found = working.find(|interpreter| is_readable(&interpreter.binary));
            *self.found.lock() = found;
            *candidates = current;
        }
    }
}
