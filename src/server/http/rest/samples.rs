//! `/api/v2/samples`: lists and reads many files in one request, for data loaders.

use axum::{extract::State, response::Response};
use futures::{StreamExt, TryStreamExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::cid;
use ipfs_kit_ipfs::content::{EntryKind, TreePage};
use ipfs_kit_node::Node;

use super::Json;
use crate::http::{
    HttpError, Route, Scope,
    params::Params,
    reply::{self, StreamType},
    rpc,
};

pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::get(
            "/api/v2/samples",
            Scope::Read,
            "List all files below a folder",
            list,
        )
        .arg("A CID or path")
        .duration("timeout", "Time limit for each missing block")
        .lines::<SamplePage>()
        .note("The same CID gives the same order. Symbolic links are only named, in `left_out`."),
        Route::post("/api/v2/samples/read", Scope::Read, "Read many files", read)
            .duration("timeout", "Time limit for each missing block")
            .bytes("text/plain")
            .note("The reply concatenates the files; split it by the sizes in the listing."),
    ]
}

/// A page of files, as columns of equal length.
#[derive(Serialize, JsonSchema)]
struct SamplePage {
    /// The files' CIDs
    cids: Vec<String>,
    /// The files' sizes in bytes
    sizes: Vec<u64>,
    /// The files' paths below the folder
    paths: Vec<String>,
    /// Not a column: the paths of symbolic links and other entries that are not files
    left_out: Vec<String>,
    /// Not a column: the paths of folders without entries
    empty_folders: Vec<String>,
}

/// Files to read.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SampleRequest {
    /// CID of the folder, whose providers are asked for missing blocks
    root: String,
    /// The files' CIDs
    cids: Vec<String>,
}

async fn list(State(node): State<Node>, params: Params) -> Result<Response, HttpError> {
    let content = rpc::content(&node, &params)?;
    let path = params.files_path(&node).await?;
    let root = content.node_stat(&path).await?;
    if root.kind != EntryKind::Directory {
        return Err(HttpError::invalid(format!(
            "{} is not a directory",
            root.cid
        )));
    }

    let line = |page: TreePage| {
        let (files, others): (Vec<_>, Vec<_>) = page
            .entries
            .into_iter()
            .partition(|entry| entry.kind == EntryKind::File);
        reply::line(&SamplePage {
            cids: files.iter().map(|file| file.cid.to_string()).collect(),
            sizes: files.iter().map(|file| file.size).collect(),
            paths: files.into_iter().map(|file| file.name).collect(),
            left_out: others.into_iter().map(|entry| entry.name).collect(),
            empty_folders: page.empty_folders,
        })
    };
    let lines = content
        .files_below(root.cid)
        .map_ok(line)
        .map_err(HttpError::from);
    reply::stream(StreamType::Lines, params.trailers, lines.boxed()).await
}

async fn read(
    State(node): State<Node>,
    params: Params,
    Json(request): Json<SampleRequest>,
) -> Result<Response, HttpError> {
    let files = request
        .cids
        .iter()
        .map(|text| cid::parse(text))
        .collect::<Result<_, _>>()?;

    let bytes = rpc::content(&node, &params)?.cat_many(cid::parse(&request.root)?, files);
    reply::stream(
        StreamType::Bytes,
        params.trailers,
        bytes.map_err(HttpError::from).boxed(),
    )
    .await
}
