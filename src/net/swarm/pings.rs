//! libp2p's ping, with a longer interval on the connections of a node that has many: pings are most
//! of an idle node's work.

use std::{
    task::{Context, Poll},
    time::Duration,
};

use libp2p::{
    ping,
    swarm::{
        ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent, THandlerOutEvent,
        ToSwarm,
    },
};

use ipfs_kit_base::PeerId;

use super::super::streams::ProtectedPeers;

/// The interval for protected peers, and for connections made while fewer than [`MANY_CONNECTIONS`]
/// are open.
const SHORT_INTERVAL: Duration = Duration::from_secs(10);
/// The interval for all other connections. A dead one that nothing uses ends by the idle timeout.
const LONG_INTERVAL: Duration = Duration::from_secs(120);
const MANY_CONNECTIONS: usize = 32;
const PING_TIMEOUT: Duration = Duration::from_secs(15);

/// Chooses the interval when a connection is made.
pub(crate) struct Behaviour {
    /// Reports the results of all connections.
    results: ping::Behaviour,
    protected: ProtectedPeers,
    connections: usize,
}

impl Behaviour {
    pub(crate) fn new(protected: ProtectedPeers) -> Self {
        Behaviour {
            results: ping::Behaviour::default(),
            protected,
            connections: 0,
        }
    }

    fn configured_for(&self, peer: &PeerId) -> ping::Behaviour {
        let interval = if self.connections < MANY_CONNECTIONS || self.protected.has(peer) {
            SHORT_INTERVAL
        } else {
            LONG_INTERVAL
        };
        ping::Behaviour::new(
            ping::Config::new()
                .with_interval(interval)
                .with_timeout(PING_TIMEOUT),
        )
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = THandler<ping::Behaviour>;
    type ToSwarm = ping::Event;

    crate::swarm::forward::forward_connections!(|this, peer| this.configured_for(&peer));

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        match event {
            FromSwarm::ConnectionEstablished(_) => self.connections += 1,
            FromSwarm::ConnectionClosed(_) => self.connections -= 1,
            _ => {}
        }
    }

    fn on_connection_handler_event(
        &mut self,
        peer: PeerId,
        id: ConnectionId,
        result: THandlerOutEvent<Self>,
    ) {
        self.results.on_connection_handler_event(peer, id, result);
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<ping::Event, THandlerInEvent<Self>>> {
        self.results.poll(cx)
    }
}
