//! The path of every request: limits, routing by host, CORS and error pages.

use std::{
    net::{IpAddr, Ipv4Addr},
    pin::pin,
    sync::Arc,
};

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderValue, Method, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use prometheus_client::metrics::{counter::Counter, family::Family};

use ipfs_kit_base::{Cid, HasKind, Kind, deny};
use ipfs_kit_config::gateway::{GatewayOptions, HostKind, Serve};
use ipfs_kit_ipfs::{
    content::Content,
    names::{Name, NameError, Names},
};
use ipfs_kit_node::Node;
use ipfs_kit_web::{Connection, LocalCallers, Remote};

use super::{
    access::{self, TokenCheck},
    compression,
    error::{GatewayError, Result},
    limits::{Limits, is_nearby, visitor},
    pinned::Pinned,
    reply,
    request::{Route, Url, header_text, route},
    routing::{self, RoutingApi},
    sites::Sites,
};

pub(crate) const METHODS: HeaderValue = HeaderValue::from_static("GET, HEAD, OPTIONS");
const ALLOWED_HEADERS: HeaderValue = HeaderValue::from_static(
    "Accept, Cache-Control, Content-Type, If-None-Match, If-Range, Range, User-Agent, \
     X-Requested-With",
);
const EXPOSED_HEADERS: HeaderValue = HeaderValue::from_static(
    "Accept-Ranges, Content-Disposition, Content-Length, Content-Range, Etag, Ipfs-Uri, \
     Retry-After, X-Chunked-Output, X-Ipfs-Path, X-Ipfs-Roots, X-Stream-Output",
);

/// The state that all requests of a gateway share.
pub(super) struct Gateway {
    pub node: Node,
    pub options: GatewayOptions,
    pub content: Content,
    /// A view of the content that never fetches from the network.
    pub stored: Content,
    pub names: Names,
    pub pinned: Pinned,
    pub check_token: TokenCheck,
    pub local_callers: LocalCallers,
    sites: Sites,
    limits: Arc<Limits>,
    routing: Option<RoutingApi>,
    responses: Family<[(&'static str, u16); 1], Counter>,
}

impl Gateway {
    pub(super) fn new(
        node: Node,
        options: GatewayOptions,
        check_token: TokenCheck,
        local_callers: LocalCallers,
    ) -> Self {
        let (content, names) = match options.serve {
            Serve::Local => (node.content().offline(), node.name_service().local()),
            Serve::All | Serve::Cluster => (
                node.content().with_timeout(options.timeout),
                node.name_service().clone(),
            ),
        };

        let names = names.for_sites();
        let limits = Limits::new(&options);
        let responses = Family::default();
        if let Ok(online) = node.online() {
            let mut registry = online.net.lock_metrics();
            let registry = registry.sub_registry_with_prefix("ipfs_kit_gateway");
            registry.register("responses", "Responses of the gateway", responses.clone());
            registry.register(
                "requests",
                "Requests that count for gateway.max_requests",
                limits.in_use.clone(),
            );
        }

        let stored = content.offline();
        let routing = RoutingApi::new(&node).filter(|_| options.routing);
        let sites = Sites::new(names.clone(), &options.hosts);
        Gateway {
            stored,
            node,
            options,
            content,
            names,
            pinned: Pinned::new(),
            check_token,
            local_callers,
            sites,
            limits,
            routing,
            responses,
        }
    }

    /// Answers one request. Errors become responses too.
    pub(super) async fn handle(
        self: Arc<Self>,
        request: Request,
        connection: Connection,
    ) -> Response {
        let (mut request, body) = request.into_parts();
        request.extensions.insert(connection);
        let client: IpAddr = match connection.remote {
            Remote::Tcp { address, .. } => address.ip(),
            Remote::Unix { .. } => Ipv4Addr::LOCALHOST.into(),
        };

        let forwarded = |name: &'static str| {
            header_text(&request.headers, name)?
                .split(',')
                .next()
                .map(str::trim)
        };
        // Only a nearby proxy may set the host. Other clients could poison a cache in front of the
        // gateway.
        let forwarded_host = forwarded("x-forwarded-host").filter(|_| is_nearby(client));
        let host = forwarded_host
            .or(request.uri.authority().map(|authority| authority.as_str()))
            .or(header_text(&request.headers, header::HOST));
        let url = Url {
            https: connection.tls || forwarded("x-forwarded-proto") == Some("https"),
            host: &host.unwrap_or_default().to_ascii_lowercase(),
            path: request.uri.path(),
            query: request.uri.query().unwrap_or_default(),
        };

        let outcome = self
            .limits
            .run(
                visitor(client, &request.headers),
                pin!(self.respond(&request, url, body)),
            )
            .await;
        let mut response = outcome.unwrap_or_else(|error| reply::failure(&request, url, &error));
        if request.method == Method::HEAD {
            response = response.map(|_| reply::no_body());
        }
        self.add_common_headers(&mut response, forwarded_host.is_some());
        if self.options.gzip {
            response = compression::apply(&request, response);
        }

        self.responses
            .get_or_create(&[("status", response.status().as_u16())])
            .inc();
        response
    }

    /// Adds the CORS and caching headers that every response has.
    fn add_common_headers(&self, response: &mut Response, is_host_forwarded: bool) {
        // The routing API sets its own CORS headers.
        let headers = response.headers_mut();
        if !headers.contains_key(header::ACCESS_CONTROL_ALLOW_ORIGIN) {
            headers.insert(
                header::ACCESS_CONTROL_ALLOW_ORIGIN,
                const { HeaderValue::from_static("*") },
            );
            headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, METHODS);
            headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, ALLOWED_HEADERS);
            headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED_HEADERS);
        }

        let vary = if is_host_forwarded {
            "Accept, X-Forwarded-Host"
        } else {
            "Accept"
        };
        headers.insert(header::VARY, HeaderValue::from_static(vary));

        // The operator's headers must not let a cache keep an error, or a private cluster's content.
        let mut added = self.options.headers.clone();
        if response.status().is_client_error() || response.status().is_server_error() {
            added.remove(header::CACHE_CONTROL);
            added.remove(header::EXPIRES);
        }
        response.headers_mut().extend(added);
        if self.node.is_private() {
            access::protect(response.status(), response.headers_mut());
        }

        reply::fit_for_proxies(response.headers_mut());
    }

    async fn respond(
        self: &Arc<Self>,
        request: &Parts,
        url: Url<'_>,
        body: Body,
    ) -> Result<Response> {
        let route = route(&self.options.hosts, url)?;
        let route = match self.authorize(request, url, route).await? {
            Route::Unlisted(domain) => self.route_unlisted(&domain, url).await?,
            route => route,
        };

        if let (Route::Other, Some(routing)) = (&route, &self.routing)
            && self.is_routing(url)
        {
            return Ok(Box::pin(routing.respond(request, body)).await);
        }

        match route {
            _ if request.method == Method::OPTIONS => Ok((
                StatusCode::NO_CONTENT,
                [(header::ACCESS_CONTROL_MAX_AGE, "86400")],
            )
                .into_response()),
            _ if !matches!(request.method, Method::GET | Method::HEAD) => Err(GatewayError::Method),
            Route::Content(path, mount) => {
                Ok(reply::content(self, request, url, &path, &mount).await)
            }
            Route::Redirect(status, location) => Ok(reply::redirect(status, &location)),
            Route::Other if url.path == "/" => Ok(reply::front_page()),
            Route::Other | Route::Unlisted(_) => Err(GatewayError::NoRoute),
        }
    }

    /// Routes a host that is not in `gateway.hosts`: as a site if it has a DNSLink, otherwise as a
    /// path gateway.
    async fn route_unlisted(&self, domain: &Name, url: Url<'_>) -> Result<Route> {
        let is_gateway_path = url.path.starts_with("/ipfs/")
            || url.path.starts_with("/ipns/")
            || self.is_routing(url);
        if is_gateway_path && !self.sites.is_site(domain).await {
            return url.route_as(HostKind::Path);
        }

        let error = match self.look_up(domain, || self.names.resolve(domain)).await {
            Ok(_) => return url.route_as(HostKind::DnsLink),
            Err(GatewayError::Name(cause)) => match &*cause {
                // The host is a site whose DNSLink does not resolve now. Other content must not get
                // its origin.
                NameError::Unresolved { name, .. }
                    if **name != *domain || cause.kind() == Kind::Invalid =>
                {
                    return Err(GatewayError::Name(cause));
                }
                _ if cause.kind() == Kind::NotFound => GatewayError::NoSite(cause),
                _ => GatewayError::Name(cause),
            },
            Err(error) if self.names.has_link(domain) => return Err(error),
            Err(error) => error,
        };

        match url.route_as(HostKind::Path)? {
            Route::Other if !self.is_routing(url) => Err(error),
            route => Ok(route),
        }
    }

    fn is_routing(&self, url: Url<'_>) -> bool {
        self.routing.is_some() && url.path.starts_with(routing::PREFIX)
    }

    /// Runs a lookup of `name` within the time limit. Its large future is boxed, as most requests
    /// need none.
    pub(super) async fn look_up<T, F>(&self, name: &Name, lookup: impl FnOnce() -> F) -> Result<T>
    where
        F: Future<Output = Result<T, NameError>>,
    {
        let limit = self.options.timeout;
        let timed_out = |_| GatewayError::Timeout {
            what: format!("resolving /ipns/{name}"),
            limit,
        };
        Ok(tokio::time::timeout(limit, Box::pin(lookup()))
            .await
            .map_err(timed_out)??)
    }

    /// Errors if a deny list has the path `names` below `cid`.
    pub(super) fn check_path(&self, cid: &Cid, names: &[Vec<u8>]) -> Result<()> {
        self.check(deny::Root::Cid(cid), names)
    }

    /// Errors if a deny list has the path `names` below `name`.
    pub(super) fn check_name(&self, name: &Name, names: &[Vec<u8>]) -> Result<()> {
        match name {
            Name::Key(key) => self.check(deny::Root::Key(key), names),
            Name::Domain(domain) => self.check(deny::Root::Domain(domain), names),
        }
    }

    fn check(&self, root: deny::Root<'_>, names: &[Vec<u8>]) -> Result<()> {
        let list = self.node.deny_list();
        if list.is_empty() {
            return Ok(());
        }

        let names: Vec<_> = names
            .iter()
            .map(|name| String::from_utf8_lossy(name).into_owned())
            .collect();
        Ok(list.check(root, &names)?)
    }
}
