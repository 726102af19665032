//! Content API of a node: add, cat, get, ls, pin, and single blocks.
//!
//! Used by the CLI, the HTTP APIs and cluster tasks. Invariants: an operation returns only after
//! its blocks are synced; reads write to no path outside the output folder; offline, a missing
//! block is an error; read-ahead windows bound memory, whatever the size of a file. Start with
//! [`Content`].

mod add;
mod add_path;
mod announce;
mod archived;
mod block_reader;
mod block_source;
mod blocks;
mod buckets;
mod car;
#[cfg(test)]
mod car_tests;
mod cid_set;
mod classes;
mod complete;
mod copier;
mod dag_walk;
mod dagnode;
mod directory;
mod entries;
mod entry_sorter;
mod error;
mod estimate;
mod extract;
#[cfg(test)]
mod extract_tests;
mod fs_walk;
#[cfg(any(fuzzing, test))]
pub(crate) mod fuzz;
mod gc;
mod holds;
#[cfg(test)]
mod hostile_tests;
mod ignore_rules;
mod lineage;
mod links;
pub mod local;
mod ls;
mod many_files;
pub mod mfs;
mod open;
mod options;
mod outline;
mod parts;
mod pin_verify;
mod pins;
#[cfg(test)]
mod pins_tests;
mod prefetch;
mod read;
pub mod reading;
mod refs;
pub mod repo_transfer;
mod size;
mod stat;
mod supplied;
pub mod tar;
#[cfg(test)]
mod tests;
mod throttle;
mod tree;
mod unsynced;
mod verify;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use ipfs_kit_base::{Cid, MAX_BLOCK_BYTES, MAX_MADE_BLOCK_BYTES};
use ipfs_kit_net::Audience;
use ipfs_kit_store::Repo;

pub use crate::exchange::ExchangeError;
pub use blocks::BlockFormat;
pub use car::{CarImport, ExportOptions, ImportStats};
pub use dagnode::{DagStat, DagStats, Resolved};
pub use error::ContentError;
pub use extract::extract;
pub use fs_walk::{LeftOut, WalkEvent, WalkOptions, Walker, root_of};
pub use ignore_rules::{IGNORE_FILE, IgnoreRules};
pub use ls::{LsEntry, LsOptions};
pub use open::ContentFile;
pub(crate) use options::MAX_BAD_BLOCKS;
pub use options::{
    AddEvent, AddEventFilter, AddOptions, Added, EntryKind, PinCheck, PinEntry, PinFilter, PinType,
    Stat, TreeEvent, Written,
};
pub use pins::PinProgress;
pub use refs::{Reference, RefsOptions};
pub use stat::NodeStat;
pub use tar::TarMetadata;
pub use tree::TreeAdder;
pub use verify::{Repair, VerifyEvent};
pub use {
    add::CONCURRENT_PINS,
    archived::{Incomplete, Lack, by_hash},
    block_reader::BlockReader,
    block_source::{Sender, channel_stream, stream_closed},
    cid_set::CidSet,
    copier::{Copier, CopyFailure},
    entries::{Selection, TreeEntry},
    estimate::Counted,
    extract::{ExtractOptions, FileObserver, extract_tar_with, set_attributes, timestamps},
    gc::{ClassBytes, ClusterNeeds, DueRoots, HoldsVersion, PinnedBlocks, Reclaimed, Unknown},
    links::{LinkWalk, Repeats},
    many_files::TreePage,
    prefetch::PrefetchBudget,
    throttle::Throttle,
    tree::MAX_DEPTH,
    unsynced::{Unsynced, folder_of, sync, sync_folder_of},
};

use crate::{
    exchange::{Exchange, strays::Strays},
    routing::Routing,
};

/// Default timeout for fetching one block.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Content of this node. Cheap to clone; all clones work on the same repo.
#[derive(Clone)]
pub struct Content {
    repo: Repo,
    exchange: Option<Exchange>,
    /// Those of the exchange. Offline content keeps them, as its sweeps make strays.
    strays: Option<Arc<Strays>>,
    routing: Option<Routing>,
    /// The peers that are told of added content.
    audience: Audience,
    timeout: Duration,
    /// Maximum size of blocks that callers supply whole.
    max_supplied_bytes: usize,
    /// Request ID that its exchange sessions are listed under.
    request: Option<Arc<str>>,
    /// Limits the rate at which blocks are fetched.
    throttle: Option<Arc<Throttle>>,
    /// Whether to sync blocks that get neither a pin nor a hold.
    syncs: bool,
    /// Whether added and fetched blocks are spare, and not the user's.
    is_for_cluster: bool,
    /// Whether reads on a member store no blocks.
    passes_through: bool,
    complete: Arc<complete::CompleteRoots>,
    lineage: Arc<lineage::Lineage>,
    files: Arc<mfs::TreeState>,
    collection_lock: gc::CollectionLock,
    sweep_lock: gc::SweepLock,
    cluster_needs: gc::SharedNeeds,
}

impl Content {
    /// Content over a repo. Without an exchange it works offline, without routing nothing is
    /// announced.
    #[doc(hidden)]
    pub fn new(repo: Repo, exchange: Option<Exchange>, routing: Option<Routing>) -> Self {
        let strays = exchange.as_ref().map(|exchange| exchange.strays().clone());
        if let Some(strays) = &strays {
            strays.list_in(repo.pins());
        }

        Content {
            repo,
            exchange,
            strays,
            routing,
            audience: Audience::Everyone,
            timeout: DEFAULT_TIMEOUT,
            max_supplied_bytes: MAX_MADE_BLOCK_BYTES,
            request: None,
            throttle: None,
            syncs: true,
            is_for_cluster: false,
            passes_through: false,
            complete: Arc::default(),
            lineage: Arc::default(),
            files: Arc::new(mfs::TreeState::new()),
            collection_lock: gc::CollectionLock::default(),
            sweep_lock: gc::SweepLock::default(),
            cluster_needs: gc::SharedNeeds::default(),
        }
    }

    /// The same content, which fetches blocks from others within this limit.
    #[doc(hidden)]
    pub fn with_throttle(&self, throttle: Arc<Throttle>) -> Self {
        Content {
            throttle: Some(throttle),
            ..self.clone()
        }
    }

    /// The same content, whose fetches, and adds without a pin or a hold, leave the sync to the
    /// caller.
    #[doc(hidden)]
    pub fn without_syncs(&self) -> Self {
        Content {
            syncs: false,
            ..self.clone()
        }
    }

    /// The same content with another timeout for fetching one block.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Content {
            timeout,
            ..self.clone()
        }
    }

    /// The same content, which fetches from peers outside the cluster even on a private node.
    #[doc(hidden)]
    pub fn with_outside(&self) -> Self {
        Content {
            exchange: self.exchange.as_ref().map(Exchange::with_outside),
            ..self.clone()
        }
    }

    /// The same content without network access.
    pub fn offline(&self) -> Self {
        Content {
            exchange: None,
            routing: None,
            ..self.clone()
        }
    }

    /// The same content, accepting blocks of up to [`MAX_BLOCK_BYTES`] that callers supply whole
    /// ([`Content::block_put`], [`Content::dag_put`], [`Content::import`]), which other peers may
    /// refuse.
    pub fn with_big_blocks(&self) -> Self {
        Content {
            max_supplied_bytes: MAX_BLOCK_BYTES,
            ..self.clone()
        }
    }

    /// The same content, whose pending blocks are listed under this request ID
    /// ([`crate::exchange::Exchange::waits`]).
    pub fn for_request(&self, request: &str) -> Self {
        Content {
            request: Some(request.into()),
            ..self.clone()
        }
    }

    /// Errors on a block above the size that other peers accept, unless big blocks are allowed.
    fn check_supplied_size(&self, bytes: usize) -> Result<(), ContentError> {
        if bytes <= self.max_supplied_bytes || bytes > MAX_BLOCK_BYTES {
            return Ok(());
        }
        Err(ContentError::BigBlock { bytes })
    }

    /// The underlying repo.
    pub fn repo(&self) -> &Repo {
        &self.repo
    }

    /// The block source for one operation on the DAG below `root`.
    fn source(&self, root: Cid) -> block_source::BlockSource {
        block_source::BlockSource::new(
            self.repo.blocks().clone(),
            self.exchange.clone(),
            root,
            self.timeout,
            self.request.clone(),
        )
        .with_throttle(self.throttle.clone())
        .on_member(block_source::MemberState::new(self))
        .with_listing(block_source::Listing::new(
            self.repo.pins(),
            self.is_for_cluster,
        ))
    }

    /// Adds a file, a symbolic link or, when `recursive`, a folder of the local file system. Syncs
    /// and pins once at the end; on failure nothing is pinned. Symbolic links are kept as links.
    /// The same tree gives the same CID.
    pub async fn add_path(
        &self,
        path: &Path,
        recursive: bool,
        options: AddOptions,
    ) -> Result<Added, ContentError> {
        add_path::add_path(self, path, recursive, options).await
    }

    /// Starts adding a tree whose items the caller supplies one by one, in any order.
    pub fn add_tree(&self, options: AddOptions) -> Result<TreeAdder, ContentError> {
        TreeAdder::new(self, options)
    }

    /// Writes the node at `path`: a file to `out` (into it under the CID's name, when `out` is a
    /// folder), a directory as `out`. Existing files are replaced; nothing is written through a
    /// symbolic link or outside `out`. Recorded modes and times are restored. The files are on the
    /// disk when this returns.
    pub async fn get_to(
        &self,
        path: &ipfs_kit_base::dag::DagPath,
        out: &Path,
    ) -> Result<Written, ContentError> {
        let root = self.resolve(path).await?;
        let name = path
            .segments
            .last()
            .cloned()
            .unwrap_or_else(|| root.to_string());
        let options = ExtractOptions {
            is_durable: true,
            ..ExtractOptions::default()
        };
        let events = self.walk_below(path.root, root);
        extract::extract_with(events, out, PathBuf::from(name), options).await
    }
}
