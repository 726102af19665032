//! Kubo's RPC API, `/api/v0`: the same paths, arguments, responses and errors.
//!
//! POST only, as in Kubo. An unsupported option that would change the result is rejected with an
//! error, never ignored. One module per command group; start reading at `table.rs`.

pub(super) mod add;
pub mod bitswap;
mod block;
pub mod bootstrap;
pub mod cid;
mod cluster;
pub(super) mod commands;
pub mod config;
mod dag;
mod deadline;
mod files;
mod form;
#[cfg(any(fuzzing, test))]
pub(crate) mod fuzz;
mod id;
pub mod key;
pub mod log;
mod ls;
mod multibase;
pub mod name;
mod part;
pub mod peering;
mod pin;
pub mod pin_remote;
pub mod ping;
pub mod provide;
pub mod pubsub;
mod read;
mod refs;
mod repo;
pub mod routing;
pub mod stats;
pub mod swarm;
mod table;

use std::convert::Infallible;

use axum::{extract::Request, middleware, response::Response};
use futures::{FutureExt, Stream, StreamExt, TryFutureExt, future::BoxFuture, stream};
use tower::{Layer, ServiceExt, service_fn};

use ipfs_kit_base::dag::DagPath;
use ipfs_kit_ipfs::content::{Content, ContentError};
use ipfs_kit_node::Node;

pub use part::go_mode;
pub(super) use table::GROUPS;

use super::{
    HttpError,
    params::Params,
    rest::waits,
    route::{BoxedHandler, Input, RequestBody},
};

impl Input for form::Args {}

impl Input for form::Form {
    const BODY: Option<RequestBody> = Some(RequestBody::Files);
}

/// Calls `handler` within the request's `timeout`.
pub(super) fn with_deadline(
    request: Request,
    node: Node,
    handler: &'static BoxedHandler,
) -> BoxFuture<'static, Response> {
    // Most requests have no timeout, and skip the middleware.
    if !request
        .uri()
        .query()
        .is_some_and(|query| query.contains("timeout"))
    {
        return handler(request, node);
    }

    let inner =
        service_fn(move |request: Request| handler(request, node.clone()).map(Ok::<_, Infallible>));
    let limited = middleware::from_fn::<_, (Params, Request)>(deadline::enforce).layer(inner);
    limited
        .oneshot(request)
        .unwrap_or_else(|never| match never {})
        .boxed()
}

/// The node's content with the request's options: timeout, `offline`, `allow-big-block`.
pub(super) fn content(node: &Node, params: &Params) -> Result<Content, HttpError> {
    let mut content = match params.timeout()? {
        Some(limit) => node.content().with_timeout(limit),
        None => node.content().clone(),
    };

    if params.flag("allow-big-block")?.unwrap_or(false) {
        content = content.with_big_blocks();
    }
    if params.flag("for-push")?.unwrap_or(false) {
        content = content.for_members();
    }
    if let Some(request) = waits::request(params) {
        content = content.for_request(request);
    }
    if params.flag("offline")?.unwrap_or(false) {
        content = content.offline();
    }
    Ok(content)
}

/// Paths of one request that are resolved at once: each may take round trips to a peer.
const CONCURRENT_PATHS: usize = 32;

/// Runs `resolve` concurrently on the path arguments. The results keep their order.
async fn resolve_all<T, F: Future<Output = Result<T, ContentError>>>(
    params: &Params,
    resolve: impl FnMut(DagPath) -> F,
) -> Result<impl Stream<Item = Result<T, ContentError>>, HttpError> {
    let paths = params.parse_args(DagPath::parse).await?;
    Ok(stream::iter(paths).map(resolve).buffered(CONCURRENT_PATHS))
}
