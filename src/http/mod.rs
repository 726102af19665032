//! The HTTP APIs of a node, and their typed client.
//!
//! [`rpc`] is the Kubo-compatible `/api/v0`, [`rest`] this project's `/api/v1`, `/health` and `/metrics`; [`client`]
//! calls both, for the command line and for programs. Invariants: [`guard`] checks the origin of every request before a
//! handler runs, bodies are streamed in both directions, and errors have a status and a message. Start reading at
//! [`router`].

pub mod client;
mod compat;
pub mod error;
pub mod guard;
mod gzip;
pub mod model;
pub mod params;
pub mod reply;
mod reset;
pub mod rest;
mod route;
pub mod rpc;
mod unread;

use std::{convert::Infallible, future::ready, time::Duration};

use axum::{
    Router,
    extract::{DefaultBodyLimit, Request},
    response::{IntoResponse, Response},
    serve::IncomingStream,
};
use tokio::net::TcpListener;
use tower::{ServiceExt, layer::layer_fn, service_fn};

pub use client::{Client, ClientError};
pub use error::HttpError;

use crate::{base::Tasks, node::Node};

/// The body limit of requests that are not uploads.
const BODY_LIMIT_BYTES: usize = 256 * 1024;

/// Connections that wait to be accepted. A client beyond them loses a second, and the default is 128.
const BACKLOG: i32 = 4_096;

/// How long pending requests may run on after the daemon was told to stop.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(150);

/// All routes of a node, behind the origin check.
pub fn router(node: Node) -> Router {
    Router::new()
        .nest("/api/v0", rpc::routes())
        .nest("/api/v1", rest::routes())
        .merge(rest::operations())
        .fallback(error::no_such_route)
        .method_not_allowed_fallback(error::wrong_method)
        .layer((layer_fn(guard::Guarded), DefaultBodyLimit::max(BODY_LIMIT_BYTES)))
        .with_state(node)
}

/// Serves `router` on `listener` until `tasks` are stopped. Pending requests then have [`SHUTDOWN_GRACE`] to finish
/// before they fail, and connections that stay open are abandoned.
pub fn serve(listener: TcpListener, router: Router, tasks: &Tasks) {
    if let Err(error) = socket2::SockRef::from(&listener).listen(BACKLOG) {
        tracing::debug!(%error, "the API keeps its default backlog");
    }
    let group = tasks.clone();
    let (router, of_requests): (Router, _) = (router.with_state(()), tasks.clone());
    // Around the router and not as its layers, each of which clones all layers below it for every request.
    let connections = service_fn(move |stream: IncomingStream<'_, TcpListener>| {
        let (socket, router, group) = (reset::Socket::of(stream.io()), router.clone(), of_requests.child());
        ready(Ok::<_, Infallible>(service_fn(move |request| {
            respond(router.clone(), socket.clone(), group.clone(), request)
        })))
    });
    tasks.spawn_graceful("http", async move {
        let stop = group.clone();
        let serving = axum::serve(listener, connections).with_graceful_shutdown(async move { stop.stopped().await });
        tokio::select! {
            ended = serving => if let Err(error) = ended { tracing::error!(%error, "the API server ended") },
            () = stopped_for(&group, 2 * SHUTDOWN_GRACE) => tracing::debug!("connections still open were left"),
        }
    });
}

async fn respond(
    router: Router,
    socket: reset::Socket,
    group: Tasks,
    request: Request,
) -> Result<Response, Infallible> {
    let (version, request) = (request.version(), unread::read_to_end(request, &group));
    tokio::select! {
        biased;
        response = router.oneshot(request) => Ok(socket.reset_unless_whole(version, response?)),
        () = stopped_for(&group, SHUTDOWN_GRACE) => Ok(HttpError::stopping().into_response()),
    }
}

/// Resolves `grace` after the tasks were stopped.
async fn stopped_for(group: &Tasks, grace: Duration) {
    group.stopped().await;
    tokio::time::sleep(grace).await;
}
