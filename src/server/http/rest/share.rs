//! `/api/v2/share`: makes a link to content at the gateway.

use std::num::NonZeroU64;

use axum::extract::State;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::Kind;
use ipfs_kit_node::Node;

use super::{Json, session::gateway_url};
use crate::http::{Caller, HttpError, Route, Scope, params::Params, paths, rpc};

const HOUR_SECONDS: u64 = 3600;
const DEFAULT_TTL_SECONDS: u64 = 24 * HOUR_SECONDS;
const MAX_TTL_SECONDS: u64 = 30 * DEFAULT_TTL_SECONDS;

/// This file's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    let mut route = Route::post(
        "/api/v2/share",
        Scope::Read,
        "Make a link to content at the gateway",
        share,
    )
    .duration("timeout", "Time limit for each missing block")
    .note(
        "As `share`. A node that is not private also announces the content. Without the scope \
         `write` it does not, and a private node's link lasts an hour at most.",
    );
    route.is_audited = true;
    vec![route]
}

/// Content to share.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShareRequest {
    /// A CID, or a path below one
    pub path: String,
    /// Lifetime of the link: a day by default, 30 days at most
    pub ttl_seconds: Option<NonZeroU64>,
}

/// A link to content.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct SharedLink {
    /// CID of the shared content; the link covers everything below it
    pub cid: String,
    /// The link's path, valid at the gateway of any member
    pub path: String,
    /// The link's URL at this node's gateway, as programs on that machine reach it; null without a
    /// gateway
    pub url: Option<String>,
    /// When the link expires, in milliseconds since 1970; null if the content is public
    pub expires_ms: Option<u64>,
}

async fn share(
    State(node): State<Node>,
    caller: Caller,
    params: Params,
    Json(request): Json<ShareRequest>,
) -> Result<axum::Json<SharedLink>, HttpError> {
    let expires_ms = match (node.is_private(), request.ttl_seconds) {
        (true, ttl) => Some(expiry(&caller, node.link_time_ms(), ttl)?),
        (false, None) => None,
        (false, Some(_)) => {
            let message = "this node's content is public, so a link cannot expire; omit the \
                lifetime, or see the cluster setting `cluster.private`";
            return Err(HttpError::new(Kind::Conflict, message));
        }
    };

    // Reading the block verifies that the content exists.
    let shared = paths::resolve_files(&node, &params, &request.path).await?;
    let stat = rpc::content(&node, &params)?.node_stat(&shared).await?;
    let cid = stat.cid;
    if expires_ms.is_none() && caller.has(Scope::Write) {
        node.content().publish(cid).await?;
    }

    let path = match expires_ms {
        Some(end) => node
            .sign_link(cid, end)
            .ok_or_else(|| HttpError::new(Kind::Bug, "this node's key cannot sign"))?,
        None => format!("/ipfs/{cid}"),
    };

    // The gateway takes a file's type from its name.
    let name = shared.segments.last().filter(|_| stat.size.is_some());
    let query = name
        .map(|name| format!("?filename={}", utf8_percent_encode(name, NON_ALPHANUMERIC)))
        .unwrap_or_default();
    let url = gateway_url(&node).map(|gateway| gateway + &path + &query);
    Ok(axum::Json(SharedLink {
        cid: cid.to_string(),
        path,
        url,
        expires_ms,
    }))
}

/// The expiry of a new link, in Unix milliseconds. A link outlasts the revocation of the caller's
/// token, but not its expiry.
fn expiry(caller: &Caller, now_ms: u64, ttl: Option<NonZeroU64>) -> Result<u64, HttpError> {
    let may_write = caller.has(Scope::Write);
    let seconds = match ttl {
        Some(ttl) => ttl.get(),
        None if may_write => DEFAULT_TTL_SECONDS,
        None => HOUR_SECONDS,
    };

    if seconds > MAX_TTL_SECONDS {
        return Err(HttpError::invalid("a link lasts 30 days at most"));
    }
    if seconds > HOUR_SECONDS && !may_write {
        return Err(HttpError::new(
            Kind::Denied,
            "a link for more than an hour needs the scope write",
        ));
    }

    let token_expiry = caller
        .grant()
        .and_then(|grant| grant.expires_ms)
        .unwrap_or(u64::MAX);
    Ok(token_expiry.min(now_ms + seconds * 1000))
}
