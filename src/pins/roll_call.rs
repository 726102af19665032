//! Finds out which members respond to the leader right now. A crashed member looks alive for some
//! seconds in its report and in the log, which is long enough for its replacement to start.

use std::{collections::BTreeSet, time::Duration};

use futures::{StreamExt, stream};

use ipfs_kit_base::{Cid, NodeId, PeerId, Role};
use ipfs_kit_cluster::{
    link::{ask, pin_messages::PinStatus},
    local::boot_ms,
    model::{ClusterError, Member, MemberState, storage},
    settings,
    state::subgroup::Subgroup,
};

use super::{PinTracker, server::is_away};

const CONCURRENT_CALLS: usize = 64;
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Masters and workers that have just answered.
pub(super) struct RollCall<'a> {
    tracker: &'a PinTracker,
    members: Vec<Member>,
}

impl<'a> RollCall<'a> {
    /// Calls all masters and workers.
    pub(crate) async fn take(tracker: &'a PinTracker) -> Result<Self, ClusterError> {
        let members = tracker.raft.state().members().map_err(storage)?;
        Ok(RollCall::among(tracker, members).await)
    }

    /// Calls `members`, and keeps those that respond.
    pub(crate) async fn among(tracker: &'a PinTracker, mut members: Vec<Member>) -> Self {
        members.retain(|member| !is_away(tracker, member));
        let expected = RollCall { tracker, members };

        let answers = expected.ask(&[]).await;
        let answered = expected
            .members
            .into_iter()
            .zip(answers)
            .filter(|(_, answer)| answer.is_ok());
        RollCall {
            tracker,
            members: answered.map(|(member, _)| member).collect(),
        }
    }

    /// Moves these members to a list of their own.
    pub(crate) fn split_off(&mut self, peers: &[PeerId]) -> Self {
        let members = self
            .members
            .extract_if(.., |member| peers.contains(&member.peer))
            .collect();
        RollCall {
            tracker: self.tracker,
            members,
        }
    }

    pub(crate) fn leave_out_drained(&mut self) {
        self.members
            .retain(|member| member.state != MemberState::Draining);
    }

    /// The number of responding masters that are not being drained.
    pub(crate) fn masters(&self) -> usize {
        self.members
            .iter()
            .filter(|member| member.role == Role::Master && member.state == MemberState::Alive)
            .count()
    }

    pub(crate) fn has(&self, node: NodeId) -> bool {
        self.members.iter().any(|member| member.node == node)
    }

    pub(crate) fn has_peer(&self, peer: PeerId) -> bool {
        self.members.iter().any(|member| member.peer == peer)
    }

    /// The number of members that take new copies.
    pub(crate) fn possible_holders(&self) -> usize {
        let takes_copies = |member: &&Member| member.state == MemberState::Alive;
        self.members.iter().filter(takes_copies).count()
    }

    /// The number of a pin's complete copies on these members.
    pub(crate) fn copies(&self, status: &PinStatus) -> usize {
        status
            .replicas
            .iter()
            .filter(|copy| copy.is_pinned() && self.has(copy.node))
            .count()
    }

    /// The subgroups that are complete on fewer of these members than their target, capped at
    /// `enough`.
    pub(crate) fn under_replicated_groups(
        &self,
        enough: usize,
    ) -> Result<Vec<Subgroup>, ClusterError> {
        let state = self.tracker.raft.state();
        let (copies, _) = settings::placement(state).map_err(storage)?;
        let groups = self.tracker.progress.groups.borrow().clone();
        for byte in 0..=u8::MAX {
            if !groups.is_current(state, byte).map_err(storage)? {
                return Err(ClusterError::NoLeader {
                    reason: "the leader has not read the placement of pins yet".into(),
                });
            }
        }

        let complete = self.tracker.progress.complete(boot_ms());
        let is_short = |subgroup: &Subgroup| {
            let holders = complete
                .of(*subgroup)
                .iter()
                .filter(|node| self.has(**node))
                .count();
            holders < subgroup.group.pool.copies(copies).target.min(enough)
        };
        Ok(groups.all().filter(is_short).collect())
    }

    /// The roots that one of these members stores. A member that fails to respond is assumed to
    /// store all.
    pub(crate) async fn stored(&self, roots: Vec<Cid>) -> BTreeSet<Cid> {
        let mut stored = BTreeSet::new();
        if roots.is_empty() {
            return stored;
        }

        let blocks: Vec<Cid> = roots
            .iter()
            .map(|root| self.tracker.indicator_block(*root))
            .collect();
        for answer in self.ask(&blocks).await {
            match answer {
                Ok(has) => {
                    stored.extend(
                        roots
                            .iter()
                            .zip(has)
                            .filter(|(_, has)| *has)
                            .map(|(root, _)| *root),
                    );
                }
                _ => stored.extend(roots.iter().copied()),
            }
        }
        stored
    }

    /// Asks each member which of these roots it stores.
    async fn ask(&self, roots: &[Cid]) -> Vec<ask::Answered<ask::Stored>> {
        let peers: Vec<PeerId> = self.members.iter().map(|member| member.peer).collect();

        let calls = stream::iter(peers).map(|peer| async move {
            let call = ask::Stored(roots.to_vec());
            self.tracker.link.ask_member(peer, call, CALL_TIMEOUT).await
        });
        calls.buffered(CONCURRENT_CALLS).collect().await
    }
}
