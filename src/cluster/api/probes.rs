//! A member's readiness, and the metrics that are read from its state.

use prometheus_client::registry::Registry;

use crate::cluster::link::{RpcRequest, server::status_limit};
use crate::cluster::{Cluster, ClusterError};

impl Cluster {
    /// Succeeds if a leader confirms its majority now. A master also waits until it has applied the
    /// committed log.
    #[doc(hidden)]
    pub async fn check_leader(&self) -> Result<(), ClusterError> {
        let link = self.link()?;
        if link.master.is_some() {
            return Box::pin(link.catch_up(status_limit(&link))).await;
        }

        // The leader answers `Settings` after a read barrier. Unlike the status, that response does
        // not grow with the number of members.
        Box::pin(link.call_leader(RpcRequest::Settings, status_limit(&link)))
            .await
            .map(drop)
    }

    /// On a master, adds the present values of Raft and of the replicated state to `registry`.
    #[doc(hidden)]
    pub fn sample(&self, registry: &mut Registry) {
        let Some(master) = self
            .services()
            .ok()
            .and_then(|services| services.master.clone())
        else {
            return;
        };

        if let Err(error) = master.sample(registry.sub_registry_with_prefix("cluster")) {
            warn!(%error, "failed to read the cluster's state for the metrics");
        }
    }
}
