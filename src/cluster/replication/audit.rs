//! Finds the copies of a member that have lost blocks, so that they are reported as missing and copied again.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;

use crate::{base::Cid, cluster::ctx::Ctx};

/// The wait after damage was found, because more tends to follow.
const SETTLE: Duration = Duration::from_secs(1);

/// The owners and CIDs of incomplete copies.
pub(super) type Audit = BoxFuture<'static, Vec<(String, Cid)>>;

/// Checks the copies whose owners are `owners` followed by hexadecimal digits.
pub(super) fn now(ctx: &Arc<Ctx>, owners: &'static str) -> Audit {
    let data = ctx.data.clone();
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
pub(super) fn after_damage(ctx: &Arc<Ctx>, owners: &'static str) -> Audit {
    let (damaged, audit) = (ctx.data.damaged(), now(ctx, owners));
    Box::pin(async move {
        damaged.await;
        tokio::time::sleep(SETTLE).await;
        audit.await
    })
}
