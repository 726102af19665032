//! How the daemon serves its API: supervised acceptors, their statistics, and the orderly stop.
//!
//! A worker is an accept loop on the shared listeners; its connections are tasks on all threads of
//! the runtime. Handlers reach the daemon by the extractor [`Daemon`]. Start reading at
//! [`Serving::serve`].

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

pub(crate) use statistics::{RequestStatistics, Requests};
pub(crate) use worker::WorkerStatus;

use super::{
    HttpError,
    log::LogControl,
    monitor::{BodySize, History, OperationMetrics, Readiness},
    route::Input,
};
use crate::{
    base::{Kind, Tasks, time},
    config::{ServingOptions, Settings},
    web::{self, Acceptor, Handler, Server},
};
use worker::Worker;

/// How long requests in flight may run on, unless `api.drain_timeout` is set.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Without that setting, a stop ends earlier when no request has moved data for so long.
const QUIET: Duration = Duration::from_secs(2);

/// The daemon's side of its API.
pub(crate) struct Serving {
    pub options: ServingOptions,
    /// As they were at the start.
    pub settings: Settings,
    pub log: LogControl,
    /// Cancelled when a caller asks the daemon to stop.
    pub shutdown: CancellationToken,
    pub readiness: Readiness,
    pub operations: OperationMetrics,
    pub history: History,
    workers: Vec<Worker>,
    started: Instant,
    restart: watch::Sender<()>,
    draining: CancellationToken,
    /// Acceptors that accept, or still have connections.
    acceptors: TaskTracker,
    /// Set when a body moves data.
    moved: AtomicBool,
}

impl Serving {
    pub fn new(settings: Settings, log: LogControl) -> Arc<Serving> {
        let options = settings.serving();
        let workers = match options.workers {
            0 => std::thread::available_parallelism().map_or(1, usize::from),
            workers => workers,
        };
        Arc::new(Serving {
            settings,
            options,
            log,
            shutdown: CancellationToken::new(),
            readiness: Readiness::default(),
            operations: OperationMetrics::default(),
            history: History::default(),
            workers: (0..workers).map(|_| Worker::default()).collect(),
            started: time::now(),
            restart: watch::Sender::new(()),
            draining: CancellationToken::new(),
            acceptors: TaskTracker::new(),
            moved: AtomicBool::new(false),
        })
    }

    /// Starts the workers, each of which accepts on all `servers`.
    pub fn serve(self: &Arc<Self>, servers: &[Server], handler: &Handler, tasks: &Tasks) {
        let handler = self.until_shutdown(handler.clone());
        for worker in 0..self.workers.len() {
            let daemon = Daemon {
                serving: self.clone(),
                worker,
            };
            tasks.spawn(
                "api worker",
                worker::supervise(daemon, servers.to_vec(), handler.clone(), tasks.clone()),
            );
        }
        tracing::info!(
            pid = std::process::id(),
            workers = self.workers.len(),
            "serving the API"
        );
    }

    /// Serves the gateway, without workers. A stop waits for its requests too.
    pub fn serve_beside(self: &Arc<Self>, server: Server, handler: Handler, tasks: &Tasks) {
        let handler = self.until_shutdown(handler);
        let serving = self.clone();
        let draining = self.draining.clone();
        let group = tasks.clone();
        let handler = web::handler(move |request, connection| {
            let responding = handler(request, connection);
            let serving = serving.clone();
            async move {
                let began = time::now();
                let response = responding.await;
                let size = serving.measure(OperationMetrics::GATEWAY, &response, began.elapsed());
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
        tasks.spawn("accept", self.acceptors.track_future(accepting));
    }

    /// Refuses the requests that begin after `shutdown` has answered: listeners and connections
    /// close a moment later.
    fn until_shutdown(&self, handler: Handler) -> Handler {
        let shutdown = self.shutdown.clone();
        web::handler(move |request, connection| {
            let responding = (!shutdown.is_cancelled()).then(|| handler(request, connection));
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
        response: &web::Response,
        took: Duration,
    ) -> Option<BodySize> {
        // Kubo's API answers 500 to the caller's mistakes too.
        let kind = response
            .extensions()
            .get::<HttpError>()
            .map(|error| error.kind);
        let is_mistake = matches!(kind, Some(Kind::Invalid | Kind::NotFound | Kind::Conflict));
        let status = response.status();
        self.operations.record(
            operation,
            status.as_u16(),
            status.is_server_error() && !is_mistake,
            took,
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
        self.acceptors.close();
        self.moved.store(false, Relaxed);
        let quiet = async {
            tokio::time::sleep(QUIET).await;
            while self.moved.swap(false, Relaxed) {
                tokio::time::sleep(QUIET).await;
            }
        };
        tokio::select! {
            biased;
            () = self.acceptors.wait() => return,
            () = quiet, if self.options.drain_timeout.is_none() => {}
            () = tokio::time::sleep(self.drain_timeout()) => {}
        }
        if let requests @ 1.. = self.in_flight() {
            tracing::warn!(
                requests,
                "unfinished requests are ended; --worker-restart-timeout gives them more time"
            );
        }
    }

    fn drain_timeout(&self) -> Duration {
        self.options.drain_timeout.unwrap_or(DRAIN_TIMEOUT)
    }

    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    pub fn worker_count(&self) -> usize {
        self.workers.len()
    }

    pub fn workers(&self) -> Vec<WorkerStatus> {
        self.workers
            .iter()
            .enumerate()
            .map(|(id, worker)| worker.status(id))
            .collect()
    }

    pub fn in_flight(&self) -> usize {
        self.workers()
            .iter()
            .map(|worker| worker.active_requests)
            .sum()
    }

    pub fn statistics(&self) -> RequestStatistics {
        let mut all = Requests::default();
        self.workers
            .iter()
            .for_each(|worker| all.merge(&worker.state().requests));
        all.statistics(self.uptime())
    }
}

/// The daemon that serves a request, and its worker. A node that a program or a command has opened
/// has none.
#[derive(Clone)]
pub(crate) struct Daemon {
    pub serving: Arc<Serving>,
    pub worker: usize,
}

impl Input for Daemon {}

impl<S: Send + Sync> FromRequestParts<S> for Daemon {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Daemon, HttpError> {
        let missing = || {
            HttpError::new(
                Kind::Offline,
                "only a node that runs as 'ipfs-kit daemon' has this route",
            )
        };
        parts.extensions.get().cloned().ok_or_else(missing)
    }
}
