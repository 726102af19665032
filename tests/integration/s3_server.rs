//! The part of S3 that tiers use, in memory and without signatures. `tests/rigs/tier.py` runs a
//! real server.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
};

use axum::{
    Router,
    extract::{DefaultBodyLimit, Path, Query, State},
    http::{HeaderMap, Method, StatusCode},
    response::{IntoResponse, Response},
    routing::{any, get},
};
use bytes::Bytes;

/// A file of credentials.
pub const KEY: &str = "[default]\naws_access_key_id = id\naws_secret_access_key = secret\n";

/// Deletions below this prefix answer as those of a bucket with versioning.
pub const VERSIONED: &str = "versioned/";
/// Objects whose keys end so are in an archive class.
pub const ARCHIVED: &str = ".glacier";

type Objects = Arc<Mutex<BTreeMap<String, Bytes>>>;

/// Serves the bucket `bucket` on loopback until it is dropped.
pub struct Server {
    pub url: String,
    objects: Objects,
    _runtime: tokio::runtime::Runtime,
}

impl Server {
    pub fn start() -> Server {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let objects = Objects::default();
        let listener = runtime
            .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
            .unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());

        let routes = Router::new()
            .route("/bucket", get(list))
            .route("/bucket/{*key}", any(object));
        runtime.spawn(
            axum::serve(
                listener,
                routes
                    .layer(DefaultBodyLimit::disable())
                    .with_state(objects.clone()),
            )
            .into_future(),
        );

        Server {
            url,
            objects,
            _runtime: runtime,
        }
    }

    pub fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        self.objects.lock().unwrap()
    }
}

async fn list(
    State(objects): State<Objects>,
    Query(query): Query<BTreeMap<String, String>>,
) -> String {
    let prefix = query.get("prefix").map_or("", String::as_str);
    let entry = |(key, data): (&String, &Bytes)| {
        let rest = key.strip_prefix(prefix)?;
        Some(
            match rest
                .split_once('/')
                .filter(|_| query.contains_key("delimiter"))
            {
                Some((folder, _)) => {
                    format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
                }
                None => format!(
                    "<Contents><Key>{key}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                    data.len()
                ),
            },
        )
    };

    let entries: BTreeSet<String> = objects.lock().unwrap().iter().filter_map(entry).collect();
    format!(
        "<ListBucketResult>{}</ListBucketResult>",
        String::from_iter(entries)
    )
}

async fn object(
    State(objects): State<Objects>,
    Path(key): Path<String>,
    method: Method,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let mut objects = objects.lock().unwrap();
    let header = |name: &str, prefix: &str| headers.get(name)?.to_str().ok()?.strip_prefix(prefix);

    if method == Method::DELETE && key.starts_with(VERSIONED) {
        objects.remove(&key);
        let marker = [("x-amz-delete-marker", "true"), ("x-amz-version-id", "1")];
        return (StatusCode::NO_CONTENT, marker).into_response();
    }
    if method == Method::GET && key.ends_with(ARCHIVED) {
        let error = "<Error><Code>InvalidObjectState</Code></Error>";
        return (StatusCode::FORBIDDEN, error).into_response();
    }

    let data = match (&method, header("x-amz-copy-source", "bucket/")) {
        (&Method::PUT, None) => Some(body),
        (&Method::DELETE, _) => objects.remove(&key).map(|_| Bytes::new()),
        (_, source) => objects.get(source.unwrap_or(&key)).cloned(),
    };
    let Some(data) = data else {
        return StatusCode::NOT_FOUND.into_response();
    };

    if method == Method::PUT {
        objects.insert(key, data);
        return ([("etag", "\"1\"")], "<CopyObjectResult/>").into_response();
    }

    let Some((first, last)) = header("range", "bytes=").and_then(|range| range.split_once('-'))
    else {
        return data.into_response();
    };
    let first = first.parse::<usize>().unwrap();
    let last = last.parse::<usize>().unwrap().min(data.len() - 1);
    let range = [(
        "content-range",
        format!("bytes {first}-{last}/{}", data.len()),
    )];
    (StatusCode::PARTIAL_CONTENT, range, data.slice(first..=last)).into_response()
}
