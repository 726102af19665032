//! Pins that are spread over members in parts: their limits, locations and sizes.

use std::time::Duration;

use crate::base::Cid;
use crate::cluster::link::{
    REQUEST_TIMEOUT,
    hold_messages::WAIT_MS,
    part_messages::{PartsRequest, PartsResponse, SpreadSize},
    unexpected,
};
use crate::cluster::pins::parts::ask;
use crate::cluster::state::{
    catalog::{Change, Entry},
    group::Pool,
};
use crate::cluster::{Cluster, ClusterError};
use crate::dag::parts::Part;

pub use crate::cluster::link::part_messages::PartsSummary;
pub(crate) use crate::cluster::link::part_messages::{Location, PartLimits};

/// Readers have other ways to find content, so they do not wait long for a leader.
const LOCATE_TIMEOUT: Duration = Duration::from_secs(5);

impl Cluster {
    /// The size limits for the parts of pins in `pool`; `None` while the cluster cannot keep parts.
    #[doc(hidden)]
    pub async fn part_limits(&self, pool: Pool) -> Result<Option<PartLimits>, ClusterError> {
        let link = self.link()?;
        match ask(&link, PartsRequest::Limits(pool), REQUEST_TIMEOUT).await {
            Ok(PartsResponse::Limits(limits)) => Ok(limits),
            Ok(_) => Err(unexpected(link.peer)),
            Err(ClusterError::Outdated { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Adds a hold whose root is kept in these parts, or in those that it has already. The caller
    /// has given the parts to the cluster.
    #[doc(hidden)]
    pub async fn hold_spread(
        &self,
        entry: Entry,
        pool: Option<Pool>,
        parts: Vec<Part>,
    ) -> Result<(), ClusterError> {
        let root = entry.cid;
        let source = Some(self.link()?.peer);
        self.change_catalog(Change::Spread {
            root,
            parts,
            source,
            hold: Some(Box::new((entry, pool))),
        })
        .await
    }

    /// The members that hold a root and its parts. This node also learns their addresses.
    #[doc(hidden)]
    pub async fn locate(&self, cid: Cid) -> Result<Location, ClusterError> {
        let link = self.link()?;
        let (location, addresses) =
            match ask(&link, PartsRequest::Locate(cid), LOCATE_TIMEOUT).await {
                Ok(PartsResponse::Locate(location, addresses)) => (location, addresses),
                Ok(_) => return Err(unexpected(link.peer)),
                Err(ClusterError::Outdated { .. }) => return Ok(Location::default()),
                Err(error) => return Err(error),
            };

        for (peer, addresses) in addresses {
            if peer != link.peer && !link.net.peers().is_connected(&peer) {
                link.net.peers().add_address(peer, addresses);
            }
        }
        Ok(location)
    }

    /// The size of a spread root; `None` if the root is not spread.
    pub(crate) async fn spread_size(&self, root: Cid) -> Result<Option<SpreadSize>, ClusterError> {
        let link = self.link()?;
        let timeout = Duration::from_millis(WAIT_MS.into());
        match ask(&link, PartsRequest::Size(root), timeout).await {
            Ok(PartsResponse::Size(size)) => Ok(size),
            Ok(_) => Err(unexpected(link.peer)),
            Err(ClusterError::Outdated { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
