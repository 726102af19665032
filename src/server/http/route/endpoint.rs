//! Builds axum routers from the route table.

use std::{
    convert::Infallible,
    sync::{Arc, LazyLock},
};

use axum::{
    Router,
    extract::{DefaultBodyLimit, Request},
    handler::Handler,
    http::{HeaderValue, header},
    response::Response,
    routing::{MethodFilter, MethodRouter, on},
};
use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use tower::{Layer, ServiceExt, service_fn};

use ipfs_kit_node::Node;

use super::{ReplyBody, Route, Scope, table};
use crate::http::{access::Access, error, hub, pinning, rpc};

/// The conventions of a path, chiefly the statuses of its errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// `/api/v0`.
    Kubo,
    /// `/api/v1`, and paths without a version.
    V1,
    /// `/api/v2`.
    V2,
    /// `/pinning`.
    Pinning,
}

impl Dialect {
    pub(crate) fn of(path: &str) -> Dialect {
        match path.get(..8) {
            Some("/api/v0/") => Dialect::Kubo,
            Some("/api/v2/") => Dialect::V2,
            Some("/pinning") => Dialect::Pinning,
            _ => Dialect::V1,
        }
    }

    /// The media type of JSON lines.
    pub(crate) fn lines_type(self) -> &'static str {
        if self == Dialect::V2 {
            "application/x-ndjson"
        } else {
            "application/json"
        }
    }
}

/// All routes, each behind `access`.
pub(crate) fn guarded(node: Node, access: Arc<Access>) -> Router {
    // The fallbacks are guarded too, so that a caller without a token cannot tell which routes
    // exist.
    static NO_ROUTE: LazyLock<Route> = LazyLock::new(|| {
        Route::post("(unknown)", Scope::Read, "", error::no_such_route).any_scope()
    });
    static NO_METHOD: LazyLock<Route> = LazyLock::new(|| {
        Route::post("(unknown)", Scope::Read, "", error::wrong_method).any_scope()
    });

    static HUB: LazyLock<Vec<Route>> = LazyLock::new(hub::rows);

    let endpoint = |route: &'static Route, dialect| Endpoint {
        route,
        dialect,
        access: access.clone(),
    };
    let mut router = crate::http::ui::router();
    for route in table().iter().chain(HUB.iter()) {
        for path in route.paths() {
            router = router.route(&path, endpoint(route, Dialect::of(&path)).on_method());
        }
    }

    router
        .fallback(endpoint(&NO_ROUTE, Dialect::V1))
        .method_not_allowed_fallback(endpoint(&NO_METHOD, Dialect::V1))
        .with_state(node)
}

/// A route at one of its paths. It does the work of middleware, whose layers would be cloned for
/// every request.
#[derive(Clone)]
struct Endpoint {
    route: &'static Route,
    dialect: Dialect,
    access: Arc<Access>,
}

impl Endpoint {
    fn on_method(self) -> MethodRouter<Node> {
        on(
            MethodFilter::try_from(self.route.method.clone()).expect("rows have standard methods"),
            self,
        )
    }

    async fn respond(self, request: Request, node: Node) -> Response {
        let run = |request| self.run(request, node);
        let mut response = self.access.serve(self.route, request, run).await;
        if self.dialect == Dialect::Pinning {
            response = pinning::as_specified(response);
        }

        if response.status().is_client_error() {
            let headers = response.headers_mut();
            headers.insert(error::REVISION_HEADER, error::REVISION.into());
        }

        // Users' content must never run as a page of the API's origin.
        let headers = response.headers_mut();
        headers.insert(
            header::X_CONTENT_TYPE_OPTIONS,
            HeaderValue::from_static("nosniff"),
        );
        headers
            .entry(header::CONTENT_SECURITY_POLICY)
            .or_insert(HeaderValue::from_static("sandbox"));

        // The request metrics are labelled with the route.
        response.extensions_mut().insert(self.route);
        response
    }

    async fn run(&self, mut request: Request, node: Node) -> Response {
        let route = self.route;
        route
            .body_limit
            .map_or(DefaultBodyLimit::disable(), DefaultBodyLimit::max)
            .apply(&mut request);

        match self.dialect {
            Dialect::Kubo => {
                error::as_kubo(rpc::with_deadline(request, node, &route.handler).await).await
            }
            Dialect::V1 | Dialect::Pinning => (route.handler)(request, node).await,
            Dialect::V2 => {
                let mut response = error::as_v2((route.handler)(request, node).await);
                if response.status().is_success()
                    && matches!(route.replies[..], [ReplyBody::Lines(_)])
                {
                    let lines = HeaderValue::from_static(self.dialect.lines_type());
                    response.headers_mut().insert(header::CONTENT_TYPE, lines);
                }
                response
            }
        }
    }
}

impl Handler<(), Node> for Endpoint {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, node: Node) -> Self::Future {
        let Some(cors) = self.access.cors(request.headers()) else {
            return self.respond(request, node).boxed();
        };

        let respond = move |request: Request| {
            self.clone()
                .respond(request, node.clone())
                .map(Ok::<_, Infallible>)
                .boxed()
        };
        cors.layer(service_fn(respond))
            .oneshot(request)
            .unwrap_or_else(|never| match never {})
            .boxed()
    }
}
