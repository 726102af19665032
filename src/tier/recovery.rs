//! Recovery from a bucket: saves the list of pins there, and lets a new node take over that list
//! and copies of another node's packs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;

use ipfs_kit_base::{Cid, HasKind, Kind, LinkedBlock, PeerId, id_text, random, spawn_blocking};
use ipfs_kit_store::{
    Pin, StoreError,
    blocks::{Amount, ArchivedBlock},
};

use super::{
    Depth, Result, Tiers,
    bucket::Bucket,
    format::{self, INDEXES, IndexPlace, LINKS, NewPack, OWNER, PINS, car_name},
    objects::{Expected, Listing, unless_damaged},
    ownership::MAX_OWNER_BYTES,
    packs::Car,
};

/// The result of [`Tiers::adopt`].
#[derive(Default)]
pub struct Adopted {
    pub folder: String,
    /// The blocks that this node lacked.
    pub added: Amount,
    pub pins: Vec<Pin>,
    /// Whether content was archived after the list of pins was written.
    pub is_list_outdated: bool,
    /// Whether the generation names another list than the one that is there.
    pub is_list_replaced: bool,
    /// Why objects were skipped.
    pub damaged: Vec<String>,
}

impl Tiers {
    /// Writes the list of pins to each tier named in `branches`, with copies of the blocks given
    /// for it. `complete_at` is the value of [`Tiers::moves`] before the pins were read; `None` if
    /// content was being added, whose root the pins may lack.
    pub async fn save_pins(
        &self,
        pins: Vec<Pin>,
        mut branches: BTreeMap<String, Vec<Cid>>,
        complete_at: Option<u64>,
        is_private: bool,
    ) -> Result<()> {
        let list = spawn_blocking(move || format::encode_pins(pins))
            .await
            .map_err(|_| StoreError::Closed)?;

        let _work = self.work.lock().await;
        let mut result = Ok(());
        for bucket in self.buckets_with_lists() {
            let Some(cids) = branches.remove(&bucket.spec.name) else {
                continue;
            };

            // The new list is saved even if the upload fails. Old branch objects are deleted only
            // after that, because the old list needs them.
            let uploaded = self.upload_branches(&bucket, cids).await;
            let is_complete = uploaded.is_ok() && complete_at == Some(self.moves());
            let saved = self
                .save_list(&bucket, &list, is_complete, is_private)
                .await;
            match saved.and(uploaded) {
                // A refused deletion is reported by the bucket's alert.
                Ok(unneeded) => _ = self.delete_branches(&bucket, unneeded).await,
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// Whether a tier lacks its list of pins or a branch object, or has packs that are newer than
    /// its list.
    pub fn needs_list(&self) -> bool {
        self.buckets_with_lists().iter().any(|bucket| {
            matches!(self.catalog.saved_pins(bucket), Ok(None))
                || self
                    .catalog
                    .branch_objects(bucket)
                    .is_ok_and(|objects| objects.values().any(Option::is_none))
                || self
                    .catalog
                    .ownership(bucket)
                    .is_ok_and(|own| own.generation.is_list_outdated)
        })
    }

    /// The tiers that have content, and that this repo may change.
    pub fn with_lists(&self) -> Vec<String> {
        self.buckets_with_lists()
            .iter()
            .map(|bucket| bucket.spec.name.clone())
            .collect()
    }

    fn buckets_with_lists(&self) -> Vec<Arc<Bucket>> {
        let mut buckets = self.catalog.buckets();
        buckets
            .retain(|bucket| self.catalog.has_content(bucket) && self.check_owner(bucket).is_ok());
        buckets
    }

    async fn save_list(
        &self,
        bucket: &Bucket,
        list: &Bytes,
        is_complete: bool,
        is_private: bool,
    ) -> Result<()> {
        if self.catalog.ownership(bucket)?.generation.is_private != is_private {
            self.advance_with(bucket, &|next| next.is_private = is_private)
                .await?;
        }

        let digest = Some(format::digest(list).to_vec());
        if self.catalog.saved_pins(bucket)? != digest {
            // Before the generation is raised, so that the write fails if a newer repo has written
            // a list since.
            let expected = match self.catalog.ownership(bucket)?.conditional_writes {
                Some(true) => bucket.version_of(PINS).await?,
                _ => Expected::Any,
            };

            // After a crash the bucket may have either list.
            self.catalog.set_saved_pins(bucket, None).await?;
            self.advance_with(bucket, &|next| next.list = format::fingerprint(list))
                .await?;
            if !bucket.put_if(PINS, list.clone(), expected).await?
                && unless_damaged(bucket.get(&bucket.folder, PINS, None).await)?.as_ref()
                    != Some(list)
            {
                let message = format!(
                    "{}/{PINS} was changed by another writer; try again",
                    bucket.url()
                );
                return Err(StoreError::tier(Kind::Busy, message));
            }
            self.catalog.set_saved_pins(bucket, digest).await?;
        }

        if is_complete && self.catalog.ownership(bucket)?.generation.is_list_outdated {
            self.advance_with(bucket, &|next| next.is_list_outdated = false)
                .await?;
        }
        Ok(())
    }

    /// Whether [`Tiers::adopt`] would take over the folder of another node that was private.
    pub async fn is_folder_private(&self, tier: &str, from: Option<&str>) -> Result<bool> {
        let _work = self.work.lock().await;
        let bucket = self.catalog.bucket(Some(tier))?;
        if self.recovers_own_folder(&bucket, from).await? {
            return Ok(false);
        }

        let folder = choose_folder(&bucket, from).await?;
        let owner = unless_damaged(bucket.get(&folder, OWNER, Some(0..MAX_OWNER_BYTES)).await)?;
        let generation = owner.and_then(|owner| format::decode_owner(&owner));
        Ok(generation.is_some_and(|found| found.is_private))
    }

    /// Takes over the blocks in the folder that begins with `from`, or in the only other one, and
    /// passes each of its CIDs to `on_block`. The packs are copied, as their node may still run and
    /// delete them. The caller holds [`Blocks::adding`](ipfs_kit_store::Blocks::adding) until it has
    /// pinned.
    pub async fn adopt(
        &self,
        tier: &str,
        from: Option<&str>,
        on_block: &mut (dyn FnMut(&Cid) + Send),
    ) -> Result<Adopted> {
        let folder = self.prepare_recovery(tier, from).await?;

        // The check makes blocks whose packs are lost count as missing, so that they are recovered
        // too.
        if let Some(failure) = self.check(Depth::Requested(0.0)).await.failures.pop() {
            return Err(failure);
        }

        let _work = self.work.lock().await;
        let bucket = self.catalog.bucket(Some(tier))?;
        self.check_owner(&bucket)?;
        let mut adoption = Adoption {
            tiers: self,
            listing: bucket.objects(&folder).await?,
            bucket: &bucket,
            on_block,
            adopted: Adopted {
                folder,
                ..Adopted::default()
            },
        };

        adoption.take_packs().await?;
        adoption.take_branches().await?;
        adoption.take_list().await?;

        self.note_move();
        Ok(adoption.adopted)
    }

    /// Returns the folder to recover from. A repo that no longer owns its folder recovers from
    /// that, into a new one.
    async fn prepare_recovery(&self, tier: &str, from: Option<&str>) -> Result<String> {
        let _work = self.work.lock().await;
        let bucket = self.catalog.bucket(Some(tier))?;
        if self.recovers_own_folder(&bucket, from).await? {
            self.move_to_new_folder(&bucket).await?;
            return Ok(bucket.folder.clone());
        }
        choose_folder(&bucket, from).await
    }

    /// Whether this repo has lost the ownership of its folder, and `from` names no other.
    async fn recovers_own_folder(&self, bucket: &Bucket, from: Option<&str>) -> Result<bool> {
        self.read_owner(bucket).await?;
        let is_meant = from.is_none_or(|from| bucket.folder.starts_with(from));
        Ok(is_meant && self.check_owner(bucket).is_err())
    }
}

/// A running [`Tiers::adopt`].
struct Adoption<'a> {
    tiers: &'a Tiers,
    bucket: &'a Bucket,
    /// The objects of the folder that is recovered.
    listing: Listing,
    on_block: &'a mut (dyn FnMut(&Cid) + Send),
    adopted: Adopted,
}

impl Adoption<'_> {
    async fn take_list(&mut self) -> Result<()> {
        let folder = &self.adopted.folder;
        let owner = unless_damaged(
            self.bucket
                .get(folder, OWNER, Some(0..MAX_OWNER_BYTES))
                .await,
        )?;
        let list = unless_damaged(self.bucket.get(folder, PINS, None).await)?;

        match list.as_deref().and_then(format::decode_pins) {
            Some(pins) => self.adopted.pins = pins,
            None => self.adopted.damaged.push(format!(
                "the list of pins, {folder}/{PINS}, is missing or damaged"
            )),
        }

        // Earlier releases wrote no generation.
        let generation = owner.and_then(|owner| format::decode_owner(&owner));
        self.adopted.is_list_outdated =
            generation.map_or(self.adopted.pins.is_empty(), |found| found.is_list_outdated);
        let fingerprints = generation
            .and_then(|found| found.list)
            .zip(list.as_deref().and_then(format::fingerprint));
        self.adopted.is_list_replaced =
            fingerprints.is_some_and(|(latest, stored)| latest != stored);
        Ok(())
    }

    /// Stores the copies of blocks with links on the disk. The pins that need a damaged one are
    /// incomplete.
    async fn take_branches(&mut self) -> Result<()> {
        let blocks = self.tiers.blocks();
        let names: Vec<String> = self
            .listing
            .keys()
            .filter(|name| name.ends_with(LINKS))
            .cloned()
            .collect();

        for name in names {
            let Some(car) =
                unless_damaged(self.bucket.get(&self.adopted.folder, &name, None).await)?
            else {
                continue;
            };
            let (mut missing, _) = spawn_blocking(move || format::read_car(car))
                .await
                .map_err(|_| StoreError::Closed)?;
            missing.retain(|found| blocks.claim(found.block.cid()).is_none());
            for found in &missing {
                self.adopted.added.count(found.block.data().len() as u32);
            }

            // A put that waited for space would wait for the lock `work`.
            blocks.put_needed(missing).await?;
        }
        blocks.sync().await
    }

    async fn take_packs(&mut self) -> Result<()> {
        let indexes = self
            .bucket
            .objects(&format!("{}/{INDEXES}", self.adopted.folder))
            .await?;
        let stored: BTreeSet<u64> = self
            .listing
            .keys()
            .filter_map(|name| format::pack_of_car(name))
            .collect();
        let indexed: BTreeSet<u64> = self
            .listing
            .keys()
            .chain(indexes.keys())
            .filter_map(|name| format::pack_of_index(name))
            .collect();

        // Missing packs come last: they are no loss if others have their blocks.
        let packs: Vec<u64> = stored
            .iter()
            .chain(indexed.difference(&stored))
            .copied()
            .collect();
        for pack in packs {
            match self.take_pack(pack).await {
                Err(error) if error.kind() == Kind::Corrupt => {
                    self.adopted.damaged.push(error.to_string())
                }
                taken => taken?,
            }
        }
        Ok(())
    }

    async fn take_pack(&mut self, pack: u64) -> Result<()> {
        let blocks = self.tiers.blocks();
        let name = IndexPlace::of(pack, |name| self.listing.contains_key(name)).name(pack);
        let index = unless_damaged(self.bucket.get(&self.adopted.folder, &name, None).await)?;
        let Some(stubs) = index.and_then(|index| format::decode_index(&index, random::u64()))
        else {
            return self.take_by_reading(pack, None).await;
        };

        stubs.iter().for_each(|stub| (self.on_block)(&stub.cid));
        let missing: Vec<_> = stubs
            .iter()
            .filter(|stub| blocks.claim(&stub.cid).is_none())
            .cloned()
            .collect();
        if missing.is_empty() {
            return Ok(());
        }

        // A block that this node has found damaged may have come from this very object.
        let has_expected_size = self
            .listing
            .get(&car_name(pack))
            .is_some_and(|found| found.bytes == format::car_bytes(&stubs));
        if !has_expected_size || missing.iter().any(|stub| blocks.is_broken(&stub.cid)) {
            return self.take_by_reading(pack, Some(missing)).await;
        }

        let car = Car::Copied {
            folder: &self.adopted.folder,
            pack,
        };
        self.tiers.upload(self.bucket, car, &stubs).await?;
        self.put_stubs(&missing).await
    }

    /// Downloads a pack, and archives its intact blocks in a new one: those in `wanted`, or all if
    /// the pack has no index.
    async fn take_by_reading(
        &mut self,
        pack: u64,
        wanted: Option<Vec<ArchivedBlock>>,
    ) -> Result<()> {
        let car = self
            .bucket
            .get(&self.adopted.folder, &car_name(pack), None)
            .await?;
        let extract = move || match wanted {
            Some(stubs) => intact_blocks(&car, stubs),
            None => format::read_car(car),
        };
        let (intact, is_whole) = spawn_blocking(extract)
            .await
            .map_err(|_| StoreError::Closed)?;

        let mut new = NewPack::new(random::u64());
        for found in intact {
            (self.on_block)(found.block.cid());
            if self.tiers.blocks().claim(found.block.cid()).is_none() {
                new.push(found);
            }
        }
        if !new.stubs.is_empty() {
            self.tiers
                .upload(self.bucket, Car::Built(new.car), &new.stubs)
                .await?;
            self.put_stubs(&new.stubs).await?;
        }

        if !is_whole {
            let object = format!("{}/{}", self.adopted.folder, car_name(pack));
            self.adopted.damaged.push(format!(
                "the object {object} is damaged; its intact blocks were recovered"
            ));
        }
        Ok(())
    }

    async fn put_stubs(&mut self, stubs: &[ArchivedBlock]) -> Result<()> {
        self.tiers.blocks().put_stubs(stubs).await?;
        for stub in stubs {
            self.adopted.added.count(stub.size);
        }

        self.tiers
            .advance_with(self.bucket, &|next| next.is_list_outdated = true)
            .await
    }
}

/// Reads the blocks of `stubs` from `car`. Returns the intact ones, and whether all are intact.
fn intact_blocks(car: &Bytes, stubs: Vec<ArchivedBlock>) -> (Vec<LinkedBlock>, bool) {
    let count = stubs.len();
    let read = |stub: ArchivedBlock| {
        Some(LinkedBlock {
            block: format::block_at(car, stub.cid, stub.at.offset, stub.size)?,
            links: stub.links,
        })
    };

    let intact: Vec<_> = stubs.into_iter().filter_map(read).collect();
    let is_whole = intact.len() == count;
    (intact, is_whole)
}

/// The only node folder whose name starts with `from` or, without that, the only folder of another
/// node.
async fn choose_folder(bucket: &Bucket, from: Option<&str>) -> Result<String> {
    let mut all = bucket.folders().await?;
    all.retain(|folder| {
        folder
            .split_once('-')
            .is_some_and(|(peer, _)| id_text::decode::<PeerId>(peer).is_ok())
    });

    let fits =
        |folder: &&String| from.map_or(**folder != bucket.folder, |from| folder.starts_with(from));
    let url = &bucket.spec.url;
    match Vec::from_iter(all.iter().filter(fits))[..] {
        [only] => Ok(only.clone()),
        _ if all.is_empty() => Err(StoreError::tier(
            Kind::NotFound,
            format!("no node has archived to {url}; check the prefix"),
        )),
        _ => Err(StoreError::tier(
            Kind::Invalid,
            format!(
                "choose one of the folders in {url} with `--from`: {}; this node's is {}",
                all.join(", "),
                bucket.folder
            ),
        )),
    }
}
