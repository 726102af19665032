//! The alerts of tiers: a failed last request, and damaged packs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{DamagedPack, Tiers};

pub(super) const UNREACHABLE: &str = "tier-unreachable";
pub(super) const THROTTLED: &str = "tier-throttled";
pub(super) const DENIED: &str = "tier-denied";
const DAMAGED: &str = "tier-damaged";
pub(crate) const ALERTS: [&str; 4] = [UNREACHABLE, THROTTLED, DENIED, DAMAGED];

pub(super) const REPAIR: &str =
    "put the object back, add or import the content again, or pin it again while a peer has it";

/// A problem of a tier.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct TierAlert {
    /// `tier-unreachable`, `tier-throttled`, `tier-denied` or `tier-damaged`
    pub name: String,
    /// The tier's name
    pub tier: String,
    /// The problem and its remedy
    pub message: String,
}

impl Tiers {
    /// The open alerts, at most one of a name for a tier. Sends no request.
    pub fn alerts(&self) -> Vec<TierAlert> {
        let mut alerts = Vec::new();
        let broken = self.blocks().broken_packs();
        for bucket in self.catalog.buckets() {
            let tier = bucket.spec.name.clone();
            alerts.extend(bucket.failure().or_else(|| {
                let message = self.check_owner(&bucket).err()?.to_string();
                Some(TierAlert {
                    name: DENIED.into(),
                    tier: tier.clone(),
                    message,
                })
            }));
            let is_here = |id: u64| self.catalog.pack(id).is_some_and(|pack| pack.tier == tier);
            let damaged: Vec<_> = broken.iter().filter(|(id, _)| is_here(**id)).collect();
            let count = damaged.iter().map(|(_, count)| **count).sum();
            if let Some(DamagedPack { object, reason, .. }) = damaged
                .first()
                .and_then(|(id, _)| self.describe_damage(**id, count))
            {
                let message = format!(
                    "the tier {tier} has lost {count} block(s) in {} pack(s), such as {object} ({reason}): 'ipfs-kit tier \
                     check' names the pins; {REPAIR}. If no pin needs them, run 'ipfs-kit repo gc'",
                    damaged.len()
                );
                alerts.push(TierAlert {
                    name: DAMAGED.into(),
                    tier,
                    message,
                });
            }
        }
        alerts
    }

    /// Tries the tiers whose last request has failed, so that their alerts close on an idle node
    /// too.
    pub async fn probe_failing(&self) {
        for bucket in self.catalog.buckets() {
            if bucket.failure().is_none() {
                continue;
            }

            // The alert has the results. A bucket may let the probe be deleted, and not a pack.
            if bucket.probe().await.is_ok() {
                let _work = self.work.lock().await;
                if let Ok(current) = self.catalog.bucket(Some(&bucket.spec.name)) {
                    let _ = self.purge(&current).await;
                }
            }
        }
    }
}
