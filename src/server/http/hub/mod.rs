//! `/hf`: the reading routes of Hugging Face's Hub, so that its libraries load versions unchanged
//! with `HF_ENDPOINT`. They add no state.
//!
//! Invariant: only a folder that was read can say that a file is absent. The libraries cache that
//! answer for the commit, so every other failure is a 503. They also cache a commit's list of
//! files, whatever the server, so a partial import gives neither under the Hub's commit.

mod history;
mod target;

use axum::{
    Json,
    body::Body,
    extract::State,
    http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use serde::Deserialize;
use serde_json::{Value, json};

use ipfs_kit_base::{Cid, HasKind, Kind, cid, dag::DagPath, heavy};
use ipfs_kit_datasets::{RegistryError, Version, is_commit};
use ipfs_kit_ipfs::content::{Content, EntryKind, Selection, TreeEntry};
use ipfs_kit_node::Node;
use ipfs_kit_web::ranges;

use self::target::{Action, Target, names_of};
use super::{
    HttpError, Route, Scope,
    access::redact,
    params::Params,
    reply::{self, StreamType},
};

const PREFIX: &str = "/hf";
/// The most files and folders of one reply, which is built in memory.
const MAX_ENTRIES: usize = 1_000_000;
const MAX_PATHS: usize = 1_000;

/// The routes. Their paths are the Hub's, so they are not part of our OpenAPI document.
pub(super) fn rows() -> Vec<Route> {
    const PATH: &str = "/hf/{*path}";
    vec![
        Route::get(PATH, Scope::Read, "Read a version as a repository", serve),
        Route::post(PATH, Scope::Read, "Describe paths of a version", serve),
    ]
}

/// A failure, with the code by which the libraries choose their exception.
struct HubError {
    status: StatusCode,
    code: Option<&'static str>,
    message: String,
}

impl HubError {
    fn not_found(code: &'static str, message: String) -> HubError {
        HubError {
            status: StatusCode::NOT_FOUND,
            code: Some(code),
            message,
        }
    }

    fn new(status: StatusCode, message: impl Into<String>) -> HubError {
        HubError {
            status,
            code: None,
            message: message.into(),
        }
    }
}

impl<E: HasKind> From<E> for HubError {
    fn from(error: E) -> Self {
        HttpError::from(error).for_hub()
    }
}

impl HttpError {
    fn for_hub(self) -> HubError {
        let status = match self.kind {
            Kind::Denied => StatusCode::FORBIDDEN,
            Kind::Invalid | Kind::Conflict => StatusCode::BAD_REQUEST,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        HubError::new(status, self.message)
    }
}

impl IntoResponse for HubError {
    fn into_response(self) -> Response {
        let message = redact(&self.message);
        let mut response = (self.status, Json(json!({"error": message}))).into_response();

        // The reply to HEAD has no body.
        let headers = response.headers_mut();
        let in_ascii = message.replace(|c: char| !matches!(c, ' '..='~'), "?");
        set(headers, "x-error-message", &in_ascii);
        if let Some(code) = self.code {
            set(headers, "x-error-code", code);
        }
        response
    }
}

fn set(headers: &mut HeaderMap, name: &'static str, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        headers.insert(name, value);
    }
}

async fn serve(
    State(node): State<Node>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let (target, version) = match Box::pin(look_up(&node, &method, &uri)).await {
        Ok(found) => found,
        Err(error) => return error.into_response(),
    };

    // Code that pins the Hub's commit finds its cached files under that one.
    let commit = if is_commit(&target.revision) {
        target.revision.clone()
    } else {
        version.commit()
    };

    let is_partial = !version.is_all_of(&commit);

    let answering = async {
        let files = Files {
            content: node.content(),
            root: cid::parse(&version.cid)?,
        };
        match target.action {
            Action::Revision => files.revision(&version, &commit).await,
            Action::Tree => {
                let is_recursive = Params::of(&uri, false).flag("recursive");
                let is_recursive = is_recursive.map_err(HttpError::for_hub)?.unwrap_or(false);
                if is_partial && is_recursive && target.path.is_empty() {
                    return Err(partial_import(&version));
                }
                files.tree(&target.path, is_recursive).await
            }
            Action::PathsInfo => files.paths_info(&body).await,
            Action::Resolve => files.download(&target.path, &method, &headers).await,
            Action::AuthCheck => Ok(StatusCode::OK.into_response()),
            Action::Refs | Action::Commits => {
                let log = node.registry().log(target.collection, &target.name).await?;
                let reply = match target.action {
                    Action::Refs => history::refs(&log, &version),
                    _ => history::commits(&log, &version),
                };
                Ok(Json(reply).into_response())
            }
        }
    };
    let mut response = Box::pin(answering).await.into_response();

    // Without the commit, the libraries do not remember a file as absent.
    if !is_partial || response.status().is_success() {
        set(response.headers_mut(), "x-repo-commit", &commit);
    }
    response
}

fn partial_import(version: &Version) -> HubError {
    let message = format!(
        "version {0} of '{1}' may lack files of this commit; pass revision=\"{0}\", or import \
         the commit again with all its files",
        version.version, version.name
    );
    HubError::not_found("RevisionNotFound", message)
}

async fn look_up(node: &Node, method: &Method, uri: &Uri) -> Result<(Target, Version), HubError> {
    let target = Target::parse(uri.path().strip_prefix(PREFIX).unwrap_or_default());
    let target =
        target.filter(|target| (target.action == Action::PathsInfo) == (method == Method::POST));
    let target = target.ok_or_else(|| {
        HubError::new(
            StatusCode::NOT_FOUND,
            "ipfs-kit has only the Hub's routes for reading files; write with `ipfs-kit model \
             push` or `ipfs-kit dataset push`",
        )
    })?;

    let Target {
        collection,
        name,
        revision,
        ..
    } = &target;
    match node.registry().revision(*collection, name, revision).await {
        Ok(Some(version)) => Ok((target, version)),
        Ok(None) => Err(HubError::not_found(
            "RevisionNotFound",
            format!(
                "'{name}' has no version {revision:.64}; see `ipfs-kit {collection} log {name}`"
            ),
        )),
        Err(RegistryError::NotFound(message) | RegistryError::Invalid(message)) => {
            Err(HubError::not_found("RepoNotFound", message))
        }
        Err(error) => Err(error.into()),
    }
}

/// The files of one version. Symbolic links are left out, as the Hub has none.
struct Files<'a> {
    content: &'a Content,
    root: Cid,
}

impl Files<'_> {
    fn path(&self, names: &[String]) -> DagPath {
        DagPath {
            root: self.root,
            segments: names.to_vec(),
        }
    }

    /// The entry at a path; `None` only if it certainly does not exist.
    async fn find(&self, names: &[String]) -> Result<Option<TreeEntry>, HubError> {
        let mut found = self
            .content
            .entries(self.path(&[]), Selection::Itself)
            .try_next()
            .await?;
        for (depth, name) in names.iter().enumerate() {
            if found.is_none_or(|entry| entry.kind != EntryKind::Directory) {
                return Ok(None);
            }
            let selection = Selection::Name(name.clone().into_bytes());
            found = self
                .content
                .entries(self.path(&names[..depth]), selection)
                .try_next()
                .await?;
        }
        Ok(found.filter(is_listed))
    }

    async fn require(&self, names: &[String], kind: EntryKind) -> Result<TreeEntry, HubError> {
        let found = self.find(names).await?.filter(|entry| entry.kind == kind);
        found.ok_or_else(|| {
            let message = format!(
                "this version has no {} '{:.200}'",
                kind.as_str(),
                names.join("/")
            );
            HubError::not_found("EntryNotFound", message)
        })
    }

    /// The entries of a folder with their paths, and with `is_recursive` all below them.
    async fn list(
        &self,
        top: &[String],
        is_recursive: bool,
    ) -> Result<Vec<(String, TreeEntry)>, HubError> {
        self.require(top, EntryKind::Directory).await?;

        let mut listed = Vec::new();
        let mut folders = vec![top.to_vec()];
        while let Some(folder) = folders.pop() {
            let mut entries = self.content.entries(self.path(&folder), Selection::All);
            while let Some(entry) = entries.try_next().await? {
                if listed.len() == MAX_ENTRIES {
                    let message =
                        format!("cannot list over {MAX_ENTRIES} files and folders at once");
                    return Err(HubError::new(StatusCode::BAD_REQUEST, message));
                }
                let Ok(name) = String::from_utf8(entry.name.clone()) else {
                    let message =
                        "this version has a name that is not UTF-8; pull it with ipfs-kit";
                    return Err(HubError::new(StatusCode::BAD_REQUEST, message));
                };

                let names = [&folder[..], &[name]].concat();
                let path = names.join("/");
                heavy::step(path.len()).await;
                if is_recursive && entry.kind == EntryKind::Directory {
                    folders.push(names);
                }
                if is_listed(&entry) {
                    listed.push((path, entry));
                }
            }
        }
        Ok(listed)
    }

    async fn revision(&self, version: &Version, commit: &str) -> Result<Response, HubError> {
        let listed = self.list(&[], true).await?;
        let files = listed
            .iter()
            .filter(|(_, entry)| entry.kind == EntryKind::File);
        let siblings = files.map(|(path, entry)| json!({"rfilename": path, "size": entry.size}));

        let reply = json!({
            "id": version.name,
            "sha": commit,
            "private": false,
            "tags": [],
            "siblings": Vec::from_iter(siblings),
        });
        Ok(Json(reply).into_response())
    }

    async fn tree(&self, folder: &[String], is_recursive: bool) -> Result<Response, HubError> {
        let listed = self.list(folder, is_recursive).await?;
        let described = listed.iter().map(|(path, entry)| describe(path, entry));
        Ok(Json(Vec::from_iter(described)).into_response())
    }

    /// The body is a form or JSON with `paths`. Those that do not exist are left out.
    async fn paths_info(&self, body: &[u8]) -> Result<Response, HubError> {
        #[derive(Deserialize)]
        struct Paths {
            paths: Vec<String>,
        }

        let paths = match serde_json::from_slice(body) {
            Ok(Paths { paths }) => paths,
            Err(_) => url::form_urlencoded::parse(body)
                .filter(|(name, _)| name == "paths")
                .map(|(_, path)| path.into_owned())
                .collect(),
        };
        if paths.len() > MAX_PATHS {
            let message = format!("a request takes at most {MAX_PATHS} paths");
            return Err(HubError::new(StatusCode::BAD_REQUEST, message));
        }

        let mut described = Vec::new();
        for path in paths {
            let names = names_of(&path);
            let found = self.find(&names).await?;
            described.extend(found.map(|entry| describe(&names.join("/"), &entry)));
        }
        Ok(Json(described).into_response())
    }

    async fn download(
        &self,
        names: &[String],
        method: &Method,
        headers: &HeaderMap,
    ) -> Result<Response, HubError> {
        let entry = self.require(names, EntryKind::File).await?;

        // A malformed header, or one with several ranges, gets the whole file.
        let asked = headers
            .get(header::RANGE)
            .and_then(|value| value.to_str().ok());
        let asked = ranges::requested(asked, entry.size).map_err(|_| {
            let message = format!("the file has {} bytes", entry.size);
            HubError::new(StatusCode::RANGE_NOT_SATISFIABLE, message)
        })?;
        let range = <[_; 1]>::try_from(asked).ok().map(|[range]| range);
        let sent = range.clone().unwrap_or(0..entry.size);

        let mut body = Body::empty();
        if method != Method::HEAD {
            let file = self.content.open(self.path(names)).await?;
            let bytes = file.range(sent.clone()).map_err(HttpError::from).boxed();
            let streaming = reply::stream(StreamType::Bytes, false, bytes);
            body = streaming.await.map_err(HttpError::for_hub)?.into_body();
        }

        let mut response = Response::new(body);
        let headers = response.headers_mut();
        set(headers, "content-type", "application/octet-stream");
        set(
            headers,
            "content-length",
            &(sent.end - sent.start).to_string(),
        );
        set(headers, "accept-ranges", "bytes");
        set(headers, "etag", &format!("\"{}\"", entry.cid));
        if let Some(range) = range {
            let value = ranges::content_range(&range, entry.size);
            set(headers, "content-range", &value);
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        }
        Ok(response)
    }
}

fn is_listed(entry: &TreeEntry) -> bool {
    matches!(entry.kind, EntryKind::File | EntryKind::Directory)
}

fn describe(path: &str, entry: &TreeEntry) -> Value {
    json!({
        "type": entry.kind.as_str(),
        "path": path,
        "size": entry.size,
        "oid": entry.cid.to_string(),
    })
}
