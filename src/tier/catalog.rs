//! The tiers and packs of this node: rows of the repo's state, with a copy in memory.

use std::{
    collections::BTreeMap,
    ops::Bound::Unbounded,
    sync::{Arc, Mutex},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{Result, TierSpec, bucket::Bucket, lock};
use crate::{
    base::{Kind, cbor, spawn_blocking},
    store::{Batch, Durability, Kv, StoreError},
};

/// One row, [`ALL`]: the tiers in the order of their adding, each with this node's folder.
const TIERS: &str = "tiers";
const ALL: &[u8] = b"all";
const PACKS: &str = "tier_packs";
/// By folder, the digest of the list of pins in it.
const SAVED_PINS: &str = "tier_pins";
/// By folder, the identity of the repo that may change it.
const OWNERS: &str = "tier_owners";

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Pack {
    pub tier: String,
    /// The size of its CAR object.
    pub bytes: u64,
    /// The part of that which is the data of blocks.
    pub data_bytes: u64,
    /// False before its upload is confirmed, and once its deletion has begun: then no stub points into it.
    pub is_complete: bool,
}

/// Its callers make one change at a time.
pub(super) struct Catalog {
    state: Arc<dyn Kv>,
    buckets: Mutex<Vec<Arc<Bucket>>>,
    packs: Mutex<BTreeMap<u64, Pack>>,
    /// Held until a commit has ended, also that of a cancelled caller, so that none overtakes another.
    committing: Arc<tokio::sync::Mutex<()>>,
}

impl Catalog {
    pub fn load(state: Arc<dyn Kv>, connect: &dyn Fn(TierSpec, String) -> Result<Bucket>) -> Result<Catalog> {
        let tiers: Vec<(TierSpec, String)> = state.get(TIERS, ALL)?.map_or(Ok(Vec::new()), |row| decode(&row))?;
        let buckets =
            tiers.into_iter().map(|(spec, folder)| connect(spec, folder).map(Arc::new)).collect::<Result<_>>()?;
        let rows = state.scan(PACKS, Unbounded, Unbounded, usize::MAX)?;
        let packs = rows.iter().map(|(id, row)| Ok((decode(id)?, decode(row)?))).collect::<Result<_>>()?;
        Ok(Catalog { state, buckets: Mutex::new(buckets), packs: Mutex::new(packs), committing: Arc::default() })
    }

    pub fn buckets(&self) -> Vec<Arc<Bucket>> {
        lock(&self.buckets).clone()
    }

    /// The tier of this name; without one, the tier that was added last.
    pub fn bucket(&self, name: Option<&str>) -> Result<Arc<Bucket>> {
        let found =
            lock(&self.buckets).iter().rfind(|bucket| name.is_none_or(|name| name == bucket.spec.name)).cloned();
        found.ok_or_else(|| match name {
            Some(name) => {
                StoreError::tier(Kind::NotFound, format!("there is no tier {name:?}; see 'ipfs-kit tier ls'"))
            }
            None => StoreError::tier(Kind::NotFound, "this node has no tier; see 'ipfs-kit tier add --help'"),
        })
    }

    pub async fn set_buckets(&self, buckets: Vec<Arc<Bucket>>) -> Result<()> {
        let row = cbor::to_vec(&Vec::from_iter(buckets.iter().map(|bucket| (&bucket.spec, &bucket.folder))));
        self.commit(TIERS, ALL, Some(row)).await?;
        *lock(&self.buckets) = buckets;
        Ok(())
    }

    pub fn packs(&self, wanted: &dyn Fn(&Pack) -> bool) -> Vec<(u64, Pack)> {
        lock(&self.packs).iter().filter(|(_, pack)| wanted(pack)).map(|(id, pack)| (*id, pack.clone())).collect()
    }

    pub fn pack(&self, id: u64) -> Option<Pack> {
        lock(&self.packs).get(&id).cloned()
    }

    pub async fn set_pack(&self, id: u64, pack: Option<Pack>) -> Result<()> {
        self.commit(PACKS, &cbor::to_vec(&id), pack.as_ref().map(cbor::to_vec)).await?;
        match pack {
            Some(pack) => lock(&self.packs).insert(id, pack),
            None => lock(&self.packs).remove(&id),
        };
        Ok(())
    }

    pub fn owner(&self, bucket: &Bucket) -> Result<Option<Vec<u8>>> {
        self.state.get(OWNERS, bucket.folder.as_bytes())
    }

    pub async fn set_owner(&self, bucket: &Bucket, owner: Vec<u8>) -> Result<()> {
        // An earlier owner may have replaced the list.
        self.set_saved_pins(bucket, None).await?;
        self.commit(OWNERS, bucket.folder.as_bytes(), Some(owner)).await
    }

    pub fn saved_pins(&self, bucket: &Bucket) -> Result<Option<Vec<u8>>> {
        self.state.get(SAVED_PINS, bucket.folder.as_bytes())
    }

    pub async fn set_saved_pins(&self, bucket: &Bucket, digest: Option<Vec<u8>>) -> Result<()> {
        self.commit(SAVED_PINS, bucket.folder.as_bytes(), digest).await
    }

    async fn commit(&self, table: &str, key: &[u8], value: Option<Vec<u8>>) -> Result<()> {
        let (state, mut batch, guard) = (self.state.clone(), Batch::new(), self.committing.clone().lock_owned().await);
        match value {
            Some(value) => batch.put(table, key, value),
            None => batch.delete(table, key),
        }
        let commit = move || {
            let _guard = guard;
            state.commit(batch, Durability::Immediate)
        };
        spawn_blocking(commit).await.map_err(|_| StoreError::Closed)?
    }
}

fn decode<T: DeserializeOwned>(row: &[u8]) -> Result<T> {
    cbor::from_slice(row, row.len()).map_err(|error| StoreError::Damaged {
        what: "the table of tiers".into(),
        offset: 0,
        reason: error.to_string(),
    })
}
