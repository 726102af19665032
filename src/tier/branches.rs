//! Copies of the branches (blocks with links) of partly archived DAGs, which let a recovery find
//! archived files by their paths. The blocks also stay where they are, so that a loss in the bucket
//! never makes a file on the disk unreachable.
//!
//! The names and boundaries of the objects depend only on their blocks, so a change of a DAG
//! replaces few of them. All callers hold the lock `work`.

use std::collections::BTreeMap;

use ipfs_kit_base::{Cid, spawn_blocking};
use ipfs_kit_store::StoreError;

use super::{
    Result, Tiers,
    bucket::Bucket,
    format::{self, NewPack},
    objects::{Listing, ObjectInfo, unless_damaged},
};

const MAX_OBJECT_BYTES: u64 = 8 << 20;

/// The size and ETag of each branch object in a folder, by name; `None` while the object is not
/// known to exist.
pub(super) type BranchObjects = BTreeMap<String, Option<(u64, Option<String>)>>;

impl Tiers {
    /// Uploads the missing objects for these blocks. Returns the names of the objects that are no
    /// longer needed.
    pub(super) async fn upload_branches(
        &self,
        bucket: &Bucket,
        mut cids: Vec<Cid>,
    ) -> Result<Vec<String>> {
        cids.sort_unstable_by(|one, other| one.hash().cmp(other.hash()));
        let mut wanted = self.group_into_objects(&cids).await?;

        let mut objects = self.catalog.branch_objects(bucket)?;
        let unneeded = objects
            .keys()
            .filter(|name| !wanted.contains_key(*name))
            .cloned()
            .collect();
        wanted.retain(|name, _| !matches!(objects.get(name), Some(Some(_))));
        if wanted.is_empty() {
            return Ok(unneeded);
        }

        // Recorded first, so that a crash leaves no unknown object.
        objects.extend(wanted.keys().map(|name| (name.clone(), None)));
        self.catalog.set_branch_objects(bucket, &objects).await?;
        self.advance(bucket).await?;

        for (name, cids) in wanted {
            let mut pack = NewPack::new(0);
            for cid in cids {
                if let Some(block) = self.blocks().load_or_cached(cid).await? {
                    pack.push(block);
                }
            }

            // A block that was removed or lost meanwhile gives the next attempt another name.
            if pack.stubs.len() == cids.len() {
                let bytes = pack.car.len() as u64;
                bucket.put(&name, pack.car.into()).await?;
                let etag = bucket.confirm(&name, bytes).await?.etag;
                objects.insert(name, Some((bytes, etag)));
            }
        }
        self.catalog.set_branch_objects(bucket, &objects).await?;
        Ok(unneeded)
    }

    /// Groups blocks into named objects. An object ends with a hash whose last byte is 0, so it has
    /// 256 blocks on average.
    async fn group_into_objects<'a>(
        &self,
        sorted: &'a [Cid],
    ) -> Result<BTreeMap<String, &'a [Cid]>> {
        let mut objects = BTreeMap::new();
        let mut start = 0;
        let mut bytes = 0;
        for (at, cid) in sorted.iter().enumerate() {
            bytes += u64::from(self.blocks().size(cid).await?.unwrap_or(0));
            if cid.hash().digest().last() == Some(&0)
                || bytes >= MAX_OBJECT_BYTES
                || at + 1 == sorted.len()
            {
                let cids = &sorted[start..=at];
                objects.insert(format::links_name(cids), cids);
                start = at + 1;
                bytes = 0;
            }
            tokio::task::consume_budget().await;
        }
        Ok(objects)
    }

    pub(super) async fn delete_branches(&self, bucket: &Bucket, names: Vec<String>) -> Result<()> {
        if names.is_empty() {
            return Ok(());
        }

        // Recorded first, so that none of these objects counts as stored after a crash.
        let mut objects = self.catalog.branch_objects(bucket)?;
        objects.extend(names.iter().map(|name| (name.clone(), None)));
        self.catalog.set_branch_objects(bucket, &objects).await?;

        self.advance(bucket).await?;
        for name in names {
            bucket.delete(&name).await?;
            objects.remove(&name);
        }
        self.catalog.set_branch_objects(bucket, &objects).await
    }

    /// Returns the objects that are lost or damaged. They are uploaded again with the next list of
    /// pins.
    pub(super) async fn check_branches(
        &self,
        bucket: &Bucket,
        listing: &Listing,
        read_data: bool,
    ) -> Result<Vec<String>> {
        let mut objects = self.catalog.branch_objects(bucket)?;
        let mut damaged = Vec::new();
        for (name, written) in &objects {
            let Some((bytes, etag)) = written else {
                continue;
            };
            let is_as_written = |found: &ObjectInfo| found.bytes == *bytes && found.etag == *etag;

            // The listing may be older than the object.
            let is_there = listing.get(name).is_some_and(is_as_written)
                || unless_damaged(bucket.peek(name).await)?
                    .as_ref()
                    .is_some_and(is_as_written);
            if !is_there || (read_data && !is_intact(bucket, name).await?) {
                damaged.push(name.clone());
            }
        }

        if !damaged.is_empty() {
            objects.extend(damaged.iter().map(|name| (name.clone(), None)));
            self.catalog.set_branch_objects(bucket, &objects).await?;
        }
        Ok(damaged)
    }
}

async fn is_intact(bucket: &Bucket, name: &str) -> Result<bool> {
    let Some(car) = unless_damaged(bucket.get(&bucket.folder, name, None).await)? else {
        return Ok(false);
    };
    spawn_blocking(move || format::read_car(car).1)
        .await
        .map_err(|_| StoreError::Closed)
}
