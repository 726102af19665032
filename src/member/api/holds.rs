//! Queries the cluster for the holds on a root, and for the storage that each owner uses.

use std::{collections::BTreeMap, time::Duration};

use ipfs_kit_base::{Cid, PeerId};
use ipfs_kit_cluster::{
    ClusterError,
    link::{REQUEST_TIMEOUT, ask, hold_messages::WAIT_MS},
    model::store_usage::StoreUsage,
    state::PinId,
};

use crate::Cluster;

pub use ipfs_kit_cluster::link::hold_messages::{ClusterHolds, RootUsage};

/// The timeout of calls for which members walk DAGs.
const WALK_TIMEOUT: Duration = Duration::from_millis(WAIT_MS as u64);
/// How long the cluster's status waits for its optional notes.
const NOTES_TIMEOUT: Duration = Duration::from_secs(2);

impl Cluster {
    /// The holds on a CID, and on the roots that contain it.
    pub async fn why(&self, cid: Cid) -> Result<ClusterHolds, ClusterError> {
        self.ask_within(ask::Why(cid), WALK_TIMEOUT).await
    }

    /// A page of the held roots, and the cursor of the next page if there may be one.
    pub async fn usage(
        &self,
        after: Option<PinId>,
    ) -> Result<(Vec<RootUsage>, Option<PinId>), ClusterError> {
        self.ask_within(ask::Usage(after), WALK_TIMEOUT).await
    }

    /// The stores of the members that have measured theirs in time.
    pub async fn stores(&self) -> Result<BTreeMap<PeerId, StoreUsage>, ClusterError> {
        self.ask_within(ask::Stores, WALK_TIMEOUT).await
    }

    /// The buckets on which the replicas of these holders depend; holders that do not answer are
    /// left out.
    pub async fn buckets_of_copies(
        &self,
        root: Cid,
        holders: Vec<PeerId>,
    ) -> BTreeMap<PeerId, Vec<String>> {
        let buckets = self.ask_within(ask::CopyBuckets(root, holders), WALK_TIMEOUT);
        buckets.await.unwrap_or_default()
    }

    /// The buckets to which several members archive; `None` if no leader answers promptly.
    pub async fn shared_buckets(&self) -> Option<BTreeMap<String, Vec<PeerId>>> {
        let link = self.link().ok()?;
        let call = link.ask_leader(ask::SharedBuckets, REQUEST_TIMEOUT);
        tokio::time::timeout(NOTES_TIMEOUT, call).await.ok()?.ok()
    }

    /// Reserves the pin requests of a name for this member's own token, or frees them. Returns the
    /// other member that has the name.
    pub async fn claim_account(
        &self,
        name: &str,
        is_claimed: bool,
    ) -> Result<Option<PeerId>, ClusterError> {
        self.ask(ask::Account(name.into(), is_claimed)).await
    }
}
