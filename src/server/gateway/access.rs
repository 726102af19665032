//! On a private node, a request needs an API token or a signed link, unless it comes from a trusted
//! local caller.

use std::{net::IpAddr, sync::Arc};

use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header, request::Parts};
use futures::future::BoxFuture;

use ipfs_kit_config::gateway::HostKind;
use ipfs_kit_node::share;
use ipfs_kit_web::Connection;

use super::{
    error::{GatewayError, Result},
    request::{ContentPath, Mount, Root, Route, Url, header_text},
    service::Gateway,
};

/// Checks that the headers of a request carry a token that may read; fails with a status and its
/// reason.
pub type TokenCheck =
    Arc<dyn Fn(HeaderMap) -> BoxFuture<'static, Result<(), (StatusCode, String)>> + Send + Sync>;

const NO_CREDENTIALS: &str = "this gateway is private; open a link from `ipfs-kit share`, or send an \
 API token with the `read` scope as `Authorization: Bearer TOKEN`";

impl Gateway {
    /// The route that a request may take. It is decided before any lookup, so a refusal says
    /// nothing about the content.
    pub(super) async fn authorize(
        &self,
        request: &Parts,
        url: Url<'_>,
        route: Route,
    ) -> Result<Route> {
        let is_private = self.node.is_private();

        // A link must not put content on the origin of a site.
        let takes_links =
            matches!(route, Route::Other) || (is_private && matches!(route, Route::Unlisted(_)));
        if takes_links && let Some(link) = url.path.strip_prefix(share::PREFIX) {
            return self.route_link(link).await;
        }

        if !is_private || (matches!(route, Route::Other) && url.path == "/") {
            return Ok(route);
        }
        // Browsers send no token with a preflight request.
        if request.method == Method::OPTIONS {
            return Ok(Route::Other);
        }

        if !request.headers.contains_key(header::AUTHORIZATION) {
            if self.is_local_caller(request, url).await {
                return Ok(route);
            }
            if let Some(redirect) = self.redirect_local_browser(request, url).await {
                return Ok(redirect);
            }
            return Err(GatewayError::Refused(
                StatusCode::UNAUTHORIZED,
                NO_CREDENTIALS.into(),
            ));
        }

        (self.check_token)(request.headers.clone())
            .await
            .map_err(|(status, reason)| GatewayError::Refused(status, reason))?;
        Ok(route)
    }

    /// Whether the request comes from an account that needs no token at the API, and neither
    /// through a proxy nor from a web page that could read other content than its own.
    ///
    /// A browser qualifies only at `ROOT.ipfs.localhost`, where each root has its own origin.
    pub(super) async fn is_local_caller(&self, request: &Parts, url: Url<'_>) -> bool {
        let headers = &request.headers;
        let is_readable_only_by_caller = match header_text(headers, "sec-fetch-site") {
            Some(site) => {
                is_local_subdomain(url) && (site == "same-origin" || is_navigation(headers))
            }
            None => {
                (is_loopback(url) || is_local_subdomain(url))
                    && !headers.contains_key(header::ORIGIN)
                    && !headers.contains_key(header::REFERER)
            }
        };
        is_readable_only_by_caller && self.is_from_trusted_account(request).await
    }

    /// Sends a trusted account's browser from the origin that all content shares to the root's own.
    pub(super) async fn redirect_local_browser(
        &self,
        request: &Parts,
        url: Url<'_>,
    ) -> Option<Route> {
        let is_wanted = is_navigation(&request.headers)
            && is_loopback(url)
            && self.is_from_trusted_account(request).await;
        if !is_wanted {
            return None;
        }

        let (_, port) = url.name_and_port().ok()?;
        let host = &format!("localhost{port}");
        let route = Url { host, ..url }.route_as(HostKind::Subdomain).ok()?;
        matches!(route, Route::Redirect(..)).then_some(route)
    }

    async fn is_from_trusted_account(&self, request: &Parts) -> bool {
        let Some(connection) = request.extensions.get::<Connection>() else {
            return false;
        };
        self.local_callers
            .trusts(connection.remote, &request.headers)
            .await
    }

    /// Verifies the signed link at the start of `path`, and routes to the content that it grants.
    async fn route_link(&self, path: &str) -> Result<Route> {
        let (link, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
        let root = self.node.verify_link(link).await.map_err(|error| {
            let status = match error {
                share::LinkError::Unchecked => StatusCode::SERVICE_UNAVAILABLE,
                _ => StatusCode::FORBIDDEN,
            };
            GatewayError::Refused(status, error.to_string())
        })?;

        let content = ContentPath::new(Root::Cid(root), &root.to_string(), rest)?;
        Ok(Route::Content(
            Box::new(content),
            Mount::Link(format!("{}{link}", share::PREFIX)),
        ))
    }
}

/// Whether a browser loads the URL into a tab, which no page of another origin can read.
fn is_navigation(headers: &HeaderMap) -> bool {
    header_text(headers, "sec-fetch-dest") == Some("document")
}

/// Whether the host is this machine. Any other name may have been rebound to it by its owner.
fn is_loopback(url: Url<'_>) -> bool {
    url.name_and_port().is_ok_and(|(name, _)| {
        let ip = name.trim_matches(['[', ']']).parse::<IpAddr>();
        name == "localhost" || ip.is_ok_and(|ip| ip.to_canonical().is_loopback())
    })
}

fn is_local_subdomain(url: Url<'_>) -> bool {
    url.name_and_port().is_ok_and(|(name, _)| {
        name.ends_with(".ipfs.localhost") || name.ends_with(".ipns.localhost")
    })
}

/// Keeps a private node's response out of shared caches, and its link from other sites.
pub(super) fn protect(status: StatusCode, headers: &mut HeaderMap) {
    headers.insert(
        header::CACHE_CONTROL,
        HeaderValue::from_static("private, no-cache"),
    );
    // Otherwise a page could read from the browser's cache what its user has opened.
    headers.append(header::VARY, HeaderValue::from_static("Origin"));
    headers.insert(
        header::REFERRER_POLICY,
        HeaderValue::from_static("no-referrer"),
    );
    headers.append(
        header::ACCESS_CONTROL_ALLOW_HEADERS,
        HeaderValue::from_static("Authorization"),
    );

    // With Basic, a browser would add the token to the requests of every page on this origin.
    if status == StatusCode::UNAUTHORIZED {
        headers.insert(
            header::WWW_AUTHENTICATE,
            HeaderValue::from_static(r#"Bearer realm="ipfs-kit""#),
        );
    }
}
