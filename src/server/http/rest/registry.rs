//! `/api/v2/registry`: the versions of datasets and models.

use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_datasets::{
    Collection, Diff, Draft, List, Location, Log, MAX_MODES_BYTES, Reference, RemovedList,
    RestoredVersions, Version,
};
use ipfs_kit_ipfs::content::EntryKind;
use ipfs_kit_node::Node;

use super::Json;
use crate::http::{
    HttpError, Route, Scope, UploadChecks, params::Params, paths, route::BODY_LIMIT_BYTES,
};

pub(super) fn rows() -> Vec<Route> {
    let of_kind = |route: Route| {
        route
            .choice("kind", Collection::NAMES, "Datasets or models")
            .required()
    };

    vec![
        of_kind(Route::get(
            "/api/v2/registry",
            Scope::Read,
            "List the latest version of each name",
            list,
        )),
        of_kind(Route::get(
            "/api/v2/registry/version",
            Scope::Read,
            "Show one version",
            get,
        ))
        .arg("`NAME`, `NAME@NUMBER`, `NAME@ALIAS` or `NAME@ID`"),
        Route::get(
            "/api/v2/registry/locate",
            Scope::Read,
            "Split a path into its version and the rest",
            locate,
        )
        .arg("`dataset:NAME[@VERSION][/PATH]`, or the same with `model:`"),
        of_kind(Route::get(
            "/api/v2/registry/log",
            Scope::Read,
            "List the versions and aliases of a name",
            log,
        ))
        .arg("The name"),
        Route::post(
            "/api/v2/registry/push",
            Scope::Write,
            "Make content the next version of a name",
            push,
        )
        .body_limit(BODY_LIMIT_BYTES + MAX_MODES_BYTES)
        .note(
            "Fetches and holds the content, and waits for its copies. A push that equals the \
             latest version replies with that version. One that would undo a version after \
             `based_on`, or drop files despite `keep_files`, is a conflict.",
        ),
        Route::post(
            "/api/v2/registry/tag",
            Scope::Write,
            "Move or remove an alias",
            tag,
        ),
        Route::post(
            "/api/v2/registry/rm",
            Scope::Write,
            "Remove versions and release their files",
            remove,
        ),
        of_kind(Route::get(
            "/api/v2/registry/removed",
            Scope::Read,
            "List the removed versions",
            removed,
        )),
        Route::post(
            "/api/v2/registry/restore",
            Scope::Write,
            "Bring back removed versions",
            restore,
        )
        .note("Waits for their copies. If only some come back, `failures` lists the others."),
        of_kind(Route::get(
            "/api/v2/registry/diff",
            Scope::Read,
            "Compare two versions",
            diff,
        ))
        .text("from", "The first version")
        .required()
        .text("to", "The second version")
        .required(),
    ]
}

/// A new version.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RegistryPush {
    pub kind: Collection,
    /// CID or path of the version's folder or file
    pub content: String,
    pub version: Draft,
    /// Commit the version before the cluster has its copies
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_wait: bool,
}

/// A change of an alias.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RegistryTag {
    pub kind: Collection,
    /// The version. With `remove` the name is enough, and a version is taken as `expected`
    pub reference: String,
    pub alias: String,
    #[serde(default)]
    pub remove: bool,
    /// The id or number of the version on which the caller saw the alias, or empty if it saw no such
    /// alias. The change is a conflict if the alias has moved since
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<String>,
}

/// Versions to remove.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RegistryRemoval {
    pub kind: Collection,
    /// `NAME@VERSION`; with `all` the name alone
    pub reference: String,
    /// Remove every version of the name
    #[serde(default)]
    pub all: bool,
    /// Also remove versions that have aliases, and those aliases
    #[serde(default)]
    pub force: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct RegistryRemoved {
    /// The versions as they were, the newest first
    pub removed: Vec<Version>,
}

/// Removed versions to bring back.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RegistryRestore {
    pub kind: Collection,
    /// `NAME@VERSION`, or the name alone for the versions that were removed last
    pub reference: String,
}

type Reply<T> = Result<axum::Json<T>, HttpError>;

fn kind(params: &Params) -> Result<Collection, HttpError> {
    Ok(params.text("kind").unwrap_or_default().parse()?)
}

async fn list(State(node): State<Node>, params: Params) -> Reply<List> {
    Ok(axum::Json(node.registry().list(kind(&params)?).await?))
}

async fn get(State(node): State<Node>, params: Params) -> Reply<Version> {
    let kind = kind(&params)?;
    let reference = Reference::parse_in(kind, params.arg("name")?)?;
    Ok(axum::Json(node.registry().get(kind, &reference).await?))
}

async fn locate(State(node): State<Node>, params: Params) -> Reply<Location> {
    let locating = node.registry().locate(params.arg("path")?);
    Ok(axum::Json(Box::pin(locating).await?))
}

async fn log(State(node): State<Node>, params: Params) -> Reply<Log> {
    Ok(axum::Json(
        node.registry()
            .log(kind(&params)?, params.arg("name")?)
            .await?,
    ))
}

async fn diff(State(node): State<Node>, params: Params) -> Reply<Diff> {
    let kind = kind(&params)?;
    let from = Reference::parse_in(kind, params.text("from").unwrap_or_default())?;
    let to = Reference::parse_in(kind, params.text("to").unwrap_or_default())?;
    Ok(axum::Json(
        Box::pin(node.registry().diff(kind, &from, &to)).await?,
    ))
}

async fn push(
    State(node): State<Node>,
    checks: UploadChecks,
    Json(request): Json<RegistryPush>,
) -> Reply<Version> {
    let path = paths::resolve_files(&node, &Params::default(), &request.content).await?;
    checks.root(&node, path.root).await?;
    let root = node.registry().content_for_push()?.node_stat(&path).await?;
    if !matches!(root.kind, EntryKind::File | EntryKind::Directory) {
        return Err(HttpError::invalid(format!(
            "{} is neither a file nor a folder",
            root.cid
        )));
    }

    Ok(axum::Json(
        Box::pin(
            node.registry()
                .push(request.kind, root.cid, &request.version, !request.no_wait),
        )
        .await?,
    ))
}

async fn tag(State(node): State<Node>, Json(request): Json<RegistryTag>) -> Reply<Version> {
    let reference = Reference::parse_in(request.kind, &request.reference)?;
    let tagging = node.registry().tag(
        request.kind,
        &reference,
        &request.alias,
        request.remove,
        request.expected.as_deref(),
    );
    Ok(axum::Json(tagging.await?))
}

async fn remove(
    State(node): State<Node>,
    Json(request): Json<RegistryRemoval>,
) -> Reply<RegistryRemoved> {
    let reference = Reference::parse_in(request.kind, &request.reference)?;
    if request.reference.contains('@') == request.all {
        return Err(HttpError::invalid(
            "name one version, as in NAME@3, or pass the name alone with `--all`",
        ));
    }

    let removed = node
        .registry()
        .remove(request.kind, &reference, request.all, request.force)
        .await?;
    Ok(axum::Json(RegistryRemoved { removed }))
}

async fn removed(State(node): State<Node>, params: Params) -> Reply<RemovedList> {
    Ok(axum::Json(node.registry().removed(kind(&params)?).await?))
}

async fn restore(
    State(node): State<Node>,
    Json(request): Json<RegistryRestore>,
) -> Reply<RestoredVersions> {
    let reference = Reference::parse_in(request.kind, &request.reference)?;
    let restoring = node.registry().bring_back(request.kind, &reference);
    Ok(axum::Json(Box::pin(restoring).await?))
}
