//! Finds the copies of a member that have lost blocks, so that they are reported as missing and
//! copied again.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;

use ipfs_kit_base::{Cid, DutyCycle, time};
use ipfs_kit_cluster::{local::options::DataPlane, state::PinId};

use super::Replicator;

/// The wait after damage was found, because more tends to follow.
const AUDIT_DELAY: Duration = Duration::from_secs(1);
/// The shortest interval between two checks of damaged copies.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The interval is at least this multiple of the duration of the last check.
const PAUSE_FACTOR: u32 = 20;

/// A running audit, which resolves to the hold owner and the CID of each incomplete copy.
pub(super) type Audit = BoxFuture<'static, Vec<(String, Cid)>>;

/// Checks the copies whose owners are `owners` followed by hexadecimal digits.
pub(super) fn now(data: &Arc<dyn DataPlane>, owners: &'static str) -> Audit {
    let data = data.clone();
    Box::pin(async move {
        let mut found = Vec::new();
        // One owner prefix at a time, to bound memory use.
        for byte in 0..=u8::MAX {
            found.extend(data.incomplete(format!("{owners}{byte:02x}")).await);
        }
        found
    })
}

/// As [`now`], when the store has just found a damaged block.
pub(super) fn after_damage(data: &Arc<dyn DataPlane>, owners: &'static str) -> Audit {
    let data = data.clone();
    Box::pin(async move {
        tokio::time::sleep(AUDIT_DELAY).await;
        now(&data, owners).await
    })
}

/// Waits until some damaged copies have become complete without a fetch, because a bucket is back
/// or a user has added the content, and returns their pins. Returns an empty list when no copy is
/// damaged any more.
pub(super) async fn restored(member: &Replicator, owner: fn(&PinId) -> String) -> Vec<PinId> {
    let mut pause = RECHECK_INTERVAL;
    let mut cycle = DutyCycle::new(PAUSE_FACTOR);
    loop {
        tokio::time::sleep(pause).await;
        let started = time::now();
        let damaged = member.replicas.lock().damaged();
        if damaged.is_empty() {
            return damaged;
        }

        let mut complete = Vec::new();
        for pin in damaged {
            if member.data.incomplete(owner(&pin)).await.is_empty()
                && !member.data.kept(owner(&pin)).await.is_empty()
            {
                complete.push(pin);
            }
        }
        if !complete.is_empty() && member.link.repo.blocks().sync().await.is_ok() {
            return complete;
        }

        pause = RECHECK_INTERVAL.max(cycle.pause_after(started.elapsed()));
    }
}
