//! Decides which addresses are dialled and accepted, before any handshake.
//!
//! [`Gate`] wraps all transports. [`Resolved`] is layered below the DNS resolver, and applies the
//! same rules to the IP address of a name.

use std::{
    collections::HashMap,
    io,
    net::IpAddr,
    panic::AssertUnwindSafe,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, ready},
};

use futures::FutureExt;
use libp2p::{
    Transport,
    core::{
        Endpoint,
        muxing::StreamMuxerBox,
        transport::{Boxed, DialOpts, ListenerId, PortUse, TransportError, TransportEvent},
    },
};
use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::{Multiaddr, PeerId};

use super::Connections;
use crate::{address, options::Profile, peers::AddressBook};

/// One IP address may use the limit of pending inbound connections divided by this, but at least
/// [`MIN_PENDING`].
const PENDING_SHARE: u32 = 4;
const MIN_PENDING: u32 = 8;

/// Why an address is dialled.
#[derive(Clone, Copy, Default)]
struct Purpose {
    /// The operator or the cluster gave the address.
    trusted: bool,
    /// The dial is a dial-back, to an address that any peer may have chosen.
    autonat: bool,
}

tokio::task_local! {
    /// The purpose of the dial that is being polled. The resolver has no other way to pass it down.
    static PURPOSE: Purpose;
}

/// Checks whether `address` may be dialled, and records the dial if so.
fn check(
    book: &AddressBook,
    address: &Multiaddr,
    purpose: Purpose,
) -> Result<(), TransportError<io::Error>> {
    let reason = if book.filters.deny(address) {
        "an address filter excludes it; run `ipfs-kit swarm filters ls` to list the filters"
    } else if !purpose.trusted && !book.may_dial(address) {
        "`network.profile` excludes such addresses when they come from other peers; connect to \
         the full address to allow it"
    } else if purpose.autonat && !address::is_public(address) {
        "AutoNAT tests public addresses only"
    } else {
        book.dialled(address);
        return Ok(());
    };
    Err(TransportError::Other(io::Error::new(
        io::ErrorKind::PermissionDenied,
        reason,
    )))
}

/// Turns a panic into an error: the swarm would otherwise count the connection as pending for ever.
/// libp2p-dns 0.45 panics over a response whose addresses are outside the answer section.
async fn catch_panic<T>(pending: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let caught = AssertUnwindSafe(pending).catch_unwind().await;
    let reason = "a response from the peer or the name server made libp2p panic; see the \
     daemon's standard error for details";
    caught.unwrap_or_else(|_| Err(io::Error::other(reason)))
}

/// Refuses this node's own addresses, those that a filter or the profile excludes, and too many
/// handshakes of one address.
pub(super) struct Gate {
    inner: Connections,
    book: Arc<AddressBook>,
    /// Whether to dial public addresses from the listen port: the peer then sees the port at which
    /// a router lets others in.
    reuse_port: bool,
    /// Each pending inbound connection holds a reference to the entry of its origin.
    pending: HashMap<IpAddr, Weak<()>>,
    max_pending: usize,
}

impl Gate {
    pub(super) fn new(
        inner: Connections,
        book: Arc<AddressBook>,
        profile: Profile,
        pending_connections: u32,
    ) -> Self {
        let max_pending = (pending_connections / PENDING_SHARE).max(MIN_PENDING) as usize;
        Gate {
            inner,
            book,
            reuse_port: profile.is_public(),
            pending: HashMap::new(),
            max_pending,
        }
    }

    /// A permit for the handshake of an inbound connection.
    fn admit(&mut self, from: &Multiaddr) -> Option<Arc<()>> {
        if self.book.filters.deny(from) {
            return None;
        }
        let Some(origin) = address::ip(from).and_then(address::origin) else {
            return Some(Arc::default());
        };

        if let Some(permit) = self.pending.get(&origin).and_then(Weak::upgrade) {
            return (Arc::strong_count(&permit) <= self.max_pending).then_some(permit);
        }

        self.pending.retain(|_, permit| permit.strong_count() > 0);
        let permit = Arc::default();
        self.pending.insert(origin, Arc::downgrade(&permit));
        Some(permit)
    }
}

impl Transport for Gate {
    type Output = (PeerId, StreamMuxerBox);
    type Error = io::Error;
    type ListenerUpgrade = <Connections as Transport>::ListenerUpgrade;
    type Dial = <Connections as Transport>::Dial;

    fn listen_on(
        &mut self,
        id: ListenerId,
        address: Multiaddr,
    ) -> Result<(), TransportError<io::Error>> {
        self.inner.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner.remove_listener(id)
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        mut opts: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        if opts.role == Endpoint::Dialer && self.book.is_own(&address) {
            return Err(TransportError::Other(io::Error::other(
                "this is the node's own listen address",
            )));
        }

        // Only dial-backs request a new port: those of the AutoNAT server, and those to a relayed
        // peer.
        let purpose = Purpose {
            trusted: self.book.is_trusted(&address),
            autonat: opts.port_use == PortUse::New,
        };
        check(&self.book, &address, purpose)?;

        // After a restart a node can reset its former QUIC connections only at the listen port. An
        // introduced peer dials that port at the same time; over TCP both would begin the same
        // handshake.
        let reuse = address::is_quic(&address)
            || (self.reuse_port
                && address::is_public(&address)
                && !self.book.is_introduced(&address));
        if opts.role == Endpoint::Dialer && !reuse {
            // Reusing the listen port would fail for a second connection to the same address.
            opts.port_use = PortUse::New;
        }

        let dial = PURPOSE.sync_scope(purpose, || self.inner.dial(address, opts))?;
        Ok(Box::pin(PURPOSE.scope(purpose, catch_panic(dial))))
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, Self::Error>> {
        loop {
            let event = ready!(Pin::new(&mut self.inner).poll(cx));
            let TransportEvent::Incoming { send_back_addr, .. } = &event else {
                return Poll::Ready(event);
            };

            // Dropping the event closes the connection.
            if let Some(permit) = self.admit(send_back_addr) {
                return Poll::Ready(event.map_upgrade(|handshake| -> Self::ListenerUpgrade {
                    Box::pin(async move {
                        let _permit = permit;
                        catch_panic(handshake).await
                    })
                }));
            }
        }
    }
}

/// A transport below the DNS resolver that applies the rules of [`Gate`] to resolved addresses.
pub(super) struct Resolved<O> {
    /// Shared by successive resolvers.
    pub(super) inner: Arc<Mutex<Boxed<O>>>,
    pub(super) book: Arc<AddressBook>,
}

impl<O> Resolved<O> {
    fn inner(&self) -> MutexGuard<'_, Boxed<O>> {
        self.inner.lock()
    }
}

impl<O> Transport for Resolved<O> {
    type Output = O;
    type Error = io::Error;
    type ListenerUpgrade = <Boxed<O> as Transport>::ListenerUpgrade;
    type Dial = <Boxed<O> as Transport>::Dial;

    fn listen_on(
        &mut self,
        id: ListenerId,
        address: Multiaddr,
    ) -> Result<(), TransportError<io::Error>> {
        self.inner().listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner().remove_listener(id)
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        opts: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        let purpose = PURPOSE.try_get().unwrap_or_default();
        check(&self.book, &address, purpose)?;
        self.inner().dial(address, opts)
    }

    fn poll(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Pin::new(&mut *self.inner()).poll(cx)
    }
}
