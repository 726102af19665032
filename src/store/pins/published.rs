//! The roots that a node announces to peers outside its cluster (ADR 68).

use std::ops::Bound;

use ipfs_kit_base::Cid;

use super::{OwnerKind, Pin, Pins, read_cid};
use crate::StoreError;

/// The start of the name of a pin, on a node or in the cluster, that keeps the result of a job.
pub const JOB_RESULT_PREFIX: &str = "job result: ";
/// The name of a pin that [replaces](super::Owner::pin_name) a hold of the cluster.
pub(super) const CLUSTER_PIN_NAME: &str = "cluster";

/// The roots that a user has shared.
const SHARED: &str = "shared";

impl Pin {
    /// Whether outsiders are told of the pin: it keeps no version, and nothing of a job or a
    /// cluster. The name decides, because exports and tiers preserve it.
    pub fn is_published(&self) -> bool {
        self.name.as_deref().is_none_or(|name| {
            let is_own = |prefix: &&str| name.starts_with(prefix);
            name != CLUSTER_PIN_NAME
                && ![JOB_RESULT_PREFIX, "dataset:", "model:"].iter().any(is_own)
        })
    }
}

impl OwnerKind {
    /// Whether outsiders are told of every hold of this kind.
    pub fn is_published(self) -> bool {
        matches!(self, OwnerKind::Request | OwnerKind::Library)
    }
}

impl Pins {
    /// Records that a user has shared a root. This does not keep its content.
    pub async fn share(&self, root: Cid) -> Result<(), StoreError> {
        self.group
            .change(move |tx| {
                tx.put(SHARED, root.to_bytes(), Vec::new());
                Ok(())
            })
            .await
    }

    /// Undoes [`Pins::share`].
    pub async fn unshare(&self, root: Cid) -> Result<(), StoreError> {
        self.group
            .change(move |tx| {
                tx.delete(SHARED, root.to_bytes());
                Ok(())
            })
            .await
    }

    /// At most `limit` shared roots after `after`, ordered by their bytes.
    pub fn shared(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Cid>, StoreError> {
        let after = after.map(Cid::to_bytes);
        let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let rows = self.state.scan(SHARED, from, Bound::Unbounded, limit)?;
        rows.iter().map(|(key, _)| read_cid(key)).collect()
    }
}
