//! Raw negotiated substreams, whose data bypasses the swarm task.
//!
//! `table.rs` selects the connection for a stream class, `behaviour.rs` maintains that table,
//! `trim.rs` selects the connections to close near the limit, `handler.rs` opens and accepts
//! streams on one connection, `proposal.rs` opens them without waiting for the peer, this file has
//! the handle. Invariants: an inbound stream whose queue is full is reset and counted; nothing here
//! waits for a slow receiver.

mod behaviour;
mod handler;
mod proposal;
mod rate;
mod shared;
mod stream;
mod table;
mod trim;

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Weak, atomic::Ordering},
    time::{Duration, Instant},
};

use libp2p::swarm::ConnectionId;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{Mutex as AsyncMutex, mpsc, oneshot};

use ipfs_kit_base::{PeerId, time};

pub use self::rate::RateLimits;
pub use self::stream::{Class, Inbound, Stream};
pub(super) use self::{
    behaviour::{Behaviour, CrowdedAddress},
    proposal::{RawStreams, proposal},
};
use self::{
    shared::{AcceptedProtocol, Connection, HandlerCommand, OpenError, SharedState, StreamGuard},
    table::Pick,
};
use super::{error::NetError, options::Connectivity, peers::Dialer};

/// The time limit of dialling a second connection; after it the stream uses the first.
const SECOND_DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long no second connection is dialled after a failure.
const SECOND_DIAL_COOLDOWN: Duration = Duration::from_secs(30);
/// How long streams wait for hole punching before they use a new relayed connection.
const HOLE_PUNCH_TIMEOUT: Duration = Duration::from_secs(6);
/// Attempts to open a stream when its connection closes meanwhile.
const MAX_ATTEMPTS: usize = 3;

/// Peers whose connections are protected from trimming and idle timeouts, with their tags.
#[derive(Clone, Debug, Default)]
pub(super) struct ProtectedPeers {
    tags: Arc<Mutex<HashMap<PeerId, BTreeSet<String>>>>,
}

impl ProtectedPeers {
    pub(super) fn has(&self, peer: &PeerId) -> bool {
        self.tags.lock().contains_key(peer)
    }

    /// Adds a tag; true when it is the peer's first.
    fn add(&self, peer: PeerId, tag: &str) -> bool {
        let mut tags = self.tags.lock();
        let first = !tags.contains_key(&peer);
        tags.entry(peer).or_default().insert(tag.to_owned());
        first
    }

    /// Removes a tag; true when it was the peer's last.
    fn remove(&self, peer: &PeerId, tag: &str) -> bool {
        let mut tags = self.tags.lock();
        let Some(peer_tags) = tags.get_mut(peer) else {
            return false;
        };
        peer_tags.remove(tag);
        peer_tags.is_empty() && tags.remove(peer).is_some()
    }
}

/// Counts of open connections and streams.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) connections: usize,
    pub(super) inbound: usize,
    pub(super) outbound: usize,
}

/// Locks by peer and class, so that concurrent opens dial once.
type DialLocks = Mutex<HashMap<(PeerId, Option<Class>), Weak<AsyncMutex<()>>>>;

/// Opens and accepts raw streams. Cheap to clone.
#[derive(Clone)]
pub struct Streams {
    shared: Arc<SharedState>,
    protected: ProtectedPeers,
    dial_locks: Arc<DialLocks>,
    /// Peers to which dialling a second connection failed, and the end of their backoff.
    backoffs: Arc<Mutex<HashMap<PeerId, Instant>>>,
    dialer: Dialer,
}

impl Streams {
    /// The handle and its `NetworkBehaviour`.
    pub(super) fn new(
        max_inbound: usize,
        timeout: Duration,
        connectivity: &Connectivity,
        dialer: Dialer,
    ) -> (Self, Behaviour) {
        let shared = Arc::new(SharedState::new(max_inbound, timeout, connectivity.rates));
        let protected = ProtectedPeers::default();
        let per_address = connectivity
            .connections_per_address
            .unwrap_or(Connectivity::PER_ADDRESS);
        let behaviour = Behaviour::new(shared.clone(), protected.clone(), per_address as usize);

        let streams = Streams {
            shared,
            protected,
            dial_locks: Arc::default(),
            backoffs: Arc::default(),
            dialer,
        };
        (streams, behaviour)
    }

    /// Changes the bandwidth limits of bulk streams.
    pub fn set_rates(&self, rates: RateLimits) {
        self.shared.rates.set(rates);
    }

    /// Opens a stream to `peer` with the first of `protocols` that the peer supports; returns its
    /// name. Uses the connection of the class, or dials one when addresses are known; falls back to
    /// any connection to the peer.
    ///
    /// # Errors
    /// [`NetError::NoAddress`], [`NetError::Unreachable`], [`NetError::Unsupported`],
    /// [`NetError::Timeout`], [`NetError::Closed`], [`NetError::Stopped`].
    pub async fn open(
        &self,
        peer: PeerId,
        protocols: &[&'static str],
        class: Class,
    ) -> Result<(&'static str, Stream), NetError> {
        self.open_on(peer, protocols, Some(class)).await
    }

    /// As [`Streams::open`]; without a class, any connection is used and none is assigned a class.
    pub async fn open_on(
        &self,
        peer: PeerId,
        protocols: &[&'static str],
        class: Option<Class>,
    ) -> Result<(&'static str, Stream), NetError> {
        let mut last_error = NetError::Closed { peer };
        for _ in 0..MAX_ATTEMPTS {
            let mut conn = self.connection(peer, class).await?;
            if conn.relayed && !conn.tunnel && self.becomes_direct(&peer, &conn).await {
                conn = self.connection(peer, class).await?;
            }

            match self.open_at(peer, &conn, protocols, class).await {
                Err(error @ NetError::Closed { .. }) => last_error = error,
                result => return result,
            }
        }
        Err(last_error)
    }

    /// Opens a stream on the given connection.
    async fn open_at(
        &self,
        peer: PeerId,
        conn: &Arc<Connection>,
        protocols: &[&'static str],
        class: Option<Class>,
    ) -> Result<(&'static str, Stream), NetError> {
        let (tx, rx) = oneshot::channel();
        let negotiation = async {
            conn.requests
                .send(HandlerCommand::Open(protocols.to_vec(), tx))
                .await
                .ok()?;
            rx.await.ok()
        };

        // The handler limits the negotiation; this timeout covers the wait in its queue.
        let limit = self.shared.timeout * 2;
        match tokio::time::timeout(limit, negotiation).await {
            Ok(Some(Ok((name, io)))) => Ok((
                name,
                Stream::new(
                    io,
                    StreamGuard::outbound(conn),
                    self.shared.rate(peer, class),
                ),
            )),
            Ok(Some(Err(OpenError::Unsupported))) => Err(NetError::Unsupported {
                peer,
                protocols: protocols.join(", "),
            }),
            Ok(Some(Err(OpenError::Io(reason)))) => {
                debug!(%peer, reason, "failed to open a stream");
                Err(NetError::Closed { peer })
            }
            Ok(None) => {
                tokio::task::yield_now().await;
                Err(NetError::Closed { peer })
            }
            Ok(Some(Err(OpenError::Timeout))) => Err(NetError::Timeout {
                what: "opening a stream",
                limit: self.shared.timeout,
            }),
            Err(_) => Err(NetError::Timeout {
                what: "opening a stream",
                limit,
            }),
        }
    }

    /// The connection for a stream of `class`; dials when there is none.
    async fn connection(
        &self,
        peer: PeerId,
        class: Option<Class>,
    ) -> Result<Arc<Connection>, NetError> {
        if let Pick::Use(conn) = self.pick(&peer, class) {
            return Ok(conn);
        }
        if let Pick::DialOr(conn) = self.pick(&peer, class)
            && self.is_backing_off(&peer)
        {
            return Ok(conn);
        }

        // Pick again under the lock: another caller may have dialled meanwhile.
        let dial_lock = self.dial_lock(peer, class);
        let _one_dial = dial_lock.lock().await;
        let dialled = match self.pick(&peer, class) {
            Pick::Use(conn) => return Ok(conn),
            Pick::Dial => self.dialer.dial_known(peer, false).await,
            Pick::DialOr(conn) if self.is_backing_off(&peer) => return Ok(conn),
            Pick::DialOr(conn) => {
                match tokio::time::timeout(SECOND_DIAL_TIMEOUT, self.dialer.dial_known(peer, true))
                    .await
                {
                    Ok(Ok(())) => Ok(()),
                    failed => {
                        debug!(
                            %peer, ?class, ?failed,
                            "no second connection; sharing the first"
                        );
                        self.back_off(peer);
                        return Ok(conn);
                    }
                }
            }
        };
        dialled?;

        match self.pick(&peer, class) {
            Pick::Use(conn) | Pick::DialOr(conn) => Ok(conn),
            Pick::Dial => Err(NetError::Closed { peer }),
        }
    }

    /// Waits for a direct connection to a peer that is connected through a relay; false when there
    /// is none in time.
    async fn becomes_direct(&self, peer: &PeerId, relayed: &Connection) -> bool {
        let until = relayed.opened() + HOLE_PUNCH_TIMEOUT;
        loop {
            let opened = self.shared.opened.notified();
            if self.shared.table().of(peer).any(|conn| !conn.relayed) {
                return true;
            }

            let remaining = until.saturating_sub(time::since_boot());
            if remaining.is_zero() || tokio::time::timeout(remaining, opened).await.is_err() {
                return false;
            }
        }
    }

    fn is_backing_off(&self, peer: &PeerId) -> bool {
        let backoffs = self.backoffs.lock();
        backoffs.get(peer).is_some_and(|until| time::now() < *until)
    }

    fn back_off(&self, peer: PeerId) {
        let now = time::now();
        let mut backoffs = self.backoffs.lock();
        backoffs.retain(|_, until| now < *until);
        backoffs.insert(peer, now + SECOND_DIAL_COOLDOWN);
    }

    fn pick(&self, peer: &PeerId, class: Option<Class>) -> Pick<Arc<Connection>> {
        self.shared.table().pick(peer, class)
    }

    fn dial_lock(&self, peer: PeerId, class: Option<Class>) -> Arc<AsyncMutex<()>> {
        let mut dial_locks = self.dial_locks.lock();
        if let Some(dial_lock) = dial_locks.get(&(peer, class)).and_then(Weak::upgrade) {
            return dial_lock;
        }

        dial_locks.retain(|_, dial_lock| dial_lock.strong_count() > 0);
        let dial_lock = Arc::new(AsyncMutex::new(()));
        dial_locks.insert((peer, class), Arc::downgrade(&dial_lock));
        dial_lock
    }

    /// Accepts streams of `protocols` from now on, on all connections. The queue holds `bound`
    /// streams; further ones are reset. Dropping the receiver stops accepting; accepting a protocol
    /// again replaces its former receiver.
    pub fn accept(
        &self,
        protocols: &[&'static str],
        class: Class,
        bound: usize,
    ) -> mpsc::Receiver<Inbound> {
        self.accept_on(protocols, Some(class), bound)
    }

    /// As [`Streams::accept`]; streams without a class assign none to their connection.
    pub(super) fn accept_on(
        &self,
        protocols: &[&'static str],
        class: Option<Class>,
        bound: usize,
    ) -> mpsc::Receiver<Inbound> {
        let (queue, receiver) = mpsc::channel(bound.max(1));
        self.shared.accept(
            protocols
                .iter()
                .map(|name| AcceptedProtocol {
                    name,
                    class,
                    queue: queue.clone(),
                })
                .collect(),
        );
        receiver
    }

    /// Tells connected peers at once that protocols whose receiver was dropped are not accepted any
    /// more.
    pub(super) fn forget_closed(&self) {
        self.shared.remove_closed();
        self.shared.refresh_all();
    }

    /// The accepted protocols.
    pub(super) fn accepted(&self) -> Vec<&'static str> {
        self.shared
            .accepted()
            .iter()
            .filter(|protocol| !protocol.queue.is_closed())
            .map(|protocol| protocol.name)
            .collect()
    }

    /// The classes of the connections to a peer, oldest first; `None` for one without a class.
    pub fn classes(&self, peer: &PeerId) -> Vec<Option<Class>> {
        self.shared.table().classes(peer)
    }

    /// The latest connection of a class. Streams on an earlier one may lead to a process that has
    /// been killed, which QUIC notices only after seconds.
    pub fn latest(&self, peer: &PeerId, class: Class) -> Option<ConnectionId> {
        self.shared.table().latest(peer, class).map(|(id, _)| id)
    }

    /// Whether a stream is on an earlier connection than the [latest](Streams::latest) of its
    /// class, or on a relayed one while there is a direct one.
    pub fn is_superseded(&self, peer: &PeerId, class: Class, stream: &Stream) -> bool {
        let table = self.shared.table();
        if stream.guard.conn.relayed {
            return table.of(peer).any(|conn| !conn.relayed);
        }

        table
            .latest(peer, class)
            .is_some_and(|(_, latest)| !stream.guard.is_on(latest))
    }

    /// The open connections and streams.
    pub(super) fn usage(&self) -> Usage {
        let mut usage = Usage::default();
        for conn in self.shared.table().all() {
            usage.connections += 1;
            usage.inbound += conn.inbound.load(Ordering::Relaxed);
            usage.outbound += conn.outbound.load(Ordering::Relaxed);
        }
        usage
    }

    /// How many inbound streams were refused because a queue or a limit was full.
    pub fn refused(&self) -> u64 {
        self.shared.refused.get()
    }

    pub(super) fn refused_counter(&self) -> Counter {
        self.shared.refused.clone()
    }

    /// Protects the peer's connections; true when this is its first tag.
    pub(super) fn protect(&self, peer: PeerId, tag: &str) -> bool {
        let first = self.protected.add(peer, tag);
        if first {
            self.set_keep_alive(&peer, true);
        }
        first
    }

    /// Removes a tag; true when it was the last.
    pub(super) fn unprotect(&self, peer: PeerId, tag: &str) -> bool {
        let last = self.protected.remove(&peer, tag);
        if last {
            self.set_keep_alive(&peer, false);
        }
        last
    }

    /// The peers that are protected with this tag.
    pub(super) fn tagged(&self, tag: &str) -> Vec<PeerId> {
        let tags = self.protected.tags.lock();
        tags.iter()
            .filter(|(_, tags)| tags.contains(tag))
            .map(|(peer, _)| *peer)
            .collect()
    }

    fn set_keep_alive(&self, peer: &PeerId, keep: bool) {
        for conn in self.shared.table().of(peer) {
            conn.keep_alive.store(keep, Ordering::Relaxed);
            let _ = conn.requests.try_send(HandlerCommand::Refresh);
        }
    }
}
