//! `/api/v2/session`: the caller's permissions and the node's services, from which a client decides
//! what to offer.

use axum::{Json, extract::State};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_node::Node;

use crate::http::{Caller, Route, Scope};

/// This file's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::get(
            "/api/v2/session",
            Scope::Read,
            "Show what the caller may do",
            session,
        )
        .any_scope(),
    ]
}

/// The caller of a request.
#[derive(Serialize, JsonSchema)]
pub struct Session {
    /// Name of the caller's token; null without one
    token: Option<String>,
    /// The caller's permissions, including those that `admin` implies
    scopes: Vec<Scope>,
    /// When the token expires, in milliseconds since 1970; null for never
    expires_ms: Option<u64>,
    /// This node's role: `master`, `worker` or `leecher`; null outside a cluster
    role: Option<String>,
    /// URL of this node's gateway, as programs on its machine reach it; null without one
    gateway: Option<String>,
    /// Whether the gateway needs a token or a signed link
    private: bool,
}

/// The URL that the running gateway has written to the repo (IPIP-280).
pub(in crate::http) fn gateway_url(node: &Node) -> Option<String> {
    std::fs::read_to_string(node.repo().dir().join("gateway")).ok()
}

async fn session(State(node): State<Node>, caller: Caller) -> Json<Session> {
    let grant = caller.grant();
    let has = |scope: &Scope| {
        grant.is_none_or(|own| own.scopes.contains(scope) || own.scopes.contains(&Scope::Admin))
    };

    Json(Session {
        token: grant.map(|grant| grant.name.clone()),
        scopes: Scope::ALL.into_iter().filter(has).collect(),
        expires_ms: grant.and_then(|grant| grant.expires_ms),
        role: node
            .online()
            .ok()
            .and_then(|online| online.cluster.membership())
            .map(|member| member.role.to_string()),
        gateway: gateway_url(&node),
        private: node.is_private(),
    })
}
