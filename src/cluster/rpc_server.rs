//! The RPC server of every member (see [`rpc`](super::rpc)); members that are no masters redirect to the masters.

use std::{sync::Arc, time::Duration};

use futures::FutureExt;
use tokio::sync::Semaphore;

use crate::{
    base::{HasKind, Kind, NodeId, PeerId, Role, frame, random, time},
    net::{Class, Inbound, Stream},
};

use super::{
    ctx::{Ctx, MasterSide},
    error::{ClusterError, storage},
    introduction,
    leader::LeaderMsg,
    leechers, log_value, manage,
    model::{Certificate, MasterInfo, MemberInfo, MemberState, Subject, cert::CERTIFICATE_MS, token::TokenProof},
    peer_limits::{PeerLimits, Permit},
    plan::health::MemberHealth,
    replication, roll_call,
    rpc::{
        Admission, Call, CallWithLevel, JoinRequest, MAX_ADDRS, MAX_CALL_BYTES, PROTOCOL, PROTOCOL_1_1, RpcRequest,
        RpcResponse, StatusResponse, unexpected,
    },
    settings::members,
    state::{Command, FIRST_EPOCH, Reply, Request},
    tasks::server as tasks,
    tokens,
    view::MemberStatus,
};

/// Inbound streams that may wait to be served; more are reset.
const BOUND: usize = 64;
/// Concurrent calls of members; more wait.
const MAX_CALLS: usize = 256;
/// Concurrent waits for outcomes, of one leecher and of all leechers; more are refused as busy.
const MAX_WAITS: (usize, usize) = (512, 2_048);
/// Time limit for reading a call.
const READ_LIMIT: Duration = Duration::from_secs(5);
/// Time limit for writing a response.
const WRITE_LIMIT: Duration = Duration::from_secs(10);
/// Time limit for a proposal.
pub(super) const LOG_LIMIT: Duration = Duration::from_secs(6);
/// The longest wait for an outcome, in milliseconds.
pub const MAX_WAIT_MS: u32 = 20_000;

/// Limits of concurrent calls.
struct CallLimits {
    /// Calls of members.
    calls: Semaphore,
    /// Waits for outcomes, which take long and cost little.
    waits: Arc<PeerLimits>,
}

/// Serves calls until the node stops.
pub async fn run(ctx: Arc<Ctx>) {
    let mut inbound =
        ctx.net.streams().accept(&[super::rpc::PROTOCOL_1_2, PROTOCOL_1_1, PROTOCOL], Class::Control, BOUND);
    let limits =
        Arc::new(CallLimits { calls: Semaphore::new(MAX_CALLS), waits: PeerLimits::new(MAX_WAITS.0, MAX_WAITS.1) });
    let unauthenticated = PeerLimits::unauthenticated();
    while let Some(inbound) = inbound.recv().await {
        let peer = inbound.peer;
        // Dropping the stream resets it at the caller's end.
        let Some(permit) = unauthenticated.try_acquire(peer, ctx.is_member(&peer)) else { continue };
        let (ctx2, limits) = (ctx.clone(), limits.clone());
        ctx.tasks.spawn("cluster call", async move {
            if let Err(e) = serve(&ctx2, inbound, permit, &limits).await {
                tracing::debug!(%peer, "a call failed: {e}");
            }
        });
    }
}

async fn serve(ctx: &Arc<Ctx>, inbound: Inbound, permit: Permit, limits: &CallLimits) -> Result<(), ClusterError> {
    let Inbound { peer, protocol, mut stream } = inbound;
    let asked = match protocol {
        PROTOCOL_1_1 | super::rpc::PROTOCOL_1_2 => read(&mut stream, peer).await,
        _ => read(&mut stream, peer).await.map(|call| CallWithLevel { level: 0, call }),
    };
    let answer = match asked {
        Ok(CallWithLevel { level, call: Call { certificate, ask } }) => {
            ctx.metrics.called(ask.name());
            match (ask, certificate) {
                // A joining node stays unauthenticated and keeps its permit to the end.
                (RpcRequest::Join(request), _) => join(ctx, peer, level, request, &mut stream).await,
                (ask, Some(certificate)) => match certificate.verify_shown_by(peer, &ctx.cluster, ctx.clock.now_ms()) {
                    Ok(()) => answer_limited(limits, permit, ctx, &certificate, level, ask).await,
                    Err(e) => Err(e.into()),
                },
                (_, None) => {
                    Err(ClusterError::Refused { kind: Kind::Denied, message: "the call carries no certificate".into() })
                }
            }
        }
        // The call of a newer build gets an error that explains it, not a reset.
        Err(ClusterError::Frame(frame::FrameError::Cbor(e))) => {
            let message = format!("{} cannot read the call ({e}); if its ipfs-kit is older, upgrade it", ctx.peer);
            Err(ClusterError::Refused { kind: Kind::Invalid, message })
        }
        Err(e) => return Err(e),
    };
    let answer = answer.unwrap_or_else(|e| RpcResponse::Error(e.to_wire()));
    let writing = async {
        frame::write(&mut stream, &answer).await?;
        futures::AsyncWriteExt::close(&mut stream).await.map_err(frame::FrameError::Io)
    };
    let written = tokio::time::timeout(WRITE_LIMIT, writing).await;
    Ok(written
        .map_err(|_| ClusterError::Timeout { what: format!("{peer} to take its answer"), limit: WRITE_LIMIT })??)
}

/// Answers a member within [`CallLimits`]. While the call waits, it keeps the permit of an unauthenticated stream.
async fn answer_limited(
    limits: &CallLimits,
    permit: Permit,
    ctx: &Arc<Ctx>,
    from: &Certificate,
    level: u32,
    ask: RpcRequest,
) -> Result<RpcResponse, ClusterError> {
    if ask.wait_ms().is_some() {
        let Some(_wait) = limits.waits.try_acquire(from.peer, ctx.is_member(&from.peer)) else {
            let message = "too many callers wait here; ask again".into();
            return Err(ClusterError::Refused { kind: Kind::Busy, message });
        };
        drop(permit);
        return answer(ctx, from, level, ask).await;
    }
    let _call = limits.calls.acquire().await.map_err(|_| ClusterError::Stopped)?;
    drop(permit);
    answer(ctx, from, level, ask).await
}

async fn read<T: serde::de::DeserializeOwned>(stream: &mut Stream, peer: PeerId) -> Result<T, ClusterError> {
    let frame = tokio::time::timeout(READ_LIMIT, frame::read(stream, MAX_CALL_BYTES)).await;
    let frame = frame.map_err(|_| ClusterError::Timeout { what: format!("a call of {peer}"), limit: READ_LIMIT })??;
    frame.ok_or(ClusterError::Protocol { peer, why: "the stream ended early".into() })
}

fn redirect(ctx: &Ctx) -> RpcResponse {
    RpcResponse::Elsewhere { leader: ctx.leader(), masters: ctx.masters() }
}

async fn join(
    ctx: &Arc<Ctx>,
    peer: PeerId,
    level: u32,
    mut request: JoinRequest,
    stream: &mut Stream,
) -> Result<RpcResponse, ClusterError> {
    let Some(side) = &ctx.master else { return Ok(redirect(ctx)) };
    let key = libp2p::identity::PublicKey::try_decode_protobuf(&request.peer_key).ok();
    let Some(peer_key) = key.filter(|key| key.to_peer_id() == peer) else {
        return Err(ClusterError::Protocol { peer, why: "its public key is another peer's".into() });
    };
    let nonce: [u8; 32] = random::bytes();
    frame::write(stream, &RpcResponse::Challenge { certificate: ctx.certificate(), nonce }).await?;
    let proof: TokenProof = read(stream, peer).await?;
    proof.verify(&side.key, &peer, &request.storage_id, &nonce, request.role, ctx.clock.now_ms())?;
    if tokens::is_revoked(ctx, side.raft.state(), &proof.id, request.role).await? {
        let message = "the join token was revoked; ask for a new one".into();
        return Err(ClusterError::Refused { kind: Kind::Denied, message });
    }
    // Its build could not read the log. If it is admitted just before the level rises, it stops at that entry.
    let needed = side.raft.state().level().map_err(storage)?;
    if request.role == Role::Master && level < needed {
        return Err(ClusterError::Level { needed, supported: level });
    }
    request.addrs.truncate(MAX_ADDRS);
    let JoinRequest { role, storage_id, addrs, .. } = request;
    let node = match role {
        Role::Leecher => {
            leechers::admit(ctx, side, &peer).await?;
            None
        }
        _ => {
            let member = MemberInfo { peer, storage_id, role, addrs };
            Some(admit(ctx, member, proof.id).await?)
        }
    };
    let epoch = node.map_or(FIRST_EPOCH, |n| n.epoch());
    let certificate = side.key.certify(Subject { peer_key, node, role, epoch }, ctx.clock.now_ms());
    let cluster_key = (role == Role::Master).then(|| serde_bytes::ByteBuf::from(side.key.to_bytes()));
    tracing::info!(%peer, %role, "admitted to the cluster");
    Ok(RpcResponse::Admitted(Box::new(Admission {
        certificate,
        masters: ctx.masters(),
        cluster_key,
        timing: ctx.timing,
    })))
}

async fn admit(ctx: &Ctx, member: MemberInfo, token_id: [u8; 16]) -> Result<crate::base::NodeId, ClusterError> {
    let command = Command::Admit { member, token_id };
    let admitting = async {
        loop {
            match ctx.propose_one(command.clone(), LOG_LIMIT).await {
                Ok(Reply::Admitted { node, .. }) => return Ok(node),
                Ok(_) => return Err(ClusterError::Raft { reason: "an admission without a node id".into() }),
                // An entry admits one node only, so a busy reply means to try again, unless the cluster is full.
                Err(ClusterError::Refused { kind: Kind::Busy, .. }) if !ctx.is_full() => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                Err(e) => return Err(e),
            }
        }
    };
    let limit = LOG_LIMIT;
    match tokio::time::timeout(limit, admitting).await {
        Ok(node) => node,
        Err(_) => Err(ClusterError::Timeout { what: "the admission".into(), limit }),
    }
}

/// Fails, on a master, for the certificate of a removed member.
pub(super) async fn refuse_removed(ctx: &Arc<Ctx>, from: &Certificate) -> Result<(), ClusterError> {
    let removed = match (&ctx.master, from.node) {
        (Some(side), Some(node)) if side.raft.state().is_current(&from.peer, node).map_err(storage)? => false,
        (Some(side), Some(node)) => {
            side.raft.state().was_removed(&from.peer, node).map_err(storage)? || is_of_another_log(side, node).await?
        }
        (Some(side), None) => leechers::is_removed(ctx, side, from).await?,
        (None, _) => false,
    };
    if removed {
        let message = format!("{} was removed from the cluster", from.peer);
        return Err(ClusterError::Refused { kind: Kind::Denied, message });
    }
    Ok(())
}

/// Whether `node` was admitted after another restoration of the same backup. Only a confirmed leader can tell that from
/// an admission that it has not applied yet.
async fn is_of_another_log(side: &MasterSide, node: NodeId) -> Result<bool, ClusterError> {
    let is_unknown = || side.raft.state().is_unknown(node).map_err(storage);
    let leads = side.raft.watch().borrow().is_leader;
    Ok(leads && is_unknown()? && side.raft.read_barrier().await.is_ok() && is_unknown()?)
}

/// Answers a member whose certificate was verified; `level` is the highest feature level its build supports.
pub async fn answer(
    ctx: &Arc<Ctx>,
    from: &Certificate,
    level: u32,
    ask: RpcRequest,
) -> Result<RpcResponse, ClusterError> {
    refuse_removed(ctx, from).await?;
    // A future is as large as its largest branch, and is copied for each call: the frequent requests have their own.
    match (ask, &ctx.master) {
        (RpcRequest::Submit(spec), Some(_)) => tasks::submit(ctx, from, *spec).boxed().await,
        (RpcRequest::Run { spec, wait_ms }, Some(side)) => {
            tasks::run(ctx, side, from, *spec, wait_ms.min(MAX_WAIT_MS)).boxed().await
        }
        (RpcRequest::ChangePins { cids, add, pool, id }, Some(_)) => {
            replication::server::change_pins(ctx, from, cids, add, pool, id).boxed().await
        }
        (ask, _) => Box::pin(answer_other(ctx, from, level, ask)).await,
    }
}

async fn answer_other(
    ctx: &Arc<Ctx>,
    from: &Certificate,
    level: u32,
    ask: RpcRequest,
) -> Result<RpcResponse, ClusterError> {
    let ask = match ask {
        RpcRequest::SwitchRole { role, token } => {
            from.require(Role::Master)?;
            ctx.switch_role(manage::checked(ctx, role, *token)?).await?;
            return Ok(RpcResponse::Done);
        }
        // A master asks the member that runs or ran the task.
        RpcRequest::Output { task, fence: Some(fence), offset, wait_ms }
            if from.role == Role::Master && from.peer != ctx.peer =>
        {
            return Ok(tasks::own_output(ctx, task, fence, offset, wait_ms.min(MAX_WAIT_MS)).await);
        }
        RpcRequest::Meet { peer, addrs } => return introduction::meet(ctx, from, peer, addrs),
        RpcRequest::Copies(request) => return replication::server::copies(ctx, request).await,
        RpcRequest::Elected(leader) => {
            from.require(Role::Master)?;
            ctx.note_election(from.peer, leader);
            return Ok(RpcResponse::Done);
        }
        ask => ask,
    };
    let Some(side) = &ctx.master else {
        // A master that waits for the switch must not take the old membership for the new one.
        let busy = ClusterError::Busy { what: "a member that switches its role" };
        return if ctx.switching.is_cancelled() { Err(busy) } else { Ok(redirect(ctx)) };
    };
    // Lists have every acknowledged change.
    if matches!(ask, RpcRequest::Tasks { after: None, .. } | RpcRequest::Pins { group: None, after: None, .. }) {
        ctx.catch_up(side, LOG_LIMIT).await?;
    }
    match ask {
        RpcRequest::Join(_) => Err(ClusterError::Protocol { peer: from.peer, why: "it is a member already".into() }),
        RpcRequest::Hello { addrs, storage_id } => hello(ctx, side, from, level, addrs, storage_id).await,
        RpcRequest::Propose(requests) => {
            from.require(Role::Master)?;
            replication::server::note_forwarded(side, from.peer, &requests);
            propose(ctx, side, requests).await
        }
        RpcRequest::Status => roll_call::checked(ctx, status_limit(ctx), status(ctx, side)).await,
        RpcRequest::Level => Ok(RpcResponse::Level(side.raft.state().level().map_err(storage)?)),
        // The calling master takes this one for the leader: redirect it instead of calling a third master.
        RpcRequest::Task(_) | RpcRequest::Waits(_)
            if from.role == Role::Master && from.peer != ctx.peer && !side.raft.watch().borrow().is_leader =>
        {
            Ok(redirect(ctx))
        }
        RpcRequest::Task(task) => Ok(RpcResponse::Task(tasks::record(ctx, side, task).await?.map(Box::new))),
        RpcRequest::Outcome { task, wait_ms } => tasks::outcome(ctx, side, task, wait_ms.min(MAX_WAIT_MS)).await,
        RpcRequest::Waits(task) => tasks::waits(ctx, side, task).await,
        RpcRequest::Tasks { state, after } => tasks::page(side, state, after),
        RpcRequest::Cancel(task) => tasks::cancel(ctx, side, from, task).await,
        RpcRequest::TaskChange { task, after, wait_ms } => {
            let record = tasks::changed(ctx, side, task, after, wait_ms.min(MAX_WAIT_MS)).await?;
            Ok(RpcResponse::Task(Some(Box::new(record))))
        }
        RpcRequest::Output { task, fence, offset, wait_ms } => {
            tasks::output(ctx, side, task, fence, offset, wait_ms.min(MAX_WAIT_MS)).await
        }
        RpcRequest::Leave => {
            if let Some(node) = from.node {
                manage::remove(ctx, node).await?;
            }
            Ok(RpcResponse::Done)
        }
        RpcRequest::TransferLeader { to } => {
            from.require(Role::Master)?;
            if !side.raft.status().is_leader {
                return Ok(redirect(ctx));
            }
            manage::transfer_leader(ctx, to).await.map(|()| RpcResponse::Done)
        }
        // Answered above.
        RpcRequest::Submit(_)
        | RpcRequest::Run { .. }
        | RpcRequest::ChangePins { .. }
        | RpcRequest::SwitchRole { .. }
        | RpcRequest::Meet { .. }
        | RpcRequest::Copies(_)
        | RpcRequest::Elected(_) => Err(unexpected(from.peer)),
        RpcRequest::Introduce { peer, addrs } => introduction::introduce(ctx, from, peer, addrs).await,
        RpcRequest::Pins { group, since, after } => {
            replication::server::pins(ctx, side, group, since, after).map(RpcResponse::Pins)
        }
        RpcRequest::Replicas { .. }
        | RpcRequest::PinStatus(_)
        | RpcRequest::RetryPins
        | RpcRequest::CopiesElsewhere(_)
        | RpcRequest::Explain(_)
        | RpcRequest::Settings
        | RpcRequest::MemberValues { .. }
        | RpcRequest::Alerts
        | RpcRequest::Resources
        | RpcRequest::Stopping
            if !side.raft.status().is_leader =>
        {
            Ok(redirect(ctx))
        }
        RpcRequest::Settings => match side.raft.read_barrier().await {
            Ok(()) => Ok(RpcResponse::Settings(log_value::all(side.raft.state()).map_err(storage)?)),
            // Another master may lead by now, with newer settings.
            Err(_) => Ok(redirect(ctx)),
        },
        RpcRequest::MemberValues { known, wait_ms } => members::answer(side, known, wait_ms).await,
        RpcRequest::Alerts => {
            let mut alerts = side.alerts.subscribe();
            let checked = tokio::time::timeout(status_limit(ctx), alerts.wait_for(Option::is_some)).await;
            Ok(checked.ok().and_then(|open| open.ok()?.clone()).map_or_else(|| redirect(ctx), RpcResponse::Alerts))
        }
        // A new leader may not have applied all changes yet.
        RpcRequest::CopiesElsewhere(_) if side.raft.read_barrier().await.is_err() => Ok(redirect(ctx)),
        RpcRequest::Resources => {
            let members = side.raft.state().members().map_err(storage)?;
            Ok(RpcResponse::Resources(side.progress.resources(&members, time::since_boot().as_millis() as u64)))
        }
        RpcRequest::Explain(task) => tasks::explain(side, task).await,
        RpcRequest::Replicas { report, wait_ms } => replication::server::replicas(side, from, *report, wait_ms).await,
        RpcRequest::PinStatus(cid) => match replication::status::pin_status(ctx, side, cid).await? {
            // Only a missing pin is worth the barrier's round trip.
            RpcResponse::PinStatus(None) if side.raft.read_barrier().await.is_err() => Ok(redirect(ctx)),
            RpcResponse::PinStatus(None) => replication::status::pin_status(ctx, side, cid).await,
            found => Ok(found),
        },
        RpcRequest::CopiesElsewhere(node) => replication::server::check_copies_elsewhere(ctx, side, node),
        RpcRequest::Stopping => tasks::stopping(side, from).await,
        RpcRequest::RetryPins => {
            side.progress.retry();
            Ok(RpcResponse::Done)
        }
    }
}

async fn hello(
    ctx: &Arc<Ctx>,
    side: &MasterSide,
    from: &Certificate,
    level: u32,
    mut addrs: Vec<crate::base::Multiaddr>,
    storage_id: [u8; 16],
) -> Result<RpcResponse, ClusterError> {
    addrs.truncate(MAX_ADDRS);
    if from.role == Role::Worker {
        ctx.learn_own_addr(&from.peer);
    }
    let leads = side.raft.watch().borrow().is_leader;
    if let (Role::Master, Some(node)) = (from.role, from.node) {
        if !leads {
            return Ok(redirect(ctx));
        }
        if let Some(member) = side.raft.state().member(node).map_err(storage)?
            && member.storage_id != storage_id
        {
            let reason = "another disk was admitted under this number".into();
            return Err(ClusterError::Identity { node, reason });
        }
        let info = MasterInfo { peer: from.peer, addrs };
        side.leader_task.send(LeaderMsg::MasterHello { node, info, level }).await.map_err(|_| ClusterError::Stopped)?;
    }
    let now = ctx.clock.now_ms();
    // A certificate is renewed in the second half of its life.
    let old = from.expires_ms.is_some_and(|end| end.saturating_sub(now) < CERTIFICATE_MS / 2);
    let certificate = old.then(|| libp2p::identity::PublicKey::try_decode_protobuf(&from.peer_key).ok()).flatten();
    let certificate = certificate.map(|peer_key| {
        let subject = Subject { peer_key, node: from.node, role: from.role, epoch: from.epoch };
        Box::new(side.key.certify(subject, now))
    });
    Ok(RpcResponse::Hello { leader: ctx.leader(), masters: ctx.masters(), certificate })
}

async fn propose(ctx: &Ctx, side: &MasterSide, requests: Vec<Request>) -> Result<RpcResponse, ClusterError> {
    match side.propose(requests).await {
        Ok(replies) => Ok(RpcResponse::Replies(replies)),
        Err(super::raft::ProposeError::NotLeader { .. }) => Ok(redirect(ctx)),
        Err(e) => Err(ClusterError::Refused { kind: e.kind(), message: e.to_string() }),
    }
}

/// Time limit for a response of the leader, which takes up to four round trips, and for its read barrier.
pub(super) fn status_limit(ctx: &Ctx) -> Duration {
    Duration::from_millis(ctx.timing.unwrap_or_default().election_min_ms.max(1_000))
}

async fn status(ctx: &Arc<Ctx>, side: &MasterSide) -> Result<RpcResponse, ClusterError> {
    let limit = status_limit(ctx);
    let raft = side.raft.watch().borrow().clone();
    if let (false, Some(leader)) = (raft.is_leader, raft.leader_info.as_ref()) {
        // Only the leader knows which members are suspect; without its response, use the applied state.
        if leader.peer != ctx.peer
            && let Ok(answer @ RpcResponse::Status(_)) = ctx.call(leader.peer, RpcRequest::Status, limit).await
        {
            return Ok(answer);
        }
    }
    // The read barrier proves that this master still leads.
    let barrier = async {
        raft.is_leader && tokio::time::timeout(limit, side.raft.read_barrier()).await.is_ok_and(|r| r.is_ok())
    };
    // Three voters promise that one may fail, which holds only after the change that adds them has ended.
    let (leads, _) = tokio::join!(barrier, tokio::time::timeout(limit, side.raft.settled()));
    let statuses = side.health.borrow().clone();
    let known = ctx.masters();
    let members = side.raft.state().members().map_err(storage)?.into_iter().map(|m| {
        let state = match (m.state, statuses.get(&m.node)) {
            (MemberState::Alive, Some(MemberHealth::Suspect | MemberHealth::Lost)) => "suspect".to_owned(),
            (state, _) => state.to_string(),
        };
        let addresses = match known.iter().find(|info| info.peer == m.peer) {
            Some(info) => info.addrs.clone(),
            None => ctx.net.peers().addresses_of(&m.peer),
        };
        let voter = raft.voters.iter().any(|(node, _)| *node == m.node);
        MemberStatus { peer: m.peer, node: m.node, role: m.role, state, voter, addresses }
    });
    Ok(RpcResponse::Status(StatusResponse {
        leader: leads.then_some(ctx.peer),
        term: raft.term,
        // A new leader has applied more by the end of its barrier.
        committed: raft.committed.max(side.raft.applied()),
        applied: raft.applied,
        members: members.collect(),
    }))
}
