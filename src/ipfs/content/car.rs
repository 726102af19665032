//! CAR archives: [`Content::export`] writes a DAG as a CARv1 in Kubo's block order,
//! [`Content::import`] reads archives.

use std::{io, sync::Arc};

use bytes::{BufMut, Bytes, BytesMut};
use futures::{Stream, StreamExt, TryStreamExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use ipfs_kit_base::{
    Cid, LinkedBlock, cid,
    dag::{
        self, DagError,
        car::{self, CarReader, Item, Section},
    },
    heavy,
};
use ipfs_kit_store::{PinKind, blocks::AddGuard};

use super::{
    Content, ContentError,
    block_source::{BlockSource, channel_stream, stream_closed},
    cid_set::CidSet,
    links::{LinkWalk, ReadAhead, Repeats},
    pins::{PinProgress, fetch_for_pin},
    prefetch::Follow,
};

/// Approximate size of the buffers in which an archive is sent.
const PIECE_BYTES: usize = 256 * 1024;
/// Blocks above this size are sent as they are, without a copy into the buffer.
const MAX_COPIED_BYTES: usize = 32 * 1024;
/// Blocks read ahead of the one being sent.
const READ_AHEAD_BLOCKS: usize = 32;
/// Sections are hashed and stored in batches of at most this many bytes or blocks.
pub(super) const BATCH_BYTES: u64 = 1024 * 1024;
pub(super) const BATCH_BLOCKS: usize = 1024;
/// Bytes between two background syncs, which shorten the sync at the end.
const SYNC_BYTES: u64 = 32 * 1024 * 1024;
/// Batches being hashed or stored while the next one is read.
pub(super) const CONCURRENT_BATCHES: usize = 8;

/// How a DAG is exported.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ExportOptions {
    /// Skip missing blocks and the DAGs below them, instead of asking the network or failing.
    pub partial: bool,
}

impl Content {
    /// A whole DAG as a CARv1 with one root: every block once, depth first, links in the order of
    /// their node. The first item is an error when the root is unavailable.
    pub fn export(
        &self,
        root: Cid,
        options: ExportOptions,
    ) -> impl Stream<Item = Result<Bytes, ContentError>> + Send + Unpin + 'static {
        let source = self.source(root).caching();
        let source = if options.partial {
            source.offline()
        } else {
            source.with_prefetch(root, Follow::Links)
        };

        channel_stream(4, move |sender| async move {
            let mut out = BytesMut::with_capacity(PIECE_BYTES + MAX_COPIED_BYTES);
            out.put_slice(&car::header(&[root]));

            let mut blocks = ExportedBlocks::new(source, root, options);
            while let Some((cid, data)) = blocks.next().await? {
                out.put_slice(&car::section_head(&cid, data.len()));
                if data.len() <= MAX_COPIED_BYTES {
                    out.put_slice(&data);
                } else {
                    sender
                        .send(Ok(out.split().freeze()))
                        .await
                        .map_err(stream_closed)?;
                    sender.send(Ok(data)).await.map_err(stream_closed)?;
                }
                if out.len() >= PIECE_BYTES {
                    sender
                        .send(Ok(out.split().freeze()))
                        .await
                        .map_err(stream_closed)?;
                }
            }

            if !out.is_empty() {
                sender.send(Ok(out.freeze())).await.map_err(stream_closed)?;
            }
            Ok(())
        })
    }

    /// Starts an import of archives.
    pub fn import(&self) -> CarImport {
        CarImport {
            content: self.clone(),
            roots: Vec::new(),
            seen: CidSet::default(),
            stats: ImportStats::default(),
            adding: self.repo.blocks().adding(),
        }
    }
}

/// The blocks of an archive, in its order.
struct ExportedBlocks {
    source: BlockSource,
    partial: bool,
    walk: LinkWalk<Option<(ReadAhead<Bytes>, OwnedSemaphorePermit)>>,
    /// A permit for each block that is read ahead.
    ahead: Arc<Semaphore>,
}

impl ExportedBlocks {
    fn new(source: BlockSource, root: Cid, options: ExportOptions) -> Self {
        let mut walk = LinkWalk::new(Repeats::SkipVisited);
        walk.add_root(root, None);
        ExportedBlocks {
            source,
            partial: options.partial,
            walk,
            ahead: Arc::new(Semaphore::new(READ_AHEAD_BLOCKS)),
        }
    }

    async fn next(&mut self) -> Result<Option<(Cid, Bytes)>, ContentError> {
        while let Some((cid, started)) = self.walk.pop() {
            if self.partial && cid::admit(&cid).is_err() {
                // This node stores no block of such a CID.
                continue;
            }

            let read = match started {
                Some((read, _permit)) => read.finish().await,
                None => self.source.get(&cid).await,
            };
            let data = match read {
                Err(ContentError::NotFoundOffline { .. }) if self.partial => continue,
                read => read?,
            };

            if !self.partial {
                dag::check_links_readable(&cid)?;
            }

            // A block that was read ahead is decoded only now.
            heavy::step(dag::decoding_cost(&cid, &data)).await;
            self.walk.follow(&dag::links(&cid, &data)?)?;
            self.read_ahead();
            return Ok(Some((cid, data)));
        }
        Ok(None)
    }

    fn read_ahead(&mut self) {
        for (cid, started) in self.walk.upcoming(READ_AHEAD_BLOCKS, Option::is_none) {
            let Ok(permit) = self.ahead.clone().try_acquire_owned() else {
                break;
            };
            let source = self.source.clone();
            let cid = *cid;
            *started = Some((
                ReadAhead::start(async move { source.get(&cid).await }),
                permit,
            ));
        }
    }
}

/// Totals of the imported archives.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ImportStats {
    /// Blocks, with duplicates.
    pub blocks: u64,
    /// Total size of these blocks.
    pub bytes: u64,
}

/// One import of any number of archives, whose DAGs may be spread over them.
pub struct CarImport {
    content: Content,
    roots: Vec<Cid>,
    seen: CidSet,
    stats: ImportStats,
    adding: AddGuard,
}

impl CarImport {
    /// Reads one archive: verifies each block, decodes its links and stores it. An error names the
    /// last block before the malformed section.
    pub async fn archive(
        &mut self,
        pieces: impl Stream<Item = io::Result<Bytes>> + Send,
    ) -> Result<(), ContentError> {
        let content = self.content.clone();
        let stored = batches(pieces).map_ok(|batch| {
            let content = &content;
            let blocks = content.repo.blocks().clone();
            async move {
                let Batch {
                    roots,
                    sections,
                    bytes,
                    after,
                } = batch;
                content.check_sections(&sections, after)?;

                let stats = ImportStats {
                    blocks: sections.len() as u64,
                    bytes,
                };
                let checked =
                    ipfs_kit_base::spawn_blocking(move || verify_sections(sections, after));
                blocks
                    .put(checked.await.map_err(ContentError::joined)??)
                    .await?;
                Ok::<_, ContentError>((roots, stats))
            }
        });

        let mut stored = std::pin::pin!(stored.try_buffered(CONCURRENT_BATCHES));
        while let Some((roots, stats)) = stored.try_next().await? {
            self.roots
                .extend(roots.into_iter().filter(|root| self.seen.insert(root)));

            if (self.stats.bytes + stats.bytes) / SYNC_BYTES > self.stats.bytes / SYNC_BYTES {
                self.content.repo.blocks().begin_sync();
            }
            self.stats.blocks += stats.blocks;
            self.stats.bytes += stats.bytes;
        }
        Ok(())
    }

    /// Totals so far.
    pub fn stats(&self) -> ImportStats {
        self.stats
    }

    /// Makes everything durable; returns the distinct roots of the archives, and a guard that
    /// protects their blocks from garbage collection until they are pinned.
    pub async fn finish(self) -> Result<(Vec<Cid>, AddGuard), ContentError> {
        self.content.repo.blocks().sync().await?;
        self.content.list_added(&self.roots).await?;
        Ok((self.roots, self.adding))
    }
}

impl Content {
    /// Fails if a section is larger than a supplied block may be.
    fn check_sections(
        &self,
        sections: &[Section],
        mut after: Option<Cid>,
    ) -> Result<(), ContentError> {
        for section in sections {
            self.check_supplied_size(section.data.len())
                .map_err(|error| import_error(after, error))?;
            after = Some(section.cid);
        }
        Ok(())
    }

    /// Pins an imported root if its whole DAG is stored, without asking the network.
    pub async fn pin_local(&self, root: &Cid) -> Result<(), ContentError> {
        let _guards = self.guard_fetch(root);
        let source = self.source(*root).offline();
        fetch_for_pin(&source, *root, None, &PinProgress::default()).await?;

        self.repo.blocks().sync().await?;
        self.repo.pins().add(root, PinKind::Recursive, None).await?;
        self.announce(root).await;
        Ok(())
    }
}

/// Consecutive sections of an archive, which are hashed and stored together.
#[derive(Default)]
pub(super) struct Batch {
    roots: Vec<Cid>,
    pub(super) sections: Vec<Section>,
    bytes: u64,
    /// The last block of the previous batch.
    pub(super) after: Option<Cid>,
}

/// Splits an archive into batches of sections; the first batch has its roots.
pub(super) fn batches(
    pieces: impl Stream<Item = io::Result<Bytes>> + Send,
) -> impl Stream<Item = Result<Batch, ContentError>> + Send {
    let state = (
        Box::pin(pieces),
        Some(CarReader::new()),
        None,
        None::<ContentError>,
    );
    futures::stream::try_unfold(
        state,
        |(mut pieces, mut reader, mut last, mut failure)| async move {
            let mut batch = Batch {
                after: last,
                ..Batch::default()
            };
            loop {
                let Some(car) = &mut reader else {
                    return Ok(None);
                };

                while let Some(item) = car.next_item() {
                    match item {
                        Item::Roots(roots) => batch.roots = roots,
                        Item::Section(section) => {
                            batch.bytes += section.data.len() as u64;
                            last = Some(section.cid);
                            batch.sections.push(section);
                        }
                    }
                    if batch.bytes >= BATCH_BYTES || batch.sections.len() >= BATCH_BLOCKS {
                        return Ok(Some((batch, (pieces, reader, last, failure))));
                    }
                }

                // Sections before the error are complete and are returned first.
                match failure {
                    Some(error) if batch.sections.is_empty() => {
                        return Err(import_error(last, error));
                    }
                    Some(_) => return Ok(Some((batch, (pieces, reader, last, failure)))),
                    None => {}
                }

                failure = match pieces.next().await {
                    Some(Ok(piece)) => car.feed(piece).err().map(ContentError::from),
                    Some(Err(error)) => Some(ContentError::Input(error)),
                    None => match car.finish() {
                        Ok(()) => return Ok(Some((batch, (pieces, None, last, None)))),
                        Err(error) => Some(error.into()),
                    },
                };
            }
        },
    )
}

fn import_error(after: Option<Cid>, source: impl Into<ContentError>) -> ContentError {
    ContentError::Import {
        after: after.map(Box::new),
        source: Box::new(source.into()),
    }
}

/// Hashes sections and reads their links.
pub(super) fn verify_sections(
    sections: Vec<Section>,
    mut after: Option<Cid>,
) -> Result<Vec<LinkedBlock>, ContentError> {
    let mut out = Vec::with_capacity(sections.len());
    for section in sections {
        let cid = section.cid;
        out.push(verify_section(section).map_err(|error| import_error(after, error))?);
        after = Some(cid);
    }
    Ok(out)
}

/// Hashes a section and reads its links.
pub(super) fn verify_section(section: Section) -> Result<LinkedBlock, DagError> {
    let cid = section.cid;
    let block = section.verify()?;
    Ok(LinkedBlock {
        links: dag::links(&cid, block.data())?,
        block,
    })
}
