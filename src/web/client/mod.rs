//! A pooled client for HTTP/1 and HTTP/2, with or without TLS.
//!
//! It follows no redirect, and uses the environment's proxy only if its options say so.

mod connector;
mod proxy;
mod trust;

use std::{net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use hyper::header::{HeaderValue, USER_AGENT};
use hyper_util::{
    client::legacy,
    rt::{TokioExecutor, TokioTimer},
};

use super::{
    Body, Request, Response, WebError,
    error::{is_untrusted, root_cause},
};
use connector::Connector;

/// Idle connections kept for each host.
const MAX_IDLE_PER_HOST: usize = 32;
/// An HTTP/2 connection that is silent for this long is pinged, or else later requests would wait
/// on a dead one.
const PING_INTERVAL: Duration = Duration::from_secs(20);

/// Whether a connection to an address is allowed.
pub type IpFilter = Arc<dyn Fn(IpAddr) -> bool + Send + Sync>;

/// Settings of a [`Client`].
#[derive(Clone)]
pub struct ClientOptions {
    /// Certificates to trust beside the system's: authorities, or a server's self-signed one.
    pub ca_file: Option<PathBuf>,
    /// Restricts the addresses to connect to, both literal ones and those that DNS returns.
    pub filter: Option<IpFilter>,
    /// Connects to this socket, whatever host a request names.
    pub unix_socket: Option<PathBuf>,
    /// Tunnels each connection through this HTTP proxy. The filter then sees only the proxy's
    /// address.
    pub proxy: Option<hyper::Uri>,
    /// Without `proxy`, tunnels HTTPS through the proxy in `HTTPS_PROXY`. The filter then sees a
    /// host's addresses if this machine can resolve its name.
    pub uses_https_proxy: bool,
    /// Time limit for DNS, TCP and TLS together.
    pub connect_timeout: Duration,
    /// Ends a TCP connection whose other end acknowledges nothing for this long. It also ends one
    /// whose server pauses in reading a large request, so it is not for uploads.
    pub dead_after: Option<Duration>,
    /// Speaks only HTTP/1, whose connections can become WebSockets.
    pub is_for_upgrades: bool,
}

impl Default for ClientOptions {
    fn default() -> Self {
        ClientOptions {
            ca_file: None,
            filter: None,
            unix_socket: None,
            proxy: None,
            uses_https_proxy: false,
            connect_timeout: Duration::from_secs(5),
            dead_after: None,
            is_for_upgrades: false,
        }
    }
}

/// An HTTP client. Clones share its connections.
#[derive(Clone)]
pub struct Client(Arc<legacy::Client<Connector, Body>>);

impl Client {
    /// Reads the CA file, if there is one. The system's roots are read for the first TLS
    /// connection.
    pub fn new(options: ClientOptions) -> Result<Client, WebError> {
        let client = legacy::Client::builder(TokioExecutor::new())
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .pool_max_idle_per_host(MAX_IDLE_PER_HOST)
            .http2_keep_alive_interval(PING_INTERVAL)
            .build(Connector::new(options)?);
        Ok(Client(Arc::new(client)))
    }

    /// Sends a request with an absolute URI. Only connecting has a time limit.
    pub fn send(&self, mut request: Request) -> BoxFuture<'_, Result<Response, WebError>> {
        Box::pin(async move {
            const AGENT: &str = concat!("ipfs-kit/", env!("CARGO_PKG_VERSION"));
            request
                .headers_mut()
                .entry(USER_AGENT)
                .or_insert(HeaderValue::from_static(AGENT));

            let uri = request.uri().clone();
            match self.0.request(request).await {
                Ok(response) => Ok(response.map(Body::new)),
                Err(error) if error.is_connect() => {
                    let host = uri.host().unwrap_or_default();
                    let address = uri
                        .port()
                        .map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
                    let reason = root_cause(&error);
                    Err(if is_untrusted(&error) {
                        WebError::Untrusted { address, reason }
                    } else {
                        WebError::Unreachable { address, reason }
                    })
                }
                Err(error) => Err(WebError::Broken {
                    reason: root_cause(&error),
                }),
            }
        })
    }
}
