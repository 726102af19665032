//! The client of circuit relay v2: libp2p's, with this node's reservations and guards against
//! relays that misbehave.

use std::{
    collections::{HashMap, HashSet},
    task::{Context, Poll},
    time::{Duration, Instant},
};

use libp2p::{
    core::transport::ListenerId,
    relay::client,
    swarm::{
        ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent, THandlerOutEvent,
        ToSwarm,
    },
};

use ipfs_kit_base::{Multiaddr, PeerId, time};

/// How long a relay is not asked again after a reservation has ended. Longer than the minute that
/// libp2p waits for a response, so that a late one arrives within it.
const RELAY_COOLDOWN: Duration = Duration::from_secs(120);
/// A reservation ends at more addresses than this. Each renewal may add some, and none expires
/// before the end.
const MAX_ADDRESSES: usize = 128;

struct Reservation {
    relay: PeerId,
    addresses: HashSet<Multiaddr>,
}

/// libp2p's relay client, and the reservations that this node has requested.
pub(crate) struct Behaviour {
    inner: client::Behaviour,
    /// Requested and granted reservations, by the listener of their circuits.
    reservations: HashMap<ListenerId, Reservation>,
    /// When a relay may be asked again.
    backoffs: HashMap<PeerId, Instant>,
    /// Listeners with too many addresses.
    closing: Vec<ListenerId>,
}

impl Behaviour {
    pub(crate) fn new(inner: client::Behaviour) -> Self {
        Behaviour {
            inner,
            reservations: HashMap::new(),
            backoffs: HashMap::new(),
            closing: Vec::new(),
        }
    }

    /// Records that `listener` asks `relay` for a reservation.
    pub(crate) fn requested(&mut self, listener: ListenerId, relay: PeerId) {
        self.reservations.insert(
            listener,
            Reservation {
                relay,
                addresses: HashSet::new(),
            },
        );
    }

    pub(crate) fn back_off(&mut self, relay: PeerId) {
        let now = time::now();
        self.backoffs.retain(|_, until| now < *until);
        self.backoffs.insert(relay, now + RELAY_COOLDOWN);
    }

    pub(crate) fn is_backed_off(&self, relay: &PeerId) -> bool {
        self.backoffs
            .get(relay)
            .is_some_and(|until| time::now() < *until)
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = THandler<client::Behaviour>;
    type ToSwarm = client::Event;

    crate::swarm::forward::forward_connections!(|this, _| this.inner);

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        match event {
            FromSwarm::NewListenAddr(new) => {
                if let Some(Reservation { addresses, .. }) =
                    self.reservations.get_mut(&new.listener_id)
                    && addresses.insert(new.addr.clone())
                    && addresses.len() == MAX_ADDRESSES + 1
                {
                    self.closing.push(new.listener_id);
                }
            }
            FromSwarm::ListenerClosed(closed) => {
                if let Some(ended) = self.reservations.remove(&closed.listener_id) {
                    self.back_off(ended.relay);
                }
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
        // libp2p-relay 0.22 panics when a reservation is granted or renewed after its listener has
        // closed. The handler's other events are only notices.
        if !self.is_backed_off(&peer) {
            self.inner.on_connection_handler_event(peer, id, event);
        }
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<ToSwarm<client::Event, THandlerInEvent<Self>>> {
        match self.closing.pop() {
            Some(id) => Poll::Ready(ToSwarm::RemoveListener { id }),
            None => self.inner.poll(cx),
        }
    }
}
