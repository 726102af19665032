//! `/api/v2/entries`: the nodes of a tree, for `mount` and `pull`.

use axum::{extract::State, response::Response};
use futures::TryStreamExt;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{cid, heavy};
use ipfs_kit_ipfs::content::{EntryKind, Selection, TreeEntry};
use ipfs_kit_node::Node;

use super::Json;
use crate::http::{HttpError, Route, Scope, params::Params, paths, reply, rpc};

/// The maximum number of CIDs in one request.
pub const MAX_CIDS: usize = 256;
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::post(
            "/api/v2/entries",
            Scope::Read,
            "Describe files, folders and symbolic links",
            entries,
        )
        .flag("offline", "Use only blocks in the repo")
        .duration("timeout", "Time limit for each missing block")
        .note("Names and targets are percent-encoded, as they need not be UTF-8.")
        .lines::<EntryReply>(),
    ]
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EntriesRequest {
    /// A CID, a name or a path
    pub path: String,
    pub select: EntrySelection,
}

/// Which nodes at the path are described.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum EntrySelection {
    /// The node itself; its `name` is the path, resolved to `/ipfs/…`
    Itself,
    /// The entries of a folder
    All,
    /// Only the names and CIDs of a folder's entries, without reading their blocks
    Links,
    /// The entry of this name; no line if there is none
    Name(String),
    /// Up to 256 nodes below the path
    Cids(Vec<String>),
    /// The CIDs and sizes of a file's chunks, without reading them
    Chunks,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum EntryType {
    File,
    Directory,
    Symlink,
    /// The entry's block was not read
    Unknown,
}

/// A node of a tree.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct EntryReply {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    pub cid: String,
    #[serde(rename = "type")]
    pub kind: EntryType,
    /// Bytes of a file, a chunk or a target
    pub size: u64,
    /// Target of a symbolic link
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub target: String,
    /// The recorded permission bits
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<u32>,
    /// The recorded time of modification: seconds since 1970, and nanoseconds
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mtime: Option<(i64, u32)>,
}

impl EntryReply {
    /// The address by which to request this entry, which is at `path` below `root`. Only roots are
    /// announced, so the entry's own CID is used only if the API cannot take the path.
    pub fn address(&self, root: &str, path: &[u8]) -> String {
        let full_path = str::from_utf8(path)
            .ok()
            .map(|path| format!("{root}/{path}"));
        full_path
            .filter(|full_path| ipfs_kit_base::dag::DagPath::parse(full_path).is_ok())
            .unwrap_or_else(|| self.cid.clone())
    }
}

impl From<TreeEntry> for EntryReply {
    fn from(entry: TreeEntry) -> Self {
        let kind = match entry.kind {
            EntryKind::File => EntryType::File,
            EntryKind::Directory => EntryType::Directory,
            EntryKind::Symlink => EntryType::Symlink,
            EntryKind::Unknown => EntryType::Unknown,
        };
        EntryReply {
            name: escape(&entry.name),
            cid: entry.cid.to_string(),
            kind,
            size: entry.size,
            target: escape(&entry.target),
            mode: entry.attributes.mode,
            mtime: entry.attributes.mtime,
        }
    }
}

/// Percent-encodes a name, which need not be UTF-8.
pub fn escape(name: &[u8]) -> String {
    percent_encode(name, ESCAPED).to_string()
}

pub fn unescape(name: &str) -> Vec<u8> {
    percent_decode_str(name).collect()
}

async fn entries(
    State(node): State<Node>,
    params: Params,
    Json(request): Json<EntriesRequest>,
) -> Result<Response, HttpError> {
    let selection = match request.select {
        EntrySelection::Itself => Selection::Itself,
        EntrySelection::All => Selection::All,
        EntrySelection::Links => Selection::Links,
        EntrySelection::Chunks => Selection::Chunks,
        EntrySelection::Name(name) => Selection::Name(unescape(&name)),
        EntrySelection::Cids(cids) if cids.len() > MAX_CIDS => {
            return Err(HttpError::invalid(format!(
                "a request takes at most {MAX_CIDS} CIDs, not {}",
                cids.len()
            )));
        }
        EntrySelection::Cids(texts) => {
            let mut cids = Vec::new();
            for text in texts {
                heavy::step(text.len()).await;
                cids.push(cid::parse(&text)?);
            }
            Selection::Cids(cids)
        }
    };

    let path = paths::resolve_files(&node, &params, &request.path).await?;
    let mut resolved =
        matches!(selection, Selection::Itself).then(|| path.to_string().into_bytes());

    let entries = rpc::content(&node, &params)?
        .entries(path, selection)
        .map_ok(move |entry| {
            let name = resolved.take().unwrap_or(entry.name);
            EntryReply::from(TreeEntry { name, ..entry })
        });
    reply::lines(params.trailers, entries.map_err(HttpError::from)).await
}
