//! Connects two members that cannot dial each other directly, with the help of a master.
//!
//! A master tells each the other's addresses, and both dial. That suffices if one has a public
//! address, and between most NATs. Otherwise the master relays the connection, see [`relay`], and
//! the two are introduced again from time to time.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, future::join_all};
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::{
    Kind, Multiaddr, OrderBy, PeerId, Role, random,
    retry::{self, Retry},
};

use super::{admission, relay};
use crate::link::{Link, Response, RpcRequest, RpcResponse, rpc::MAX_ADDRS, unexpected};
use crate::local::peer_limits::PeerLimits;
use crate::{
    link::ask,
    model::{Certificate, ClusterError, MemberState, view::ShownState},
};

/// The limit of concurrent introductions that this member requests.
const MAX_OUTBOUND: usize = 32;
/// The limit of concurrent introductions that one other member requests.
const MAX_INBOUND_PER_PEER: usize = 2;
/// The limit of concurrent introductions that all other members request.
const MAX_INBOUND: usize = 128;
/// The timeout of a master's call to a member; the call to the master has twice as long.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);
/// How long both dial before they use the relay. QUIC repeats a packet that a router has dropped
/// after a second.
const DIRECT_DIAL_TIMEOUT: Duration = Duration::from_millis(2_500);
/// How often members that a master relays try again to connect directly.
const RELAYED_RETRY_INTERVAL: Duration = Duration::from_secs(15);
/// The workers that one round of [`widen`] connects to.
const WORKERS_PER_ROUND: usize = 16;
/// The pause after a round of [`widen`] grows by this for each member, since every member may be
/// reading the whole member list.
const WIDEN_COOLDOWN_PER_MEMBER: Duration = Duration::from_millis(200);
const MIN_WIDEN_COOLDOWN: Duration = Duration::from_secs(10);

/// Creates the concurrency limits for [`meet`].
pub fn inbound_limits() -> Arc<PeerLimits> {
    PeerLimits::new(MAX_INBOUND_PER_PEER, MAX_INBOUND)
}

/// Asks the masters for an introduction to every provider that this member cannot dial.
pub async fn run(link: Arc<Link>) {
    let unreached = ReceiverStream::new(link.net.peers().unreached());
    let link = &link;
    unreached
        .for_each_concurrent(MAX_OUTBOUND, |unreached| async move {
            request_introduction(link, unreached.peer).await;
            drop(unreached);
        })
        .await;
}

/// Repeats the introductions of relayed members, since a router may open later. A relay that
/// carries content would otherwise stay for ever.
pub async fn leave_relays(link: Arc<Link>) {
    loop {
        tokio::time::sleep(RELAYED_RETRY_INTERVAL).await;
        futures::stream::iter(link.net.peers().tunnelled())
            .for_each_concurrent(MAX_OUTBOUND, |peer| request_introduction(&link, peer))
            .await;
    }
}

/// Connects to further workers while content is not found. Only roots are announced, so a file in a
/// folder has no provider record; in one network its holder is found because all workers are
/// connected.
pub async fn widen(link: Arc<Link>) {
    let peers = link.net.peers();
    let mut retry = Retry::new(retry::BACKGROUND);

    loop {
        peers.more_wanted().await;
        let Ok(status) = link.ask_master(ask::Status, 2 * CALL_TIMEOUT).await else {
            retry.wait().await;
            continue;
        };
        retry.reset();

        let pause = MIN_WIDEN_COOLDOWN.max(WIDEN_COOLDOWN_PER_MEMBER * status.members.len() as u32);
        let mut workers = status.members;
        workers.retain(|member| {
            member.role == Role::Worker
                && member.shown_state() != Some(ShownState::Logged(MemberState::Lost))
        });
        workers.retain(|worker| worker.peer != link.peer && !peers.is_connected(&worker.peer));
        workers.order_by_key(|_| random::u64());

        join_all(
            workers
                .into_iter()
                .take(WORKERS_PER_ROUND)
                .map(|worker| peers.reach(worker.peer, worker.addresses)),
        )
        .await;
        tokio::time::sleep(pause).await;
    }
}

async fn request_introduction(link: &Link, peer: PeerId) {
    let mut masters: Vec<PeerId> = link.masters().iter().map(|master| master.peer).collect();
    // Masters are never reached by relay: it closes idle connections, and sessions and Raft need
    // theirs to stay open.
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
            Err(error) => debug!(%peer, %master, %error, "an introduction has failed"),
        }
    }
}

/// Connects to the other member after an introduction. The initiator is the member that requested
/// it.
async fn connect(
    link: &Link,
    master: PeerId,
    peer: PeerId,
    addrs: Vec<Multiaddr>,
    is_initiator: bool,
) -> Result<(), ClusterError> {
    let peers = link.net.peers();
    if peers.tunnelled().contains(&peer) {
        let dial = tokio::time::timeout(DIRECT_DIAL_TIMEOUT, peers.dial_introduced(peer, addrs));
        let dialled = dial.await;
        debug!(%peer, ?dialled, "dialled a relayed member directly");
        return Ok(());
    }

    let relayed = async {
        // The other member's dial may succeed after this one has failed.
        let dial = tokio::time::timeout(DIRECT_DIAL_TIMEOUT, peers.dial_introduced(peer, addrs));
        let (dialled, ()) = tokio::join!(dial, tokio::time::sleep(DIRECT_DIAL_TIMEOUT));
        debug!(
            %peer, %master, ?dialled,
            "no direct connection to a member; using the master's relay"
        );
        relay::connect(link, master, peer, is_initiator).await
    };

    tokio::select! {
        biased;
        () = peers.until_connected(peer) => Ok(()),
        connected = relayed => connected,
    }
}

/// On a master: introduces the caller and `peer` to each other.
pub async fn introduce(
    link: &Arc<Link>,
    from: &Certificate,
    peer: PeerId,
    mut addrs: Vec<Multiaddr>,
) -> Response {
    let peers = link.net.peers();
    let introducing = async {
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
    let message = format!("{peer} did not answer this master as a member");
    introducing.await.ok_or(ClusterError::Refused {
        kind: Kind::NotFound,
        message,
    })
}

/// On the member that a master has called: starts to connect to `peer`.
pub fn meet(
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
            what: "too many introductions",
        })?;

    let own = link.clone();
    let master = from.peer;
    link.tasks.spawn("introduction", async move {
        if let Err(error) = connect(&own, master, peer, addrs, false).await {
            debug!(%peer, %master, %error, "failed to reach an introduced member");
        }
        drop(permit);
    });

    Ok(RpcResponse::Introduced {
        certificate: Box::new(link.certificate()),
        addrs: link.own_addrs(),
    })
}
