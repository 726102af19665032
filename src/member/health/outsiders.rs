//! Outsiders: nodes that have proved the cluster's secret but are not members. They are members of
//! an earlier cluster, or masters with empty repos that wait to join. They call every few seconds,
//! so they are tracked in memory and not in the Raft log.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::{PeerId, Role};
use ipfs_kit_cluster::{
    link::{Response, RpcResponse, member_messages::Outsider},
    local::boot_ms,
    model::{
        Certificate,
        alerts::{Alert, stranded},
        storage,
    },
};

use super::Monitor;

/// A node that does not call again within this time is forgotten.
const OUTSIDER_TTL_MS: u64 = 30_000;
const MAX_OUTSIDERS: usize = 1_000;

/// The outsiders, each with the time of its last call in milliseconds since boot.
type Calls = BTreeMap<PeerId, (u64, Outsider)>;

/// The outsiders that a master knows of.
#[derive(Default)]
pub(crate) struct Outsiders(Mutex<Calls>);

impl Monitor {
    fn recent_outsiders(&self) -> MutexGuard<'_, Calls> {
        let now_ms = boot_ms();
        let mut calls = self.outsiders.0.lock();
        calls.retain(|_, (at_ms, _)| now_ms < *at_ms + OUTSIDER_TTL_MS);
        calls
    }

    /// Records an outsider. The reporting master has checked the node's proof, and is trusted.
    pub(crate) fn record_outsider(
        &self,
        from: &Certificate,
        peer: PeerId,
        outsider: Outsider,
    ) -> Response {
        from.require(Role::Master)?;

        let mut calls = self.recent_outsiders();
        if calls.len() < MAX_OUTSIDERS || calls.contains_key(&peer) {
            calls.insert(peer, (boot_ms(), outsider));
        }
        drop(calls);

        Ok(if self.raft.watch().borrow().is_leader {
            RpcResponse::Done
        } else {
            self.link.redirect()
        })
    }

    fn current_outsiders(&self) -> Vec<(PeerId, Outsider)> {
        let calls = self.recent_outsiders().clone();
        calls
            .into_iter()
            .filter(|(peer, _)| !self.link.is_member(peer))
            .map(|(peer, (_, outsider))| (peer, outsider))
            .collect()
    }

    /// The alert `members-stranded`, if members of another cluster are calling this one.
    pub(super) fn stranded_alert(&self) -> Option<Alert> {
        let mut members = self
            .current_outsiders()
            .into_iter()
            .filter_map(|(peer, outsider)| match outsider {
                Outsider::MemberOf(cluster) => Some((peer, cluster)),
                Outsider::MasterAt(_) => None,
            });
        let (peer, cluster) = members.next()?;
        Some(stranded(1 + members.count(), peer, cluster))
    }

    /// The facts of the masters whose place is claimed by a node with an empty repo.
    pub(crate) fn wiped_masters(&self) -> Response {
        let outsiders = self.current_outsiders();
        let is_claimed = |place| {
            outsiders
                .iter()
                .any(|(_, outsider)| *outsider == Outsider::MasterAt(place))
        };

        let mut all = Arc::unwrap_or_clone(self.raft.state().facts().map_err(storage)?);
        all.retain(|_, facts| {
            facts.role == Some(Role::Master) && facts.place.is_some_and(is_claimed)
        });
        Ok(RpcResponse::Members(all))
    }
}
