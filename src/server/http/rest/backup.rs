//! `/api/v2/cluster/backup/step` and `/api/v2/cluster/restore/step`: what the commands ask of a
//! master while they write or read a backup with content.

use axum::{
    body::Body,
    extract::{Request, State},
    response::Response,
};
use futures::StreamExt;
use serde::de::DeserializeOwned;

use ipfs_kit_base::{cbor, heavy};
use ipfs_kit_node::{
    Node,
    backup::{RestoreCall, RestoreReply},
};

use super::uploads::{refusal, refusal_of_step};
use crate::http::{
    HttpError, Route, Scope,
    params::Params,
    reply::{self, StreamType},
};

pub const BACKUP_STEP: &str = "/api/v2/cluster/backup/step";
pub const RESTORE_STEP: &str = "/api/v2/cluster/restore/step";
const MAX_STEP_BYTES: usize = 64 << 20;

pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::post(
            BACKUP_STEP,
            Scope::Admin,
            "Take a step of a backup with content",
            backup,
        )
        .note("For `cluster backup --with-content`. The body is CBOR.")
        .upload()
        .bytes("text/plain"),
        Route::post(
            RESTORE_STEP,
            Scope::Admin,
            "Take a step of a restore with content",
            restore,
        )
        .note("For `cluster restore --with-content`. The body is CBOR.")
        .upload(),
    ]
}

async fn backup(
    State(node): State<Node>,
    params: Params,
    request: Request,
) -> Result<Response<Body>, HttpError> {
    let call = read_step(request).await?;
    let pieces = Box::pin(node.answer_backup(call)).await.map_err(refusal)?;
    reply::stream(StreamType::Bytes, params.trailers, pieces.map(Ok)).await
}

async fn restore(
    State(node): State<Node>,
    request: Request,
) -> Result<axum::Json<RestoreReply>, HttpError> {
    let call: RestoreCall = read_step(request).await?;
    let reply = Box::pin(node.answer_restore(call)).await;
    reply.map(axum::Json).map_err(refusal_of_step)
}

async fn read_step<T: DeserializeOwned>(request: Request) -> Result<T, HttpError> {
    let invalid = |reason: String| HttpError::invalid(format!("invalid step: {reason}"));
    let body = axum::body::to_bytes(request.into_body(), MAX_STEP_BYTES).await;
    let body = body.map_err(|error| invalid(error.to_string()))?;

    heavy::step(body.len()).await;
    cbor::from_slice(&body, MAX_STEP_BYTES).map_err(|error| invalid(error.to_string()))
}
