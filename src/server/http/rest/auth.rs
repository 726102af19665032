//! `/api/v2/auth/tokens`: creates, lists and revokes the tokens of this node's API and of its
//! cluster.

use std::num::{NonZeroU32, NonZeroU64};

use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use ipfs_kit_base::{Kind, OrderBy, time};
use ipfs_kit_node::Node;

use super::Json;
use crate::http::{
    Caller, HttpError, Route, Scope,
    access::{Grant, MaybeClusterTokens, TokenError, Tokens},
};

/// The longest lifetime: a hundred years.
const MAX_TTL_SECONDS: u64 = 100 * 365 * 24 * 3600;

/// This file's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::post(
            "/api/v2/auth/tokens",
            Scope::Admin,
            "Create an API token",
            create,
        )
        .note("Only this reply has the secret, in `token`."),
        Route::get(
            "/api/v2/auth/tokens",
            Scope::Admin,
            "List the API tokens",
            list,
        )
        .unaudited(),
        Route::post(
            "/api/v2/auth/tokens/revoke",
            Scope::Admin,
            "Revoke an API token and end its requests",
            revoke,
        ),
    ]
}

/// A token to create.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateApiToken {
    /// The token's name, for lists and the audit log
    #[schemars(regex(pattern = r"^[A-Za-z0-9_.@-]{1,48}$"))]
    pub name: String,
    /// The token's permissions
    #[schemars(length(min = 1))]
    pub scopes: Vec<Scope>,
    /// The token's lifetime; unlimited by default
    pub ttl_seconds: Option<NonZeroU64>,
    /// Maximum requests per second; by default the setting `api.rate_limit`
    pub rate_limit: Option<NonZeroU32>,
    /// Maximum number of pins through the Pinning Service API; unlimited by default
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_pins: Option<u64>,
    /// Maximum total size of those pins in bytes; unlimited by default
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
    /// Whether every member of the cluster accepts the token; only masters create such tokens
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cluster: bool,
}

/// A token to revoke.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeApiToken {
    /// The token's name or secret
    pub name: String,
}

/// A token without its secret.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ApiToken {
    /// The token's name
    pub name: String,
    /// `read`, `write`, `tasks`, `pinning` or `admin`
    pub scopes: Vec<String>,
    /// Creation time, in milliseconds since 1970
    pub created_ms: u64,
    /// Expiry time, in milliseconds since 1970; null for never
    pub expires_ms: Option<u64>,
    /// Whether the token has expired
    pub expired: bool,
    /// Maximum requests per second; null for the setting `api.rate_limit`
    pub rate_limit: Option<u32>,
    /// Maximum number of pins through the Pinning Service API; null for no limit
    pub max_pins: Option<u64>,
    /// Maximum total size of those pins in bytes; null for no limit
    pub max_bytes: Option<u64>,
    /// Whether every member of the cluster accepts the token
    #[serde(default)]
    pub cluster: bool,
}

/// A new token.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct NewApiToken {
    /// The secret, which is shown only once
    pub token: String,
    #[serde(flatten)]
    pub listed: ApiToken,
}

/// The tokens of a node.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ApiTokens {
    /// The tokens, the oldest first
    pub tokens: Vec<ApiToken>,
}

impl ApiToken {
    fn new(grant: Grant, cluster: bool) -> Self {
        ApiToken {
            cluster,
            expired: grant.has_expired(),
            name: grant.name,
            scopes: grant
                .scopes
                .iter()
                .map(|scope| scope.as_str().to_owned())
                .collect(),
            created_ms: grant.created_ms,
            expires_ms: grant.expires_ms,
            rate_limit: grant.rate_limit.map(NonZeroU32::get),
            max_pins: grant.max_pins,
            max_bytes: grant.max_bytes,
        }
    }
}

type Reply<T> = Result<axum::Json<T>, HttpError>;

async fn create(
    State(node): State<Node>,
    tokens: Tokens,
    MaybeClusterTokens(shared): MaybeClusterTokens,
    Json(request): Json<CreateApiToken>,
) -> Reply<NewApiToken> {
    let CreateApiToken {
        name,
        scopes,
        ttl_seconds,
        rate_limit,
        max_pins,
        max_bytes,
        cluster,
    } = request;

    let created_ms = time::unix_ms();
    let expires_ms = ttl_seconds.map(|ttl| created_ms + ttl.get().min(MAX_TTL_SECONDS) * 1000);
    let grant = Grant {
        name,
        scopes: scopes.into_iter().collect(),
        created_ms,
        expires_ms,
        rate_limit,
        max_pins,
        max_bytes,
    };
    grant.check()?;

    // Names must be unique, because `revoke` and the audit log identify a token by its name.
    let others = match &shared {
        Some(shared) if !cluster => shared.list().await,
        _ => tokens.list().await?,
    };
    if others
        .iter()
        .any(|other| other.name == grant.name && !other.has_expired())
    {
        return Err(TokenError::Exists(grant.name).into());
    }

    // The Pinning Service API does so too, across all members, so no member's token may share its
    // name with a cluster token.
    if let Ok(pinning) = node.pinning()
        && grant.scopes.contains(&Scope::Pinning)
    {
        pinning.try_set_claim(&grant.name, !cluster).await?;
    }

    let token = match (cluster, shared) {
        (false, _) => tokens.create(grant.clone()).await?,
        (true, Some(shared)) => shared.create(grant.clone()).await?,
        (true, None) => {
            return Err(HttpError::new(
                Kind::Offline,
                "cluster tokens can only be created through a master's running daemon",
            ));
        }
    };
    Ok(axum::Json(NewApiToken {
        token,
        listed: ApiToken::new(grant, cluster),
    }))
}

async fn list(own: Tokens, MaybeClusterTokens(shared): MaybeClusterTokens) -> Reply<ApiTokens> {
    let mut tokens: Vec<_> = own
        .list()
        .await?
        .into_iter()
        .map(|grant| ApiToken::new(grant, false))
        .collect();

    if let Some(shared) = shared {
        tokens.extend(
            shared
                .list()
                .await
                .into_iter()
                .map(|grant| ApiToken::new(grant, true)),
        );
        tokens.order_by_key(|token| token.created_ms);
    }
    Ok(axum::Json(ApiTokens { tokens }))
}

async fn revoke(
    State(node): State<Node>,
    caller: Caller,
    tokens: Tokens,
    MaybeClusterTokens(shared): MaybeClusterTokens,
    Json(request): Json<RevokeApiToken>,
) -> Reply<ApiToken> {
    let revoked = tokens.revoke(request.name.clone()).await;
    let token = match (revoked, shared) {
        (Err(unknown @ TokenError::Unknown(_)), Some(shared)) => {
            ApiToken::new(shared.revoke(&request.name).await?.ok_or(unknown)?, true)
        }
        (revoked, _) => {
            let grant = revoked?;
            if grant.scopes.contains(&Scope::Pinning) || grant.scopes.contains(&Scope::Admin) {
                free_pinning_name(node, &caller, grant.name.clone()).await;
            }
            ApiToken::new(grant, false)
        }
    };
    Ok(axum::Json(token))
}

/// Releases a revoked token's name in the Pinning Service API. This runs in a separate task,
/// because a token that has revoked itself must get its reply immediately.
async fn free_pinning_name(node: Node, caller: &Caller, name: String) {
    let (done, freed) = oneshot::channel();
    node.tasks()
        .clone()
        .spawn("name of a revoked token", async move {
            if let Ok(pinning) = node.pinning() {
                let _ = done.send(pinning.try_set_claim(&name, false).await);
            }
        });

    tokio::select! {
        _ = freed => {}
        () = caller.revoked() => {}
    }
}
