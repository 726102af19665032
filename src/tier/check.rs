//! Compares a bucket with the catalog, and repairs what can be repaired without another copy. Start
//! with [`Tiers::check`].

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Result, Tiers,
    bucket::Bucket,
    catalog::Pack,
    damage::Damage,
    format::{self, OWNER, PINS, car_name},
    objects::{Listing, ObjectInfo, unless_damaged},
};
use crate::{
    base::{Cid, HasKind, Kind, random, spawn_blocking},
    store::{StoreError, blocks::Stub},
};

/// The most damaged packs that a routine check asks for in vain. All packs of a bucket may be
/// frozen.
const MAX_ROUTINE_FAILURES: usize = 100;
/// Of a longer list of pins only the digest is compared, unless data is read.
const MAX_COMPARED_BYTES: u64 = 1 << 20;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Depth {
    /// A daemon's own check. It reads a damaged pack again only when its object has changed.
    Routine,
    /// Also reads so many percent of the packs, chosen at random.
    Requested(f64),
}

/// What a check has done.
#[derive(Default)]
pub(crate) struct Checked {
    pub packs: u64,
    pub read_packs: u64,
    pub read_bytes: u64,
    pub repaired: Vec<String>,
    /// Why tiers could not be checked.
    pub failures: Vec<StoreError>,
    /// Why repairs could not be made.
    pub obstacles: Vec<StoreError>,
}

/// A pack whose blocks count as absent.
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct DamagedPack {
    /// The tier's name
    pub tier: String,
    /// The URL of its object
    pub object: String,
    /// The blocks that this node has nowhere else
    pub blocks: u64,
    /// What is wrong with it
    pub reason: String,
}

impl Tiers {
    /// Checks every tier. [`Tiers::damaged`] has the damage that remains.
    pub async fn check(&self, depth: Depth) -> Checked {
        let mut done = Checked::default();
        for bucket in self.catalog.buckets() {
            let mut check = Check {
                tiers: self,
                bucket: &bucket,
                depth,
                done: &mut done,
            };
            if let Err(error) = Box::pin(check.run()).await {
                done.failures.push(error);
            }
        }

        match Box::pin(self.blocks().repair_from_cache()).await {
            Ok(0) => {}
            Ok(blocks) => done.repaired.push(format!(
                "{blocks} lost block(s) were taken from the disk cache"
            )),
            Err(error) => done.obstacles.push(error),
        }
        done
    }

    /// The damaged packs that have blocks. Sends no request.
    pub fn damaged(&self) -> Vec<DamagedPack> {
        self.blocks()
            .broken_packs()
            .into_iter()
            .filter_map(|(id, blocks)| self.describe_damage(id, blocks))
            .collect()
    }

    pub(super) fn describe_damage(&self, id: u64, blocks: u64) -> Option<DamagedPack> {
        let bucket = self.object(id).ok()?.bucket;
        Some(DamagedPack {
            tier: bucket.spec.name.clone(),
            object: format!("{}/{}", bucket.url(), car_name(id)),
            blocks,
            reason: self
                .catalog
                .damage(id)
                .map_or_else(|| "a read has failed".into(), |damage| damage.reason),
        })
    }
}

/// The check of one tier. It takes the lock `work` only for its changes, so packs come and go
/// meanwhile.
struct Check<'a> {
    tiers: &'a Tiers,
    bucket: &'a Bucket,
    depth: Depth,
    done: &'a mut Checked,
}

impl Check<'_> {
    async fn run(&mut self) -> Result<()> {
        // The catalog first: the listing need not have a pack that is completed during it.
        let packs = BTreeMap::from_iter(self.tiers.catalog.complete_packs(self.bucket));
        let listing = self.bucket.objects(&self.bucket.folder).await?;
        self.done.packs += packs.len() as u64;

        self.find_missing(&packs, &listing).await?;
        self.check_owner_and_list(&listing).await?;
        self.find_frozen(&packs, &listing).await?;
        self.learn_etags(&packs, &listing).await?;

        let mut to_read = self.review_suspects(&packs, &listing).await?;
        to_read.extend(self.sample(&packs));
        self.read_packs(to_read, &listing).await?;

        let deleted = self.delete_replaced().await;
        self.done.obstacles.extend(deleted.err());
        Ok(())
    }

    fn is_marked(&self, pack: u64) -> bool {
        self.tiers.catalog.damage(pack).is_some()
    }

    fn read_percent(&self) -> f64 {
        match self.depth {
            Depth::Routine => 0.0,
            Depth::Requested(percent) => percent,
        }
    }

    fn url(&self, name: &str) -> String {
        format!("{}/{name}", self.bucket.url())
    }

    /// Takes the lock `work`. Fails if the tier has got another address or folder since the check
    /// began.
    async fn lock_work(&self) -> Result<tokio::sync::MutexGuard<'_, ()>> {
        let guard = self.tiers.work.lock().await;
        let name = &self.bucket.spec.name;
        if !std::ptr::eq(&*self.tiers.catalog.bucket(Some(name))?, self.bucket) {
            return Err(StoreError::tier(
                Kind::Busy,
                format!("the tier {name} was changed during its check; try again"),
            ));
        }
        Ok(guard)
    }

    async fn find_missing(&self, packs: &BTreeMap<u64, Pack>, listing: &Listing) -> Result<()> {
        let broken = self.tiers.blocks().broken_packs();
        let mut found = Vec::new();
        for (id, pack) in packs {
            // A marked pack without broken stubs is marked again: it may have got its stubs after
            // its damage.
            let damage = self
                .tiers
                .catalog
                .damage(*id)
                .or_else(|| pack.damage_in(listing.get(&car_name(*id))));
            found.extend(
                damage
                    .filter(|_| !broken.contains_key(id))
                    .map(|damage| (*id, damage)),
            );
        }
        self.tiers.record_damage(found).await
    }

    /// A listing does not show that an object is frozen. Lifecycle rules go by age, so this asks
    /// from the oldest pack on until one can be read.
    async fn find_frozen(&self, packs: &BTreeMap<u64, Pack>, listing: &Listing) -> Result<()> {
        let mut unmarked: Vec<u64> = packs
            .keys()
            .copied()
            .filter(|id| !self.is_marked(*id))
            .collect();
        unmarked.sort_by_cached_key(|id| {
            listing
                .get(&car_name(*id))
                .map(|found| (is_small(found), found.modified_ms))
        });

        let mut frozen = Vec::new();
        let mut result = Ok(());
        for id in unmarked {
            match self.bucket.peek(&car_name(id)).await {
                Err(error) if error.kind() == Kind::Corrupt => {
                    frozen.push((id, Damage::of_object(error)))
                }
                last => {
                    result = last.map(drop);
                    break;
                }
            }
        }

        self.tiers.record_damage(frozen).await.and(result)
    }

    /// Packs of earlier releases, and those of a tier that has moved, get the ETags that they have
    /// now.
    async fn learn_etags(&self, packs: &BTreeMap<u64, Pack>, listing: &Listing) -> Result<()> {
        let _work = self.lock_work().await?;
        let learn = |id: &u64| {
            let pack = self
                .tiers
                .catalog
                .pack(*id)
                .filter(|pack| pack.etag.is_none() && !self.is_marked(*id))?;
            let etag = listing.get(&car_name(*id))?.etag.clone()?;
            Some((
                *id,
                Pack {
                    etag: Some(etag),
                    ..pack
                },
            ))
        };
        let learned = packs.keys().filter_map(learn).collect();
        self.tiers.catalog.set_packs(learned).await
    }

    async fn check_owner_and_list(&mut self, listing: &Listing) -> Result<()> {
        let Check { tiers, bucket, .. } = *self;
        let work = self.lock_work().await?;

        let stored = tiers.read_owner(bucket).await?.generation;
        let mut repaired = Vec::new();
        let mut repair = tiers.check_owner(bucket);
        if repair.is_ok()
            && stored.unwrap_or_default().number
                < tiers.catalog.ownership(bucket)?.generation.number
        {
            repair = tiers.advance(bucket).await;
            repaired.extend(
                repair
                    .is_ok()
                    .then(|| format!("{} was lost or old, and was written again", self.url(OWNER))),
            );
        }

        if repair.is_ok()
            && let Some(saved) = tiers.catalog.saved_pins(bucket)?
        {
            let is_long = listing
                .get(PINS)
                .is_some_and(|list| list.bytes > MAX_COMPARED_BYTES);
            let range = (is_long && self.read_percent() == 0.0).then_some(0..saved.len() as u64);
            let list = unless_damaged(bucket.get(&bucket.folder, PINS, range.clone()).await)?
                .unwrap_or_default();
            if !list.starts_with(&saved) || (range.is_none() && !format::is_sealed(&list)) {
                tiers.catalog.set_saved_pins(bucket, None).await?;
                repaired.push(format!(
                    "{} was lost, old or damaged, and is written again",
                    self.url(PINS)
                ));
            }
        }

        if repair.is_ok() {
            let lost = tiers
                .check_branches(bucket, listing, self.read_percent() > 0.0)
                .await?;
            repaired.extend(lost.iter().map(|name| {
                format!(
                    "{} was lost or damaged, and is written again",
                    self.url(name)
                )
            }));
        }

        drop(work);
        self.done.repaired.extend(repaired);
        self.done.obstacles.extend(repair.err());
        Ok(())
    }

    /// Asks for the packs that are damaged or have another ETag. Those that are back count again;
    /// returns the others that can be read.
    async fn review_suspects(
        &mut self,
        packs: &BTreeMap<u64, Pack>,
        listing: &Listing,
    ) -> Result<HashSet<u64>> {
        let broken = self.tiers.blocks().broken_packs();
        let is_routine = self.depth == Depth::Routine;
        let mut suspects = Vec::new();
        for (id, pack) in packs {
            let Some(listed) = listing.get(&car_name(*id)) else {
                continue;
            };
            let was_read = is_routine && self.tiers.read_in_vain.lock().get(id) == Some(listed);
            if (broken.contains_key(id) && !was_read)
                || (pack.is_overwritten(listed) && !self.is_marked(*id))
            {
                suspects.push((*id, pack));
            }
        }
        suspects.sort_by_cached_key(|_| random::u64());

        let mut to_read = HashSet::new();
        let mut returned = HashSet::new();
        let mut failures = 0;
        for (id, pack) in suspects {
            let found = unless_damaged(self.bucket.peek(&car_name(id)).await)?;
            let is_as_written = |found: &ObjectInfo| {
                found.bytes == pack.bytes && found.etag.is_some() && found.etag == pack.etag
            };

            match (found, self.tiers.catalog.damage(id)) {
                (None, Some(_)) => failures += 1,
                (Some(found), Some(damage)) if is_as_written(&found) && !damage.needs_reading => {
                    _ = returned.insert(id)
                }
                (Some(found), None) if is_as_written(&found) && !broken.contains_key(&id) => {}
                _ => _ = to_read.insert(id),
            }
            if is_routine && failures >= MAX_ROUTINE_FAILURES {
                break;
            }
        }

        self.accept(returned).await?;
        Ok(to_read)
    }

    async fn accept(&mut self, returned: HashSet<u64>) -> Result<()> {
        for id in &returned {
            self.done
                .repaired
                .push(format!("{} is intact again", self.url(&car_name(*id))));
        }
        self.tiers.clear_damage(returned).await
    }

    fn sample(&self, packs: &BTreeMap<u64, Pack>) -> Vec<u64> {
        let mut unmarked: Vec<u64> = packs
            .keys()
            .copied()
            .filter(|id| !self.is_marked(*id))
            .collect();
        unmarked.sort_by_cached_key(|_| random::u64());
        unmarked.truncate((unmarked.len() as f64 * self.read_percent() / 100.0).ceil() as usize);
        unmarked
    }

    async fn read_packs(&mut self, mut unread: HashSet<u64>, listing: &Listing) -> Result<()> {
        while !unread.is_empty() {
            // Under the lock, no pack has only some of its stubs.
            let work = self.lock_work().await?;
            let batch = self.tiers.blocks().stubs_of_some(unread.clone()).await?;
            drop(work);

            for (id, stubs) in batch {
                unread.remove(&id);
                if !stubs.is_empty() {
                    self.read_pack(id, stubs, listing.get(&car_name(id)))
                        .await?;
                }
            }
        }
        Ok(())
    }

    /// Hashes the blocks that have stubs. If the pack is damaged, the intact ones move to a new
    /// pack.
    async fn read_pack(
        &mut self,
        id: u64,
        stubs: Vec<Stub>,
        listed: Option<&ObjectInfo>,
    ) -> Result<()> {
        let Some(pack) = self.tiers.catalog.pack(id) else {
            return Ok(());
        };
        let reading = async {
            let found = self.bucket.peek(&car_name(id)).await?;
            Result::<_>::Ok((
                found,
                self.bucket
                    .get(&self.bucket.folder, &car_name(id), Some(0..pack.bytes))
                    .await?,
            ))
        };
        let (found, car) = match reading.await {
            Err(error) if error.kind() == Kind::Corrupt => {
                return self
                    .tiers
                    .record_damage(vec![(id, Damage::of_object(error))])
                    .await;
            }
            read => read?,
        };
        self.done.read_packs += 1;
        self.done.read_bytes += car.len() as u64;

        let count = stubs.len();
        let intact = intact_of(stubs, car.clone()).await?;
        if intact.len() == count && found.bytes == pack.bytes {
            let refreshed = self.refresh(id, found, car).await;
            self.note_repair(refreshed);
            let was_damaged = self.is_marked(id) || self.tiers.blocks().is_broken(&intact[0]);
            return self
                .accept(HashSet::from_iter(was_damaged.then_some(id)))
                .await;
        }
        drop(car);

        let reason = pack
            .damage_in(Some(&found))
            .map_or("the object has wrong bytes".into(), |damage| damage.reason);
        self.tiers
            .record_damage(vec![(id, Damage::of_data(reason))])
            .await?;

        let salvaged = self.salvage(id, &intact).await;
        if let Some(listed) =
            listed.filter(|_| salvaged.is_ok() || self.tiers.check_owner(self.bucket).is_err())
        {
            self.tiers.read_in_vain.lock().insert(id, listed.clone());
        }
        self.note_repair(salvaged);
        Ok(())
    }

    fn note_repair(&mut self, result: Result<Option<String>>) {
        match result {
            Ok(repaired) => self.done.repaired.extend(repaired),
            Err(error) => self.done.obstacles.push(error),
        }
    }

    /// Records the ETag of a pack that was found intact, and writes its index again if that is
    /// lost.
    async fn refresh(&self, id: u64, found: ObjectInfo, car: Bytes) -> Result<Option<String>> {
        let Check { tiers, bucket, .. } = *self;
        let _work = self.lock_work().await?;
        let Some(pack) = tiers.catalog.pack(id).filter(|pack| pack.is_complete) else {
            return Ok(None);
        };
        let name = pack.index.name(id);
        if pack.etag != found.etag {
            tiers
                .catalog
                .set_packs(vec![(
                    id,
                    Pack {
                        etag: found.etag,
                        ..pack
                    },
                )])
                .await?;
        }

        let stored = unless_damaged(bucket.get(&bucket.folder, &name, None).await)?;
        if stored.is_some_and(|index| format::is_sealed(&index)) {
            return Ok(None);
        }

        let rebuilt = spawn_blocking(move || format::rebuild_index(car))
            .await
            .map_err(|_| StoreError::Closed)?;
        let Some(index) = rebuilt else {
            return Ok(None);
        };
        tiers.advance(bucket).await?;
        bucket.put(&name, index).await?;
        Ok(Some(format!(
            "{} was lost or damaged, and was written again",
            self.url(&name)
        )))
    }

    async fn salvage(&self, id: u64, mut intact: &[Cid]) -> Result<Option<String>> {
        let _work = self.lock_work().await?;
        let mut moved = 0;
        while !intact.is_empty() {
            moved += self.tiers.pack(self.bucket, &mut intact, true).await?.len();
        }
        Ok((moved > 0).then(|| {
            format!(
                "{moved} intact block(s) of {} were moved to a new pack",
                self.url(&car_name(id))
            )
        }))
    }

    /// Deletes the damaged packs whose blocks are all stored elsewhere or removed.
    async fn delete_replaced(&self) -> Result<()> {
        let broken = self.tiers.blocks().broken_packs();
        let mut replaced = self.tiers.catalog.damaged_packs();
        replaced.retain(|id| !broken.contains_key(id));
        self.tiers
            .read_in_vain
            .lock()
            .retain(|id, _| broken.contains_key(id));
        if replaced.is_empty() || self.tiers.check_owner(self.bucket).is_err() {
            return Ok(());
        }

        let _work = self.lock_work().await?;
        self.tiers
            .delete_unused(self.bucket, Some(&replaced))
            .await
            .map(drop)
    }
}

/// Amazon's lifecycle rules freeze no object below 128 KiB by default.
fn is_small(object: &ObjectInfo) -> bool {
    object.bytes < 128 << 10
}

async fn intact_of(stubs: Vec<Stub>, car: Bytes) -> Result<Vec<Cid>> {
    let is_intact =
        move |stub: &Stub| format::block_at(&car, stub.cid, stub.at.offset, stub.size).is_some();
    let hashing = spawn_blocking(move || {
        stubs
            .into_iter()
            .filter(is_intact)
            .map(|stub| stub.cid)
            .collect()
    });
    hashing.await.map_err(|_| StoreError::Closed)
}
