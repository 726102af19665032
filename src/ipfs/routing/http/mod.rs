//! Services beside the DHT and Bitswap: delegated routers (`/routing/v1`), and the gateways and
//! providers that serve blocks over HTTP.
//!
//! Invariants: each URL has a reputation like a peer, under an id that no peer can have
//! ([`Endpoint::id`]); a URL that the operator did not name needs TLS and an address that the
//! profile allows. Start reading at [`HttpRouting`].

mod endpoint;
mod failure;
mod lookups;
pub mod records;
mod router;

use std::{fmt, num::NonZeroUsize, path::PathBuf, sync::Arc, time::Duration};

use hyper::{
    Method,
    body::Body as _,
    header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue},
};
use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::{Cid, Multiaddr, PeerId, time};
use ipfs_kit_net::Net;
use ipfs_kit_web::{Client, ClientOptions, IpFilter, Response, WebError};

use super::{Observation, Routing};

pub(crate) use endpoint::is_endpoint;
pub use endpoint::{Endpoint, hide_path};
pub(crate) use failure::Failure;
pub use router::Router;

/// The media type of a block.
pub(crate) const RAW_BLOCK: &str = "application/vnd.ipld.raw";
/// The empty inline block, which every trustless gateway serves.
const PROBE_CID: &str = "bafkqaaa";
/// The path of a router probe. It has no valid CID, for which a router might search for half a
/// minute.
const ROUTER_PROBE: &str = "/providers/probe";
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Providers whose URLs are remembered, to show them beside their scores.
const MAX_REMEMBERED: NonZeroUsize = NonZeroUsize::new(1024).unwrap();

/// The HTTP services configured by the operator or the profile.
#[derive(Clone, Debug, Default)]
pub struct HttpOptions {
    pub routers: Vec<Endpoint>,
    pub gateways: Vec<Endpoint>,
    pub ca_file: Option<PathBuf>,
    /// Whether HTTP addresses in the DHT's provider records are used.
    pub from_dht: bool,
}

/// The kind of a configured service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceKind {
    Router,
    Gateway,
}

impl fmt::Display for ServiceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ServiceKind::Router => "router",
            ServiceKind::Gateway => "gateway",
        })
    }
}

/// A configured router or gateway.
#[derive(Clone, Debug)]
pub struct Service {
    pub kind: ServiceKind,
    pub endpoint: Endpoint,
}

/// Asks routers, gateways and HTTP providers. Cheap to clone.
#[derive(Clone)]
pub struct HttpRouting(Arc<Inner>);

struct Inner {
    net: Net,
    routing: Routing,
    options: HttpOptions,
    /// These replace the routers of `options`.
    routers: Mutex<Vec<Arc<Router>>>,
    /// The client for configured services.
    trusted: Client,
    /// The client for providers' URLs. It has its own pool, so that it never reuses a connection
    /// that is allowed only for a configured service.
    untrusted: Client,
    providers: Mutex<LruCache<PeerId, Endpoint>>,
}

impl HttpRouting {
    /// Creates the clients without connecting. Fails only if the CA file is unusable.
    pub fn new(net: Net, routing: Routing, options: HttpOptions) -> Result<HttpRouting, WebError> {
        let client = |is_configured| {
            let peers = net.peers().clone();
            let filter: IpFilter = Arc::new(move |ip| peers.may_contact(ip, is_configured));
            Client::new(ClientOptions {
                ca_file: options.ca_file.clone(),
                filter: Some(filter),
                uses_https_proxy: true,
                ..Default::default()
            })
        };
        let trusted = client(true)?;
        let untrusted = client(false)?;

        let routers = options.routers.clone();
        let http = HttpRouting(Arc::new(Inner {
            net,
            routing,
            options,
            routers: Mutex::default(),
            trusted,
            untrusted,
            providers: Mutex::new(LruCache::new(MAX_REMEMBERED)),
        }));
        http.set_routers(routers);
        Ok(http)
    }

    /// Replaces the routers. One that stays keeps its state.
    pub fn set_routers(&self, endpoints: Vec<Endpoint>) {
        let Inner {
            trusted, routing, ..
        } = &*self.0;
        let mut routers = self.0.routers.lock();
        let router = |endpoint: Endpoint| {
            let known = routers.iter().find(|router| router.endpoint == endpoint);
            let new = || {
                Arc::new(Router::new(
                    endpoint.clone(),
                    trusted.clone(),
                    routing.clone(),
                ))
            };
            known.cloned().unwrap_or_else(new)
        };
        *routers = endpoints.into_iter().map(router).collect();
    }

    /// The options with which the node started.
    pub fn options(&self) -> &HttpOptions {
        &self.0.options
    }

    pub fn routers(&self) -> Vec<Arc<Router>> {
        self.0.routers.lock().clone()
    }

    /// The routers, then the gateways.
    pub fn services(&self) -> Vec<Service> {
        let service_of = |kind| {
            move |endpoint: &Endpoint| Service {
                kind,
                endpoint: endpoint.clone(),
            }
        };
        let gateways = &self.options().gateways;
        self.routers()
            .iter()
            .map(|router| &router.endpoint)
            .map(service_of(ServiceKind::Router))
            .chain(gateways.iter().map(service_of(ServiceKind::Gateway)))
            .collect()
    }

    fn providers(&self) -> MutexGuard<'_, LruCache<PeerId, Endpoint>> {
        self.0.providers.lock()
    }

    /// Converts a provider's HTTPS address to an endpoint, and remembers it for
    /// [`HttpRouting::describe`]. `None` for other addresses.
    pub fn provider_at(&self, address: &Multiaddr) -> Option<Endpoint> {
        let endpoint = Endpoint::provider(address)?;
        self.providers().put(endpoint.id(), endpoint.clone());
        Some(endpoint)
    }

    /// The URL that a reputation id belongs to; `None` if it is a peer's id.
    pub fn describe(&self, id: &PeerId) -> Option<String> {
        if !is_endpoint(id) {
            return None;
        }

        let configured = self
            .services()
            .into_iter()
            .map(|service| service.endpoint)
            .find(|endpoint| endpoint.id() == *id);
        Some(
            match configured.or_else(|| self.providers().peek(id).cloned()) {
                Some(endpoint) => endpoint.origin().to_owned(),
                None => "a former HTTP source".into(),
            },
        )
    }

    /// Whether `source` is one of the operator's gateways.
    pub(crate) fn is_gateway(&self, source: &Endpoint) -> bool {
        self.options().gateways.contains(source)
    }

    /// Sends `HEAD` or `GET` for a block, without a time limit; `None` if the source does not have
    /// it.
    pub(crate) async fn block(
        &self,
        source: &Endpoint,
        method: Method,
        cid: &Cid,
    ) -> Result<Option<Response>, Failure> {
        let is_probe = method == Method::HEAD;
        let path = format!("/ipfs/{}?format=raw", Cid::new_v1(cid.codec(), *cid.hash()));
        let mut request = source.request(method, &path, RAW_BLOCK);

        let response = if self.is_gateway(source) {
            self.0.trusted.send(request).await?
        } else {
            // Anyone can list any gateway as a provider, so do not make it search for this node.
            request
                .headers_mut()
                .insert(CACHE_CONTROL, HeaderValue::from_static("only-if-cached"));
            self.0.untrusted.send(request).await?
        };

        match response.status().as_u16() {
            200 => Ok(Some(response)),
            // The server does not support HEAD, so only a GET can tell.
            405 | 501 if is_probe => Ok(Some(response)),
            // These concern one block. A gateway that has searched in vain answers 504, an older
            // one 500.
            400 | 403 | 404 | 410 | 412 | 451 | 500 | 504 => Ok(None),
            _ => Err(Failure::of_status(&response)),
        }
    }

    /// Checks that a service responds like a router or a gateway, and returns its response time.
    /// The probe ignores the service's backoff, and a success ends the backoff.
    pub async fn probe(&self, service: &Service) -> Result<Duration, Failure> {
        let began = time::now();
        let endpoint = &service.endpoint;
        let (path, media_type) = match service.kind {
            ServiceKind::Gateway => (format!("/ipfs/{PROBE_CID}?format=raw"), RAW_BLOCK),
            ServiceKind::Router => (ROUTER_PROBE.to_owned(), records::JSON),
        };

        let sending = self
            .0
            .trusted
            .send(endpoint.request(Method::GET, &path, media_type));
        let response = tokio::time::timeout(PROBE_TIMEOUT, sending).await??;

        match (service.kind, response.status().as_u16()) {
            (_, 200) if has_type(&response, "text/html") => return Err(Failure::WebPage),
            (ServiceKind::Gateway, 200) if response.body().size_hint().lower() > 0 => {
                return Err(Failure::NOT_A_BLOCK);
            }
            (_, 200) | (ServiceKind::Router, 400 | 422) => {}
            _ => return Err(Failure::of_status(&response)),
        }

        self.0.routing.note(endpoint.id(), Observation::DontHave);
        Ok(began.elapsed())
    }
}

/// Whether a response has this media type, with any parameters.
pub(crate) fn has_type(response: &Response, media_type: &str) -> bool {
    let content_type = response
        .headers()
        .get(CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    content_type
        .and_then(|value| value.split(';').next())
        .is_some_and(|content_type| content_type.trim().eq_ignore_ascii_case(media_type))
}
