//! Updates the Raft membership: masters' addresses, new learners, and the voters
//! ([`target_voters`]).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ipfs_kit_base::{CollectMap, NodeId, Role};

use super::{
    Members,
    leader::TICK,
    voters::{CaughtUp, LOST_FOR_GOOD_MS, RaftMaster, VoteLoss, target_voters},
};
use crate::model::{MasterInfo, Member, MemberState};
use crate::raft::{ProposeError, RaftGroup, RaftPeer};

/// Timeout of a membership change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Why `member` should lose its vote. A master that answers the leader is not lost, even if the log
/// still says so.
fn vote_loss(member: &Member, live: bool, now_ms: u64) -> Option<VoteLoss> {
    if member.state == MemberState::Removed || member.role != Role::Master {
        return Some(VoteLoss::Removed);
    }
    let lost_ms = now_ms.saturating_sub(member.since_ms);
    let lost = member.state == MemberState::Lost && !live && lost_ms >= LOST_FOR_GOOD_MS;
    (lost || member.state == MemberState::Draining).then_some(VoteLoss::Replaceable)
}

impl Members {
    /// Keeps the Raft membership up to date, one change at a time.
    pub(super) async fn keep_voters(&self) {
        let mut caught_up = CaughtUp::default();
        loop {
            self.raft.next_turn(TICK).await;
            let changed =
                tokio::time::timeout(CHANGE_TIMEOUT, self.update_membership(&mut caught_up)).await;
            if let Err(e) = changed.unwrap_or(Err(ProposeError::Timeout)) {
                debug!("failed to change the Raft membership: {e}");
            }
        }
    }

    /// Makes the first change that is due: an unfinished one, addresses, new learners, voters.
    async fn update_membership(&self, caught_up: &mut CaughtUp) -> Result<(), ProposeError> {
        let group = self.raft.group();
        if !group.committed {
            return Ok(());
        }
        if group.joint {
            // The leader that began this change died or timed out. Until the joint configuration
            // ends, the former voters can block the new ones.
            info!("completing an unfinished change of voters");
            return self.raft.complete_change(&group).await;
        }

        let status = self.raft.status();
        let known: BTreeMap<NodeId, &MasterInfo> = status
            .voters
            .iter()
            .chain(&status.learners)
            .map(|(node, info)| (*node, info))
            .collect_map();
        let own = self.link.node.map(|node| {
            (
                node,
                MasterInfo {
                    peer: self.link.peer,
                    addrs: self.link.own_addrs(),
                },
            )
        });
        let heard: Vec<_> = self
            .heard()
            .masters
            .iter()
            .map(|(node, heartbeat)| (*node, heartbeat.info.clone()))
            .collect();

        for (node, info) in own.into_iter().chain(heard) {
            if info.addrs.is_empty() {
                continue;
            }
            match known.get(&node) {
                Some(old) if old.addrs == info.addrs => continue,
                Some(_) => {
                    info!(%node, peer = %info.peer, "a master has new addresses");
                    return self.raft.set_addrs(node, info.addrs).await;
                }
                None if self.is_master(node) => {
                    info!(%node, peer = %info.peer, "adding a master as a Raft learner");
                    return self.raft.add_learner(node, info).await;
                }
                None => continue,
            }
        }

        self.follow_target(&group, caught_up).await
    }

    /// Whether `node` is a master in the replicated state.
    fn is_master(&self, node: NodeId) -> bool {
        let member = self.raft.state().member(node).ok().flatten();
        member.is_some_and(|m| m.role == Role::Master && m.state != MemberState::Removed)
    }

    /// Changes the voters to [`target_voters`], and drops masters from the Raft membership that
    /// left the cluster.
    async fn follow_target(
        &self,
        group: &RaftGroup,
        caught_up: &mut CaughtUp,
    ) -> Result<(), ProposeError> {
        let learners: Vec<(NodeId, Option<u64>)> = group
            .peers
            .iter()
            .filter(|peer| !peer.votes)
            .map(|peer| (peer.node, peer.stored))
            .collect();
        let caught_up = caught_up.look(&learners, self.raft.status().committed);
        let now_ms = self.raft.now_ms();

        let mut masters = Vec::with_capacity(group.peers.len());
        for RaftPeer {
            node, votes, live, ..
        } in group.peers.iter().copied()
        {
            let member = self
                .raft
                .state()
                .member(node)
                .inspect_err(|e| error!("failed to read a member: {e}"));
            let Ok(member) = member else { return Ok(()) };

            let gone = member
                .as_ref()
                .and_then(|member| vote_loss(member, live, now_ms));
            if gone == Some(VoteLoss::Removed) && !votes {
                info!(%node, "a removed master leaves the Raft membership");
                return self.raft.remove(node).await;
            }

            let ready = caught_up.contains(&node)
                && member.is_some_and(|member| member.state == MemberState::Alive);
            masters.push(RaftMaster {
                node,
                votes,
                live,
                ready,
                gone,
            });
        }

        let voters: BTreeSet<NodeId> = masters.iter().filter(|m| m.votes).map(|m| m.node).collect();
        let target = target_voters(&masters);
        if target == voters {
            return Ok(());
        }

        if let Some(own) = masters
            .iter()
            .find(|m| Some(m.node) == self.link.node && !target.contains(&m.node))
        {
            // The other masters refuse a removed master, so it cannot finish this change: a new
            // leader makes it.
            if let Some(successor) = masters
                .iter()
                .find(|m| m.votes && m.live && m.gone.is_none())
            {
                let successor = successor.node;
                info!(
                    to = %successor,
                    "this master loses its vote and transfers the leadership"
                );
                return self.raft.transfer_leader(successor).await;
            }
            if own.gone == Some(VoteLoss::Removed) {
                return Ok(());
            }
            // The only voter is drained: it hands its vote over itself.
        }

        let named = |nodes: &BTreeSet<NodeId>| {
            nodes
                .iter()
                .map(NodeId::to_string)
                .collect::<Vec<_>>()
                .join(", ")
        };
        info!(
            from = named(&voters),
            to = named(&target),
            "changing the voters"
        );
        self.raft.set_voters(group, target).await
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::Keypair;

    use super::*;

    #[test]
    fn a_silent_voter_loses_its_vote_after_a_minute() {
        let peer = Keypair::generate_ed25519().public().to_peer_id();
        let alive = Member {
            node: NodeId(1),
            peer,
            storage_id: [1; 16],
            role: Role::Master,
            state: MemberState::Alive,
            since_ms: 1_000_000,
        };
        let lost = Member {
            state: MemberState::Lost,
            ..alive.clone()
        };
        let later = lost.since_ms + LOST_FOR_GOOD_MS;

        assert_eq!(vote_loss(&alive, false, u64::MAX), None);
        assert_eq!(
            (
                vote_loss(&lost, false, later - 1),
                vote_loss(&lost, false, later)
            ),
            (None, Some(VoteLoss::Replaceable))
        );
        assert_eq!(vote_loss(&lost, true, later), None);
        assert_eq!(
            vote_loss(&lost, false, 0),
            None,
            "by a clock that is behind"
        );

        let removed = Member {
            state: MemberState::Removed,
            ..alive.clone()
        };
        let worker = Member {
            role: Role::Worker,
            ..alive
        };
        assert_eq!(
            (vote_loss(&removed, true, 0), vote_loss(&worker, true, 0)),
            (Some(VoteLoss::Removed), Some(VoteLoss::Removed))
        );
    }
}
