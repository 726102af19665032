//! `cat` and `get`: read files and directories.

use axum::{
    body::Body,
    extract::State,
    http::{HeaderValue, Response},
};
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};

use ipfs_kit_datasets::{files_of, is_reference};
use ipfs_kit_ipfs::{
    content::{EntryKind, TarMetadata},
    names::ContentPath,
};
use ipfs_kit_node::Node;

use super::{content, form::Args, resolve_all};
use crate::http::{
    HttpError, gzip,
    params::Params,
    reply::{self, StreamType},
};

/// Streams the concatenated bytes of files; `offset` and `length` apply to the whole.
pub(super) async fn cat(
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

    let reader = &content;
    let open = move |path| async move { reader.open(files_of(reader, path).await?).await };

    // Find the part of each file that lies in the requested range.
    let mut files = resolve_all(&params, open).await?.boxed();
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
        .insert(reply::CONTENT_LENGTH, HeaderValue::from(total));
    Ok(response)
}

/// Streams a file or directory as a tar archive whose paths begin with the CID or the last path
/// segment, optionally compressed; with `compress` but without `archive`, a file's compressed bytes
/// alone. `recorded` (not in Kubo) omits default modes and times.
pub(super) async fn get(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Response<Body>, HttpError> {
    let content = content(&node, &params)?;
    let archive = params.flag("archive")?.unwrap_or(false);
    let level = compression_level(&params)?;
    let arg = params.arg("ipfs-path")?;
    let path = params.files_path(&node).await?;

    if let Some(level) = level
        && !archive
    {
        let file = content.open(path).await?;
        let bytes = file.range(0..file.size()).map_err(HttpError::from);
        return download_response(params.trailers, Some(level), file.size(), bytes).await;
    }

    let root = content.resolve(&path).await?;
    let name = if ContentPath::is_named(arg) || is_reference(arg) {
        ContentPath::file_name(arg).to_owned()
    } else {
        path.segments
            .last()
            .cloned()
            .unwrap_or_else(|| root.to_string())
    };
    let found = content.stat_node(&root, false).await?;
    let size = if found.kind == EntryKind::Directory {
        found.cumulative_size
    } else {
        found.size
    };
    let metadata = if params.flag("recorded")?.unwrap_or(false) {
        TarMetadata::Recorded
    } else if archive {
        TarMetadata::Seconds
    } else {
        TarMetadata::Fractions
    };

    let tar = content.tar(root, &name, metadata).map_err(HttpError::from);
    download_response(params.trailers, level, size, tar).await
}

/// The gzip level; `None` without `compress`.
fn compression_level(params: &Params) -> Result<Option<u32>, HttpError> {
    let compress = params.flag("compress")?.unwrap_or(false);
    let level = params.number::<i64>("compression-level")?;
    if !compress {
        return Ok(None);
    }

    match level {
        None => Ok(Some(gzip::DEFAULT_LEVEL)),
        Some(level @ 1..=9) => Ok(Some(level as u32)),
        Some(_) => Err(HttpError::invalid(
            "compression level must be between 1 and 9",
        )),
    }
}

/// Streams `bytes`, compressed if a `level` is given. `size` is sent in a header for progress bars:
/// the bytes of a file, or of all blocks of a directory.
async fn download_response<S>(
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
        .insert(reply::CONTENT_LENGTH, HeaderValue::from(size));
    Ok(response)
}
