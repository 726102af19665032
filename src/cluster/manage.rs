//! Changes of the membership by an operator: members are drained, removed or leave, switch roles, and pass the leadership
//! on.
//!
//! Before its removal a master hands over the leadership, and its vote if it is the only voter: the cluster continues
//! without an election. A switch of roles is a removal and an admission under a new number: the member's file notes it
//! before, so that a node that is killed in between completes it after its restart.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::sync::oneshot;

use crate::base::{HasKind, Kind, NodeId, PeerId, Role, time};

use super::{
    Cluster, ClusterError, Token,
    ctx::{Ctx, MasterSide},
    error::storage,
    leechers,
    member_file::{self, NextRole},
    model::{ClusterId, MasterInfo, Member, MemberState},
    raft::RaftStatus,
    rpc::{RpcRequest, RpcResponse, unexpected},
    state::Command,
};

/// Time limit for a proposal.
const LOG_LIMIT: Duration = Duration::from_secs(6);
/// Time limit for the leader to have a member's report of its copies, or to log that it is lost.
const REPORT_LIMIT: Duration = Duration::from_millis(super::plan::health::LOST_MS + 4_000);
/// Time limit for returning the tasks of a node that stops.
const RETURN_LIMIT: Duration = Duration::from_millis(600);
/// Time limit for another master to take over the leadership or the only vote.
const HAND_OVER_LIMIT: Duration = Duration::from_secs(30);
/// Time limit for a change of the voters to end before a leader stops.
const SETTLE_LIMIT: Duration = Duration::from_secs(3);
/// Time limit for another master to take the leadership from one that stops.
const STOP_LIMIT: Duration = Duration::from_secs(1);
/// Time limit for the other masters to take the vote of a removed one.
const VOTE_LIMIT: Duration = Duration::from_secs(10);
/// Time limit for a node to be a member again in its new role.
const SWITCH_LIMIT: Duration = Duration::from_secs(60);
/// Lifetime of the token for a switch of roles. A node that is off for longer has to join with a new one.
const SWITCH_TOKEN: Duration = Duration::from_secs(3600);
/// Pause between attempts to switch, while no master can be reached.
const SWITCH_PAUSE: Duration = Duration::from_secs(1);
/// Time limit for the response of a peer that may be no member.
const PROBE_LIMIT: Duration = Duration::from_secs(3);
/// Pause between calls during an election, or to a member that is starting.
const LEADER_PAUSE: Duration = Duration::from_millis(100);

fn refused(kind: Kind, message: String) -> ClusterError {
    ClusterError::Refused { kind, message }
}

/// The current member that `name` names, by its peer id or its node id.
async fn find(ctx: &Arc<Ctx>, side: &MasterSide, name: &str) -> Result<Member, ClusterError> {
    // Another master may have admitted it just now, or given it another role and number.
    ctx.catch_up(side, LOG_LIMIT).await?;
    let mut members = side.raft.state().members().map_err(storage)?.into_iter();
    members.find(|m| m.peer.to_string() == name || m.node.to_string() == name).ok_or_else(|| {
        let message = format!("no master or worker is called {name}; 'ipfs-kit cluster peers' lists their peer ids");
        refused(Kind::NotFound, message)
    })
}

impl Cluster {
    /// Ends the membership of the member with this peer id or node id. Its tasks run elsewhere, and its number is never
    /// used again. On masters only. For leechers see [`Cluster::remove_leecher`].
    ///
    /// # Errors
    /// [`ClusterError::NeedsMaster`]; [`ClusterError::Refused`] for unknown members, for the only master and, without
    /// `force`, for a member that is not lost and has the only copy of a pin.
    pub async fn remove(&self, member: &str, force: bool) -> Result<Member, ClusterError> {
        let ctx = self.ctx()?;
        let member = find(&ctx, ctx.master("remove members")?, member).await?;
        if Some(member.node) == ctx.node {
            check_other_master(ctx.master("remove members")?, member.node)?;
            self.leave(force).await?;
        } else {
            if !force {
                check_copies_elsewhere(&ctx, member.node).await?;
            }
            remove(&ctx, member.node).await?;
        }
        Ok(Member { state: MemberState::Removed, ..member })
    }

    /// Stops (`true`) or resumes assigning tasks to a member. A drained master also gives up its vote as soon as another
    /// master can take it. On masters only.
    ///
    /// # Errors
    /// As [`Cluster::remove`].
    pub async fn drain(&self, member: &str, draining: bool) -> Result<Member, ClusterError> {
        let ctx = self.ctx()?;
        let member = find(&ctx, ctx.master("drain members")?, member).await?;
        let node = member.node;
        let command = if draining { Command::Drain { node } } else { Command::Undrain { node } };
        ctx.propose_one(command, LOG_LIMIT).await?;
        let state = match (member.state, draining) {
            (MemberState::Lost, _) => MemberState::Lost,
            (_, true) => MemberState::Draining,
            (_, false) => MemberState::Alive,
        };
        Ok(Member { state, ..member })
    }

    /// Passes the leadership to the master with this peer id or node id, or to the voter that answers first; returns the
    /// new leader. On masters only.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] when that master does not vote or answer, or no other does; [`ClusterError::Timeout`].
    pub async fn transfer_leader(&self, to: Option<&str>) -> Result<PeerId, ClusterError> {
        let ctx = self.ctx()?;
        let side = ctx.master("transfer the leadership")?;
        let to = match to {
            Some(name) => match find(&ctx, side, name).await? {
                Member { node, role: Role::Master, .. } => Some(node),
                Member { role, .. } => {
                    let why =
                        format!("{name} is a {role}, and only masters lead; 'ipfs-kit cluster set-role' makes it one");
                    return Err(refused(Kind::Conflict, why));
                }
            },
            None => None,
        };
        let before = side.raft.status().leader;
        transfer_leader(&ctx, to).await?;
        let mut status = side.raft.watch();
        let led =
            status.wait_for(|s| s.leader_info.is_some() && to.map_or(s.leader != before, |to| s.leader == Some(to)));
        let led = tokio::time::timeout(HAND_OVER_LIMIT, led).await.map_err(|_| no_hand_over("lead"))?;
        let leader = led.map_err(|_| ClusterError::Stopped)?.leader_info.as_ref().map(|info| info.peer);
        leader.ok_or(ClusterError::Stopped)
    }

    /// Returns this node's tasks to the leader and passes the leadership on, before the node stops; otherwise the others
    /// would wait for its leases and heartbeats. It takes no task afterwards.
    pub async fn hand_over(&self) {
        let Ok(ctx) = self.ctx() else { return };
        ctx.stopping.cancel();
        if ctx.role != Role::Leecher
            && tokio::time::timeout(RETURN_LIMIT, ctx.tasks_returned.cancelled()).await.is_err()
        {
            tracing::debug!("this node's tasks were not returned in time; they wait for their leases");
        }
        let Some(side) = &ctx.master else { return };
        let status = side.raft.status();
        if !status.is_leader || status.voters.len() < 2 {
            return;
        }
        if !matches!(tokio::time::timeout(SETTLE_LIMIT, side.raft.settled()).await, Ok(Ok(()))) {
            tracing::warn!(
                "a change of the voting masters is not complete; the others may need this one to elect a leader"
            );
        }
        match tokio::time::timeout(STOP_LIMIT, transfer_leader(&ctx, None)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%error, "no other master takes the leadership"),
            Err(_) => tracing::debug!("no other master takes the leadership in time"),
        }
    }

    /// Ends this node's own membership; its copies become its own pins.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] without `force` for the only master, with which the cluster ends, and for a member with
    /// the only copy of a pin; [`ClusterError::NoLeader`].
    pub async fn leave(&self, force: bool) -> Result<ClusterId, ClusterError> {
        let (cluster, (done, left)) = (self.clone(), oneshot::channel());
        // It must end here too once it has ended in the log, even if the caller goes.
        self.inner.parts.tasks.spawn("leave", async move {
            let _ = done.send(cluster.leave_now(force).await);
        });
        left.await.map_err(|_| ClusterError::Stopped)?
    }

    async fn leave_now(&self, force: bool) -> Result<ClusterId, ClusterError> {
        let ctx = self.ctx()?;
        let ends = match &ctx.master {
            Some(side) => force && is_only_master(side, ctx.node)?,
            None => false,
        };
        if let (false, Some(node)) = (force, ctx.node) {
            ctx.master.iter().try_for_each(|side| check_other_master(side, node))?;
            check_copies_elsewhere(&ctx, node).await?;
        }
        ctx.leaving.store(true, Ordering::Relaxed);
        if !ends && let Err(error) = leave(&ctx).await {
            ctx.leaving.store(false, Ordering::Relaxed);
            return Err(error);
        }
        self.end(&ctx).await;
        Ok(ctx.cluster)
    }

    /// Gives a member another role while it runs: it is removed and admitted again under a new number, with its content.
    /// On masters only; a leecher has to be reachable from this one.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] for unknown members, for the only master, and for a future leecher with the only copy
    /// of a pin; errors of the member's node.
    pub async fn set_role(&self, member: &str, role: Role) -> Result<Member, ClusterError> {
        let ctx = self.ctx()?;
        let side = ctx.master("change roles")?;
        let member = match (find(&ctx, side, member).await, member.parse()) {
            (Err(unknown), Ok(peer)) if unknown.kind() == Kind::NotFound => {
                if !leechers::answers(&ctx, peer).await {
                    return Err(refused(Kind::NotFound, format!("{unknown}, and no leecher of that name answers")));
                }
                if role == Role::Leecher {
                    return Err(refused(Kind::Conflict, format!("{peer} is a leecher already")));
                }
                let token = self.token_create(role, SWITCH_TOKEN).await?;
                return ask_to_switch(&ctx, peer, role, token, None).await;
            }
            (found, _) => found?,
        };
        if member.role == role {
            return Ok(member);
        }
        if role == Role::Leecher {
            check_other_master(side, member.node)?;
            check_copies_elsewhere(&ctx, member.node).await?;
        }
        let token = self.token_create(role, SWITCH_TOKEN).await?;
        if member.peer == ctx.peer {
            ctx.switch_role(NextRole { role, token, removed: false }).await?;
            // The new membership begins when nothing holds the old one any more.
            drop(ctx);
            let mut roles = self.watch_role();
            let switched = tokio::time::timeout(SWITCH_LIMIT, roles.wait_for(|now| *now == Some(role))).await;
            switched.map_err(|_| no_switch(member.peer, role))?.map_err(|_| ClusterError::Stopped)?;
            let node = self.membership().and_then(|now| now.certificate.node);
            return Ok(Member { role, node: node.unwrap_or(member.node), state: MemberState::Alive, ..member });
        }
        let peer = member.peer;
        // Leechers are not in the log.
        let unlisted = (role == Role::Leecher).then_some(Member { role, state: MemberState::Alive, ..member });
        ask_to_switch(&ctx, peer, role, token, unlisted).await
    }

    /// Completes a switch of roles after this node's old membership has ended: joins with the token until that expires.
    pub(super) async fn join_again(&self, masters: Vec<MasterInfo>, next: NextRole) {
        let (repo, own) = (&self.inner.parts.repo, self.inner.parts.net.local_peer());
        let addrs: Vec<_> = masters.into_iter().filter(|master| master.peer != own).flat_map(|m| m.addrs).collect();
        loop {
            match self.join(addrs.clone(), &next.token, next.role).await {
                Ok(()) => return tracing::info!(role = %next.role, "this node has switched its role"),
                Err(ClusterError::AlreadyMember { .. } | ClusterError::Stopped) => return,
                Err(error) if error.kind() == Kind::Offline => {
                    tracing::debug!(%error, "no master admits this node yet")
                }
                Err(error) => {
                    tracing::error!(%error, role = %next.role, "this node could not switch its role; join with a new token");
                    if let Err(error) = member_file::remove(repo.dir()) {
                        tracing::error!(%error, "the files of the ended membership cannot be removed from this repo");
                    }
                    return;
                }
            }
            tokio::time::sleep(SWITCH_PAUSE).await;
        }
    }
}

fn no_hand_over(what: &str) -> ClusterError {
    ClusterError::Timeout { what: format!("that another master begins to {what}"), limit: HAND_OVER_LIMIT }
}

fn no_switch(peer: PeerId, role: Role) -> ClusterError {
    ClusterError::Timeout { what: format!("the admission of {peer} as {role}"), limit: SWITCH_LIMIT }
}

/// Has another member switch its role. Returns it when it answers and the log lists it in that role, or returns `unlisted`,
/// if given, when it answers and the log lists it no more.
async fn ask_to_switch(
    ctx: &Arc<Ctx>,
    peer: PeerId,
    role: Role,
    token: Token,
    mut unlisted: Option<Member>,
) -> Result<Member, ClusterError> {
    let side = ctx.master("change roles")?;
    match ctx.call_member(peer, RpcRequest::SwitchRole { role, token: Box::new(token) }, HAND_OVER_LIMIT).await? {
        RpcResponse::Done => {}
        _ => return Err(unexpected(peer)),
    }
    let mut events = side.raft.events();
    let admitted = async {
        loop {
            let switched = match side.raft.state().members().map_err(storage)?.into_iter().find(|m| m.peer == peer) {
                Some(now) => (now.role == role).then_some(now),
                None => unlisted.take(),
            };
            if let Some(member) = switched {
                // It starts its services after the admission.
                let is_new = |answer| matches!(answer, RpcResponse::Elsewhere { .. }) || role == Role::Master;
                while !ctx.probe(peer).await.is_some_and(is_new) {
                    tokio::time::sleep(LEADER_PAUSE).await;
                }
                return Ok(member);
            }
            if let Err(tokio::sync::broadcast::error::RecvError::Closed) = events.recv().await {
                return Err(ClusterError::Stopped);
            }
        }
    };
    tokio::time::timeout(SWITCH_LIMIT, admitted).await.map_err(|_| no_switch(peer, role))?
}

impl Ctx {
    /// Begins a switch of roles. It is noted in the membership file first, so that it continues after a restart.
    pub(super) async fn switch_role(self: &Arc<Self>, next: NextRole) -> Result<(), ClusterError> {
        if let (Some(side), Some(node)) = (&self.master, self.node) {
            hand_over(self, side, node).await?;
        }
        self.set_next_role(Some(next))?;
        self.switching.cancel();
        Ok(())
    }

    /// The response of `peer` to a call, if it serves a membership of this cluster.
    pub(super) async fn probe(&self, peer: PeerId) -> Option<RpcResponse> {
        self.call_member(peer, RpcRequest::Status, PROBE_LIMIT).await.ok()
    }

    /// Ends the old membership for a switch of roles; returns when it has ended.
    pub(super) async fn leave_to_switch(self: &Arc<Self>) {
        while let Err(error) = leave(self).await {
            tracing::debug!(%error, "this node cannot leave its old role yet");
            tokio::time::sleep(SWITCH_PAUSE).await;
        }
    }
}

/// Has this node's membership ended in the log. Leechers are not there.
async fn leave(ctx: &Arc<Ctx>) -> Result<(), ClusterError> {
    let left = match (ctx.role, ctx.node) {
        (Role::Leecher, _) | (_, None) => return Ok(()),
        (Role::Worker, _) => ctx.call_any_master(RpcRequest::Leave, HAND_OVER_LIMIT).await.map(drop),
        (Role::Master, Some(node)) => remove(ctx, node).await,
    };
    match left {
        // A master that has missed the reply to its removal is refused as removed, and keeps asking for the leader.
        Err(error) if error.is_member_removed() || ctx.removed.is_cancelled() => Ok(()),
        // It was admitted after a recovery that the restored backup does not know.
        Err(ClusterError::Refused { kind: Kind::NotFound, .. }) if ctx.role == Role::Worker => Ok(()),
        left => left,
    }
}

/// Removes a member. A master gives up the leadership and its vote first, if another one can take them.
pub(super) async fn remove(ctx: &Arc<Ctx>, node: NodeId) -> Result<(), ClusterError> {
    let side = ctx.master("remove members")?;
    if side.raft.status().voters.iter().any(|(voter, _)| *voter == node) {
        hand_over(ctx, side, node).await?;
    }
    ctx.propose_one(Command::Remove { node }, LOG_LIMIT).await.map(drop)
}

/// Refuses if the member has the only copy of a pin.
async fn check_copies_elsewhere(ctx: &Arc<Ctx>, node: NodeId) -> Result<(), ClusterError> {
    let began = time::now();
    loop {
        match ctx.call_leader(RpcRequest::CopiesElsewhere(node), HAND_OVER_LIMIT).await {
            // Leaders of builds without copies cannot read the call.
            Err(error) if error.kind() == Kind::Invalid || error.is_member_removed() => return Ok(()),
            Err(error) if error.kind() == Kind::Offline && began.elapsed() < REPORT_LIMIT => {
                tokio::time::sleep(LEADER_PAUSE).await
            }
            answer => return answer.map(drop),
        }
    }
}

fn check_other_master(side: &MasterSide, node: NodeId) -> Result<(), ClusterError> {
    let message =
        "it is the cluster's only master; let another one join first: ipfs-kit cluster token create --role master";
    match is_only_master(side, Some(node))? {
        true => Err(refused(Kind::Conflict, message.into())),
        false => Ok(()),
    }
}

/// Whether the log has no other master; one that was just admitted need not be in the Raft membership yet, nor know the
/// others.
fn is_only_master(side: &MasterSide, node: Option<NodeId>) -> Result<bool, ClusterError> {
    let members = side.raft.state().members().map_err(storage)?;
    let votes = side.raft.status().voters.iter().any(|(voter, _)| Some(*voter) == node);
    Ok(votes && !members.iter().any(|member| member.role == Role::Master && Some(member.node) != node))
}

/// Waits until a removed master, whose Raft still runs, votes no more: of two voters, the other could not commit anything
/// without it.
pub(super) async fn give_up_vote(side: &MasterSide, node: NodeId) {
    let mut status = side.raft.watch();
    let others_need_it = |status: &RaftStatus| {
        let votes = status.voters.iter().any(|(voter, _)| *voter == node);
        votes && status.voters.len() > 1 && status.stopped.is_none()
    };
    if tokio::time::timeout(VOTE_LIMIT, status.wait_for(|status| !others_need_it(status))).await.is_err() {
        tracing::warn!(%node, "the other masters did not take this node's vote in time");
    }
}

/// Takes the leadership, and the vote if there is no other, from a master that is to go.
async fn hand_over(ctx: &Arc<Ctx>, side: &MasterSide, node: NodeId) -> Result<(), ClusterError> {
    check_other_master(side, node)?;
    let mut status = side.raft.watch();
    if status.borrow().voters.iter().all(|(voter, _)| *voter == node) {
        ctx.propose_one(Command::Drain { node }, LOG_LIMIT).await?;
        let replaced = status.wait_for(|s| s.voters.iter().all(|(voter, _)| *voter != node) && s.leader != Some(node));
        if tokio::time::timeout(HAND_OVER_LIMIT, replaced).await.is_err() {
            ctx.propose_one(Command::Undrain { node }, LOG_LIMIT).await?;
            return Err(no_hand_over("vote"));
        }
    } else if status.borrow().leader == Some(node) {
        transfer_leader(ctx, None).await?;
    }
    Ok(())
}

/// Has the leader pass the leadership to `to`, or to one of its [`successors`].
pub(super) async fn transfer_leader(ctx: &Arc<Ctx>, to: Option<NodeId>) -> Result<(), ClusterError> {
    let side = ctx.master("transfer the leadership")?;
    let status = side.raft.status();
    if to.is_some() && status.leader == to {
        return Ok(());
    }
    if !status.is_leader {
        let Some(leader) = status.leader_info.filter(|leader| leader.peer != ctx.peer) else {
            return Err(ClusterError::NoLeader { reason: "no leader is elected yet".into() });
        };
        return match ctx.call(leader.peer, RpcRequest::TransferLeader { to }, HAND_OVER_LIMIT).await? {
            RpcResponse::Done => Ok(()),
            _ => Err(ClusterError::NoLeader { reason: format!("{} is no longer the leader", leader.peer) }),
        };
    }
    let candidates = to.map_or_else(|| successors(side, status.node), |to| vec![to]);
    if candidates.is_empty() {
        return Err(refused(Kind::Conflict, "no other master that votes can be reached".into()));
    }
    side.raft.transfer_to_any(&candidates).await.map_err(|e| refused(e.kind(), e.to_string()))
}

/// The other live voters; drained ones only if there are no others. A removed master may still vote, but the others refuse
/// its messages.
fn successors(side: &MasterSide, leader: NodeId) -> Vec<NodeId> {
    let others = side.raft.group().peers.into_iter().filter(|peer| peer.votes && peer.live && peer.node != leader);
    let members = others.filter_map(|peer| side.raft.state().member(peer.node).ok()?);
    let (drained, active): (Vec<_>, Vec<_>) =
        members.filter(|m| m.state != MemberState::Removed).partition(|m| m.state == MemberState::Draining);
    let chosen = if active.is_empty() { drained } else { active };
    chosen.iter().map(|member| member.node).collect()
}

/// The token for a switch of roles, as the member checks it before it gives up its old role.
pub(super) fn checked(ctx: &Ctx, role: Role, token: Token) -> Result<NextRole, ClusterError> {
    if token.cluster != ctx.cluster {
        return Err(refused(Kind::Denied, format!("the token is for cluster {}", token.cluster)));
    }
    token.check(role, ctx.clock.now_ms())?;
    Ok(NextRole { role, token, removed: false })
}
