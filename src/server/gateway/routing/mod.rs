//! The server of delegated routing, <https://specs.ipfs.tech/routing/http-routing-v1/>.
//!
//! It answers from this node's records and the DHT. It never asks the node's own routers: two nodes
//! that name each other would pass a request back and forth.

mod names;
mod peers;

use std::time::{Duration, UNIX_EPOCH};

use axum::{
    body::Body,
    http::{HeaderName, Method, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};

use ipfs_kit_base::{Cid, PeerId, cid, dag::cids, time};
use ipfs_kit_net::Dht;
use ipfs_kit_node::Node;

pub(super) const PREFIX: &str = "/routing/v1/";
/// How long a lookup may take. Clients give up after 30 s.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(25);
/// How long an answer without a result may be cached.
const MISS_TTL: Duration = Duration::from_secs(15);

const HEADERS: [(HeaderName, &str); 4] = [
    (header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
    (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, PUT, OPTIONS"),
    (header::ACCESS_CONTROL_ALLOW_HEADERS, "Accept, Content-Type"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
];

/// An error, sent as plain text.
type Refusal = (StatusCode, String);

pub(super) struct RoutingApi {
    node: Node,
    /// A DHT handle with its own limit of lookups, so that clients do not delay the node's lookups.
    dht: Dht,
}

impl RoutingApi {
    /// Returns `None` for a node without a network.
    pub(super) fn new(node: &Node) -> Option<RoutingApi> {
        Some(RoutingApi {
            dht: node.online().ok()?.net.dht().separate(),
            node: node.clone(),
        })
    }

    /// Answers a request whose path begins with [`PREFIX`].
    pub(super) async fn respond(&self, request: &Parts, body: Body) -> Response {
        (HEADERS, self.route(request, body).await).into_response()
    }

    async fn route(&self, request: &Parts, body: Body) -> Result<Response, Refusal> {
        let path = request.uri.path().strip_prefix(PREFIX).unwrap_or_default();
        let (route, key) = path.rsplit_once('/').unwrap_or((path, ""));
        let is_read = matches!(request.method, Method::GET | Method::HEAD);

        match route {
            _ if request.method == Method::OPTIONS => Ok(StatusCode::NO_CONTENT.into_response()),
            "providers" if is_read => {
                peers::reply(request, "Providers", self.providers(parse_cid(key)?).await).await
            }
            "peers" if is_read => peers::reply(request, "Peers", self.peer(parse_peer(key)?)).await,
            "dht/closest/peers" if is_read => {
                let of_cid = |_| parse_cid(key).map(|cid| cid.hash().to_bytes());
                let key = parse_peer(key).map(PeerId::to_bytes).or_else(of_cid)?;
                peers::reply(request, "Peers", self.closest(key)).await
            }
            "ipns" if is_read => self.get_name(request, key).await,
            "ipns" if request.method == Method::PUT => self.put_name(request, key, body).await,
            "providers" | "peers" | "dht/closest/peers" | "ipns" => Err((
                StatusCode::NOT_IMPLEMENTED,
                "this route does not support the method".into(),
            )),
            _ => {
                let routes = "providers/CID, peers/PEER, ipns/NAME and dht/closest/peers/KEY";
                Err((
                    StatusCode::BAD_REQUEST,
                    format!("unknown route; the routes under {PREFIX} are {routes}"),
                ))
            }
        }
    }
}

fn parse_cid(text: &str) -> Result<Cid, Refusal> {
    cid::decode_text(text).map_err(|reason| {
        (
            StatusCode::UNPROCESSABLE_ENTITY,
            format!("invalid CID in the path: {reason}"),
        )
    })
}

fn parse_peer(text: &str) -> Result<PeerId, Refusal> {
    cids::peer_named(text).ok_or_else(|| {
        (
            StatusCode::UNPROCESSABLE_ENTITY,
            "invalid peer ID in the path".into(),
        )
    })
}

/// Whether a header lists the media type, with a weight above 0.
fn lists(request: &Parts, name: HeaderName, media_type: &str) -> bool {
    let values = request
        .headers
        .get_all(name)
        .into_iter()
        .filter_map(|value| value.to_str().ok());

    values.flat_map(|value| value.split(',')).any(|item| {
        let mut parts = item.split(';').map(str::trim);
        let is_refusal = |part: &str| {
            part.strip_prefix("q=")
                .is_some_and(|weight| weight.parse() == Ok(0.0f32))
        };
        parts
            .next()
            .is_some_and(|listed| listed.eq_ignore_ascii_case(media_type))
            && !parts.any(is_refusal)
    })
}

fn require_accept(request: &Parts, media_type: &str) -> Result<(), Refusal> {
    let is_listed = [media_type, "application/*", "*/*"]
        .iter()
        .any(|range| lists(request, header::ACCEPT, range));
    if is_listed || !request.headers.contains_key(header::ACCEPT) {
        return Ok(());
    }
    Err((
        StatusCode::NOT_ACCEPTABLE,
        format!("retry with 'Accept: {media_type}'"),
    ))
}

/// The HTTP date at `offset` from now.
fn http_date(offset: Duration) -> String {
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(time::unix_ms()) + offset)
}

fn cache_headers(fresh: Duration, stale: Duration) -> [(HeaderName, String); 2] {
    let fresh = fresh.as_secs();
    let stale = stale.as_secs();
    let control =
        format!("public, max-age={fresh}, stale-while-revalidate={stale}, stale-if-error={stale}");
    [
        (header::CACHE_CONTROL, control),
        (header::LAST_MODIFIED, http_date(Duration::ZERO)),
    ]
}
