//! How the daemon serves its API: supervised acceptors, their statistics, and the orderly stop.
//!
//! An acceptor is an accept loop on the shared listeners; its connections are tasks on all threads
//! of the runtime. The setting `api.workers` and the JSON keys call it a worker, which is unrelated
//! to the cluster role. Handlers reach the daemon through the extractor [`Daemon`]. Start reading
//! at [`Serving::serve`].

mod body;
mod statistics;
mod worker;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use axum::{
    extract::FromRequestParts,
    http::{StatusCode, request::Parts},
    response::IntoResponse,
};
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use ipfs_kit_base::{Kind, Tasks, time};
use ipfs_kit_config::{ServingOptions, Settings};
use ipfs_kit_web::{Acceptor, Handler, Server};

pub use statistics::{RequestStatistics, Requests};
pub use worker::AcceptorStatus;

use super::{
    HttpError,
    log::LogControl,
    monitor::{BodySize, History, OperationMetrics, Readiness},
    route::Input,
};
use worker::AcceptorSlot;

/// How long requests in flight may continue at shutdown, unless `api.drain_timeout` is set.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Without `api.drain_timeout`, draining ends early once no body has made progress for this long.
const DRAIN_IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// The daemon's side of its API.
pub struct Serving {
    pub options: ServingOptions,
    /// The settings with which the daemon was started.
    pub settings: Settings,
    pub log: LogControl,
    /// Cancelled when a caller asks the daemon to stop.
    pub shutdown: CancellationToken,
    pub readiness: Readiness,
    pub operations: OperationMetrics,
    pub history: History,
    slots: Vec<AcceptorSlot>,
    started: Instant,
    restart: watch::Sender<()>,
    draining: CancellationToken,
    /// Acceptors that accept, or still have connections.
    live_acceptors: TaskTracker,
    /// Set whenever a body transfers data.
    has_progressed: AtomicBool,
}

impl Serving {
    pub fn new(settings: Settings, log: LogControl) -> Arc<Serving> {
        let options = settings.serving();
        let count = match options.workers {
            0 => std::thread::available_parallelism().map_or(1, usize::from),
            count => count,
        };

        Arc::new(Serving {
            settings,
            options,
            log,
            shutdown: CancellationToken::new(),
            readiness: Readiness::default(),
            operations: OperationMetrics::default(),
            history: History::default(),
            slots: (0..count).map(|_| AcceptorSlot::default()).collect(),
            started: time::now(),
            restart: watch::Sender::new(()),
            draining: CancellationToken::new(),
            live_acceptors: TaskTracker::new(),
            has_progressed: AtomicBool::new(false),
        })
    }

    /// Starts the acceptors, each of which accepts on all `servers`.
    pub fn serve(self: &Arc<Self>, servers: &[Server], handler: &Handler, tasks: &Tasks) {
        let handler = self.until_shutdown(handler.clone());
        for acceptor in 0..self.slots.len() {
            let daemon = Daemon {
                serving: self.clone(),
                acceptor,
            };
            tasks.spawn(
                "api acceptor",
                worker::supervise(daemon, servers.to_vec(), handler.clone(), tasks.clone()),
            );
        }

        info!(
            pid = std::process::id(),
            workers = self.slots.len(),
            "serving the API"
        );
    }

    /// Serves the gateway with a single, unsupervised acceptor. Shutdown waits for its requests
    /// too.
    pub fn serve_gateway(self: &Arc<Self>, server: Server, handler: Handler, tasks: &Tasks) {
        let handler = self.until_shutdown(handler);
        let serving = self.clone();
        let draining = self.draining.clone();
        let group = tasks.clone();

        let handler = ipfs_kit_web::handler(move |request, connection| {
            let responding = handler(request, connection);
            let serving = serving.clone();
            async move {
                let started = time::now();
                let response = responding.await;
                let size = serving.measure(OperationMetrics::GATEWAY, &response, started.elapsed());
                response.map(|body| body::watched(body, &serving, size))
            }
        });

        let accepting = async move {
            let acceptor = Acceptor::default();
            draining
                .run_until_cancelled(server.accept(handler, &acceptor, &group))
                .await;
            drop(server);
            acceptor.drain(Duration::MAX).await;
        };
        tasks.spawn("accept", self.live_acceptors.track_future(accepting));
    }

    /// Refuses the requests that begin after `shutdown` has answered: listeners and connections
    /// close a moment later.
    fn until_shutdown(&self, handler: Handler) -> Handler {
        let shutdown = self.shutdown.clone();
        ipfs_kit_web::handler(move |request, connection| {
            let responding = if shutdown.is_cancelled() {
                None
            } else {
                Some(handler(request, connection))
            };
            async move {
                match responding {
                    Some(responding) => responding.await,
                    None => {
                        (StatusCode::SERVICE_UNAVAILABLE, HttpError::stopping()).into_response()
                    }
                }
            }
        })
    }

    /// Counts a response in the metrics; returns the meter of its body, if that is content.
    fn measure(
        &self,
        operation: &'static str,
        response: &ipfs_kit_web::Response,
        elapsed: Duration,
    ) -> Option<BodySize> {
        // Kubo's API answers 500 to the caller's mistakes too.
        let kind = response
            .extensions()
            .get::<HttpError>()
            .map(|error| error.kind);
        let is_client_error = matches!(kind, Some(Kind::Invalid | Kind::NotFound | Kind::Conflict));
        let status = response.status();
        self.operations.record(
            operation,
            status.as_u16(),
            status.is_server_error() && !is_client_error,
            elapsed,
        );

        if status.is_success() {
            self.operations.download(operation)
        } else {
            None
        }
    }

    /// Replaces every acceptor. The old ones finish their requests, and no connection is refused
    /// meanwhile.
    pub fn restart(&self) {
        self.restart.send_replace(());
    }

    /// Closes the listeners, ends endless streams and waits for the other requests.
    pub async fn drain(&self) {
        self.draining.cancel();
        self.live_acceptors.close();
        self.has_progressed.store(false, Relaxed);

        let quiet = async {
            tokio::time::sleep(DRAIN_IDLE_TIMEOUT).await;
            while self.has_progressed.swap(false, Relaxed) {
                tokio::time::sleep(DRAIN_IDLE_TIMEOUT).await;
            }
        };
        tokio::select! {
            biased;
            () = self.live_acceptors.wait() => return,
            () = quiet, if self.options.drain_timeout.is_none() => {}
            () = tokio::time::sleep(self.drain_timeout()) => {}
        }

        if let requests @ 1.. = self.in_flight() {
            warn!(
                requests,
                "aborting unfinished requests; raise `--worker-restart-timeout` to wait longer"
            );
        }
    }

    fn drain_timeout(&self) -> Duration {
        self.options.drain_timeout.unwrap_or(DRAIN_TIMEOUT)
    }

    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    pub(crate) fn acceptor_count(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn acceptors(&self) -> Vec<AcceptorStatus> {
        self.slots
            .iter()
            .enumerate()
            .map(|(id, slot)| slot.status(id))
            .collect()
    }

    pub fn in_flight(&self) -> usize {
        self.acceptors()
            .iter()
            .map(|acceptor| acceptor.active_requests)
            .sum()
    }

    pub(crate) fn statistics(&self) -> RequestStatistics {
        let mut all = Requests::default();
        for slot in &self.slots {
            all.merge(&slot.state().requests);
        }
        all.statistics(self.uptime())
    }
}

/// The daemon that serves a request. A node that a program or a command has opened has none.
#[derive(Clone)]
pub(crate) struct Daemon {
    pub serving: Arc<Serving>,
    /// The index of the acceptor that took the connection.
    pub acceptor: usize,
}

impl Input for Daemon {}

impl<S: Send + Sync> FromRequestParts<S> for Daemon {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Daemon, HttpError> {
        let missing = || {
            HttpError::new(
                Kind::Offline,
                "this route is only available on a node that runs as `ipfs-kit daemon`",
            )
        };
        parts.extensions.get().cloned().ok_or_else(missing)
    }
}
