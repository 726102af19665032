//! UPnP for this node's own sockets only.
//!
//! libp2p asks the router to forward to the IP address and port of every listen address. Those of a
//! relayed address are chosen by the relay, which could so open any port of the local network.

use std::task::{Context, Poll};

use libp2p::{
    core::{Endpoint, transport::PortUse},
    swarm::{
        ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent,
        THandlerOutEvent, ToSwarm, dummy,
    },
    upnp,
};

use ipfs_kit_base::{Multiaddr, PeerId};

use crate::address::is_relayed;

/// libp2p's UPnP behaviour, from which relayed listen addresses are hidden.
#[derive(Default)]
pub(crate) struct DirectUpnp(upnp::tokio::Behaviour);

fn is_about_relayed_address(event: &FromSwarm) -> bool {
    match event {
        FromSwarm::NewListenAddr(new) => is_relayed(new.addr),
        FromSwarm::ExpiredListenAddr(expired) => is_relayed(expired.addr),
        _ => false,
    }
}

impl NetworkBehaviour for DirectUpnp {
    type ConnectionHandler = dummy::ConnectionHandler;
    type ToSwarm = upnp::Event;

    fn on_swarm_event(&mut self, event: FromSwarm) {
        if !is_about_relayed_address(&event) {
            self.0.on_swarm_event(event);
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<upnp::Event, THandlerInEvent<Self>>> {
        self.0.poll(cx)
    }

    fn handle_established_inbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(dummy::ConnectionHandler)
    }

    fn handle_established_outbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(dummy::ConnectionHandler)
    }

    fn on_connection_handler_event(
        &mut self,
        _: PeerId,
        _: ConnectionId,
        event: THandlerOutEvent<Self>,
    ) {
        match event {}
    }
}

#[cfg(test)]
mod tests {
    use libp2p::{core::transport::ListenerId, swarm::NewListenAddr};

    use super::*;

    #[test]
    fn only_relayed_listen_addresses_are_hidden() {
        let is_hidden = |address: &str| {
            is_about_relayed_address(&FromSwarm::NewListenAddr(NewListenAddr {
                listener_id: ListenerId::next(),
                addr: &address.parse().unwrap(),
            }))
        };

        assert!(is_hidden("/ip4/192.168.1.5/tcp/22/p2p-circuit"));
        assert!(!is_hidden("/ip4/192.168.1.5/tcp/4001"));
    }
}
