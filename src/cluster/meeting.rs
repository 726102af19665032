//! Finds the masters through addresses that the operator or the DHT has named. Any peer may listen there, so it is believed
//! only after it has shown a master's certificate.

use std::time::Duration;

use futures::{StreamExt, future::join_all, stream::FuturesUnordered};

use super::{
    Cluster, connections,
    ctx::Ctx,
    error::ClusterError,
    model::{Certificate, MasterInfo},
    rpc::{self, Call, JoinRequest, MAX_ADDRS, RpcRequest, RpcResponse, unexpected},
};
use crate::base::{Multiaddr, PeerId, Role};

/// Time limit of a dial or a call.
const LIMIT: Duration = Duration::from_secs(5);
/// How often a member without a leader tries its join addresses.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// The most masters that are asked because one member has named them.
const MAX_NAMED: usize = 16;

/// What a master knows of its cluster.
struct Found {
    epoch: u16,
    leader: Option<PeerId>,
    masters: Vec<MasterInfo>,
}

impl Cluster {
    /// Tries these addresses whenever this member has no leader: a restored master is known at no other.
    pub(crate) async fn retry_addresses(self, addrs: Vec<Multiaddr>) {
        if addrs.is_empty() {
            return;
        }
        loop {
            tokio::time::sleep(RETRY_INTERVAL).await;
            let Ok(ctx) = self.ctx() else { continue };
            if ctx.leader().is_some_and(|leader| leader == ctx.peer || ctx.net.peers().is_connected(&leader)) {
                continue;
            }
            tokio::select! {
                () = look_for_leader(&ctx, &addrs) => {}
                () = ctx.tasks.stopped() => {}
            }
        }
    }
}

async fn look_for_leader(ctx: &Ctx, addrs: &[Multiaddr]) {
    if ctx.master.is_some() {
        // The log names the other masters; a connection is all that one at a new address needs.
        join_all(addrs.iter().map(|addr| dial(ctx, addr.clone()))).await;
        return;
    }
    let answers = join_all(addrs.iter().map(|addr| ask_at(ctx, addr.clone()))).await;
    // A lost master that has returned alone must not replace those of a later epoch.
    let led = answers.into_iter().flatten().filter(|found| found.leader.is_some());
    if let Some(found) = led.max_by_key(|found| found.epoch) {
        ctx.update_masters(found.masters);
        ctx.set_leader(found.leader);
    }
}

/// Learns the masters from the member at one of these addresses.
pub(super) async fn meet(ctx: &Ctx, addrs: Vec<Multiaddr>) -> Result<(), ClusterError> {
    if ctx.master.is_none() {
        let found = first_found(addrs.into_iter().map(|addr| ask_at(ctx, addr)).collect()).await?;
        ctx.update_masters(found.masters);
    }
    Ok(())
}

async fn first_found(
    mut calls: FuturesUnordered<impl Future<Output = Result<Found, ClusterError>>>,
) -> Result<Found, ClusterError> {
    let mut failure = ClusterError::JoinFailed { reason: "no address is given".into() };
    while let Some(answer) = calls.next().await {
        match answer {
            Ok(found) => return Ok(found),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

async fn dial(ctx: &Ctx, addr: Multiaddr) -> Result<PeerId, ClusterError> {
    let late = ClusterError::Timeout { what: format!("a connection to {addr}"), limit: LIMIT };
    Ok(tokio::time::timeout(LIMIT, ctx.net.peers().connect(addr)).await.map_err(|_| late)??)
}

/// Asks the master at `addr`, or those that the member there names.
async fn ask_at(ctx: &Ctx, addr: Multiaddr) -> Result<Found, ClusterError> {
    let peer = dial(ctx, addr).await?;
    match challenge(ctx, peer).await? {
        RpcResponse::Challenge { certificate, .. } => greet(ctx, peer, &certificate).await,
        RpcResponse::Elsewhere { masters, .. } => {
            first_found(masters.into_iter().take(MAX_NAMED).map(|master| ask_named(ctx, master)).collect()).await
        }
        _ => Err(unexpected(peer)),
    }
}

async fn ask_named(ctx: &Ctx, MasterInfo { peer, mut addrs }: MasterInfo) -> Result<Found, ClusterError> {
    addrs.truncate(MAX_ADDRS);
    ctx.net.peers().add_address(peer, addrs);
    match challenge(ctx, peer).await? {
        RpcResponse::Challenge { certificate, .. } => greet(ctx, peer, &certificate).await,
        _ => Err(unexpected(peer)),
    }
}

/// The first step of a join: the only call that masters of every version answer with their certificate.
async fn challenge(ctx: &Ctx, peer: PeerId) -> Result<RpcResponse, ClusterError> {
    let peer_key = ctx.repo.keypair().public().encode_protobuf();
    let request = JoinRequest { role: ctx.role, storage_id: ctx.repo.storage_id(), peer_key, addrs: Vec::new() };
    rpc::call(&ctx.net, peer, &Call { certificate: None, ask: RpcRequest::Join(request) }, LIMIT).await
}

async fn greet(ctx: &Ctx, peer: PeerId, certificate: &Certificate) -> Result<Found, ClusterError> {
    certificate.verify_shown_by(peer, &ctx.cluster, ctx.clock.now_ms())?;
    certificate.require(Role::Master)?;
    match ctx.call(peer, connections::hello(ctx), LIMIT).await? {
        RpcResponse::Hello { leader, masters, .. } | RpcResponse::Elsewhere { leader, masters } => {
            Ok(Found { epoch: certificate.epoch, leader, masters })
        }
        _ => Err(unexpected(peer)),
    }
}
