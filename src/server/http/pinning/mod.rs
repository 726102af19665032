//! `/pinning`: the Pinning Service API 1.0.0. Each token sees its own requests.

pub(super) mod query;

use axum::{
    Json,
    extract::State,
    http::{HeaderValue, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};

use serde_json::json;

use ipfs_kit_base::Kind;
use ipfs_kit_node::{
    Node,
    pinning::{
        Account,
        wire::{Failure, FailureReason, Pin, PinResults, PinStatus},
    },
};

use super::{Caller, HttpError, Route, Scope, access::redact, error, params::Params, rest};

const PINS_PATH: &str = "/pinning/pins";
const REQUEST_PATH: &str = "/pinning/pins/{requestid}";
/// The error for a caller without a token; see [`is_missing_token`].
const NO_TOKEN: &str = "pins belong to a token; create one on the node with \
    `ipfs-kit auth create NAME --scope pinning`, and use it as the key";

pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::get(
            PINS_PATH,
            Scope::Pinning,
            "List the token's pin requests, the newest first",
            list,
        )
        .text("cid", "Up to 10 CIDs, separated by commas")
        .text("name", "The name")
        .choice(
            "match",
            query::MATCHES,
            "How the name is compared; `exact` by default",
        )
        .text(
            "status",
            "`queued`, `pinning`, `pinned` (the default) or `failed`, separated by commas",
        )
        .text(
            "before",
            "Only those created before this time; pass the last `created` for the next page",
        )
        .text("after", "Only those created after this time")
        .number("limit", "1 to 1,000; 10 by default")
        .text("meta", "A JSON object of labels that must all match")
        .unaudited(),
        Route::post(PINS_PATH, Scope::Pinning, "Request a pin", add)
            .json::<PinStatus>()
            .note("409 if the quota is used up."),
        Route::get(REQUEST_PATH, Scope::Pinning, "Show a pin request", get).unaudited(),
        Route::post(REQUEST_PATH, Scope::Pinning, "Replace a pin request", add)
            .json::<PinStatus>()
            .note(
                "The reply has a new `requestid`. The old content stays until the new is pinned.",
            ),
        Route::delete(REQUEST_PATH, Scope::Pinning, "Remove a pin request", remove),
    ]
}

/// The caller's account. A token is required even on loopback, where a mistyped key would otherwise
/// create pins without an owner.
async fn account(node: &Node, caller: &Caller) -> Result<Account, HttpError> {
    let grant = caller
        .grant()
        .ok_or_else(|| HttpError::new(Kind::Denied, NO_TOKEN))?;
    if caller.is_of_this_node() {
        node.pinning()?.claim_name(&grant.name).await?;
    }

    Ok(Account {
        name: grant.name.clone(),
        max_pins: grant.max_pins,
        max_bytes: grant.max_bytes,
    })
}

fn request_id(uri: &Uri) -> Option<&str> {
    uri.path().strip_prefix(PINS_PATH)?.strip_prefix('/')
}

async fn list(
    State(node): State<Node>,
    caller: Caller,
    params: Params,
) -> Result<Json<PinResults>, HttpError> {
    let account = account(&node, &caller).await?;
    Ok(Json(
        node.pinning()?
            .list(&account, query::read(&params)?)
            .await?,
    ))
}

async fn add(
    State(node): State<Node>,
    caller: Caller,
    uri: Uri,
    pin: rest::Json<Pin>,
) -> Result<Response, HttpError> {
    let account = account(&node, &caller).await?;
    let status = node
        .pinning()?
        .add(&account, pin.0, request_id(&uri).map(str::to_owned))
        .await?;
    Ok((StatusCode::ACCEPTED, Json(status)).into_response())
}

async fn get(
    State(node): State<Node>,
    caller: Caller,
    uri: Uri,
) -> Result<Json<PinStatus>, HttpError> {
    let account = account(&node, &caller).await?;
    Ok(Json(
        node.pinning()?
            .get(&account, request_id(&uri).unwrap_or_default())
            .await?,
    ))
}

async fn remove(State(node): State<Node>, caller: Caller, uri: Uri) -> Result<Response, HttpError> {
    let account = account(&node, &caller).await?;
    node.pinning()?
        .remove(&account, request_id(&uri).unwrap_or_default())
        .await?;
    Ok(StatusCode::ACCEPTED.into_response())
}

/// Recognises [`NO_TOKEN`]. [`HttpError`] is released, so it cannot get a field for the status 401.
fn is_missing_token(message: &str) -> bool {
    message == NO_TOKEN
}

/// Gives an error response, including a refusal by the access rules, the status and body that the
/// Pinning Service API specifies.
pub(super) fn as_specified(response: Response) -> Response {
    let Some(details) = response
        .extensions()
        .get::<HttpError>()
        .map(|error| redact(&error.message))
    else {
        return response;
    };

    let (mut head, _) = error::as_v2(response).into_parts();
    if is_missing_token(&details) {
        head.status = StatusCode::UNAUTHORIZED;
        head.headers
            .insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }

    let reason = match head.status {
        StatusCode::CONFLICT => "INSUFFICIENT_FUNDS".into(),
        status => status
            .canonical_reason()
            .unwrap_or_default()
            .to_uppercase()
            .replace(' ', "_"),
    };
    let error = FailureReason { reason, details };
    (head, Json(Failure { error })).into_response()
}

/// Describes in an OpenAPI operation how this API differs from `/api/v2`.
pub(super) fn document(
    route: &Route,
    operation: &mut serde_json::Value,
    schemas: &mut schemars::SchemaGenerator,
) {
    let success = if route.method == "GET" { "200" } else { "202" };
    let failure = json!({"application/json": {"schema": schemas.subschema_for::<Failure>()}});
    let failure = json!({"description": "A failure", "content": failure});
    operation["responses"] =
        json!({success: operation["responses"]["200"], "4XX": failure, "5XX": failure});

    if route.path == REQUEST_PATH {
        operation["operationId"] =
            format!("{}_pinning_request", route.method.as_str().to_lowercase()).into();
        operation["parameters"] = json!([
            {"name": "requestid", "in": "path", "required": true, "schema": {"type": "string"}}
        ]);
    }
}
