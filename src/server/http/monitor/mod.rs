//! Probes and metrics: the listener of `monitor.address`, the routes `/ready` and `/settled`, and
//! the history for charts.
//!
//! Invariants: the listener takes no token, so it serves only the probes and `/metrics`; liveness
//! depends on no other node. Start reading at [`serve`].

mod history;
mod operations;
pub mod readiness;
mod samples;
pub mod settling;

use std::sync::Arc;

use axum::{
    Json,
    extract::State,
    http::{Method, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use serde_json::json;
use tokio::net::TcpListener;

use ipfs_kit_base::Kind;
use ipfs_kit_node::Node;
use ipfs_kit_web::{Server, ServerOptions};

pub use history::History;
pub(super) use operations::{BodySize, OperationMetrics};
pub(crate) use readiness::Readiness;
pub use readiness::Ready;
pub use settling::Settled;

use super::{
    HttpError, Route, Scope, rest,
    serving::{Daemon, Serving},
};

/// The monitor's connection limit. Probes and scrapers are few, and the API needs the descriptors.
const MAX_CONNECTIONS: usize = 256;

/// This module's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::get(
            "/ready",
            Scope::Read,
            "Check that the node can take requests",
            ready,
        )
        .note("503 while the daemon starts or stops, and on a member that reaches no leader.")
        .json::<Ready>()
        .public(),
        Route::get(
            "/settled",
            Scope::Read,
            "Check that a rollout may continue with the next member",
            settled,
        )
        .note(
            "Like `/ready`, but also 503 on a new master or worker until all copies are restored.",
        )
        .json::<Settled>()
        .public(),
        Route::get(
            "/metrics",
            Scope::Read,
            "Read the metrics, as OpenMetrics text",
            metrics,
        )
        .bytes("application/openmetrics-text"),
        Route::get(
            "/api/v2/history",
            Scope::Read,
            "Show traffic, storage and tasks of the last ten minutes",
            history::show,
        )
        .number(
            "after",
            "Return only samples after the one with this `time_ms`; all if there is no such sample",
        ),
    ]
}

/// Answers probes and scrapes until the node stops, also while the API drains.
pub fn serve(listener: TcpListener, node: &Node, serving: &Arc<Serving>) {
    let handler_node = node.clone();
    let daemon = Daemon {
        serving: serving.clone(),
        acceptor: 0,
    };
    let handler = ipfs_kit_web::handler(move |request, _| {
        respond(request.into_parts().0, handler_node.clone(), daemon.clone())
    });

    let options = ServerOptions {
        max_connections: MAX_CONNECTIONS,
        ..ServerOptions::default()
    };
    Server::new(listener, options).spawn(handler, node.tasks());
}

async fn respond(request: Parts, node: Node, daemon: Daemon) -> Response {
    match request.uri.path() {
        "/health" | "/ready" | "/settled" | "/metrics"
            if ![Method::GET, Method::HEAD].contains(&request.method) =>
        {
            (
                StatusCode::METHOD_NOT_ALLOWED,
                [(header::ALLOW, "GET, HEAD")],
            )
                .into_response()
        }
        "/health" => Json(json!({"status": "ok"})).into_response(),
        "/ready" => ready(State(node), Ok(daemon)).await,
        "/settled" => settled(State(node), Ok(daemon)).await,
        "/metrics" => metrics(State(node), Ok(daemon)).await.into_response(),
        _ => (
            StatusCode::NOT_FOUND,
            "this port serves /health, /ready, /settled and /metrics\n",
        )
            .into_response(),
    }
}

async fn check_ready(node: &Node, daemon: Option<&Daemon>) -> Result<(), &'static str> {
    match daemon {
        Some(daemon) => daemon.serving.readiness.check(node).await,
        None => readiness::check_cluster(node).await,
    }
}

async fn ready(State(node): State<Node>, daemon: Result<Daemon, HttpError>) -> Response {
    match check_ready(&node, daemon.as_ref().ok()).await {
        Ok(()) => Json(Ready { ready: true }).into_response(),
        Err(reason) => unavailable(format!("not ready: {reason}")),
    }
}

async fn settled(State(node): State<Node>, daemon: Result<Daemon, HttpError>) -> Response {
    if let Err(reason) = check_ready(&node, daemon.as_ref().ok()).await {
        return unavailable(format!("not ready: {reason}"));
    }

    let verdict = match daemon {
        Ok(daemon) => daemon.serving.readiness.settling.check(&node).await,
        Err(_) => settling::SettlingProbe::default().check(&node).await,
    };
    match verdict {
        Ok(()) => Json(Settled { settled: true }).into_response(),
        Err(reason) => unavailable(format!("not settled: {reason}")),
    }
}

fn unavailable(message: String) -> Response {
    (
        StatusCode::SERVICE_UNAVAILABLE,
        HttpError::new(Kind::Offline, message),
    )
        .into_response()
}

async fn metrics(
    State(node): State<Node>,
    daemon: Result<Daemon, HttpError>,
) -> Result<Response, HttpError> {
    let daemon = daemon.as_ref().ok();
    let is_ready = check_ready(&node, daemon).await.is_ok();
    let text = samples::text(&node, daemon.map(|daemon| &*daemon.serving), is_ready);
    rest::operations::metrics_after(text, node).await
}
