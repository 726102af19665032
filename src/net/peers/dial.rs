//! Staggered dialling (as in Happy Eyeballs) by commands to the swarm task: one transport after
//! another and then relays, each when those before fail or are slow.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use libp2p::core::Endpoint;
use tokio::sync::{broadcast, mpsc, oneshot};

use super::{
    super::{address, error::NetError, service::Command},
    PeerEvent,
    address_book::AddressBook,
    state::SwarmState,
};
use crate::base::{Multiaddr, PeerId};

/// How long a stage of addresses is dialled before the next one starts too.
pub(super) const HEAD_START: Duration = Duration::from_millis(500);
/// How long to wait for the identify message of a new connection.
const IDENTIFY_WAIT: Duration = Duration::from_secs(1);
/// The most addresses dialled of one peer.
const MAX_ADDRESSES: usize = 16;

/// A dial request to the swarm task.
#[derive(Debug)]
pub(in super::super) struct DialRequest {
    /// The expected peer; `None` when the operator gave an address without a peer id.
    pub(in super::super) peer: Option<PeerId>,
    /// The addresses; when empty, those of the DHT's routing table are used.
    pub(in super::super) addrs: Vec<Multiaddr>,
    /// Dial even if connected.
    pub(in super::super) another: bool,
    /// This node's part in the handshake.
    pub(in super::super) role: Endpoint,
    /// The peer that answered.
    pub(in super::super) reply: oneshot::Sender<Result<PeerId, NetError>>,
}

/// Sends dial requests to the swarm task. Cheap to clone.
#[derive(Clone)]
pub(in super::super) struct Dialer {
    pub(in super::super) commands: mpsc::Sender<Command>,
    pub(in super::super) book: Arc<AddressBook>,
    pub(in super::super) state: Arc<SwarmState>,
    pub(in super::super) limit: Duration,
    pub(in super::super) has_swarm_key: bool,
}

/// The addresses that are dialled together, in order. Between near machines TCP is faster than
/// QUIC; to a distant one QUIC saves two round trips. WebSocket adds a handshake to TCP, and often
/// a name and a second encryption.
fn stages(addrs: Vec<Multiaddr>, another: bool) -> Vec<Vec<Multiaddr>> {
    let relayed = addrs
        .iter()
        .filter(|address| address::is_relayed(address) && !another)
        .cloned()
        .collect();
    let direct = addrs
        .into_iter()
        .filter(|address| !address::is_relayed(address))
        .take(MAX_ADDRESSES);
    let is_near = address::is_local_or_named;
    let (websocket, plain): (Vec<_>, Vec<_>) = direct.partition(address::is_websocket);
    let (first, second) = plain
        .into_iter()
        .partition(|address| address::is_tcp(address) == is_near(address));
    [first, second, websocket, relayed]
        .into_iter()
        .filter(|addrs| !addrs.is_empty())
        .collect()
}

impl Dialer {
    /// Dials the addresses of a peer in the address book; `another` opens a second connection.
    pub(in super::super) async fn dial_known(
        &self,
        peer: PeerId,
        another: bool,
    ) -> Result<(), NetError> {
        let mut events = self.state.subscribe();
        let mut addrs = self.book.addresses_of(&peer);
        if addrs.is_empty() && self.state.is_connected(&peer) && !self.state.is_identified(&peer) {
            let identified = async {
                loop {
                    match events.recv().await {
                        Ok(PeerEvent::Identified(who)) if who == peer => return,
                        Ok(_) | Err(broadcast::error::RecvError::Lagged(_)) => {}
                        Err(broadcast::error::RecvError::Closed) => return,
                    }
                }
            };
            let _ = tokio::time::timeout(IDENTIFY_WAIT, identified).await;
            addrs = self.book.addresses_of(&peer);
        }
        if addrs.is_empty() && another {
            return Err(NetError::NoAddress { peer });
        }
        self.dial(Some(peer), addrs, another).await.map(drop)
    }

    /// Dials addresses that another peer has named. The address book may have no room for them
    /// beside stale ones.
    pub(in super::super) async fn dial_named(
        &self,
        peer: PeerId,
        mut addrs: Vec<Multiaddr>,
    ) -> Result<(), NetError> {
        addrs.retain(|address| address::is_supported(address) && self.book.may_dial(address));
        self.dial(Some(peer), addrs, false).await.map(drop)
    }

    /// Connects at one of the addresses; skips those at which another peer answers.
    pub(in super::super) async fn dial(
        &self,
        peer: Option<PeerId>,
        addrs: Vec<Multiaddr>,
        another: bool,
    ) -> Result<PeerId, NetError> {
        let mut stages = stages(addrs, another);
        if stages.is_empty() {
            stages.push(Vec::new());
        }
        let attempt = async {
            let mut stages = stages.into_iter();
            let mut running = FuturesUnordered::new();
            let mut first = None;
            loop {
                running.extend(
                    stages
                        .next()
                        .map(|addrs| self.try_each(peer, addrs, another)),
                );
                let head_start = if stages.len() == 0 {
                    Duration::MAX
                } else {
                    HEAD_START
                };
                match tokio::time::timeout(head_start, running.next()).await {
                    Ok(Some(Ok(peer))) => return Ok(peer),
                    Ok(Some(Err(error))) => drop(first.get_or_insert(error)),
                    Ok(None) => return Err(first.unwrap_or(NetError::Stopped)),
                    Err(_) => {}
                }
            }
        };
        // A peer with another key cannot say so.
        let what = if self.has_swarm_key {
            "dialling a peer, which needs this node's swarm key,"
        } else {
            "dialling a peer"
        };
        match tokio::time::timeout(self.limit, attempt).await {
            Ok(Err(NetError::Unreachable { target, reason })) if self.has_swarm_key => {
                let reason = format!(
                    "{reason}; this node reaches only peers with its swarm key, and only by …/tcp/PORT"
                );
                Err(NetError::Unreachable { target, reason })
            }
            Ok(done) => done,
            Err(_) => Err(NetError::Timeout {
                what,
                limit: self.limit,
            }),
        }
    }

    /// Has the swarm dial all addresses at once.
    pub(super) async fn request(
        &self,
        peer: Option<PeerId>,
        addrs: Vec<Multiaddr>,
        another: bool,
        role: Endpoint,
    ) -> Result<PeerId, NetError> {
        let (reply, answer) = oneshot::channel();
        let request = DialRequest {
            peer,
            addrs,
            another,
            role,
            reply,
        };
        self.commands
            .send(Command::Dial(request))
            .await
            .map_err(|_| NetError::Stopped)?;
        answer.await.map_err(|_| NetError::Stopped)?
    }

    async fn try_each(
        &self,
        peer: Option<PeerId>,
        mut addrs: Vec<Multiaddr>,
        another: bool,
    ) -> Result<PeerId, NetError> {
        loop {
            match self
                .request(peer, addrs.clone(), another, Endpoint::Dialer)
                .await
            {
                // libp2p aborts a whole dial when one address answers with another peer id.
                Err(NetError::WrongPeer {
                    expected,
                    obtained,
                    address,
                }) => {
                    let (wrong, _) = address::split(&address);
                    let before = addrs.len();
                    addrs.retain(|address| address::split(address).0 != wrong);
                    if addrs.is_empty() || addrs.len() == before {
                        return Err(NetError::WrongPeer {
                            expected,
                            obtained,
                            address: wrong,
                        });
                    }
                }
                done => return done,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn near_peers_are_dialled_by_tcp_first_and_distant_ones_by_quic() {
        let at = |host| {
            ["tcp/1", "udp/1/quic-v1"]
                .map(|port| format!("/ip4/{host}/{port}").parse::<Multiaddr>().unwrap())
        };
        let [near_tcp, near_quic] = at("10.0.0.1");
        let [far_tcp, far_quic] = at("198.51.100.1");
        let all = vec![
            far_tcp.clone(),
            far_quic.clone(),
            near_tcp.clone(),
            near_quic.clone(),
        ];
        assert_eq!(
            stages(all, false),
            [[far_quic, near_tcp], [far_tcp, near_quic]]
        );
    }

    #[test]
    fn websocket_is_dialled_after_plain_tcp() {
        let [named, tcp] = ["/dns4/peer.test/tcp/1/tls/ws", "/ip4/198.51.100.1/tcp/1"]
            .map(|at| at.parse::<Multiaddr>().unwrap());
        assert_eq!(
            stages(vec![named.clone(), tcp.clone()], false),
            [[tcp], [named]]
        );
    }
}
