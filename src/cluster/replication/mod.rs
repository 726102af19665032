//! Replication of the cluster's pins: the log says what is pinned and which members hold each group of pins
//! ([`placement`](super::plan::placement)); the progress of copies stays outside the log.
//!
//! [`replicator`] runs on every member that can hold copies: it asks the leader for its groups, reads their pins, fetches
//! the content and reports what is missing, which includes the damaged copies that `audit` finds. [`progress`] collects the
//! reports, from which the leader decides the next holders (`leader/placement.rs`) of the [`groups`]. [`group`] defines groups
//! and pools, [`superseded`] moves pins between pools, `origins` says where new content is, [`server`] answers the calls of
//! members; [`Cluster`]'s methods are below.

mod audit;
pub(super) mod census;
pub mod group;
pub(super) mod groups;
mod origins;
mod probe;
pub(super) mod progress;
mod queue;
pub(super) mod replicas;
pub(super) mod replicator;
pub(super) mod server;
pub(super) mod status;
pub(super) mod superseded;
pub mod wire;

use std::time::Duration;

use crate::base::{Cid, random};

use super::{
    Cluster, ClusterError,
    rpc::{RpcRequest, RpcResponse, unexpected},
    state::{PinId, command::MAX_PIN_CHANGES},
};

pub use group::Pool;
use wire::{CopiesRequest, CopiesResponse};
pub use wire::{PinState, PinStatus, PinsPage, ReplicaStatus};

/// Time limit of a change in the log.
const CHANGE_LIMIT: Duration = Duration::from_secs(10);
/// Timeout of a question that a command can do without.
const WARNING_LIMIT: Duration = Duration::from_secs(3);

impl Cluster {
    /// Pins DAGs in the cluster: members copy them until each has its target of copies. Returns when the pins are in the
    /// log. Leechers may not pin.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] for leechers and for a full cluster; [`ClusterError::NoLeader`].
    pub async fn pin_add(&self, cids: Vec<Cid>) -> Result<(), ClusterError> {
        self.pin_add_to(Pool::default(), cids).await
    }

    /// As [`Cluster::pin_add`], with the numbers of copies of `pool`. A CID that is pinned with other numbers keeps its
    /// copies until the new ones are complete.
    ///
    /// # Errors
    /// As [`Cluster::pin_add`], and [`ClusterError::Refused`] when [`group::MAX_POOLS`] other pools are in use.
    pub async fn pin_add_to(&self, pool: Pool, cids: Vec<Cid>) -> Result<(), ClusterError> {
        self.change_pins(cids, true, pool).await
    }

    /// Removes pins from the cluster; unknown ones are no error. Members drop their copies.
    ///
    /// # Errors
    /// As [`Cluster::pin_add`].
    pub async fn pin_remove(&self, cids: Vec<Cid>) -> Result<(), ClusterError> {
        self.change_pins(cids, false, Pool::default()).await
    }

    async fn change_pins(&self, cids: Vec<Cid>, add: bool, pool: Pool) -> Result<(), ClusterError> {
        let ctx = self.ctx()?;
        for part in cids.chunks(MAX_PIN_CHANGES) {
            // An id costs two rows, and a master calls no other master that could keep an addition for later.
            let id = if add && ctx.master.is_some() { server::NO_ID } else { random::bytes() };
            let request = RpcRequest::ChangePins { cids: part.to_vec(), add, pool, id };
            if !matches!(ctx.call_any_master(request, CHANGE_LIMIT).await?, RpcResponse::Done) {
                return Err(unexpected(ctx.peer));
            }
        }
        Ok(())
    }

    /// A page of the cluster's pins, in the order of their ids; `after` is the end of the page before.
    ///
    /// # Errors
    /// [`ClusterError::NoLeader`] when no master can be reached.
    pub async fn pins(&self, after: Option<PinId>) -> Result<PinsPage, ClusterError> {
        let ctx = self.ctx()?;
        match ctx.call_any_master(RpcRequest::Pins { group: None, since: 0, after }, CHANGE_LIMIT).await? {
            RpcResponse::Pins(page) => Ok(page),
            _ => Err(unexpected(ctx.peer)),
        }
    }

    /// As [`Cluster::pins`], for the pins in `state`: their CIDs, and the end of the page if more may follow.
    ///
    /// # Errors
    /// [`ClusterError::NoLeader`]; [`ClusterError::Outdated`] when the leader runs an earlier release.
    pub async fn pins_in(
        &self,
        state: PinState,
        after: Option<PinId>,
    ) -> Result<(Vec<Cid>, Option<PinId>), ClusterError> {
        let (ctx, request) = (self.ctx()?, CopiesRequest::List { state, leaving: None, after });
        match ctx.wait_for_leader(RpcRequest::Copies(request), CHANGE_LIMIT).await? {
            RpcResponse::Copies(CopiesResponse::List { pins, next }) => {
                Ok((pins.into_iter().map(|(cid, _)| cid).collect(), next))
            }
            _ => Err(unexpected(ctx.peer)),
        }
    }

    /// A warning if pins fall below their target without the member of this peer id or node id; `None` is this node.
    pub(crate) async fn removal_warning(&self, member: Option<&str>) -> Option<String> {
        let ctx = self.ctx().ok()?;
        let node = match member {
            None => ctx.node?,
            Some(name) => {
                let members = self.raft()?.state().members().ok()?;
                members.iter().find(|m| m.peer.to_string() == name || m.node.to_string() == name)?.node
            }
        };
        let request = CopiesRequest::List { state: PinState::UnderReplicated, leaving: Some(node), after: None };
        let response = ctx.call_leader(RpcRequest::Copies(request), WARNING_LIMIT).await.ok()?;
        let RpcResponse::Copies(CopiesResponse::List { pins, next }) = response else { return None };
        let (some, without) =
            (if next.is_some() { "at least " } else { "" }, pins.iter().filter(|(_, copies)| *copies == 0));
        let counts = super::plan::alerts::lacking_copies(pins.len() as u64, without.count() as u64)?;
        Some(format!(
            "without this member {some}{counts}; keep its repo until 'ipfs-kit cluster pin ls --state under-replicated' lists none"
        ))
    }

    /// Where the copies of a pin are, and why one is missing; `None` when the cluster has no such pin.
    ///
    /// # Errors
    /// [`ClusterError::NoLeader`].
    pub async fn pin_status(&self, cid: Cid) -> Result<Option<PinStatus>, ClusterError> {
        let ctx = self.ctx()?;
        match ctx.wait_for_leader(RpcRequest::PinStatus(cid), CHANGE_LIMIT).await? {
            RpcResponse::PinStatus(status) => Ok(status.map(|status| *status)),
            _ => Err(unexpected(ctx.peer)),
        }
    }

    /// Has all members try failed copies again now.
    ///
    /// # Errors
    /// [`ClusterError::NoLeader`].
    pub async fn retry_pins(&self) -> Result<(), ClusterError> {
        let ctx = self.ctx()?;
        match ctx.wait_for_leader(RpcRequest::RetryPins, CHANGE_LIMIT).await? {
            RpcResponse::Done => Ok(()),
            _ => Err(unexpected(ctx.peer)),
        }
    }
}
