//! `cat` and `get`: read files and directories.

use axum::{
    body::Body,
    extract::State,
    http::{HeaderName, HeaderValue, Response},
};
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};

use super::{content, form::Args, resolve_all};
use crate::{
    content::{EntryKind, TarMetadata},
    http::{
        HttpError, gzip,
        reply::{self, StreamType},
    },
    names::ContentPath,
    node::Node,
};

const LENGTH: HeaderName = HeaderName::from_static("x-content-length");

/// Streams the concatenated bytes of files; `offset` and `length` apply to the whole.
pub async fn cat(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Response<Body>, HttpError> {
    let params = params.resolved(&node).await?;
    let content = content(&node, &params)?;
    let number = |name: &str| match params.number::<i64>(name)? {
        Some(negative) if negative < 0 => Err(HttpError::invalid(format!(
            "cannot specify negative {name}"
        ))),
        number => Ok(number.map(i64::unsigned_abs)),
    };
    let mut skip = number("offset")?.unwrap_or(0);
    let limit = number("length")?;
    params.arg("ipfs-path")?;
    let mut files = resolve_all(&params, |path| content.open(path))
        .await?
        .boxed();
    let mut parts = Vec::new();
    let mut total = 0u64;
    loop {
        let remaining = limit.map_or(u64::MAX, |limit| limit - total);
        if remaining == 0 {
            break;
        }
        let Some(file) = files.try_next().await? else {
            break;
        };
        if skip > file.size() {
            skip -= file.size();
            continue;
        }
        let take = (file.size() - skip).min(remaining);
        total = total.saturating_add(take);
        parts.push((file, skip..skip + take));
        skip = 0;
    }
    drop(files);
    let bytes = stream::iter(parts)
        .flat_map(|(file, range)| file.range(range))
        .map_err(HttpError::from);
    let mut response = reply::stream(StreamType::Bytes, params.trailers, bytes.boxed()).await?;
    response
        .headers_mut()
        .insert(LENGTH, HeaderValue::from(total));
    Ok(response)
}

/// Streams a file or directory as a tar archive whose paths begin with the CID or the last path
/// segment, optionally compressed; with `compress` but without `archive`, a file's compressed bytes
/// alone. `recorded` (not in Kubo) omits default modes and times.
pub async fn get(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Response<Body>, HttpError> {
    let content = content(&node, &params)?;
    let archive = params.flag("archive")?.unwrap_or(false);
    let level =
        match (
            params.flag("compress")?.unwrap_or(false),
            params.number::<i64>("compression-level")?,
        ) {
            (false, _) => None,
            (true, None) => Some(gzip::DEFAULT_LEVEL),
            (true, Some(level)) => {
                let level = u32::try_from(level)
                    .ok()
                    .filter(|level| (1..=9).contains(level));
                Some(level.ok_or_else(|| {
                    HttpError::invalid("compression level must be between 1 and 9")
                })?)
            }
        };
    let typed = params.arg("ipfs-path")?;
    let path = params.names(&node)?.resolve_path(typed).await?;
    if let (Some(level), false) = (level, archive) {
        let file = content.open(path).await?;
        let bytes = file.range(0..file.size()).map_err(HttpError::from);
        return packed(params.trailers, Some(level), file.size(), bytes).await;
    }
    let root = content.resolve(&path).await?;
    let name = match ContentPath::is_named(typed) {
        true => ContentPath::file_name(typed).to_owned(),
        false => path
            .segments
            .last()
            .cloned()
            .unwrap_or_else(|| root.to_string()),
    };
    let found = content.stat_node(&root, false).await?;
    let size = if found.kind == EntryKind::Directory {
        found.cumulative_size
    } else {
        found.size
    };
    let stamps = match params.flag("recorded")?.unwrap_or(false) {
        true => TarMetadata::Recorded,
        false if archive => TarMetadata::Seconds,
        false => TarMetadata::Fractions,
    };
    packed(
        params.trailers,
        level,
        size,
        content.tar(root, &name, stamps).map_err(HttpError::from),
    )
    .await
}

/// `size` is sent in a header for progress bars: the bytes of a file, or of all blocks of a
/// directory.
async fn packed<S>(
    trailers: bool,
    level: Option<u32>,
    size: u64,
    bytes: S,
) -> Result<Response<Body>, HttpError>
where
    S: Stream<Item = Result<Bytes, HttpError>> + Send + Unpin + 'static,
{
    let mut response = match level {
        None => reply::stream(StreamType::Tar, trailers, bytes).await,
        Some(level) => {
            reply::stream(StreamType::Gzip, trailers, gzip::pack(level, bytes).boxed()).await
        }
    }?;
    response
        .headers_mut()
        .insert(LENGTH, HeaderValue::from(size));
    Ok(response)
}
