//! Reads the inbound streams of gossipsub, and skips frames that are too large or malformed.
//!
//! libp2p stops reading a stream at such a frame, and its sender does not notice. So the handler
//! here splits the stream into frames, and lets libp2p decode one at a time.

use std::{
    io,
    ops::{Deref, DerefMut},
    task::{Context, Poll},
};

use futures::{AsyncReadExt, FutureExt, StreamExt, future::Either, io::Cursor, stream::BoxStream};
use libp2p::{
    InboundUpgrade, Stream,
    core::UpgradeInfo,
    gossipsub::{Event, TopicHash},
    swarm::{
        ConnectionHandler, ConnectionHandlerEvent, ConnectionId, FromSwarm, NetworkBehaviour,
        SubstreamProtocol, THandler, THandlerInEvent, THandlerOutEvent, ToSwarm,
        handler::{ConnectionEvent, FullyNegotiatedInbound},
    },
};

use ipfs_kit_base::PeerId;

use super::{
    Gossipsub,
    reserved::{RequestFilter, Withheld},
};
use crate::{Admitted, PeerFilter};

pub(super) type HandlerEvent = THandlerOutEvent<Gossipsub>;
type Upgrade = <THandler<Gossipsub> as ConnectionHandler>::OutboundProtocol;

/// Reads the next frame of at most `limit` bytes, including its length prefix. Skips larger frames.
async fn next_frame(stream: &mut Stream, limit: usize) -> io::Result<Vec<u8>> {
    loop {
        let bytes = unsigned_varint::aio::read_u64(&mut *stream)
            .await
            .map_err(io::Error::other)?;
        let mut body = (&mut *stream).take(bytes);
        if bytes <= limit as u64 {
            let mut frame = unsigned_varint::encode::u64(bytes, &mut Default::default()).to_vec();
            body.read_to_end(&mut frame).await?;
            return Ok(frame);
        }

        debug!(bytes, limit, "skipping a gossip frame that is too large");
        futures::io::copy(body, &mut futures::io::sink()).await?;
    }
}

/// Returns a function that decodes one length-prefixed frame.
pub(super) fn decoder(upgrade: Upgrade) -> impl FnMut(Vec<u8>) -> Option<HandlerEvent> + Send {
    let mut cached = None;
    move |frame| {
        // libp2p's codec is private, but its upgrade takes any reader.
        let new = || {
            upgrade
                .clone()
                .upgrade_inbound(Cursor::new(Vec::new()), upgrade.protocol_info().pop()?)
                .now_or_never()?
                .ok()
        };
        let (mut decoder, kind) = cached.take().or_else(new)?;

        *decoder = Cursor::new(frame);
        let decoded = decoder.next().now_or_never()??;
        let event = decoded
            .inspect_err(|error| debug!(%error, "skipping a gossip frame"))
            .ok()?;

        *decoder = Cursor::default();
        // Reuse the decoder only after a success: after an error it still holds the frame.
        cached = Some((decoder, kind));
        Some(event)
    }
}

/// The decoded frames of a stream.
fn events(
    stream: Stream,
    upgrade: Upgrade,
    peer: PeerId,
    requests: RequestFilter,
) -> BoxStream<'static, HandlerEvent> {
    let limit = upgrade.max_transmit_size_for_topic(&TopicHash::from_raw(""));
    let mut decode = decoder(upgrade);
    let frames = futures::stream::unfold(stream, move |mut stream| async move {
        Some((next_frame(&mut stream, limit).await.ok()?, stream))
    });
    frames
        .filter_map(move |frame| {
            std::future::ready(requests.apply(&peer, frame).and_then(&mut decode))
        })
        .boxed()
}

/// libp2p's handler, without its inbound stream.
pub(crate) struct Handler {
    inner: THandler<Gossipsub>,
    peer: PeerId,
    requests: RequestFilter,
    inbound: Option<BoxStream<'static, HandlerEvent>>,
    /// Both directions report the peer's protocol version, but the behaviour expects it once.
    has_reported_kind: bool,
}

impl Handler {
    fn new(inner: THandler<Gossipsub>, peer: PeerId, requests: RequestFilter) -> Self {
        Handler {
            inner,
            peer,
            requests,
            inbound: None,
            has_reported_kind: false,
        }
    }

    fn poll_inbound(&mut self, cx: &mut Context<'_>) -> Poll<HandlerEvent> {
        match self
            .inbound
            .as_mut()
            .map(|inbound| inbound.poll_next_unpin(cx))
        {
            Some(Poll::Ready(Some(event))) => return Poll::Ready(event),
            Some(Poll::Ready(None)) => self.inbound = None,
            _ => {}
        }
        Poll::Pending
    }
}

impl ConnectionHandler for Handler {
    type FromBehaviour = THandlerInEvent<Gossipsub>;
    type ToBehaviour = HandlerEvent;
    type InboundProtocol = <THandler<Gossipsub> as ConnectionHandler>::InboundProtocol;
    type OutboundProtocol = Upgrade;
    type InboundOpenInfo = ();
    type OutboundOpenInfo = ();

    fn listen_protocol(&self) -> SubstreamProtocol<Self::InboundProtocol> {
        self.inner.listen_protocol()
    }

    fn connection_keep_alive(&self) -> bool {
        self.inner.connection_keep_alive()
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<ConnectionHandlerEvent<Upgrade, (), HandlerEvent>> {
        loop {
            let event = match self.inner.poll(cx) {
                Poll::Pending => self
                    .poll_inbound(cx)
                    .map(ConnectionHandlerEvent::NotifyBehaviour),
                event => event,
            };

            let is_kind = matches!(
                event,
                Poll::Ready(ConnectionHandlerEvent::NotifyBehaviour(
                    HandlerEvent::PeerKind(_)
                ))
            );
            if !(is_kind && std::mem::replace(&mut self.has_reported_kind, true)) {
                return event;
            }
        }
    }

    fn on_behaviour_event(&mut self, event: Self::FromBehaviour) {
        self.inner.on_behaviour_event(event);
    }

    fn on_connection_event(&mut self, event: ConnectionEvent<'_, Self::InboundProtocol, Upgrade>) {
        match event {
            ConnectionEvent::FullyNegotiatedInbound(FullyNegotiatedInbound {
                protocol: Either::Left((framed, kind)),
                ..
            }) => {
                let first = futures::stream::iter([HandlerEvent::PeerKind(kind)]);
                let upgrade = self.listen_protocol().into_upgrade().0.left();
                let rest = upgrade.map(|upgrade| {
                    events(
                        framed.into_inner(),
                        upgrade,
                        self.peer,
                        self.requests.clone(),
                    )
                });
                self.inbound = rest.map(|rest| first.chain(rest).boxed());
            }
            event => self.inner.on_connection_event(event),
        }
    }
}

/// Gossipsub with [`Handler`], and without outsiders on [reserved](super::reserved) topics.
pub(crate) struct FilteredGossipsub {
    inner: Gossipsub,
    pub(super) requests: RequestFilter,
    withheld: Withheld,
}

impl FilteredGossipsub {
    pub(super) fn new(inner: Gossipsub, peers: PeerFilter) -> Self {
        FilteredGossipsub {
            inner,
            withheld: Withheld::new(peers.admitted()),
            requests: RequestFilter::new(peers),
        }
    }

    pub(crate) fn set_admitted(&mut self, admitted: Admitted) {
        self.withheld.update(&mut self.inner, admitted);
    }
}

impl Deref for FilteredGossipsub {
    type Target = Gossipsub;

    fn deref(&self) -> &Gossipsub {
        &self.inner
    }
}

impl DerefMut for FilteredGossipsub {
    fn deref_mut(&mut self) -> &mut Gossipsub {
        &mut self.inner
    }
}

impl NetworkBehaviour for FilteredGossipsub {
    type ConnectionHandler = Handler;
    type ToSwarm = Event;

    crate::swarm::forward::forward_connections!(|this, peer| this.inner, |inner| Handler::new(
        inner,
        peer,
        this.requests.clone()
    ));

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        if let FromSwarm::ConnectionClosed(closed) = &event
            && closed.remaining_established == 0
        {
            self.withheld.disconnected(&closed.peer_id);
        }
        self.inner.on_swarm_event(event);
    }

    fn on_connection_handler_event(
        &mut self,
        peer: PeerId,
        id: ConnectionId,
        mut event: HandlerEvent,
    ) {
        self.withheld.take_from(peer, &mut event);
        self.inner.on_connection_handler_event(peer, id, event);
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<Event, THandlerInEvent<Self>>> {
        self.inner.poll(cx)
    }
}
