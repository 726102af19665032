//! `/api/v2/repo`: exports and imports whole repos.
//!
//! Private keys are never sent: the command line reads them from the repo's folder.

use std::{io, path::PathBuf, sync::Arc};

use axum::{body::Body, extract::State, response::Response};
use futures::StreamExt;
use rustix::fs::{Access, access};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_ipfs::content::{
    mfs::FilesPath,
    repo_transfer::{ExportFolder, FilesImport, KuboFolder},
};
use ipfs_kit_node::Node;

use super::Json;
use crate::http::{
    HttpError,
    model::moving::frame,
    outgoing::KuboApi,
    params::Params,
    reply::{self, StreamType},
};

/// The source of an import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ImportFrom {
    /// A folder that `repo export` made, on the machine of the node.
    Export(PathBuf),
    /// The folder of a Kubo repo, on the machine of the node.
    KuboFolder(PathBuf),
    /// The API of a running Kubo, as the node reaches it.
    KuboApi(String),
}

/// The request body of `POST /api/v2/repo/import`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ImportRequest {
    /// The source.
    pub from: ImportFrom,
    /// The file with the age key of an encrypted export, on the machine of the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
    /// The new directory for the imported files tree; by default the tree replaces the root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files_to: Option<String>,
    /// Leaves the files tree out.
    #[serde(default)]
    pub without_files: bool,
    /// The caller imports the keys itself, so that they are not reported as skipped.
    #[serde(default)]
    pub keys_taken: bool,
}

/// Exports all blocks, pins and the root of the files tree, as frames.
pub async fn export(State(node): State<Node>, params: Params) -> Result<Response<Body>, HttpError> {
    let pieces = node.content().export_repo().map(|piece| Ok(frame(&piece?)));
    reply::stream(StreamType::Bytes, params.trailers, Box::pin(pieces)).await
}

/// Exports everything else that users have stored, as bytes.
pub async fn export_state(
    State(node): State<Node>,
    params: Params,
) -> Result<Response<Body>, HttpError> {
    let pieces = node
        .export_state()
        .map(|piece| piece.map_err(HttpError::from));
    reply::stream(StreamType::Bytes, params.trailers, Box::pin(pieces)).await
}

/// Imports another repo; the reply has one event a line.
pub async fn import(
    State(node): State<Node>,
    params: Params,
    Json(request): Json<ImportRequest>,
) -> Result<Response<Body>, HttpError> {
    let ImportRequest {
        from,
        key_file,
        files_to,
        without_files,
        keys_taken,
    } = request;

    let files = match files_to {
        _ if without_files => FilesImport::No,
        Some(path) => {
            let path = FilesPath::parse(&path)?;
            if path.is_root() {
                return Err(HttpError::invalid(
                    "invalid destination for the files tree: name a directory below /, or omit it",
                ));
            }
            FilesImport::Into(path)
        }
        None => FilesImport::AsRoot,
    };

    let lines = match from {
        ImportFrom::Export(dir) => {
            let key_file = key_file.map(readable).transpose()?;
            let export = ExportFolder::open(&readable(dir)?, key_file.as_deref()).await?;
            node.import_export(export.keys_taken(keys_taken), files)
                .await?
        }
        ImportFrom::KuboFolder(dir) => {
            let kubo = KuboFolder::open(&readable(dir)?, node.repo().scratch()?).await?;
            node.import_kubo_folder(kubo.keys_taken(keys_taken), files)
                .await?
        }
        ImportFrom::KuboApi(url) => {
            let kubo = KuboApi::connect(&url)?;
            let found = kubo.id().await?;
            // The peer ID alone does not tell: this node's identity may have been imported from
            // Kubo.
            if found.id == node.peer_id().to_string()
                && found.agent_version == ipfs_kit_config::agent_version()
            {
                return Err(HttpError::invalid(format!(
                    "{url} is this node's own API; pass the address of Kubo's API"
                )));
            }

            let events = node.content().import_repo(Arc::new(kubo), files);
            let events = events.map(|event| event.map_err(HttpError::from));
            return reply::lines(params.trailers, events).await;
        }
    };

    let lines = lines.map(|line| line.map_err(HttpError::from));
    reply::lines(params.trailers, lines).await
}

/// Refuses a path that the caller may have meant for its own folder or account.
fn readable(path: PathBuf) -> Result<PathBuf, HttpError> {
    let is_denied = |error| io::Error::from(error).kind() == io::ErrorKind::PermissionDenied;
    let remedy = if !path.is_absolute() {
        "use an absolute path on the node's machine"
    } else if access(&path, Access::READ_OK).is_err_and(is_denied) {
        "the node reads it itself, and its account may not; give it to that account with `chown -R`"
    } else {
        return Ok(path);
    };
    Err(HttpError::invalid(format!("{}: {remedy}", path.display())))
}
