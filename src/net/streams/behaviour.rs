//! The `NetworkBehaviour` of raw streams: maintains the connection table and trims connections.

use std::{
    collections::{HashMap, HashSet},
    convert::Infallible,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll},
};

use libp2p::{
    core::{Endpoint, transport::PortUse},
    swarm::{
        ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent,
        ToSwarm,
    },
};
use tokio::sync::mpsc;

use ipfs_kit_base::{Multiaddr, PeerId, time};

use super::{
    super::address,
    handler::Handler,
    shared::{Connection, OPEN_QUEUE, SharedState},
    trim::{self, TrimCandidate, TrimTarget},
};

/// Why an inbound connection is denied at the limit per address.
#[derive(Debug, thiserror::Error)]
#[error("too many connections from this IP address")]
pub(crate) struct CrowdedAddress;

/// The `NetworkBehaviour` of raw streams; streams themselves bypass it.
#[derive(Debug)]
pub(crate) struct Behaviour {
    shared: Arc<SharedState>,
    /// Connections that have a handler, but that the swarm has not yet reported as established.
    fresh: HashMap<ConnectionId, Arc<Connection>>,
    pub(crate) protected: super::ProtectedPeers,
    /// The relays that this node has asked for a reservation. Their connections look idle, but are
    /// not trimmed.
    pub(crate) relays: HashSet<PeerId>,
    /// The maximum number of inbound connections from one [`address::origin`].
    per_address: usize,
}

impl Behaviour {
    pub(super) fn new(
        shared: Arc<SharedState>,
        protected: super::ProtectedPeers,
        per_address: usize,
    ) -> Self {
        Behaviour {
            shared,
            fresh: HashMap::new(),
            protected,
            relays: HashSet::new(),
            per_address,
        }
    }

    /// The connections to close after `fresh` was opened, when the limit of `connections` is near.
    pub(crate) fn surplus(
        &self,
        fresh: ConnectionId,
        connections: u32,
        low_water: Option<u32>,
    ) -> Vec<ConnectionId> {
        let table = self.shared.table();
        let staying = table
            .entries()
            .filter(|(_, entry)| !entry.conn.closing.load(Ordering::Relaxed));
        let candidates: Vec<_> = staying
            .map(|(peer, entry)| TrimCandidate {
                id: entry.id,
                protected: self.protected.has(peer) || self.relays.contains(peer),
                dialled: entry.dialled,
                has_outbound_streams: entry.conn.outbound.load(Ordering::Relaxed) > 0,
                has_inbound_streams: entry.conn.inbound.load(Ordering::Relaxed) > 0,
                ip: entry.conn.ip,
                opened: entry.conn.opened(),
                last_used: entry.conn.last_used(),
            })
            .collect();

        let surplus = trim::surplus(
            &candidates,
            fresh,
            TrimTarget::below(connections, low_water),
            time::since_boot(),
        );
        for (_, entry) in table.entries() {
            if surplus.contains(&entry.id) {
                entry.conn.closing.store(true, Ordering::Relaxed);
            }
        }
        surplus
    }

    /// Whether a connection has no stream, and is not the one for a class of streams.
    pub(crate) fn is_unused(&self, id: ConnectionId) -> bool {
        let streams = |conn: &Arc<Connection>| {
            conn.outbound.load(Ordering::Relaxed) + conn.inbound.load(Ordering::Relaxed)
        };
        self.shared
            .table()
            .without_class(id)
            .is_some_and(|conn| streams(conn) == 0)
    }

    /// Whether the IP address of `remote` has reached its limit of inbound connections.
    fn is_crowded(&self, remote: &Multiaddr) -> bool {
        let Some(origin) = address::ip(remote).and_then(address::origin) else {
            return false;
        };

        let table = self.shared.table();
        let from_origin = table.entries().filter(|(_, entry)| {
            !entry.dialled && entry.conn.ip.and_then(address::origin) == Some(origin)
        });
        from_origin.count() >= self.per_address
    }

    fn handler(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        remote: &Multiaddr,
        relayed: bool,
    ) -> Handler {
        let (tx, rx) = mpsc::channel(OPEN_QUEUE);
        let conn = Arc::new(Connection::new(tx, remote, relayed));
        self.fresh.insert(id, conn.clone());
        Handler::new(peer, id, conn, rx, self.shared.clone())
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = Handler;
    type ToSwarm = Infallible;

    fn handle_established_inbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        if !self.protected.has(&peer) && self.is_crowded(remote) {
            return Err(ConnectionDenied::new(CrowdedAddress));
        }
        Ok(self.handler(id, peer, remote, address::is_relayed(local)))
    }

    fn handle_established_outbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        remote: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(self.handler(id, peer, remote, address::is_relayed(remote)))
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        match event {
            FromSwarm::ConnectionEstablished(event) => {
                if let Some(conn) = self.fresh.remove(&event.connection_id) {
                    conn.keep_alive
                        .store(self.protected.has(&event.peer_id), Ordering::Relaxed);

                    let dialled = event.endpoint.is_dialer();
                    let relayed = conn.relayed;
                    self.shared.table().insert(
                        event.peer_id,
                        event.connection_id,
                        dialled,
                        relayed,
                        conn,
                    );
                    self.shared.opened.notify_waiters();
                }
            }
            FromSwarm::ConnectionClosed(event) => {
                self.shared
                    .table()
                    .remove(&event.peer_id, event.connection_id);
            }
            FromSwarm::DialFailure(event) => {
                self.fresh.remove(&event.connection_id);
            }
            FromSwarm::ListenFailure(event) => {
                self.fresh.remove(&event.connection_id);
            }
            _ => {}
        }
    }

    fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, event: Infallible) {
        match event {}
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Infallible, THandlerInEvent<Self>>> {
        Poll::Pending
    }
}
