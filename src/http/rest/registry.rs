//! `/api/v1/registry`: the versions of datasets and models.

use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Json;
use crate::{
    content::EntryKind,
    http::{HttpError, Route, Scope, params::Params},
    node::Node,
    registry::{Collection, Draft, History, Move, Reference, Version},
};

pub(super) fn rows() -> Vec<Route> {
    let of_kind = |route: Route| route.choice("kind", Collection::NAMES, "Datasets or models").required();
    vec![
        of_kind(Route::get("/api/v1/registry", Scope::Read, "List the latest version of each name", list)),
        of_kind(Route::get("/api/v1/registry/version", Scope::Read, "Show one version", get))
            .arg("`NAME`, `NAME@NUMBER`, `NAME@ALIAS` or `NAME@ID`"),
        of_kind(Route::get("/api/v1/registry/log", Scope::Read, "List the versions and aliases of a name", log))
            .arg("The name"),
        Route::post("/api/v1/registry/push", Scope::Write, "Make content the next version of a name", push)
            .note("Fetches and pins it. A push that equals the latest version replies with that version."),
        Route::post("/api/v1/registry/tag", Scope::Write, "Move or remove an alias", tag),
    ]
}

/// A new version.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RegistryPush {
    pub kind: Collection,
    /// CID or path of its folder or file
    pub content: String,
    pub version: Draft,
}

/// A change of an alias.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RegistryTag {
    pub kind: Collection,
    /// The version; with `remove` only its name counts
    pub reference: String,
    pub alias: String,
    #[serde(default)]
    pub remove: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct RegistryList {
    /// The latest version of each name
    pub versions: Vec<Version>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct RegistryLog {
    /// The versions, the newest first
    pub versions: Vec<Version>,
    /// The changes of aliases, the newest first
    pub moves: Vec<Move>,
}

type Reply<T> = Result<axum::Json<T>, HttpError>;

fn kind(params: &Params) -> Result<Collection, HttpError> {
    Ok(params.text("kind").unwrap_or_default().parse()?)
}

async fn list(State(node): State<Node>, params: Params) -> Reply<RegistryList> {
    Ok(axum::Json(RegistryList { versions: node.registry().list(kind(&params)?).await? }))
}

async fn get(State(node): State<Node>, params: Params) -> Reply<Version> {
    let kind = kind(&params)?;
    Ok(axum::Json(node.registry().get(kind, &Reference::parse_in(kind, params.arg("name")?)?).await?))
}

async fn log(State(node): State<Node>, params: Params) -> Reply<RegistryLog> {
    let History { versions, moves, .. } = node.registry().log(kind(&params)?, params.arg("name")?).await?;
    Ok(axum::Json(RegistryLog { versions, moves }))
}

async fn push(State(node): State<Node>, Json(request): Json<RegistryPush>) -> Reply<Version> {
    let path = Box::pin(node.names().resolve_path(&request.content)).await?;
    let root = node.content().node_stat(&path).await?;
    if !matches!(root.kind, EntryKind::File | EntryKind::Directory) {
        return Err(HttpError::invalid(format!("{} is neither a file nor a folder", root.cid)));
    }
    Ok(axum::Json(Box::pin(node.registry().push(request.kind, root.cid, &request.version)).await?))
}

async fn tag(State(node): State<Node>, Json(request): Json<RegistryTag>) -> Reply<Version> {
    let reference = Reference::parse_in(request.kind, &request.reference)?;
    Ok(axum::Json(node.registry().tag(request.kind, &reference, &request.alias, request.remove).await?))
}
