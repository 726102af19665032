//! [`PackedExport`] reads and checks an export, which is the backup of one node: its blocks are in
//! packs, and documents have the rest. `docs/reference/repo-export.md` has the format.

use std::{
    collections::HashSet,
    io, mem,
    sync::atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use futures::{
    FutureExt, StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use ipfs_kit_backup::{
    Copies, Destination, EXPORT_MANIFEST, copies_of,
    index::{Depth, Fault, FaultKind, Index, Load},
    pack::{self, Key, PackIndex, pack_name},
};
use ipfs_kit_base::{Kind, cid, dag::car::Section, units::plural};
use ipfs_kit_store::{Pin, PinKind};

use super::{
    ExportedKeys, Manifest, StateBytes, TransferError,
    export_folder::{ExportFormat, PinList},
    pin_spool::PinReader,
};
use crate::content::{
    ContentError,
    car::{BATCH_BLOCKS, BATCH_BYTES},
};

pub(super) const FORMAT: u32 = 2;
pub(super) const PINS: &str = "pins";
pub(super) const STATE: &str = "state";
pub(super) const KEYS: &str = "keys";
/// One pack is read while another is imported.
const CONCURRENT_PACKS: usize = 2;

/// The document [`EXPORT_MANIFEST`].
#[derive(Serialize, Deserialize)]
pub(super) struct Contents {
    pub format: u32,
    pub manifest: Manifest,
    /// The number of blocks that the repo should have had, and could not export.
    pub lacking_blocks: u64,
    /// Why the state lacks parts.
    pub failed_parts: Vec<String>,
    pub packs: Vec<String>,
    pub pin_pieces: u32,
    pub state_pieces: u32,
    pub has_keys: bool,
}

/// The key of [`Contents`] that every format has.
#[derive(Deserialize)]
struct Version {
    format: u32,
}

pub struct PackedExport {
    destination: Destination,
    contents: Contents,
}

/// The result of [`PackedExport::check`].
#[derive(Default)]
pub struct Losses {
    /// The objects that are missing or damaged.
    pub damaged: Vec<String>,
    /// What an import would lack.
    pub incomplete: Vec<String>,
}

pub(super) fn piece_name(part: &str, number: u32) -> String {
    format!("{part}-{number}")
}

impl PackedExport {
    /// `None` if the destination is no export.
    pub async fn open(destination: Destination) -> Result<Option<PackedExport>, TransferError> {
        let Some(Version { format }) = destination.get_either(EXPORT_MANIFEST).await? else {
            let unreadable = destination.existing(&copies_of(EXPORT_MANIFEST)).await?;
            if unreadable.is_empty() {
                return Ok(None);
            }
            let refusal = destination.refusal_of_key(&unreadable);
            return Err(refusal.map_or_else(|| lost(EXPORT_MANIFEST), TransferError::from));
        };
        if format != FORMAT {
            let refusal = destination.refusal(Kind::Conflict, "needs a newer ipfs-kit");
            return Err(refusal.into());
        }

        let contents: Contents = require(&destination, EXPORT_MANIFEST).await?;
        if !contents.packs.iter().all(|id| pack::is_id(id)) {
            return Err(damage(EXPORT_MANIFEST, "it names an invalid pack"));
        }
        Ok(Some(PackedExport {
            destination,
            contents,
        }))
    }

    /// Reads every object, and changes none. `on_pack` gets each pack that is done.
    pub async fn check(
        &self,
        on_pack: &(dyn Fn(&PackIndex) + Sync),
    ) -> Result<Losses, ContentError> {
        let intact_blocks = AtomicU64::new(0);
        let count = |pack: &PackIndex| {
            intact_blocks.fetch_add(pack.entries.len() as u64, Ordering::Relaxed);
            on_pack(pack);
        };
        let load = Load {
            destination: &self.destination,
            depth: Depth::Data,
            may_write: false,
            on_pack: &count,
        };
        let (mut index, mut faults) = load.run().await.map_err(TransferError::from)?;
        faults.extend(self.packs_without_trace(&index, &faults));

        let mut losses = Losses::default();
        losses.damaged.extend(faults.iter().map(Fault::describe));
        losses
            .incomplete
            .extend_from_slice(&self.contents.failed_parts);
        self.check_documents(&mut losses).await?;

        // An index knows a block by one codec, and a repo by any. So it is asked only after a loss.
        let has_lost_blocks = intact_blocks.into_inner() < self.contents.manifest.blocks;
        if has_lost_blocks || self.contents.lacking_blocks > 0 {
            let roots = self.incomplete_roots(&mut index).await?;
            let others = roots.is_empty().then(|| "blocks that no pin needs".into());
            losses.incomplete.extend(roots.into_iter().chain(others));
        }
        Ok(losses)
    }

    /// The packs that are gone together with their indexes.
    fn packs_without_trace(&self, index: &Index, faults: &[Fault]) -> Vec<Fault> {
        let found = index.packs.iter().map(|pack| &pack.id);
        let known: HashSet<_> = found.chain(faults.iter().map(|fault| &fault.id)).collect();

        let gone = self.contents.packs.iter().filter(|id| !known.contains(id));
        let fault = |id: &String| Fault {
            id: id.clone(),
            kind: FaultKind::Missing,
        };
        gone.map(fault).collect()
    }

    async fn check_documents(&self, losses: &mut Losses) -> Result<(), TransferError> {
        let contents = &self.contents;
        let pins = (0..contents.pin_pieces).map(|number| piece_name(PINS, number));
        let state = (0..contents.state_pieces).map(|number| piece_name(STATE, number));
        let keys = contents.has_keys.then(|| KEYS.into());

        for name in pins
            .chain(state)
            .chain(keys)
            .chain([EXPORT_MANIFEST.into()])
        {
            match self.destination.check_copies(&name, false).await? {
                Copies::Intact => {}
                Copies::Lacks(copy) => losses.damaged.push(format!("{copy} is missing or damaged")),
                Copies::Lost => {
                    let loss = format!("{name}, of which both copies are lost");
                    losses.incomplete.push(loss);
                }
            }
        }
        Ok(())
    }

    /// Describes the pins and the files tree that lack blocks.
    async fn incomplete_roots(&self, index: &mut Index) -> Result<Vec<String>, ContentError> {
        let mut roots = Vec::new();
        let mut lists = self.pin_lists();
        while let Some(list) = lists.next().await {
            // `check_documents` reports a lost piece.
            let Ok(mut list) = list else {
                continue;
            };
            while let Some(pin) = list.next()? {
                if !has_all_of(&pin, index) {
                    let name = pin.name.map(|name| format!(" ({name})"));
                    roots.push(format!("pin {}{}", pin.cid, name.unwrap_or_default()));
                }
            }
        }

        let files = self.contents.manifest.files_root.as_deref();
        if files.is_some_and(|root| !cid::parse(root).is_ok_and(|it| index.size_of(&it).is_some()))
        {
            roots.push("the files tree".into());
        }
        Ok(roots)
    }

    /// The batches of a pack's readable blocks, and then its damage.
    async fn read_pack(&self, id: &str) -> Vec<Result<Vec<Section>, ContentError>> {
        let failure = |reason: &str| Err(damage(&pack_name(id), reason).into());
        match pack::read_sections(&self.destination, id).await {
            Ok(Some((sections, has_lost_some))) => {
                let loss = has_lost_some.then(|| {
                    let count = plural(sections.len(), "block");
                    failure(&format!("it is damaged, and only {count} could be read"))
                });
                let batches = in_batches(sections).into_iter();
                batches.map(Ok).chain(loss).collect()
            }
            Ok(None) => vec![failure("it is missing")],
            Err(error) => vec![failure(&error.to_string())],
        }
    }
}

impl ExportFormat for PackedExport {
    fn manifest(&self) -> &Manifest {
        &self.contents.manifest
    }

    fn pin_lists(&self) -> BoxStream<'_, Result<PinList, ContentError>> {
        let read = move |number| async move {
            let name = piece_name(PINS, number);
            let lines: Bytes = require(&self.destination, &name).await?;
            let lines: Box<dyn io::Read + Send> = Box::new(io::Cursor::new(lines));
            Ok(PinReader::new(lines, name))
        };
        stream::iter(0..self.contents.pin_pieces).then(read).boxed()
    }

    fn blocks(&self) -> BoxStream<'_, Result<Vec<Section>, ContentError>> {
        let reads = self.contents.packs.iter().map(|id| self.read_pack(id));
        let packs = stream::iter(Vec::from_iter(reads)).buffered(CONCURRENT_PACKS);
        packs.flat_map(stream::iter).boxed()
    }

    fn state(&self) -> Option<StateBytes> {
        let pieces = self.contents.state_pieces;
        (pieces > 0).then(|| read_state(self.destination.clone(), pieces))
    }

    fn is_public_without_state(&self) -> bool {
        false
    }

    fn keys(&self) -> BoxFuture<'_, Result<ExportedKeys, ContentError>> {
        async {
            if !self.contents.has_keys {
                return Ok(ExportedKeys::default());
            }
            Ok(require(&self.destination, KEYS).await?)
        }
        .boxed()
    }
}

pub(super) fn read_state(destination: Destination, pieces: u32) -> StateBytes {
    let read = move |number| {
        let destination = destination.clone();
        async move { require(&destination, &piece_name(STATE, number)).await }
    };
    let pieces = stream::iter(0..pieces).then(read);
    pieces.map_err(io::Error::other).boxed()
}

fn has_all_of(pin: &Pin, index: &mut Index) -> bool {
    match pin.kind {
        PinKind::Recursive => index.size_of(&pin.cid).is_some(),
        PinKind::Direct => pack::inline_data(&pin.cid).is_some() || index.has(&Key::of(&pin.cid)),
    }
}

fn in_batches(sections: Vec<Section>) -> Vec<Vec<Section>> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut bytes = 0;
    for section in sections {
        bytes += section.data.len() as u64;
        batch.push(section);
        if bytes >= BATCH_BYTES || batch.len() >= BATCH_BLOCKS {
            batches.push(mem::take(&mut batch));
            bytes = 0;
        }
    }

    batches.extend((!batch.is_empty()).then_some(batch));
    batches
}

async fn require<T: DeserializeOwned>(
    destination: &Destination,
    name: &str,
) -> Result<T, TransferError> {
    let document = destination.get_either(name).await?;
    document.ok_or_else(|| lost(name))
}

fn lost(document: &str) -> TransferError {
    damage(document, "neither of its two copies can be read")
}

fn damage(object: &str, reason: &str) -> TransferError {
    TransferError::Damaged {
        what: object.into(),
        reason: reason.into(),
    }
}
