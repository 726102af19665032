//! Adds, removes and lists the cluster's pins.

use std::time::Duration;

use ipfs_kit_base::{Cid, random};
use ipfs_kit_cluster::{
    ClusterError,
    link::{
        REQUEST_TIMEOUT, ask,
        pin_messages::{PinState, PinStatus, PinsPage},
    },
    state::{PinId, command::MAX_PIN_CHANGES, group::Pool},
};
use ipfs_kit_pins::server;

use crate::Cluster;

/// The timeout of the call for [`Cluster::removal_warning`], which a command can do without.
const WARNING_TIMEOUT: Duration = Duration::from_secs(3);

impl Cluster {
    /// Pins DAGs for everyone: members copy them until each has its target of copies. Returns when
    /// the pins are in the log. Leechers may not pin. Users call [`Cluster::add_pins`].
    ///
    /// # Errors
    /// [`ClusterError::Refused`] for leechers and for a full cluster; [`ClusterError::NoLeader`].
    pub async fn pin_add(&self, cids: Vec<Cid>) -> Result<(), ClusterError> {
        self.pin_add_to(Pool::default(), cids).await
    }

    /// As [`Cluster::pin_add`], with the numbers of copies of `pool`. A CID that is pinned with
    /// other numbers keeps its copies until the new ones are complete.
    ///
    /// # Errors
    /// As [`Cluster::pin_add`], and [`ClusterError::Refused`] when
    /// [`ipfs_kit_cluster::state::group::MAX_POOLS`] other pools are in use.
    pub(crate) async fn pin_add_to(&self, pool: Pool, cids: Vec<Cid>) -> Result<(), ClusterError> {
        let proposal = Box::pin(self.change_pins(cids.clone(), true, pool));
        self.pin_with_upload_holds(&cids, pool, proposal).await
    }

    /// Removes every user's pins of these CIDs; unknown ones are no error.
    ///
    /// # Errors
    /// As [`Cluster::pin_add`].
    pub(crate) async fn pin_remove(&self, cids: Vec<Cid>) -> Result<(), ClusterError> {
        self.change_pins(cids, false, Pool::default()).await
    }

    async fn change_pins(&self, cids: Vec<Cid>, add: bool, pool: Pool) -> Result<(), ClusterError> {
        let link = self.link()?;
        for part in cids.chunks(MAX_PIN_CHANGES) {
            // A request id for deduplication costs two rows. A master's additions need none: it
            // calls no other master that could apply them late.
            let id = if add && link.master.is_some() {
                server::NO_ID
            } else {
                random::bytes()
            };
            let call = ask::ChangePins(part.to_vec(), add, pool, id);
            link.ask_master(call, REQUEST_TIMEOUT).await?;
        }
        Ok(())
    }

    /// A page of the cluster's pins, in the order of their ids; `after` is the end of the page
    /// before.
    ///
    /// # Errors
    /// [`ClusterError::NoLeader`] when no master can be reached.
    pub async fn pins(&self, after: Option<PinId>) -> Result<PinsPage, ClusterError> {
        let call = ask::Pins(None, 0, after);
        self.link()?.ask_master(call, REQUEST_TIMEOUT).await
    }

    /// As [`Cluster::pins`], for the pins in `state`: their CIDs, and the end of the page if more
    /// may follow.
    ///
    /// # Errors
    /// [`ClusterError::NoLeader`].
    pub async fn pins_in(
        &self,
        state: PinState,
        after: Option<PinId>,
    ) -> Result<(Vec<Cid>, Option<PinId>), ClusterError> {
        let (pins, next) = self.ask(ask::PinsIn(state, None, after)).await?;
        Ok((pins.into_iter().map(|(cid, _)| cid).collect(), next))
    }

    /// A warning if pins fall below their target without the member of this peer id or node id;
    /// `None` is this node.
    pub async fn removal_warning(&self, member: Option<&str>) -> Option<String> {
        let link = self.link().ok()?;
        let node = match member {
            None => link.node?,
            Some(name) => {
                let members = self.raft()?.state().members().ok()?;
                members
                    .iter()
                    .find(|m| m.peer.to_string() == name || m.node.to_string() == name)?
                    .node
            }
        };

        let call = ask::PinsIn(PinState::UnderReplicated, Some(node), None);
        let (pins, next) = link.ask_leader(call, WARNING_TIMEOUT).await.ok()?;

        let at_least = if next.is_some() { "at least " } else { "" };
        let without_copy = pins.iter().filter(|(_, copies)| *copies == 0);
        let counts = ipfs_kit_cluster::model::alerts::lacking_copies(
            pins.len() as u64,
            without_copy.count() as u64,
        )?;
        Some(format!(
            "without this member {at_least}{counts}; keep its repo until \
             `ipfs-kit cluster pin ls --state under-replicated` lists none"
        ))
    }

    /// Where the copies of a pin are, and why one is missing; `None` when the cluster has no such
    /// pin.
    ///
    /// # Errors
    /// [`ClusterError::NoLeader`].
    pub async fn pin_status(&self, cid: Cid) -> Result<Option<PinStatus>, ClusterError> {
        self.ask(ask::StatusOfPin(cid)).await
    }

    /// Makes all members retry their failed replicas now.
    ///
    /// # Errors
    /// [`ClusterError::NoLeader`].
    pub async fn retry_pins(&self) -> Result<(), ClusterError> {
        self.ask(ask::RetryPins).await
    }
}
