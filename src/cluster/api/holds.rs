//! Asks the cluster what keeps a root, and how much it keeps for each owner.

use std::time::Duration;

use futures::future::BoxFuture;

use crate::base::Cid;
use crate::cluster::link::{
    REQUEST_TIMEOUT, RpcRequest, RpcResponse,
    hold_messages::{HoldsRequest, HoldsResponse, WAIT_MS},
    unexpected,
};
use crate::cluster::state::{PinId, command::MAX_PIN_CHANGES, group::Pool};
use crate::cluster::{Cluster, ClusterError};

pub(crate) use crate::cluster::link::hold_messages::{ClusterHolds, RootUsage, StrongerPin};

const WALK_TIMEOUT: Duration = Duration::from_millis(WAIT_MS as u64);

impl Cluster {
    /// The holds on a CID, and on the roots that contain it.
    pub(crate) async fn why(&self, cid: Cid) -> Result<ClusterHolds, ClusterError> {
        match self.ask_holds(HoldsRequest::Why(cid), WALK_TIMEOUT).await? {
            HoldsResponse::Why(holds) => Ok(holds),
            _ => Err(unexpected(self.link()?.peer)),
        }
    }

    /// A page of the held roots, and its end if more may follow.
    pub(crate) async fn usage(&self, after: Option<PinId>) -> Result<(Vec<RootUsage>, Option<PinId>), ClusterError> {
        match self.ask_holds(HoldsRequest::Usage { after }, WALK_TIMEOUT).await? {
            HoldsResponse::Usage { roots, next } => Ok((roots, next)),
            _ => Err(unexpected(self.link()?.peer)),
        }
    }

    /// The user's pins that have more copies than [`Cluster::pin_add_to`] would ask for.
    pub(crate) async fn stronger_pins(&self, cids: &[Cid], pool: Pool) -> Result<Vec<StrongerPin>, ClusterError> {
        let mut lowered = Vec::new();
        for part in cids.chunks(MAX_PIN_CHANGES) {
            match self.ask_holds(HoldsRequest::Lowered(part.to_vec(), pool), REQUEST_TIMEOUT).await {
                Ok(HoldsResponse::Lowered(found)) => lowered.extend(found),
                Ok(_) => return Err(unexpected(self.link()?.peer)),
                Err(ClusterError::Outdated { .. }) => break,
                Err(error) => return Err(error),
            }
        }
        Ok(lowered)
    }

    fn ask_holds(
        &self,
        request: HoldsRequest,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<HoldsResponse, ClusterError>> {
        Box::pin(async move {
            let link = self.link()?;
            match link.wait_for_leader(RpcRequest::Holds(Box::new(request)), timeout).await? {
                RpcResponse::Holds(response) => Ok(*response),
                _ => Err(unexpected(link.peer)),
            }
        })
    }
}
