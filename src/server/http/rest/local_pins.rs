//! `/api/v2/pins`: this node's own pins with pagination, which Kubo's `pin/ls` lacks.

use axum::{Json, extract::State};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::{dag::cids, spawn_blocking};
use ipfs_kit_node::Node;
use ipfs_kit_store::PinKind;

use crate::http::{HttpError, Route, Scope, params::Params};

const DEFAULT_LIMIT: usize = 100;
const MAX_LIMIT: usize = 1000;

/// This file's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::get(
            "/api/v2/pins",
            Scope::Read,
            "List a page of this node's own pins",
            list,
        )
        .text("after", "`next` of the previous page")
        .number("limit", "Page size, from 1 to 1,000; 100 by default"),
    ]
}

/// A page of this node's pins.
#[derive(Serialize, JsonSchema)]
struct LocalPins {
    /// The pins, ordered by the bytes of their CIDs
    pins: Vec<LocalPin>,
    /// `after` for the next page; null on the last
    next: Option<String>,
}

/// A pin of this node.
#[derive(Serialize, JsonSchema)]
struct LocalPin {
    /// The pin's root
    cid: String,
    /// The pin's name, if it has one
    name: Option<String>,
    /// Whether the pin also covers the blocks below its root
    recursive: bool,
}

async fn list(State(node): State<Node>, params: Params) -> Result<Json<LocalPins>, HttpError> {
    let after = params.text("after").map(cids::parse).transpose()?;
    let limit = params
        .number::<usize>("limit")?
        .unwrap_or(DEFAULT_LIMIT)
        .clamp(1, MAX_LIMIT);

    // One extra pin shows whether there is a next page.
    let listing = spawn_blocking(move || node.repo().pins().list(after.as_ref(), limit + 1));
    let found = listing.await.map_err(|_| HttpError::stopping())??;

    let next = (found.len() > limit).then(|| found[limit - 1].cid.to_string());
    let pins = found.into_iter().take(limit).map(|pin| LocalPin {
        cid: pin.cid.to_string(),
        name: pin.name,
        recursive: pin.kind == PinKind::Recursive,
    });
    Ok(Json(LocalPins {
        pins: pins.collect(),
        next,
    }))
}
