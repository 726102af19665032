//! The routes of `backend`, `route` and `benchmark`, and a listing of the files tree, at the paths
//! that clients of the Python package `ipfs_kit_py` call.

use std::{collections::BTreeMap, time::Duration};

use axum::{Json as Reply, extract::State, http::HeaderMap};
use futures::{StreamExt, TryStreamExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use ipfs_kit_base::{Cid, Kind, cid};
use ipfs_kit_ipfs::content::mfs::{FilesEntry, FilesPath};
use ipfs_kit_node::{
    Node,
    diagnostics::{Backend, Benchmark, BenchmarkOptions, ContentRoute, RouteStats},
};

use super::Json;
use crate::http::{HttpError, Route, Scope, params::Params, paths, serving::Daemon};

/// The maximum number of CIDs in one request.
const MAX_CIDS: usize = 256;
/// The maximum number of entries in a listing.
const MAX_ENTRIES: usize = 100_000;
/// How long sources are searched, unless the request's time limit is shorter.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Limits the concurrent calls of a costly route; further ones wait.
struct Pool {
    name: &'static str,
    size: usize,
    permits: Semaphore,
}

impl Pool {
    const fn new(name: &'static str, size: usize) -> Pool {
        Pool {
            name,
            size,
            permits: Semaphore::const_new(size),
        }
    }
}

static BACKENDS: Pool = Pool::new("backend_pool", 2);
static ROUTES: Pool = Pool::new("route_pool", 2);
static LISTINGS: Pool = Pool::new("vfs_pool", 4);
static BENCHMARKS: Pool = Pool::new("benchmark_pool", 1);

/// The concurrent calls of a costly route.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct PoolStatus {
    active: usize,
    max_workers: usize,
}

pub(super) fn pools() -> BTreeMap<&'static str, PoolStatus> {
    let status = |pool: &Pool| PoolStatus {
        active: pool.size - pool.permits.available_permits(),
        max_workers: pool.size,
    };
    [&BACKENDS, &ROUTES, &LISTINGS, &BENCHMARKS]
        .map(|pool| (pool.name, status(pool)))
        .into()
}

/// The result of checking all backends.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackendsReply {
    /// Whether no backend has failed
    pub healthy: bool,
    pub backends: Vec<Backend>,
}

/// The backends that are in use, in the format that monitors of IPFS nodes read.
#[derive(Debug, Serialize, JsonSchema)]
struct IpfsHealth {
    /// `healthy` if none has failed, `unhealthy` if the storage has, otherwise `degraded`
    status: &'static str,
    nodes: BackendCounts,
    details: Vec<Backend>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct BackendCounts {
    total: usize,
    healthy: usize,
    unhealthy: usize,
}

/// A backend that was restarted.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RestartReply {
    /// Name of the backend
    pub name: String,
    /// Description of the action taken
    pub done: String,
}

/// The sources of each CID.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RoutesReply {
    pub routes: Vec<ContentRoute>,
}

/// A directory of the files tree.
#[derive(Debug, Serialize, JsonSchema)]
struct VfsListing {
    path: String,
    entries: Vec<VfsEntry>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct VfsEntry {
    name: String,
    cid: String,
    #[serde(rename = "type")]
    kind: &'static str,
    /// Bytes of a file
    size: u64,
}

pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::get(
            "/api/backends/health",
            Scope::Read,
            "Check all backends at once",
            health,
        )
        .note("As `backend health`."),
        Route::get(
            "/health/ipfs",
            Scope::Read,
            "Count the backends that work",
            ipfs_health,
        )
        .note("A caller without this scope, or without a token, gets the same as from `/health`.")
        .liveness(),
        Route::post(
            "/api/backends/restart",
            Scope::Admin,
            "Restart a backend",
            restart,
        )
        .text("name", "A name from the check, or a peer ID")
        .required(),
        Route::get(
            "/api/routes/optimize",
            Scope::Read,
            "Rank the sources of CIDs",
            optimize,
        )
        .text("cids", "Up to 256, separated by commas")
        .required()
        .duration("timeout", "Time for the search, 10 s at most"),
        Route::get(
            "/api/routes/stats",
            Scope::Read,
            "Show all observed sources",
            stats,
        )
        .note("As `route stat`."),
        Route::get(
            "/api/vfs/list",
            Scope::Read,
            "List a directory of the files tree",
            list,
        )
        .text("path", "`/` by default"),
        Route::post(
            "/api/benchmark",
            Scope::Admin,
            "Measure this machine",
            benchmark,
        )
        .duration("duration", "Overrides `duration` in the body")
        .number("workers", "Overrides `workers` in the body")
        .note("The body is optional. Replies when the run has ended."),
    ]
}

async fn health(
    State(node): State<Node>,
    daemon: Result<Daemon, HttpError>,
) -> Result<Reply<BackendsReply>, HttpError> {
    let _permit = BACKENDS.permits.acquire().await;
    let mut backends = node.check_backends().await?;

    if let Ok(Daemon { serving, .. }) = daemon {
        let alive = serving
            .acceptors()
            .iter()
            .filter(|acceptor| acceptor.alive)
            .count();
        let all = serving.acceptor_count();
        backends.push(Backend::known(
            "api",
            alive == all,
            format!("{alive} of {all} acceptors are running"),
        ));
    }

    Ok(Reply(BackendsReply {
        healthy: !backends.iter().any(Backend::has_failed),
        backends,
    }))
}

async fn ipfs_health(
    node: State<Node>,
    daemon: Result<Daemon, HttpError>,
) -> Result<Reply<IpfsHealth>, HttpError> {
    let mut details = health(node, daemon).await?.0.backends;
    details.retain(|backend| !backend.is_idle());

    let failed: Vec<&Backend> = details
        .iter()
        .filter(|backend| backend.has_failed())
        .collect();
    let status = match failed.len() {
        0 => "healthy",
        _ if failed.iter().any(|backend| backend.name == "storage") => "unhealthy",
        _ => "degraded",
    };

    let nodes = BackendCounts {
        total: details.len(),
        healthy: details.len() - failed.len(),
        unhealthy: failed.len(),
    };
    Ok(Reply(IpfsHealth {
        status,
        nodes,
        details,
    }))
}

async fn restart(
    State(node): State<Node>,
    daemon: Result<Daemon, HttpError>,
    params: Params,
) -> Result<Reply<RestartReply>, HttpError> {
    let name = params
        .text("name")
        .ok_or_else(|| HttpError::invalid("missing parameter `name`: the backend to restart"))?;

    let done = if name == "api" {
        daemon?.serving.restart();
        "started new acceptors; the old ones finish their requests".to_owned()
    } else {
        node.restart_backend(name).await?
    };
    Ok(Reply(RestartReply {
        name: name.to_owned(),
        done,
    }))
}

async fn optimize(
    State(node): State<Node>,
    params: Params,
) -> Result<Reply<RoutesReply>, HttpError> {
    let named = params
        .texts("cids")
        .flat_map(|list| list.split(','))
        .map(str::trim)
        .filter(|text| !text.is_empty());
    let mut texts: Vec<String> = named.map(str::to_owned).collect();
    if !(1..=MAX_CIDS).contains(&texts.len()) {
        return Err(HttpError::invalid(format!(
            "invalid `cids`: expected 1 to {MAX_CIDS} CIDs, separated by commas"
        )));
    }
    paths::replace_references(&node, texts.iter_mut().collect()).await?;
    let cids = texts.iter().map(|text| cid::parse(text));
    let cids: Vec<Cid> = cids.collect::<Result<_, _>>()?;

    let limit = params
        .timeout()?
        .map_or(SEARCH_TIMEOUT, |limit| limit.min(SEARCH_TIMEOUT));
    let _permit = ROUTES.permits.acquire().await;
    let routes =
        futures::future::try_join_all(cids.into_iter().map(|cid| node.rank_sources(cid, limit)))
            .await?;
    Ok(Reply(RoutesReply { routes }))
}

async fn stats(State(node): State<Node>) -> Result<Reply<RouteStats>, HttpError> {
    Ok(Reply(node.route_stats()?))
}

async fn list(State(node): State<Node>, params: Params) -> Result<Reply<VfsListing>, HttpError> {
    let path = FilesPath::parse(params.text("path").unwrap_or("/"))?;
    let _permit = LISTINGS.permits.acquire().await;

    let entry = |entry: FilesEntry| VfsEntry {
        name: entry.name,
        cid: entry.cid.to_string(),
        kind: entry.kind.as_str(),
        size: entry.size,
    };
    let entries: Vec<_> = node
        .content()
        .files()
        .ls(&path, true)
        .await?
        .take(MAX_ENTRIES + 1)
        .map_ok(entry)
        .try_collect()
        .await?;
    if entries.len() > MAX_ENTRIES {
        return Err(HttpError::invalid(format!(
            "{path} has over {MAX_ENTRIES} entries; list it with /api/v0/files/ls"
        )));
    }

    Ok(Reply(VfsListing {
        path: path.to_string(),
        entries,
    }))
}

async fn benchmark(
    State(node): State<Node>,
    params: Params,
    headers: HeaderMap,
    body: Result<Json<BenchmarkOptions>, HttpError>,
) -> Result<Reply<Benchmark>, HttpError> {
    let mut options = if headers.contains_key("content-type") {
        body?.0
    } else {
        BenchmarkOptions::default()
    };
    options.duration = params
        .time("duration")?
        .map_or(options.duration, |duration| duration.as_secs_f64());
    options.workers = params.number("workers")?.unwrap_or(options.workers);

    let busy = |_| {
        HttpError::new(
            Kind::Busy,
            "another benchmark is running, which would distort this one; try again later",
        )
    };
    let _permit = BENCHMARKS.permits.try_acquire().map_err(busy)?;
    Ok(Reply(node.benchmark(options).await?))
}
