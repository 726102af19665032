//! Opens the client's connections: DNS, the address filter, TCP or a Unix socket, a proxy's tunnel,
//! then TLS.

use std::{
    future::ready,
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::future::BoxFuture;
use hyper::{Uri, header::HeaderValue};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder, MaybeHttpsStream};
use hyper_util::{
    client::legacy::connect::{Connected, Connection, HttpConnector, proxy::Tunnel},
    rt::TokioIo,
};
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::UnixStream,
    sync::Semaphore,
};
use tower::{BoxError, Service, ServiceExt, service_fn, util::BoxCloneSyncService};

use ipfs_kit_base::{platform, spawn_blocking};

use super::{ClientOptions, IpFilter, proxy::EnvironmentProxy, trust};
use crate::{WebError, error::root_cause};

/// Maximum concurrent DNS lookups. Each blocks a thread until the name server answers, even after
/// its request has timed out.
const MAX_LOOKUPS: usize = 16;
/// The time limit for resolving a host that a proxy will dial. Such networks often have no DNS for
/// outside names.
const PROXIED_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Connection for Box<dyn Stream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

/// A connection before TLS.
type Plain = TokioIo<Box<dyn Stream>>;

/// Opens connections for hyper's pool, within the connect timeout.
#[derive(Clone)]
pub(super) struct Connector {
    https: HttpsConnector<BoxCloneSyncService<Uri, Plain, BoxError>>,
    timeout: Duration,
}

impl Connector {
    pub(super) fn new(options: ClientOptions) -> Result<Connector, WebError> {
        let tls = trust::config(options.ca_file.as_deref())?;
        let timeout = options.connect_timeout;
        let is_for_upgrades = options.is_for_upgrades;

        let dialer = Arc::new(Dialer {
            https_proxy: EnvironmentProxy::read().filter(|_| options.uses_https_proxy),
            options,
            lookups: Arc::new(Semaphore::new(MAX_LOOKUPS)),
        });
        let plain = BoxCloneSyncService::new(service_fn(move |uri| dialer.clone().dial(uri)));

        let https = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1();
        let https = match is_for_upgrades {
            true => https.wrap_connector(plain),
            false => https.enable_http2().wrap_connector(plain),
        };
        Ok(Connector { https, timeout })
    }
}

impl Service<Uri> for Connector {
    type Response = MaybeHttpsStream<Plain>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.https.poll_ready(cx)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connecting = tokio::time::timeout(self.timeout, self.https.call(uri));
        Box::pin(async move {
            connecting
                .await
                .map_err(|_| io::Error::other("connection timed out"))?
        })
    }
}

/// Opens [`Plain`] connections, directly or through the proxy.
struct Dialer {
    options: ClientOptions,
    https_proxy: Option<EnvironmentProxy>,
    lookups: Arc<Semaphore>,
}

/// A proxy that tunnels one connection.
struct Proxy {
    uri: Uri,
    authorization: Option<HeaderValue>,
    /// The filter for the proxy's own address.
    filter: Option<IpFilter>,
}

const BLOCKED: &str = "blocked by the address filter";

impl Dialer {
    async fn dial(self: Arc<Self>, uri: Uri) -> Result<Plain, BoxError> {
        let Some(proxy) = self.proxy_for(&uri).await? else {
            let filter = self.options.filter.clone();
            return self.dial_directly(uri, filter).await;
        };

        // Without a port the tunnel would use 443 for plain HTTP too.
        let default_port = if uri.scheme_str() == Some("http") {
            80
        } else {
            443
        };
        let port = uri.port_u16().unwrap_or(default_port);
        let target: Uri = format!("{}:{port}", uri.host().unwrap_or_default()).parse()?;

        let name = proxy.uri.clone();
        let tunnel = self.tunnel(proxy, target).await;
        tunnel.map_err(|reason| format!("the proxy {name} failed: {reason}").into())
    }

    /// The proxy through which `uri` is reached, if any.
    async fn proxy_for(&self, uri: &Uri) -> Result<Option<Proxy>, BoxError> {
        if let Some(proxy) = self.options.proxy.clone() {
            return Ok(Some(Proxy {
                uri: proxy,
                authorization: None,
                filter: self.options.filter.clone(),
            }));
        }

        let route = self.https_proxy.as_ref().map(|proxy| proxy.route(uri));
        let Some(proxy) = route.transpose()?.flatten() else {
            return Ok(None);
        };

        // The proxy chooses among the host's addresses, so all of them have to be allowed.
        if let Some(allows) = &self.options.filter {
            let lookup = self.resolve(uri.host().unwrap_or_default());
            let found = tokio::time::timeout(PROXIED_LOOKUP_TIMEOUT, lookup).await;
            let mut addresses = found.into_iter().flatten().flatten();
            if !addresses.all(|address| allows(address.ip().to_canonical())) {
                return Err(BLOCKED.into());
            }
        }
        Ok(Some(Proxy {
            uri: proxy.uri().clone(),
            authorization: proxy.basic_auth().cloned(),
            filter: None,
        }))
    }

    fn tunnel(
        self: Arc<Self>,
        proxy: Proxy,
        target: Uri,
    ) -> BoxFuture<'static, Result<Plain, String>> {
        let dial = move |uri| self.clone().dial_directly(uri, proxy.filter.clone());
        let mut tunnel = Tunnel::new(proxy.uri, service_fn(dial));
        if let Some(authorization) = proxy.authorization {
            tunnel = tunnel.with_auth(authorization);
        }
        Box::pin(tunnel.map_err(|error| root_cause(&error)).oneshot(target))
    }

    async fn dial_directly(
        self: Arc<Self>,
        uri: Uri,
        filter: Option<IpFilter>,
    ) -> Result<Plain, BoxError> {
        if let Some(path) = &self.options.unix_socket {
            return Ok(TokioIo::new(Box::new(UnixStream::connect(path).await?)));
        }

        let mut addresses = self.resolve(uri.host().unwrap_or_default()).await?;
        if let Some(allows) = filter {
            addresses.retain(|address| allows(address.ip().to_canonical()));
            if addresses.is_empty() {
                return Err(BLOCKED.into());
            }
        }

        // Connect to the checked addresses only: a second DNS lookup could return different ones.
        let checked = service_fn(move |_| ready(io::Result::Ok(addresses.clone().into_iter())));
        let mut tcp = HttpConnector::new_with_resolver(checked);
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let stream = tcp.oneshot(uri).await?.into_inner();

        if let Some(limit) = self.options.dead_after {
            let keepalive = TcpKeepalive::new()
                .with_time(limit / 4)
                .with_interval(limit / 4)
                .with_retries(3);
            SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
            // Keep-alives are sent only while no data is unacknowledged. macOS lacks this limit.
            let _ = platform::limit_retransmissions(SockRef::from(&stream), limit);
        }
        Ok(TokioIo::new(Box::new(stream)))
    }

    /// The addresses of a host, with port 0.
    async fn resolve(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(ip) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
            return Ok(vec![(ip, 0).into()]);
        }

        let host = host.to_owned();
        let permit = self.lookups.clone().acquire_owned().await;
        let lookup = spawn_blocking(move || {
            let _permit = permit;
            (host, 0).to_socket_addrs().map(Vec::from_iter)
        });
        lookup.await?
    }
}
