//! The HTTP APIs of a node, and their typed client.
//!
//! [`rpc`] is the Kubo-compatible `/api/v0`, [`rest`] this project's `/api/v1`, `/api/v2`,
//! `/health` and `/metrics`; [`client`] calls both, for the command line and for programs.
//! Invariants: every route is a row of one table (`route`), `access` checks the origin and the
//! token of a request before its handler runs, bodies are streamed in both directions, and errors
//! have a status and a message. Start reading at [`router`].

#[doc(hidden)]
pub mod access;
mod api;
pub mod client;
mod compat;
#[doc(hidden)]
pub mod error;
#[doc(hidden)]
pub mod guard;
mod gzip;
mod hub;
#[doc(hidden)]
pub mod log;
pub mod model;
#[doc(hidden)]
pub mod monitor;
mod openapi;
#[doc(hidden)]
pub mod params;
mod paths;
mod pinning;
#[doc(hidden)]
pub mod reply;
#[doc(hidden)]
pub mod rest;
#[doc(hidden)]
pub mod route;
#[doc(hidden)]
pub mod rpc;
#[doc(hidden)]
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

pub(crate) use access::{Caller, UploadChecks};
pub use client::{Client, ClientError};
pub use error::HttpError;
pub(crate) use route::Route;
#[doc(hidden)]
pub use {access::Scope, api::Api};

use crate::{base::Tasks, node::Node, web};

/// The size of a connection's buffer in each direction.
const BUFFER_BYTES: usize = 400 * 1024;

/// How long pending requests may continue once shutdown has begun.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(150);

/// All routes of a node, behind the origin check. They require tokens if the node's
/// `Config::api` is beyond loopback; otherwise serve them on loopback only.
pub fn router(node: Node) -> Router {
    let requires_token = !node.config().api.ip().is_loopback();
    embedded_router(node, requires_token)
}

fn embedded_router(node: Node, requires_token: bool) -> Router {
    let access = Arc::new(access::Access::embedded(&node, requires_token));
    route::guarded(node, access)
}

/// Serves `router` on `listener` until `tasks` are stopped. Pending requests then have
/// [`SHUTDOWN_GRACE`] to finish before they fail, and connections that stay open are abandoned.
pub fn serve(listener: TcpListener, router: Router, tasks: &Tasks) {
    server(listener.into(), None).spawn(handler(router, tasks), tasks);
}

/// A listener with the API's limits.
#[doc(hidden)]
pub fn server(listener: web::Listener, tls: Option<web::Tls>) -> web::Server {
    // No stall timeout: the reader of `cat` may be a pager.
    web::Server::new(
        listener,
        web::ServerOptions {
            tls,
            stall_timeout: None,
            buffer_bytes: BUFFER_BYTES,
            ..Default::default()
        },
    )
}

/// Adapts `router` to the web server. Pending requests fail shortly after `tasks` stop.
#[doc(hidden)]
pub fn handler(router: Router, tasks: &Tasks) -> web::Handler {
    let router: Router = router.with_state(());
    let group = tasks.clone();
    web::handler(move |mut request: Request, connection: web::Connection| {
        request.extensions_mut().insert(connection);
        respond(router.clone(), group.clone(), request)
    })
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
