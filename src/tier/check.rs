//! Compares a bucket with the catalog, and repairs what can be repaired without another copy. Start
//! with [`Tiers::check`].

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, HasKind, Kind, OrderBy, random, spawn_blocking, units::plural};
use ipfs_kit_store::{StoreError, blocks::Stub};

use super::{
    Result, Tiers,
    bucket::Bucket,
    catalog::Pack,
    damage::Damage,
    format::{self, OWNER, PINS, car_name},
    objects::{Listing, ObjectInfo, unless_damaged},
};

/// A routine check stops requesting damaged packs after this many failures, because all packs of a
/// bucket may be frozen (in an archive storage class).
const MAX_ROUTINE_FAILURES: usize = 100;
/// For a longer list of pins only the digest is compared, unless the check reads data.
const MAX_COMPARED_BYTES: u64 = 1 << 20;

/// How thorough a check is.
#[derive(Clone, Copy, PartialEq)]
pub enum Depth {
    /// A daemon's own check. It reads a damaged pack again only when its object has changed.
    Routine,
    /// A check on request, which also reads this percentage of the packs, chosen at random.
    Requested(f64),
}

/// The result of a check.
#[derive(Default)]
pub struct Checked {
    pub packs: u64,
    pub read_packs: u64,
    pub read_bytes: u64,
    /// A message for each repair.
    pub repaired: Vec<String>,
    /// Why tiers could not be checked.
    pub failures: Vec<StoreError>,
    /// Why repairs could not be made.
    pub obstacles: Vec<StoreError>,
}

/// A pack whose blocks count as absent.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct DamagedPack {
    /// The tier's name
    pub tier: String,
    /// The URL of the pack's object
    pub object: String,
    /// The number of its blocks that this node has nowhere else
    pub blocks: u64,
    /// Why the pack counts as damaged
    pub reason: String,
}

impl Tiers {
    /// Checks every tier. [`Tiers::damaged`] returns the damage that remains.
    pub async fn check(&self, depth: Depth) -> Checked {
        let mut report = Checked::default();
        for bucket in self.catalog.buckets() {
            let mut check = Check {
                tiers: self,
                bucket: &bucket,
                depth,
                report: &mut report,
            };
            if let Err(error) = Box::pin(check.run()).await {
                report.failures.push(error);
            }
        }

        match Box::pin(self.blocks().repair_from_cache()).await {
            Ok(0) => {}
            Ok(blocks) => report.repaired.push(format!(
                "restored {} from the disk cache",
                plural(blocks, "lost block")
            )),
            Err(error) => report.obstacles.push(error),
        }
        report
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
    report: &'a mut Checked,
}

impl Check<'_> {
    fn run(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            // The catalog is read first, because the listing may lack a pack that is completed
            // meanwhile.
            let packs = BTreeMap::from_iter(self.tiers.catalog.complete_packs(self.bucket));
            let listing = self.bucket.objects(&self.bucket.folder).await?;
            self.report.packs += packs.len() as u64;

            self.find_missing(&packs, &listing).await?;
            self.check_owner_and_list(&listing).await?;
            self.find_frozen(&packs, &listing).await?;
            self.learn_etags(&packs, &listing).await?;

            let mut to_read = self.review_suspects(&packs, &listing).await?;
            to_read.extend(self.sample(&packs));
            self.read_packs(to_read, &listing).await?;

            let deleted = self.delete_replaced().await;
            self.report.obstacles.extend(deleted.err());
            Ok(())
        })
    }

    fn is_marked_damaged(&self, pack: u64) -> bool {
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

    /// Records the damage of packs that the listing lacks, or has with a wrong size.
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
            if let Some(damage) = damage
                && !broken.contains_key(id)
            {
                found.push((*id, damage));
            }
        }

        self.tiers.record_damage(found).await
    }

    /// Records the damage of frozen packs, which a listing does not reveal. Lifecycle rules go by
    /// age, so this reads from the oldest pack on, until one can be read.
    async fn find_frozen(&self, packs: &BTreeMap<u64, Pack>, listing: &Listing) -> Result<()> {
        let mut unmarked: Vec<u64> = packs
            .keys()
            .copied()
            .filter(|id| !self.is_marked_damaged(*id))
            .collect();
        unmarked.order_by_key(|id| {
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

    /// Stores the current ETags of packs that have none: those of earlier releases, and those of a
    /// tier that has moved.
    async fn learn_etags(&self, packs: &BTreeMap<u64, Pack>, listing: &Listing) -> Result<()> {
        let _work = self.lock_work().await?;

        let mut learned = Vec::new();
        for &id in packs.keys() {
            if let Some(mut pack) = self.tiers.catalog.pack(id)
                && pack.etag.is_none()
                && !self.is_marked_damaged(id)
                && let Some(listed) = listing.get(&car_name(id))
                && listed.etag.is_some()
            {
                pack.etag = listed.etag.clone();
                learned.push((id, pack));
            }
        }
        self.tiers.catalog.set_packs(learned).await
    }

    /// Checks the object `owner`, the list of pins and the branch objects, and repairs them if this
    /// repo owns the folder.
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
            if repair.is_ok() {
                repaired.push(format!(
                    "{} was lost or outdated, and was written again",
                    self.url(OWNER)
                ));
            }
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
                    "{} was lost, outdated or damaged, and will be written again",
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
                    "{} was lost or damaged, and will be written again",
                    self.url(name)
                )
            }));
        }

        drop(work);
        self.report.repaired.extend(repaired);
        self.report.obstacles.extend(repair.err());
        Ok(())
    }

    /// Requests the packs that are damaged or have a changed ETag. Those that are back unchanged
    /// are marked as intact. Returns those whose data has to be read.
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
            let was_read =
                is_routine && self.tiers.confirmed_damaged.lock().get(id) == Some(listed);
            if (broken.contains_key(id) && !was_read)
                || (pack.is_overwritten(listed) && !self.is_marked_damaged(*id))
            {
                suspects.push((*id, pack));
            }
        }
        suspects.order_by_key(|_| random::u64());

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
                    returned.insert(id);
                }
                (Some(found), None) if is_as_written(&found) && !broken.contains_key(&id) => {}
                _ => {
                    to_read.insert(id);
                }
            }
            if is_routine && failures >= MAX_ROUTINE_FAILURES {
                break;
            }
        }

        self.mark_intact(returned).await?;
        Ok(to_read)
    }

    async fn mark_intact(&mut self, returned: HashSet<u64>) -> Result<()> {
        for id in &returned {
            self.report
                .repaired
                .push(format!("{} is intact again", self.url(&car_name(*id))));
        }
        self.tiers.clear_damage(returned).await
    }

    /// A random sample of the packs without known damage, of the size that the check's depth asks
    /// for.
    fn sample(&self, packs: &BTreeMap<u64, Pack>) -> Vec<u64> {
        let mut unmarked: Vec<u64> = packs
            .keys()
            .copied()
            .filter(|id| !self.is_marked_damaged(*id))
            .collect();
        unmarked.order_by_key(|_| random::u64());
        unmarked.truncate((unmarked.len() as f64 * self.read_percent() / 100.0).ceil() as usize);
        unmarked
    }

    async fn read_packs(&mut self, mut unread: HashSet<u64>, listing: &Listing) -> Result<()> {
        while !unread.is_empty() {
            // Under the lock, no pack has only some of its stubs.
            let work = self.lock_work().await?;
            let batch = self.tiers.blocks().stub_batch(unread.clone()).await?;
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
            let name = car_name(id);
            let found = self.bucket.peek(&name).await?;
            let car = self
                .bucket
                .get(&self.bucket.folder, &name, Some(0..pack.bytes))
                .await?;
            Result::<_>::Ok((found, car))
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
        self.report.read_packs += 1;
        self.report.read_bytes += car.len() as u64;

        let count = stubs.len();
        let intact = intact_blocks(stubs, car.clone()).await?;
        if intact.len() == count && found.bytes == pack.bytes {
            let refreshed = self.refresh(id, found, car).await;
            self.note_repair(refreshed);
            let was_damaged =
                self.is_marked_damaged(id) || self.tiers.blocks().is_broken(&intact[0]);
            if was_damaged {
                self.mark_intact(HashSet::from([id])).await?;
            }
            return Ok(());
        }
        drop(car);

        let reason = pack
            .damage_in(Some(&found))
            .map_or("the object's content is corrupt".into(), |damage| {
                damage.reason
            });
        self.tiers
            .record_damage(vec![(id, Damage::of_data(reason))])
            .await?;

        let salvaged = self.salvage(id, &intact).await;
        if let Some(listed) = listed
            && (salvaged.is_ok() || self.tiers.check_owner(self.bucket).is_err())
        {
            self.tiers
                .confirmed_damaged
                .lock()
                .insert(id, listed.clone());
        }
        self.note_repair(salvaged);
        Ok(())
    }

    fn note_repair(&mut self, result: Result<Option<String>>) {
        match result {
            Ok(repaired) => self.report.repaired.extend(repaired),
            Err(error) => self.report.obstacles.push(error),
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
            let pack = Pack {
                etag: found.etag,
                ..pack
            };
            tiers.catalog.set_packs(vec![(id, pack)]).await?;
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

    /// Moves the intact blocks of a damaged pack to new packs; returns a message if any were moved.
    async fn salvage(&self, id: u64, mut intact: &[Cid]) -> Result<Option<String>> {
        let _work = self.lock_work().await?;
        let mut moved = 0;
        while !intact.is_empty() {
            moved += self.tiers.pack(self.bucket, &mut intact, true).await?.len();
        }

        Ok((moved > 0).then(|| {
            format!(
                "moved {} of {} to a new pack",
                plural(moved, "intact block"),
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
            .confirmed_damaged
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

/// Whether the object is below 128 KiB, which Amazon's lifecycle rules do not freeze by default.
fn is_small(object: &ObjectInfo) -> bool {
    object.bytes < 128 << 10
}

/// The CIDs of the stubs whose data in `car` matches their hash.
async fn intact_blocks(stubs: Vec<Stub>, car: Bytes) -> Result<Vec<Cid>> {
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
