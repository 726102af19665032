//! Pins that are spread over members in parts: their limits, locations and sizes.

use std::time::Duration;

use ipfs_kit_base::{Cid, dag::parts::Part};
use ipfs_kit_cluster::{
    ClusterError,
    link::{ask, hold_messages::WAIT_MS, part_messages::SpreadSize},
    state::{
        catalog::{Change, Entry},
        group::Pool,
    },
};

use crate::Cluster;

pub use ipfs_kit_cluster::link::part_messages::PartsSummary;
pub(crate) use ipfs_kit_cluster::link::part_messages::{Location, PartLimits};

/// Readers have other ways to find content, so they do not wait long for a leader.
const LOCATE_TIMEOUT: Duration = Duration::from_secs(5);

impl Cluster {
    /// The size limits for the parts of pins in `pool`; `None` if no capacity is known.
    pub async fn part_limits(&self, pool: Pool) -> Result<Option<PartLimits>, ClusterError> {
        self.ask(ask::LimitsOfParts(pool)).await
    }

    /// Adds a hold whose root is kept in these parts, or in those that it has already. The caller
    /// has given the parts to the cluster.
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
    pub async fn locate(&self, cid: Cid) -> Result<Location, ClusterError> {
        let link = self.link()?;
        let (location, addresses) = self.ask_within(ask::Locate(cid), LOCATE_TIMEOUT).await?;

        for (peer, addresses) in addresses {
            if peer != link.peer && !link.net.peers().is_connected(&peer) {
                link.net.peers().add_address(peer, addresses);
            }
        }
        Ok(location)
    }

    /// The size of a spread root; `None` if the root is not spread.
    pub(crate) async fn spread_size(&self, root: Cid) -> Result<Option<SpreadSize>, ClusterError> {
        let timeout = Duration::from_millis(WAIT_MS.into());
        self.ask_within(ask::SizeOfParts(root), timeout).await
    }
}
