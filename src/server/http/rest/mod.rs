//! The routes that Kubo does not have: `/api/v1` and `/api/v2`, and `/health` and `/metrics` for
//! operators. Each route's handler is in one file with the types of its request and reply; start
//! reading at `table.rs`.

pub mod auth;
pub mod backup;
pub(crate) mod bucket_risk;
mod by_get;
pub mod cluster;
pub mod cluster_config;
pub mod cluster_gc;
pub mod cluster_pins;
pub mod content;
pub mod diagnostics;
pub mod doctor;
pub mod entries;
mod events;
pub mod jobs;
pub mod leechers;
mod local_pins;
pub mod member_names;
mod member_tasks;
pub mod members;
pub mod metadata;
pub mod ok_to_stop;
pub mod operations;
pub mod peers;
pub mod pin_catalog;
pub mod pin_changes;
mod pin_choice;
pub mod pin_parts;
pub mod pin_undo;
pub mod plugins;
mod privacy;
pub mod process;
mod public_hosts;
pub mod registry;
pub mod rekey;
pub mod repo;
pub mod samples;
pub mod session;
mod settings;
pub mod share;
mod table;
pub mod task_batches;
pub mod task_calls;
pub mod task_connection;
mod task_scopes;
pub mod task_stream;
pub mod tasks;
pub mod tier;
pub mod uploads;
pub mod usage;
pub mod waits;
mod websocket;
pub mod why;

use axum::extract::{FromRequest, Request};
use serde::de::DeserializeOwned;

use ipfs_kit_base::heavy;

pub(super) use table::GROUPS;

use super::HttpError;

/// The error for an `after` parameter that is not a cursor.
fn invalid_cursor() -> HttpError {
    HttpError::invalid("invalid `after`: expected the `next` of an earlier page")
}

/// A JSON body, with [`HttpError`] for one that cannot be read. Only `application/json` is
/// accepted, which a form on a web page cannot send.
pub struct Json<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Json<T> {
    type Rejection = HttpError;

    async fn from_request(request: Request, state: &S) -> Result<Self, HttpError> {
        let request = with_whole_body(request).await?;
        match axum::Json::from_request(request, state).await {
            Ok(axum::Json(value)) => Ok(Json(value)),
            Err(error) => Err(HttpError::invalid(error.body_text())),
        }
    }
}

/// Reads a request's body into memory.
async fn with_whole_body(request: Request) -> Result<Request, HttpError> {
    /// The cost of handling a body, such as compiling its patterns, relative to decoding it.
    const HANDLING_FACTOR: usize = 8;

    let (head, body) = request.into_parts();
    let read = bytes::Bytes::from_request(Request::from_parts(head.clone(), body), &()).await;
    let body = read.map_err(|error| match error.status() {
        axum::http::StatusCode::PAYLOAD_TOO_LARGE => HttpError::invalid(format!(
            "{}; send fewer items in each request",
            error.body_text()
        )),
        _ => HttpError::invalid(error.body_text()),
    })?;

    heavy::step(body.len() * HANDLING_FACTOR).await;
    Ok(Request::from_parts(head, body.into()))
}
