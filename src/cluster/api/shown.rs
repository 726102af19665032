//! Shares among the cluster's gateways the DAG links that each has shown to its clients.

use crate::base::Cid;
use crate::cluster::link::{
    REQUEST_TIMEOUT,
    hold_messages::{HoldsRequest, HoldsResponse},
    unexpected,
};
use crate::cluster::pins::shown::LINKS_PER_REPORT;
use crate::cluster::{Cluster, ClusterError};

impl Cluster {
    /// Tells the leader that this member's gateway shows the links of `parent`.
    #[doc(hidden)]
    pub async fn report_shown(&self, parent: Cid, links: &[Cid]) -> Result<(), ClusterError> {
        for part in links.chunks(LINKS_PER_REPORT) {
            self.ask_holds(HoldsRequest::Shown(parent, part.to_vec()), REQUEST_TIMEOUT)
                .await?;
        }
        Ok(())
    }

    /// The reported ancestors of `cid`, its parent first. They are not verified.
    #[doc(hidden)]
    pub async fn shown_above(&self, cid: Cid) -> Result<Vec<Cid>, ClusterError> {
        match self
            .ask_holds(HoldsRequest::ShownAbove(cid), REQUEST_TIMEOUT)
            .await
        {
            Ok(HoldsResponse::ShownAbove(ancestors)) => Ok(ancestors),
            Ok(_) => Err(unexpected(self.link()?.peer)),
            Err(ClusterError::Outdated { .. }) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }
}
