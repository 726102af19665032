//! Rivals: masters that have this cluster's key but another log, as after the restore of a cluster
//! that still runs.
//!
//! A restored master does not start while the masters of its backup have a leader. If it could not
//! reach them, both sides [`watch`] for each other: the leaders open an alert, and the other
//! members remember the rival, so that they do not follow it when their own masters are away.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;

use ipfs_kit_base::{Kind, PeerId, Role};
use ipfs_kit_net::Net;

use super::{meeting, rekey};
use crate::link::{
    Link, RpcRequest, RpcResponse,
    rpc::{self, Call},
};
use crate::local::{
    Dependencies,
    member_file::{self, MemberFile},
};
use crate::{
    link::ask,
    model::{Certificate, ClusterError, refused},
};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The timeout of a question, with the dial that it needs.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// Fails if a master of the backup that this master was restored from serves a cluster. Asks only
/// until this master has started once. A refusal lasts, or a service manager's retries would succeed
/// during the next restart of that cluster.
pub async fn refuse_living_predecessors(
    parts: &Dependencies,
    file: &mut MemberFile,
) -> Result<(), ClusterError> {
    if file.predecessors.is_empty() {
        return Ok(());
    }

    if file.refused_for.is_none() {
        let questions = file.predecessors.iter().map(async |master| {
            let peers = parts.net.peers();
            peers.add_address(master.peer, master.addrs.clone());
            leader_at(&parts.net, &file.certificate, master.peer).await
        });
        file.refused_for = join_all(questions).await.into_iter().flatten().next();
        if file.refused_for.is_none() {
            file.predecessors.clear();
        }
        member_file::save(parts.repo.dir(), file)?;
    }

    let Some(leader) = file.refused_for else {
        return Ok(());
    };
    let message = format!(
        "this repo was restored from a cluster that was still running, with the master {leader}. \
         To replace that cluster, stop its masters, and repeat `ipfs-kit cluster restore` here; to \
         rehearse, repeat it with `--rehearse`"
    );
    Err(refused(Kind::Conflict, message))
}

/// The leader that a master follows. One that denies the caller's membership counts as a leader.
async fn leader_at(net: &Net, caller: &Certificate, master: PeerId) -> Option<PeerId> {
    let call = Call {
        certificate: Some(caller.clone()),
        ask: RpcRequest::Status,
    };
    match rpc::call(net, master, &call, CALL_TIMEOUT).await {
        Ok(RpcResponse::Status(status)) => status.leader,
        Err(refusal) if refusal.is_removal_of(caller.peer, caller.node) => Some(master),
        _ => None,
    }
}

/// Looks for rivals among the connected peers, until the membership ends.
pub async fn watch(link: Arc<Link>) {
    // The connected masters of other clusters, which are asked only once.
    let mut foreign = BTreeSet::new();

    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;

        // Only masters speak this protocol.
        let mut unknown = link.net.peers().speaking(rekey::PROTOCOL);
        let own_masters = link.master_peers();
        foreign.retain(|peer| unknown.contains(peer));
        unknown.retain(|peer| !own_masters.contains(peer) && !foreign.contains(peer));
        unknown.sort_unstable();

        let mut rivals = Vec::new();
        for peer in unknown {
            match meeting::challenge(&link, peer).await {
                Ok(RpcResponse::Challenge { certificate, .. }) => {
                    if meeting::verify_master(&link, peer, &certificate).is_err() {
                        foreign.insert(peer);
                    } else if contradicts_leader(&link, peer).await {
                        rivals.push(peer);
                    }
                }
                Ok(_) => drop(foreign.insert(peer)),
                Err(error) => debug!(%peer, %error, "failed to ask an unknown master"),
            }
        }
        link.set_rivals(rivals);
    }
}

/// Whether this member's cluster has a leader, and a master that it does not list has another.
async fn contradicts_leader(link: &Link, master: PeerId) -> bool {
    let Some(other_leader) = leader_at(&link.net, &link.certificate(), master).await else {
        return false;
    };
    let Ok(own) = link.ask_master(ask::Status, CALL_TIMEOUT).await else {
        return false;
    };

    let mut own_masters = own.members.iter().filter(|it| it.role == Role::Master);
    own.leader.is_some() && !own_masters.any(|it| [master, other_leader].contains(&it.peer))
}
