//! Records which packs are missing or damaged, durably, and makes their blocks count as absent.

use std::{
    collections::{HashMap, HashSet},
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, HasKind, Kind, time};
use ipfs_kit_store::StoreError;

use super::{Result, Tiers, catalog::Pack, format::car_name, objects::ObjectInfo};

/// How long a put waits for a bucket before it stores its blocks on the disk instead.
const PEEK_TIMEOUT: Duration = Duration::from_secs(5);
/// Each request extends the lifetime of the [`PresenceCache`] by this time, or by [`TTL_FACTOR`]
/// times its own duration if that is longer. So an operation that relies on many packs spends
/// little of its time on repeated requests.
const PRESENCE_TTL: Duration = Duration::from_secs(1);
const TTL_FACTOR: u32 = 10;
const MAX_PRESENCE_TTL: Duration = Duration::from_secs(600);

/// The recorded damage of a pack.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Damage {
    pub reason: String,
    /// Whether the pack's data may be wrong. If not, the object is intact once it is back with its
    /// size and ETag.
    pub needs_reading: bool,
}

impl Damage {
    /// The object is missing, frozen or of the wrong size.
    pub(crate) fn of_object(reason: impl ToString) -> Self {
        Damage {
            reason: reason.to_string(),
            needs_reading: false,
        }
    }

    /// The object's data may be wrong.
    pub(crate) fn of_data(reason: impl ToString) -> Self {
        Damage {
            reason: reason.to_string(),
            needs_reading: true,
        }
    }
}

impl Pack {
    /// The pack's damage, if its object is missing or has the wrong size.
    pub(crate) fn damage_in(&self, found: Option<&ObjectInfo>) -> Option<Damage> {
        match found {
            None => Some(Damage::of_object("the object is missing")),
            Some(found) if found.bytes == self.bytes => None,
            Some(found) => Some(Damage::of_object(format!(
                "the object has {} bytes instead of {}",
                found.bytes, self.bytes
            ))),
        }
    }

    pub(crate) fn is_overwritten(&self, found: &ObjectInfo) -> bool {
        self.etag.is_some() && found.etag.is_some() && self.etag != found.etag
    }
}

/// Whether packs existed when they were last requested. All entries expire together.
#[derive(Default)]
pub(super) struct PresenceCache {
    by_pack: HashMap<u64, bool>,
    since: Option<Instant>,
    lifetime: Duration,
}

impl Tiers {
    /// Marks packs as damaged. A pack that is marked already keeps its reason, unless the new
    /// damage affects its data.
    pub(super) async fn record_damage(&self, found: Vec<(u64, Damage)>) -> Result<()> {
        let _marking = self.marking.lock().await;
        self.record_locked(found).await
    }

    /// Marks the pack from which a block could not be read. Concurrent readers of the pack do the
    /// work once.
    pub(super) async fn record_failed_read(
        &self,
        cid: Cid,
        pack: u64,
        error: &StoreError,
    ) -> Result<()> {
        let _marking = self.marking.lock().await;
        if self.blocks().is_broken(&cid) || self.blocks().pack_of(&cid).await? != Some(pack) {
            return Ok(());
        }
        self.record_locked(vec![(pack, Damage::of_data(error))])
            .await
    }

    async fn record_locked(&self, mut found: Vec<(u64, Damage)>) -> Result<()> {
        // This node may have deleted a pack since it was looked for.
        found.retain(|(id, _)| self.catalog.pack(*id).is_some_and(|pack| pack.is_complete));
        if found.is_empty() {
            return Ok(());
        }

        let packs: HashSet<u64> = found.iter().map(|(id, _)| *id).collect();
        found.retain(|(id, damage)| damage.needs_reading || self.catalog.damage(*id).is_none());
        if let Err(error) = self.catalog.add_damage(found).await {
            warn!(
                %error,
                "failed to save which packs are damaged; a check has to find them again after a \
                 restart"
            );
        }

        self.downloads.forget(&packs);
        self.note_move();
        self.blocks().mark_broken(packs).await
    }

    /// Marks packs as intact again, so that their blocks count as stored.
    pub(super) async fn clear_damage(&self, packs: HashSet<u64>) -> Result<()> {
        if packs.is_empty() {
            return Ok(());
        }
        *self.presence.lock().await = PresenceCache::default();

        let _marking = self.marking.lock().await;
        self.catalog.remove_damage(&packs).await?;
        self.downloads.forget(&packs);
        self.blocks().mark_intact(&packs);
        self.note_move();
        Ok(())
    }

    /// Whether the bucket has a pack as it was written, according to a recent response.
    pub(super) async fn is_present(&self, pack: u64) -> bool {
        let mut presence = self.presence.lock().await;
        if presence
            .since
            .is_none_or(|since| since.elapsed() > presence.lifetime.min(MAX_PRESENCE_TTL))
        {
            *presence = PresenceCache {
                since: Some(time::now()),
                ..PresenceCache::default()
            };
        }
        if let Some(known) = presence.by_pack.get(&pack) {
            return *known;
        }

        let began = time::now();
        let is_present = self.check_presence(pack).await.unwrap_or(false);
        presence.lifetime += PRESENCE_TTL.max(began.elapsed() * TTL_FACTOR);
        presence.by_pack.insert(pack, is_present);
        is_present
    }

    async fn check_presence(&self, id: u64) -> Result<bool> {
        let Some(pack) = self.catalog.pack(id) else {
            return Ok(false);
        };
        let bucket = self.catalog.bucket(Some(&pack.tier))?;

        let damage = match tokio::time::timeout(PEEK_TIMEOUT, bucket.peek(&car_name(id))).await {
            Ok(Ok(found)) if pack.is_overwritten(&found) => {
                Some(Damage::of_data("the object was overwritten"))
            }
            Ok(Ok(found)) => pack.damage_in(Some(&found)),
            Ok(Err(error)) if error.kind() == Kind::Corrupt => Some(Damage::of_object(error)),
            _ => return Ok(false),
        };

        match damage {
            Some(damage) => self.record_damage(vec![(id, damage)]).await.map(|()| false),
            // The owner of the folder may delete the pack at any time.
            None => Ok(self.check_owner(&bucket).is_ok()),
        }
    }
}
