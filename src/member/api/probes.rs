//! A member's readiness, and the metrics that are read from its state.

use prometheus_client::registry::Registry;

use ipfs_kit_cluster::{
    ClusterError,
    link::{ask, server::status_limit},
};

use crate::Cluster;

impl Cluster {
    /// Succeeds if a leader confirms its majority now. A master also waits until it has applied the
    /// committed log.
    pub async fn check_leader(&self) -> Result<(), ClusterError> {
        let link = self.link()?;
        if link.master.is_some() {
            return Box::pin(link.catch_up(status_limit(&link))).await;
        }

        // The leader reads rows after a read barrier, and no table has this name.
        let call = ask::Rows("probe/".into(), String::new());
        link.ask_leader(call, status_limit(&link)).await.map(drop)
    }

    /// On a master, adds the present values of Raft and of the replicated state to `registry`.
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
