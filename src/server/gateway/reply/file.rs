//! Responses with the bytes of a file or a block, whole or in ranges.

use std::{
    borrow::Cow,
    ops::Range,
    time::{Duration, UNIX_EPOCH},
};

use axum::{
    http::{Method, StatusCode, header},
    response::Response,
};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};

use ipfs_kit_base::{Cid, dag::read::UnixFsNode, random};
use ipfs_kit_web::ranges::{self, content_range};

use super::{
    FoundNode, Reply,
    headers::{Freshness, Head, disposition},
    media_type::{self, SNIFF_BYTES},
};
use crate::gateway::{
    error::{GatewayError, Result},
    read::{Pieces, Reader, file_bytes},
    request::header_text,
};

/// The end of the year 9999, after which HTTP has no dates.
const MAX_DATE_SECONDS: i64 = 253_402_300_799;

/// Where the bytes of a response are.
pub(super) enum Source {
    Memory(Bytes),
    File { root: Cid, size: u64 },
}

impl Source {
    fn size(&self) -> u64 {
        match self {
            Source::Memory(bytes) => bytes.len() as u64,
            Source::File { size, .. } => *size,
        }
    }

    fn pieces(&self, reader: &Reader, range: Range<u64>) -> Pieces {
        match self {
            Source::Memory(bytes) => piece(bytes.slice(range.start as usize..range.end as usize)),
            Source::File { root, .. } => file_bytes(reader.clone(), *root, range),
        }
    }
}

fn piece(bytes: impl Into<Bytes>) -> Pieces {
    stream::iter([Ok(bytes.into())]).boxed()
}

impl Reply<'_> {
    /// A UnixFS file, or the target of a symbolic link.
    pub(super) async fn file(
        &self,
        mut head: Head,
        found: FoundNode,
        name: Option<&[u8]>,
    ) -> Result<Response> {
        // Only immutable content is dated by its mtime, because a name may move to an older file.
        if self.freshness == Freshness::Immutable
            && let Some((seconds @ 1..=MAX_DATE_SECONDS, _)) = found.attributes.mtime
        {
            head.set(
                header::LAST_MODIFIED,
                httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds as u64)),
            );
        }
        if head.is_cached_by(&self.request.headers) {
            return Ok(head.not_modified());
        }

        let root = found.resolved.cid;
        let wanted = &self.wanted;
        let name = name.map(String::from_utf8_lossy);
        let renamed = wanted.filename.as_deref();
        let format = wanted
            .format
            .filter(|_| !wanted.is_negotiated)
            .map(|format| format.media_type());
        // The file's own name wins over `filename`. Otherwise a link could turn any text file into
        // a page on a site's origin.
        let known_type = format.or_else(|| {
            [name.as_deref(), renamed]
                .into_iter()
                .flatten()
                .find_map(media_type::by_name)
        });

        let (source, known_type) = match UnixFsNode::decode(&root, &found.block)? {
            UnixFsNode::File(file) if file.children.is_empty() => {
                (Source::Memory(file.data), known_type)
            }
            UnixFsNode::File(file) => (
                Source::File {
                    root,
                    size: file.size,
                },
                known_type,
            ),
            UnixFsNode::Symlink(target) => (Source::Memory(target.into()), Some("inode/symlink")),
            UnixFsNode::Directory(_) => {
                return Err(GatewayError::NotAcceptable {
                    found: "a folder",
                    wanted: "a file",
                });
            }
        };

        let media_type = match (known_type, &source) {
            (Some(known_type), _) => known_type,
            (None, Source::Memory(bytes)) => media_type::sniff(bytes),
            (None, Source::File { size, .. }) => {
                self.sniff(root, &self.ranges(&head, *size)?).await?
            }
        };
        head.set(header::CONTENT_TYPE, media_type::with_charset(media_type));

        if wanted.download || renamed.is_some() {
            let name = renamed
                .map(Cow::from)
                .or(name)
                .unwrap_or_else(|| root.to_string().into());
            head.set(
                header::CONTENT_DISPOSITION,
                disposition(wanted.download, &name),
            );
        }

        self.send(head, source).await
    }

    /// Guesses the media type from the file's first block. If the first range starts later, that
    /// block is used only if it is stored.
    async fn sniff(&self, root: Cid, ranges: &[Range<u64>]) -> Result<&'static str> {
        let mut reader = self.reader.clone();
        let skips_start = ranges.first().is_some_and(|range| range.start > 0);
        if skips_start {
            reader.blocks = reader.gateway.stored.block_reader(root);
        }

        match file_bytes(reader, root, 0..SNIFF_BYTES as u64)
            .try_next()
            .await
        {
            Err(_) if skips_start => Ok(media_type::UNKNOWN),
            start => Ok(media_type::sniff(&start?.unwrap_or_default())),
        }
    }

    /// The requested ranges; none for the whole.
    fn ranges(&self, head: &Head, size: u64) -> Result<Vec<Range<u64>>> {
        let headers = &self.request.headers;
        let text = header_text(headers, header::RANGE).filter(|_| head.allows_range(headers));
        ranges::requested(text, size).map_err(|_| GatewayError::Range { size })
    }

    /// Sends the source, or the requested ranges of it.
    pub(super) async fn send(&self, mut head: Head, source: Source) -> Result<Response> {
        let size = source.size();
        head.set_static(header::ACCEPT_RANGES, "bytes");

        let range = match self.ranges(&head, size)?.as_slice() {
            [] => 0..size,
            [range] => {
                head.status = StatusCode::PARTIAL_CONTENT;
                head.set(header::CONTENT_RANGE, content_range(range, size));
                range.clone()
            }
            ranges => return self.send_parts(head, &source, ranges).await,
        };

        match source {
            Source::Memory(bytes) if range == (0..size) && self.request.method == Method::GET => {
                Ok(head.with_bytes(bytes))
            }
            source => {
                head.headers
                    .insert(header::CONTENT_LENGTH, (range.end - range.start).into());
                self.stream(head, source.pieces(&self.reader, range)).await
            }
        }
    }

    /// Sends several ranges as `multipart/byteranges`.
    async fn send_parts(
        &self,
        mut head: Head,
        source: &Source,
        ranges: &[Range<u64>],
    ) -> Result<Response> {
        let boundary = data_encoding::HEXLOWER.encode(&random::bytes::<16>());
        let media_type =
            header_text(&head.headers, header::CONTENT_TYPE).unwrap_or(media_type::UNKNOWN);

        let mut parts = Vec::new();
        for range in ranges {
            let bytes = content_range(range, source.size());
            parts.push(piece(format!(
                "--{boundary}\r\nContent-Type: {media_type}\r\nContent-Range: {bytes}\r\n\r\n"
            )));
            parts.extend([source.pieces(&self.reader, range.clone()), piece("\r\n")]);
        }
        parts.push(piece(format!("--{boundary}--\r\n")));

        head.status = StatusCode::PARTIAL_CONTENT;
        head.set(
            header::CONTENT_TYPE,
            format!("multipart/byteranges; boundary={boundary}"),
        );
        self.stream(head, concatenate(parts)).await
    }
}

fn concatenate(parts: Vec<Pieces>) -> Pieces {
    stream::iter(parts).flatten().boxed()
}
