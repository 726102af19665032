//! Supervises one acceptor: replaces it after a panic or on request, and counts its requests.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use axum::response::IntoResponse;
use futures::{FutureExt, future::join_all};
use parking_lot::{Mutex, MutexGuard};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use ipfs_kit_base::{
    Kind, Tasks,
    retry::{self, Retry},
};
use ipfs_kit_web::{Acceptor, Handler, Server};

use super::{Daemon, Requests, body};
use crate::http::{HttpError, Route};

/// An acceptor of the API.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WorkerStatus")]
pub struct AcceptorStatus {
    /// Index of the acceptor, from 0
    pub id: usize,
    /// Whether the acceptor takes connections
    pub alive: bool,
    /// How many times the acceptor was restarted
    pub restarts: u64,
    /// Open connections accepted since the last restart
    pub active_connections: usize,
    /// Requests on those connections whose response has not ended
    pub active_requests: usize,
    /// Requests answered since the daemon's start
    pub total_requests: u64,
}

/// The current acceptor at one index, with the counters that outlast its restarts.
#[derive(Default)]
pub(super) struct AcceptorSlot(Mutex<State>);

#[derive(Default)]
pub(super) struct State {
    pub requests: Requests,
    acceptor: Acceptor,
    is_down: bool,
    restarts: u64,
}

impl AcceptorSlot {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    pub(super) fn status(&self, id: usize) -> AcceptorStatus {
        let state = self.state();
        AcceptorStatus {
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
    let slot = &serving.slots[daemon.acceptor];
    let mut restart = serving.restart.subscribe();
    let mut retry = Retry::new(retry::SERVICE);

    loop {
        let acceptor = slot.state().acceptor.clone();
        let retired = serving.draining.child_token();
        let tracked = serving.live_acceptors.token();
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

        let is_stopping = retired.is_cancelled() || tasks.is_stopped();
        retired.cancel();
        slot.state().is_down = true;

        // At shutdown the node aborts the last requests itself, with an error that says so.
        let limit = if is_stopping {
            Duration::MAX
        } else {
            serving.drain_timeout()
        };
        tasks.spawn("retired acceptor", async move {
            acceptor.drain(limit).await;
            drop(tracked);
        });
        if is_stopping {
            return;
        }

        if panicked {
            error!(
                worker = daemon.acceptor,
                "an API acceptor panicked; restarting it"
            );
            retry.wait().await;
        } else {
            retry.reset();
        }

        let mut state = slot.state();
        state.restarts += 1;
        state.acceptor = Acceptor::default();
        state.is_down = false;
    }
}

/// Wraps a handler for an acceptor: records statistics, turns panics into errors, and ends endless
/// responses once `retired` is cancelled.
fn observed(handler: Handler, daemon: Daemon, retired: CancellationToken) -> Handler {
    // One `Arc` for all requests, because cloning a `CancellationToken` takes a lock.
    let shared = Arc::new((daemon, retired));
    ipfs_kit_web::handler(move |mut request, connection| {
        let (daemon, _) = &*shared;
        let shared = shared.clone();
        let started = daemon.serving.uptime();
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
                        "internal error; see the daemon's standard error for details",
                    )
                    .into_response()
                });

            let (Daemon { serving, acceptor }, retired) = &*shared;
            let now = serving.uptime();
            let status = response.status().as_u16();
            serving.slots[*acceptor]
                .state()
                .requests
                .record(now, now - started, status >= 400);
            let route = response.extensions().get::<&'static Route>().copied();
            let size = serving.measure(
                route.map_or("(unknown)", |route| route.path),
                &response,
                now - started,
            );
            // Log the route rather than the URI, which may contain a secret.
            debug!(
                worker = acceptor,
                route = route.map(|route| route.path),
                status,
                took = ?(now - started),
                "request"
            );

            match route {
                Some(route) if route.is_endless && status == 200 => {
                    response.map(|body| body::until(body, retired))
                }
                _ => response.map(|body| body::watched(body, serving, size)),
            }
        }
    })
}
