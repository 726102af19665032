//! [`Importer`]: copies the blocks of each root of a source repo, then records the root.

use std::{sync::Arc, sync::atomic::Ordering, time::Duration};

use futures::{StreamExt, TryStreamExt, stream, stream::FuturesUnordered};

use ipfs_kit_base::{
    Block, Cid, LinkedBlock, cid,
    dag::{self, DagError},
};
use ipfs_kit_store::{
    Pin, PinKind, StoreError,
    pins::{BlockClass, Owner, OwnerKind, PinTerms},
};

use super::{
    Content, ContentError, FilesImport, ImportCounters, ImportEvent, ImportSource, Skipped,
    SourceBlock, TransferError, pin_spool::PinSpool,
};
use crate::content::{
    block_source::{Sender, empty_dir, stream_closed},
    links::{LinkWalk, Repeats},
    mfs::{CpOptions, FilesPath, Mfs},
};

/// Concurrent block requests.
const CONCURRENT_FETCHES: usize = 32;
/// Pins that are imported together and share one sync.
const BATCH_PINS: usize = 256;
/// Blocks above this size are hashed on a blocking thread.
const INLINE_HASH_BYTES: usize = 16 * 1024;
/// Interval of progress events.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The block that makes a root incomplete.
struct BlockFailure {
    cid: Cid,
    reason: String,
    /// Whether the source does not have the block.
    missing: bool,
}

impl BlockFailure {
    /// A block that the source has, but that cannot be used.
    fn bad(cid: Cid, reason: impl ToString) -> BlockFailure {
        BlockFailure {
            cid,
            reason: reason.to_string(),
            missing: false,
        }
    }
}

struct Importer {
    content: Content,
    source: Arc<dyn ImportSource>,
    counts: ImportCounters,
    sender: Sender<ImportEvent>,
    /// Shared by all roots, so that a DAG that was copied completely is not visited again.
    links: LinkWalk,
    has_met_unreadable: bool,
}

pub(super) async fn run(
    content: Content,
    source: Arc<dyn ImportSource>,
    files: FilesImport,
    sender: Sender<ImportEvent>,
) -> Result<(), ContentError> {
    // Protects imported blocks from garbage collection until their root is recorded.
    let _adding = content.repo().blocks().adding();

    let counts = ImportCounters::default();
    let progress = sender.clone();
    let counted = counts.clone();
    let importer = Importer {
        content,
        source,
        counts,
        sender,
        links: LinkWalk::new(Repeats::SkipQueued),
        has_met_unreadable: false,
    };
    let mut work = Box::pin(importer.execute(files));

    let mut tick = tokio::time::interval(PROGRESS_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            done = &mut work => return done.map_err(explain_limit),
            // Dropped when the queue is full; the next event has newer counts.
            _ = tick.tick() => {
                let _ = progress.try_send(Ok(ImportEvent::Progress(counted.snapshot(None))));
            }
        }
    }
}

impl Importer {
    async fn execute(mut self, files: FilesImport) -> Result<(), ContentError> {
        let root = match files {
            FilesImport::No => None,
            _ => self
                .source
                .files_root()
                .await?
                .filter(|root| root != empty_dir().cid()),
        };
        // Fail before the long copy, not after.
        if let Some(root) = &root {
            self.check_files_target(root, &files).await?;
        }

        self.content.repo().blocks().check_archive().await;
        for skipped in self.source.left().await? {
            self.report_skipped(skipped).await?;
        }

        let mut spool = PinSpool::new(&self.content.repo().scratch()?)?;
        let source = self.source.clone();
        let mut pins = source.pins();
        while let Some(pin) = pins.try_next().await? {
            spool.push(&pin)?;
            self.counts.0.pins.store(spool.count(), Ordering::Relaxed);
        }
        drop(pins);

        for skipped in source.pour(&self.content, &self.counts).await? {
            self.report_skipped(skipped).await?;
        }
        let mut rows = spool.read()?;
        loop {
            let page = rows.page(BATCH_PINS)?;
            if page.is_empty() {
                break;
            }
            self.import_pins(page).await?;
        }

        let root = match root {
            Some(root) => self.import_files(root, files).await?,
            None => None,
        };

        // Also syncs blocks that no root reaches.
        self.content.repo().blocks().sync().await?;
        self.sender
            .send(Ok(ImportEvent::Done(self.counts.snapshot(root.as_ref()))))
            .await
            .map_err(stream_closed)
    }

    async fn report_skipped(&self, skipped: Skipped) -> Result<(), ContentError> {
        self.counts.0.left_behind.fetch_add(1, Ordering::Relaxed);
        self.sender
            .send(Ok(ImportEvent::LeftBehind(skipped)))
            .await
            .map_err(stream_closed)
    }

    /// Imports a batch of pins: their blocks, one sync, then the pins.
    async fn import_pins(&mut self, page: Vec<Pin>) -> Result<(), ContentError> {
        let mut new = Vec::with_capacity(page.len());
        let mut known = Vec::new();
        for pin in page {
            match self.merge_pin(pin.clone())? {
                Some(merged) => new.push(merged),
                None => known.push(pin),
            }
        }

        // A tier may have lost blocks of the pins that are here already.
        let (known, unrepaired) = if self.content.repo().blocks().has_archive() {
            self.copy_dags(known).await?
        } else {
            (known, Vec::new())
        };
        self.counts
            .0
            .pins_here
            .fetch_add(known.len() as u64, Ordering::Relaxed);

        let pin_store = self.content.repo().pins().clone();
        // Protects the blocks of these pins from running garbage collections.
        let _under_way: Vec<_> = new
            .iter()
            .map(|pin| pin_store.under_way(&pin.cid))
            .collect();
        let (complete, incomplete) = self.copy_dags(new).await?;
        self.content.repo().blocks().sync().await?;

        // Concurrently, so that they share syncs.
        let added = stream::iter(complete).map(|pin| {
            let pin_store = pin_store.clone();
            let content = self.content.clone();
            async move {
                // The copies of another member stay the cluster's content on this one.
                let is_copy = pin.name == Owner::new(OwnerKind::ClusterCopy, "").pin_name();
                let terms = PinTerms {
                    is_borrowed: is_copy && pin_store.history()?.is_some(),
                    expires_ms: None,
                };
                if terms.is_borrowed {
                    pin_store.list_root(BlockClass::Spare, pin.cid).await?;
                }

                match pin_store
                    .add_on_terms(&pin.cid, pin.kind, pin.name, terms)
                    .await
                {
                    // Another caller has pinned it recursively meanwhile, which includes this pin.
                    Ok(_) | Err(StoreError::PinnedRecursively { .. }) => {
                        content.announce_pin(&pin.cid).await
                    }
                    Err(error) => return Err(error),
                }
                Ok(())
            }
        });
        let mut added = added.buffer_unordered(BATCH_PINS);
        while added.try_next().await?.is_some() {
            self.counts.0.pins_brought.fetch_add(1, Ordering::Relaxed);
        }
        pin_store.save_lists().await?;

        for (pin, failure) in incomplete.into_iter().chain(unrepaired) {
            let reason = format!("block {}: {}", failure.cid, failure.reason);
            self.report_skipped(Skipped {
                what: "pin".into(),
                name: pin.cid.to_string(),
                reason,
            })
            .await?;
        }
        Ok(())
    }

    /// The pin to record; `None` when an existing pin covers it. An existing name is kept.
    fn merge_pin(&self, mut pin: Pin) -> Result<Option<Pin>, ContentError> {
        let Some(existing) = self.content.repo().pins().get(&pin.cid)? else {
            return Ok(Some(pin));
        };

        if existing.kind == PinKind::Recursive {
            pin.kind = PinKind::Recursive;
        }
        let same = existing.kind == pin.kind && (pin.name.is_none() || existing.name.is_some());
        pin.name = existing.name.or(pin.name);
        Ok((!same).then_some(pin))
    }

    /// Copies the DAGs of these pins; returns the complete ones, and the others with the failed
    /// block.
    async fn copy_dags(
        &mut self,
        pins: Vec<Pin>,
    ) -> Result<(Vec<Pin>, Vec<(Pin, BlockFailure)>), ContentError> {
        let (direct, recursive): (Vec<_>, Vec<_>) = pins
            .into_iter()
            .partition(|pin| pin.kind == PinKind::Direct);
        let mut complete = Vec::new();
        let mut incomplete = Vec::new();
        for pin in direct {
            match self.copy_block(pin.cid).await? {
                Ok(()) => complete.push(pin),
                Err(failure) => incomplete.push((pin, failure)),
            }
        }

        let roots: Vec<Cid> = recursive.iter().map(|pin| pin.cid).collect();
        if self.walk(&roots, false).await?.is_ok() {
            complete.extend(recursive);
            return Ok((complete, incomplete));
        }

        // At least one is incomplete: try each alone. `walk` has reset `links`, as visited DAGs may
        // be incomplete.
        for pin in recursive {
            match self.walk(&[pin.cid], false).await? {
                Ok(()) => complete.push(pin),
                Err(failure) => incomplete.push((pin, failure)),
            }
        }
        Ok((complete, incomplete))
    }

    /// Copies the DAGs of these roots. A missing block ends the walk; with `partial` it is only
    /// counted.
    async fn walk(
        &mut self,
        roots: &[Cid],
        partial: bool,
    ) -> Result<Result<(), BlockFailure>, ContentError> {
        self.follow(roots).await?;
        let content = self.content.clone();
        let source = self.source.clone();
        let counts = self.counts.clone();
        let mut running = FuturesUnordered::new();
        let visit = |cid, ()| copy_and_list_links(&content, &*source, &counts, cid);

        loop {
            let Some(copied) = self
                .links
                .next_finished(&mut running, CONCURRENT_FETCHES, visit)
                .await
            else {
                return Ok(Ok(()));
            };
            match copied? {
                Ok(links) => self.follow(&links).await?,
                Err(BlockFailure { missing: true, .. }) if partial => {
                    counts.0.files_missing.fetch_add(1, Ordering::Relaxed);
                }
                // The source has it, and the user may delete the source after the import.
                Err(BlockFailure { cid, reason, .. }) if partial => {
                    self.report_skipped(Skipped {
                        what: "block".into(),
                        name: cid.to_string(),
                        reason,
                    })
                    .await?;
                }
                Err(failure) => {
                    self.links = LinkWalk::new(Repeats::SkipQueued);
                    return Ok(Err(failure));
                }
            }
        }
    }

    /// Queues these blocks, and reports the first of an import at which a DAG may be cut off.
    async fn follow(&mut self, blocks: &[Cid]) -> Result<(), ContentError> {
        for cid in blocks {
            if !self.has_met_unreadable
                && let Err(error) = dag::check_links_readable(cid)
            {
                self.has_met_unreadable = true;
                self.report_skipped(Skipped {
                    what: "block".into(),
                    name: cid.to_string(),
                    reason: format!(
                        "no pin keeps the blocks below it or others of its kind: {error}"
                    ),
                })
                .await?;
            }
        }
        Ok(self.links.follow(blocks)?)
    }

    /// Copies one block without its links.
    async fn copy_block(&self, cid: Cid) -> Result<Result<(), BlockFailure>, ContentError> {
        let blocks = self.content.repo().blocks();
        if let Err(error) = cid::admit(&cid) {
            return Ok(Err(BlockFailure::bad(cid, error)));
        }
        if !blocks.is_in_doubt(&cid).await? && blocks.claim(&cid).is_some() {
            self.counts.0.blocks_here.fetch_add(1, Ordering::Relaxed);
            return Ok(Ok(()));
        }

        let data = match self.source.block(cid).await? {
            SourceBlock::Bytes(data) => data,
            SourceBlock::Missing if cid == *empty_dir().cid() => empty_dir().data().clone(),
            other => return Ok(Err(failure(cid, other))),
        };

        let bytes = data.len() as u64;
        let verified = Block::verify(cid, data).and_then(|block| {
            let links = dag::links(block.cid(), block.data()).ok();
            dag::with_links(block, links)
        });
        match verified {
            Ok(new) => {
                blocks.put(vec![new]).await?;
                self.counts.count_block(bytes);
                Ok(Ok(()))
            }
            Err(error) => Ok(Err(BlockFailure::bad(cid, error))),
        }
    }

    /// Errors when the source's files tree would replace local files.
    async fn check_files_target(
        &self,
        root: &Cid,
        files: &FilesImport,
    ) -> Result<(), ContentError> {
        let tree = self.content.files();
        let existing = tree.root()?;
        match files {
            FilesImport::AsRoot if existing != *empty_dir().cid() && existing != *root => {
                Err(TransferError::FilesHere {
                    theirs: Box::new(*root),
                }
                .into())
            }
            FilesImport::Into(path) => match tree.stat(&path.to_string(), false).await {
                Ok(target) if target.cid != *root => Err(TransferError::FilesTaken {
                    path: path.to_string(),
                }
                .into()),
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }

    /// Imports the files tree. Blocks that the source does not have are fetched from the network
    /// when they are read.
    async fn import_files(
        &mut self,
        root: Cid,
        files: FilesImport,
    ) -> Result<Option<Cid>, ContentError> {
        let _under_way = self.content.repo().pins().under_way(&root);
        if let Err(failure) = self.copy_block(root).await? {
            let skipped = Skipped {
                what: "files".into(),
                name: root.to_string(),
                reason: failure.reason,
            };
            self.report_skipped(skipped).await?;
            return Ok(None);
        }

        self.links = LinkWalk::new(Repeats::SkipQueued);
        if let Err(failure) = self.walk(&[root], true).await? {
            return Err(DagError::malformed("files tree", failure.reason).into());
        }

        let _cached = self.content.store_cached(root).await?;
        self.content.repo().blocks().sync().await?;

        let tree = self.content.files();
        match files {
            // The local tree may have changed since the first check.
            FilesImport::AsRoot => {
                let old = tree.adopt(root).await?;
                if old.is_some() {
                    return Err(TransferError::FilesHere {
                        theirs: Box::new(root),
                    }
                    .into());
                }
            }
            FilesImport::Into(path) => copy_tree(&tree, root, &path).await?,
            FilesImport::No => return Ok(None),
        }
        Ok(Some(root))
    }
}

/// Replaces the advice to collect garbage, which would remove the imported blocks: no root reaches
/// them yet.
fn explain_limit(error: ContentError) -> ContentError {
    match error {
        ContentError::Store(StoreError::Limit { used, limit, .. }) => {
            TransferError::Room { used, limit }.into()
        }
        error => error,
    }
}

async fn copy_tree(tree: &Mfs, root: Cid, path: &FilesPath) -> Result<(), ContentError> {
    // Already copied by an interrupted run.
    if tree
        .stat(&path.to_string(), false)
        .await
        .is_ok_and(|stat| stat.cid == root)
    {
        return Ok(());
    }

    let options = CpOptions {
        parents: true,
        lazy: true,
        ..CpOptions::default()
    };
    tree.cp(&format!("/ipfs/{root}"), path, &options, true)
        .await
}

/// As [`copy_and_link`], without the payload of a JWS if the source lacks it. The pins of 0.3.0 did
/// not fetch payloads.
async fn copy_and_list_links(
    content: &Content,
    source: &dyn ImportSource,
    counts: &ImportCounters,
    cid: Cid,
) -> Result<Result<Vec<Cid>, BlockFailure>, ContentError> {
    let copied = copy_and_link(content, source, counts, cid).await?;
    if cid.codec() == dag::codec::DAG_JOSE.code()
        && let Ok([payload]) = copied.as_deref()
        && let Err(BlockFailure { missing: true, .. }) =
            copy_and_link(content, source, counts, *payload).await?
    {
        return Ok(Ok(Vec::new()));
    }
    Ok(copied)
}

/// Copies a block unless it is stored, and returns its links or the reason for a failure.
async fn copy_and_link(
    content: &Content,
    source: &dyn ImportSource,
    counts: &ImportCounters,
    cid: Cid,
) -> Result<Result<Vec<Cid>, BlockFailure>, ContentError> {
    let blocks = content.repo().blocks();
    if let Err(error) = cid::admit(&cid) {
        return Ok(Err(BlockFailure::bad(cid, error)));
    }

    blocks.claim(&cid);
    let is_trusted = !blocks.is_in_doubt(&cid).await?;
    if is_trusted && let Some(links) = blocks.links(&cid).await? {
        counts.0.blocks_here.fetch_add(1, Ordering::Relaxed);
        return Ok(Ok(links));
    }
    // Stored under another codec, or inlined in its CID.
    if is_trusted && let Some(data) = blocks.get(&cid).await? {
        counts.0.blocks_here.fetch_add(1, Ordering::Relaxed);
        return Ok(dag::links(&cid, &data).map_err(|error| BlockFailure::bad(cid, error)));
    }

    let data = match source.block(cid).await? {
        SourceBlock::Bytes(data) => data,
        SourceBlock::Missing if cid == *empty_dir().cid() => empty_dir().data().clone(),
        other => return Ok(Err(failure(cid, other))),
    };

    let bytes = data.len();
    let check = move || -> Result<LinkedBlock, DagError> {
        let block = Block::verify(cid, data)?;
        Ok(LinkedBlock {
            links: dag::links(&cid, block.data())?,
            block,
        })
    };
    let checked = if bytes > INLINE_HASH_BYTES {
        ipfs_kit_base::spawn_blocking(check)
            .await
            .map_err(ContentError::joined)?
    } else {
        check()
    };

    match checked {
        Ok(new) => {
            let links = new.links.clone();
            blocks.put(vec![new]).await?;
            counts.count_block(bytes as u64);
            Ok(Ok(links))
        }
        Err(error) => Ok(Err(BlockFailure::bad(cid, error))),
    }
}

fn failure(cid: Cid, block: SourceBlock) -> BlockFailure {
    match block {
        SourceBlock::Bad(reason) => BlockFailure::bad(cid, reason),
        SourceBlock::Missing | SourceBlock::Bytes(_) => BlockFailure {
            cid,
            reason: "not found in the source".into(),
            missing: true,
        },
    }
}
