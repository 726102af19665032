//! Accepts connections and serves HTTP/1 and HTTP/2 on them.
//!
//! [`activity`] tracks which side each connection waits for. Timeouts ([`connection`]) and the
//! choice of connections to close at the limit ([`table`]) both follow from that.

mod activity;
mod bodies;
mod connection;
mod local_callers;
mod socket;
mod table;
mod tls;

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::TokioExecutor;
use rustix::{
    io::Errno,
    process::{Resource, getrlimit},
};
use tokio::sync::Mutex;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use ipfs_kit_base::{
    Tasks,
    retry::{self, Retry},
};

use super::{Request, Response};
use socket::Accepting;
use table::Table;

pub use local_callers::LocalCallers;
pub use socket::Listener;
pub use tls::Tls;

/// Concurrent requests on one HTTP/2 connection.
const MAX_STREAMS: u32 = 128;

/// Limits of a [`Server`].
#[derive(Clone, Debug)]
pub struct ServerOptions {
    pub tls: Option<Tls>,
    /// Maximum number of open connections. It is capped at two thirds of the open-file limit.
    pub max_connections: usize,
    /// Timeout for the TLS handshake and the first request's headers together.
    pub header_timeout: Duration,
    /// Timeout from the end of a response to the end of the next request's headers.
    pub idle_timeout: Duration,
    /// How long a client may neither read a response nor send a body.
    pub stall_timeout: Option<Duration>,
    /// The buffer size in each direction, which also limits a request's headers. At least 8 KiB.
    pub buffer_bytes: usize,
    /// How long requests may run on after the tasks were stopped.
    pub grace: Duration,
    /// Whether `CONNECT` opens a tunnel. It leads to this server, whatever host it names.
    pub tunnels: bool,
}

impl Default for ServerOptions {
    fn default() -> Self {
        ServerOptions {
            tls: None,
            max_connections: 16_384,
            header_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(120),
            stall_timeout: Some(Duration::from_secs(60)),
            buffer_bytes: 64 * 1024,
            grace: Duration::from_millis(300),
            tunnels: false,
        }
    }
}

/// The other end of a connection. `uid` is its account, if it is known to be on this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remote {
    Tcp {
        address: SocketAddr,
        uid: Option<u32>,
    },
    Unix {
        uid: Option<u32>,
    },
}

/// The connection that a request came on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connection {
    pub remote: Remote,
    pub tls: bool,
}

/// Answers requests. An HTTP/2 request has its authority copied to the `Host` header.
pub type Handler = Arc<dyn Fn(Request, Connection) -> BoxFuture<'static, Response> + Send + Sync>;

/// Wraps a function as a [`Handler`].
pub fn handler<F>(respond: impl Fn(Request, Connection) -> F + Send + Sync + 'static) -> Handler
where
    F: Future<Output = Response> + Send + 'static,
{
    Arc::new(move |request, connection| Box::pin(respond(request, connection)))
}

/// Counts and drains the connections of an accept loop. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Acceptor(Arc<AcceptorState>);

#[derive(Debug, Default)]
struct AcceptorState {
    connections: TaskTracker,
    in_flight: AtomicUsize,
    #[cfg(test)]
    requests: std::sync::atomic::AtomicU64,
    drain: CancellationToken,
    abort: CancellationToken,
}

impl Acceptor {
    /// Open connections, without those that were upgraded to another protocol.
    pub fn connections(&self) -> usize {
        self.0.connections.len()
    }

    /// Requests whose response has not ended.
    pub fn in_flight(&self) -> usize {
        self.0.in_flight.load(Relaxed)
    }

    /// Requests so far.
    #[cfg(test)]
    pub(crate) fn requests(&self) -> u64 {
        self.0.requests.load(Relaxed)
    }

    /// Stops accepting permanently and lets requests finish. Returns false if connections had to be
    /// aborted after `limit`.
    pub async fn drain(&self, limit: Duration) -> bool {
        self.0.drain.cancel();
        self.0.connections.close();

        let finished = tokio::time::timeout(limit, self.0.connections.wait())
            .await
            .is_ok();
        if !finished {
            self.0.abort.cancel();
        }
        finished
    }
}

/// A listener with its limits. Clones share both; the listener closes with the last one.
#[derive(Clone)]
pub struct Server {
    /// The lock is fair, so acceptors take turns.
    listener: Arc<Mutex<Accepting>>,
    table: Arc<Table>,
    protocol: Arc<Protocol>,
}

/// The settings that all connections of a server share.
struct Protocol {
    options: ServerOptions,
    http1: http1::Builder,
    http2: http2::Builder<TokioExecutor>,
}

impl Server {
    pub fn new(listener: impl Into<Listener>, options: ServerOptions) -> Server {
        let listener: Listener = listener.into();
        listener.raise_backlog();

        let mut http1 = http1::Builder::new();
        let mut http2 = http2::Builder::new(TokioExecutor::new());
        http1
            .max_buf_size(options.buffer_bytes)
            .header_read_timeout(None);
        http2
            .max_concurrent_streams(MAX_STREAMS)
            .max_send_buf_size(options.buffer_bytes)
            .max_header_list_size(options.buffer_bytes as u32);

        let descriptors = getrlimit(Resource::Nofile)
            .current
            .map_or(usize::MAX, |limit| limit as usize / 3 * 2);
        let table = Arc::new(Table::new(options.max_connections.min(descriptors)));
        Server {
            listener: Arc::new(Accepting::new(listener).into()),
            table,
            protocol: Arc::new(Protocol {
                options,
                http1,
                http2,
            }),
        }
    }

    /// Serves with one acceptor until `tasks` are stopped.
    pub fn spawn(self, handler: Handler, tasks: &Tasks) {
        let group = tasks.clone();
        tasks.spawn("accept", async move {
            self.accept(handler, &Acceptor::default(), &group).await
        });
    }

    /// Accepts until `acceptor` is drained or `tasks` are stopped. Each connection is one of
    /// `tasks`.
    pub async fn accept(&self, handler: Handler, acceptor: &Acceptor, tasks: &Tasks) {
        let mut retry = Retry::new(retry::REQUEST);
        loop {
            let accepted = tokio::select! {
                biased;
                () = tasks.stopped() => return,
                () = acceptor.0.drain.cancelled() => return,
                accepted = async { self.listener.lock().await.accept().await } => accepted,
            };
            if accepted.is_ok() {
                retry.reset();
            }

            match accepted {
                Ok((stream, remote)) => match self.table.admit(remote, acceptor) {
                    Some(slot) => connection::spawn(
                        stream,
                        slot,
                        self.protocol.clone(),
                        handler.clone(),
                        tasks,
                    ),
                    None => debug!(?remote, "refused a connection: all others are busy"),
                },
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    debug!(%error, "failed to accept a connection");
                    if matches!(
                        Errno::from_io_error(&error),
                        Some(Errno::MFILE | Errno::NFILE)
                    ) {
                        self.table.shed();
                    }
                    retry.wait().await;
                }
            }
        }
    }
}
