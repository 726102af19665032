//! Export and import of whole repos: an export is a folder with the backup of one node; imports read
//! such a folder, the folder of a Kubo repo, or the API of a running Kubo.
//!
//! Used by `repo export` and `repo import`. Invariants: a root (a pin or the files tree) is
//! recorded only after its blocks are durable; every imported block is hashed; the source repo is
//! never written; existing data is not replaced; an interrupted import continues when run again, as
//! it skips stored blocks. Memory grows by 16 bytes per visited block. Start with
//! [`Content::import_repo`] and [`Content::export_repo`](crate::content::Content::export_repo).

mod error;
mod export;
mod export_folder;
mod export_writer;
mod exported_keys;
mod filestore;
mod flatfs;
#[cfg(any(fuzzing, test))]
pub(crate) mod fuzz;
mod import;
mod kubo;
mod leveldb;
mod leveldb_checksums;
mod packed_export;
mod pin_spool;
#[cfg(test)]
mod tests;
mod upgrade;

use std::{
    fs::File,
    io,
    os::unix::fs::OpenOptionsExt,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use futures::{
    FutureExt,
    future::BoxFuture,
    stream::{BoxStream, StreamExt},
};
use rustix::fs::OFlags;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::Cid;
use ipfs_kit_store::Pin;

pub use error::TransferError;
pub use export::{ExportPiece, Exported};
pub use export_folder::{ExportFolder, Manifest, StateBytes};
pub use export_writer::ExportWriter;
pub use exported_keys::ExportedKeys;
pub use kubo::{KuboFolder, KuboKeys, NamedKey};
pub use packed_export::{Losses, PackedExport};
pub use pin_spool::PinRow;

use super::{Content, ContentError, block_source::channel_stream, mfs::FilesPath};

/// Opens a regular file of the source repo. Other types are an error, as a pipe would block
/// forever.
fn open(path: &Path) -> io::Result<File> {
    let file = File::options()
        .read(true)
        .custom_flags(OFlags::NONBLOCK.bits() as i32)
        .open(path)?;
    if file.metadata()?.is_file() {
        Ok(file)
    } else {
        Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "not a regular file",
        ))
    }
}

/// A block of the source repo.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SourceBlock {
    /// The block's bytes, not yet verified.
    Bytes(Bytes),
    /// The source does not have the block.
    Missing,
    /// The source has the block, but it cannot be used for this reason.
    Bad(String),
}

/// The source repo of an import. An error ends the import; a problem with one block is
/// [`SourceBlock::Bad`].
pub trait ImportSource: Send + Sync {
    /// The source's name in messages.
    fn name(&self) -> String;

    /// The source's recursive and direct pins.
    fn pins(&self) -> BoxStream<'_, Result<Pin, ContentError>>;

    /// The root of the source's files tree.
    fn files_root(&self) -> BoxFuture<'_, Result<Option<Cid>, ContentError>>;

    /// Reads one block.
    fn block(&self, cid: Cid) -> BoxFuture<'_, Result<SourceBlock, ContentError>>;

    /// Stores all blocks of a source that is read sequentially, such as an archive; returns the
    /// damaged ones.
    fn pour<'a>(
        &'a self,
        content: &'a Content,
        counts: &'a ImportCounters,
    ) -> BoxFuture<'a, Result<Vec<Skipped>, ContentError>> {
        let _ = (content, counts);
        async { Ok(Vec::new()) }.boxed()
    }

    /// Items that this source does not import, with the reason.
    fn left(&self) -> BoxFuture<'_, Result<Vec<Skipped>, ContentError>> {
        async { Ok(Vec::new()) }.boxed()
    }
}

/// The handling of the source's files tree.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum FilesImport {
    /// Make it the local files tree, which must be empty or equal.
    #[default]
    AsRoot,
    /// Copy it to a directory of the local files tree.
    Into(FilesPath),
    /// Skip it.
    No,
}

/// An item that was not imported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Skipped {
    /// The type of the item: `pin`, `files`, `key`, `block`, `state`, or `archive` for damage that
    /// has no CID.
    pub what: String,
    /// The item's CID or name.
    pub name: String,
    /// Why the item was skipped, and what to do.
    pub reason: String,
}

impl Skipped {
    /// The value of `what` for a key.
    pub const KEY: &str = "key";

    pub fn is_key(&self) -> bool {
        self.what == Self::KEY
    }
}

/// Skipped items for keys that the import does not include.
fn skipped_keys(names: Vec<String>) -> Vec<Skipped> {
    let skipped = |name| Skipped {
        what: Skipped::KEY.into(),
        name,
        reason: "pass `--with-keys` to import it".into(),
    };
    names.into_iter().map(skipped).collect()
}

/// Progress of an import, and its final totals.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ImportProgress {
    /// Pins of the source repo.
    pub pins: u64,
    /// Pins added by this import.
    pub pins_brought: u64,
    /// Pins that existed before.
    pub pins_here: u64,
    /// Blocks stored by this import.
    pub blocks: u64,
    /// Total size of the stored blocks.
    pub bytes: u64,
    /// Links to blocks that were already stored.
    pub blocks_here: u64,
    /// The root of the imported files tree, if any.
    pub files_root: Option<String>,
    /// Blocks of that tree that the source does not have.
    pub files_missing: u64,
    /// Items that were not imported.
    pub left_behind: u64,
}

/// An event of an import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ImportEvent {
    /// Progress, about once a second.
    Progress(ImportProgress),
    /// An item was not imported.
    LeftBehind(Skipped),
    /// The import has finished.
    Done(ImportProgress),
}

/// Live counters of an import. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct ImportCounters(Arc<CounterValues>);

#[derive(Debug, Default)]
struct CounterValues {
    pins: AtomicU64,
    pins_brought: AtomicU64,
    pins_here: AtomicU64,
    blocks: AtomicU64,
    bytes: AtomicU64,
    blocks_here: AtomicU64,
    files_missing: AtomicU64,
    left_behind: AtomicU64,
}

impl ImportCounters {
    fn count_block(&self, bytes: u64) {
        self.0.blocks.fetch_add(1, Ordering::Relaxed);
        self.0.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn snapshot(&self, files_root: Option<&Cid>) -> ImportProgress {
        let get = |n: &AtomicU64| n.load(Ordering::Relaxed);
        ImportProgress {
            pins: get(&self.0.pins),
            pins_brought: get(&self.0.pins_brought),
            pins_here: get(&self.0.pins_here),
            blocks: get(&self.0.blocks),
            bytes: get(&self.0.bytes),
            blocks_here: get(&self.0.blocks_here),
            files_root: files_root.map(Cid::to_string),
            files_missing: get(&self.0.files_missing),
            left_behind: get(&self.0.left_behind),
        }
    }
}

impl Content {
    /// Imports the pins and the files tree of a source repo with all their blocks. Pins are
    /// recorded in batches, after their blocks are durable. Incomplete DAGs are skipped and
    /// reported.
    pub fn import_repo(
        &self,
        origin: Arc<dyn ImportSource>,
        files: FilesImport,
    ) -> BoxStream<'static, Result<ImportEvent, ContentError>> {
        let content = self.clone();
        channel_stream(64, move |sender| {
            import::run(content, origin, files, sender)
        })
        .boxed()
    }
}
