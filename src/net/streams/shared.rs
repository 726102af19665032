//! State shared by the [`super::Streams`] handle, the behaviour and the connection handlers.

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use libp2p::swarm::ConnectionId;
use parking_lot::{Mutex, MutexGuard, RwLock};
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{Notify, mpsc, oneshot};

use ipfs_kit_base::{Multiaddr, PeerId, time};

use super::{
    super::address,
    Class, Inbound, RateLimits,
    rate::{Rates, StreamRate},
    table::ConnectionTable,
};

/// The capacity of one connection handler's command queue.
pub(super) const OPEN_QUEUE: usize = 256;

/// Why a connection could not open a stream.
#[derive(Debug)]
pub(crate) enum OpenError {
    Unsupported,
    Timeout,
    Io(String),
}

/// A command to a connection handler.
#[derive(Debug)]
pub(super) enum HandlerCommand {
    /// Opens a stream with the first of the protocols that the peer supports.
    Open(Vec<&'static str>, StreamReply),
    /// Wakes the handler after a change of the accepted protocols or of `keep_alive`.
    Refresh,
}

/// The reply channel of [`HandlerCommand::Open`].
pub(crate) type StreamReply = oneshot::Sender<Result<(&'static str, libp2p::Stream), OpenError>>;

/// A connection in the table.
#[derive(Debug)]
pub(super) struct Connection {
    /// The command queue of its handler.
    pub(super) requests: mpsc::Sender<HandlerCommand>,
    /// Keeps the connection open when idle.
    pub(super) keep_alive: AtomicBool,
    /// Open inbound streams.
    pub(super) inbound: AtomicUsize,
    /// Open outbound streams.
    pub(super) outbound: AtomicUsize,
    /// The peer's IP address.
    pub(super) ip: Option<IpAddr>,
    /// The connection runs through a relay, which limits its time and bytes.
    pub(super) relayed: bool,
    /// The connection is a [tunnel](crate::transport::tunnels), so hole punching has already
    /// failed.
    pub(super) tunnel: bool,
    /// The connection was selected by `trim.rs` and is closing.
    pub(super) closing: AtomicBool,
    /// When the connection was opened, in milliseconds since boot.
    opened_ms: u64,
    /// When a stream last opened or closed, in milliseconds since boot.
    used_ms: AtomicU64,
}

impl Connection {
    pub(super) fn new(
        requests: mpsc::Sender<HandlerCommand>,
        remote: &Multiaddr,
        relayed: bool,
    ) -> Self {
        let now = now_ms();
        Connection {
            requests,
            keep_alive: AtomicBool::new(false),
            inbound: AtomicUsize::new(0),
            outbound: AtomicUsize::new(0),
            ip: address::ip(remote),
            relayed,
            tunnel: address::is_tunnel(remote),
            closing: AtomicBool::new(false),
            opened_ms: now,
            used_ms: AtomicU64::new(now),
        }
    }

    /// When the connection was opened, as time since boot.
    pub(super) fn opened(&self) -> Duration {
        Duration::from_millis(self.opened_ms)
    }

    /// When a stream last opened or closed, as time since boot.
    pub(super) fn last_used(&self) -> Duration {
        Duration::from_millis(self.used_ms.load(Ordering::Relaxed))
    }
}

fn now_ms() -> u64 {
    time::since_boot().as_millis() as u64
}

/// An accepted protocol and the queue of its streams.
#[derive(Clone, Debug)]
pub(super) struct AcceptedProtocol {
    pub(super) name: &'static str,
    pub(super) class: Option<Class>,
    pub(super) queue: mpsc::Sender<Inbound>,
}

/// State shared by the handle, the behaviour and the connection handlers.
#[derive(Debug)]
pub(super) struct SharedState {
    accepted: RwLock<Arc<[AcceptedProtocol]>>,
    table: Mutex<ConnectionTable<ConnectionId, Arc<Connection>>>,
    /// Notified when a connection was opened.
    pub(super) opened: Notify,
    /// Inbound streams refused because a queue or a limit was full.
    pub(super) refused: Counter,
    /// Limits of the bytes that bulk streams carry.
    pub(super) rates: Rates,
    /// Concurrent inbound streams of one connection.
    pub(super) max_inbound: usize,
    /// The time limit of a negotiation.
    pub(super) timeout: std::time::Duration,
}

impl SharedState {
    pub(super) fn new(max_inbound: usize, timeout: std::time::Duration, rates: RateLimits) -> Self {
        SharedState {
            accepted: RwLock::new(Arc::from([])),
            table: Mutex::default(),
            opened: Notify::new(),
            refused: Counter::default(),
            rates: Rates::new(rates),
            max_inbound,
            timeout,
        }
    }

    /// The rate limits of a new stream. Only bulk streams have any.
    pub(super) fn rate(&self, peer: PeerId, class: Option<Class>) -> Option<Box<StreamRate>> {
        (class == Some(Class::Bulk)).then(|| self.rates.stream(peer))
    }

    pub(super) fn table(&self) -> MutexGuard<'_, ConnectionTable<ConnectionId, Arc<Connection>>> {
        self.table.lock()
    }

    /// The accepted protocols.
    pub(super) fn accepted(&self) -> Arc<[AcceptedProtocol]> {
        self.accepted.read().clone()
    }

    /// Adds accepted protocols, replaces former receivers of the same ones, and wakes all
    /// connection handlers.
    pub(super) fn accept(&self, added: Vec<AcceptedProtocol>) {
        {
            let mut accepted = self.accepted.write();
            let kept = accepted.iter().filter(|old| {
                !old.queue.is_closed() && !added.iter().any(|new| new.name == old.name)
            });
            *accepted = kept.cloned().chain(added.iter().cloned()).collect();
        }
        self.refresh_all();
    }

    /// Removes protocols whose receiver was dropped.
    pub(super) fn remove_closed(&self) {
        let mut accepted = self.accepted.write();
        *accepted = accepted
            .iter()
            .filter(|old| !old.queue.is_closed())
            .cloned()
            .collect();
    }

    /// Wakes all connection handlers.
    pub(super) fn refresh_all(&self) {
        for conn in self.table().all() {
            // A full queue means that the handler is about to run anyway.
            let _ = conn.requests.try_send(HandlerCommand::Refresh);
        }
    }
}

/// Counts an open stream of a connection until it is dropped.
#[derive(Debug)]
pub(super) struct StreamGuard {
    pub(super) conn: Arc<Connection>,
    inbound: bool,
}

impl StreamGuard {
    /// A guard for an inbound stream; `None` when the connection has `max` already.
    pub(super) fn inbound(conn: &Arc<Connection>, max: usize) -> Option<Self> {
        if conn.inbound.fetch_add(1, Ordering::Relaxed) >= max {
            conn.inbound.fetch_sub(1, Ordering::Relaxed);
            return None;
        }

        conn.used_ms.store(now_ms(), Ordering::Relaxed);
        Some(StreamGuard {
            conn: conn.clone(),
            inbound: true,
        })
    }

    /// A guard for an outbound stream.
    pub(super) fn outbound(conn: &Arc<Connection>) -> Self {
        conn.outbound.fetch_add(1, Ordering::Relaxed);
        conn.used_ms.store(now_ms(), Ordering::Relaxed);
        StreamGuard {
            conn: conn.clone(),
            inbound: false,
        }
    }

    pub(super) fn is_on(&self, conn: &Arc<Connection>) -> bool {
        Arc::ptr_eq(&self.conn, conn)
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        let open = if self.inbound {
            &self.conn.inbound
        } else {
            &self.conn.outbound
        };
        open.fetch_sub(1, Ordering::Relaxed);
        self.conn.used_ms.store(now_ms(), Ordering::Relaxed);
    }
}
