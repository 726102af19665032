//! Changes of the membership by an operator: members are drained, removed or leave, switch roles,
//! and pass the leadership on.
//!
//! Before its removal a master hands over the leadership, and its vote if it is the only voter: the
//! cluster continues without an election. A switch of roles is a removal and an admission under a
//! new number: the member's file notes it before, so that a node that is killed in between
//! completes it after its restart.

use std::{sync::Arc, time::Duration};

use crate::base::{HasKind, Kind, NodeId, PeerId, Role, time};
use crate::cluster::link::{LOG_TIMEOUT, Link, Master, RpcRequest, RpcResponse, unexpected};
use crate::cluster::local::member_file::NextRole;
use crate::cluster::model::{ClusterError, Member, MemberState, Token, refused, storage};
use crate::cluster::raft::RaftStatus;
use crate::cluster::state::Command;

/// Time limit for the leader to have a member's report of its copies, or to log that it is lost.
const REPORT_TIMEOUT: Duration =
    Duration::from_millis(crate::cluster::membership::detector::LOST_MS + 4_000);
/// Time limit for another master to take over the leadership or the only vote.
pub(crate) const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit for the other masters to take the vote of a removed one.
const VOTE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for a node to be a member again in its new role.
pub(crate) const SWITCH_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause between attempts to switch, while no master can be reached.
pub(crate) const SWITCH_PAUSE: Duration = Duration::from_secs(1);
/// Time limit for the response of a peer that may be no member.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause between calls during an election, or to a member that is starting.
const LEADER_PAUSE: Duration = Duration::from_millis(100);

/// The current member that `name` names, by its peer id, its node id or its name.
pub(crate) async fn find(
    link: &Arc<Link>,
    side: &Master,
    name: &str,
) -> Result<Member, ClusterError> {
    // Another master may have admitted it just now, or given it another role and number.
    link.catch_up(LOG_TIMEOUT).await?;
    let peer = match super::facts::resolve(link, name).await {
        Err(error) if error.kind() == Kind::NotFound => None,
        peer => Some(peer?),
    };
    let mut members = side.raft.state().members().map_err(storage)?.into_iter();
    members.find(|m| Some(m.peer) == peer || m.node.to_string() == name).ok_or_else(|| {
        let message = format!("no master or worker is called {name}; 'ipfs-kit cluster peers' lists their peer ids");
        refused(Kind::NotFound, message)
    })
}

pub(crate) fn no_hand_over(what: &str) -> ClusterError {
    ClusterError::Timeout {
        what: format!("that another master begins to {what}"),
        limit: HAND_OVER_TIMEOUT,
    }
}

pub(crate) fn no_switch(peer: PeerId, role: Role) -> ClusterError {
    ClusterError::Timeout {
        what: format!("the admission of {peer} as {role}"),
        limit: SWITCH_TIMEOUT,
    }
}

/// Has another member switch its role. Returns it when it answers and the log lists it in that
/// role, or returns `unlisted`, if given, when it answers and the log lists it no more.
pub(crate) async fn ask_to_switch(
    link: &Arc<Link>,
    peer: PeerId,
    role: Role,
    token: Token,
    mut unlisted: Option<Member>,
) -> Result<Member, ClusterError> {
    let side = link.master("change roles")?;
    match link
        .call_member(
            peer,
            RpcRequest::SwitchRole {
                role,
                token: Box::new(token),
            },
            HAND_OVER_TIMEOUT,
        )
        .await?
    {
        RpcResponse::Done => {}
        _ => return Err(unexpected(peer)),
    }
    let mut events = side.raft.events();
    let admitted = async {
        loop {
            let switched = match side
                .raft
                .state()
                .members()
                .map_err(storage)?
                .into_iter()
                .find(|m| m.peer == peer)
            {
                Some(now) => (now.role == role).then_some(now),
                None => unlisted.take(),
            };
            if let Some(member) = switched {
                // It starts its services after the admission.
                let is_new = |answer| {
                    matches!(answer, RpcResponse::Elsewhere { .. }) || role == Role::Master
                };
                while !link.probe(peer).await.is_some_and(is_new) {
                    tokio::time::sleep(LEADER_PAUSE).await;
                }
                return Ok(member);
            }
            if let Err(tokio::sync::broadcast::error::RecvError::Closed) = events.recv().await {
                return Err(ClusterError::Stopped);
            }
        }
    };
    tokio::time::timeout(SWITCH_TIMEOUT, admitted)
        .await
        .map_err(|_| no_switch(peer, role))?
}

impl Link {
    /// Begins a switch of roles. It is noted in the membership file first, so that it continues
    /// after a restart.
    pub(crate) async fn switch_role(self: &Arc<Self>, next: NextRole) -> Result<(), ClusterError> {
        if let (Some(side), Some(node)) = (&self.master, self.node) {
            hand_over(self, side, node).await?;
        }
        self.set_next_role(Some(next))?;
        self.switching.cancel();
        Ok(())
    }

    /// The response of `peer` to a call, if it serves a membership of this cluster.
    pub(crate) async fn probe(&self, peer: PeerId) -> Option<RpcResponse> {
        self.call_member(peer, RpcRequest::Status, PROBE_TIMEOUT)
            .await
            .ok()
    }

    /// Ends the old membership for a switch of roles; returns when it has ended.
    pub(crate) async fn leave_to_switch(self: &Arc<Self>) {
        while let Err(error) = leave(self).await {
            tracing::debug!(%error, "this node cannot leave its old role yet");
            tokio::time::sleep(SWITCH_PAUSE).await;
        }
    }
}

/// Has this node's membership ended in the log. A leecher's is there only in a private cluster.
pub(crate) async fn leave(link: &Arc<Link>) -> Result<(), ClusterError> {
    let left = match (link.role, link.node) {
        // Its certificate would open the content until it expires.
        (Role::Leecher, _) if link.net.filter().is_private() => link
            .call_any_master(RpcRequest::Leave, HAND_OVER_TIMEOUT)
            .await
            .map(drop),
        (Role::Leecher, _) | (_, None) => return Ok(()),
        (Role::Worker, _) => link
            .call_any_master(RpcRequest::Leave, HAND_OVER_TIMEOUT)
            .await
            .map(drop),
        (Role::Master, Some(node)) => remove(link, node).await,
    };
    match left {
        // A master that has missed the reply to its removal is refused as removed, and keeps asking
        // for the leader.
        Err(error) if error.is_member_removed() || link.removed.is_cancelled() => Ok(()),
        // It was admitted after a recovery that the restored backup does not know.
        Err(ClusterError::Refused {
            kind: Kind::NotFound,
            ..
        }) if link.role == Role::Worker => Ok(()),
        left => left,
    }
}

/// Removes a member. A master gives up the leadership and its vote first, if another one can take
/// them.
pub(crate) async fn remove(link: &Arc<Link>, node: NodeId) -> Result<(), ClusterError> {
    let side = link.master("remove members")?;
    if side
        .raft
        .status()
        .voters
        .iter()
        .any(|(voter, _)| *voter == node)
    {
        hand_over(link, side, node).await?;
    }
    link.propose_one(Command::Remove { node }, LOG_TIMEOUT)
        .await
        .map(drop)
}

/// Refuses if the member has the only copy of a pin.
pub(crate) async fn check_copies_elsewhere(
    link: &Arc<Link>,
    node: NodeId,
) -> Result<(), ClusterError> {
    let began = time::now();
    loop {
        match link
            .call_leader(RpcRequest::CopiesElsewhere(node), HAND_OVER_TIMEOUT)
            .await
        {
            // Leaders of builds without copies cannot read the call.
            Err(error) if error.kind() == Kind::Invalid || error.is_member_removed() => {
                return Ok(());
            }
            Err(error) if error.kind() == Kind::Offline && began.elapsed() < REPORT_TIMEOUT => {
                tokio::time::sleep(LEADER_PAUSE).await
            }
            answer => return answer.map(drop),
        }
    }
}

pub(crate) fn check_other_master(side: &Master, node: NodeId) -> Result<(), ClusterError> {
    let message = "it is the cluster's only master; let another one join first: ipfs-kit cluster token create --role master";
    match is_only_master(side, Some(node))? {
        true => Err(refused(Kind::Conflict, message)),
        false => Ok(()),
    }
}

/// Whether the log has no other master; one that was just admitted need not be in the Raft
/// membership yet, nor know the others.
pub(crate) fn is_only_master(side: &Master, node: Option<NodeId>) -> Result<bool, ClusterError> {
    let members = side.raft.state().members().map_err(storage)?;
    let votes = side
        .raft
        .status()
        .voters
        .iter()
        .any(|(voter, _)| Some(*voter) == node);
    Ok(votes
        && !members
            .iter()
            .any(|member| member.role == Role::Master && Some(member.node) != node))
}

/// Waits until a removed master, whose Raft still runs, votes no more: of two voters, the other
/// could not commit anything without it.
pub(crate) async fn give_up_vote(side: &Master, node: NodeId) {
    let mut status = side.raft.watch();
    let others_need_it = |status: &RaftStatus| {
        let votes = status.voters.iter().any(|(voter, _)| *voter == node);
        votes && status.voters.len() > 1 && status.stopped.is_none()
    };
    if tokio::time::timeout(
        VOTE_TIMEOUT,
        status.wait_for(|status| !others_need_it(status)),
    )
    .await
    .is_err()
    {
        tracing::warn!(%node, "the other masters did not take this node's vote in time");
    }
}

/// Waits until the others can do without a removed voter. The leader drops it from the learners
/// once that is committed.
pub(crate) async fn await_lost_vote(side: &Master, node: NodeId) -> Result<(), ClusterError> {
    let mut status = side.raft.watch();
    let is_gone = |status: &RaftStatus| {
        status
            .voters
            .iter()
            .chain(&status.learners)
            .all(|(master, _)| *master != node)
    };
    if matches!(
        tokio::time::timeout(VOTE_TIMEOUT, status.wait_for(is_gone)).await,
        Ok(Ok(_))
    ) {
        return Ok(());
    }

    let message = "the master is removed, but the others may still count it as a voter; start those that are down, \
                   and stop no other until 'ipfs-kit cluster status' is ok";
    Err(refused(Kind::Timeout, message))
}

/// Takes the leadership, and the vote if there is no other, from a master that is to go.
async fn hand_over(link: &Arc<Link>, side: &Master, node: NodeId) -> Result<(), ClusterError> {
    check_other_master(side, node)?;
    let mut status = side.raft.watch();
    if status
        .borrow()
        .voters
        .iter()
        .all(|(voter, _)| *voter == node)
    {
        link.propose_one(Command::Drain { node }, LOG_TIMEOUT)
            .await?;
        let replaced = status.wait_for(|s| {
            s.voters.iter().all(|(voter, _)| *voter != node) && s.leader != Some(node)
        });
        if tokio::time::timeout(HAND_OVER_TIMEOUT, replaced)
            .await
            .is_err()
        {
            link.propose_one(Command::Undrain { node }, LOG_TIMEOUT)
                .await?;
            return Err(no_hand_over("vote"));
        }
    } else if status.borrow().leader == Some(node) {
        transfer_leader(link, None).await?;
    }
    Ok(())
}

/// Has the leader pass the leadership to `to`, or to one of its [`successors`].
pub(crate) async fn transfer_leader(
    link: &Arc<Link>,
    to: Option<NodeId>,
) -> Result<(), ClusterError> {
    let side = link.master("transfer the leadership")?;
    let status = side.raft.status();
    if to.is_some() && status.leader == to {
        return Ok(());
    }
    if !status.is_leader {
        let Some(leader) = status.leader_info.filter(|leader| leader.peer != link.peer) else {
            return Err(ClusterError::NoLeader {
                reason: "no leader is elected yet".into(),
            });
        };
        return match link
            .call(
                leader.peer,
                RpcRequest::TransferLeader { to },
                HAND_OVER_TIMEOUT,
            )
            .await?
        {
            RpcResponse::Done => Ok(()),
            _ => Err(ClusterError::NoLeader {
                reason: format!("{} is no longer the leader", leader.peer),
            }),
        };
    }
    let candidates = to.map_or_else(|| successors(side, status.node), |to| vec![to]);
    if candidates.is_empty() {
        return Err(refused(
            Kind::Conflict,
            "no other master that votes can be reached",
        ));
    }
    side.raft
        .transfer_to_any(&candidates)
        .await
        .map_err(|e| refused(e.kind(), e.to_string()))
}

/// The other live voters; drained ones only if there are no others. A removed master may still
/// vote, but the others refuse its messages.
fn successors(side: &Master, leader: NodeId) -> Vec<NodeId> {
    let others = side
        .raft
        .group()
        .peers
        .into_iter()
        .filter(|peer| peer.votes && peer.live && peer.node != leader);
    let members = others.filter_map(|peer| side.raft.state().member(peer.node).ok()?);
    let (drained, active): (Vec<_>, Vec<_>) = members
        .filter(|m| m.state != MemberState::Removed)
        .partition(|m| m.state == MemberState::Draining);
    let chosen = if active.is_empty() { drained } else { active };
    chosen.iter().map(|member| member.node).collect()
}

/// The token for a switch of roles, as the member checks it before it gives up its old role.
pub(crate) fn checked(link: &Link, role: Role, token: Token) -> Result<NextRole, ClusterError> {
    if token.cluster != link.cluster {
        return Err(refused(
            Kind::Denied,
            format!("the token is for cluster {}", token.cluster),
        ));
    }
    token.check(role, link.clock.now_ms())?;
    Ok(NextRole {
        role,
        token,
        removed: false,
    })
}
