//! Connects two members of which neither can simply dial the other: both are connected to the
//! masters.
//!
//! A master tells each the other's addresses, and both dial. That suffices if one has a public
//! address, and between most NATs. Otherwise the master passes the connection on, see [`relay`].

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, future::join_all};
use tokio_stream::wrappers::ReceiverStream;

use super::{admission, relay};
use crate::base::{Kind, Multiaddr, PeerId, Role, random};
use crate::cluster::link::{Link, Response, RpcRequest, RpcResponse, rpc::MAX_ADDRS, unexpected};
use crate::cluster::local::peer_limits::PeerLimits;
use crate::cluster::model::{Certificate, ClusterError, MemberState};

/// Concurrent introductions that this member has asked for.
const MAX_ASKED: usize = 32;
/// Those that others have asked for: one other member, and all.
pub(crate) const MAX_MET: (usize, usize) = (2, 128);
/// Time limit of a master's call to a member; the call to the master has twice as long.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);
/// How long both dial before they use the relay. QUIC repeats a packet that a router has dropped
/// after a second.
const DIRECT: Duration = Duration::from_millis(2_500);
/// The workers that one round of [`widen`] connects to.
const WIDEN_BY: usize = 16;
/// The pause after a round: at least, and for each member, since all of them may read the list of
/// all.
const WIDEN_PAUSE: (Duration, Duration) = (Duration::from_secs(10), Duration::from_millis(200));

/// Asks the masters for an introduction to every provider that this member cannot dial.
pub async fn run(link: Arc<Link>) {
    let unreached = ReceiverStream::new(link.net.peers().unreached());
    let link = &link;
    unreached
        .for_each_concurrent(MAX_ASKED, |unreached| async move {
            ask(link, unreached.peer).await;
            drop(unreached);
        })
        .await;
}

/// Connects to further workers while content is not found. Only roots are announced, so a file in a
/// folder has no provider record; in one network its holder is found because all workers are
/// connected.
pub async fn widen(link: Arc<Link>) {
    let peers = link.net.peers();
    loop {
        peers.more_wanted().await;
        let Ok(RpcResponse::Status(status)) = link
            .call_any_master(RpcRequest::Status, 2 * CALL_TIMEOUT)
            .await
        else {
            tokio::time::sleep(CALL_TIMEOUT).await;
            continue;
        };
        let pause = WIDEN_PAUSE
            .0
            .max(WIDEN_PAUSE.1 * status.members.len() as u32);
        let mut workers = status.members;
        workers.retain(|member| {
            member.role == Role::Worker && member.state != MemberState::Lost.to_string()
        });
        workers.retain(|worker| worker.peer != link.peer && !peers.is_connected(&worker.peer));
        workers.sort_by_cached_key(|_| random::u64());
        join_all(
            workers
                .into_iter()
                .take(WIDEN_BY)
                .map(|worker| peers.reach(worker.peer, worker.addresses)),
        )
        .await;
        tokio::time::sleep(pause).await;
    }
}

async fn ask(link: &Link, peer: PeerId) {
    let mut masters: Vec<PeerId> = link.masters().iter().map(|master| master.peer).collect();
    // A relay ends idle connections, which sessions and Raft need.
    if masters.contains(&peer) {
        return;
    }
    masters.retain(|master| link.net.peers().is_connected(master));
    // Spreads relayed traffic over the masters.
    let first = usize::from(peer.to_bytes().last().copied().unwrap_or(0)) % masters.len().max(1);
    masters.rotate_left(first);
    for master in masters {
        let introduced = async {
            let request = RpcRequest::Introduce {
                peer,
                addrs: link.own_addrs(),
            };
            match link.call(master, request, 2 * CALL_TIMEOUT).await? {
                RpcResponse::Introduced { addrs, .. } => {
                    connect(link, master, peer, addrs, true).await
                }
                _ => Err(unexpected(master)),
            }
        };
        match introduced.await {
            Ok(()) => return,
            Err(error) => tracing::debug!(%peer, %master, %error, "an introduction has failed"),
        }
    }
}

/// Connects to the other member after an introduction; `asked` is true for the one that has asked
/// for it.
async fn connect(
    link: &Link,
    master: PeerId,
    peer: PeerId,
    addrs: Vec<Multiaddr>,
    asked: bool,
) -> Result<(), ClusterError> {
    let peers = link.net.peers();
    let relayed = async {
        // The other member's dial may succeed after this one has failed.
        let dial = tokio::time::timeout(DIRECT, peers.dial_introduced(peer, addrs));
        let (dialled, ()) = tokio::join!(dial, tokio::time::sleep(DIRECT));
        tracing::debug!(%peer, %master, ?dialled, "no direct connection to a member; using the master's relay");
        relay::connect(link, master, peer, asked).await
    };
    tokio::select! {
        biased;
        () = peers.until_connected(peer) => Ok(()),
        connected = relayed => connected,
    }
}

/// On a master: introduces the caller and `peer` to each other.
pub(crate) async fn introduce(
    link: &Arc<Link>,
    from: &Certificate,
    peer: PeerId,
    mut addrs: Vec<Multiaddr>,
) -> Response {
    let peers = link.net.peers();
    let met = async {
        addrs.truncate(MAX_ADDRS);
        let request = RpcRequest::Meet {
            peer: from.peer,
            addrs: peers.addresses_for(&peer, &from.peer, &addrs)?,
        };
        let response = link.call_member(peer, request, CALL_TIMEOUT).await.ok()?;
        let RpcResponse::Introduced {
            certificate,
            mut addrs,
        } = response
        else {
            return None;
        };
        // The caller dials these addresses in any profile, so an unauthenticated peer must not
        // choose them.
        certificate
            .verify_shown_by(peer, &link.cluster, link.clock.now_ms())
            .ok()?;
        admission::refuse_removed(link, &certificate).await.ok()?;
        addrs.truncate(MAX_ADDRS);
        Some(RpcResponse::Introduced {
            certificate,
            addrs: peers.addresses_for(&from.peer, &peer, &addrs)?,
        })
    };
    // The peer's own error is not passed on: the caller would believe a master that says that it
    // was removed.
    let message = format!("{peer} does not answer here as a member");
    met.await.ok_or(ClusterError::Refused {
        kind: Kind::NotFound,
        message,
    })
}

/// On the member that a master has called: starts to connect to `peer`.
pub(crate) fn meet(
    link: &Arc<Link>,
    meetings: &Arc<PeerLimits>,
    from: &Certificate,
    peer: PeerId,
    addrs: Vec<Multiaddr>,
) -> Response {
    from.require(Role::Master)?;
    let permit = meetings
        .try_acquire(peer, false)
        .ok_or(ClusterError::Busy {
            what: "introductions",
        })?;
    let own = link.clone();
    let master = from.peer;
    link.tasks.spawn("introduction", async move {
        if let Err(error) = connect(&own, master, peer, addrs, false).await {
            tracing::debug!(%peer, %master, %error, "an introduced member was not reached");
        }
        drop(permit);
    });
    Ok(RpcResponse::Introduced {
        certificate: Box::new(link.certificate()),
        addrs: link.own_addrs(),
    })
}
