//! The addresses at which peers see this node: candidates for AutoNAT to test, and for hole
//! punching.
//!
//! libp2p's identify replaces the port that a peer saw by the listen port. Behind a router that
//! chooses ports, only the port that was seen lets others in.

use std::{
    collections::VecDeque,
    convert::Infallible,
    num::NonZeroUsize,
    task::{Context, Poll, Waker},
};

use libp2p::swarm::{ConnectionId, FromSwarm, NetworkBehaviour, ToSwarm, dummy};
use lru::LruCache;

use ipfs_kit_base::{Multiaddr, PeerId};

/// The maximum number of addresses between two calls of [`Behaviour::forget`]. A router that
/// chooses a different port for each peer produces many, all useless.
const MAX_ADDRESSES: NonZeroUsize = NonZeroUsize::new(16).expect("it is not zero");

/// Tells the other behaviours about observed addresses.
pub(crate) struct Behaviour {
    seen: LruCache<Multiaddr, ()>,
    queue: VecDeque<Multiaddr>,
    waker: Option<Waker>,
}

impl Default for Behaviour {
    fn default() -> Self {
        Behaviour {
            seen: LruCache::new(MAX_ADDRESSES),
            queue: VecDeque::new(),
            waker: None,
        }
    }
}

impl Behaviour {
    /// Records the address at which a peer sees a connection that this node dialled from its listen
    /// port.
    pub(crate) fn add(&mut self, address: Multiaddr) {
        if self.seen.get(&address).is_none() && self.seen.len() >= MAX_ADDRESSES.get() {
            return;
        }

        self.seen.put(address.clone(), ());
        self.queue.push_back(address);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Forgets all addresses, because the router's address may have changed.
    pub(crate) fn forget(&mut self) {
        self.seen.clear();
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = dummy::ConnectionHandler;
    type ToSwarm = Infallible;

    crate::swarm::forward::forward_connections!(|_, _| dummy::Behaviour);

    fn on_swarm_event(&mut self, _: FromSwarm<'_>) {}

    fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, event: Infallible) {
        match event {}
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<Infallible, Infallible>> {
        match self.queue.pop_front() {
            Some(address) => Poll::Ready(ToSwarm::NewExternalAddrCandidate(address)),
            None => {
                self.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}
