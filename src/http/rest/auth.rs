//! `/api/v1/auth/tokens`: creates, lists and revokes the tokens of this node's API.

use std::num::{NonZeroU32, NonZeroU64};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Json;
use crate::{
    base::time,
    http::{
        HttpError, Route, Scope,
        access::{Grant, Tokens},
    },
};

/// The longest lifetime: a hundred years.
const MAX_TTL_SECONDS: u64 = 100 * 365 * 24 * 3600;

/// This file's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::post("/api/v1/auth/tokens", Scope::Admin, "Create an API token", create)
            .note("Only this reply has the secret, in `token`."),
        Route::get("/api/v1/auth/tokens", Scope::Admin, "List the API tokens", list).unaudited(),
        Route::post("/api/v1/auth/tokens/revoke", Scope::Admin, "Revoke an API token and end its requests", revoke),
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
    /// `read`, `write`, `tasks` or `admin`
    pub scopes: Vec<String>,
    /// When it was created, in milliseconds since 1970
    pub created_ms: u64,
    /// When it expires, in milliseconds since 1970; null for never
    pub expires_ms: Option<u64>,
    /// Whether it has expired
    pub expired: bool,
    /// Most requests a second; null for the setting `api.rate_limit`
    pub rate_limit: Option<u32>,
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

impl From<Grant> for ApiToken {
    fn from(grant: Grant) -> Self {
        ApiToken {
            expired: grant.has_expired(),
            name: grant.name,
            scopes: grant.scopes.iter().map(|scope| scope.as_str().to_owned()).collect(),
            created_ms: grant.created_ms,
            expires_ms: grant.expires_ms,
            rate_limit: grant.rate_limit.map(NonZeroU32::get),
        }
    }
}

type Reply<T> = Result<axum::Json<T>, HttpError>;

async fn create(tokens: Tokens, Json(request): Json<CreateApiToken>) -> Reply<NewApiToken> {
    let CreateApiToken { name, scopes, ttl_seconds, rate_limit } = request;
    let created_ms = time::unix_ms();
    let expires_ms = ttl_seconds.map(|ttl| created_ms + ttl.get().min(MAX_TTL_SECONDS) * 1000);
    let grant = Grant { name, scopes: scopes.into_iter().collect(), created_ms, expires_ms, rate_limit };
    let token = tokens.create(grant.clone()).await?;
    Ok(axum::Json(NewApiToken { token, listed: grant.into() }))
}

async fn list(tokens: Tokens) -> Reply<ApiTokens> {
    Ok(axum::Json(ApiTokens { tokens: tokens.list().await?.into_iter().map(ApiToken::from).collect() }))
}

async fn revoke(tokens: Tokens, Json(request): Json<RevokeApiToken>) -> Reply<ApiToken> {
    Ok(axum::Json(tokens.revoke(request.name).await?.into()))
}
