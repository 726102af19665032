//! The AutoNAT v2 client. libp2p's client tests each address only once, so every round of tests
//! creates a new client. [`rounds`] decides when a round begins and which addresses expire.

mod handler;
mod rounds;

use std::{
    collections::{HashMap, VecDeque},
    task::{Context, Poll, ready},
    time::Duration,
};

use libp2p::{
    autonat::v2::client,
    core::{ConnectedPoint, Endpoint, transport::PortUse},
    swarm::{
        ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, NotifyHandler, THandler,
        THandlerInEvent, THandlerOutEvent, ToSwarm,
        behaviour::{ConnectionEstablished, NewExternalAddrCandidate},
    },
};

use ipfs_kit_base::{Multiaddr, PeerId, time};

use self::{
    handler::{Handler, HandlerCommand},
    rounds::{Round, Rounds},
};
use super::super::address;

/// How often a server is asked to test an address that the round has no result for.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a dial-back connection stays open for its server after the nonce has arrived.
const DIAL_BACK_CLOSE_DELAY: Duration = Duration::from_secs(3);

/// The `NetworkBehaviour` of the client.
pub(crate) struct Behaviour {
    inner: client::Behaviour,
    rounds: Rounds,
    connections: HashMap<ConnectionId, (PeerId, ConnectedPoint)>,
    /// The connections that servers have opened for tests, and when their nonces came.
    dial_backs: HashMap<ConnectionId, Duration>,
    events: VecDeque<ToSwarm<client::Event, THandlerInEvent<Self>>>,
}

fn new_client() -> client::Behaviour {
    client::Behaviour::new(
        rand::make_rng(),
        client::Config::default().with_probe_interval(PROBE_INTERVAL),
    )
}

impl Default for Behaviour {
    fn default() -> Self {
        Behaviour {
            inner: new_client(),
            rounds: Rounds::new(time::since_boot()),
            connections: HashMap::new(),
            dial_backs: HashMap::new(),
            events: VecDeque::new(),
        }
    }
}

impl Behaviour {
    /// Begins a round if one is due at this time since boot. The swarm has to be polled afterwards.
    pub(crate) fn tick(&mut self, now: Duration) {
        let Some(Round { tested, expired }) = self.rounds.begin(now) else {
            return;
        };

        for address in expired {
            info!(%address, "this node is no longer reachable at an address");
            self.events.push_back(ToSwarm::ExternalAddrExpired(address));
        }

        // Replay the candidate addresses and the open connections to a new client.
        self.inner = new_client();
        for addr in &tested {
            self.inner
                .on_swarm_event(FromSwarm::NewExternalAddrCandidate(
                    NewExternalAddrCandidate { addr },
                ));
        }
        for (&connection_id, &(peer_id, ref endpoint)) in &self.connections {
            let established = ConnectionEstablished {
                peer_id,
                connection_id,
                endpoint,
                failed_addresses: &[],
                other_established: 0,
            };
            self.inner
                .on_swarm_event(FromSwarm::ConnectionEstablished(established));
            if endpoint.is_dialer() {
                let handler = NotifyHandler::One(connection_id);
                let event = HandlerCommand::RepeatSupport;
                self.events.push_back(ToSwarm::NotifyHandler {
                    peer_id,
                    handler,
                    event,
                });
            }
        }
    }

    /// Removes and returns the dial-back connections whose tests have ended.
    pub(crate) fn ended_dial_backs(&mut self, now: Duration) -> Vec<ConnectionId> {
        self.dial_backs
            .extract_if(|_, at| now >= *at + DIAL_BACK_CLOSE_DELAY)
            .map(|(id, _)| id)
            .collect()
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = Handler<THandler<client::Behaviour>>;
    type ToSwarm = client::Event;

    fn handle_established_inbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        let inner = self
            .inner
            .handle_established_inbound_connection(id, peer, local, remote)?;
        Ok(Handler::new(inner, address::is_relayed(local)))
    }

    fn handle_established_outbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        remote: &Multiaddr,
        role: Endpoint,
        port_use: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        let inner = self
            .inner
            .handle_established_outbound_connection(id, peer, remote, role, port_use)?;
        Ok(Handler::new(inner, address::is_relayed(remote)))
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        let bare = |addr| address::split(addr).0;
        match event {
            FromSwarm::NewExternalAddrCandidate(NewExternalAddrCandidate { addr }) => {
                let addr = &bare(addr);
                if self.rounds.observed(addr, time::since_boot()) {
                    self.inner
                        .on_swarm_event(FromSwarm::NewExternalAddrCandidate(
                            NewExternalAddrCandidate { addr },
                        ));
                }
                return;
            }
            FromSwarm::ConnectionEstablished(ConnectionEstablished {
                peer_id,
                connection_id,
                endpoint,
                ..
            }) => {
                self.connections
                    .insert(connection_id, (peer_id, endpoint.clone()));
            }
            FromSwarm::ConnectionClosed(closed) => {
                self.connections.remove(&closed.connection_id);
                self.dial_backs.remove(&closed.connection_id);
            }
            FromSwarm::ExternalAddrConfirmed(confirmed) => self.rounds.added(bare(confirmed.addr)),
            FromSwarm::ExternalAddrExpired(expired) => self.rounds.removed(&bare(expired.addr)),
            FromSwarm::ExpiredListenAddr(expired) if !address::is_relayed(expired.addr) => {
                self.rounds.changed(time::since_boot());
            }
            _ => {}
        }

        self.inner.on_swarm_event(event);
    }

    fn on_connection_handler_event(
        &mut self,
        peer: PeerId,
        id: ConnectionId,
        event: THandlerOutEvent<Self>,
    ) {
        // The handler of an inbound connection reports nothing but the nonce of a test.
        if event.is_right() {
            self.dial_backs.insert(id, time::since_boot());
        }
        self.inner.on_connection_handler_event(peer, id, event);
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<ToSwarm<client::Event, THandlerInEvent<Self>>> {
        if let Some(event) = self.events.pop_front() {
            return Poll::Ready(event);
        }

        let event = ready!(self.inner.poll(cx));
        match &event {
            ToSwarm::ExternalAddrConfirmed(address) => {
                self.rounds.passed(address, time::since_boot())
            }
            ToSwarm::GenerateEvent(client::Event {
                tested_addr,
                result: Err(_),
                ..
            }) => {
                self.rounds.failed(tested_addr, time::since_boot());
            }
            _ => {}
        }
        Poll::Ready(event.map_in(HandlerCommand::Inner))
    }
}
