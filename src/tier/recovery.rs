//! What a new node needs from the bucket: the list of pins, and copies of another node's packs.

use super::{
    Result, Tiers,
    bucket::Bucket,
    format::{self, PINS, index_name},
    packs::Car,
};
use crate::{
    base::{HasKind, Kind, PeerId, id_text, random, spawn_blocking},
    store::{Pin, StoreError, blocks::Amount},
};

/// The result of [`Tiers::adopt`].
#[derive(Default)]
pub(crate) struct Adopted {
    pub folder: String,
    /// The blocks that this node lacked.
    pub added: Amount,
    pub pins: Vec<Pin>,
    /// Why objects were skipped.
    pub damaged: Vec<String>,
}

impl Tiers {
    /// Writes the list of pins to each tier that has packs and another list.
    pub async fn save_pins(&self, pins: Vec<Pin>) -> Result<()> {
        let list = spawn_blocking(move || format::encode_pins(pins)).await.map_err(|_| StoreError::Closed)?;
        let (_work, digest, mut result) = (self.work.lock().await, Some(format::digest(&list).to_vec()), Ok(()));
        for bucket in self.catalog.buckets() {
            if self.check_owner(&bucket).is_ok()
                && self.describe(&bucket).packs > 0
                && self.catalog.saved_pins(&bucket)? != digest
            {
                // After a crash the bucket may have either list.
                self.catalog.set_saved_pins(&bucket, None).await?;
                match bucket.put(PINS, list.clone()).await {
                    Ok(()) => self.catalog.set_saved_pins(&bucket, digest.clone()).await?,
                    failed => result = failed,
                }
            }
        }
        result
    }

    /// Takes over the blocks in the folder that begins with `from`, or in the only other one. The packs are copied, as
    /// their node may still run and delete them. The caller holds [`Blocks::adding`](crate::store::Blocks::adding)
    /// until it has pinned.
    pub async fn adopt(&self, tier: &str, from: Option<&str>) -> Result<Adopted> {
        let _work = self.work.lock().await;
        let bucket = self.catalog.bucket(Some(tier))?;
        let mut adopted = Adopted { folder: choose_folder(&bucket, from).await?, ..Adopted::default() };
        let folder = adopted.folder.clone();
        let mut names = bucket.list(Some(&folder)).await?;
        names.retain(|name| format::pack_of_index(name).is_some());
        names.push(PINS.into());
        for name in names {
            let taken = match format::pack_of_index(&name) {
                Some(pack) => self.adopt_pack(&bucket, &folder, pack, &mut adopted.added).await,
                None => bucket.get(&folder, PINS, None).await.and_then(|list| {
                    adopted.pins = format::decode_pins(&list).ok_or_else(|| damaged(&folder, PINS))?;
                    Ok(())
                }),
            };
            match taken {
                Err(error) if error.kind() == Kind::Corrupt => adopted.damaged.push(error.to_string()),
                taken => taken?,
            }
        }
        Ok(adopted)
    }

    async fn adopt_pack(&self, bucket: &Bucket, folder: &str, pack: u64, added: &mut Amount) -> Result<()> {
        let index = bucket.get(folder, &index_name(pack), None).await?;
        let stubs = format::decode_index(&index, random::u64()).ok_or_else(|| damaged(folder, &index_name(pack)))?;
        let lacking = Vec::from_iter(stubs.iter().filter(|stub| self.blocks().claim(&stub.cid).is_none()).cloned());
        if !lacking.is_empty() {
            self.upload(bucket, Car::Copied { folder, pack }, &stubs).await?;
            self.blocks().put_stubs(&lacking).await?;
            lacking.iter().for_each(|stub| added.count(stub.size));
        }
        Ok(())
    }
}

async fn choose_folder(bucket: &Bucket, from: Option<&str>) -> Result<String> {
    let mut all = bucket.list(None).await?;
    all.retain(|folder| folder.split_once('-').is_some_and(|(peer, _)| id_text::decode::<PeerId>(peer).is_ok()));
    let fits = |folder: &&String| from.map_or(**folder != bucket.folder, |from| folder.starts_with(from));
    let url = &bucket.spec.url;
    match Vec::from_iter(all.iter().filter(fits))[..] {
        [only] => Ok(only.clone()),
        _ if all.is_empty() => {
            Err(StoreError::tier(Kind::NotFound, format!("no node has archived to {url}; check the prefix")))
        }
        _ => Err(StoreError::tier(
            Kind::Invalid,
            format!("name one of the folders in {url} by --from: {}", all.join(", ")),
        )),
    }
}

fn damaged(folder: &str, name: &str) -> StoreError {
    StoreError::tier(Kind::Corrupt, format!("the object {folder}/{name} is damaged"))
}
