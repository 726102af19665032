//! The `ConnectionHandler` of raw streams: negotiates outbound streams and queues inbound ones for
//! their receivers.

use std::{
    convert::Infallible,
    future::{Ready, ready},
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll},
};

use libp2p::{
    InboundUpgrade, OutboundUpgrade,
    core::UpgradeInfo,
    swarm::{
        ConnectionHandler, ConnectionHandlerEvent, ConnectionId, StreamUpgradeError,
        SubstreamProtocol,
        handler::{
            ConnectionEvent, DialUpgradeError, FullyNegotiatedInbound, FullyNegotiatedOutbound,
        },
    },
};
use tokio::sync::mpsc;

use ipfs_kit_base::PeerId;

use super::{
    Inbound, Stream,
    shared::{
        AcceptedProtocol, Connection, HandlerCommand, OpenError, SharedState, StreamGuard,
        StreamReply,
    },
};

/// The inbound upgrade: negotiates one of the accepted protocols.
#[derive(Debug)]
pub(crate) struct InboundProtocols(Arc<[AcceptedProtocol]>);

/// Iterates the accepted names without a copy: libp2p does so at every poll of a connection.
#[derive(Debug)]
pub(crate) struct ProtocolNames {
    accepted: Arc<[AcceptedProtocol]>,
    next: usize,
}

impl Iterator for ProtocolNames {
    type Item = &'static str;

    fn next(&mut self) -> Option<&'static str> {
        let name = self.accepted.get(self.next)?.name;
        self.next += 1;
        Some(name)
    }
}

impl UpgradeInfo for InboundProtocols {
    type Info = &'static str;
    type InfoIter = ProtocolNames;

    fn protocol_info(&self) -> ProtocolNames {
        ProtocolNames {
            accepted: self.0.clone(),
            next: 0,
        }
    }
}

impl InboundUpgrade<libp2p::Stream> for InboundProtocols {
    type Output = (&'static str, libp2p::Stream);
    type Error = Infallible;
    type Future = Ready<Result<Self::Output, Self::Error>>;

    fn upgrade_inbound(self, stream: libp2p::Stream, name: &'static str) -> Self::Future {
        ready(Ok((name, stream)))
    }
}

/// The outbound upgrade: proposes protocols in order of preference.
#[derive(Debug)]
pub(crate) struct OutboundProtocols(Vec<&'static str>);

impl UpgradeInfo for OutboundProtocols {
    type Info = &'static str;
    type InfoIter = std::vec::IntoIter<&'static str>;

    fn protocol_info(&self) -> Self::InfoIter {
        self.0.clone().into_iter()
    }
}

impl OutboundUpgrade<libp2p::Stream> for OutboundProtocols {
    type Output = (&'static str, libp2p::Stream);
    type Error = Infallible;
    type Future = Ready<Result<Self::Output, Self::Error>>;

    fn upgrade_outbound(self, stream: libp2p::Stream, name: &'static str) -> Self::Future {
        ready(Ok((name, stream)))
    }
}

/// The handler of one connection.
#[derive(Debug)]
pub(crate) struct Handler {
    peer: PeerId,
    id: ConnectionId,
    conn: Arc<Connection>,
    requests: mpsc::Receiver<HandlerCommand>,
    shared: Arc<SharedState>,
}

impl Handler {
    pub(super) fn new(
        peer: PeerId,
        id: ConnectionId,
        conn: Arc<Connection>,
        requests: mpsc::Receiver<HandlerCommand>,
        shared: Arc<SharedState>,
    ) -> Self {
        Handler {
            peer,
            id,
            conn,
            requests,
            shared,
        }
    }

    fn on_inbound(&self, name: &'static str, io: libp2p::Stream) {
        let accepted = self.shared.accepted();
        let Some(accepted) = accepted.iter().find(|accepted| accepted.name == name) else {
            return;
        };
        if let Some(class) = accepted.class {
            self.shared.table().accepted(&self.peer, self.id, class);
        }

        let Some(guard) = StreamGuard::inbound(&self.conn, self.shared.max_inbound) else {
            self.shared.refused.inc();
            return;
        };

        let stream = Stream::new(io, guard, self.shared.rate(self.peer, accepted.class));
        match accepted.queue.try_send(Inbound {
            peer: self.peer,
            protocol: name,
            stream,
        }) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(_)) => {
                self.shared.refused.inc();
                debug!(
                    peer = %self.peer,
                    protocol = name,
                    "refusing an inbound stream: the queue is full"
                );
            }
            Err(mpsc::error::TrySendError::Closed(_)) => self.shared.remove_closed(),
        }
    }
}

impl ConnectionHandler for Handler {
    type FromBehaviour = Infallible;
    type ToBehaviour = Infallible;
    type InboundProtocol = InboundProtocols;
    type OutboundProtocol = OutboundProtocols;
    type InboundOpenInfo = ();
    type OutboundOpenInfo = StreamReply;

    fn listen_protocol(&self) -> SubstreamProtocol<InboundProtocols> {
        SubstreamProtocol::new(InboundProtocols(self.shared.accepted()), ())
            .with_timeout(self.shared.timeout)
    }

    fn connection_keep_alive(&self) -> bool {
        self.conn.keep_alive.load(Ordering::Relaxed)
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<ConnectionHandlerEvent<OutboundProtocols, StreamReply, Infallible>> {
        loop {
            match self.requests.poll_recv(cx) {
                Poll::Ready(Some(HandlerCommand::Open(_, reply))) if reply.is_closed() => {}
                Poll::Ready(Some(HandlerCommand::Open(names, reply))) => {
                    let protocol = SubstreamProtocol::new(OutboundProtocols(names), reply)
                        .with_timeout(self.shared.timeout);
                    return Poll::Ready(ConnectionHandlerEvent::OutboundSubstreamRequest {
                        protocol,
                    });
                }
                Poll::Ready(Some(HandlerCommand::Refresh)) => {}
                Poll::Ready(None) | Poll::Pending => return Poll::Pending,
            }
        }
    }

    fn on_behaviour_event(&mut self, event: Infallible) {
        match event {}
    }

    fn on_connection_event(
        &mut self,
        event: ConnectionEvent<'_, InboundProtocols, OutboundProtocols, (), StreamReply>,
    ) {
        match event {
            ConnectionEvent::FullyNegotiatedInbound(FullyNegotiatedInbound {
                protocol: (name, io),
                ..
            }) => {
                self.on_inbound(name, io);
            }
            ConnectionEvent::FullyNegotiatedOutbound(FullyNegotiatedOutbound {
                protocol,
                info,
            }) => {
                // When the caller has gone the stream is dropped, which resets it.
                let _ = info.send(Ok(protocol));
            }
            ConnectionEvent::DialUpgradeError(DialUpgradeError { info, error }) => {
                let _ = info.send(Err(match error {
                    StreamUpgradeError::Timeout => OpenError::Timeout,
                    StreamUpgradeError::NegotiationFailed => OpenError::Unsupported,
                    StreamUpgradeError::Io(error) => OpenError::Io(error.to_string()),
                    StreamUpgradeError::Apply(never) => match never {},
                }));
            }
            _ => {}
        }
    }
}
