//! Selects the local files of a push or a job. Links are followed, and hidden files are either
//! included or named in a warning. A push also follows ignore rules.

use std::{
    ffi::OsStr,
    fs::File,
    io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use super::{ClientError, origin::STAGING};
use crate::{
    base::{Kind, spawn_blocking, text_file},
    content::{ContentError, IgnoreRules, WalkOptions, Walker, local::Scan, root_of},
    jobs::name_some,
};

/// Hidden files without which a format cannot be read: those of Zarr v2. The Python SDK has the
/// same list.
const KEPT_DOT_FILES: [&str; 4] = [".zarray", ".zattrs", ".zgroup", ".zmetadata"];

/// The file at the top of a folder that has its ignore rules. A push keeps it, so that the rules
/// reach everyone who pulls.
pub const IGNORE_FILE: &str = ".ipfsignore";
const MAX_IGNORE_FILE_BYTES: u64 = 1 << 20;

/// The files below a path.
pub struct Survey {
    pub scan: Scan,
    /// The options by which another walk finds the same files.
    pub walk: WalkOptions,
    /// The files and folders that ignore rules leave out, by their paths below the root.
    pub ignored: Vec<Vec<u8>>,
    /// The hidden files and folders that are left out, by their paths below the root.
    pub(super) hidden: Vec<Vec<u8>>,
    /// The canonical paths of the root and of the targets of its links.
    pub roots: Vec<PathBuf>,
}

/// Whether a file or folder of this name needs `--hidden`.
pub fn is_hidden(name: &OsStr) -> bool {
    name.as_bytes().starts_with(b".") && !KEPT_DOT_FILES.iter().any(|kept| name == *kept)
}

/// Whether a push leaves out a file or folder of this name without `--hidden`.
pub fn is_hidden_from_push(name: &OsStr) -> bool {
    is_hidden(name) && name != IGNORE_FILE
}

/// Adds the rules of an ignore file, if it exists, and then the lines of `more`.
pub fn with_ignore_file(
    rules: IgnoreRules,
    file: &Path,
    more: &[String],
) -> Result<IgnoreRules, ClientError> {
    let read = File::open(file).and_then(|file| text_file::read(file, MAX_IGNORE_FILE_BYTES));
    let text = match read {
        Ok(text) => text,
        Err(error) => match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => String::new(),
            _ => return Err(ClientError::file(file, &error)),
        },
    };

    let lines = text.lines().chain(more.iter().map(String::as_str));
    rules
        .with_paths(lines)
        .map_err(|reason| ClientError::Refused {
            kind: Kind::Invalid,
            message: format!("invalid ignore rule: {reason}"),
        })
}

pub fn walk_options(with_hidden: bool) -> WalkOptions {
    walk_options_with(with_hidden, &[])
}

/// As [`walk_options`], with further rules for names.
fn walk_options_with(with_hidden: bool, more: &[String]) -> WalkOptions {
    let mut rules = Vec::new();
    if !with_hidden {
        rules.push(".*".to_owned());
        rules.extend(KEPT_DOT_FILES.map(|name| format!("!{name}")));
    }

    rules.extend_from_slice(more);

    let (rules, _) = IgnoreRules::parse(rules.iter().map(String::as_str));
    WalkOptions {
        recursive: true,
        hidden: true,
        dereference: true,
        rules,
    }
}

/// A folder in the user's cache.
pub fn cache_folder(name: &str) -> Option<PathBuf> {
    let named = std::env::var_os("XDG_CACHE_HOME")
        .map(PathBuf::from)
        .filter(|path| path.is_absolute());
    let cache = named.or_else(|| Some(std::env::home_dir()?.join(".cache")))?;
    Some(cache.join("ipfs_kit").join(name))
}

impl Survey {
    /// Walks `root` for its upload. Fails at a link that cannot be followed.
    pub async fn of(root: &Path, with_hidden: bool) -> Result<Survey, ClientError> {
        Survey::with_options(root, walk_options(with_hidden)).await
    }

    /// As [`Survey::of`], without what the folder's ignore file and the rules of `ignore` name.
    pub async fn for_push(
        root: &Path,
        with_hidden: bool,
        ignore: &[String],
    ) -> Result<Survey, ClientError> {
        let own_files = [format!("!{IGNORE_FILE}"), STAGING.to_owned()];
        let mut walk = walk_options_with(with_hidden, &own_files);
        walk.rules = with_ignore_file(walk.rules, &root.join(IGNORE_FILE), ignore)?;
        Survey::with_options(root, walk).await
    }

    async fn with_options(root: &Path, walk: WalkOptions) -> Result<Survey, ClientError> {
        let root = root.to_owned();
        spawn_blocking(move || Survey::walk(&root, walk))
            .await
            .map_err(ContentError::joined)?
    }

    /// A warning that names the hidden files that were left out, if any.
    pub fn warning(&self) -> Option<String> {
        let named = name_some(&self.hidden);
        (!self.hidden.is_empty())
            .then(|| format!("left out hidden files: {named}; pass `--hidden` to include them"))
    }

    fn walk(root: &Path, walk: WalkOptions) -> Result<Survey, ClientError> {
        let (canonical, name) = root_of(root, true)?;
        let mut walker = Walker::new(root, &name, walk.clone());
        let mut survey = Survey {
            scan: Scan::begin(),
            walk,
            ignored: Vec::new(),
            hidden: Vec::new(),
            roots: vec![canonical],
        };

        loop {
            let has_more = survey.scan.step(&mut walker);

            // Before the walker's error, which says less about a broken link.
            let notes = walker.take_notes();
            for link in notes.symlinks {
                survey
                    .roots
                    .push(target(&link, link.parent().unwrap_or(root))?);
            }
            for path in notes.left_out {
                let below_root = path.strip_prefix(root).unwrap_or(&path);
                let below_root = below_root.as_os_str().as_bytes().to_vec();
                if survey
                    .walk
                    .rules
                    .leaves_out_path(&below_root, path.is_dir())
                {
                    survey.ignored.push(below_root);
                } else if !path.ends_with(STAGING) {
                    survey.hidden.push(below_root);
                }
            }

            if !has_more? {
                break;
            }
        }

        survey.hidden.sort();
        survey.ignored.sort();
        Ok(survey)
    }
}

/// The canonical path of a link in `folder`.
fn target(link: &Path, folder: &Path) -> Result<PathBuf, ClientError> {
    let broken = |why: String| ClientError::File {
        path: link.display().to_string(),
        kind: Kind::Invalid,
        reason: format!("this symbolic link cannot be followed: {why}; repair or remove it"),
    };

    let target = link
        .canonicalize()
        .map_err(|error| broken(error.to_string()))?;
    if folder
        .canonicalize()
        .is_ok_and(|folder| folder.starts_with(&target))
    {
        return Err(broken("it leads to a folder that contains it".into()));
    }
    Ok(target)
}

/// Whether a pull may write to `path` without mixing two versions.
pub fn is_missing_or_empty(path: &Path) -> bool {
    !path.exists()
        || path
            .read_dir()
            .is_ok_and(|mut entries| entries.next().is_none())
}
