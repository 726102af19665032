//! Finds the copies of a member that have lost blocks, so that they are reported as missing and
//! copied again.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;

use super::Replicator;
use crate::base::{Cid, time};
use crate::cluster::local::options::DataPlane;
use crate::cluster::state::PinId;

/// The wait after damage was found, because more tends to follow.
const SETTLE: Duration = Duration::from_secs(1);
/// Damaged copies are checked again after this pause, or after so many times as long as their last
/// check took.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);
const PAUSE_FACTOR: u32 = 20;

/// The owners and CIDs of incomplete copies.
pub(super) type Audit = BoxFuture<'static, Vec<(String, Cid)>>;

/// Checks the copies whose owners are `owners` followed by hexadecimal digits.
pub(super) fn now(data: &Arc<dyn DataPlane>, owners: &'static str) -> Audit {
    let data = data.clone();
    Box::pin(async move {
        let mut found = Vec::new();
        // In parts, which bounds the memory.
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
        tokio::time::sleep(SETTLE).await;
        now(&data, owners).await
    })
}

/// Waits until some of the damaged copies are whole without a fetch: a bucket is back, or a user
/// has added the content. Returns none when no copy is damaged any more.
pub(super) async fn restored(member: &Replicator, owner: fn(&PinId) -> String) -> Vec<PinId> {
    let mut pause = RECHECK_INTERVAL;
    loop {
        tokio::time::sleep(pause).await;
        let began = time::now();
        let damaged = member.replicas.lock().damaged();
        if damaged.is_empty() {
            return damaged;
        }

        let mut whole = Vec::new();
        for pin in damaged {
            if member.data.incomplete(owner(&pin)).await.is_empty()
                && !member.data.kept(owner(&pin)).await.is_empty()
            {
                whole.push(pin);
            }
        }
        if !whole.is_empty() && member.link.repo.blocks().sync().await.is_ok() {
            return whole;
        }
        pause = RECHECK_INTERVAL.max(began.elapsed() * PAUSE_FACTOR);
    }
}
