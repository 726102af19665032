//! Makes the response for a content path: resolves the name and the path, then picks the
//! representation.

mod file;
mod formats;
mod headers;
mod listing;
mod site;

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use axum::{
    body::Body,
    http::{HeaderValue, Method, StatusCode, header, request::Parts},
    response::Response,
};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};

use ipfs_kit_base::{
    Cid, Hash,
    dag::{DagPath, unixfs::Attributes},
    time,
};
use ipfs_kit_config::gateway::Serve;
use ipfs_kit_ipfs::{
    content::{
        Content,
        reading::{BlockGetter, PathEnd},
    },
    names::Name,
};
use ipfs_kit_node::upload::media_type;

pub(super) use self::headers::fit_for_proxies;
use self::headers::{Freshness, Head};
#[cfg(any(fuzzing, test))]
pub(super) use self::{headers::disposition, media_type::sniff};
use super::{
    error::{GatewayError, Result},
    pages::{self, Links},
    read::{NodeKind, Pieces, Reader},
    request::{ContentPath, Format, Mount, Root, Url, Wanted, header_text},
    service::{Gateway, METHODS},
};

/// A request whose root is known.
struct Reply<'a> {
    request: &'a Parts,
    url: Url<'a>,
    path: &'a ContentPath,
    mount: &'a Mount,
    wanted: Wanted,
    /// The immutable path that the root of `path` resolves to.
    base: DagPath,
    /// The IPNS names and domains that were followed to reach `base`.
    via: Vec<Name>,
    freshness: Freshness,
    reader: Reader,
    /// The cluster's pin that covers the root, if only pins are served.
    pin: Option<Arc<Cid>>,
}

/// The result of resolving the root of a content path. [`Reply`] describes the fields.
struct ResolvedRoot {
    base: DagPath,
    via: Vec<Name>,
    freshness: Freshness,
}

/// The UnixFS or IPLD node at the end of a path.
struct FoundNode {
    resolved: PathEnd,
    block: Bytes,
    kind: NodeKind,
    attributes: Attributes,
}

/// Answers a GET or HEAD request. Redirects and errors name the path too.
pub(super) async fn content(
    gateway: &Arc<Gateway>,
    request: &Parts,
    url: Url<'_>,
    path: &ContentPath,
    mount: &Mount,
) -> Response {
    let outcome = try_content(gateway, request, url, path, mount).await;
    let mut response = outcome.unwrap_or_else(|error| failure(request, url, &error));

    let names = [
        (headers::IPFS_URI, Some(path.uri())),
        (headers::X_IPFS_PATH, path.as_plain_text()),
    ];
    for (name, text) in names {
        if let Some(Ok(value)) = text.map(HeaderValue::try_from) {
            response.headers_mut().insert(name, value);
        }
    }
    response
}

async fn try_content(
    gateway: &Arc<Gateway>,
    request: &Parts,
    url: Url<'_>,
    path: &ContentPath,
    mount: &Mount,
) -> Result<Response> {
    if mount.shares_origin()
        && request.headers.contains_key("service-worker")
        && !is_below_root(url)
    {
        return Err(GatewayError::BadRequest(
            "a service worker here would control all content on this host".into(),
        ));
    }

    let accept: Vec<_> = request
        .headers
        .get_all(header::ACCEPT)
        .iter()
        .flat_map(|value| value.to_str())
        .collect();
    let wanted = Wanted::parse(url.query, &accept.join(","))?;
    if wanted.format == Some(Format::IpnsRecord) {
        return formats::ipns_record(gateway, request, path, &wanted).await;
    }

    let only_if_cached = is_only_if_cached(request);
    let ResolvedRoot {
        base,
        via,
        freshness,
    } = resolve_root(gateway, path, only_if_cached).await?;

    let content = if only_if_cached {
        &gateway.stored
    } else {
        &gateway.content
    };
    // A member has chosen this root, which may be a file in a pinned folder.
    let is_granted = matches!(mount, Mount::Link(_)) && gateway.node.is_private();
    let pin = if is_granted {
        None
    } else {
        check_served(gateway, content, base.root).await?
    };
    let reader = Reader {
        gateway: gateway.clone(),
        blocks: content.block_reader(base.root),
        pin: pin.clone().filter(|_| wanted.format.is_some()),
        reports_links: pin.is_some() && wanted.is_part_of_dag(),
    };

    let mut response = Reply {
        request,
        url,
        path,
        mount,
        wanted,
        base,
        via,
        freshness,
        reader,
        pin,
    }
    .respond()
    .await?;
    if freshness != Freshness::Immutable && response.status().is_success() {
        set_modified_now(&mut response);
    }
    Ok(response)
}

async fn resolve_root(
    gateway: &Gateway,
    path: &ContentPath,
    only_if_cached: bool,
) -> Result<ResolvedRoot> {
    match &path.root {
        Root::Cid(cid) => Ok(ResolvedRoot {
            base: DagPath::from(*cid),
            via: Vec::new(),
            freshness: Freshness::Immutable,
        }),
        Root::Name(name) => {
            gateway.check_name(name, &path.segments)?;

            let names = if only_if_cached {
                &gateway.names.local()
            } else {
                &gateway.names
            };
            let resolved = gateway.look_up(name, || names.resolve(name)).await?;
            Ok(ResolvedRoot {
                base: resolved.path,
                via: resolved.via,
                freshness: resolved.ttl.map_or(Freshness::Unknown, Freshness::For),
            })
        }
    }
}

/// Sets `Last-Modified` of content under a name to the time of its resolution. Conditional requests
/// ignore this date, because a name may move twice in a second.
fn set_modified_now(response: &mut Response) {
    let now = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(time::unix_ms()));
    response
        .headers_mut()
        .insert(header::LAST_MODIFIED, now.parse().expect("a date is ASCII"));
}

/// Whether the URL has a slash after `/ipfs/CID`, which limits the scope of a service worker to
/// that root.
fn is_below_root(url: Url<'_>) -> bool {
    url.path.trim_start_matches('/').matches('/').count() > 1
}

/// Errors if `gateway.serve` excludes the root. Returns the pin that covers it, if only the
/// cluster's pins are served.
async fn check_served(gateway: &Gateway, content: &Content, root: Cid) -> Result<Option<Arc<Cid>>> {
    let is_inline = root.hash().code() == Hash::Identity.code();
    match gateway.options.serve {
        // Clients test a gateway with the empty identity block, `bafkqaaa`.
        _ if is_inline && root.hash().size() == 0 => Ok(None),
        // The content of an identity CID comes from the visitor, not from the store.
        Serve::Local if is_inline && content.pinned(&root)?.is_none() => {
            Err(GatewayError::NotStored(Box::new(root)))
        }
        Serve::All | Serve::Local => Ok(None),
        Serve::Cluster => {
            let online = gateway
                .node
                .online()
                .map_err(|_| GatewayError::Cluster(None))?;
            gateway
                .pinned
                .pin_of(&online.cluster, content, root)
                .await
                .map(Some)
        }
    }
}

impl Reply<'_> {
    // The rarer branches are boxed, which keeps the future of a plain file small.
    async fn respond(&self) -> Result<Response> {
        let names = &self.path.segments;
        if let Some(format @ (Format::Raw | Format::Car | Format::Tar)) = self.wanted.format {
            return Box::pin(self.download(format)).await;
        }

        let found = match self.find(names).await {
            Err(missing @ GatewayError::NoEntry { .. }) if !self.mount.shares_origin() => {
                return Box::pin(self.apply_redirects()).await?.ok_or(missing);
            }
            found => found?,
        };

        match (&found.kind, self.wanted.format) {
            (NodeKind::Other, _) => return Box::pin(self.ipld_node(found)).await,
            (_, None) | (NodeKind::File { .. }, Some(Format::Json | Format::Cbor)) => {}
            // Many HTTP libraries accept JSON by default.
            (_, Some(Format::Json)) if self.wanted.is_negotiated => {}
            _ if self.wanted.is_negotiated && self.wanted.accepts_page => {}
            (_, Some(format)) => {
                return Err(GatewayError::NotAcceptable {
                    found: "UnixFS",
                    wanted: format.name(),
                });
            }
        }

        if found.kind.is_directory() {
            return Box::pin(self.directory(found)).await;
        }
        let head = self.head(&found.resolved, str::to_owned);
        self.file(head, found, names.last().map(Vec::as_slice))
            .await
    }

    /// Resolves a path below the request's root.
    async fn resolve(&self, names: &[Vec<u8>]) -> Result<PathEnd> {
        for name in &self.via {
            self.reader.gateway.check_name(name, names)?;
        }
        self.reader
            .resolve(self.base.root, &self.below_base(names))
            .await
    }

    /// Prefixes `names` with the segments of `base`, as an IPNS name may resolve to a path.
    fn below_base(&self, names: &[Vec<u8>]) -> Vec<Vec<u8>> {
        self.base
            .segments
            .iter()
            .map(|name| name.clone().into_bytes())
            .chain(names.iter().cloned())
            .collect()
    }

    /// Resolves a path below the request's root, and reads the node at its end.
    async fn find(&self, names: &[Vec<u8>]) -> Result<FoundNode> {
        let resolved = self.resolve(names).await?;
        if resolved.names_inside > 0 {
            return Err(GatewayError::InsideBlock(Box::new(resolved.cid)));
        }

        let block = self.reader.get(&resolved.cid).await?;
        let (kind, attributes) = NodeKind::of(&resolved.cid, &block)?;
        Ok(FoundNode {
            resolved,
            block,
            kind,
            attributes,
        })
    }

    /// The headers that all representations have. `tag` makes the entity tag of the CID at the end
    /// of the path.
    fn head(&self, resolved: &PathEnd, tag: impl FnOnce(&str) -> String) -> Head {
        let cid = resolved.cid.to_string();

        let mut head = Head::cached(&tag(&cid), self.freshness);
        let parents = resolved.parents.iter().skip(self.base.segments.len());
        head.set(
            headers::X_IPFS_ROOTS,
            parents
                .map(|parent| parent.to_string() + ",")
                .chain([cid])
                .collect(),
        );
        head
    }

    fn links(&self) -> Links<'_> {
        Links {
            path: self.path,
            mount: self.mount,
            host: self.url.host,
        }
    }

    /// The reader for a page with links by CID. The cluster's other gateways learn of them, and of
    /// the path to them.
    async fn page_reader(&self, resolved: &PathEnd) -> Result<Reader> {
        let reader = Reader {
            reports_links: self.pin.is_some(),
            ..self.reader.clone()
        };
        if reader.reports_links {
            for cid in &resolved.proof {
                reader.get_on_path(cid).await?;
            }
        }
        Ok(reader)
    }

    /// Lets a client follow the links of a page by CID.
    fn show_links(&self, links: impl IntoIterator<Item = Cid>) {
        if let Some(pin) = &self.pin {
            self.reader.gateway.pinned.cover(pin, links);
        }
    }

    /// Responds with a streamed body. Waits for the first piece, so that an early failure gets its
    /// status and error page.
    async fn stream(&self, head: Head, mut pieces: Pieces) -> Result<Response> {
        if self.request.method == Method::HEAD {
            return Ok(head.with_body(Body::empty()));
        }
        let first = pieces.try_next().await?;
        Ok(head.with_body(Body::from_stream(stream::iter(first.map(Ok)).chain(pieces))))
    }
}

/// The body of a response to HEAD. It has no known size, which would become `Content-Length: 0`.
pub(crate) fn no_body() -> Body {
    Body::from_stream(stream::empty::<Result<Bytes>>())
}

pub(crate) fn front_page() -> Response {
    Head::new(StatusCode::OK).with_page(pages::front())
}

pub(crate) fn redirect(status: StatusCode, location: &str) -> Response {
    let mut head = Head::new(status);
    head.set_url(header::LOCATION, location);
    head.with_body(Body::empty())
}

/// An error as a page for browsers, otherwise as text.
pub(super) fn failure(request: &Parts, url: Url<'_>, error: &GatewayError) -> Response {
    let is_missing = matches!(
        error,
        GatewayError::NotStored(_) | GatewayError::NotPinned(_) | GatewayError::Name(_)
    );
    let status = if is_missing && is_only_if_cached(request) {
        StatusCode::PRECONDITION_FAILED
    } else {
        error.status()
    };
    debug!(%status, path = url.path, ?error, "a request to the gateway failed");

    let mut head = Head::new(status);
    head.set_static(header::CACHE_CONTROL, "no-store");
    match error {
        GatewayError::Method => {
            head.headers.insert(header::ALLOW, METHODS);
        }
        GatewayError::Range { size } => head.set(header::CONTENT_RANGE, format!("bytes */{size}")),
        _ if matches!(status.as_u16(), 429 | 502..=504) => {
            head.set_static(header::RETRY_AFTER, "10")
        }
        _ => {}
    }

    if accepts_html(request) {
        return head.with_page(pages::error(status, url, error));
    }
    head.set_exact_type("text/plain; charset=utf-8");
    head.with_bytes(format!("{error}\n").into())
}

fn accepts_html(request: &Parts) -> bool {
    header_text(&request.headers, header::ACCEPT).is_some_and(|accept| accept.contains("text/html"))
}

fn is_only_if_cached(request: &Parts) -> bool {
    header_text(&request.headers, header::CACHE_CONTROL)
        .is_some_and(|value| value.contains("only-if-cached"))
}
