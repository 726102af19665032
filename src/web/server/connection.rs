//! The task of one connection: handshake, requests, timeouts and graceful shutdown.

use std::{
    convert::Infallible,
    future::ready,
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use hyper::{
    Method, StatusCode, Version,
    body::Incoming,
    header::{CONNECTION, HOST, HeaderValue},
    service::service_fn,
    upgrade::OnUpgrade,
};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::sleep,
};
use tokio_util::sync::CancellationToken;
use tower::BoxError;

use ipfs_kit_base::{Tasks, heavy::Metered, time};

use super::{
    Connection, Handler, Protocol,
    activity::{Activity, InFlight, Phase},
    bodies::{RequestBody, ResponseBody},
    socket::{Socket, Stream},
    table::Slot,
};
use crate::{Request, Response};

/// How long a draining connection stays open for a request that may be on its way.
const DRAIN_DELAY: Duration = Duration::from_millis(250);

/// A connection's I/O. It is boxed, so that hyper is compiled once and plain connections are not as
/// large as TLS ones.
trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

struct ConnectionState {
    protocol: Arc<Protocol>,
    handler: Handler,
    activity: Arc<Activity>,
    /// Once cancelled, responses ask the client to close the connection.
    draining: CancellationToken,
    /// Once cancelled, no further request is read.
    closing: CancellationToken,
    /// The pending upgrade of a `CONNECT` request.
    tunnel: Mutex<Option<OnUpgrade>>,
}

/// Spawns the task that serves an accepted connection.
pub(super) fn spawn(
    stream: Stream,
    slot: Slot,
    protocol: Arc<Protocol>,
    handler: Handler,
    tasks: &Tasks,
) {
    let activity = slot.activity.clone();
    let tracker_token = activity.acceptor.0.connections.token();
    // Polling a token locks it, so each connection polls its own child tokens.
    let draining = activity.acceptor.0.drain.child_token();
    let group = tasks.child();
    let closing = CancellationToken::new();
    let state = Arc::new(ConnectionState {
        protocol,
        handler,
        activity,
        draining,
        closing,
        tunnel: Mutex::default(),
    });

    tasks.spawn_graceful("connection", async move {
        let remote = state.activity.remote;
        tokio::select! {
            biased;
            () = state.activity.abort.cancelled() => {}
            phase = state.timed_out() => {
                debug!(?remote, ?phase, "a connection timed out");
            }
            () = state.stopped(&group) => {}
            ended = state.run(Socket::new(stream, slot)) => match ended {
                // The socket is closed by now, unless a handler has it.
                Ok(()) => state.activity.upgraded.store(true, Relaxed),
                Err(error) => debug!(?remote, %error, "a connection failed"),
            },
        }
        drop(tracker_token);
    });
}

impl ConnectionState {
    /// Negotiates TLS and the HTTP version, serves the connection, and then its tunnel if it opened
    /// one.
    async fn run(self: &Arc<Self>, socket: Socket) -> Result<(), BoxError> {
        let options = &self.protocol.options;
        let (is_http2, io): (_, Box<dyn Io>) = match &options.tls {
            Some(tls) => {
                let stream = Box::new(Box::pin(tls.0.accept(socket)).await?);
                (stream.get_ref().1.alpn_protocol() == Some(b"h2"), stream)
            }
            None => tokio::select! {
                biased;
                is_http2 = socket.begins_http2() => (is_http2?, Box::new(socket)),
                () = self.closing.cancelled() => return Ok(()),
            },
        };

        self.serve(io, is_http2, options.tunnels).await?;

        let tunnel = self.tunnel.lock().take();
        if let Some(tunnel) = tunnel {
            let io = Box::new(TokioIo::new(tunnel.await?));
            self.serve(io, false, false).await?;
        }
        Ok(())
    }

    fn serve(
        self: &Arc<Self>,
        io: Box<dyn Io>,
        is_http2: bool,
        tunnels: bool,
    ) -> BoxFuture<'_, hyper::Result<()>> {
        let state = self.clone();
        let io = TokioIo::new(io);
        let service = service_fn(move |request| state.clone().respond(request, tunnels));

        if is_http2 {
            let http = Box::pin(self.protocol.http2.serve_connection(io, service));
            self.drive(http, |http| http.graceful_shutdown())
        } else {
            let http = Box::pin(
                self.protocol
                    .http1
                    .serve_connection(io, service)
                    .with_upgrades(),
            );
            self.drive(http, |http| http.graceful_shutdown())
        }
    }

    /// Runs hyper's connection to its end, and tells it when to `close`.
    fn drive<C: Future<Output: Send> + Send + 'static>(
        &self,
        mut http: Pin<Box<C>>,
        close: fn(Pin<&mut C>),
    ) -> BoxFuture<'_, C::Output> {
        Box::pin(async move {
            tokio::select! {
                biased;
                ended = &mut http => return ended,
                () = self.closing.cancelled() => close(http.as_mut()),
            }
            http.await
        })
    }

    /// Passes a request to the handler, with bodies that track the connection's activity.
    fn respond(
        self: Arc<Self>,
        mut request: Request<Incoming>,
        tunnels: bool,
    ) -> impl Future<Output = Result<Response<ResponseBody>, Infallible>> {
        let in_flight = InFlight::new(&self.activity);
        let version = request.version();
        let is_http2 = version == Version::HTTP_2;
        if is_http2
            && let Some(Ok(host)) = request.uri().authority().map(|host| host.as_str().parse())
        {
            request.headers_mut().insert(HOST, host);
        }

        let response = if tunnels && !is_http2 && request.method() == Method::CONNECT {
            *self.tunnel.lock() = Some(hyper::upgrade::on(request));
            ready(Response::default()).boxed()
        } else {
            let connection = Connection {
                remote: self.activity.remote,
                tls: self.protocol.options.tls.is_some(),
            };
            (self.handler)(
                request.map(|body| RequestBody::wrap(body, &self.activity)),
                connection,
            )
        };

        Metered::new(response, Future::poll).map(move |mut response| {
            if !is_http2
                && self.draining.is_cancelled()
                && response.status() != StatusCode::SWITCHING_PROTOCOLS
            {
                response
                    .headers_mut()
                    .insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok(ResponseBody::wrap(response, version, in_flight))
        })
    }

    /// Resolves when the client has made the server wait for too long.
    async fn timed_out(&self) -> Phase {
        let options = &self.protocol.options;
        let stall_timeout = options.stall_timeout.unwrap_or(Duration::MAX);

        loop {
            let (phase, waited) = self.activity.phase(time::now());
            let is_kept_alive = phase == Phase::Idle && !self.closing.is_cancelled();
            let limit = match phase {
                Phase::New => options.header_timeout,
                Phase::Idle if is_kept_alive => options.idle_timeout,
                Phase::Idle | Phase::Stalled => stall_timeout,
                Phase::Working => Duration::MAX,
            };

            if waited < limit {
                // The phase may change meanwhile, so wake before any other phase could time out.
                let delay = (limit - waited)
                    .min(stall_timeout)
                    .min(options.idle_timeout);
                sleep(delay).await;
            } else if is_kept_alive {
                // Close gracefully: HTTP/2 may still hold the end of a response.
                self.activity.progress();
                self.closing.cancel();
            } else {
                return phase;
            }
        }
    }

    /// Begins a graceful close when the acceptor is drained or `tasks` are stopped. Resolves when
    /// the grace period after stopping `tasks` has passed.
    async fn stopped(&self, tasks: &Tasks) {
        tokio::select! {
            () = self.draining.cancelled().then(|()| sleep(DRAIN_DELAY)) => {}
            () = tasks.stopped() => {}
        }
        self.closing.cancel();

        tasks.stopped().await;
        sleep(self.protocol.options.grace).await;
    }
}
