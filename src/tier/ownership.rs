//! Decides whether this repo may change its folder in a bucket. A copy or a restored snapshot of a
//! repo knows the same objects, and would delete or overwrite what a newer one needs.
//!
//! The object `owner` has a generation, which the repo raises with each change. A repo that finds
//! one that it has not written never changes that folder again. It can move to a new one. All
//! callers hold the lock `work`.

use std::{
    os::unix::fs::MetadataExt,
    path::Path,
    sync::{Arc, atomic::Ordering},
    time::UNIX_EPOCH,
};

use futures::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Kind, cbor, random};
use ipfs_kit_store::StoreError;

use super::{
    Result, Tiers,
    bucket::Bucket,
    format::{self, Generation, IndexPlace, OWNER, car_name},
    objects::{Expected, unless_damaged},
};

pub(super) const MAX_OWNER_BYTES: u64 = 1_024;
/// The number of its own latest writes that a repo recognises.
const MAX_TOKENS: usize = 16;
/// Attempts to raise the generation.
const MAX_ATTEMPTS: usize = 3;
const CONCURRENT_COPIES: usize = 8;

/// What a repo knows about the ownership of a folder.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Ownership {
    /// The last generation that this repo has written; number 0 before the first.
    pub generation: Generation,
    /// The tokens of this repo's latest writes. An abandoned write may still have reached the
    /// bucket.
    tokens: Vec<u64>,
    /// Whether another repo has changed the folder since.
    pub is_superseded: bool,
    /// Whether the server honours conditional writes; `None` before the test.
    pub conditional_writes: Option<bool>,
    /// The target of a move that has begun, with the identity of the repo that has begun it.
    next_folder: Option<(String, Vec<u8>)>,
}

/// The object `owner` as it was read.
pub(super) struct StoredOwner {
    pub generation: Option<Generation>,
    version: Expected,
}

/// Identifies a folder by its inode and time of creation: a rename keeps them, a copy does not. The
/// device number is left out, because it can change with each boot.
pub(super) fn identify(folder: &Path) -> Vec<u8> {
    let created = |found: &std::fs::Metadata| found.created().ok()?.duration_since(UNIX_EPOCH).ok();
    let identity = folder
        .metadata()
        .ok()
        .map(|found| (found.ino(), created(&found)));
    cbor::to_vec(&identity)
}

impl Tiers {
    /// Fails if this repo is known not to own the folder. Sends no request.
    pub(super) fn check_owner(&self, bucket: &Bucket) -> Result<()> {
        let tier = &bucket.spec.name;
        let message = if self.catalog.ownership(bucket)?.is_superseded {
            format!(
                "this repo can only read the tier {tier}: the bucket has newer changes, so the \
                 repo was restored from a snapshot or has a clone; run \
                 `ipfs-kit tier recover {tier}` to copy everything to a folder of its own"
            )
        } else if self.is_copy(bucket)? {
            format!(
                "this repo is a copy, and can only read the tier {tier}; repeat \
                 `ipfs-kit tier add` to copy its packs to a folder of its own"
            )
        } else {
            return Ok(());
        };
        Err(StoreError::tier(Kind::Denied, message))
    }

    pub(super) fn is_copy(&self, bucket: &Bucket) -> Result<bool> {
        Ok(self.catalog.owner(bucket)?.as_ref() != Some(&self.folder_id))
    }

    /// Reads the folder's generation, and records if that supersedes this repo.
    pub(super) async fn read_owner(&self, bucket: &Bucket) -> Result<StoredOwner> {
        let own = self.catalog.ownership(bucket)?;
        let (bytes, version) = bucket.get_versioned(OWNER, MAX_OWNER_BYTES).await?;
        let generation = format::decode_owner(&bytes);

        let is_newer = match generation {
            _ if own.is_superseded => false,
            Some(found) => {
                found.number >= own.generation.number && !own.tokens.contains(&found.token)
            }
            // An earlier release has written the folder, or the object is lost.
            None => self.has_foreign_pack(bucket).await?,
        };
        if is_newer && generation != Some(own.generation) {
            let superseded = Ownership {
                is_superseded: true,
                ..own
            };
            self.catalog.set_ownership(bucket, &superseded).await?;
        }

        Ok(StoredOwner {
            generation,
            version,
        })
    }

    /// Whether the folder has a complete pack that this repo has not recorded.
    async fn has_foreign_pack(&self, bucket: &Bucket) -> Result<bool> {
        let listing = bucket.objects(&bucket.folder).await?;
        let packs: Vec<u64> = listing
            .keys()
            .filter_map(|name| format::pack_of_car(name))
            .collect();

        for pack in packs {
            if self.catalog.pack(pack).is_none() {
                let index = IndexPlace::of(pack, |name| listing.contains_key(name)).name(pack);
                if unless_damaged(bucket.peek(&index).await)?.is_some() {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Raises the generation, which fences off every other repo that knows this folder. Fails if
    /// another repo has raised it first.
    pub(super) async fn advance(&self, bucket: &Bucket) -> Result<()> {
        self.advance_with(bucket, &|_| ()).await
    }

    /// As [`Tiers::advance`], and changes what the generation says about the list of pins.
    pub(super) async fn advance_with(
        &self,
        bucket: &Bucket,
        change: &(dyn Fn(&mut Generation) + Sync),
    ) -> Result<()> {
        self.check_owner(bucket)?;

        for _ in 0..MAX_ATTEMPTS {
            let stored = self.read_owner(bucket).await?;
            self.check_owner(bucket)?;

            let mut own = self.catalog.ownership(bucket)?;
            let is_conditional = match own.conditional_writes {
                Some(known) => known,
                None => *own
                    .conditional_writes
                    .insert(bucket.honours_conditions().await?),
            };

            // An earlier write may have succeeded although its response was lost.
            if let Some(found) = stored
                .generation
                .filter(|found| found.number >= own.generation.number)
            {
                own.generation = found;
            }

            let mut next = Generation {
                number: own.generation.number + 1,
                token: random::u64(),
                ..own.generation
            };
            change(&mut next);

            // The token is durable first, so that this repo knows its own write after a crash.
            own.tokens.insert(0, next.token);
            own.tokens.truncate(MAX_TOKENS);
            self.catalog.set_ownership(bucket, &own).await?;

            let is_written = if is_conditional {
                bucket
                    .put_if(OWNER, format::encode_owner(next), stored.version)
                    .await?
            } else {
                bucket.put(OWNER, format::encode_owner(next)).await?;
                self.read_owner(bucket).await?.generation == Some(next)
            };
            if is_written {
                self.has_written.store(true, Ordering::Relaxed);
                own.generation = next;
                return self.catalog.set_ownership(bucket, &own).await;
            }
        }

        Err(StoreError::tier(
            Kind::Busy,
            format!(
                "failed to update {}/{OWNER}: the write did not take effect; try again",
                bucket.url()
            ),
        ))
    }

    /// Records whether the server at the tier's current address honours conditional writes.
    pub(super) async fn test_conditions(&self, bucket: &Bucket) -> Result<()> {
        let is_supported = bucket.honours_conditions().await?;

        let mut own = self.catalog.ownership(bucket)?;
        own.conditional_writes = Some(is_supported);
        self.catalog.set_ownership(bucket, &own).await
    }

    /// Has the server copy this repo's packs to a new folder, which the repo owns. The old folder
    /// stays as it is. After an interruption, the next call continues.
    pub(super) async fn move_to_new_folder(&self, old: &Bucket) -> Result<Arc<Bucket>> {
        let mut own = self.catalog.ownership(old)?;
        let begun = own
            .next_folder
            .take()
            .filter(|(_, repo)| *repo == self.folder_id);
        let folder = begun.map_or_else(|| self.new_folder_name(), |(folder, _)| folder);
        own.next_folder = Some((folder.clone(), self.folder_id.clone()));
        self.catalog.set_ownership(old, &own).await?;

        let new = self.connect(old.spec.clone(), folder)?;
        let sources = old.objects(&old.folder).await?;
        let copied = new.objects(&new.folder).await?;
        let mut packs = self.catalog.complete_packs(old);
        packs.retain(|(id, _)| {
            sources.contains_key(&car_name(*id)) && !copied.contains_key(&car_name(*id))
        });

        let target = &*new;
        let copies = stream::iter(packs).map(Ok).try_for_each_concurrent(
            CONCURRENT_COPIES,
            |(id, pack)| async move {
                let index = pack.index.name(id);
                unless_damaged(target.copy(&old.folder, &index, &index).await)?;
                target.copy(&old.folder, &car_name(id), &car_name(id)).await
            },
        );
        copies.await?;

        let ownership = Ownership {
            conditional_writes: own.conditional_writes,
            ..Ownership::default()
        };
        self.catalog.forget_etags(old).await?;
        self.catalog.set_ownership(&new, &ownership).await?;
        self.catalog.set_owner(&new, self.folder_id.clone()).await?;
        self.catalog.put_bucket(new.clone()).await?;
        self.note_move();
        Ok(new)
    }

    /// A name for a new folder: the peer id and a random suffix, because two repos may share a key.
    pub(super) fn new_folder_name(&self) -> String {
        format!("{}-{:08x}", self.repo.peer_id(), random::u64() as u32)
    }
}
