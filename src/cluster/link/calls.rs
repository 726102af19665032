//! Calls and proposals of a member: chooses the master to call, follows redirects and tries again.

use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::{
    Link, Response, RpcRequest, RpcResponse,
    elections::report_overdue,
    pipeline,
    rpc::{self, Call},
    server,
};
use crate::base::{HasKind, Kind, NodeId, PeerId, random, time};
use crate::cluster::model::ClusterError;
use crate::cluster::raft::{ProposeError, RaftStatus};
use crate::cluster::state::{Command, FEATURE_LEVEL, Reply, Request};
use crate::net::NetError;

/// Time limit of a call to one master, after which the next one is called.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The least time that is worth another call to the leader.
pub(crate) const LAST_ATTEMPT: Duration = Duration::from_secs(1);

/// One pass over the masters. Their order is decided anew before each call, because a call to a
/// dead master takes long.
#[derive(Default)]
struct Round {
    called: Vec<PeerId>,
    /// Masters whose call failed without a timeout, as the first call after their restart does.
    failed: Vec<PeerId>,
    /// Masters whose call timed out. Others may keep naming one as the leader, which must not
    /// restart the round before a master that answers has had its turn.
    silent: Vec<PeerId>,
    /// The leader in the latest redirect.
    named: Option<PeerId>,
}

impl Round {
    /// The first candidate that has not been called. A named leader that has failed gets a second
    /// call.
    fn next(&mut self, candidates: Vec<PeerId>) -> Option<PeerId> {
        let again = self
            .named
            .take()
            .filter(|leader| self.failed.contains(leader));
        let calls = |peer: &PeerId| self.called.iter().filter(|called| *called == peer).count();
        let peer = candidates
            .into_iter()
            .find(|peer| calls(peer) <= usize::from(again == Some(*peer)))?;
        self.called.push(peer);
        Some(peer)
    }
}

/// A call over the network. Unboxed, its kilobytes would be copied with the future of every caller,
/// also on the leader, which makes no call.
type PendingCall<'a> = BoxFuture<'a, Response>;

impl Link {
    /// The other masters in the order to call them: `first`, the connected leader, connected
    /// masters with the former leader last, the rest.
    pub fn candidates(&self, first: Option<PeerId>) -> Vec<PeerId> {
        let mut peers: Vec<PeerId> = self.masters().iter().map(|m| m.peer).collect();
        let leader = self.leader();
        let former = *self.former_leader.lock();
        // A leader without a connection is most likely down: reachable masters know its successor.
        peers.sort_by_key(|p| {
            (
                first != Some(*p),
                !self.net.peers().is_connected(p),
                leader != Some(*p),
                former == Some(*p),
            )
        });
        peers.retain(|p| *p != self.peer);
        peers
    }

    /// Calls a peer that need not be a master, and is therefore not believed if it says that this
    /// node was removed.
    pub fn call_member(&self, peer: PeerId, ask: RpcRequest, limit: Duration) -> PendingCall<'_> {
        Box::pin(async move {
            rpc::call(
                &self.net,
                peer,
                &Call {
                    certificate: Some(self.certificate()),
                    ask,
                },
                limit,
            )
            .await
        })
    }

    /// Calls one master. A repeatable call ends with a redirect when another master is elected
    /// meanwhile.
    pub fn call(&self, peer: PeerId, ask: RpcRequest, limit: Duration) -> PendingCall<'_> {
        Box::pin(self.call_ignoring(&[], peer, ask, limit))
    }

    /// As [`Link::call`], but the election of a `silent` master does not end it.
    async fn call_ignoring(
        &self,
        silent: &[PeerId],
        peer: PeerId,
        ask: RpcRequest,
        limit: Duration,
    ) -> Response {
        let repeatable = ask.is_repeatable();
        let wait_ms = ask.wait_ms();
        let mut elections = self.elections();
        let successor = async {
            loop {
                let leader = elections.successor(peer).await;
                if !silent.contains(&leader) {
                    return leader;
                }
            }
        };
        let calling = async {
            if pipeline::carries(&ask)
                && let Some(answer) = self
                    .pipelines
                    .call(self, peer, ask.clone(), limit)
                    .await
                    .transpose()
            {
                return answer;
            }
            self.call_member(peer, ask, limit).await
        };
        tokio::select! {
            biased;
            answer = calling => answer.inspect_err(|e| self.note_removal(e)),
            leader = successor, if repeatable => {
                Ok(RpcResponse::Elsewhere { leader: Some(leader), masters: self.masters() })
            }
            never = report_overdue(self, peer, wait_ms), if repeatable => never,
        }
    }

    /// Calls the first candidate once, if it has pipelined calls; `None` after any failure, and
    /// when another master is elected.
    pub async fn try_pipelined(&self, ask: RpcRequest, limit: Duration) -> Option<RpcResponse> {
        self.try_pipelined_at(*self.candidates(None).first()?, ask, limit)
            .await
    }

    /// As [`Link::try_pipelined`], for this master.
    pub async fn try_pipelined_at(
        &self,
        peer: PeerId,
        ask: RpcRequest,
        limit: Duration,
    ) -> Option<RpcResponse> {
        let wait_ms = ask.wait_ms();
        let patience =
            limit.min(ASK_TIMEOUT) + Duration::from_millis(u64::from(wait_ms.unwrap_or(0)));
        let mut elections = self.elections();
        tokio::select! {
            biased;
            answer = self.pipelines.call(self, peer, ask, patience) => answer.ok()?,
            _ = elections.successor(peer) => None,
            never = report_overdue(self, peer, wait_ms) => never,
        }
    }

    /// Waits until this master's state has every change that was acknowledged before. That of a
    /// master that has just joined or started may have none.
    pub async fn catch_up(&self, limit: Duration) -> Result<(), ClusterError> {
        let side = self.master("read the log")?;
        let asking = async {
            let mut turn = 0;
            loop {
                let RaftStatus {
                    stopped, is_leader, ..
                } = side.raft.status();
                if let Some(reason) = stopped {
                    return Err(ClusterError::Raft { reason });
                }
                if is_leader && side.raft.read_barrier().await.is_ok() {
                    // The barrier has waited for the state.
                    return Ok(0);
                }
                // A new master may not have heard of the leader; any other passes the call on,
                // unless it is paused.
                let asked = self.leader().map(|leader| (leader, limit)).or_else(|| {
                    let mut others = self.candidates(None);
                    others.retain(|peer| self.net.peers().is_connected(peer));
                    Some((
                        *others.get(turn % others.len().max(1))?,
                        server::status_limit(self),
                    ))
                });
                if let Some((peer, limit)) = asked.filter(|(peer, _)| *peer != self.peer)
                    && let Ok(RpcResponse::Status(now)) =
                        self.call(peer, RpcRequest::Status, limit).await
                    && now.leader.is_some()
                {
                    return Ok(now.committed);
                }
                turn += 1;
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        let reason =
            "without one, this master cannot tell whether it has the latest changes".into();
        let committed = tokio::time::timeout(limit, asking)
            .await
            .map_err(|_| ClusterError::NoLeader { reason })??;
        let mut status = side.raft.watch();
        let applied =
            tokio::time::timeout(limit, status.wait_for(|own| own.applied >= committed)).await;
        let behind = ClusterError::Busy {
            what: "a master that has yet to catch up with the log",
        };
        applied
            .map_err(|_| behind)?
            .map(drop)
            .map_err(|_| ClusterError::Stopped)
    }

    /// Calls masters in turn until one answers; on a master, answers locally. A submission that a
    /// master has no capacity for fails at once: the leader has decided so, or this member has too
    /// many calls.
    pub async fn call_any_master(&self, ask: RpcRequest, limit: Duration) -> Response {
        if self.master.is_some() {
            let own = self.certificate();
            let handler = self.handler()?;
            return match tokio::time::timeout(limit, handler.answer(&own, FEATURE_LEVEL, ask)).await
            {
                Ok(answer) => answer,
                Err(_) => Err(ClusterError::Timeout {
                    what: "an answer of the cluster".into(),
                    limit,
                }),
            };
        }
        let calling: PendingCall<'_> = Box::pin(self.call_in_turn(ask, limit));
        calling.await
    }

    async fn call_in_turn(&self, ask: RpcRequest, limit: Duration) -> Response {
        let patience = ASK_TIMEOUT + Duration::from_millis(u64::from(ask.wait_ms().unwrap_or(0)));
        let tried = Mutex::new("no master is known".to_owned());
        let asking = async {
            'rounds: loop {
                let mut round = Round::default();
                let mut outdated = Vec::new();
                while let Some(peer) = round.next(self.candidates(round.named)) {
                    let elections = self.elections();
                    match self
                        .call_ignoring(&round.silent, peer, ask.clone(), patience)
                        .await
                    {
                        // The announcement is newer than a redirect, and masters that have failed
                        // may answer now.
                        Ok(RpcResponse::Elsewhere { .. }) if elections.any() => continue 'rounds,
                        Ok(RpcResponse::Elsewhere { leader, masters }) => {
                            self.learn_masters(peer, masters);
                            self.set_leader(leader);
                            round.named = leader;
                        }
                        Ok(answer) => return Ok(answer),
                        Err(e @ ClusterError::Outdated { .. }) => {
                            outdated.push(peer);
                            *tried.lock() = e.to_string();
                        }
                        Err(e) if is_final(&e) => return Err(e),
                        Err(
                            e @ ClusterError::Refused {
                                kind: Kind::Busy, ..
                            },
                        ) if matches!(ask, RpcRequest::Submit(_)) => {
                            return Err(e);
                        }
                        Err(e) => {
                            self.forget_leader(peer);
                            match e.kind() {
                                Kind::Timeout => round.silent.push(peer),
                                _ => round.failed.push(peer),
                            }
                            *tried.lock() = e.to_string();
                        }
                    }
                }
                // Waiting does not help against a leader that does not know the request.
                let all = outdated.len() == round.called.len();
                if let Some(peer) = outdated
                    .into_iter()
                    .find(|peer| all || self.leader() == Some(*peer))
                {
                    return Err(ClusterError::Outdated { peer });
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        match tokio::time::timeout(limit, asking).await {
            Ok(answer) => answer,
            Err(_) => Err(ClusterError::NoLeader {
                reason: self.stranding().unwrap_or_else(|| tried.lock().clone()),
            }),
        }
    }

    /// Calls the leader, whose address any master knows.
    pub async fn call_leader(&self, request: RpcRequest, limit: Duration) -> Response {
        let reason = match self.call_any_master(request.clone(), limit).await? {
            RpcResponse::Elsewhere {
                leader: Some(leader),
                ..
            } if leader != self.peer => {
                match self.call(leader, request, limit).await {
                    Ok(RpcResponse::Elsewhere { .. }) => "the leader has changed",
                    // Callers must not take this for an earlier release, and skip what that cannot
                    // do.
                    Err(ClusterError::Net(error))
                        if matches!(*error, NetError::Unsupported { .. }) =>
                    {
                        "the last leader is starting, or has left the cluster"
                    }
                    response => return response,
                }
            }
            RpcResponse::Elsewhere { .. } => "no leader is elected yet",
            response => return Ok(response),
        };
        Err(ClusterError::NoLeader {
            reason: reason.into(),
        })
    }

    /// As [`Link::call_leader`], but waits for the successor of a leader that has failed. For
    /// idempotent requests.
    pub async fn wait_for_leader(&self, request: RpcRequest, limit: Duration) -> Response {
        let deadline = time::timer_now() + limit;
        let mut left = limit;
        loop {
            let error = match self.call_leader(request.clone(), left).await {
                Err(error) if error.kind() == Kind::Offline => error,
                response => return response,
            };
            tokio::time::sleep(RETRY_PAUSE).await;
            left = deadline.saturating_duration_since(time::timer_now());
            // A shorter attempt would hide this error behind a timeout.
            if left < LAST_ATTEMPT {
                return Err(error);
            }
        }
    }

    /// Proposes commands to the current leader, and again after errors, until `limit`. All of them
    /// must be idempotent.
    pub async fn propose(
        &self,
        commands: Vec<Command>,
        limit: Duration,
    ) -> Result<Vec<Reply>, ClusterError> {
        self.propose_requests(commands.into_iter().map(Request::once).collect(), limit)
            .await
    }

    /// [`Link::propose`] for one command that is not idempotent: the log applies it once.
    pub async fn propose_once(
        &self,
        command: Command,
        limit: Duration,
    ) -> Result<Reply, ClusterError> {
        self.propose_as(random::bytes(), command, limit).await
    }

    /// [`Link::propose_one`] under an id, which the log applies once, whichever masters propose it;
    /// zeros are no id.
    pub async fn propose_as(
        &self,
        id: [u8; 16],
        command: Command,
        limit: Duration,
    ) -> Result<Reply, ClusterError> {
        let request = Request {
            client: id,
            sequence: 1,
            command,
        };
        only(self.propose_requests(vec![request], limit).await?)
    }

    async fn propose_requests(
        &self,
        requests: Vec<Request>,
        limit: Duration,
    ) -> Result<Vec<Reply>, ClusterError> {
        let side = self.master("change the cluster")?;
        let reason = Mutex::new("no leader is elected yet".to_owned());
        let mut status = side.raft.watch();
        let proposing = async {
            loop {
                let seen = term_and_leader(&status.borrow_and_update());
                match self.handler()?.propose(requests.clone()).await {
                    Ok(replies) => return Ok(replies),
                    Err(ProposeError::Stopped(reason)) => {
                        return Err(ClusterError::Raft { reason });
                    }
                    Err(ProposeError::TooLarge(message)) => {
                        return Err(ClusterError::Refused {
                            kind: Kind::Invalid,
                            message,
                        });
                    }
                    Err(ProposeError::NotLeader {
                        leader: Some((node, info)),
                    }) if info.peer != self.peer => {
                        // A dead leader never answers: give the call up as soon as another leader
                        // is known.
                        let mut changes = status.clone();
                        let replaced =
                            changes.wait_for(|now| now.leader.is_some_and(|other| other != node));
                        let answer = tokio::select! {
                            answer = self.call(info.peer, RpcRequest::Propose(requests.clone()), ASK_TIMEOUT) => answer,
                            _ = replaced => Ok(RpcResponse::Elsewhere { leader: None, masters: Vec::new() }),
                        };
                        match answer {
                            Ok(RpcResponse::Replies(replies))
                                if replies.len() == requests.len() =>
                            {
                                return Ok(replies);
                            }
                            Ok(_) => {
                                *reason.lock() = format!("{} is no longer the leader", info.peer)
                            }
                            Err(e) => *reason.lock() = e.to_string(),
                        }
                    }
                    Err(e) => *reason.lock() = e.to_string(),
                }
                let _ = tokio::time::timeout(
                    RETRY_PAUSE,
                    status.wait_for(|now| term_and_leader(now) != seen),
                )
                .await;
            }
        };
        match tokio::time::timeout(limit, proposing).await {
            Ok(replies) => replies,
            Err(_) => Err(ClusterError::NoLeader {
                reason: reason.lock().clone(),
            }),
        }
    }

    /// [`Link::propose`] for one command; a refusal is an error.
    pub async fn propose_one(
        &self,
        command: Command,
        limit: Duration,
    ) -> Result<Reply, ClusterError> {
        only(self.propose(vec![command], limit).await?)
    }
}

/// The reply to the only command; a refusal is an error.
fn only(replies: Vec<Reply>) -> Result<Reply, ClusterError> {
    match replies.into_iter().next() {
        Some(Reply::Refused { kind, message }) => Err(ClusterError::Refused { kind, message }),
        Some(reply) => Ok(reply),
        None => Err(ClusterError::Raft {
            reason: "no reply to a command".into(),
        }),
    }
}

/// Term and leader: one of them must change before a failed proposal is worth a retry.
fn term_and_leader(status: &RaftStatus) -> (u64, Option<NodeId>) {
    (status.term, status.leader)
}

/// Whether every other master would return the same error.
fn is_final(e: &ClusterError) -> bool {
    match e {
        ClusterError::Refused { kind, .. } => {
            !matches!(kind, Kind::Offline | Kind::Busy | Kind::Timeout | Kind::Bug)
        }
        ClusterError::Net(_)
        | ClusterError::Frame(_)
        | ClusterError::Timeout { .. }
        | ClusterError::Protocol { .. } => false,
        other => other.kind() != Kind::Offline,
    }
}
