//! Shares among the cluster's gateways the DAG links that each has shown to its clients.

use ipfs_kit_base::Cid;
use ipfs_kit_cluster::{ClusterError, link::ask};
use ipfs_kit_pins::shown::LINKS_PER_REPORT;

use crate::Cluster;

impl Cluster {
    /// Tells the leader that this member's gateway shows the links of `parent`.
    pub async fn report_shown(&self, parent: Cid, links: &[Cid]) -> Result<(), ClusterError> {
        for part in links.chunks(LINKS_PER_REPORT) {
            self.ask(ask::Shown(parent, part.to_vec())).await?;
        }
        Ok(())
    }

    /// The reported ancestors of `cid`, its parent first. They are not verified.
    pub async fn shown_above(&self, cid: Cid) -> Result<Vec<Cid>, ClusterError> {
        self.ask(ask::ShownAbove(cid)).await
    }
}
