//! The cluster's status. Only a leader updates the members' states in the log. Without one, this
//! master probes the members itself, because the operator needs current states to decide on a
//! recovery.

use std::time::Duration;

use futures::{FutureExt, future::join_all};

use ipfs_kit_base::{PeerId, Role, tasks::alongside};
use ipfs_kit_cluster::{
    link::{
        Link, Response, RpcRequest, RpcResponse, ask, rpc::StatusResponse, server::status_limit,
    },
    model::{
        MemberState, storage,
        view::{MemberStatus, ShownState},
    },
};

use super::Monitor;

/// Answers a status request. Without a leader, member states reflect what this master can reach.
pub(crate) async fn status(monitor: &Monitor) -> Response {
    let link = &monitor.link;
    let timeout = status_limit(&monitor.link);

    // The probe starts during the wait for a silent leader. In sequence, the two waits would exceed
    // the caller's timeout.
    let early_probe = tokio::time::sleep(timeout / 4)
        .then(|()| answering_masters(link, timeout))
        .boxed()
        .shared();
    let mut status = match alongside(
        status_from_log(monitor),
        Some(early_probe.clone().map(drop)),
    )
    .await?
    {
        RpcResponse::Status(status) if status.leader.is_none() => status,
        response => return Ok(response),
    };

    let masters = tokio::select! {
        biased;
        masters = early_probe => masters,
        masters = answering_masters(link, timeout) => masters,
    };

    for member in &mut status.members {
        let reached = match member.role {
            Role::Master => member.peer == link.peer || masters.contains(&member.peer),
            // Workers are too many to call, and each keeps a connection to every master.
            _ => link.net.peers().is_connected(&member.peer),
        };
        let is_master = member.role == Role::Master;
        match member.shown_state() {
            Some(state) if reached && is_master && state.is_unresponsive() => {
                member.state = MemberState::Alive.to_string();
            }
            Some(ShownState::Logged(MemberState::Alive | MemberState::Draining)) if !reached => {
                member.state = ShownState::Suspect.to_string();
            }
            _ => {}
        }
    }
    Ok(RpcResponse::Status(status))
}

/// The other masters that answer a call within `timeout`.
async fn answering_masters(link: &Link, timeout: Duration) -> Vec<PeerId> {
    let call = |peer| async move {
        let answer = link.ask_member(peer, ask::Level, timeout).await;
        answer.is_ok().then_some(peer)
    };
    join_all(link.candidates(None).into_iter().map(call))
        .await
        .into_iter()
        .flatten()
        .collect()
}

/// The leader's status if it answers, else the status by this master's applied state.
async fn status_from_log(monitor: &Monitor) -> Response {
    let link = &monitor.link;
    let timeout = status_limit(&monitor.link);
    let raft = monitor.raft.watch().borrow().clone();

    if !raft.is_leader
        && let Some(leader) = &raft.leader_info
    {
        // Only the leader knows which members are suspect; without its response, use the applied
        // state.
        if leader.peer != link.peer
            && let Ok(answer @ RpcResponse::Status(_)) =
                link.call(leader.peer, RpcRequest::Status, timeout).await
        {
            return Ok(answer);
        }
    }

    // The read barrier proves that this master still leads.
    let timeout = link.timeout_for_masters(timeout);
    let barrier = async {
        raft.is_leader
            && tokio::time::timeout(timeout, monitor.raft.read_barrier())
                .await
                .is_ok_and(|r| r.is_ok())
    };
    // A status with three voters implies that one may fail. That is true only once the membership
    // change has completed, so wait for it.
    let (leads, _) = tokio::join!(
        barrier,
        tokio::time::timeout(timeout, monitor.raft.settled())
    );

    let masters = link.masters();
    let members = monitor
        .raft
        .state()
        .members()
        .map_err(storage)?
        .into_iter()
        .map(|member| {
            let state =
                ShownState::new(member.state, monitor.members.is_silent(member.node)).to_string();
            let addresses = match masters.iter().find(|info| info.peer == member.peer) {
                Some(info) => info.addrs.clone(),
                None => link.net.peers().addresses_of(&member.peer),
            };
            let voter = raft.voters.iter().any(|(node, _)| *node == member.node);
            MemberStatus {
                peer: member.peer,
                node: member.node,
                role: member.role,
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
