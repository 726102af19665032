//! Finds the masters through addresses that the operator or the DHT has named. Any peer may listen
//! there, so it is believed only after it has shown a master's certificate.

use std::{collections::HashMap, time::Duration};

use futures::{StreamExt, future::join_all, stream::FuturesUnordered};

use crate::base::{Multiaddr, PeerId, Role};
use crate::cluster::link::{
    Link, Response, RpcRequest, RpcResponse, connections,
    rpc::{self, Call, JoinRequest, MAX_ADDRS},
    unexpected,
};
use crate::cluster::model::{Certificate, ClusterError, ClusterId, MasterInfo};
use crate::net::resolve_host;

/// Time limit of a dial or a call.
const LIMIT: Duration = Duration::from_secs(5);
/// The most masters that are asked because one member has named them.
const MAX_NAMED: usize = 16;

/// What a master knows of its cluster.
struct Found {
    epoch: u16,
    leader: Option<PeerId>,
    masters: Vec<MasterInfo>,
}

/// The peers at addresses: a dial without a peer ID would open another connection each time.
pub(crate) type Dialled = HashMap<Multiaddr, PeerId>;

/// The address of a connected peer.
pub(crate) fn address_of(peer: PeerId) -> Multiaddr {
    libp2p::multiaddr::Protocol::P2p(peer).into()
}

pub(crate) async fn look_for_leader(link: &Link, addrs: &[Multiaddr], dialled: &mut Dialled) {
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
    let led = answers
        .into_iter()
        .flatten()
        .filter(|found| found.leader.is_some());
    if let Some(found) = led.max_by_key(|found| found.epoch) {
        link.update_masters(found.masters);
        link.set_leader(found.leader);
    }
}

/// A master of another cluster among these peers. It proves nothing about this one, so it only
/// leads to warnings.
pub(crate) async fn foreign_master(link: &Link, dialled: &Dialled) -> Option<(PeerId, ClusterId)> {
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
pub(crate) async fn meet(link: &Link, addrs: Vec<Multiaddr>) -> Result<(), ClusterError> {
    if link.master.is_none() {
        let found = first_found(addrs.into_iter().map(|addr| ask_at(link, addr)).collect()).await?;
        link.update_masters(found.masters);
    }
    Ok(())
}

async fn first_found(
    mut calls: FuturesUnordered<impl Future<Output = Result<Found, ClusterError>>>,
) -> Result<Found, ClusterError> {
    let mut failure = ClusterError::JoinFailed {
        reason: "no address is given".into(),
    };
    while let Some(answer) = calls.next().await {
        match answer {
            Ok(found) => return Ok(found),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

async fn dial(link: &Link, addr: Multiaddr) -> Result<PeerId, ClusterError> {
    let late = ClusterError::Timeout {
        what: format!("a connection to {addr}"),
        limit: LIMIT,
    };
    Ok(tokio::time::timeout(LIMIT, link.net.peers().connect(addr))
        .await
        .map_err(|_| late)??)
}

/// Asks the master at `addr`, or those that the member there names.
async fn ask_at(link: &Link, addr: Multiaddr) -> Result<Found, ClusterError> {
    let peer = dial(link, addr).await?;
    match challenge(link, peer).await? {
        RpcResponse::Challenge { certificate, .. } => greet(link, peer, &certificate).await,
        RpcResponse::Elsewhere { masters, .. } => {
            first_found(
                masters
                    .into_iter()
                    .take(MAX_NAMED)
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
) -> Result<Found, ClusterError> {
    addrs.truncate(MAX_ADDRS);
    link.net.peers().add_address(peer, addrs);
    match challenge(link, peer).await? {
        RpcResponse::Challenge { certificate, .. } => greet(link, peer, &certificate).await,
        _ => Err(unexpected(peer)),
    }
}

/// The first step of a join: the only call that masters of every version answer with their
/// certificate.
async fn challenge(link: &Link, peer: PeerId) -> Response {
    let peer_key = link.repo.keypair().public().encode_protobuf();
    let request = JoinRequest {
        role: link.role,
        storage_id: link.repo.storage_id(),
        peer_key,
        addrs: Vec::new(),
    };
    rpc::call(
        &link.net,
        peer,
        &Call {
            certificate: None,
            ask: RpcRequest::Join(request),
        },
        LIMIT,
    )
    .await
}

async fn greet(
    link: &Link,
    peer: PeerId,
    certificate: &Certificate,
) -> Result<Found, ClusterError> {
    certificate.verify_shown_by(peer, &link.cluster, link.clock.now_ms())?;
    certificate.require(Role::Master)?;

    let response = link
        .call_member(peer, connections::hello(link), LIMIT)
        .await;
    if let Err(refusal) = &response
        && refusal.is_removal_of(link.peer, link.node)
    {
        // The masters that this node knows may all be gone, and it has yet to ask whether it may
        // return.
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
        | RpcResponse::Elsewhere { leader, masters } => Ok(Found {
            epoch: certificate.epoch,
            leader,
            masters,
        }),
        _ => Err(unexpected(peer)),
    }
}
