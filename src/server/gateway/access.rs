//! On a private node, a request needs an API token or a signed link.

use std::sync::Arc;

use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header, request::Parts};
use futures::future::BoxFuture;

use super::{
    error::{GatewayError, Result},
    request::{ContentPath, Mount, Root, Route, Url},
    service::Gateway,
};
use crate::node::share;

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

/// Keeps a private node's response out of shared caches, and its link from other sites.
pub(super) fn protect(status: StatusCode, headers: &mut HeaderMap) {
    headers.insert(
        header::CACHE_CONTROL,
        HeaderValue::from_static("private, no-cache"),
    );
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
