//! Finds the copies of a member that have lost blocks, so that they are reported as missing and copied again.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;

use crate::base::Cid;
use crate::cluster::local::options::DataPlane;

/// The wait after damage was found, because more tends to follow.
const SETTLE: Duration = Duration::from_secs(1);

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

/// As [`now`], once the store has found a damaged block.
pub(super) fn after_damage(data: &Arc<dyn DataPlane>, owners: &'static str) -> Audit {
    let (damaged, audit) = (data.damaged(), now(data, owners));
    Box::pin(async move {
        damaged.await;
        tokio::time::sleep(SETTLE).await;
        audit.await
    })
}
