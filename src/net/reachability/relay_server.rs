//! The server of circuit relay v2: libp2p's, with two corrections to its list of connections.
//!
//! libp2p-relay 0.22 forgets a connection whose reservation expires, and panics if a renewal is
//! under way. It also lists relayed connections, whose tasks panic when it sends them its new
//! status.

use std::{
    collections::VecDeque,
    task::{Context, Poll, Waker},
};

use libp2p::{
    core::ConnectedPoint,
    relay::{self, Event, Status},
    swarm::{
        ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent, THandlerOutEvent,
        ToSwarm, behaviour::ConnectionEstablished,
    },
};

use ipfs_kit_base::{Multiaddr, PeerId};

const CIRCUITS_PER_PEER: usize = 16;

/// Kubo's limits on reservations and circuits. libp2p counts a peer's circuits only when that peer
/// opens one, so its limits on the rate of new circuits stay.
pub(crate) fn config() -> relay::Config {
    let default = relay::Config::default();
    // libp2p allows a peer one circuit more than the configured limit.
    relay::Config {
        max_circuits: default.max_reservations * CIRCUITS_PER_PEER,
        max_circuits_per_peer: CIRCUITS_PER_PEER - 1,
        ..default
    }
}

pub(crate) struct Behaviour {
    inner: relay::Behaviour,
    /// Actions drained from `inner` after each handler event, so that an expiry is seen before the
    /// next event.
    actions: VecDeque<ToSwarm<Event, THandlerInEvent<Self>>>,
}

impl Behaviour {
    /// A server that is switched off.
    pub(crate) fn new(local: PeerId, config: relay::Config) -> Self {
        let mut server = Behaviour {
            inner: relay::Behaviour::new(local, config),
            actions: VecDeque::new(),
        };
        server.set_enabled(false);
        server
    }

    pub(crate) fn set_enabled(&mut self, enabled: bool) {
        self.inner.set_status(Some(if enabled {
            Status::Enable
        } else {
            Status::Disable
        }));
    }

    /// Lists a connection again, without a reservation.
    fn restore(&mut self, peer_id: PeerId, connection_id: ConnectionId) {
        self.inner
            .on_swarm_event(FromSwarm::ConnectionEstablished(ConnectionEstablished {
                peer_id,
                connection_id,
                // libp2p reads only the ids.
                endpoint: &ConnectedPoint::Listener {
                    local_addr: Multiaddr::empty(),
                    send_back_addr: Multiaddr::empty(),
                },
                failed_addresses: &[],
                other_established: 0,
            }));
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = THandler<relay::Behaviour>;
    type ToSwarm = Event;

    crate::swarm::forward::forward_connections!(|this, _| this.inner);

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        if !matches!(event, FromSwarm::ConnectionEstablished(new) if new.endpoint.is_relayed()) {
            self.inner.on_swarm_event(event);
        }
    }

    fn on_connection_handler_event(
        &mut self,
        peer: PeerId,
        id: ConnectionId,
        event: THandlerOutEvent<Self>,
    ) {
        self.inner.on_connection_handler_event(peer, id, event);
        while let Poll::Ready(action) = self.inner.poll(&mut Context::from_waker(Waker::noop())) {
            if matches!(
                action,
                ToSwarm::GenerateEvent(Event::ReservationTimedOut { .. })
            ) {
                self.restore(peer, id);
            }
            self.actions.push_back(action);
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<Event, THandlerInEvent<Self>>> {
        match self.actions.pop_front() {
            Some(action) => Poll::Ready(action),
            None => self.inner.poll(cx),
        }
    }
}
