//! Which local files a push or a job takes: links are followed, and hidden files are kept or named.

use std::{
    ffi::OsStr,
    os::unix::ffi::{OsStrExt, OsStringExt},
    path::{Path, PathBuf},
};

use super::{Failure, output::printable::printable};
use crate::{
    base::spawn_blocking,
    content::{IgnoreRules, WalkEvent, WalkOptions, Walker},
    jobs::name_some,
};

/// Hidden files without which a format cannot be read: those of Zarr v2. The Python SDK has the same list.
const KEPT_DOT_FILES: [&str; 4] = [".zarray", ".zattrs", ".zgroup", ".zmetadata"];

/// What a walk finds besides the files.
#[derive(Default)]
pub struct Survey {
    /// The hidden files and folders that it leaves out, by their paths below the root.
    hidden: Vec<Vec<u8>>,
    /// The canonical paths of the root and of the targets of its links.
    pub roots: Vec<PathBuf>,
}

/// Whether a file or folder of this name needs `--hidden`.
pub fn is_hidden(name: &OsStr) -> bool {
    name.as_bytes().starts_with(b".") && !KEPT_DOT_FILES.iter().any(|kept| name == *kept)
}

pub fn walk_options(with_hidden: bool) -> WalkOptions {
    let mut rules = Vec::new();
    if !with_hidden {
        rules.push(".*".to_owned());
        rules.extend(KEPT_DOT_FILES.map(|name| format!("!{name}")));
    }

    let (rules, _) = IgnoreRules::parse(rules.iter().map(String::as_str));
    WalkOptions { recursive: true, hidden: true, dereference: true, rules }
}

impl Survey {
    /// Walks `root` as its upload will. Fails at a link that cannot be followed.
    pub async fn of(root: &Path, with_hidden: bool) -> Result<Survey, Failure> {
        let root = root.to_owned();
        spawn_blocking(move || Survey::walk(&root, with_hidden)).await.map_err(|_| Failure::Stopped)?
    }

    pub fn warning(&self) -> Option<String> {
        let named = name_some(&self.hidden);
        (!self.hidden.is_empty()).then(|| format!("left out hidden files: {named}; pass `--hidden` to include them"))
    }

    fn walk(root: &Path, with_hidden: bool) -> Result<Survey, Failure> {
        let mut survey = Survey::default();
        survey.roots.push(root.canonicalize().map_err(|error| failure(root, error))?);

        let mut walker = Walker::new(root, b".", walk_options(with_hidden));
        while let Some(event) = walker.step()? {
            let WalkEvent::Dir(name, _) = event else { continue };
            let below: PathBuf = Path::new(OsStr::from_bytes(&name)).components().skip(1).collect();
            let folder = root.join(&below);

            // The walker reports what cannot be read.
            for entry in folder.read_dir().into_iter().flatten().flatten() {
                if is_hidden(&entry.file_name()) && !with_hidden {
                    survey.hidden.push(below.join(entry.file_name()).into_os_string().into_vec());
                } else if entry.file_type().is_ok_and(|kind| kind.is_symlink()) {
                    survey.roots.push(target(&entry.path(), &folder)?);
                }
            }
        }

        survey.hidden.sort();
        Ok(survey)
    }
}

/// The canonical path of a link in `folder`.
fn target(link: &Path, folder: &Path) -> Result<PathBuf, Failure> {
    let broken =
        |why: String| failure(link, format!("this symbolic link cannot be followed: {why}; repair or remove it"));

    let target = link.canonicalize().map_err(|error| broken(error.to_string()))?;
    if folder.canonicalize().is_ok_and(|folder| folder.starts_with(&target)) {
        return Err(broken("it leads to a folder that contains it".into()));
    }
    Ok(target)
}

pub fn failure(path: &Path, why: impl std::fmt::Display) -> Failure {
    Failure::new(printable(&format!("{}: {why}", path.display())))
}
