//! Queries the cluster for the holds on a root, and for the storage that each owner uses.

use std::{collections::BTreeMap, time::Duration};

use futures::future::BoxFuture;

use crate::base::{Cid, PeerId};
use crate::cluster::link::{
    REQUEST_TIMEOUT, RpcRequest, RpcResponse,
    hold_messages::{HoldsRequest, HoldsResponse, WAIT_MS},
    unexpected,
};
use crate::cluster::model::store_usage::StoreUsage;
use crate::cluster::state::{PinId, catalog::EntryId, command::MAX_PIN_CHANGES, group::Pool};
use crate::cluster::{Cluster, ClusterError};

pub use crate::cluster::link::hold_messages::{ClusterHolds, ExpiringPin, RootUsage, StrongerPin};

/// The timeout of calls for which members walk DAGs.
const WALK_TIMEOUT: Duration = Duration::from_millis(WAIT_MS as u64);
/// How long the cluster's status waits for its optional notes.
const NOTES_TIMEOUT: Duration = Duration::from_secs(2);
const IDS_PER_CALL: usize = 500;

impl Cluster {
    /// The holds on a CID, and on the roots that contain it.
    #[doc(hidden)]
    pub async fn why(&self, cid: Cid) -> Result<ClusterHolds, ClusterError> {
        match self.ask_holds(HoldsRequest::Why(cid), WALK_TIMEOUT).await? {
            HoldsResponse::Why(holds) => Ok(holds),
            _ => Err(unexpected(self.link()?.peer)),
        }
    }

    /// A page of the held roots, and the cursor of the next page if there may be one.
    #[doc(hidden)]
    pub async fn usage(
        &self,
        after: Option<PinId>,
    ) -> Result<(Vec<RootUsage>, Option<PinId>), ClusterError> {
        match self
            .ask_holds(HoldsRequest::Usage { after }, WALK_TIMEOUT)
            .await?
        {
            HoldsResponse::Usage { roots, next } => Ok((roots, next)),
            _ => Err(unexpected(self.link()?.peer)),
        }
    }

    /// The stores of the members that have measured theirs in time; none if the leader runs an
    /// earlier release.
    #[doc(hidden)]
    pub async fn stores(&self) -> Result<BTreeMap<PeerId, StoreUsage>, ClusterError> {
        match self.ask_holds(HoldsRequest::Stores, WALK_TIMEOUT).await {
            Ok(HoldsResponse::Stores(stores)) => Ok(stores),
            Ok(_) => Err(unexpected(self.link()?.peer)),
            Err(ClusterError::Outdated { .. }) => Ok(BTreeMap::new()),
            Err(error) => Err(error),
        }
    }

    /// The user's pins that have more copies than [`Cluster::pin_add_to`] would ask for.
    #[doc(hidden)]
    pub async fn stronger_pins(
        &self,
        cids: &[Cid],
        pool: Pool,
    ) -> Result<Vec<StrongerPin>, ClusterError> {
        let mut lowered = Vec::new();
        for part in cids.chunks(MAX_PIN_CHANGES) {
            match self
                .ask_holds(HoldsRequest::Lowered(part.to_vec(), pool), REQUEST_TIMEOUT)
                .await
            {
                Ok(HoldsResponse::Lowered(found)) => lowered.extend(found),
                Ok(_) => return Err(unexpected(self.link()?.peer)),
                Err(ClusterError::Outdated { .. }) => break,
                Err(error) => return Err(error),
            }
        }
        Ok(lowered)
    }

    /// The pins among `ids` that have an expiry; none if the leader runs an earlier release.
    #[doc(hidden)]
    pub async fn expiring_pins(&self, ids: &[EntryId]) -> Result<Vec<ExpiringPin>, ClusterError> {
        let mut expiring = Vec::new();
        for part in ids.chunks(IDS_PER_CALL) {
            match self
                .ask_holds(HoldsRequest::Expiring(part.to_vec()), REQUEST_TIMEOUT)
                .await
            {
                Ok(HoldsResponse::Expiring(found)) => expiring.extend(found),
                Ok(_) => return Err(unexpected(self.link()?.peer)),
                Err(ClusterError::Outdated { .. }) => break,
                Err(error) => return Err(error),
            }
        }
        Ok(expiring)
    }

    /// The buckets on which the replicas of these holders depend; holders that do not answer are
    /// left out.
    #[doc(hidden)]
    pub async fn buckets_of_copies(
        &self,
        root: Cid,
        holders: Vec<PeerId>,
    ) -> BTreeMap<PeerId, Vec<String>> {
        match self
            .ask_holds(HoldsRequest::CopyBuckets(root, holders), WALK_TIMEOUT)
            .await
        {
            Ok(HoldsResponse::CopyBuckets(buckets)) => buckets,
            _ => BTreeMap::new(),
        }
    }

    /// The buckets to which several members archive; `None` if no leader answers promptly.
    #[doc(hidden)]
    pub async fn shared_buckets(&self) -> Option<BTreeMap<String, Vec<PeerId>>> {
        let link = self.link().ok()?;
        let call = link.call_leader(
            RpcRequest::Holds(Box::new(HoldsRequest::SharedBuckets)),
            REQUEST_TIMEOUT,
        );
        let Ok(Ok(RpcResponse::Holds(response))) = tokio::time::timeout(NOTES_TIMEOUT, call).await
        else {
            return None;
        };

        match *response {
            HoldsResponse::SharedBuckets(shared) => Some(shared),
            _ => None,
        }
    }

    /// Reserves the pin requests of a name for this member's own token, or frees them. Returns the
    /// other member that has the name; none if the leader runs an earlier release.
    #[doc(hidden)]
    pub async fn claim_account(
        &self,
        name: &str,
        is_claimed: bool,
    ) -> Result<Option<PeerId>, ClusterError> {
        let request = HoldsRequest::Account {
            name: name.into(),
            is_claimed,
        };
        match self.ask_holds(request, REQUEST_TIMEOUT).await {
            Ok(HoldsResponse::Account(other)) => Ok(other),
            Ok(_) => Err(unexpected(self.link()?.peer)),
            Err(ClusterError::Outdated { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) fn ask_holds(
        &self,
        request: HoldsRequest,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<HoldsResponse, ClusterError>> {
        Box::pin(async move {
            let link = self.link()?;
            match link
                .wait_for_leader(RpcRequest::Holds(Box::new(request)), timeout)
                .await?
            {
                RpcResponse::Holds(response) => Ok(*response),
                _ => Err(unexpected(link.peer)),
            }
        })
    }
}
