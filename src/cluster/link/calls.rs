//! Calls and proposals of a member: chooses the master to call, follows redirects and retries.
//!
//! A caller's timeout is for the work of the other member. Each call adds the time that the
//! measured round trips need.

use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;

use ipfs_kit_base::{
    HasKind, Kind, NodeId, OrderBy, PeerId, random,
    retry::{self, Retry},
    time,
};
use ipfs_kit_net::NetError;

use super::{
    Link, Response, RpcRequest, RpcResponse, elections::report_overdue, pipeline, rpc::Call,
    server, single_call,
};
use crate::model::ClusterError;
use crate::raft::{ProposeError, RaftStatus};
use crate::state::{Command, FEATURE_LEVEL, Reply, Request};

/// The timeout of a call to one master, after which the next one is called.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The minimum remaining time for which another call to the leader is attempted.
pub const LAST_ATTEMPT: Duration = Duration::from_secs(1);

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
        let retried_leader = self
            .named
            .take()
            .filter(|leader| self.failed.contains(leader));
        let may_call = |peer: &PeerId| {
            let max_calls = if retried_leader == Some(*peer) { 2 } else { 1 };
            self.called.iter().filter(|called| *called == peer).count() < max_calls
        };

        let peer = candidates.into_iter().find(may_call)?;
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
        let mut peers = self.master_peers();
        let leader = self.leader();
        let former = *self.former_leader.lock();

        // A leader without a connection is most likely down: reachable masters know its successor.
        peers.order_by_key(|p| {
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

    /// `timeout`, and the time that the network may add to a call to `peer`.
    pub fn timeout_for(&self, peer: PeerId, timeout: Duration) -> Duration {
        timeout.saturating_add(self.round_trips.call_delay([peer]))
    }

    /// As [`Link::timeout_for`], for work that may need any master.
    pub fn timeout_for_masters(&self, timeout: Duration) -> Duration {
        timeout.saturating_add(self.round_trips.call_delay(self.master_peers()))
    }

    /// Calls a peer that need not be a master. Unlike [`Link::call`], ignores its claim that this
    /// node was removed.
    pub fn call_member(
        &self,
        peer: PeerId,
        request: RpcRequest,
        timeout: Duration,
    ) -> PendingCall<'_> {
        Box::pin(async move { Ok(self.timed_call(peer, request, timeout).await?.0) })
    }

    /// As [`Link::call_member`], and also returns how long the response took.
    pub(super) async fn timed_call(
        &self,
        peer: PeerId,
        request: RpcRequest,
        timeout: Duration,
    ) -> Result<(RpcResponse, Duration), ClusterError> {
        // Only masters get these requests, and answer them from memory.
        let is_sample = matches!(request, RpcRequest::Hello { .. } | RpcRequest::Level);
        let call = Call {
            certificate: Some(self.certificate()),
            ask: request,
        };

        let timeout = self.timeout_for(peer, timeout);
        let (response, took) = single_call::timed_call(&self.net, peer, &call, timeout).await?;
        if is_sample {
            self.round_trips.record(peer, took);
        }
        Ok((response, took))
    }

    /// Calls one master. A repeatable call ends with a redirect when another master is elected
    /// meanwhile.
    pub fn call(&self, peer: PeerId, request: RpcRequest, timeout: Duration) -> PendingCall<'_> {
        Box::pin(self.call_ignoring(&[], peer, request, timeout))
    }

    /// As [`Link::call`], but the election of a `silent` master does not end the call.
    async fn call_ignoring(
        &self,
        silent: &[PeerId],
        peer: PeerId,
        request: RpcRequest,
        timeout: Duration,
    ) -> Response {
        let repeatable = request.is_repeatable();
        let wait_ms = request.wait_ms();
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
            if pipeline::carries(&request)
                && let Some(response) = self
                    .pipelines
                    .call(self, peer, request.clone(), timeout)
                    .await
                    .transpose()
            {
                return response;
            }
            self.call_member(peer, request, timeout).await
        };

        tokio::select! {
            biased;
            response = calling => response.map_err(|error| {
                self.note_removal(&error);
                self.note_other_key(error)
            }),
            leader = successor, if repeatable => {
                Ok(RpcResponse::Elsewhere { leader: Some(leader), masters: self.masters() })
            }
            never = report_overdue(self, peer, wait_ms), if repeatable => never,
        }
    }

    /// Waits until this master has applied every change that was acknowledged before the call. A
    /// master that has just joined or started may have applied none.
    pub async fn catch_up(&self, timeout: Duration) -> Result<(), ClusterError> {
        let master = self.master("read the log")?;

        let calling = async {
            let mut retry = Retry::new(retry::REQUEST);
            let mut attempt = 0;
            loop {
                let RaftStatus {
                    stopped, is_leader, ..
                } = master.raft.status();
                if let Some(reason) = stopped {
                    return Err(ClusterError::Raft { reason });
                }
                if is_leader && master.raft.read_barrier().await.is_ok() {
                    // The barrier has waited for the state.
                    return self.await_conversion().await.map(|()| 0);
                }

                if let Some((peer, timeout)) = self.status_source(attempt, timeout)
                    && peer != self.peer
                    && let Ok(RpcResponse::Status(status)) =
                        self.call(peer, RpcRequest::Status, timeout).await
                    && status.leader.is_some()
                {
                    return Ok(status.committed);
                }

                attempt += 1;
                retry.wait().await;
            }
        };
        let reason = "this master cannot confirm that it has the latest changes".into();
        let timeout = self.timeout_for_masters(timeout);
        let committed = tokio::time::timeout(timeout, calling)
            .await
            .map_err(|_| ClusterError::NoLeader { reason })??;

        let mut status = master.raft.watch();
        let applied =
            tokio::time::timeout(timeout, status.wait_for(|own| own.applied >= committed)).await;
        let behind = ClusterError::Busy {
            what: "a master is still catching up with the log",
        };
        applied
            .map_err(|_| behind)?
            .map(drop)
            .map_err(|_| ClusterError::Stopped)
    }

    /// The master to ask for the commit index, and the timeout of that call.
    fn status_source(&self, attempt: usize, timeout: Duration) -> Option<(PeerId, Duration)> {
        if let Some(leader) = self.leader() {
            return Some((leader, timeout));
        }

        // A new master may not know the leader yet. Any other master forwards the call, unless it
        // is paused, so they are tried in rotation.
        let mut others = self.candidates(None);
        others.retain(|peer| self.net.peers().is_connected(peer));
        let peer = *others.get(attempt % others.len().max(1))?;
        Some((peer, server::status_limit(self)))
    }

    /// Calls masters in turn until one answers; on a master, answers locally. A submission that is
    /// refused as busy fails at once, since either the leader has refused it or this member has too
    /// many open calls.
    pub async fn call_any_master(&self, request: RpcRequest, timeout: Duration) -> Response {
        tokio::select! {
            biased;
            () = self.superseded.cancelled() => Err(super::keys::switching()),
            response = self.call_own_or_other(request, timeout) => response,
        }
    }

    async fn call_own_or_other(&self, request: RpcRequest, timeout: Duration) -> Response {
        let timeout = self.timeout_for_masters(timeout);
        if self.master.is_some() {
            let own = self.certificate();
            let handler = self.handler()?;
            return match tokio::time::timeout(timeout, handler.answer(&own, FEATURE_LEVEL, request))
                .await
            {
                Ok(response) => response,
                Err(_) => Err(ClusterError::Timeout {
                    what: "a response from the cluster".into(),
                    limit: timeout,
                }),
            };
        }

        let calling: PendingCall<'_> = Box::pin(self.call_in_turn(request, timeout));
        calling.await
    }

    fn call_in_turn(&self, request: RpcRequest, timeout: Duration) -> BoxFuture<'_, Response> {
        Box::pin(async move {
            let call_timeout =
                CALL_TIMEOUT + Duration::from_millis(u64::from(request.wait_ms().unwrap_or(0)));
            let last_error = Mutex::new(None);

            let calling = async {
                let mut retry = Retry::new(retry::REQUEST);
                'rounds: loop {
                    let mut round = Round::default();
                    let mut outdated = Vec::new();
                    while let Some(peer) = round.next(self.candidates(round.named)) {
                        let elections = self.elections();
                        match self
                            .call_ignoring(&round.silent, peer, request.clone(), call_timeout)
                            .await
                        {
                            // The announcement is newer than a redirect, and masters that have failed
                            // may answer now.
                            Ok(RpcResponse::Elsewhere { .. }) if elections.any() => {
                                continue 'rounds;
                            }
                            Ok(RpcResponse::Elsewhere { leader, masters }) => {
                                self.learn_masters(peer, masters);
                                self.set_leader(leader);
                                round.named = leader;
                            }
                            Ok(response) => return Ok(response),
                            Err(e @ ClusterError::Outdated { .. }) => {
                                outdated.push(peer);
                                *last_error.lock() = Some(e.to_string());
                            }
                            Err(e) if is_final(&e) => return Err(e),
                            Err(
                                e @ ClusterError::Refused {
                                    kind: Kind::Busy, ..
                                },
                            ) if matches!(request, RpcRequest::Batch(_)) => {
                                return Err(e);
                            }
                            Err(e) => {
                                self.forget_leader(peer);
                                match e.kind() {
                                    Kind::Timeout => round.silent.push(peer),
                                    _ => round.failed.push(peer),
                                }
                                *last_error.lock() = Some(e.to_string());
                            }
                        }
                    }

                    // Retrying is pointless if the leader does not know the request.
                    let all_outdated = outdated.len() == round.called.len();
                    if let Some(peer) = outdated
                        .into_iter()
                        .find(|peer| all_outdated || self.leader() == Some(*peer))
                    {
                        return Err(ClusterError::Outdated { peer });
                    }
                    retry.wait().await;
                }
            };

            if let Ok(response) = tokio::time::timeout(timeout, calling).await {
                return response;
            }

            let leader = self.leader().filter(|it| self.net.peers().is_connected(it));
            Err(
                match (self.stranding().or(last_error.into_inner()), leader) {
                    // No call has failed, so it may only be behind a busy link.
                    (None, Some(leader)) => ClusterError::Timeout {
                        what: format!("a response from the leader {leader}"),
                        limit: timeout,
                    },
                    (reason, _) => ClusterError::NoLeader {
                        reason: reason.unwrap_or_else(|| "no master has named a leader".into()),
                    },
                },
            )
        })
    }

    /// Calls the leader, whose address any master knows.
    pub fn call_leader(&self, request: RpcRequest, timeout: Duration) -> PendingCall<'_> {
        Box::pin(async move {
            let reason = match self.call_any_master(request.clone(), timeout).await? {
                RpcResponse::Elsewhere {
                    leader: Some(leader),
                    ..
                } if leader != self.peer => {
                    match self.call(leader, request, timeout).await {
                        Ok(RpcResponse::Elsewhere { .. }) => "the leader has changed",
                        // Callers must not mistake this for a leader of the previous release.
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

            // A master whose Raft has stopped hears of no leader, however long the caller waits.
            let stopped = self.master.as_ref().and_then(|it| it.raft.status().stopped);
            Err(ClusterError::NoLeader {
                reason: stopped.unwrap_or_else(|| reason.into()),
            })
        })
    }

    /// As [`Link::call_leader`], but waits for the successor of a leader that has failed. For
    /// idempotent requests.
    pub fn wait_for_leader(&self, request: RpcRequest, timeout: Duration) -> PendingCall<'_> {
        Box::pin(async move {
            let deadline = time::timer_now() + timeout;
            let mut remaining = timeout;
            let mut retry = Retry::new(retry::REQUEST);

            loop {
                let error = match self.call_leader(request.clone(), remaining).await {
                    Err(error) if error.kind() == Kind::Offline => error,
                    response => return response,
                };

                retry.wait().await;
                remaining = deadline.saturating_duration_since(time::timer_now());
                // A shorter attempt would hide this error behind a timeout.
                if remaining < LAST_ATTEMPT {
                    return Err(error);
                }
            }
        })
    }

    /// Proposes commands to the current leader, retrying until `timeout`. All of them must be
    /// idempotent.
    pub async fn propose(
        &self,
        commands: Vec<Command>,
        timeout: Duration,
    ) -> Result<Vec<Reply>, ClusterError> {
        self.propose_requests(commands.into_iter().map(Request::once).collect(), timeout)
            .await
    }

    /// [`Link::propose`] for one command that is not idempotent: the log applies it once.
    pub(crate) async fn propose_once(
        &self,
        command: Command,
        timeout: Duration,
    ) -> Result<Reply, ClusterError> {
        self.propose_as(random::bytes(), command, timeout).await
    }

    /// As [`Link::propose_one`], with a request id. The log applies each id once, whichever master
    /// proposes it; an all-zero id turns that off.
    pub async fn propose_as(
        &self,
        id: [u8; 16],
        command: Command,
        timeout: Duration,
    ) -> Result<Reply, ClusterError> {
        let request = Request {
            client: id,
            sequence: 1,
            command,
        };
        single_reply(self.propose_requests(vec![request], timeout).await?)
    }

    async fn propose_requests(
        &self,
        requests: Vec<Request>,
        timeout: Duration,
    ) -> Result<Vec<Reply>, ClusterError> {
        let master = self.master("change the cluster")?;
        let reason = Mutex::new("no leader is elected yet".to_owned());
        let mut status = master.raft.watch();

        let proposing = async {
            let mut retry = Retry::new(retry::REQUEST);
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
                        let forwarded = RpcRequest::Propose(requests.clone());
                        let answer = tokio::select! {
                            answer = self.call(info.peer, forwarded, CALL_TIMEOUT) => answer,
                            _ = replaced => Ok(RpcResponse::Elsewhere {
                                leader: None,
                                masters: Vec::new(),
                            }),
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

                // An election ends the wait early.
                let election = status.wait_for(|now| term_and_leader(now) != seen);
                let _ = tokio::time::timeout(retry.next_delay(), election).await;
            }
        };

        match tokio::time::timeout(self.timeout_for_masters(timeout), proposing).await {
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
        timeout: Duration,
    ) -> Result<Reply, ClusterError> {
        single_reply(self.propose(vec![command], timeout).await?)
    }
}

/// The reply to the only command; a refusal is an error.
fn single_reply(replies: Vec<Reply>) -> Result<Reply, ClusterError> {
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
        ClusterError::Refused { kind, .. } => !kind.is_transient() && *kind != Kind::Bug,
        ClusterError::Net(_)
        | ClusterError::Frame(_)
        | ClusterError::Timeout { .. }
        | ClusterError::Protocol { .. } => false,
        other => other.kind() != Kind::Offline,
    }
}
