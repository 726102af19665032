//! The members' states while there is no leader. Only a leader changes those in the log, so that they stay `alive` when a
//! majority is lost, just when an operator decides on a recovery by them.

use std::time::Duration;

use futures::{FutureExt, future::join_all};

use super::{
    ctx::Ctx,
    error::ClusterError,
    model::MemberState,
    rpc::{RpcRequest, RpcResponse},
};
use crate::base::{PeerId, Role, tasks::alongside};

/// Awaits `status`; if no leader vouches for it, replaces the states by what this master can reach.
pub(super) async fn checked(
    ctx: &Ctx,
    limit: Duration,
    status: impl Future<Output = Result<RpcResponse, ClusterError>>,
) -> Result<RpcResponse, ClusterError> {
    // It begins while a silent leader is still waited for, or both waits would outlast the caller's patience.
    let early = tokio::time::sleep(limit / 4).then(|()| answering_masters(ctx, limit)).boxed().shared();
    let mut status = match alongside(status, Some(early.clone().map(drop))).await? {
        RpcResponse::Status(status) if status.leader.is_none() => status,
        response => return Ok(response),
    };
    let masters = tokio::select! {
        biased;
        masters = early => masters,
        masters = answering_masters(ctx, limit) => masters,
    };
    for member in &mut status.members {
        let reached = match member.role {
            Role::Master => member.peer == ctx.peer || masters.contains(&member.peer),
            // Workers are too many to call, and each keeps a connection to every master.
            _ => ctx.net.peers().is_connected(&member.peer),
        };
        match (reached, member.state.as_str()) {
            (true, "lost" | "suspect") if member.role == Role::Master => member.state = MemberState::Alive.to_string(),
            (false, "alive" | "draining") => member.state = "suspect".into(),
            _ => {}
        }
    }
    Ok(RpcResponse::Status(status))
}

async fn answering_masters(ctx: &Ctx, limit: Duration) -> Vec<PeerId> {
    let call = |peer| async move {
        matches!(ctx.call_member(peer, RpcRequest::Level, limit).await, Ok(RpcResponse::Level(_))).then_some(peer)
    };
    join_all(ctx.candidates(None).into_iter().map(call)).await.into_iter().flatten().collect()
}
