//! Changes of the membership by an operator: members are drained, removed or leave, switch roles,
//! and pass the leadership on.
//!
//! Before its removal a master hands over the leadership, and its vote if it is the only voter, so
//! the cluster continues without an election. A switch of roles is a removal followed by an
//! admission under a new number. It is recorded in the membership file first, so that a node that
//! is killed in between completes it after its restart.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;

use ipfs_kit_base::{
    HasKind, Kind, NodeId, PeerId, Role,
    retry::{self, Retry},
    time,
};

use crate::link::{LOG_TIMEOUT, Link, Master, RpcRequest, RpcResponse};
use crate::local::member_file::NextRole;
use crate::model::{ClusterError, Member, MemberState, Token, refused, storage};
use crate::raft::RaftStatus;
use crate::{link::ask, state::Command};

/// How long to wait for the leader to get a member's report of its copies, or to declare it lost.
const REPORT_TIMEOUT: Duration =
    Duration::from_millis(crate::membership::detector::LOST_MS + 4_000);
/// How long to wait for another master to take over the leadership or the only vote.
pub const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for the other masters to demote a removed voter.
const VOTE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for a node to be a member again in its new role.
pub const SWITCH_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for the response of a peer that may not be a member.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

fn is_voter(status: &RaftStatus, node: NodeId) -> bool {
    status.voters.iter().any(|(voter, _)| *voter == node)
}

/// Finds a current master or worker by its peer id, node id or name.
pub async fn find(link: &Arc<Link>, master: &Master, name: &str) -> Result<Member, ClusterError> {
    // Another master may have admitted it just now, or given it another role and number.
    link.catch_up(LOG_TIMEOUT).await?;
    let peer = match super::facts::resolve(link, name).await {
        Err(error) if error.kind() == Kind::NotFound => None,
        peer => Some(peer?),
    };

    let mut members = master.raft.state().members().map_err(storage)?.into_iter();
    members
        .find(|m| Some(m.peer) == peer || m.node.to_string() == name)
        .ok_or_else(|| {
            let message = format!(
                "no master or worker is called {name}; run `ipfs-kit cluster peers` to list \
                 their peer ids"
            );
            refused(Kind::NotFound, message)
        })
}

/// The error for a hand-over that timed out; `what` is `lead` or `vote`.
pub fn no_hand_over(what: &str) -> ClusterError {
    ClusterError::Timeout {
        what: format!("another master to {what}"),
        limit: HAND_OVER_TIMEOUT,
    }
}

/// The error for a switch of roles that timed out.
pub fn no_switch(peer: PeerId, role: Role) -> ClusterError {
    ClusterError::Timeout {
        what: format!("the admission of {peer} as {role}"),
        limit: SWITCH_TIMEOUT,
    }
}

/// Asks another member to switch its role, and waits until it answers in the new role. Returns its
/// new record. The log does not list leechers, so for a switch to leecher pass the record to return
/// as `unlisted`.
pub async fn ask_to_switch(
    link: &Arc<Link>,
    peer: PeerId,
    role: Role,
    token: Token,
    mut unlisted: Option<Member>,
) -> Result<Member, ClusterError> {
    let master = link.master("change roles")?;
    let call = ask::SwitchRole(role, Box::new(token));
    link.ask_member(peer, call, HAND_OVER_TIMEOUT).await?;

    let mut events = master.raft.events();
    let admitted = async {
        loop {
            let switched = match master
                .raft
                .state()
                .members()
                .map_err(storage)?
                .into_iter()
                .find(|m| m.peer == peer)
            {
                Some(member) => (member.role == role).then_some(member),
                None => unlisted.take(),
            };
            if let Some(member) = switched {
                // The member starts its services only after the admission.
                let has_new_role = |answer| {
                    matches!(answer, RpcResponse::Elsewhere { .. }) || role == Role::Master
                };
                let mut retry = Retry::new(retry::REQUEST);
                while !link.probe(peer).await.is_some_and(has_new_role) {
                    retry.wait().await;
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
    pub async fn switch_role(self: &Arc<Self>, next: NextRole) -> Result<(), ClusterError> {
        if let (Some(master), Some(node)) = (&self.master, self.node) {
            hand_over(self, master, node).await?;
        }
        self.set_next_role(Some(next))?;
        self.switching.cancel();
        Ok(())
    }

    /// The response of `peer` to a call, if it serves a membership of this cluster.
    pub async fn probe(&self, peer: PeerId) -> Option<RpcResponse> {
        self.call_member(peer, RpcRequest::Status, PROBE_TIMEOUT)
            .await
            .ok()
    }

    /// Ends the old membership for a switch of roles; returns when it has ended.
    pub async fn leave_to_switch(self: &Arc<Self>) {
        let mut retry = Retry::new(retry::SERVICE);
        while let Err(error) = leave(self).await {
            debug!(%error, "this node cannot leave its old role yet");
            retry.wait().await;
        }
    }
}

/// Ends this node's membership in the log. A leecher's departure is logged only in a private
/// cluster.
pub async fn leave(link: &Arc<Link>) -> Result<(), ClusterError> {
    let result = match (link.role, link.node) {
        // Otherwise the leecher's certificate would grant access to content until it expires.
        (Role::Leecher, _) if link.net.filter().is_private() => {
            link.ask_master(ask::Leave, HAND_OVER_TIMEOUT).await
        }
        (Role::Leecher, _) | (_, None) => return Ok(()),
        (Role::Worker, _) => link.ask_master(ask::Leave, HAND_OVER_TIMEOUT).await,
        (Role::Master, Some(node)) => remove(link, node).await,
    };

    match result {
        // A master that has missed the reply to its removal is refused as removed, and keeps asking
        // for the leader.
        Err(error) if error.is_member_removed() || link.removed.is_cancelled() => Ok(()),
        // The worker was admitted after the backup from which the cluster was restored.
        Err(ClusterError::Refused {
            kind: Kind::NotFound,
            ..
        }) if link.role == Role::Worker => Ok(()),
        result => result,
    }
}

/// Removes a member. A master gives up the leadership and its vote first, if another one can take
/// them.
pub async fn remove(link: &Arc<Link>, node: NodeId) -> Result<(), ClusterError> {
    let master = link.master("remove members")?;
    if is_voter(&master.raft.status(), node) {
        hand_over(link, master, node).await?;
    }

    link.propose_one(Command::Remove { node }, LOG_TIMEOUT)
        .await
        .map(drop)
}

/// Refuses if the member has the only copy of a pin.
pub async fn check_copies_elsewhere(link: &Arc<Link>, node: NodeId) -> Result<(), ClusterError> {
    let started = time::now();
    let mut retry = Retry::new(retry::REQUEST);

    loop {
        match link
            .ask_leader(ask::CopiesElsewhere(node), HAND_OVER_TIMEOUT)
            .await
        {
            // Leaders of builds without copies cannot read the call.
            Err(error) if error.kind() == Kind::Invalid || error.is_member_removed() => {
                return Ok(());
            }
            Err(error) if error.kind() == Kind::Offline && started.elapsed() < REPORT_TIMEOUT => {
                retry.wait().await
            }
            answer => return answer,
        }
    }
}

/// Refuses if `node` is the cluster's only master.
pub fn check_other_master(master: &Master, node: NodeId) -> Result<(), ClusterError> {
    if is_only_master(master, Some(node))? {
        let message = "this is the cluster's only master; add another master first, with a token \
                       from `ipfs-kit cluster token create --role master`, or end the cluster \
                       with `ipfs-kit cluster leave --force`";
        return Err(refused(Kind::Conflict, message));
    }
    Ok(())
}

/// Whether the log has no other master; one that was just admitted need not be in the Raft
/// membership yet, nor know the others.
pub fn is_only_master(master: &Master, node: Option<NodeId>) -> Result<bool, ClusterError> {
    let members = master.raft.state().members().map_err(storage)?;
    let votes = node.is_some_and(|node| is_voter(&master.raft.status(), node));
    let has_other_master = members
        .iter()
        .any(|member| member.role == Role::Master && Some(member.node) != node);
    Ok(votes && !has_other_master)
}

/// Waits until this removed master is no longer a voter. Its Raft has to run until then: with two
/// voters, the other could not commit anything alone.
pub async fn give_up_vote(master: &Master, node: NodeId) {
    let mut status = master.raft.watch();
    let others_need_it = |status: &RaftStatus| {
        is_voter(status, node) && status.voters.len() > 1 && status.stopped.is_none()
    };

    let demoted = status.wait_for(|status| !others_need_it(status));
    if tokio::time::timeout(VOTE_TIMEOUT, demoted).await.is_err() {
        warn!(%node, "timed out waiting for the other masters to demote this voter");
    }
}

/// Waits until a removed voter has left the Raft membership. The leader drops it from the learners
/// only after its demotion is committed.
pub async fn await_lost_vote(master: &Master, node: NodeId) -> Result<(), ClusterError> {
    let mut status = master.raft.watch();
    let is_gone = |status: &RaftStatus| {
        status
            .voters
            .iter()
            .chain(&status.learners)
            .all(|(other, _)| *other != node)
    };
    if matches!(
        tokio::time::timeout(VOTE_TIMEOUT, status.wait_for(is_gone)).await,
        Ok(Ok(_))
    ) {
        return Ok(());
    }

    let message = "the master is removed, but the others may still count it as a voter; start the \
     masters that are down, and do not stop any other until `ipfs-kit cluster status` is ok";
    Err(refused(Kind::Timeout, message))
}

/// Moves the leadership away from a departing master, and its vote if it is the only voter.
async fn hand_over(link: &Arc<Link>, master: &Master, node: NodeId) -> Result<(), ClusterError> {
    check_other_master(master, node)?;

    let mut status = master.raft.watch();
    if status
        .borrow()
        .voters
        .iter()
        .all(|(voter, _)| *voter == node)
    {
        link.propose_one(Command::Drain { node }, LOG_TIMEOUT)
            .await?;
        let replaced =
            status.wait_for(|status| !is_voter(status, node) && status.leader != Some(node));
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

/// Asks the leader to transfer the leadership to `to`, or to one of its [`successors`].
pub fn transfer_leader(
    link: &Arc<Link>,
    to: Option<NodeId>,
) -> BoxFuture<'_, Result<(), ClusterError>> {
    Box::pin(async move {
        let master = link.master("transfer the leadership")?;
        let status = master.raft.status();
        if to.is_some() && status.leader == to {
            return Ok(());
        }

        if !status.is_leader {
            let Some(leader) = status.leader_info.filter(|leader| leader.peer != link.peer) else {
                return Err(ClusterError::NoLeader {
                    reason: "no leader is elected yet".into(),
                });
            };
            let request = RpcRequest::TransferLeader { to };
            return match link.call(leader.peer, request, HAND_OVER_TIMEOUT).await? {
                RpcResponse::Done => Ok(()),
                _ => Err(ClusterError::NoLeader {
                    reason: format!("{} is no longer the leader", leader.peer),
                }),
            };
        }

        let candidates = to.map_or_else(|| successors(master, status.node), |to| vec![to]);
        if candidates.is_empty() {
            return Err(refused(
                Kind::Conflict,
                "no other voting master is reachable",
            ));
        }

        master
            .raft
            .transfer_to_any(&candidates)
            .await
            .map_err(|e| refused(e.kind(), e.to_string()))
    })
}

/// The other live voters; drained ones only if there are no others. A removed master may still
/// vote, but the others refuse its messages.
fn successors(master: &Master, leader: NodeId) -> Vec<NodeId> {
    let others = master
        .raft
        .group()
        .peers
        .into_iter()
        .filter(|peer| peer.votes && peer.live && peer.node != leader);
    let members = others.filter_map(|peer| master.raft.state().member(peer.node).ok()?);
    let (drained, active): (Vec<_>, Vec<_>) = members
        .filter(|m| m.state != MemberState::Removed)
        .partition(|m| m.state == MemberState::Draining);

    let chosen = if active.is_empty() { drained } else { active };
    chosen.iter().map(|member| member.node).collect()
}

/// Checks the token for a switch of roles, before the member gives up its old role.
pub fn checked(link: &Link, role: Role, token: Token) -> Result<NextRole, ClusterError> {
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
