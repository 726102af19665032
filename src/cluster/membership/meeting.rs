//! Finds the masters through addresses from the operator or the DHT. Any peer may listen there, so
//! it is trusted only after it has presented a master's certificate.

use std::{collections::HashMap, time::Duration};

use futures::{StreamExt, future::join_all, stream::FuturesUnordered};

use ipfs_kit_base::{Multiaddr, PeerId, Role};
use ipfs_kit_net::resolve_host;

use crate::link::{
    Link, Response, RpcRequest, RpcResponse, connections,
    rpc::{self, Call, JoinRequest, MAX_ADDRS},
    unexpected,
};
use crate::model::{Certificate, ClusterError, ClusterId, MasterInfo};

/// The timeout of a dial or a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The most masters that are contacted after one redirect.
const MAX_REDIRECTS: usize = 16;

/// A master's view of its cluster.
struct MasterView {
    epoch: u16,
    leader: Option<PeerId>,
    masters: Vec<MasterInfo>,
}

/// The peer at each dialled address. Without its peer ID, each dial would open another connection.
pub type Dialled = HashMap<Multiaddr, PeerId>;

/// The address `/p2p/PEER`, which reaches a peer that is connected or has known addresses.
pub fn address_of(peer: PeerId) -> Multiaddr {
    libp2p::multiaddr::Protocol::P2p(peer).into()
}

/// Dials the join addresses. A worker or leecher then adopts the masters and the leader found
/// there.
pub async fn look_for_leader(link: &Link, addrs: &[Multiaddr], dialled: &mut Dialled) {
    // One name may stand for all masters.
    let mut addrs: Vec<_> = join_all(addrs.iter().map(resolve_host))
        .await
        .into_iter()
        .flatten()
        .flatten()
        .collect();

    dialled.retain(|addr, peer| addrs.contains(addr) && link.net.peers().is_connected(peer));
    addrs.retain(|addr| !dialled.contains_key(addr));
    let peers = join_all(addrs.iter().map(|addr| dial(link, addr.clone()))).await;
    dialled.extend(
        addrs
            .into_iter()
            .zip(peers)
            .filter_map(|(addr, peer)| Some((addr, peer.ok()?))),
    );

    if link.master.is_some() {
        // The log names the other masters; a connection is all that one at a new address needs.
        return;
    }

    let answers = join_all(dialled.values().map(|peer| ask_at(link, address_of(*peer)))).await;
    // A lost master that has returned alone must not replace those of a later epoch.
    let with_leader = answers
        .into_iter()
        .flatten()
        .filter(|view| view.leader.is_some());
    if let Some(view) = with_leader.max_by_key(|view| view.epoch) {
        link.update_masters(view.masters);
        link.set_leader(view.leader);
    }
}

/// A master of another cluster among these peers. It proves nothing about this one, so it only
/// leads to warnings.
pub async fn foreign_master(link: &Link, dialled: &Dialled) -> Option<(PeerId, ClusterId)> {
    let masters = link.masters();
    let unknown: Vec<PeerId> = dialled
        .values()
        .copied()
        .filter(|peer| masters.iter().all(|m| m.peer != *peer))
        .collect();
    let responses = join_all(unknown.iter().map(|peer| challenge(link, *peer))).await;

    unknown
        .into_iter()
        .zip(responses)
        .find_map(|(peer, response)| match response {
            Ok(RpcResponse::Challenge { certificate, .. })
                if certificate.cluster() != link.cluster =>
            {
                Some((peer, certificate.cluster()))
            }
            _ => None,
        })
}

/// Learns the masters from the member at one of these addresses.
pub async fn meet(link: &Link, addrs: Vec<Multiaddr>) -> Result<(), ClusterError> {
    if link.master.is_none() {
        let view =
            first_success(addrs.into_iter().map(|addr| ask_at(link, addr)).collect()).await?;
        link.update_masters(view.masters);
    }
    Ok(())
}

async fn first_success(
    mut calls: FuturesUnordered<impl Future<Output = Result<MasterView, ClusterError>>>,
) -> Result<MasterView, ClusterError> {
    let mut failure = ClusterError::JoinFailed {
        reason: "no address was given".into(),
    };
    while let Some(answer) = calls.next().await {
        match answer {
            Ok(view) => return Ok(view),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

async fn dial(link: &Link, addr: Multiaddr) -> Result<PeerId, ClusterError> {
    let timed_out = ClusterError::Timeout {
        what: format!("a connection to {addr}"),
        limit: CALL_TIMEOUT,
    };
    Ok(
        tokio::time::timeout(CALL_TIMEOUT, link.net.peers().connect(addr))
            .await
            .map_err(|_| timed_out)??,
    )
}

/// Asks the master at `addr`, or those that the member there names.
async fn ask_at(link: &Link, addr: Multiaddr) -> Result<MasterView, ClusterError> {
    let peer = dial(link, addr).await?;
    match challenge(link, peer).await? {
        RpcResponse::Challenge { certificate, .. } => handshake(link, peer, &certificate).await,
        RpcResponse::Elsewhere { masters, .. } => {
            first_success(
                masters
                    .into_iter()
                    .take(MAX_REDIRECTS)
                    .map(|master| ask_named(link, master))
                    .collect(),
            )
            .await
        }
        _ => Err(unexpected(peer)),
    }
}

async fn ask_named(
    link: &Link,
    MasterInfo { peer, mut addrs }: MasterInfo,
) -> Result<MasterView, ClusterError> {
    addrs.truncate(MAX_ADDRS);
    link.net.peers().add_address(peer, addrs);
    match challenge(link, peer).await? {
        RpcResponse::Challenge { certificate, .. } => handshake(link, peer, &certificate).await,
        _ => Err(unexpected(peer)),
    }
}

/// The first step of a join: the only call that masters of every version answer with their
/// certificate.
pub(super) async fn challenge(link: &Link, peer: PeerId) -> Response {
    let peer_key = link.repo.keypair().public().encode_protobuf();
    let request = JoinRequest {
        role: link.role,
        storage_id: link.repo.storage_id(),
        peer_key,
        addrs: Vec::new(),
    };

    let call = Call {
        certificate: None,
        ask: RpcRequest::Join(request),
    };
    rpc::call(&link.net, peer, &call, CALL_TIMEOUT).await
}

/// Fails unless the certificate shows that `peer` is or was a master of this cluster.
pub(super) fn verify_master(
    link: &Link,
    peer: PeerId,
    certificate: &Certificate,
) -> Result<(), ClusterError> {
    certificate.verify_shown_by(peer, &link.cluster, link.clock.now_ms())?;
    certificate.require(Role::Master)?;
    Ok(())
}

/// Verifies a master's certificate, and asks the master for its view.
async fn handshake(
    link: &Link,
    peer: PeerId,
    certificate: &Certificate,
) -> Result<MasterView, ClusterError> {
    verify_master(link, peer, certificate)?;

    let response = link
        .call_member(peer, connections::hello(link), CALL_TIMEOUT)
        .await;
    if let Err(refusal) = &response
        && refusal.is_removal_of(link.peer, link.node)
    {
        // Remember this master: the node has yet to ask for readmission, and the masters that it
        // knows may all be gone.
        let mut masters = link.masters();
        masters.retain(|master| master.peer != peer);
        masters.insert(
            0,
            MasterInfo {
                peer,
                addrs: link.net.peers().addresses_of(&peer),
            },
        );
        link.update_masters(masters);
        link.note_removal(refusal);
    }

    match response? {
        RpcResponse::Hello {
            leader, masters, ..
        }
        | RpcResponse::Elsewhere { leader, masters } => Ok(MasterView {
            epoch: certificate.epoch,
            leader,
            masters,
        }),
        _ => Err(unexpected(peer)),
    }
}
