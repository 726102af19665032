//! One worker: runs an acceptor, replaces it after a panic or on request, and counts its requests.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use axum::response::IntoResponse;
use futures::{FutureExt, future::join_all};
use parking_lot::{Mutex, MutexGuard};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::{Daemon, Requests, body};
use crate::{
    base::{Kind, Tasks},
    http::{HttpError, Route},
    web::{self, Acceptor, Handler, Server},
};

/// The pause after a panic, which may repeat.
const RESTART_PAUSE: Duration = Duration::from_millis(500);

/// A worker of the API.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct WorkerStatus {
    /// Number of the worker, from 0
    pub id: usize,
    /// Whether it accepts connections
    pub alive: bool,
    /// How often it was restarted
    pub restarts: u64,
    /// Open connections that it has accepted since then
    pub active_connections: usize,
    /// Requests on them whose response has not ended
    pub active_requests: usize,
    /// Requests that it has answered
    pub total_requests: u64,
}

#[derive(Default)]
pub(super) struct Worker(Mutex<State>);

#[derive(Default)]
pub(super) struct State {
    pub requests: Requests,
    acceptor: Acceptor,
    is_down: bool,
    restarts: u64,
}

impl Worker {
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    pub fn status(&self, id: usize) -> WorkerStatus {
        let state = self.state();
        WorkerStatus {
            id,
            alive: !state.is_down,
            restarts: state.restarts,
            active_connections: state.acceptor.connections(),
            active_requests: state.acceptor.in_flight(),
            total_requests: state.requests.count(),
        }
    }
}

/// Runs one acceptor after another until the daemon stops.
pub(super) async fn supervise(
    daemon: Daemon,
    servers: Vec<Server>,
    handler: Handler,
    tasks: Tasks,
) {
    let serving = &daemon.serving;
    let worker = &serving.workers[daemon.worker];
    let mut restart = serving.restart.subscribe();
    loop {
        let (acceptor, retired) = (
            worker.state().acceptor.clone(),
            serving.draining.child_token(),
        );
        let tracked = serving.acceptors.token();
        let handler = observed(handler.clone(), daemon.clone(), retired.clone());
        let loops = servers
            .iter()
            .map(|server| server.accept(handler.clone(), &acceptor, &tasks));
        let accepting = AssertUnwindSafe(join_all(loops)).catch_unwind();
        let panicked = tokio::select! {
            ended = accepting => ended.is_err(),
            _ = restart.changed() => false,
            () = retired.cancelled() => false,
        };
        let stops = retired.is_cancelled() || tasks.is_stopped();
        retired.cancel();
        worker.state().is_down = true;
        // A node that stops ends the last requests itself, with an error that says so.
        let limit = if stops {
            Duration::MAX
        } else {
            serving.drain_timeout()
        };
        tasks.spawn("retired acceptor", async move {
            acceptor.drain(limit).await;
            drop(tracked);
        });
        if stops {
            return;
        }
        if panicked {
            tracing::error!(
                worker = daemon.worker,
                "a worker of the API has failed and is restarted"
            );
            tokio::time::sleep(RESTART_PAUSE).await;
        }
        let mut state = worker.state();
        state.restarts += 1;
        (state.acceptor, state.is_down) = (Acceptor::default(), false);
    }
}

/// Wraps a handler for an acceptor, whose endless responses end when it is `retired`.
fn observed(handler: Handler, daemon: Daemon, retired: CancellationToken) -> Handler {
    // Shared, because each clone of a token locks it.
    let shared = Arc::new((daemon, retired));
    web::handler(move |mut request, connection| {
        let (shared, daemon) = (shared.clone(), &shared.0);
        let began = daemon.serving.uptime();
        request.extensions_mut().insert(daemon.clone());
        let size = daemon.serving.operations.upload(request.uri().path());
        let responding = handler(
            request.map(|body| body::watched(body, &daemon.serving, size)),
            connection,
        );
        async move {
            let response = AssertUnwindSafe(responding)
                .catch_unwind()
                .await
                .unwrap_or_else(|_| {
                    HttpError::new(
                        Kind::Bug,
                        "an internal error; the daemon's standard error has its place",
                    )
                    .into_response()
                });
            let (Daemon { serving, worker }, retired) = &*shared;
            let now = serving.uptime();
            let status = response.status().as_u16();
            serving.workers[*worker]
                .state()
                .requests
                .record(now, now - began, status >= 400);
            let route = response.extensions().get::<&'static Route>().copied();
            let size = serving.measure(
                route.map_or("(unknown)", |route| route.path),
                &response,
                now - began,
            );
            // Not the URI, which may have a secret.
            tracing::debug!(worker, route = route.map(|route| route.path), status, took = ?(now - began), "request");
            match route {
                Some(route) if route.is_endless && status == 200 => {
                    response.map(|body| body::until(body, retired))
                }
                _ => response.map(|body| body::watched(body, serving, size)),
            }
        }
    })
}
