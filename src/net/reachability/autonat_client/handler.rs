//! Lets the `ConnectionHandler` of libp2p's AutoNAT client tell a new client that its peer is a
//! server. libp2p's handler does so only when the peer's protocols change, so this wrapper reports
//! the protocol as removed and added again.

use std::{
    collections::HashSet,
    task::{Context, Poll},
};

use libp2p::swarm::{
    ConnectionHandler, ConnectionHandlerEvent, StreamProtocol, SubstreamProtocol,
    handler::{ConnectionEvent, ProtocolSupport, ProtocolsChange},
};

const DIAL_REQUEST: StreamProtocol = StreamProtocol::new("/libp2p/autonat/2/dial-request");

/// A command from the behaviour to its handler.
#[derive(Debug)]
pub(crate) enum HandlerCommand<T> {
    Inner(T),
    /// Reports again that the peer is an AutoNAT server, if it is one.
    RepeatSupport,
}

/// libp2p's handler, with support for [`HandlerCommand::RepeatSupport`].
pub(crate) struct Handler<H> {
    inner: H,
    is_server: bool,
    /// No test is requested through a relay: its dial data, up to 100 kB, would use up the bytes of
    /// the circuit.
    is_relayed: bool,
    /// A stack of pending protocol changes; the last one is reported first.
    reports: Vec<ProtocolSupport>,
}

impl<H> Handler<H> {
    pub(super) fn new(inner: H, is_relayed: bool) -> Self {
        Handler {
            inner,
            is_server: false,
            is_relayed,
            reports: Vec::new(),
        }
    }
}

impl<H: ConnectionHandler> ConnectionHandler for Handler<H> {
    type FromBehaviour = HandlerCommand<H::FromBehaviour>;
    type ToBehaviour = H::ToBehaviour;
    type InboundProtocol = H::InboundProtocol;
    type OutboundProtocol = H::OutboundProtocol;
    type InboundOpenInfo = H::InboundOpenInfo;
    type OutboundOpenInfo = H::OutboundOpenInfo;

    fn listen_protocol(&self) -> SubstreamProtocol<H::InboundProtocol, H::InboundOpenInfo> {
        self.inner.listen_protocol()
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<ConnectionHandlerEvent<H::OutboundProtocol, H::OutboundOpenInfo, H::ToBehaviour>>
    {
        match self.reports.pop() {
            Some(report) => Poll::Ready(ConnectionHandlerEvent::ReportRemoteProtocols(report)),
            None => self.inner.poll(cx),
        }
    }

    fn on_behaviour_event(&mut self, command: Self::FromBehaviour) {
        let protocols = || HashSet::from([DIAL_REQUEST]);
        match command {
            HandlerCommand::Inner(event) => self.inner.on_behaviour_event(event),
            HandlerCommand::RepeatSupport if self.is_server => {
                self.reports = vec![
                    ProtocolSupport::Added(protocols()),
                    ProtocolSupport::Removed(protocols()),
                ];
            }
            HandlerCommand::RepeatSupport => {}
        }
    }

    fn on_connection_event(
        &mut self,
        event: ConnectionEvent<
            '_,
            H::InboundProtocol,
            H::OutboundProtocol,
            H::InboundOpenInfo,
            H::OutboundOpenInfo,
        >,
    ) {
        if let ConnectionEvent::RemoteProtocolsChange(change) = &event {
            if self.is_relayed {
                return;
            }
            match change.clone() {
                ProtocolsChange::Added(mut added) => {
                    self.is_server |= added.any(|name| *name == DIAL_REQUEST)
                }
                ProtocolsChange::Removed(mut removed) => {
                    self.is_server &= !removed.any(|name| *name == DIAL_REQUEST)
                }
            }
        }

        self.inner.on_connection_event(event);
    }
}
