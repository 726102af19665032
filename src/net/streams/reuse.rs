//! Keeps one finished outbound stream on a connection for the next request, which saves the round trip of a negotiation.

use std::{
    sync::PoisonError,
    time::{Duration, Instant},
};

use super::{Stream, Streams, shared::StreamGuard, table::Pick};
use crate::base::{PeerId, time};

/// How long after its negotiation a stream is used again. Only new streams postpone a connection's idle timeout.
const MAX_AGE: Duration = Duration::from_secs(45);

/// A stream between two requests.
#[derive(Debug)]
pub(super) struct Parked {
    protocol: &'static str,
    opened: Instant,
    io: libp2p::Stream,
}

impl Stream {
    /// Keeps a stream without a class for [`Streams::unpark`]. Returns the one that it replaces, to be closed.
    pub(in crate::net) fn park(mut self, protocol: &'static str, opened: Instant) -> Option<libp2p::Stream> {
        self.ignore_for_keep_alive();
        let mut slot = self.guard.conn.parked.lock().unwrap_or_else(PoisonError::into_inner);
        slot.replace(Box::new(Parked { protocol, opened, io: self.io })).map(|former| former.io)
    }
}

impl Streams {
    /// The stream that was parked on the peer's connection, and when it was opened. The peer may have closed it.
    pub(in crate::net) fn unpark(&self, peer: PeerId, protocol: &'static str) -> Option<(Stream, Instant)> {
        let Pick::Use(conn) = self.pick(&peer, None) else { return None };
        let usable = |parked: &mut Box<Parked>| parked.protocol == protocol && time::now() < parked.opened + MAX_AGE;
        let Parked { opened, io, .. } = *conn.parked.lock().unwrap_or_else(PoisonError::into_inner).take_if(usable)?;
        Some((Stream { io, guard: StreamGuard::outbound(&conn), rate: self.shared.rate(peer, None) }, opened))
    }
}
