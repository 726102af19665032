//! The files tree (MFS): a mutable directory over immutable blocks. The CID of its root is the only
//! value that is updated in place.
//!
//! Used by the `files` commands and `add --to-files`. Invariants: a change stores and syncs new
//! blocks, then updates the root in one durable transaction, so that a crash leaves the tree before
//! or after the change; changes are serialised, and none waits for the network while others wait
//! for it; reads never wait and see a consistent tree. Start with [`Mfs`].

mod block_buffer;
mod dag_modifier;
mod error;
mod node;
mod ops;
mod path;
mod read;
#[cfg(test)]
mod tests;
mod working_tree;
mod write;

use std::{collections::HashSet, num::NonZeroUsize, sync::Arc};

use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedMutexGuard, oneshot};

use ipfs_kit_base::{Cid, Tasks, dag::ImportParams};
use ipfs_kit_store::blocks::{AddGuard, RemovalGeneration};

pub use error::MfsError;
pub use ops::{CpOptions, DirOptions, NodeStyle};
pub use path::FilesPath;
pub use read::{FilesEntry, FilesStat};
pub use write::WriteMode;
pub use write::WriteOptions;

use super::{Content, ContentError, block_source::empty_dir};
use working_tree::WorkingTree;

/// Maximum unflushed changes, as Kubo's default.
pub(crate) const MAX_UNFLUSHED: u32 = 256;
/// Maximum dry runs of one change. Each fetches the missing blocks, but concurrent changes may make
/// it need others.
const MAX_DRY_RUNS: usize = 16;
/// Number of cached directory sizes, which save a measurement at every removal.
const MAX_CACHED_SIZES: NonZeroUsize = NonZeroUsize::new(1024).expect("it is not zero");

/// The shared state of the tree: its root, the lock for changes, and files being written.
pub(super) struct TreeState {
    change_lock: Arc<tokio::sync::Mutex<()>>,
    roots: Mutex<Option<Roots>>,
    /// Known lower bounds of the entry bytes of directories.
    measured: Mutex<LruCache<Cid, u64>>,
    /// Files being written; a second write of the same file waits.
    writing: Mutex<HashSet<FilesPath>>,
    /// Notified when a path leaves `writing`.
    written: Notify,
    tasks: Tasks,
}

#[derive(Clone, Copy)]
struct Roots {
    /// The root that reads see.
    current: Cid,
    /// The root after a restart; `None` before the first flush.
    durable: Option<Cid>,
    /// Changes between `durable` and `current`.
    unflushed: u32,
}

impl TreeState {
    pub(super) fn new() -> Self {
        TreeState {
            change_lock: Arc::default(),
            roots: Mutex::default(),
            measured: Mutex::new(LruCache::new(MAX_CACHED_SIZES)),
            writing: Mutex::default(),
            written: Notify::new(),
            tasks: Tasks::new(),
        }
    }

    fn set(&self, roots: Roots) {
        *self.roots.lock() = Some(roots);
    }
}

/// The files tree of a node. Cheap to clone; all clones work on the same tree.
#[derive(Clone)]
pub struct Mfs {
    content: Content,
}

/// A change that is not committed yet.
struct Transaction {
    tree: WorkingTree,
    roots: Roots,
    flush: bool,
    /// Whether the change only removes entries, which has to work on a full disk too.
    only_removes: bool,
    /// The change lock; `None` in a dry run, which only fetches blocks.
    lock: Option<OwnedMutexGuard<()>>,
    /// Protects new blocks from garbage collection until the root is updated.
    adding: AddGuard,
}

impl Content {
    /// The files tree.
    pub fn files(&self) -> Mfs {
        Mfs {
            content: self.clone(),
        }
    }
}

impl Mfs {
    /// The current root, including unflushed changes.
    pub fn root(&self) -> Result<Cid, ContentError> {
        Ok(self.roots()?.current)
    }

    fn state(&self) -> &Arc<TreeState> {
        &self.content.files
    }

    fn roots(&self) -> Result<Roots, ContentError> {
        let mut roots = self.state().roots.lock();
        if let Some(roots) = *roots {
            return Ok(roots);
        }

        let durable = self.content.repo.files_root()?;
        let current = durable.unwrap_or(*empty_dir().cid());
        Ok(*roots.insert(Roots {
            current,
            durable,
            unflushed: 0,
        }))
    }

    /// A consistent view of the current tree.
    fn view(&self) -> Result<WorkingTree, ContentError> {
        let root = self.root()?;
        Ok(WorkingTree::new(
            self.content.source(root),
            ImportParams::default(),
            root,
        ))
    }

    /// Commits the change that `edit` makes. If it needs a block that is not stored, a dry run
    /// without the lock fetches its blocks, and the change starts again.
    async fn change<T, F>(
        &self,
        flush: bool,
        edit: impl Fn(Transaction) -> F,
    ) -> Result<T, ContentError>
    where
        F: Future<Output = Result<(Transaction, T), ContentError>>,
    {
        self.change_linking(None, flush, edit).await
    }

    /// Like [`Mfs::change`], for a change that links to existing content. `linked` is its root and
    /// the generation in which it was found; it may be garbage until the commit.
    async fn change_linking<T, F>(
        &self,
        linked: Option<(Cid, RemovalGeneration)>,
        flush: bool,
        edit: impl Fn(Transaction) -> F,
    ) -> Result<T, ContentError>
    where
        F: Future<Output = Result<(Transaction, T), ContentError>>,
    {
        // The dry run's `AddGuard` protects the fetched blocks from garbage collection.
        let mut _dry_run = None;
        let mut missing = Vec::new();
        for _ in 0..MAX_DRY_RUNS {
            let sweep_guard = match linked {
                Some((cid, generation)) => Some(self.content.block_sweeps(&cid, generation).await?),
                None => None,
            };
            match edit(self.begin(flush).await?).await {
                Ok((tx, output)) => return self.commit(tx).await.map(|_| output),
                Err(ContentError::NotFoundOffline { cid }) => missing.push(cid),
                Err(error) => return Err(error),
            }
            drop(sweep_guard);

            _dry_run = Some(edit(self.transaction(flush, None)?).await?);
        }

        // A block that is fetched and still missing has found no space.
        if let [.., earlier, last] = &missing[..]
            && earlier == last
        {
            return Err(ContentError::NotStored { cid: last.clone() });
        }
        Err(MfsError::Changed {
            path: "a parent directory".into(),
        }
        .into())
    }

    /// Waits for the lock and begins a change, which reads stored blocks only.
    async fn begin(&self, flush: bool) -> Result<Transaction, ContentError> {
        let lock = self.state().change_lock.clone().lock_owned().await;
        self.transaction(flush, Some(lock))
    }

    fn transaction(
        &self,
        flush: bool,
        lock: Option<OwnedMutexGuard<()>>,
    ) -> Result<Transaction, ContentError> {
        let roots = self.roots()?;
        if !flush && roots.unflushed >= MAX_UNFLUSHED {
            return Err(MfsError::Unflushed {
                limit: MAX_UNFLUSHED,
            }
            .into());
        }

        let source = self.content.source(roots.current);
        let source = if lock.is_some() {
            source.offline()
        } else {
            source
        };
        let mut tree = WorkingTree::new(source, ImportParams::default(), roots.current);

        let measured = self.state().measured.lock();
        tree.measured
            .extend(measured.iter().map(|(cid, bytes)| (*cid, *bytes)));
        drop(measured);

        Ok(Transaction {
            tree,
            roots,
            flush,
            only_removes: false,
            lock,
            adding: self.content.repo.blocks().adding(),
        })
    }

    /// Stores the blocks of a change and updates the root: in memory, or durably when it is
    /// flushed.
    async fn commit(&self, tx: Transaction) -> Result<Cid, ContentError> {
        let Transaction {
            mut tree,
            roots,
            flush,
            only_removes,
            lock,
            adding,
        } = tx;

        let root = tree.root();
        let measured = std::mem::take(&mut tree.measured);
        let blocks = self.content.repo.blocks();
        let new_blocks = tree.blocks();
        let directories: Vec<Cid> = new_blocks.iter().map(|new| *new.block.cid()).collect();
        if flush {
            // Before they are stored, so that no crash leaves them unlisted.
            self.content.list_directories(&directories).await?;
        }

        // Both ignore the storage limit.
        if only_removes {
            blocks.put_replacements(new_blocks).await?;
        } else {
            blocks.put_needed(new_blocks).await?;
        }

        // A collection may have pruned the rows while they had no blocks.
        let without_syncs = self.content.without_syncs();
        without_syncs.list_directories(&directories).await?;

        let state = self.state().clone();
        {
            let mut known = state.measured.lock();
            for (cid, bytes) in measured {
                known.put(cid, bytes);
            }
        }

        if !flush {
            let unflushed = roots.unflushed + u32::from(root != roots.current);
            state.set(Roots {
                current: root,
                unflushed,
                ..roots
            });
            self.content.protect(root).await?;
            return Ok(root);
        }

        if roots.durable == Some(root) {
            state.set(Roots {
                current: root,
                unflushed: 0,
                ..roots
            });
            self.content.protect(root).await?;
            return Ok(root);
        }

        blocks.sync().await?;
        // In its own task: when the caller drops this future, the root in memory must still follow
        // the durable one.
        let (done, outcome) = oneshot::channel();
        let content = self.content.clone();
        let tasks = state.tasks.clone();
        tasks.spawn_graceful("files root", async move {
            let mut result = content
                .repo
                .set_files_root(root)
                .await
                .map_err(ContentError::from);
            if result.is_ok() {
                state.set(Roots {
                    current: root,
                    durable: Some(root),
                    unflushed: 0,
                });
                result = content.protect(root).await;
            }
            drop((lock, adding));
            let _ = done.send(result);
        });

        outcome.await.map_err(|_| ContentError::Internal {
            what: "the task that updates the files root ended without a result".into(),
        })??;
        Ok(root)
    }

    /// Makes unflushed changes durable, if there are any.
    pub async fn settle(&self) -> Result<(), ContentError> {
        let has_unflushed = self.state().roots.lock().is_some_and(|r| r.unflushed > 0);
        if has_unflushed {
            let tx = self.begin(true).await?;
            self.commit(tx).await?;
        }
        Ok(())
    }

    /// Makes all changes durable; returns the CID at the path.
    pub async fn flush(&self, path: &FilesPath) -> Result<Cid, ContentError> {
        self.change(true, |tx| async move {
            tx.tree.at(path.names()).await.map(|at| (tx, at))
        })
        .await
    }
}
