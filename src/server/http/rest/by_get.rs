//! The routes of `/api/v0` that clients of the Python package `ipfs_kit_py` call by GET. None
//! changes anything, and the guard refuses them to browsers.

use axum::http::Method;

use crate::http::{Route, rpc};

/// Probes written for early versions of Kubo call this route, without a token.
const VERSION: &str = "/api/v0/version";

const PATHS: &[&str] = &[
    VERSION,
    "/api/v0/cat",
    "/api/v0/ls",
    "/api/v0/pin/ls",
    "/api/v0/swarm/peers",
    "/api/v0/name/resolve",
    "/api/v0/cluster/peers",
    "/api/v0/cluster/pins",
    "/api/v0/cluster/status",
];

pub(super) fn rows() -> Vec<Route> {
    let by_get = |mut row: Route| {
        row.method = Method::GET;
        row.body = None;
        if row.path == VERSION {
            row = row
                .liveness()
                .note("A caller without a token gets the same as from `/health`.");
        }
        row.note("Not for browsers.")
    };

    rpc::GROUPS
        .iter()
        .flat_map(|(_, rows)| rows())
        .filter(|row| PATHS.contains(&row.path))
        .map(by_get)
        .collect()
}
