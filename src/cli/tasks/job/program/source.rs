//! A program on the submitter's disk: its entry point, and the files that are sent.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io::Read,
    os::unix::{ffi::OsStrExt, fs::symlink},
    path::{Path, PathBuf},
};

use ipfs_kit_cluster::model::bundle::Manifest;
use ipfs_kit_ipfs::content::{IGNORE_FILE, IgnoreRules, LeftOut, WalkEvent, WalkOptions, Walker};
use ipfs_kit_jobs::name_some;

use super::{ProgramArgs, failure, requirements::Requirements};
use crate::cli::Failure;

const DEFAULT_ENTRIES: [&str; 3] = ["main.py", "__main__.py", "main"];
/// How much of an entry point is searched for inline metadata.
const MAX_SCRIPT_BYTES: u64 = 16 << 20;
const MAX_FILES: usize = 100_000;

pub(super) struct Source {
    path: PathBuf,
    pub manifest: Manifest,
    pub requirements: Option<Requirements>,
    /// Whether the program is one executable file without options, which workers of all releases
    /// can run.
    pub is_plain: bool,
}

impl Source {
    pub(super) fn read(path: &Path, options: &ProgramArgs) -> Result<Self, Failure> {
        let is_folder = path
            .metadata()
            .map_err(|error| failure(path, error))?
            .is_dir();
        let entry = match (&options.entry, is_folder) {
            (Some(entry), true) => entry.trim_start_matches("./").to_owned(),
            (Some(_), false) => {
                return Err(failure(
                    path,
                    "`--entry` requires a folder, but the program is a file",
                ));
            }
            (None, true) => default_entry(path)?,
            (None, false) => path
                .file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned(),
        };
        let script = if is_folder {
            path.join(&entry)
        } else {
            path.to_owned()
        };

        let env = options.env.iter().cloned().collect();
        let mut manifest = Manifest {
            entry,
            python: false,
            args: options.args.clone(),
            env,
        };
        manifest.check().map_err(Failure::new)?;
        if !script.is_file() {
            return Err(failure(&script, "the entry point is not a file"));
        }

        let mut bytes = Vec::new();
        let read = File::open(&script)
            .and_then(|file| file.take(MAX_SCRIPT_BYTES).read_to_end(&mut bytes));
        read.map_err(|error| failure(&script, error))?;
        let (text, ..) = encoding_rs::UTF_8.decode(&bytes);

        let interpreter = text.lines().next().filter(|line| line.starts_with("#!"));
        manifest.python = manifest.entry.to_ascii_lowercase().ends_with(".py")
            || interpreter.is_some_and(|line| line.contains("python") || line.contains("uv run"));
        let text = if manifest.python { &*text } else { "" };
        let requirements = Requirements::read(&script, text, options.requirements.as_deref())?;

        let is_executable = !manifest.python || bytes.starts_with(b"#!");
        let is_plain = !is_folder && is_executable && *options == ProgramArgs::default();
        Ok(Source {
            path: path.into(),
            manifest,
            requirements,
            is_plain,
        })
    }

    /// Fills the empty folder `staged` with links to the files to send. Returns notes for the user.
    pub(super) fn stage(&self, staged: &Path) -> Result<Vec<String>, Failure> {
        let root = self
            .path
            .canonicalize()
            .map_err(|error| failure(&self.path, error))?;
        let entry = staged.join(&self.manifest.entry);
        if root.is_file() {
            return symlink(root, &entry)
                .map(|()| Vec::new())
                .map_err(|error| failure(&entry, error));
        }

        let LeftOut {
            hidden, ignored, ..
        } = link_files(&root, staged)?;
        if !entry.exists() {
            let reason = format!(
                "the entry point is hidden, ignored or in a virtual environment, so it is not \
                 sent; if only Git ignores it, add the line `!/{}` to {IGNORE_FILE}",
                self.manifest.entry
            );
            return Err(failure(&self.path, reason));
        }

        let mut notes = Vec::new();
        if !hidden.is_empty() {
            notes.push(format!(
                "the program's dot files and virtual environments are not sent: {}",
                name_some(&hidden)
            ));
        }
        if !ignored.is_empty() {
            notes.push(format!(
                "ignore rules leave out of the program: {}; to send a file that Git ignores, add \
                 a line `!NAME` to {IGNORE_FILE}",
                name_some(&ignored)
            ));
        }

        let files = ["requirements.txt", "pyproject.toml"].map(|name| self.path.join(name));
        if self.requirements.is_none()
            && let Some(requirements) = files.iter().find(|file| file.exists())
        {
            notes.push(format!(
                "no libraries are sent; pass `--requirements {}`",
                requirements.display()
            ));
        }
        Ok(notes)
    }
}

fn default_entry(folder: &Path) -> Result<String, Failure> {
    match DEFAULT_ENTRIES
        .into_iter()
        .find(|name| folder.join(name).is_file())
    {
        Some(name) => Ok(name.into()),
        None => Err(failure(
            folder,
            "found no main.py, __main__.py or main; name the file to run with `--entry`",
        )),
    }
}

/// Mirrors the folders of `root` in `staged`, with links to its files. Returns the paths that it
/// leaves out; virtual environments count as hidden.
fn link_files(root: &Path, staged: &Path) -> Result<LeftOut, Failure> {
    // Running the program locally creates bytecode, which must not change the CID.
    let (rules, _) = IgnoreRules::parse(["__pycache__"]);
    let options = WalkOptions {
        recursive: true,
        dereference: true,
        ignore_files: &[".gitignore", IGNORE_FILE],
        rules,
        ..WalkOptions::default()
    };
    // The walk's names begin with that of the root.
    const PREFIX: &[u8] = b"./";
    let mut walker = Walker::new(root, b".", options);
    let mut environments = Vec::new();
    let mut count = 0;

    while let Some(event) = walker.step().map_err(|error| failure(root, error))? {
        let (WalkEvent::Dir(name, _) | WalkEvent::File(name, ..)) = &event else {
            continue;
        };
        let Some(relative) = name.strip_prefix(PREFIX).map(OsStr::from_bytes) else {
            continue;
        };

        let path = root.join(relative);
        let link = staged.join(relative);
        let linked = match event {
            WalkEvent::File(..) => symlink(&path, link),
            _ if path == staged => {
                walker.skip_folder();
                continue;
            }
            _ if path.join("pyvenv.cfg").exists() => {
                environments.push(name.clone());
                walker.skip_folder();
                continue;
            }
            _ => fs::create_dir(link),
        };
        linked.map_err(|error| failure(&path, error))?;

        count += 1;
        if count > MAX_FILES {
            return Err(failure(
                root,
                format!("the program has more than {MAX_FILES} files; pass data with `--with`"),
            ));
        }
    }

    let mut left_out = walker.take_left_out();
    left_out.hidden.extend(environments);
    for path in left_out.hidden.iter_mut().chain(&mut left_out.ignored) {
        path.drain(..PREFIX.len());
    }
    Ok(left_out)
}
