//! [`ExportFolder`]: an export as the source of an import. It takes all that is intact, and reports
//! the rest.

use std::{
    collections::HashSet,
    io::{self, Read},
    mem,
    path::{Path, PathBuf},
    sync::atomic::Ordering,
};

use bytes::Bytes;
use futures::{
    FutureExt, StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use ipfs_kit_backup::{
    CLUSTER_MARK, Destination, EXPORT_MANIFEST, SecretKey, Storage, copies_of, pack::PACKS,
};
use ipfs_kit_base::{Cid, LinkedBlock, cid, dag::car::Section};
use ipfs_kit_store::{Pin, PinKind};

use super::{
    ExportedKeys, ImportCounters, ImportSource, PackedExport, Skipped, SourceBlock, TransferError,
    pin_spool::PinReader, skipped_keys, upgrade::PlainExport,
};
use crate::content::{
    Content, ContentError,
    car::{CONCURRENT_BATCHES, verify_section},
};

/// The most damaged lines and blocks that are listed; more blocks are only counted.
const MAX_LISTED: usize = 1000;

/// The origin and the totals of an export.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// Peer ID of the exported repo.
    pub peer_id: String,
    /// When the export was finished, in milliseconds since 1970.
    pub made_unix_ms: u64,
    /// The root of the files tree; `None` when it was empty.
    pub files_root: Option<String>,
    /// The number of pins.
    pub pins: u64,
    /// The number of blocks.
    pub blocks: u64,
    /// Total size of the blocks.
    pub bytes: u64,
    /// The first thousand damaged blocks, which are not in the export.
    pub left_out: Vec<String>,
}

/// What the layers above have exported.
pub type StateBytes = BoxStream<'static, io::Result<Bytes>>;
pub(super) type PinList = PinReader<Box<dyn Read + Send>>;

/// The parts of an export. After [`TransferError::Damaged`], a stream goes on with what is intact.
pub(super) trait ExportFormat: Send + Sync {
    fn manifest(&self) -> &Manifest;
    fn pin_lists(&self) -> BoxStream<'_, Result<PinList, ContentError>>;
    /// Batches of blocks, which are not hashed yet.
    fn blocks(&self) -> BoxStream<'_, Result<Vec<Section>, ContentError>>;
    fn state(&self) -> Option<StateBytes>;
    fn is_public_without_state(&self) -> bool;
    fn keys(&self) -> BoxFuture<'_, Result<ExportedKeys, ContentError>>;
}

/// An export folder as the source of an import.
pub struct ExportFolder {
    dir: PathBuf,
    format: Box<dyn ExportFormat>,
    keys_taken: bool,
    /// The roots and names of recursive pins that are not imported.
    ignored_pins: HashSet<(Cid, Option<String>)>,
    /// The damage in the lists of pins.
    bad_pins: Mutex<Vec<Skipped>>,
}

impl ExportFolder {
    /// Opens the export in `dir`. An encrypted one needs the file with its key.
    pub async fn open(dir: &Path, key_file: Option<&Path>) -> Result<ExportFolder, ContentError> {
        if dir.is_file() {
            return Err(no_export(dir).into());
        }

        let key = key_file.map(SecretKey::read).transpose();
        let key = key.map_err(TransferError::from)?;
        let name = dir.display().to_string();
        let destination = Destination::new(Storage::Folder(dir.into()), key, name);
        let format: Box<dyn ExportFormat> = match PackedExport::open(destination).await? {
            Some(export) => Box::new(export),
            None => Box::new(PlainExport::open(dir)?.ok_or_else(|| no_export(dir))?),
        };

        Ok(ExportFolder {
            dir: dir.into(),
            format,
            keys_taken: false,
            ignored_pins: HashSet::new(),
            bad_pins: Mutex::default(),
        })
    }

    /// Set when the caller imports the keys, so that they are not reported as skipped.
    pub fn keys_taken(self, keys_taken: bool) -> ExportFolder {
        ExportFolder { keys_taken, ..self }
    }

    /// The same export without these recursive pins, by root and name.
    pub fn without_pins(self, ignored_pins: HashSet<(Cid, Option<String>)>) -> ExportFolder {
        ExportFolder {
            ignored_pins,
            ..self
        }
    }

    /// `None` if the export has only blocks, pins, the files tree and keys.
    pub fn state(&self) -> Option<StateBytes> {
        self.format.state()
    }

    /// Whether the content is public if no state tells the mode of its node.
    pub fn is_public_without_state(&self) -> bool {
        self.format.is_public_without_state()
    }

    pub async fn keys(&self) -> Result<ExportedKeys, ContentError> {
        self.format.keys().await
    }

    fn ignores(&self, pin: &Pin) -> bool {
        pin.kind == PinKind::Recursive && self.ignored_pins.contains(&(pin.cid, pin.name.clone()))
    }

    fn note_bad_pins(&self, damage: Skipped) {
        let mut bad = self.bad_pins.lock();
        if bad.len() < MAX_LISTED {
            bad.push(damage);
        }
    }

    /// Stores the valid blocks; returns all damage.
    async fn store_blocks(
        &self,
        content: &Content,
        counts: &ImportCounters,
    ) -> Result<Vec<Skipped>, ContentError> {
        let storing = |sections| store_batch(content, counts, sections).boxed();
        let batches = self.format.blocks().map_ok(storing);
        let mut batches = batches.try_buffered(CONCURRENT_BATCHES).boxed();

        let mut skipped = mem::take(&mut *self.bad_pins.lock());
        let mut unlisted = 0;
        let mut count = 0;
        let mut is_loss_reported = false;
        while let Some(batch) = batches.next().await {
            match batch {
                Ok((blocks, bad)) => {
                    count += blocks;
                    let room = MAX_LISTED.saturating_sub(skipped.len());
                    unlisted += bad.len().saturating_sub(room);
                    skipped.extend(bad.into_iter().take(room));
                }
                Err(error) => {
                    is_loss_reported = true;
                    skipped.push(as_damage(error)?);
                }
            }
        }

        if unlisted > 0 {
            skipped.push(damage("blocks", format!("{unlisted} more are damaged")));
        }
        let expected = self.format.manifest().blocks;
        if !is_loss_reported && count != expected {
            skipped.push(wrong_count("blocks", count, expected));
        }
        skipped.extend(self.left_out(content));

        content.repo().blocks().sync().await?;
        Ok(skipped)
    }

    /// The blocks that the exported repo had lost, and this one lacks too.
    fn left_out(&self, content: &Content) -> impl Iterator<Item = Skipped> {
        let blocks = content.repo().blocks();
        let is_lacking =
            |cid: &&String| cid::parse(cid).is_ok_and(|it| blocks.claim(&it).is_none());
        let lacking = self.format.manifest().left_out.iter().filter(is_lacking);
        lacking.map(|cid| Skipped {
            what: "block".into(),
            name: cid.clone(),
            reason: "it was damaged or lost when the repo was exported".into(),
        })
    }
}

impl ImportSource for ExportFolder {
    fn name(&self) -> String {
        self.dir.display().to_string()
    }

    fn pins<'a>(&'a self) -> BoxStream<'a, Result<Pin, ContentError>> {
        let lines = self.format.pin_lists().flat_map(|list| match list {
            Ok(mut list) => {
                stream::iter(std::iter::from_fn(move || list.next().transpose())).boxed()
            }
            Err(error) => stream::iter([Err(error)]).boxed(),
        });

        let next = move |(mut lines, mut count): (BoxStream<'a, _>, u64)| async move {
            while let Some(line) = lines.next().await {
                count += 1;
                match line {
                    Ok(pin) if self.ignores(&pin) => {}
                    Ok(pin) => return Ok(Some((pin, (lines, count)))),
                    Err(error) => self.note_bad_pins(as_damage(error)?),
                }
            }

            let expected = self.format.manifest().pins;
            if count != expected && self.bad_pins.lock().is_empty() {
                self.note_bad_pins(wrong_count("pins", count, expected));
            }
            Ok(None)
        };
        stream::try_unfold((lines.boxed(), 0), next).boxed()
    }

    fn files_root(&self) -> BoxFuture<'_, Result<Option<Cid>, ContentError>> {
        let root = self.format.manifest().files_root.as_deref().map(cid::parse);
        let root = root.transpose().map_err(|error| TransferError::Damaged {
            what: self.name(),
            reason: format!("the root of the files tree: {error}"),
        });
        async { Ok(root?) }.boxed()
    }

    /// `pour` has stored all blocks.
    fn block(&self, _: Cid) -> BoxFuture<'_, Result<SourceBlock, ContentError>> {
        async { Ok(SourceBlock::Missing) }.boxed()
    }

    fn left(&self) -> BoxFuture<'_, Result<Vec<Skipped>, ContentError>> {
        async {
            if self.keys_taken {
                return Ok(Vec::new());
            }
            match self.keys().await {
                Ok(keys) => Ok(skipped_keys(keys.named.into_keys().collect())),
                Err(error) => Ok(vec![as_damage(error)?]),
            }
        }
        .boxed()
    }

    fn pour<'a>(
        &'a self,
        content: &'a Content,
        counts: &'a ImportCounters,
    ) -> BoxFuture<'a, Result<Vec<Skipped>, ContentError>> {
        self.store_blocks(content, counts).boxed()
    }
}

/// Stores the valid blocks of a batch. Returns the number of all, and the others.
async fn store_batch(
    content: &Content,
    counts: &ImportCounters,
    sections: Vec<Section>,
) -> Result<(u64, Vec<Skipped>), ContentError> {
    let blocks = content.repo().blocks();
    let count = sections.len() as u64;

    // Blocks that were stored before an interruption are not hashed again.
    let mut new = Vec::new();
    for section in sections {
        if blocks.is_in_doubt(&section.cid).await? || blocks.claim(&section.cid).is_none() {
            new.push(section);
        }
    }
    let existing = count - new.len() as u64;

    let verifying = ipfs_kit_base::spawn_blocking(move || verify_all(new));
    let (valid, bad) = verifying.await.map_err(ContentError::joined)?;
    let imported = valid.len() as u64;
    let bytes = valid.iter().map(|new| new.block.data().len() as u64).sum();
    blocks.put(valid).await?;

    counts.0.blocks_here.fetch_add(existing, Ordering::Relaxed);
    counts.0.blocks.fetch_add(imported, Ordering::Relaxed);
    counts.0.bytes.fetch_add(bytes, Ordering::Relaxed);
    Ok((count, bad))
}

/// Returns the valid blocks with their links, and the others.
fn verify_all(sections: Vec<Section>) -> (Vec<LinkedBlock>, Vec<Skipped>) {
    let mut valid = Vec::with_capacity(sections.len());
    let mut bad = Vec::new();
    for section in sections {
        let cid = section.cid;
        match verify_section(section) {
            Ok(block) => valid.push(block),
            Err(error) => bad.push(Skipped {
                what: "block".into(),
                name: cid.to_string(),
                reason: error.to_string(),
            }),
        }
    }
    (valid, bad)
}

/// Other errors than damage end the import.
fn as_damage(error: ContentError) -> Result<Skipped, ContentError> {
    match error {
        ContentError::Move(TransferError::Damaged { what, reason }) => Ok(damage(&what, reason)),
        error => Err(error),
    }
}

fn damage(part: &str, reason: String) -> Skipped {
    Skipped {
        what: "archive".into(),
        name: part.into(),
        reason,
    }
}

fn wrong_count(part: &str, found: u64, expected: u64) -> Skipped {
    damage(
        part,
        format!("the export has {found}, but its manifest says {expected}"),
    )
}

fn no_export(dir: &Path) -> TransferError {
    let has = |name: &str| dir.join(name).exists();
    let reason = if has("datastore_spec") {
        "it is a Kubo repo; import it with `--from-kubo`".into()
    } else if copies_of(CLUSTER_MARK).iter().any(|copy| has(copy)) {
        "it has a cluster's backups; see `ipfs-kit cluster restore --with-content`".into()
    } else if has(PACKS) {
        format!("the export was interrupted, or has lost {EXPORT_MANIFEST}.a and .b")
    } else {
        format!("it has no {EXPORT_MANIFEST}.a; expected a folder created by `repo export`")
    };
    TransferError::NotOne {
        dir: dir.into(),
        reason,
    }
}
