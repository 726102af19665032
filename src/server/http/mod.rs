//! The HTTP APIs of a node.
//!
//! [`rpc`] is the Kubo-compatible `/api/v0`, [`rest`] this project's `/api/v1`, `/api/v2`,
//! `/health` and `/metrics`.
//! Invariants: every route is a row of one table (`route`), `access` checks the origin and the
//! token of a request before its handler runs, bodies are streamed in both directions, and errors
//! have a status and a message. Start reading at [`router`].

pub mod access;
mod api;
pub mod error;
pub mod guard;
mod gzip;
mod hub;
pub mod log;
pub mod model;
pub mod monitor;
mod openapi;
pub mod outgoing;
pub mod params;
mod paths;
mod pinning;
pub mod reply;
pub mod rest;
pub mod route;
pub mod rpc;
pub mod serving;
mod socket;
mod ui;
mod unread;

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    extract::Request,
    response::{IntoResponse, Response},
};
use tokio::net::TcpListener;
use tower::ServiceExt;

use ipfs_kit_base::Tasks;
use ipfs_kit_node::Node;

pub use access::{Caller, UploadChecks};
pub use error::HttpError;
pub use route::Route;
pub use {access::Scope, api::Api};

/// The size of a connection's buffer in each direction.
const BUFFER_BYTES: usize = 400 * 1024;

/// How long pending requests may continue once shutdown has begun.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(150);

/// All routes of a node, behind the origin check. They require tokens if the node's
/// `Config::api` is beyond loopback. Otherwise pass them to [`serve`], which tells the accounts of
/// local callers apart; under another server, no caller needs a token.
pub fn router(node: impl Into<Node>) -> Router {
    let node = node.into();
    let requires_token = !node.config().api.ip().is_loopback();
    embedded_router(node, requires_token)
}

/// As [`router`], with an explicit choice about tokens.
pub fn embedded_router(node: Node, requires_token: bool) -> Router {
    let access = Arc::new(access::Access::embedded(&node, requires_token));
    route::guarded(node, access)
}

/// Serves `router` on `listener` until `tasks` are stopped. Pending requests then have
/// [`SHUTDOWN_GRACE`] to finish before they fail, and connections that stay open are abandoned.
pub fn serve(listener: TcpListener, router: Router, tasks: &Tasks) {
    server(listener.into(), None).spawn(handler(router, tasks), tasks);
}

/// A listener with the API's limits.
pub fn server(
    listener: ipfs_kit_web::Listener,
    tls: Option<ipfs_kit_web::Tls>,
) -> ipfs_kit_web::Server {
    // No stall timeout: the reader of `cat` may be a pager.
    ipfs_kit_web::Server::new(
        listener,
        ipfs_kit_web::ServerOptions {
            tls,
            stall_timeout: None,
            buffer_bytes: BUFFER_BYTES,
            ..Default::default()
        },
    )
}

/// Adapts `router` to the web server. Pending requests fail shortly after `tasks` stop.
pub fn handler(router: Router, tasks: &Tasks) -> ipfs_kit_web::Handler {
    let router: Router = router.with_state(());
    let group = tasks.clone();
    ipfs_kit_web::handler(
        move |mut request: Request, connection: ipfs_kit_web::Connection| {
            request.extensions_mut().insert(connection);
            respond(router.clone(), group.clone(), request)
        },
    )
}

async fn respond(router: Router, group: Tasks, request: Request) -> Response {
    let request = unread::read_to_end(request, &group);
    tokio::select! {
        biased;
        response = router.oneshot(request) => response.into_response(),
        () = stopped_for(&group, SHUTDOWN_GRACE) => HttpError::stopping().into_response(),
    }
}

/// Resolves `grace` after the tasks were stopped.
async fn stopped_for(group: &Tasks, grace: Duration) {
    group.stopped().await;
    tokio::time::sleep(grace).await;
}
