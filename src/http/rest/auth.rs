//! `/api/v1/auth/tokens`: creates, lists and revokes the tokens of this node's API and of its
//! cluster.

use std::num::{NonZeroU32, NonZeroU64};

use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::Json;
use crate::{
    base::{Kind, time},
    http::{
        Caller, HttpError, Route, Scope,
        access::{Grant, OfCluster, TokenError, Tokens},
    },
    node::Node,
};

/// The longest lifetime: a hundred years.
const MAX_TTL_SECONDS: u64 = 100 * 365 * 24 * 3600;

/// This file's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::post(
            "/api/v1/auth/tokens",
            Scope::Admin,
            "Create an API token",
            create,
        )
        .note("Only this reply has the secret, in `token`."),
        Route::get(
            "/api/v1/auth/tokens",
            Scope::Admin,
            "List the API tokens",
            list,
        )
        .unaudited(),
        Route::post(
            "/api/v1/auth/tokens/revoke",
            Scope::Admin,
            "Revoke an API token and end its requests",
            revoke,
        ),
    ]
}

/// A token to create.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CreateApiToken {
    /// Its name, for lists and the audit log
    #[schemars(regex(pattern = r"^[A-Za-z0-9_.@-]{1,48}$"))]
    pub name: String,
    /// Its permissions
    #[schemars(length(min = 1))]
    pub scopes: Vec<Scope>,
    /// Its lifetime; unlimited by default
    pub ttl_seconds: Option<NonZeroU64>,
    /// Most requests a second; by default the setting `api.rate_limit`
    pub rate_limit: Option<NonZeroU32>,
    /// Most pins that it may hold by the Pinning Service API; unlimited by default
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_pins: Option<u64>,
    /// Most bytes of those pins; unlimited by default
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
    /// Whether every member of the cluster accepts it; only masters create such tokens
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cluster: bool,
}

/// A token to revoke.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RevokeApiToken {
    /// Its name, or its secret
    pub name: String,
}

/// A token without its secret.
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct ApiToken {
    /// Its name
    pub name: String,
    /// `read`, `write`, `tasks`, `pinning` or `admin`
    pub scopes: Vec<String>,
    /// When it was created, in milliseconds since 1970
    pub created_ms: u64,
    /// When it expires, in milliseconds since 1970; null for never
    pub expires_ms: Option<u64>,
    /// Whether it has expired
    pub expired: bool,
    /// Most requests a second; null for the setting `api.rate_limit`
    pub rate_limit: Option<u32>,
    /// Most pins by the Pinning Service API; null for no limit
    pub max_pins: Option<u64>,
    /// Most bytes of those pins; null for no limit
    pub max_bytes: Option<u64>,
    /// Whether every member of the cluster accepts it
    #[serde(default)]
    pub cluster: bool,
}

/// A new token.
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct NewApiToken {
    /// The secret, which is shown only once
    pub token: String,
    #[serde(flatten)]
    pub listed: ApiToken,
}

/// The tokens of a node.
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct ApiTokens {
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
    OfCluster(shared): OfCluster,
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

    // `revoke` and the audit log know a token by its name.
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

    // So does the Pinning Service API, on all members. No member may have the name of a token of
    // the cluster.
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
                "only a master's daemon creates the cluster's tokens",
            ));
        }
    };
    Ok(axum::Json(NewApiToken {
        token,
        listed: ApiToken::new(grant, cluster),
    }))
}

async fn list(own: Tokens, OfCluster(shared): OfCluster) -> Reply<ApiTokens> {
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
        tokens.sort_by_key(|token| token.created_ms);
    }
    Ok(axum::Json(ApiTokens { tokens }))
}

async fn revoke(
    State(node): State<Node>,
    caller: Caller,
    tokens: Tokens,
    OfCluster(shared): OfCluster,
    Json(request): Json<RevokeApiToken>,
) -> Reply<ApiToken> {
    Ok(axum::Json(
        match (tokens.revoke(request.name.clone()).await, shared) {
            (Err(unknown @ TokenError::Unknown(_)), Some(shared)) => {
                ApiToken::new(shared.revoke(&request.name).await?.ok_or(unknown)?, true)
            }
            (own, _) => {
                let grant = own?;
                if grant.scopes.contains(&Scope::Pinning) || grant.scopes.contains(&Scope::Admin) {
                    free_pinning_name(node, &caller, grant.name.clone()).await;
                }
                ApiToken::new(grant, false)
            }
        },
    ))
}

/// In a task of its own, because a token that has revoked itself must get its reply at once.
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
