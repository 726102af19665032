//! The pins that users have removed, and the copies of those that the masters forgot.

use std::{cmp::Reverse, time::Duration};

use futures::{StreamExt, stream};

use super::space::{CALL_TIMEOUT, CONCURRENT_CALLS, call};
use crate::base::{Cid, Kind, OrderBy, PeerId};
use crate::cluster::link::{
    Link, REQUEST_TIMEOUT, RpcRequest, RpcResponse,
    space_messages::{MAX_ROOTS, SpaceRequest, SpaceResponse},
    unexpected,
};
use crate::cluster::model::{refused, storage};
use crate::cluster::pins::forgotten;
use crate::cluster::state::{
    UNDO_LEVEL,
    catalog::{RemovedPin, RemovedPins},
};
use crate::cluster::{Cluster, ClusterError};

pub use crate::cluster::link::space_messages::ForgottenRoot;

/// The forgotten roots that one member holds, or why they are unknown.
pub type ForgottenCopies = (PeerId, Result<Vec<ForgottenRoot>, ClusterError>);

impl Cluster {
    /// The pins that users have removed lately and not added again, the last removed first.
    #[doc(hidden)]
    pub async fn removed_pins(&self) -> Result<Vec<RemovedPin>, ClusterError> {
        let link = self.link()?;
        let level = link.wait_for_leader(RpcRequest::Level, REQUEST_TIMEOUT);
        if !matches!(level.await?, RpcResponse::Level(level) if level >= UNDO_LEVEL) {
            let message = "the cluster remembers removed pins once all its masters are upgraded; \
                           until then use `ipfs-kit cluster pin add`";
            return Err(refused(Kind::Conflict, message));
        }

        let now_ms = self.time_in(Duration::ZERO);
        let rows = link.rows::<RemovedPins>(REQUEST_TIMEOUT).await?;
        let mut pins = Vec::from_iter(rows.into_values());
        pins.retain(|pin| pin.is_remembered_at(now_ms));
        pins.order_by_key(|pin| Reverse(pin.removed_ms));
        Ok(pins)
    }

    /// Ends this node's holds on the forgotten copies that the cluster pins again.
    #[doc(hidden)]
    pub async fn check_forgotten(&self) -> Result<(), ClusterError> {
        match self.link() {
            Ok(link) => Box::pin(forgotten::check(&link)).await.map(drop),
            Err(_) => Ok(()),
        }
    }

    /// Asks all masters and workers for their forgotten roots; on masters only.
    #[doc(hidden)]
    pub async fn forgotten_copies(&self) -> Result<Vec<ForgottenCopies>, ClusterError> {
        let link = &*self.link()?;
        link.master("look at the stores of all members")?;
        link.catch_up(CALL_TIMEOUT).await?;

        let members = self.status().await?.members;
        let calls = stream::iter(members)
            .map(|member| async move { (member.peer, forgotten_on(link, member.peer).await) });
        Ok(calls.buffered(CONCURRENT_CALLS).collect().await)
    }

    /// Makes these forgotten roots spare on a member; on masters only.
    #[doc(hidden)]
    pub async fn release_forgotten(
        &self,
        member: PeerId,
        roots: &[ForgottenRoot],
    ) -> Result<(), ClusterError> {
        let link = self.link()?;
        for page in roots.chunks(MAX_ROOTS) {
            let roots = page.iter().map(|forgotten| forgotten.root).collect();
            let request = SpaceRequest::ReleaseForgotten(roots);
            call(&link, member, request, CALL_TIMEOUT).await?;
        }
        Ok(())
    }

    /// The roots that are kept in parts, as far as this master has applied the log.
    #[doc(hidden)]
    pub fn spread_roots(&self) -> Result<Vec<Cid>, ClusterError> {
        let Some(raft) = self.raft() else {
            return Ok(Vec::new());
        };
        raft.state().catalog().spread_roots().map_err(storage)
    }
}

async fn forgotten_on(link: &Link, member: PeerId) -> Result<Vec<ForgottenRoot>, ClusterError> {
    let mut roots = Vec::new();
    let mut after = None;

    loop {
        let request = SpaceRequest::Forgotten { after };
        let SpaceResponse::Forgotten(page) = call(link, member, request, CALL_TIMEOUT).await?
        else {
            return Err(unexpected(member));
        };

        roots.extend(page.roots);
        after = page.next;
        if after.is_none() {
            return Ok(roots);
        }
    }
}
