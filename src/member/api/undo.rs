//! The pins that users have removed, and the copies of those that the masters forgot.

use std::{cmp::Reverse, time::Duration};

use futures::{StreamExt, stream};

use ipfs_kit_base::{Cid, OrderBy, PeerId};
use ipfs_kit_cluster::{
    ClusterError,
    link::{Link, REQUEST_TIMEOUT, ask, space_messages::MAX_ROOTS},
    model::storage,
    state::catalog::{EntryId, RemovedPin, RemovedPins},
};
use ipfs_kit_pins::forgotten;

use super::space::{CALL_TIMEOUT, CONCURRENT_CALLS};
use crate::Cluster;

pub use ipfs_kit_cluster::link::space_messages::ForgottenRoot;

/// The forgotten roots that one member holds, or why they are unknown.
pub type ForgottenCopies = (PeerId, Result<Vec<ForgottenRoot>, ClusterError>);

impl Cluster {
    /// The pins that users have removed lately and not added again, the last removed first.
    pub async fn removed_pins(&self) -> Result<Vec<RemovedPin>, ClusterError> {
        let link = self.link()?;
        let now_ms = self.time_in(Duration::ZERO);
        let rows = link.rows::<RemovedPins>(REQUEST_TIMEOUT).await?;
        let mut pins = Vec::from_iter(rows.into_values());
        pins.retain(|pin| pin.is_remembered_at(now_ms));
        pins.order_by_key(|pin| Reverse(pin.removed_ms));
        Ok(pins)
    }

    /// Whether the pin with this id was removed lately, and not added again.
    pub async fn has_removed_pin(&self, id: &EntryId) -> Result<bool, ClusterError> {
        let (link, key) = (self.link()?, RemovedPins::key_for(id));
        let row = link.row::<RemovedPins>(&key, REQUEST_TIMEOUT).await?;
        Ok(row.is_some_and(|pin| pin.is_remembered_at(self.time_in(Duration::ZERO))))
    }

    /// Ends this node's holds on the forgotten copies that the cluster pins again.
    pub async fn check_forgotten(&self) -> Result<(), ClusterError> {
        match self.link() {
            Ok(link) => Box::pin(forgotten::check(&link)).await.map(drop),
            Err(_) => Ok(()),
        }
    }

    /// Asks all masters and workers for their forgotten roots; on masters only.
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
    pub async fn release_forgotten(
        &self,
        member: PeerId,
        roots: &[ForgottenRoot],
    ) -> Result<(), ClusterError> {
        let link = self.link()?;
        for page in roots.chunks(MAX_ROOTS) {
            let roots = page.iter().map(|forgotten| forgotten.root).collect();
            let call = ask::ReleaseForgotten(roots);
            link.ask_member(member, call, CALL_TIMEOUT).await?;
        }
        Ok(())
    }

    /// The roots that are kept in parts, as far as this master has applied the log.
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
        let page = link
            .ask_member(member, ask::Forgotten(after), CALL_TIMEOUT)
            .await?;

        roots.extend(page.roots);
        after = page.next;
        if after.is_none() {
            return Ok(roots);
        }
    }
}
