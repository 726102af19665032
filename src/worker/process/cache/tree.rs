//! One file or folder of the cache: unpacks it within limits, makes it read-only, and links it into
//! an attempt's folder.

use std::{
    fs::{self, File, Permissions},
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use futures::{FutureExt, TryStreamExt};

use ipfs_kit_base::{Cid, random, units::format_size};
use ipfs_kit_ipfs::content::{Content, ContentError, TreeEvent, extract};
use ipfs_kit_store::remove_tree;

use super::{Cache, Usage};
use crate::{
    WorkError,
    process::{folder, io, prepare::blocking},
};

/// The sizes of files and folders are rounded up to multiples of this.
const BLOCK_BYTES: u64 = 4096;
/// The fixed overhead charged for each tree, which bounds the size of the index.
const TREE_OVERHEAD_BYTES: u64 = 256 * 1024;
/// How often a removal is tried: a cancelled writer may still add a few files.
const REMOVAL_ATTEMPTS: usize = 8;

/// An unpacked file or folder. Dropping it removes its files.
pub(crate) struct Tree {
    folder: PathBuf,
    bytes: AtomicU64,
    /// The upper limit of `bytes`.
    limit: u64,
    /// The cache's sum of `bytes`.
    total: Arc<AtomicU64>,
    python_files: AtomicU64,
}

impl Tree {
    /// Unpacks `cid`, which is part of the DAG `root`.
    pub(in crate::process) async fn unpack(
        cache: &Cache,
        content: &Content,
        root: Cid,
        cid: Cid,
        limit: u64,
    ) -> Result<Tree, WorkError> {
        let scratch = content.repo().scratch().map_err(ContentError::from)?;
        let scratch = std::path::absolute(&scratch).map_err(|error| io(&scratch, error))?;
        let tree = Tree {
            folder: scratch.join(format!("cache/{:016x}", random::u64())),
            bytes: AtomicU64::new(0),
            limit,
            total: cache.bytes.clone(),
            python_files: AtomicU64::new(0),
        };

        let disk = fs::create_dir_all(&tree.folder).and_then(|()| File::open(&tree.folder));
        let disk = disk.map_err(|error| io(&tree.folder, error))?;
        tree.count(TREE_OVERHEAD_BYTES);

        let events = content
            .walk_below(root, cid)
            .and_then(|event| tree.admit(cache, &disk, event));
        let written = extract(events, &tree.path(), PathBuf::new()).boxed().await;
        Tree::check_size(tree.bytes(), limit)?;
        written?;
        Ok(tree)
    }

    /// Makes space for an item before it is written. A small DAG can expand to any number of files.
    async fn admit(
        &self,
        cache: &Cache,
        disk: &File,
        mut event: TreeEvent,
    ) -> Result<TreeEvent, ContentError> {
        let size = match &mut event {
            TreeEvent::File { path, size } => {
                let is_python = path.last().is_some_and(|name| name.ends_with(b".py"));
                self.python_files
                    .fetch_add(is_python.into(), Ordering::Relaxed);
                *size
            }
            TreeEvent::Dir { .. } | TreeEvent::Symlink { .. } => 0,
            TreeEvent::Attributes(attributes) => {
                attributes.mode = attributes.mode.map(|mode| mode | 0o600);
                return Ok(event);
            }
            TreeEvent::Data(_) => return Ok(event),
        };

        let bytes = size.min(self.limit).max(1).next_multiple_of(BLOCK_BYTES);
        self.count(bytes);
        let space = if self.bytes() <= self.limit {
            cache.make_space(disk, bytes).await
        } else {
            Err(std::io::ErrorKind::FileTooLarge.into())
        };
        space
            .map(|()| event)
            .map_err(|error| ContentError::io(&self.folder, error))
    }

    fn count(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.total.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Accounts for the files that were added since the tree was unpacked.
    pub(in crate::process) async fn measure(&self, cache: &Cache) -> Result<(), WorkError> {
        let (disk, bytes) = blocking(&self.folder, |path| {
            Ok((File::open(path)?, folder::disk_space(path)))
        })
        .await?;
        self.count((TREE_OVERHEAD_BYTES + bytes).saturating_sub(self.bytes()));

        Tree::check_size(self.bytes(), self.limit)?;
        cache
            .make_space(&disk, 0)
            .await
            .map_err(|error| io(&self.folder, error))
    }

    /// Fails if the trees of one attempt take more than `limit` bytes.
    pub(crate) fn check_size(bytes: u64, limit: u64) -> Result<(), WorkError> {
        if bytes <= limit {
            return Ok(());
        }
        Err(WorkError::failed(format!(
            "the program, its libraries and the `--with` inputs take more than {}; raise \
             `tasks.cache` on the workers",
            format_size(limit)
        )))
    }

    /// Makes the tree's files read-only. In the sandbox this binds root too, and cannot be undone.
    pub(in crate::process) async fn seal(&self, usage: Usage) -> Result<(), WorkError> {
        let seal = move |path: &Path| {
            folder::entries(path, &mut |entry, metadata| {
                let mode = match usage {
                    _ if metadata.is_symlink() => return Ok(()),
                    _ if metadata.is_dir() => 0o755,
                    Usage::Input => 0o444 | (metadata.permissions().mode() & 0o111),
                    Usage::Code(_) => 0o555,
                };
                fs::set_permissions(entry, Permissions::from_mode(mode))
            })
        };
        blocking(&self.path(), seal).await
    }

    /// Mirrors the tree at `target` with hard links, because `find`, `os.walk` and `cp -r` would
    /// not follow a symbolic link. Blocking.
    pub(crate) fn link_to(&self, target: &Path) -> std::io::Result<()> {
        let source = self.path();
        let depth = source.components().count();

        folder::entries(&source, &mut |entry, metadata| {
            let link: PathBuf = target
                .components()
                .chain(entry.components().skip(depth))
                .collect();
            if metadata.is_dir() {
                return fs::create_dir(link);
            }
            if metadata.is_symlink() {
                return symlink(entry.read_link()?, link);
            }

            // Some file systems have no hard links.
            fs::hard_link(entry, &link).or_else(|_| {
                std::io::copy(&mut File::open(entry)?, &mut File::create_new(&link)?).map(drop)
            })
        })
    }

    /// The parent of [`Tree::path`]. The sandbox grants the parent, because the content may be a
    /// symbolic link.
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.folder.join("files")
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn python_files(&self) -> u64 {
        self.python_files.load(Ordering::Relaxed)
    }

    /// Removes the tree's files now. Blocking.
    pub(super) fn remove(mut self) {
        folder::remove(&std::mem::take(&mut self.folder));
    }
}

impl Drop for Tree {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes(), Ordering::Relaxed);

        let folder = std::mem::take(&mut self.folder);
        if folder.exists() {
            std::thread::spawn(move || (0..REMOVAL_ATTEMPTS).any(|_| remove_tree(&folder).is_ok()));
        }
    }
}
