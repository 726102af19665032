//! The daemon's process: `/health`, `/status`, `/workers`, `/performance` and Kubo's `shutdown`.

use std::collections::BTreeMap;

use axum::{
    Json,
    extract::State,
    http::header,
    response::{IntoResponse, Response},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_node::Node;

use super::{
    diagnostics::{self, PoolStatus},
    operations::{self, HealthReply},
};
use crate::http::{
    HttpError, Route, Scope,
    serving::{AcceptorStatus, Daemon, RequestStatistics},
};

/// The daemon's process.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Process {
    /// The process ID
    pub pid: u32,
    /// Index of the acceptor that took this connection
    pub worker_id: usize,
    /// Number of acceptors (the setting `api.workers`)
    pub workers: usize,
    /// Whether there are several acceptors; all run in this process
    pub multiprocess_mode: bool,
}

/// The node's identity and process.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ProcessHealth {
    #[serde(flatten)]
    pub node: HealthReply,
    pub process: Process,
}

/// The daemon at a glance.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DaemonStatus {
    #[serde(flatten)]
    pub health: ProcessHealth,
    /// Seconds since the daemon's start
    pub uptime: u64,
    /// `master`, `worker` or `leecher`; null outside a cluster
    pub role: Option<String>,
    /// Connected peers
    pub peers: usize,
    /// Stored blocks
    pub blocks: u64,
    /// Total size of the stored blocks in bytes
    pub block_bytes: u64,
    pub requests: RequestStatistics,
    pub workers: Vec<AcceptorStatus>,
}

/// The API's acceptors.
#[derive(Debug, Serialize, JsonSchema)]
struct Workers {
    process: Process,
    workers: Vec<AcceptorStatus>,
}

/// The daemon's load.
#[derive(Debug, Serialize, JsonSchema)]
struct Performance {
    /// Seconds since the daemon's start
    uptime: u64,
    /// Processor time since the daemon's start
    cpu_seconds: f64,
    /// Resident memory; null where the system does not report it
    memory_bytes: Option<u64>,
    requests: RequestStatistics,
    workers: Concurrency,
    /// The limits of the diagnostic routes
    pools: BTreeMap<&'static str, PoolStatus>,
}

/// The threads and tasks of the process.
#[derive(Debug, Serialize, JsonSchema)]
struct Concurrency {
    /// Acceptors of the API
    api_workers: usize,
    /// Requests whose response has not ended
    active_requests: usize,
    /// Threads that all services share
    runtime_threads: usize,
    /// Asynchronous tasks on those threads
    runtime_tasks: usize,
}

pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::get(
            "/status",
            Scope::Read,
            "Show the daemon at a glance",
            status,
        )
        .note("As `status`."),
        Route::get(
            "/workers",
            Scope::Read,
            "List the API's acceptors",
            acceptors,
        ),
        Route::get(
            "/performance",
            Scope::Read,
            "Show request statistics and load",
            performance,
        ),
        Route::get(
            "/api/stats",
            Scope::Read,
            "The same as /performance",
            performance,
        ),
        Route::post(
            "/api/v0/shutdown",
            Scope::Admin,
            "Stop the daemon",
            shutdown,
        )
        .note("As SIGTERM; it answers at once, and later requests are refused."),
    ]
}

fn process(daemon: Option<&Daemon>) -> Process {
    let worker_id = daemon.map_or(0, |daemon| daemon.acceptor);
    let workers = daemon.map_or(1, |daemon| daemon.serving.acceptor_count());
    Process {
        pid: std::process::id(),
        worker_id,
        workers,
        multiprocess_mode: workers > 1,
    }
}

pub(super) async fn health(
    node: State<Node>,
    daemon: Result<Daemon, HttpError>,
) -> Json<ProcessHealth> {
    Json(ProcessHealth {
        node: operations::health(node).await.0,
        process: process(daemon.as_ref().ok()),
    })
}

async fn status(node: State<Node>, daemon: Daemon) -> Result<Json<DaemonStatus>, HttpError> {
    let online = node.online()?;
    let stored = node.repo().blocks().stat();
    let serving = daemon.serving.clone();

    Ok(Json(DaemonStatus {
        health: health(node.clone(), Ok(daemon)).await.0,
        uptime: serving.uptime().as_secs(),
        role: online
            .cluster
            .membership()
            .map(|member| member.role.to_string()),
        peers: online.net.peers().connected().len(),
        blocks: stored.blocks,
        block_bytes: stored.bytes,
        requests: serving.statistics(),
        workers: serving.acceptors(),
    }))
}

async fn acceptors(daemon: Daemon) -> Json<Workers> {
    Json(Workers {
        process: process(Some(&daemon)),
        workers: daemon.serving.acceptors(),
    })
}

async fn performance(Daemon { serving, .. }: Daemon) -> Json<Performance> {
    let runtime = tokio::runtime::Handle::current().metrics();
    Json(Performance {
        uptime: serving.uptime().as_secs(),
        cpu_seconds: cpu_seconds(),
        memory_bytes: ipfs_kit_base::platform::resident_bytes(),
        requests: serving.statistics(),
        workers: Concurrency {
            api_workers: serving.acceptor_count(),
            active_requests: serving.in_flight(),
            runtime_threads: runtime.num_workers(),
            runtime_tasks: runtime.num_alive_tasks(),
        },
        pools: diagnostics::pools(),
    })
}

pub(in crate::http) fn cpu_seconds() -> f64 {
    let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9
}

async fn shutdown(daemon: Daemon) -> Response {
    daemon.serving.readiness.stopping();
    daemon.serving.shutdown.cancel();

    // Kubo's clients need a content type even on an empty reply.
    [(header::CONTENT_TYPE, "application/json")].into_response()
}
