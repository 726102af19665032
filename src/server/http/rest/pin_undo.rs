//! `/api/v2/cluster/pins/restore`: pins that users have removed, or that the masters forgot.

use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::Cid;
use ipfs_kit_node::Node;

use super::{Json, pin_catalog::EntryReply, pin_changes::author};
use crate::http::{Caller, HttpError, Route, Scope, params::Params, paths};

type Reply<T> = Result<axum::Json<T>, HttpError>;

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct RestorablePins {
    /// The pins, the last removed first
    pub pins: Vec<RestorablePin>,
    /// Why the list may be incomplete
    pub failures: Vec<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct RestorablePin {
    #[serde(flatten)]
    pub entry: EntryReply,
    /// Time of the removal, in milliseconds since 1970; null for a forgotten pin
    pub removed_ms: Option<u64>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PinRestoreRequest {
    /// CIDs, names or followed paths of removed pins
    #[serde(default)]
    pub pins: Vec<String>,
    /// Restore all pins that the masters forgot instead; on masters only
    #[serde(default)]
    pub forgotten: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct PinRestoreReply {
    /// CIDs that are pinned again, and have a complete copy
    pub restored: Vec<String>,
    /// What was not restored, and why
    pub failures: Vec<String>,
    /// Warnings to show to the user, such as missing copies
    pub warnings: Vec<String>,
}

/// This file's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::get(
            "/api/v2/cluster/pins/restorable",
            Scope::Read,
            "List the pins that were removed in the last 7 days",
            list,
        )
        .flag(
            "forgotten",
            "List the pins that the masters forgot instead; on masters only",
        ),
        Route::post(
            "/api/v2/cluster/pins/restore",
            Scope::Write,
            "Bring back removed or forgotten pins",
            restore,
        )
        .note("Waits for their copies. The status is 200 even if `failures` lists pins."),
    ]
}

async fn list(State(node): State<Node>, params: Params) -> Reply<RestorablePins> {
    if params.flag("forgotten")? == Some(true) {
        let forgotten = Box::pin(node.pinning()?.forgotten()).await?;
        let pins = forgotten.pins.iter().map(|root| RestorablePin {
            entry: EntryReply {
                cid: root.to_string(),
                ..EntryReply::default()
            },
            removed_ms: None,
        });
        return Ok(axum::Json(RestorablePins {
            pins: pins.collect(),
            failures: forgotten.failures,
        }));
    }

    let removed = Box::pin(node.online()?.cluster.removed_pins()).await?;
    let pins = removed.into_iter().map(|pin| RestorablePin {
        entry: pin.entry.into(),
        removed_ms: Some(pin.removed_ms),
    });
    Ok(axum::Json(RestorablePins {
        pins: pins.collect(),
        failures: Vec::new(),
    }))
}

async fn restore(
    State(node): State<Node>,
    caller: Caller,
    Json(mut request): Json<PinRestoreRequest>,
) -> Reply<PinRestoreReply> {
    paths::replace_references(&node, request.pins.iter_mut().collect()).await?;
    let pinning = node.pinning()?;
    let author = author(&node, &caller);
    let restored = match (request.forgotten, request.pins.is_empty()) {
        (false, false) => Box::pin(pinning.restore_removed(&request.pins, &author)).await?,
        (true, true) => Box::pin(pinning.restore_forgotten()).await?,
        _ => return Err(HttpError::invalid("expected either `pins` or `forgotten`")),
    };

    Ok(axum::Json(PinRestoreReply {
        restored: restored.roots.iter().map(Cid::to_string).collect(),
        failures: restored.failures,
        warnings: restored.warnings,
    }))
}
