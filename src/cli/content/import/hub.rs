//! Reads one commit of a repository on Hugging Face's Hub.

use std::{
    collections::HashMap,
    ops::Range,
    path::PathBuf,
    time::{Duration, Instant},
};

use bytes::Bytes;
use data_encoding::HEXLOWER;
use futures::StreamExt;
use hyper::{
    StatusCode,
    header::{self, HeaderMap, HeaderValue},
};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use serde::{Deserialize, de::DeserializeOwned};
use sha1::Sha1;
use sha2::{Digest, Sha256};
use url::Url;

use ipfs_kit_base::{
    retry::{self, Retry},
    time,
};
use ipfs_kit_datasets::{Collection, is_commit};
use ipfs_kit_server::http::access::is_secret;
use ipfs_kit_web::{Body, ClientOptions, Request};

use super::{MAX_FILES, RemoteFile};
use crate::cli::{
    Failure,
    output::{printable::printable, warn},
};

const DEFAULT_ENDPOINT: &str = "https://huggingface.co";
const MAX_REDIRECTS: usize = 8;
const MAX_JSON_BYTES: u64 = 64 << 20;
/// Attempts of one request: about a minute in all.
const ATTEMPTS: u32 = 30;
/// The longest wait for the end of a rate limit. The Hub's windows last five minutes.
const MAX_PAUSE: Duration = Duration::from_secs(3_600);

/// The hash of a file, in hexadecimal digits.
pub(super) enum Checksum {
    /// SHA-256 of a large file.
    Lfs(String),
    /// Git's id of a blob.
    Git(String),
}

pub(super) enum Hasher<'a> {
    Lfs(Sha256, &'a str),
    Git(Sha1, &'a str),
}

impl Checksum {
    pub(super) fn hasher(&self, size: u64) -> Hasher<'_> {
        match self {
            Checksum::Lfs(hex) => Hasher::Lfs(Sha256::new(), hex),
            Checksum::Git(hex) => Hasher::Git(Sha1::new_with_prefix(format!("blob {size}\0")), hex),
        }
    }
}

impl Hasher<'_> {
    pub(super) fn update(&mut self, bytes: &[u8]) {
        match self {
            Hasher::Lfs(hash, _) => hash.update(bytes),
            Hasher::Git(hash, _) => hash.update(bytes),
        }
    }

    pub(super) fn matches(self) -> bool {
        match self {
            Hasher::Lfs(hash, hex) => HEXLOWER.encode(&hash.finalize()) == hex,
            Hasher::Git(hash, hex) => HEXLOWER.encode(&hash.finalize()) == hex,
        }
    }
}

#[derive(Deserialize)]
struct Revision {
    sha: String,
}

#[derive(Deserialize)]
struct TreeEntry {
    r#type: String,
    path: String,
    #[serde(default)]
    size: u64,
    #[serde(default)]
    oid: String,
    lfs: Option<LargeFile>,
}

#[derive(Deserialize)]
struct LargeFile {
    oid: String,
}

/// A complete reply.
struct Reply {
    /// Where it came from, after redirects.
    url: Url,
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
}

/// Why a request has failed.
enum Failed {
    ForNow(String),
    /// The rate limit is used up for this long.
    Limited(String, Duration),
    ForGood(String),
}

pub(super) struct Hub {
    client: ipfs_kit_web::Client,
    endpoint: Url,
    /// It is sent only to the endpoint, not to where that redirects.
    authorization: Option<HeaderValue>,
    /// The time limit for each piece of a reply.
    timeout: Duration,
    kind: Collection,
    repository: String,
    commit: String,
    /// When the latest pause for the rate limit ends.
    paused_until: Mutex<Instant>,
    /// Where the files that take several requests were redirected to. Only the Hub counts requests.
    redirects: Mutex<HashMap<String, Url>>,
}

/// Whether an endpoint is that of a node, which serves its versions as the Hub does.
pub(super) fn is_node(endpoint: &str) -> bool {
    endpoint.trim_end_matches('/').ends_with("/hf")
}

impl Hub {
    /// Resolves `[datasets/|models/]ORG/REPO[@REVISION]` to a commit. Without its prefix it is of
    /// the `kind` that is pushed.
    pub(super) async fn open(
        endpoint: Option<String>,
        kind: Collection,
        text: &str,
        timeout: Option<Duration>,
    ) -> Result<Hub, Failure> {
        let (kind, text) = match text.split_once('/') {
            Some(("datasets", rest)) => (Collection::Dataset, rest),
            Some(("models", rest)) => (Collection::Model, rest),
            _ => (kind, text),
        };
        let (repository, revision) = text.split_once('@').unwrap_or((text, "main"));
        let repository = repository.trim_end_matches('/');
        if ipfs_kit_datasets::check_name(repository).is_err() || repository.matches('/').count() > 1
        {
            return Err(Failure::new(
                "invalid source: expected hf://ORG/REPO or hf://ORG/REPO@REVISION; choose files \
                 with `--include`",
            ));
        }

        let endpoint = Url::parse(endpoint.as_deref().unwrap_or(DEFAULT_ENDPOINT)).ok();
        let endpoint = endpoint
            .filter(|url| ["http", "https"].contains(&url.scheme()))
            .ok_or_else(|| Failure::new("invalid endpoint: expected an http:// or https:// URL"))?;
        let client = ipfs_kit_web::Client::new(ClientOptions {
            uses_https_proxy: true,
            ..ClientOptions::default()
        });
        let mut hub = Hub {
            client: client.map_err(|error| Failure::new(error.to_string()))?,
            authorization: authorization(&endpoint)?,
            endpoint,
            timeout: timeout.unwrap_or(Duration::MAX),
            kind,
            repository: repository.into(),
            commit: String::new(),
            paused_until: Mutex::new(time::now()),
            redirects: Mutex::default(),
        };

        let url = hub.api_url(&[
            "revision",
            &percent_decode_str(revision).decode_utf8_lossy(),
        ]);
        let (Revision { sha }, _) = match hub.get_json(&url).await {
            Err(Failure::Message(reason)) if revision.contains('/') => {
                return Err(Failure::new(format!(
                    "{reason}; all after the @ is the revision, so choose files with `--include`"
                )));
            }
            found => found?,
        };
        if !is_commit(&sha) {
            return Err(hub.failure("the server did not name a commit"));
        }
        hub.commit = sha;
        Ok(hub)
    }

    pub(super) fn exact_url(&self) -> String {
        let prefix = match self.kind {
            Collection::Dataset => "datasets/",
            Collection::Model => "",
        };
        format!("hf://{prefix}{}@{}", self.repository, self.commit)
    }

    pub(super) async fn list(&self) -> Result<Vec<RemoteFile>, Failure> {
        let mut first = self.api_url(&["tree", &self.commit]);
        first.set_query(Some("recursive=true&expand=false"));

        let mut files = Vec::new();
        let mut next = Some(first);
        let mut count = 0;
        while let Some(url) = next {
            let (entries, headers): (Vec<TreeEntry>, _) = self.get_json(&url).await?;
            count += entries.len().max(1);
            if count > MAX_FILES {
                return Err(
                    self.failure(&format!("it has more than {MAX_FILES} files and folders"))
                );
            }

            let listed = entries.into_iter().filter(|entry| entry.r#type == "file");
            files.extend(listed.map(remote_file));
            next = next_page(&url, &headers);
        }
        Ok(files)
    }

    pub(super) async fn read(
        &self,
        file: &RemoteFile,
        range: Range<u64>,
    ) -> Result<Bytes, Failure> {
        let prefix = (self.kind == Collection::Dataset).then_some("datasets");
        let names = prefix
            .into_iter()
            .chain(self.repository.split('/'))
            .chain(["resolve", &self.commit])
            .chain(file.path.split('/'));

        let is_whole = range == (0..file.size);
        let limit = range.end - range.start;
        let range = (!is_whole).then_some(range);

        // The target of a redirect expires, and is then asked for again.
        let known = self.redirects.lock().get(&file.path).cloned();
        if let Some(url) = known
            && let Ok(reply) = self.follow(url, range.as_ref(), limit).await
        {
            return Ok(reply.body);
        }

        let reply = self.get(&self.url(names), range, limit).await;
        let reply = reply.map_err(|reason| file.failure(&reason))?;
        if !is_whole && reply.url.origin() != self.endpoint.origin() {
            self.redirects.lock().insert(file.path.clone(), reply.url);
        }
        Ok(reply.body)
    }

    fn url<'a>(&self, names: impl IntoIterator<Item = &'a str>) -> Url {
        let mut url = self.endpoint.clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.pop_if_empty().extend(names);
        }
        url
    }

    fn api_url(&self, rest: &[&str]) -> Url {
        let kinds = format!("{}s", self.kind);
        let names = ["api", &kinds]
            .into_iter()
            .chain(self.repository.split('/'));
        self.url(names.chain(rest.iter().copied()))
    }

    async fn get_json<T: DeserializeOwned>(&self, url: &Url) -> Result<(T, HeaderMap), Failure> {
        let reply = self.get(url, None, MAX_JSON_BYTES).await;
        let reply = reply.map_err(|reason| self.failure(&reason))?;
        let value = serde_json::from_slice(&reply.body)
            .map_err(|error| self.failure(&format!("unexpected reply: {error}")))?;
        Ok((value, reply.headers))
    }

    /// Sends a request, and repeats it while the server is busy or the link is down. Before the
    /// commit is known, a failure more likely means a wrong address, so it is not repeated.
    async fn get(&self, url: &Url, range: Option<Range<u64>>, limit: u64) -> Result<Reply, String> {
        let mut retry = Retry::new(retry::SERVICE);
        let mut attempts = if self.commit.is_empty() { 2 } else { ATTEMPTS };
        loop {
            attempts -= 1;
            match self.follow(url.clone(), range.as_ref(), limit).await {
                Ok(reply) => return Ok(reply),
                Err(Failed::ForNow(_)) if attempts > 0 => retry.wait().await,
                Err(Failed::Limited(_, pause)) if attempts > 0 => self.pause(pause).await,
                Err(
                    Failed::ForNow(reason) | Failed::Limited(reason, _) | Failed::ForGood(reason),
                ) => return Err(reason),
            }
        }
    }

    /// Waits for the end of a rate limit. Of the requests that wait together, the first says so.
    async fn pause(&self, length: Duration) {
        let now = time::now();
        if std::mem::replace(&mut *self.paused_until.lock(), now + length) <= now {
            warn(&format!(
                "the server's rate limit is reached; the import continues in {} s",
                length.as_secs()
            ));
        }
        tokio::time::sleep(length).await;
    }

    async fn follow(
        &self,
        mut url: Url,
        range: Option<&Range<u64>>,
        limit: u64,
    ) -> Result<Reply, Failed> {
        for _ in 0..=MAX_REDIRECTS {
            let reply = self.send(&url, range, limit).await?;
            let location = reply.headers.get(header::LOCATION);
            let location = location.and_then(|value| url.join(value.to_str().ok()?).ok());

            match location {
                Some(next) if reply.status.is_redirection() => url = next,
                _ if reply.status.is_success() => return Ok(reply),
                _ => return Err(refusal(&reply)),
            }
        }
        Err(Failed::ForGood("the server redirects too often".into()))
    }

    async fn send(
        &self,
        url: &Url,
        range: Option<&Range<u64>>,
        limit: u64,
    ) -> Result<Reply, Failed> {
        let mut request = Request::builder().uri(url.as_str());
        if let Some(range) = range {
            request = request.header(
                header::RANGE,
                format!("bytes={}-{}", range.start, range.end - 1),
            );
        }
        if let Some(authorization) = &self.authorization
            && url.origin() == self.endpoint.origin()
        {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let request = request.body(Body::empty());
        let request = request.map_err(|error| Failed::ForGood(error.to_string()))?;

        let is_silent = |_| Failed::ForNow("the server does not answer".into());
        let sending = tokio::time::timeout(self.timeout, self.client.send(request));
        let response = sending.await.map_err(is_silent)?;
        let (head, body) = response
            .map_err(|error| Failed::ForNow(error.to_string()))?
            .into_parts();
        if head.status == StatusCode::OK && range.is_some() {
            return Err(Failed::ForGood(
                "the server does not send ranges of files".into(),
            ));
        }

        let mut bytes = Vec::new();
        let mut pieces = body.into_data_stream();
        while head.status.is_success()
            && let Some(piece) = tokio::time::timeout(self.timeout, pieces.next())
                .await
                .map_err(is_silent)?
        {
            bytes.extend_from_slice(&piece.map_err(|error| Failed::ForNow(error.to_string()))?);
            if bytes.len() as u64 > limit {
                return Err(Failed::ForGood(format!(
                    "the server sent more than {limit} bytes"
                )));
            }
        }
        Ok(Reply {
            url: url.clone(),
            status: head.status,
            headers: head.headers,
            body: bytes.into(),
        })
    }

    fn failure(&self, reason: &str) -> Failure {
        Failure::new(printable(&format!(
            "failed to read the {} {} at {}: {reason}",
            self.kind,
            self.repository,
            self.endpoint.host_str().unwrap_or_default()
        )))
    }
}

fn remote_file(entry: TreeEntry) -> RemoteFile {
    let checksum = match entry.lfs {
        Some(LargeFile { oid }) => Some(Checksum::Lfs(oid)),
        None => is_commit(&entry.oid).then_some(Checksum::Git(entry.oid)),
    };
    RemoteFile {
        path: entry.path,
        size: entry.size,
        checksum,
        object: None,
    }
}

/// The URL of `Link: <URL>; rel="next"`.
fn next_page(url: &Url, headers: &HeaderMap) -> Option<Url> {
    let links = headers.get(header::LINK)?.to_str().ok()?;
    let link = links
        .split(',')
        .find(|link| link.contains(r#"rel="next""#))?;
    let (_, rest) = link.split_once('<')?;
    url.join(rest.split_once('>')?.0).ok()
}

fn refusal(
    Reply {
        status, headers, ..
    }: &Reply,
) -> Failed {
    let message = headers
        .get("x-error-message")
        .and_then(|value| value.to_str().ok());
    let reason = match message {
        Some(message) => format!("{status}: {message}"),
        None => status.to_string(),
    };

    match status.as_u16() {
        429 if let Some(pause) = rest_of_window(headers) => Failed::Limited(reason, pause),
        429 | 500.. => Failed::ForNow(reason),
        401 | 403 => Failed::ForGood(format!(
            "{reason}; check the name, and set HF_TOKEN for a private or gated repository"
        )),
        _ => Failed::ForGood(reason),
    }
}

/// The time until requests count anew, by `RateLimit: "NAME";r=LEFT;t=SECONDS` or `Retry-After`.
fn rest_of_window(headers: &HeaderMap) -> Option<Duration> {
    let text = |name: &str| headers.get(name)?.to_str().ok();
    let limit = text("ratelimit").and_then(|fields| {
        let mut fields = fields.split([';', ',']);
        fields.find_map(|field| field.trim().strip_prefix("t="))
    });
    let seconds: u32 = limit.or_else(|| text("retry-after"))?.parse().ok()?;

    // The server has rounded the seconds down.
    let rest = Duration::from_secs(u64::from(seconds) + 1);
    (rest <= MAX_PAUSE).then_some(rest)
}

/// The file in which `hf auth login` saves its token.
fn token_file() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    let caches =
        || variable("XDG_CACHE_HOME").or_else(|| Some(std::env::home_dir()?.join(".cache")));
    let home = || variable("HF_HOME").or_else(|| Some(caches()?.join("huggingface")));
    variable("HF_TOKEN_PATH").or_else(|| Some(home()?.join("token")))
}

/// The token of `HF_TOKEN`, or the one that `hf auth login` has saved. A node's own token, with
/// which the libraries read from it, is sent only to a node.
fn authorization(endpoint: &Url) -> Result<Option<HeaderValue>, Failure> {
    let suits = |token: &String| is_node(endpoint.as_str()) || !is_secret(token.trim());
    let saved = || std::fs::read_to_string(token_file()?).ok().filter(suits);
    let given = std::env::var("HF_TOKEN").ok().filter(suits);
    let token = given.or_else(saved).unwrap_or_default();
    if token.trim().is_empty() {
        return Ok(None);
    }

    let mut value = HeaderValue::try_from(format!("Bearer {}", token.trim()))
        .map_err(|_| Failure::new("invalid token for Hugging Face: expected one word"))?;
    value.set_sensitive(true);
    Ok(Some(value))
}
