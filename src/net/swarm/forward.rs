//! A macro for a `NetworkBehaviour` that takes its connection handlers from another behaviour.

/// Implements both methods for established connections. The first closure picks the other behaviour
/// from `self` and the peer; a second may wrap its handler.
macro_rules! forward_connections {
    (|$this:pat_param, $peer:pat_param| $inner:expr $(, $wrap:expr)?) => {
        fn handle_established_inbound_connection(
            &mut self,
            id: libp2p::swarm::ConnectionId,
            peer: libp2p::PeerId,
            local: &libp2p::Multiaddr,
            remote: &libp2p::Multiaddr,
        ) -> Result<Self::ConnectionHandler, libp2p::swarm::ConnectionDenied> {
            let $this = self;
            let $peer = peer;
            $inner.handle_established_inbound_connection(id, peer, local, remote)$(.map($wrap))?
        }

        fn handle_established_outbound_connection(
            &mut self,
            id: libp2p::swarm::ConnectionId,
            peer: libp2p::PeerId,
            remote: &libp2p::Multiaddr,
            role: libp2p::core::Endpoint,
            port: libp2p::core::transport::PortUse,
        ) -> Result<Self::ConnectionHandler, libp2p::swarm::ConnectionDenied> {
            let $this = self;
            let $peer = peer;
            $inner.handle_established_outbound_connection(id, peer, remote, role, port)$(.map($wrap))?
        }
    };
}

pub(crate) use forward_connections;
