//! Staggered dialling (as in Happy Eyeballs) by commands to the swarm task: one transport after
//! another and then relays, each when those before fail or are slow.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use libp2p::core::Endpoint;
use tokio::sync::{broadcast, mpsc, oneshot};

use ipfs_kit_base::{Multiaddr, PeerId};

use super::{
    super::{address, error::NetError, service::Command},
    PeerEvent,
    address_book::AddressBook,
    state::SwarmState,
};

/// How long a stage of addresses is dialled before the next one starts too.
pub(super) const HEAD_START: Duration = Duration::from_millis(500);
/// How long to wait for the identify message of a new connection.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of direct addresses that are dialled for one peer.
const MAX_ADDRESSES: usize = 16;

/// A dial request to the swarm task.
#[derive(Debug)]
pub(in super::super) struct DialRequest {
    /// The expected peer; `None` when the operator gave an address without a peer id.
    pub(in super::super) peer: Option<PeerId>,
    /// The addresses; when empty, those of the DHT's routing table are used.
    pub(in super::super) addrs: Vec<Multiaddr>,
    /// Dial even if connected.
    pub(in super::super) force_new: bool,
    /// This node's part in the handshake.
    pub(in super::super) role: Endpoint,
    /// Receives the id of the peer that answered.
    pub(in super::super) reply: oneshot::Sender<Result<PeerId, NetError>>,
}

/// Sends dial requests to the swarm task. Cheap to clone.
#[derive(Clone)]
pub(in super::super) struct Dialer {
    pub(in super::super) commands: mpsc::Sender<Command>,
    pub(in super::super) book: Arc<AddressBook>,
    pub(in super::super) state: Arc<SwarmState>,
    /// The time limit of a whole dial, with all its stages.
    pub(in super::super) limit: Duration,
    pub(in super::super) has_swarm_key: bool,
}

/// Groups addresses into the stages in which they are dialled. Between nearby machines TCP is
/// faster than QUIC; to a distant one QUIC saves two round trips. WebSocket adds a handshake to
/// TCP, and often a DNS lookup and a second encryption.
fn stages(addrs: Vec<Multiaddr>, force_new: bool) -> Vec<Vec<Multiaddr>> {
    let relayed = addrs
        .iter()
        .filter(|address| address::is_relayed(address) && !force_new)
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
    /// Dials the addresses of a peer in the address book; `force_new` opens a further connection to
    /// a connected peer.
    pub(in super::super) async fn dial_known(
        &self,
        peer: PeerId,
        force_new: bool,
    ) -> Result<(), NetError> {
        let mut events = self.state.subscribe();
        let mut addrs = self.book.addresses_of(&peer);

        // A peer that has just dialled in is about to send its addresses.
        if addrs.is_empty() && self.state.is_connected(&peer) && !self.state.is_identified(&peer) {
            let identified = async {
                loop {
                    match events.recv().await {
                        Ok(PeerEvent::Identified(id)) if id == peer => return,
                        Ok(_) | Err(broadcast::error::RecvError::Lagged(_)) => {}
                        Err(broadcast::error::RecvError::Closed) => return,
                    }
                }
            };
            let _ = tokio::time::timeout(IDENTIFY_TIMEOUT, identified).await;
            addrs = self.book.addresses_of(&peer);
        }

        if addrs.is_empty() && force_new {
            return Err(NetError::NoAddress { peer });
        }
        self.dial(Some(peer), addrs, force_new).await.map(drop)
    }

    /// Dials addresses learned from another peer. They bypass the address book, which may be full
    /// of stale ones.
    pub(in super::super) async fn dial_named(
        &self,
        peer: PeerId,
        mut addrs: Vec<Multiaddr>,
    ) -> Result<(), NetError> {
        addrs.retain(|address| address::is_supported(address) && self.book.may_dial(address));
        self.dial(Some(peer), addrs, false).await.map(drop)
    }

    /// Connects at one of the addresses; skips those at which another peer answers.
    pub(in super::super) fn dial(
        &self,
        peer: Option<PeerId>,
        addrs: Vec<Multiaddr>,
        force_new: bool,
    ) -> BoxFuture<'_, Result<PeerId, NetError>> {
        Box::pin(async move {
            let mut stages = stages(addrs, force_new);
            if stages.is_empty() {
                stages.push(Vec::new());
            }

            let attempt = async {
                let mut stages = stages.into_iter();
                let mut running = FuturesUnordered::new();
                let mut first_error = None;
                loop {
                    if let Some(addrs) = stages.next() {
                        running.push(self.try_each(peer, addrs, force_new));
                    }

                    let head_start = if stages.len() == 0 {
                        Duration::MAX
                    } else {
                        HEAD_START
                    };
                    match tokio::time::timeout(head_start, running.next()).await {
                        Ok(Some(Ok(peer))) => return Ok(peer),
                        Ok(Some(Err(error))) => drop(first_error.get_or_insert(error)),
                        Ok(None) => return Err(first_error.unwrap_or(NetError::Stopped)),
                        Err(_) => {}
                    }
                }
            };

            // A peer with a different swarm key cannot report the mismatch, so the errors mention the
            // key.
            let what = if self.has_swarm_key {
                "dialling a peer, which needs this node's swarm key,"
            } else {
                "dialling a peer"
            };
            match tokio::time::timeout(self.limit, attempt).await {
                Ok(Err(NetError::Unreachable { target, reason })) if self.has_swarm_key => {
                    let reason = format!(
                        "{reason}; this node reaches only peers with its swarm key, and only by \
                         …/tcp/PORT"
                    );
                    Err(NetError::Unreachable { target, reason })
                }
                Ok(result) => result,
                Err(_) => Err(NetError::Timeout {
                    what,
                    limit: self.limit,
                }),
            }
        })
    }

    /// Asks the swarm task to dial all addresses at once.
    pub(super) async fn request(
        &self,
        peer: Option<PeerId>,
        addrs: Vec<Multiaddr>,
        force_new: bool,
        role: Endpoint,
    ) -> Result<PeerId, NetError> {
        let (reply, answer) = oneshot::channel();
        let request = DialRequest {
            peer,
            addrs,
            force_new,
            role,
            reply,
        };

        self.commands
            .send(Command::Dial(request))
            .await
            .map_err(|_| NetError::Stopped)?;
        answer.await.map_err(|_| NetError::Stopped)?
    }

    /// Dials `addrs`, and dials again without any address at which a different peer answers.
    async fn try_each(
        &self,
        peer: Option<PeerId>,
        mut addrs: Vec<Multiaddr>,
        force_new: bool,
    ) -> Result<PeerId, NetError> {
        loop {
            match self
                .request(peer, addrs.clone(), force_new, Endpoint::Dialer)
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
                result => return result,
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
