//! The HTTP APIs of a node, and their typed client.
//!
//! [`rpc`] is the Kubo-compatible `/api/v0`, [`rest`] this project's `/api/v1`, `/health` and `/metrics`; [`client`]
//! calls both, for the command line and for programs. Invariants: [`guard`] checks the origin of every request before a
//! handler runs, bodies are streamed in both directions, and errors have a status and a message. Start reading at
//! [`router`].

pub mod client;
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

use std::time::Duration;

use axum::{
    Router,
    extract::{Request, State},
    middleware::{self, Next},
    response::{IntoResponse, Response},
};
use tokio::net::TcpListener;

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
        .layer(axum::extract::DefaultBodyLimit::max(BODY_LIMIT_BYTES))
        .layer(middleware::from_fn(guard::check))
        .with_state(node)
}

/// Serves `router` on `listener` until `tasks` are stopped. Pending requests then have [`SHUTDOWN_GRACE`] to finish
/// before they fail, and connections that stay open are abandoned.
pub fn serve(listener: TcpListener, router: Router, tasks: &Tasks) {
    if let Err(error) = socket2::SockRef::from(&listener).listen(BACKLOG) {
        tracing::debug!(%error, "the API keeps its default backlog");
    }
    let group = tasks.clone();
    let router = router
        .layer(middleware::from_fn_with_state(tasks.clone(), until_stopped))
        .layer(middleware::from_fn(reset::reset_unless_whole))
        .into_make_service_with_connect_info::<reset::Socket>();
    tasks.spawn_graceful("http", async move {
        let stop = group.clone();
        let serving = axum::serve(listener, router).with_graceful_shutdown(async move { stop.stopped().await });
        tokio::select! {
            ended = serving => if let Err(error) = ended { tracing::error!(%error, "the API server ended") },
            () = stopped_for(&group, 2 * SHUTDOWN_GRACE) => tracing::debug!("connections still open were left"),
        }
    });
}

async fn until_stopped(State(group): State<Tasks>, request: Request, next: Next) -> Response {
    tokio::select! {
        answer = next.run(request) => answer,
        () = stopped_for(&group, SHUTDOWN_GRACE) => {
            HttpError::stopping().into_response()
        }
    }
}

/// Resolves `grace` after the tasks were stopped.
async fn stopped_for(group: &Tasks, grace: Duration) {
    group.stopped().await;
    tokio::time::sleep(grace).await;
}
