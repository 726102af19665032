//! [`Content::export_repo`]: a consistent export of all blocks and roots while the repo is in use.
//!
//! Order: all blocks in storage order, then the pins and the files tree's root, then blocks stored
//! since. New blocks are always listed after the cursor, so the export has every block that a root
//! reached when the root was read, unless it was removed in between; then the roots are read again.

use std::{collections::HashSet, time::Duration};

use bytes::{BufMut, Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream, stream::BoxStream};
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, Kind, backoff::Backoff, dag::car, retry::Retry};
use ipfs_kit_store::{Cursor, PinKind, StoreError};

use super::{PinRow, TransferError};
use crate::content::{
    Content, ContentError,
    block_source::{Sender, channel_stream, empty_dir, stream_closed},
    links::StoredBlocks,
};

/// Approximate size of the pieces of the archive.
const PIECE_BYTES: usize = 256 * 1024;
/// Blocks listed at a time.
const PAGE_SIZE: usize = 1024;
/// Blocks read ahead of the one being sent.
const READ_AHEAD_BLOCKS: usize = 16;
/// Pins per piece.
const PINS_PER_PIECE: usize = 1024;
/// Maximum attempts to read the roots.
const MAX_ATTEMPTS: u32 = 10;
/// The attempts span about a minute, so that they outlast the sweep of a garbage collection.
const ROOTS_BACKOFF: Backoff = Backoff {
    base: Duration::from_millis(200),
    max: Duration::from_secs(40),
};
/// Read errors after which the export fails, as the disk is probably broken.
const MAX_READ_ERRORS: usize = 10_000;
/// Maximum damaged blocks that are listed.
const MAX_LISTED: usize = 1000;

/// A piece of an export, in stream order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExportPiece {
    /// More of the archive.
    Car(Bytes),
    /// More pins.
    Pins(Vec<PinRow>),
    /// Discard the pins received so far: they are sent again.
    Again,
    /// The export is complete.
    Done(Exported),
}

/// Totals of an export.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exported {
    /// Sections of the archive. A block that compaction moves during the export may occur twice.
    pub blocks: u64,
    /// Total size of the blocks.
    pub bytes: u64,
    /// Pins.
    pub pins: u64,
    /// The root of the files tree, when it is not empty.
    pub files_root: Option<String>,
    /// The number of blocks that the export lacks: damaged ones, and lost ones below a pin.
    pub damaged: u64,
    /// The CIDs of the first thousand such blocks.
    pub left_out: Vec<String>,
    /// The number of blocks of the files tree that were never fetched.
    #[serde(default)]
    pub unfetched: u64,
}

struct Exporter {
    content: Content,
    sender: Sender<ExportPiece>,
    piece: BytesMut,
    totals: Exported,
    /// The cursor and the CIDs of the last listed page.
    last: Cursor,
    page: Vec<Cid>,
    /// Blocks that were removed between listing and reading.
    removed: Vec<Cid>,
    /// Blocks with a read error.
    unread: HashSet<Cid>,
}

impl Content {
    /// Streams a whole repo while it is in use: the archive, the pins, and blocks stored meanwhile.
    pub fn export_repo(&self) -> BoxStream<'static, Result<ExportPiece, ContentError>> {
        let content = self.clone();
        channel_stream(4, move |sender| async move {
            // Blocks of the files tree that were read by their CID may be in the disk cache only.
            let _files = content.hold(content.files().root()?).await?;
            let mut exporter = Exporter {
                content,
                sender,
                piece: BytesMut::with_capacity(PIECE_BYTES),
                totals: Exported::default(),
                last: Cursor::default(),
                page: Vec::new(),
                removed: Vec::new(),
                unread: HashSet::new(),
            };

            // The CAR has no roots: they are sent as pins.
            exporter.piece.put_slice(&car::header(&[]));
            exporter.send_blocks().await?;
            exporter.send_roots().await?;
            exporter.count_damaged().await?;
            exporter.count_missing().await?;

            let totals = std::mem::take(&mut exporter.totals);
            exporter.send(ExportPiece::Done(totals)).await
        })
        .boxed()
    }
}

impl Exporter {
    async fn send(&self, piece: ExportPiece) -> Result<(), ContentError> {
        self.sender.send(Ok(piece)).await.map_err(stream_closed)
    }

    /// Sends all blocks from the last page on.
    async fn send_blocks(&mut self) -> Result<(), ContentError> {
        let blocks = self.content.repo().blocks().clone();
        let mut from = Some(self.last);
        let mut already_sent: Vec<Cid> = std::mem::take(&mut self.page);
        already_sent.sort_unstable();

        while let Some(cursor) = from {
            let (mut page, next) = blocks.list(Some(cursor), PAGE_SIZE).await?;
            let new: Vec<Cid> = page
                .iter()
                .filter(|cid| already_sent.binary_search(cid).is_err())
                .copied()
                .collect();
            let read = stream::iter(new).map(|cid| {
                let blocks = blocks.clone();
                async move { (cid, blocks.get(&cid).await) }
            });
            let mut read = read.buffered(READ_AHEAD_BLOCKS).boxed();

            while let Some((cid, data)) = read.next().await {
                match data {
                    Ok(Some(data)) => self.write_section(&cid, &data).await?,
                    // Removed meanwhile, or damaged.
                    Ok(None) => {
                        // It may be stored again.
                        page.retain(|listed| *listed != cid);
                        if self.removed.len() < MAX_LISTED {
                            self.removed.push(cid);
                        }
                    }
                    // Skips unreadable blocks, up to a limit.
                    Err(
                        StoreError::Io { .. }
                        | StoreError::Tier {
                            kind: Kind::Corrupt,
                            ..
                        },
                    ) if self.unread.len() < MAX_READ_ERRORS => {
                        self.unread.insert(cid);
                    }
                    Err(error) => return Err(error.into()),
                }
            }

            self.last = cursor;
            self.page = page;
            if next.is_some() {
                already_sent.clear();
            }
            from = next;
        }

        let piece = self.piece.split().freeze();
        if !piece.is_empty() {
            self.send(ExportPiece::Car(piece)).await?;
        }
        Ok(())
    }

    async fn write_section(&mut self, cid: &Cid, data: &Bytes) -> Result<(), ContentError> {
        self.piece.put_slice(&car::section_head(cid, data.len()));
        self.piece.put_slice(data);
        self.totals.blocks += 1;
        self.totals.bytes += data.len() as u64;

        if self.piece.len() >= PIECE_BYTES {
            let piece = self.piece.split().freeze();
            self.send(ExportPiece::Car(piece)).await?;
            self.piece.reserve(PIECE_BYTES);
        }
        Ok(())
    }

    /// Counts and lists all known damaged blocks that were not restored.
    async fn count_damaged(&mut self) -> Result<(), ContentError> {
        let blocks = self.content.repo().blocks().clone();
        for cid in self.unread.clone() {
            self.record_damaged(&cid);
        }

        let unread: HashSet<_> = self.unread.iter().map(|cid| *cid.hash()).collect();
        for damage in blocks.lost().await? {
            if let Some(cid) = &damage.cid {
                if unread.contains(cid.hash()) || matches!(blocks.get(cid).await, Ok(Some(_))) {
                    continue;
                }
                // The store only has hashes; the listing had the CID.
                let name = self
                    .removed
                    .iter()
                    .find(|removed| removed.hash() == cid.hash())
                    .unwrap_or(cid);
                if self.totals.left_out.len() < MAX_LISTED {
                    self.totals.left_out.push(name.to_string());
                }
            }
            self.totals.damaged += 1;
        }
        Ok(())
    }

    /// Counts and lists the pinned blocks that the store does not know at all, as after the loss of
    /// a file, and counts those of the files tree.
    async fn count_missing(&mut self) -> Result<(), ContentError> {
        let repo = self.content.repo().clone();
        let damaged = repo
            .blocks()
            .lost()
            .await?
            .into_iter()
            .filter_map(|damage| damage.cid);
        let mut counted: HashSet<_> = damaged
            .chain(self.unread.iter().copied())
            .map(|cid| *cid.hash())
            .collect();
        let generation = repo.blocks().removal_generation();

        // Blocks that cannot be read are counted already.
        let mut walk = StoredBlocks::new(&self.content).ignoring(|_| true);
        let mut pages = self.content.kept_roots();
        while let Some(page) = pages.try_next().await? {
            for pin in page {
                let mut next = match pin.kind {
                    PinKind::Direct => Some(walk.read(pin.cid).await?),
                    PinKind::Recursive => {
                        walk.add_root(pin.cid);
                        walk.next().await?
                    }
                };
                while let Some(block) = next {
                    if block.size.is_none() {
                        // It may have been unpinned and collected meanwhile.
                        let unsure = repo.blocks().removed_since(generation)
                            && repo.pins().get(&pin.cid)?.is_none();
                        if !unsure && counted.insert(*block.cid.hash()) {
                            self.record_damaged(&block.cid);
                        }
                    }
                    next = walk.next().await?;
                }
            }
        }

        walk.add_root(self.content.files().root()?);
        while let Some(block) = walk.next().await? {
            if block.size.is_none() && counted.insert(*block.cid.hash()) {
                self.totals.unfetched += 1;
            }
        }
        Ok(())
    }

    fn record_damaged(&mut self, cid: &Cid) {
        self.totals.damaged += 1;
        if self.totals.left_out.len() < MAX_LISTED {
            self.totals.left_out.push(cid.to_string());
        }
    }

    /// Sends the roots, and the blocks stored since the last listing.
    async fn send_roots(&mut self) -> Result<(), ContentError> {
        let mut retry = Retry::new(ROOTS_BACKOFF);
        for _ in 0..MAX_ATTEMPTS {
            let generation = self.content.repo().blocks().removal_generation();
            let files = self.content.files().root()?;
            self.totals.files_root = (files != *empty_dir().cid()).then(|| files.to_string());

            self.totals.pins = 0;
            let mut pages = self.content.kept_roots();
            while let Some(page) = pages.try_next().await? {
                for pins in page.chunks(PINS_PER_PIECE) {
                    self.totals.pins += pins.len() as u64;
                    self.send(ExportPiece::Pins(pins.iter().map(PinRow::from).collect()))
                        .await?;
                }
            }

            self.send_blocks().await?;
            if !self.content.repo().blocks().removed_since(generation) {
                return Ok(());
            }

            self.send(ExportPiece::Again).await?;
            retry.wait().await;
        }

        Err(TransferError::Restless {
            tries: MAX_ATTEMPTS,
        }
        .into())
    }
}
