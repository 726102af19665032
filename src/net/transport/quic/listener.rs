//! Turns a QUIC endpoint into the events of a libp2p listener: its addresses, inbound connections,
//! and its end.

use std::{io, net::SocketAddr};

use futures::{
    StreamExt,
    channel::oneshot,
    future::ready,
    stream::{self, BoxStream},
};
use if_watch::{IfEvent, tokio::IfWatcher};
use libp2p::core::transport::{ListenerId, TransportEvent};
use quinn::Endpoint;

use super::{
    handshake::{Handshake, Handshakes},
    multiaddress,
};

pub(super) type Event = TransportEvent<Handshake, io::Error>;
pub(super) type Events = BoxStream<'static, Event>;

/// The events of a listener, which end when its endpoint is closed.
pub(super) fn events(
    listener_id: ListenerId,
    own: SocketAddr,
    endpoint: Endpoint,
    handshakes: Handshakes,
) -> io::Result<Events> {
    // `accepting` is dropped when the endpoint closes, which ends the address events too.
    let (accepting, closed) = oneshot::channel::<()>();
    let inbound = stream::unfold((endpoint, accepting), |state| async {
        Some((state.0.accept().await?, state))
    });
    let inbound = inbound.filter_map(move |incoming| {
        let local_addr = multiaddress(own);
        let send_back_addr = multiaddress(incoming.remote_address());
        let upgrade = handshakes.accept(incoming);
        ready(upgrade.map(|upgrade| Event::Incoming {
            listener_id,
            upgrade,
            local_addr,
            send_back_addr,
        }))
    });

    let end = stream::iter([Event::ListenerClosed {
        listener_id,
        reason: Ok(()),
    }]);
    Ok(
        stream::select(addresses(listener_id, own)?.take_until(closed), inbound)
            .chain(end)
            .boxed(),
    )
}

/// The listener's one address, or those of all interfaces as they come and go.
fn addresses(listener_id: ListenerId, own: SocketAddr) -> io::Result<Events> {
    if !own.ip().is_unspecified() {
        return Ok(stream::iter([Event::NewAddress {
            listener_id,
            listen_addr: multiaddress(own),
        }])
        .boxed());
    }

    let listen_address = move |ip| {
        let address = SocketAddr::new(ip, own.port());
        (address.is_ipv4() == own.is_ipv4()).then(|| multiaddress(address))
    };
    let event = move |change| match change {
        Ok(IfEvent::Up(net)) => Some(Event::NewAddress {
            listener_id,
            listen_addr: listen_address(net.addr())?,
        }),
        Ok(IfEvent::Down(net)) => Some(Event::AddressExpired {
            listener_id,
            listen_addr: listen_address(net.addr())?,
        }),
        Err(error) => Some(Event::ListenerError { listener_id, error }),
    };
    Ok(IfWatcher::new()?
        .filter_map(move |change| ready(event(change)))
        .boxed())
}
