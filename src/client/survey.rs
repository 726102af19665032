//! Selects the local files of a push or a job. Links are followed, and hidden files are either
//! included or named in a warning.

use std::{
    ffi::OsStr,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use ipfs_kit_base::{Kind, spawn_blocking};
use ipfs_kit_ipfs::content::{
    ContentError, IgnoreRules, LeftOut, WalkOptions, Walker, local::Scan, root_of,
};
use ipfs_kit_jobs::name_some;

use super::{ClientError, origin::STAGING};
pub use ipfs_kit_ipfs::content::IGNORE_FILE;

/// The hidden files that a push keeps: the ignore files, so that their rules reach everyone who
/// pulls, and the [`KEPT_DOT_FILES`].
const PUSHED_DOT_FILES: &[&str] = &[IGNORE_FILE, ".zarray", ".zattrs", ".zgroup", ".zmetadata"];
/// Hidden files without which a format cannot be read: those of Zarr v2. The Python SDK has the
/// same list.
const KEPT_DOT_FILES: &[&str] = PUSHED_DOT_FILES.split_at(1).1;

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

pub fn walk_options(with_hidden: bool) -> WalkOptions {
    WalkOptions {
        recursive: true,
        hidden: with_hidden,
        kept_dot_files: KEPT_DOT_FILES,
        dereference: true,
        ..WalkOptions::default()
    }
}

/// The warning about hidden files that were left out, if there are any.
pub fn hidden_warning(paths: &[Vec<u8>]) -> Option<String> {
    let named = name_some(paths);
    (!paths.is_empty())
        .then(|| format!("left out hidden files: {named}; pass `--hidden` to include them"))
}

/// The warning about symbolic links that were stored without their targets, if there are any.
pub fn links_warning(paths: &[Vec<u8>]) -> Option<String> {
    let named = name_some(paths);
    (!paths.is_empty()).then(|| {
        format!(
            "stored links, but not the data that they lead to: {named}; pass \
             `--dereference-symlinks` to store that"
        )
    })
}

/// The note about files that ignore rules have left out, if there are any.
pub fn ignored_note(paths: &[Vec<u8>]) -> Option<String> {
    (!paths.is_empty()).then(|| format!("left out by ignore rules: {}", name_some(paths)))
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

    /// As [`Survey::of`], with the ignore files, and without what the rules of `ignore` name.
    pub async fn for_push(
        root: &Path,
        with_hidden: bool,
        ignore: &[String],
    ) -> Result<Survey, ClientError> {
        let (rules, _) = IgnoreRules::parse([STAGING]);
        let rules = rules.with_paths(ignore.iter().map(String::as_str));
        let walk = WalkOptions {
            kept_dot_files: PUSHED_DOT_FILES,
            rules: rules.map_err(|reason| ClientError::Refused {
                kind: Kind::Invalid,
                message: format!("invalid ignore rule: {reason}"),
            })?,
            ..walk_options(with_hidden)
        };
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
        hidden_warning(&self.hidden)
    }

    fn walk(root: &Path, walk: WalkOptions) -> Result<Survey, ClientError> {
        let (canonical, name) = root_of(root, true)?;
        let mut walker = Walker::new(root, &name, walk.clone());
        let mut scan = Scan::begin();
        let mut roots = vec![canonical];

        loop {
            let has_more = scan.step(&mut walker);

            // Before the walker's error, which says less about a broken link.
            for link in walker.take_symlinks() {
                roots.push(target(&link, link.parent().unwrap_or(root))?);
            }
            if !has_more? {
                break;
            }
        }

        let LeftOut {
            mut hidden,
            mut ignored,
            ..
        } = walker.take_left_out();
        for path in hidden.iter_mut().chain(&mut ignored) {
            path.drain(..=name.len());
        }
        Ok(Survey {
            scan,
            walk,
            ignored,
            hidden,
            roots,
        })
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
