//! The tiers and packs of this node: rows of the repo's state, with a copy in memory.

use std::{
    collections::{BTreeMap, HashSet},
    ops::Bound::Unbounded,
    sync::Arc,
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use ipfs_kit_base::{Kind, cbor, spawn_blocking};
use ipfs_kit_store::{Batch, Durability, Kv, StoreError};

use super::{
    Result, TierSpec, branches::BranchObjects, bucket::Bucket, damage::Damage, format::IndexPlace,
    ownership::Ownership,
};

/// Table with one row, [`ALL`]: the tiers in the order in which they were added, each with this
/// node's folder.
const TIERS: &str = "tiers";
const ALL: &[u8] = b"all";
/// Table from a pack's id to its [`Pack`].
const PACKS: &str = "tier_packs";
/// Table from a folder to the digest of the list of pins in it.
const SAVED_PINS: &str = "tier_pins";
/// Table from a folder to the identity of the repo that may change it.
const OWNERS: &str = "tier_owners";
/// Table from a folder to its [`Ownership`].
const GENERATIONS: &str = "tier_generations";
/// Table from a folder to its [`BranchObjects`].
const BRANCHES: &str = "tier_links";
/// Table from a pack's id to its [`Damage`].
const DAMAGE: &str = "tier_damage";

/// The catalog's row for a pack.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Pack {
    pub tier: String,
    /// The size of the pack's CAR object.
    pub bytes: u64,
    /// The part of `bytes` that is block data.
    pub data_bytes: u64,
    /// False before the upload is confirmed, and once the deletion has begun. No stub points into
    /// an incomplete pack.
    pub is_complete: bool,
    /// The ETag of the CAR object, if it is known.
    #[serde(default)]
    pub etag: Option<String>,
    #[serde(default)]
    pub index: IndexPlace,
}

/// The stored tiers, packs and damage. Callers must make one change at a time.
pub(super) struct Catalog {
    state: Arc<dyn Kv>,
    buckets: Mutex<Vec<Arc<Bucket>>>,
    packs: Mutex<BTreeMap<u64, Pack>>,
    damage: Mutex<BTreeMap<u64, Damage>>,
    /// Held until a commit has ended, even if its caller is cancelled, so that commits stay in
    /// order.
    committing: Arc<tokio::sync::Mutex<()>>,
}

impl Catalog {
    pub(crate) fn load(
        state: Arc<dyn Kv>,
        connect: &dyn Fn(TierSpec, String) -> Result<Bucket>,
    ) -> Result<Catalog> {
        let tiers: Vec<(TierSpec, String)> = state
            .get(TIERS, ALL)?
            .map_or(Ok(Vec::new()), |row| decode(&row))?;
        let buckets = tiers
            .into_iter()
            .map(|(spec, folder)| connect(spec, folder).map(Arc::new))
            .collect::<Result<_>>()?;

        Ok(Catalog {
            buckets: Mutex::new(buckets),
            packs: Mutex::new(rows_by_pack(&*state, PACKS)?),
            damage: Mutex::new(rows_by_pack(&*state, DAMAGE)?),
            committing: Arc::default(),
            state,
        })
    }

    pub(crate) fn buckets(&self) -> Vec<Arc<Bucket>> {
        self.buckets.lock().clone()
    }

    /// The tier of this name; without one, the tier that was added last.
    pub(crate) fn bucket(&self, name: Option<&str>) -> Result<Arc<Bucket>> {
        let found = self
            .buckets
            .lock()
            .iter()
            .rfind(|bucket| name.is_none_or(|name| name == bucket.spec.name))
            .cloned();

        found.ok_or_else(|| {
            let message = match name {
                Some(name) => format!("there is no tier {name:?}; see `ipfs-kit tier ls`"),
                None => "this node has no tier; see `ipfs-kit tier add --help`".to_owned(),
            };
            StoreError::tier(Kind::NotFound, message)
        })
    }

    /// Adds a tier, or replaces the one of its name.
    pub(crate) async fn put_bucket(&self, bucket: Arc<Bucket>) -> Result<()> {
        let mut buckets = self.buckets();
        match buckets
            .iter_mut()
            .find(|known| known.spec.name == bucket.spec.name)
        {
            Some(known) => *known = bucket,
            None => buckets.push(bucket),
        }
        self.set_buckets(buckets).await
    }

    pub(crate) async fn set_buckets(&self, buckets: Vec<Arc<Bucket>>) -> Result<()> {
        let row = cbor::to_vec(&Vec::from_iter(
            buckets.iter().map(|bucket| (&bucket.spec, &bucket.folder)),
        ));
        self.commit(TIERS, ALL, Some(row)).await?;

        *self.buckets.lock() = buckets;
        Ok(())
    }

    pub(crate) fn packs(&self, wanted: &dyn Fn(&Pack) -> bool) -> Vec<(u64, Pack)> {
        self.packs
            .lock()
            .iter()
            .filter(|(_, pack)| wanted(pack))
            .map(|(id, pack)| (*id, pack.clone()))
            .collect()
    }

    pub(crate) fn complete_packs(&self, bucket: &Bucket) -> Vec<(u64, Pack)> {
        self.packs(&|pack| pack.tier == bucket.spec.name && pack.is_complete)
    }

    /// Whether the folder has packs, or copies of blocks with links.
    pub(crate) fn has_content(&self, bucket: &Bucket) -> bool {
        let is_here = |pack: &Pack| pack.tier == bucket.spec.name && pack.is_complete;
        self.packs.lock().values().any(is_here)
            || self
                .branch_objects(bucket)
                .is_ok_and(|objects| !objects.is_empty())
    }

    pub(crate) fn pack(&self, id: u64) -> Option<Pack> {
        self.packs.lock().get(&id).cloned()
    }

    pub(crate) async fn set_packs(&self, packs: Vec<(u64, Pack)>) -> Result<()> {
        if !packs.is_empty() {
            self.commit_batch(batch_of(PACKS, &packs)).await?;
            self.packs.lock().extend(packs);
        }
        Ok(())
    }

    pub(crate) async fn remove_pack(&self, id: u64) -> Result<()> {
        let mut batch = Batch::new();
        batch.delete(PACKS, cbor::to_vec(&id));
        batch.delete(DAMAGE, cbor::to_vec(&id));
        self.commit_batch(batch).await?;

        self.packs.lock().remove(&id);
        self.damage.lock().remove(&id);
        Ok(())
    }

    /// Forgets the ETags of a tier's packs after a move, because copies of objects may have
    /// different ones.
    pub(crate) async fn forget_etags(&self, bucket: &Bucket) -> Result<()> {
        let mut packs = self.complete_packs(bucket);
        packs.retain_mut(|(_, pack)| pack.etag.take().is_some());
        self.set_packs(packs).await
    }

    pub(crate) fn damage(&self, pack: u64) -> Option<Damage> {
        self.damage.lock().get(&pack).cloned()
    }

    pub(crate) fn damaged_packs(&self) -> HashSet<u64> {
        self.damage.lock().keys().copied().collect()
    }

    /// Records damage. It takes effect in memory even if the commit fails, as on a full disk.
    pub(crate) async fn add_damage(&self, found: Vec<(u64, Damage)>) -> Result<()> {
        let batch = batch_of(DAMAGE, &found);
        self.damage.lock().extend(found);
        self.commit_batch(batch).await
    }

    pub(crate) async fn remove_damage(&self, packs: &HashSet<u64>) -> Result<()> {
        let mut batch = Batch::new();
        for id in packs {
            batch.delete(DAMAGE, cbor::to_vec(id));
        }
        self.commit_batch(batch).await?;

        self.damage.lock().retain(|id, _| !packs.contains(id));
        Ok(())
    }

    pub(crate) fn branch_objects(&self, bucket: &Bucket) -> Result<BranchObjects> {
        self.state
            .get(BRANCHES, bucket.folder.as_bytes())?
            .map_or(Ok(BranchObjects::new()), |row| decode(&row))
    }

    pub(crate) async fn set_branch_objects(
        &self,
        bucket: &Bucket,
        objects: &BranchObjects,
    ) -> Result<()> {
        self.commit(
            BRANCHES,
            bucket.folder.as_bytes(),
            Some(cbor::to_vec(objects)),
        )
        .await
    }

    pub(crate) fn ownership(&self, bucket: &Bucket) -> Result<Ownership> {
        self.state
            .get(GENERATIONS, bucket.folder.as_bytes())?
            .map_or(Ok(Ownership::default()), |row| decode(&row))
    }

    pub(crate) async fn set_ownership(&self, bucket: &Bucket, ownership: &Ownership) -> Result<()> {
        self.commit(
            GENERATIONS,
            bucket.folder.as_bytes(),
            Some(cbor::to_vec(ownership)),
        )
        .await
    }

    pub(crate) fn owner(&self, bucket: &Bucket) -> Result<Option<Vec<u8>>> {
        self.state.get(OWNERS, bucket.folder.as_bytes())
    }

    pub(crate) async fn set_owner(&self, bucket: &Bucket, owner: Vec<u8>) -> Result<()> {
        self.commit(OWNERS, bucket.folder.as_bytes(), Some(owner))
            .await
    }

    pub(crate) fn saved_pins(&self, bucket: &Bucket) -> Result<Option<Vec<u8>>> {
        self.state.get(SAVED_PINS, bucket.folder.as_bytes())
    }

    pub(crate) async fn set_saved_pins(
        &self,
        bucket: &Bucket,
        digest: Option<Vec<u8>>,
    ) -> Result<()> {
        self.commit(SAVED_PINS, bucket.folder.as_bytes(), digest)
            .await
    }

    async fn commit(&self, table: &str, key: &[u8], value: Option<Vec<u8>>) -> Result<()> {
        let mut batch = Batch::new();
        match value {
            Some(value) => batch.put(table, key, value),
            None => batch.delete(table, key),
        }
        self.commit_batch(batch).await
    }

    async fn commit_batch(&self, batch: Batch) -> Result<()> {
        let state = self.state.clone();
        let guard = self.committing.clone().lock_owned().await;
        let commit = move || {
            let _guard = guard;
            state.commit(batch, Durability::Immediate)
        };

        spawn_blocking(commit)
            .await
            .map_err(|_| StoreError::Closed)?
    }
}

fn rows_by_pack<T: DeserializeOwned>(state: &dyn Kv, table: &str) -> Result<BTreeMap<u64, T>> {
    let rows = state.scan(table, Unbounded, Unbounded, usize::MAX)?;
    rows.iter()
        .map(|(id, row)| Ok((decode(id)?, decode(row)?)))
        .collect()
}

fn batch_of<T: Serialize>(table: &str, rows: &[(u64, T)]) -> Batch {
    let mut batch = Batch::new();
    for (id, row) in rows {
        batch.put(table, cbor::to_vec(id), cbor::to_vec(row));
    }
    batch
}

fn decode<T: DeserializeOwned>(row: &[u8]) -> Result<T> {
    cbor::from_slice(row, row.len()).map_err(|error| StoreError::Damaged {
        what: "the table of tiers".into(),
        offset: 0,
        reason: error.to_string(),
    })
}
