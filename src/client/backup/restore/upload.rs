//! Gives the cluster the blocks of a backup's roots. Small roots share an upload, which saves most
//! of their cost. Start with [`Run::upload_each`].

use std::{collections::HashMap, io};

use bytes::Bytes;
use futures::{SinkExt, StreamExt, TryStreamExt, channel::mpsc, stream};

use ipfs_kit_backup::pack::{self, Key};
use ipfs_kit_base::{Cid, cid, dag::car};
use ipfs_kit_cluster::Pool;
use ipfs_kit_node::backup::RestoreCall;

use super::{LACKS_BLOCKS, Run};
use crate::backup::Result;

/// Roots up to this size are uploaded together.
const SMALL_BYTES: u64 = 256 << 10;
/// The limits of a batch. The node stores a batch whole.
const BATCH_ROOTS: usize = 1_000;
const BATCH_BYTES: u64 = 1 << 20;
/// How many roots of a refused batch are tried at once.
const CONCURRENT_ROOTS: usize = 8;

/// The roots of one upload: one, or several small ones. The first names their lease.
pub(super) struct Batch {
    pub roots: Vec<Cid>,
    pool: Pool,
}

#[derive(Default)]
pub(super) struct Uploaded {
    pub leased: Vec<Batch>,
    /// The roots that the cluster does not have, and why.
    pub refused: HashMap<Cid, String>,
}

impl Run<'_> {
    pub(super) fn is_small(&self, root: &Cid) -> bool {
        self.sizes
            .get(root)
            .is_some_and(|bytes| *bytes <= SMALL_BYTES)
    }

    /// Joins small roots that follow each other, and have the same pool.
    pub(super) fn batches(&self, roots: impl IntoIterator<Item = (Cid, Pool)>) -> Vec<Batch> {
        let mut batches = Vec::<Batch>::new();
        // What the last batch can still take; `None` after a large root.
        let mut room = None::<u64>;

        for (root, pool) in roots {
            let bytes = self.is_small(&root).then(|| self.sizes[&root]);
            let rest = room
                .zip(bytes)
                .and_then(|(room, bytes)| room.checked_sub(bytes));
            match batches.last_mut() {
                Some(last)
                    if rest.is_some() && last.pool == pool && last.roots.len() < BATCH_ROOTS =>
                {
                    last.roots.push(root);
                    room = rest;
                }
                _ => {
                    batches.push(Batch {
                        roots: vec![root],
                        pool,
                    });
                    room = bytes.map(|bytes| BATCH_BYTES - bytes);
                }
            }
        }
        batches
    }

    /// Uploads a batch or, if that is refused, each of its roots, so that one does not fail all.
    pub(super) async fn upload_each(&self, batch: Batch, uploaded: &mut Uploaded) -> Result<()> {
        if batch.roots.len() > 1 {
            if self.upload(&batch).await?.is_ok() {
                uploaded.leased.push(batch);
                return Ok(());
            }
            self.release(std::slice::from_ref(&batch)).await?;
        }

        let pool = batch.pool;
        let upload_alone = async |root| {
            let alone = Batch {
                roots: vec![root],
                pool,
            };
            self.upload(&alone).await.map(|outcome| (alone, outcome))
        };
        let uploads = stream::iter(batch.roots).map(upload_alone);
        let outcomes: Vec<_> = uploads.buffered(CONCURRENT_ROOTS).try_collect().await?;

        for (alone, outcome) in outcomes {
            match outcome {
                Ok(()) => uploaded.leased.push(alone),
                Err(reason) => drop(uploaded.refused.insert(alone.roots[0], reason)),
            }
        }
        Ok(())
    }

    pub(super) async fn release(&self, leased: &[Batch]) -> Result<()> {
        for batch in leased {
            self.call(RestoreCall::Release(batch.roots[0])).await?;
        }
        Ok(())
    }

    /// Gives the cluster what it lacks of a batch. The inner error says why it does not have it.
    pub(super) async fn upload(&self, batch: &Batch) -> Result<Result<(), String>> {
        let with_size = |root: &Cid| Some((*root, *self.sizes.get(root)?));
        let Some(roots) = batch.roots.iter().map(with_size).collect() else {
            return Ok(Err(LACKS_BLOCKS.into()));
        };

        let pool = batch.pool;
        let mut step = self
            .client
            .restore_step(&RestoreCall::Upload { roots, pool })
            .await;
        loop {
            let reply = match self.unless_refused(step)? {
                Ok(reply) => reply,
                Err(reason) => return Ok(Err(reason)),
            };
            if reply.wanted.is_empty() {
                self.record(|restored| restored.warnings.extend(reply.warnings));
                return Ok(Ok(()));
            }

            let (sender, car) = mpsc::channel(4);
            let sending = self.client.restore_blocks(&reply.id, car);
            let (is_complete, next) = tokio::join!(self.write_car(&reply.wanted, sender), sending);
            if !is_complete? {
                let reason =
                    "a block in the backup is damaged; run `ipfs-kit cluster backups verify`";
                return Ok(Err(reason.into()));
            }
            step = next;
        }
    }

    /// Sends the wanted blocks as a CAR. Returns false if the destination lacks one.
    async fn write_car(
        &self,
        wanted: &[String],
        mut car: mpsc::Sender<io::Result<Bytes>>,
    ) -> Result<bool> {
        let mut first = car::header(&[]);
        let mut unsent = HashMap::<Key, Vec<Cid>>::new();
        for cid in wanted.iter().filter_map(|text| cid::parse(text).ok()) {
            match pack::inline_data(&cid) {
                Some(data) => first.extend([&car::section_head(&cid, data.len()), data].concat()),
                None => unsent.entry(Key::of(&cid)).or_default().push(cid),
            }
        }

        // If the node has stopped reading, its reply says why.
        if car.send(Ok(first.into())).await.is_err() {
            return Ok(true);
        }

        let keys = unsent.keys().copied().collect();
        let mut packs = std::pin::pin!(self.index.read(self.destination, keys));
        while let Some(blocks) = packs.try_next().await? {
            let mut piece = Vec::new();
            for block in &blocks {
                for cid in unsent.remove(&Key::of(block.cid())).unwrap_or_default() {
                    piece.extend(car::section_head(&cid, block.data().len()));
                    piece.extend_from_slice(block.data());
                }
                self.count_sent(block.data().len());
            }

            if car.send(Ok(piece.into())).await.is_err() {
                return Ok(true);
            }
        }
        Ok(unsent.is_empty())
    }

    fn count_sent(&self, bytes: usize) {
        let mut tally = self.tally.lock();
        tally.sent_blocks += 1;
        tally.restored.sent_bytes += bytes as u64;
        self.observer
            .progress(tally.sent_blocks, tally.restored.sent_bytes);
    }
}
