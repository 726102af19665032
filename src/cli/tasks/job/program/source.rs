//! A program on the submitter's disk: its entry point, and the files that are sent.

use std::{
    fs::{self, File},
    io::Read,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use super::{ProgramArgs, failure, requirements::Requirements};
use crate::{
    cli::Failure,
    cluster::model::bundle::Manifest,
    content::IgnoreRules,
    http::client::survey::{IGNORE_FILE, with_ignore_file},
    jobs::name_some,
};

const DEFAULT_ENTRIES: [&str; 3] = ["main.py", "__main__.py", "main"];
/// How much of an entry point is searched for inline metadata.
const MAX_SCRIPT_BYTES: u64 = 16 << 20;
const MAX_FILES: usize = 100_000;
/// The maximum number of skipped files listed in a note.
const NAMED_FILES: usize = 10;

pub struct Source {
    path: PathBuf,
    pub manifest: Manifest,
    pub requirements: Option<Requirements>,
    /// Whether the program is one executable file without options, which workers of all releases
    /// can run.
    pub is_plain: bool,
}

impl Source {
    pub fn read(path: &Path, options: &ProgramArgs) -> Result<Self, Failure> {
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
    pub fn stage(&self, staged: &Path) -> Result<Vec<String>, Failure> {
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

        let Linked {
            skipped,
            ignored,
            ignored_by_git,
        } = link_files(&root, staged)?;
        if !entry.exists() {
            return Err(failure(
                &self.path,
                "the entry point is hidden, ignored or in a virtual environment, so it is not sent",
            ));
        }

        let mut notes = Vec::new();
        if !skipped.is_empty() {
            let mut names = skipped[..skipped.len().min(NAMED_FILES)].join(", ");
            if skipped.len() > NAMED_FILES {
                names += &format!(" and {} more", skipped.len() - NAMED_FILES);
            }
            notes.push(format!(
                "the program's dot files and virtual environments are not sent: {names}"
            ));
        }

        if !ignored.is_empty() {
            notes.push(format!("{IGNORE_FILE} leaves out: {}", name_some(&ignored)));
        }
        if !ignored_by_git.is_empty() {
            notes.push(format!(
                "these are sent although .gitignore names them: {}; to leave them out, copy it to \
                 {IGNORE_FILE}",
                name_some(&ignored_by_git)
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

/// The paths of a program's folder that the user should hear of, each list sorted.
#[derive(Default)]
struct Linked {
    /// Dot files and virtual environments.
    skipped: Vec<String>,
    ignored: Vec<Vec<u8>>,
    /// Paths that are sent, in a folder without an ignore file. A program may need what Git ignores.
    ignored_by_git: Vec<Vec<u8>>,
}

/// Mirrors the folders of `root` in `staged`, with links to its files.
fn link_files(root: &Path, staged: &Path) -> Result<Linked, Failure> {
    let rules_of = |name| with_ignore_file(IgnoreRules::default(), &root.join(name), &[]);
    let rules = rules_of(IGNORE_FILE)?;
    let git_rules = if root.join(IGNORE_FILE).exists() {
        IgnoreRules::default()
    } else {
        rules_of(".gitignore").unwrap_or_default()
    };

    let mut found = Linked::default();
    let mut folders = vec![PathBuf::new()];
    let mut count = 0;

    while let Some(folder) = folders.pop() {
        let listed = root.join(&folder);
        for entry in fs::read_dir(&listed).map_err(|error| failure(&listed, error))? {
            let name = entry.map_err(|error| failure(&listed, error))?.file_name();
            let relative = folder.join(&name);
            let path = root.join(&relative);

            // Running the program locally creates bytecode, which must not change the CID.
            if name == "__pycache__" || path == staged {
                continue;
            }
            if name.as_encoded_bytes().starts_with(b".") || path.join("pyvenv.cfg").exists() {
                found
                    .skipped
                    .push(relative.to_string_lossy().escape_debug().to_string());
                continue;
            }

            let below_root = relative.as_os_str().as_encoded_bytes();
            if rules.leaves_out_path(below_root, path.is_dir()) {
                found.ignored.push(below_root.to_vec());
                continue;
            }
            if git_rules.leaves_out_path(below_root, path.is_dir()) {
                found.ignored_by_git.push(below_root.to_vec());
            }

            count += 1;
            if count > MAX_FILES {
                return Err(failure(
                    root,
                    format!("the program has more than {MAX_FILES} files; pass data with `--with`"),
                ));
            }

            let metadata = path.metadata().map_err(|error| failure(&path, error))?;
            let link = staged.join(&relative);
            let linked = if metadata.is_dir() {
                folders.push(relative);
                fs::create_dir(link)
            } else if metadata.is_file() {
                symlink(&path, link)
            } else {
                return Err(failure(&path, "neither a file nor a folder"));
            };
            linked.map_err(|error| failure(&path, error))?;
        }
    }

    found.skipped.sort();
    found.ignored.sort();
    found.ignored_by_git.sort();
    Ok(found)
}
