//! Deletes old backups, and the blocks that no other needs. Start with [`prune`].
//!
//! Every step leaves a valid destination: manifests go before what they name, and a pack goes after
//! its needed blocks are in a new one.

use std::{
    collections::{BTreeMap, HashSet},
    mem,
    num::NonZeroUsize,
};

use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_backup::{
    Copies, Destination, UNFINISHED,
    index::{FaultKind, Index},
    pack::{self, INDEXES, Key, PACKS, PackBuilder, Place, index_name, pack_name},
};
use ipfs_kit_base::Kind;

use super::{
    Backup, Observer, Result,
    lock::Lock,
    manifest::{self, BACKUPS, Backups},
};

/// A pack is written anew when less than this percentage of it is needed.
const MIN_NEEDED_PERCENT: u64 = 75;

#[derive(Default, Serialize, JsonSchema)]
pub struct Pruned {
    /// ID of a backup that was deleted
    pub deleted: Vec<String>,
    /// ID of a backup that stays
    pub kept: Vec<String>,
    /// Bytes by which the destination has shrunk
    pub freed_bytes: u64,
    /// Bytes of deleted objects that a bucket with versioning keeps as noncurrent versions
    pub retained_bytes: u64,
}

/// One prune in progress.
struct Run<'a> {
    destination: &'a Destination,
    lock: &'a Lock<'a>,
    observer: &'a dyn Observer,
    deleted_bytes: u64,
    written_bytes: u64,
}

/// Keeps the last `keep` backups of each cluster, and its last complete one.
pub async fn prune(
    destination: &Destination,
    keep: NonZeroUsize,
    observer: &dyn Observer,
) -> Result<Pruned> {
    let lock = Lock::exclusive(destination, observer).await?;
    let run = Run {
        destination,
        lock: &lock,
        observer,
        deleted_bytes: 0,
        written_bytes: 0,
    };
    lock.around(Box::pin(run.prune(keep.get()))).await
}

impl Run<'_> {
    async fn prune(mut self, keep: usize) -> Result<Pruned> {
        let Backups {
            readable,
            unreadable,
        } = Backups::of(self.destination).await?;
        let (mut index, faults) = Index::load(self.destination, false).await?;

        let (kept, old) = self.choose(readable, keep, &mut index).await?;
        self.check(&kept, &unreadable, &mut index)?;

        let kept_ids = Vec::from_iter(kept.iter().map(|backup| backup.id.clone()));
        self.delete_documents(&kept_ids).await?;

        let needed = index.reached_from(kept.iter().flat_map(|backup| &backup.manifest.roots));
        let by_pack = index.by_pack(needed);
        self.delete_unneeded(&index, &by_pack).await?;
        self.rewrite_sparse(&index, by_pack).await?;

        // No backup that stays needs a pack that is missing.
        for fault in faults {
            if fault.kind == FaultKind::Missing {
                self.delete(&index_name(&fault.id), 0).await?;
            }
        }

        let is_retained = self.destination.storage.keeps_deleted();
        let retained_bytes = if is_retained { self.deleted_bytes } else { 0 };
        let freed_bytes = self.deleted_bytes - retained_bytes;
        Ok(Pruned {
            deleted: old
                .into_iter()
                .map(|backup| backup.id)
                .chain(unreadable)
                .collect(),
            kept: kept_ids,
            freed_bytes: freed_bytes.saturating_sub(self.written_bytes),
            retained_bytes,
        })
    }

    /// Divides the backups into those that stay and the others, each oldest first.
    async fn choose(
        &self,
        backups: Vec<Backup>,
        keep: usize,
        index: &mut Index,
    ) -> Result<(Vec<Backup>, Vec<Backup>)> {
        let mut counts = BTreeMap::<String, usize>::new();
        let mut with_complete = HashSet::new();
        let mut kept = Vec::new();
        let mut old = Vec::new();

        for backup in backups.into_iter().rev() {
            let cluster = &backup.manifest.cluster;
            let count = counts.entry(cluster.clone()).or_default();
            *count += 1;

            let is_last_complete =
                !with_complete.contains(cluster) && self.is_complete(&backup, index).await?;
            if is_last_complete {
                with_complete.insert(cluster.clone());
            }

            let list = if *count <= keep || is_last_complete {
                &mut kept
            } else {
                &mut old
            };
            list.insert(0, backup);
        }
        Ok((kept, old))
    }

    async fn is_complete(&self, backup: &Backup, index: &mut Index) -> Result<bool> {
        let mut roots = backup.manifest.roots.iter();
        if roots.any(|root| index.size_of(root).is_none()) {
            return Ok(false);
        }

        for name in backup.documents() {
            if self.destination.check_copies(&name, false).await? == Copies::Lost {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Refuses while it is unknown which blocks a backup that stays needs: those below a lost block
    /// seem unneeded, and are needed again once that is saved anew.
    fn check(&self, kept: &[Backup], unreadable: &[String], index: &mut Index) -> Result<()> {
        let refuse =
            |problem: String| Err(self.destination.refusal(Kind::Corrupt, &problem).into());
        let Some(oldest) = kept.first() else {
            return refuse("has no finished backup, so nothing was deleted".into());
        };

        let is_recent = |id: &&String| manifest::number_of(id) >= manifest::number_of(&oldest.id);
        if let Some(id) = unreadable.iter().find(is_recent) {
            return refuse(format!(
                "has the unreadable backup {id}, so nothing was deleted; to give it up, delete \
                 {BACKUPS}/{id}.manifest.a and .b"
            ));
        }

        for backup @ Backup { id, .. } in kept {
            if backup.has_lost_content(index) {
                return refuse(format!(
                    "has lost blocks of the backup {id}, so nothing was deleted; make a backup, \
                     which saves them again if the cluster has them, or keep fewer backups"
                ));
            }
        }
        Ok(())
    }

    async fn delete(&mut self, name: &str, bytes: u64) -> Result<()> {
        self.destination.storage.delete(name).await?;
        self.deleted_bytes += bytes;
        Ok(())
    }

    /// Deletes the documents of all other backups, also of interrupted ones.
    async fn delete_documents(&mut self, kept: &[String]) -> Result<()> {
        let objects = self.destination.storage.list(BACKUPS).await?;
        let is_old = |object: &str| {
            manifest::id_in(object).is_some_and(|id| !kept.iter().any(|kept| kept == id))
        };
        let (manifests, others): (Vec<_>, Vec<_>) = objects
            .into_iter()
            .filter(|(object, _)| is_old(object))
            .partition(|(object, _)| manifest::is_manifest(object));

        for (object, bytes) in manifests.into_iter().chain(others) {
            self.lock.renew().await?;
            self.delete(&format!("{BACKUPS}/{object}"), bytes).await?;
        }
        Ok(())
    }

    /// Deletes the packs without a needed block, and what interrupted writes have left.
    async fn delete_unneeded(
        &mut self,
        index: &Index,
        needed: &BTreeMap<usize, Vec<(Key, Place)>>,
    ) -> Result<()> {
        for position in (0..index.packs.len()).filter(|position| !needed.contains_key(position)) {
            self.delete_pack(index, position).await?;
        }

        for folder in [BACKUPS, INDEXES, PACKS] {
            for (name, bytes) in self.destination.storage.list(folder).await? {
                if name.starts_with(UNFINISHED) {
                    self.delete(&format!("{folder}/{name}"), bytes).await?;
                }
            }
        }
        Ok(())
    }

    async fn delete_pack(&mut self, index: &Index, position: usize) -> Result<()> {
        let pack = &index.packs[position];
        self.lock.renew().await?;

        // An index without its pack would look like a loss.
        self.delete(&index_name(&pack.id), 0).await?;
        self.delete(&pack_name(&pack.id), pack.bytes).await
    }

    /// Moves the needed blocks of sparse and of damaged packs into new ones.
    async fn rewrite_sparse(
        &mut self,
        index: &Index,
        needed: BTreeMap<usize, Vec<(Key, Place)>>,
    ) -> Result<()> {
        let mut new = PackBuilder::default();
        let mut emptied = Vec::new();
        let mut moved_blocks = 0;
        let mut moved_bytes = 0;

        for (position, wanted) in needed {
            let pack = &index.packs[position];
            let bytes: u64 = wanted.iter().map(|(_, place)| u64::from(place.bytes)).sum();
            if !pack.is_damaged && !is_sparse(bytes, wanted.len(), pack.bytes) {
                continue;
            }

            let keys = Vec::from_iter(wanted.iter().map(|(key, _)| *key));
            let blocks = pack::read_blocks(self.destination, &pack.id, wanted).await?;
            for (key, block) in keys.iter().zip(blocks) {
                let block = block.ok_or_else(|| {
                    let problem = format!(
                        "has the damaged object {}; run `ipfs-kit cluster backups verify`, and \
                         then make a backup",
                        pack_name(&pack.id)
                    );
                    self.destination.refusal(Kind::Corrupt, &problem)
                })?;
                new.add_with_links(&block, index.links_of(key));
            }

            emptied.push(position);
            moved_blocks += keys.len() as u64;
            moved_bytes += bytes;
            self.observer.progress(moved_blocks, moved_bytes);
            if new.is_full() {
                self.replace(index, mem::take(&mut emptied), mem::take(&mut new))
                    .await?;
            }
        }

        if new.is_empty() {
            return Ok(());
        }
        self.replace(index, emptied, new).await
    }

    async fn replace(&mut self, index: &Index, old: Vec<usize>, new: PackBuilder) -> Result<()> {
        let (_, written, _) = new.write(self.destination).await?;
        self.written_bytes += written.bytes;

        for position in old {
            self.delete_pack(index, position).await?;
        }
        Ok(())
    }
}

/// Whether writing `blocks` of `needed` bytes anew would save enough of a pack of `total` bytes.
fn is_sparse(needed: u64, blocks: usize, total: u64) -> bool {
    /// More than the headers of a pack, and the length before a block.
    const PACK_OVERHEAD: u64 = 4_096;
    const BLOCK_OVERHEAD: u64 = 4;

    let new = PACK_OVERHEAD + needed + BLOCK_OVERHEAD * blocks as u64;
    new * 100 < total * MIN_NEEDED_PERCENT
}
