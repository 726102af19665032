//! The alerts of tiers: a failed last request, and damaged packs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::units::plural;

use super::{DamagedPack, Tiers};

pub(super) const UNREACHABLE: &str = "tier-unreachable";
pub(super) const THROTTLED: &str = "tier-throttled";
pub(super) const DENIED: &str = "tier-denied";
const DAMAGED: &str = "tier-damaged";
pub const ALERTS: [&str; 4] = [UNREACHABLE, THROTTLED, DENIED, DAMAGED];

/// The advice in messages about a damaged pack.
pub(super) const REPAIR: &str =
    "put the object back, add or import the content again, or pin it again while a peer has it";

/// A problem of a tier.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TierAlert {
    /// `tier-unreachable`, `tier-throttled`, `tier-denied` or `tier-damaged`
    pub name: String,
    /// The tier's name
    pub tier: String,
    /// The problem and its remedy
    pub message: String,
}

impl Tiers {
    /// The open alerts: at most one per name and tier. Sends no request.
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
            let count: u64 = damaged.iter().map(|(_, count)| **count).sum();
            let example = damaged
                .first()
                .and_then(|(id, _)| self.describe_damage(**id, count));
            let Some(DamagedPack { object, reason, .. }) = example else {
                continue;
            };

            let message = format!(
                "the tier {tier} has lost {} in {}, such as {object} ({reason}). \
                 `ipfs-kit tier check` lists the affected pins; {REPAIR}. If no pin is affected, \
                 run `ipfs-kit repo gc`",
                plural(count, "block"),
                plural(damaged.len(), "pack")
            );
            alerts.push(TierAlert {
                name: DAMAGED.into(),
                tier,
                message,
            });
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

            // Errors are reported by the alert. Packs are purged too, because a bucket may allow
            // the deletion of the probe but not of a pack.
            if bucket.probe().await.is_ok() {
                let _work = self.work.lock().await;
                if let Ok(current) = self.catalog.bucket(Some(&bucket.spec.name)) {
                    let _ = self.purge(&current).await;
                }
            }
        }
    }
}
