//! The cluster's status. Only a leader changes the members' states in the log, so without one this
//! master asks them: that is when an operator decides on a recovery.

use std::time::Duration;

use futures::{FutureExt, future::join_all};

use super::Monitor;
use crate::base::{PeerId, Role, tasks::alongside};
use crate::cluster::link::{
    Link, Response, RpcRequest, RpcResponse, rpc::StatusResponse, server::status_limit,
};
use crate::cluster::model::{MemberState, storage, view::MemberStatus};

/// The status; if no leader vouches for it, with the states by what this master can reach.
pub async fn status(monitor: &Monitor) -> Response {
    let link = &monitor.link;
    let limit = status_limit(&monitor.link);
    // It begins while a silent leader is still waited for, or both waits would outlast the caller's
    // patience.
    let early = tokio::time::sleep(limit / 4)
        .then(|()| answering_masters(link, limit))
        .boxed()
        .shared();
    let mut status = match alongside(logged(monitor), Some(early.clone().map(drop))).await? {
        RpcResponse::Status(status) if status.leader.is_none() => status,
        response => return Ok(response),
    };
    let masters = tokio::select! {
        biased;
        masters = early => masters,
        masters = answering_masters(link, limit) => masters,
    };
    for member in &mut status.members {
        let reached = match member.role {
            Role::Master => member.peer == link.peer || masters.contains(&member.peer),
            // Workers are too many to call, and each keeps a connection to every master.
            _ => link.net.peers().is_connected(&member.peer),
        };
        match (reached, member.state.as_str()) {
            (true, "lost" | "suspect") if member.role == Role::Master => {
                member.state = MemberState::Alive.to_string()
            }
            (false, "alive" | "draining") => member.state = "suspect".into(),
            _ => {}
        }
    }
    Ok(RpcResponse::Status(status))
}

async fn answering_masters(link: &Link, limit: Duration) -> Vec<PeerId> {
    let call = |peer| async move {
        matches!(
            link.call_member(peer, RpcRequest::Level, limit).await,
            Ok(RpcResponse::Level(_))
        )
        .then_some(peer)
    };
    join_all(link.candidates(None).into_iter().map(call))
        .await
        .into_iter()
        .flatten()
        .collect()
}

async fn logged(monitor: &Monitor) -> Response {
    let link = &monitor.link;
    let limit = status_limit(&monitor.link);
    let raft = monitor.raft.watch().borrow().clone();
    if let (false, Some(leader)) = (raft.is_leader, raft.leader_info.as_ref()) {
        // Only the leader knows which members are suspect; without its response, use the applied
        // state.
        if leader.peer != link.peer
            && let Ok(answer @ RpcResponse::Status(_)) =
                link.call(leader.peer, RpcRequest::Status, limit).await
        {
            return Ok(answer);
        }
    }
    // The read barrier proves that this master still leads.
    let barrier = async {
        raft.is_leader
            && tokio::time::timeout(limit, monitor.raft.read_barrier())
                .await
                .is_ok_and(|r| r.is_ok())
    };
    // Three voters promise that one may fail, which holds only after the change that adds them has
    // ended.
    let (leads, _) = tokio::join!(barrier, tokio::time::timeout(limit, monitor.raft.settled()));
    let known = link.masters();
    let members = monitor
        .raft
        .state()
        .members()
        .map_err(storage)?
        .into_iter()
        .map(|m| {
            let state = shown_state(m.state, monitor.members.is_silent(m.node));
            let addresses = match known.iter().find(|info| info.peer == m.peer) {
                Some(info) => info.addrs.clone(),
                None => link.net.peers().addresses_of(&m.peer),
            };
            let voter = raft.voters.iter().any(|(node, _)| *node == m.node);
            MemberStatus {
                peer: m.peer,
                node: m.node,
                role: m.role,
                state,
                voter,
                addresses,
            }
        });
    Ok(RpcResponse::Status(StatusResponse {
        leader: leads.then_some(link.peer),
        term: raft.term,
        // A new leader has applied more by the end of its barrier.
        committed: raft.committed.max(monitor.raft.applied()),
        applied: raft.applied,
        members: members.collect(),
    }))
}

pub(super) fn shown_state(state: MemberState, is_silent: bool) -> String {
    if state == MemberState::Alive && is_silent {
        "suspect".into()
    } else {
        state.to_string()
    }
}
