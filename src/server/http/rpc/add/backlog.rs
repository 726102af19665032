//! Buffers the response lines that the client has not read yet. An upload must never wait for them:
//! many clients read only when they have sent everything, and nginx stops sending at the first byte
//! of the response.

use std::{fs::File, io, os::unix::fs::FileExt, pin::pin, sync::Arc};

use axum::http::{HeaderMap, Version, header};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use tokio::sync::mpsc;

use ipfs_kit_base::{HasKind, spawn_blocking};
use ipfs_kit_store::Repo;

use crate::http::HttpError;

/// The size of the memory buffer. More is spilled to an anonymous temporary file.
const MEMORY_BYTES: usize = 256 * 1024;
/// The size limit of the spill file: the lines of some 30 million files.
const MAX_BYTES: u64 = 4 << 30;

/// Whether the response may begin during the upload. That is safe only without an HTTP/1 proxy, so
/// the answer is no in doubt.
pub(super) fn may_respond_early(version: Version, headers: &HeaderMap) -> bool {
    if version != Version::HTTP_11 {
        return version > Version::HTTP_11;
    }

    let is_proxied = ["via", "forwarded", "x-forwarded-for", "x-real-ip"]
        .iter()
        .any(|name| headers.contains_key(*name));

    // nginx adds no header by default. But it drops `TE`, and puts its own framing before the
    // headers of the client.
    let markers = [
        header::USER_AGENT,
        header::CONTENT_LENGTH,
        header::TRANSFER_ENCODING,
    ];
    let first = headers.keys().find(|name| markers.contains(name));
    !is_proxied && (headers.contains_key(header::TE) || first == Some(&header::USER_AGENT))
}

/// A queue of bytes: those in the file, then those in memory.
pub(super) struct Backlog {
    repo: Repo,
    client: mpsc::Sender<Bytes>,
    file: Option<Arc<File>>,
    read: u64,
    written: u64,
    newest: Vec<u8>,
}

impl Backlog {
    pub(super) fn new(repo: Repo, client: mpsc::Sender<Bytes>) -> Self {
        Backlog {
            repo,
            client,
            file: None,
            read: 0,
            written: 0,
            newest: Vec::new(),
        }
    }

    /// Buffers `lines` until they end or the client disconnects. With `early`, also forwards them
    /// as fast as the client reads.
    pub(super) async fn fill(
        &mut self,
        lines: impl Stream<Item = Result<Bytes, HttpError>>,
        early: bool,
    ) -> Result<(), HttpError> {
        let mut lines = pin!(lines);
        let client = self.client.clone();
        loop {
            tokio::select! {
                biased;
                Ok(permit) = client.reserve(), if early && !self.is_empty() => {
                    permit.send(self.pop().await?);
                }
                () = client.closed() => return Ok(()),
                piece = lines.next() => match piece {
                    Some(piece) => self.push(&piece?).await?,
                    None => return Ok(()),
                },
            }
        }
    }

    /// Sends the rest at the client's pace.
    pub(super) async fn drain(mut self) -> Result<(), HttpError> {
        while !self.is_empty() && !self.client.is_closed() {
            let piece = self.pop().await?;
            let _ = self.client.send(piece).await;
        }
        Ok(())
    }

    fn is_empty(&self) -> bool {
        self.read == self.written && self.newest.is_empty()
    }

    async fn push(&mut self, piece: &[u8]) -> Result<(), HttpError> {
        self.newest.extend_from_slice(piece);
        if self.newest.len() < MEMORY_BYTES {
            return Ok(());
        }
        if self.written >= MAX_BYTES {
            return Err(HttpError::invalid(
                "the client has left 4 GiB of the response unread; add fewer files at once, or \
                 pass `roots-only=true`",
            ));
        }

        let bytes = std::mem::take(&mut self.newest);
        let at = self.written;
        self.written += bytes.len() as u64;
        self.with_file(move |file| file.write_all_at(&bytes, at))
            .await
    }

    async fn pop(&mut self) -> Result<Bytes, HttpError> {
        if self.read == self.written {
            self.read = 0;
            self.written = 0;
            return Ok(std::mem::take(&mut self.newest).into());
        }

        let mut bytes = vec![0; (self.written - self.read).min(MEMORY_BYTES as u64) as usize];
        let at = self.read;
        self.read += bytes.len() as u64;
        self.with_file(move |file| file.read_exact_at(&mut bytes, at).map(|()| bytes.into()))
            .await
    }

    async fn with_file<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&File) -> io::Result<T> + Send + 'static,
    ) -> Result<T, HttpError> {
        let failed = |e: io::Error| {
            HttpError::new(
                HasKind::kind(&e),
                format!("failed to buffer the unread response: {e}"),
            )
        };

        let file = match &self.file {
            Some(file) => file.clone(),
            None => {
                let file = tempfile::tempfile_in(self.repo.scratch()?).map_err(failed)?;
                self.file.insert(Arc::new(file)).clone()
            }
        };

        spawn_blocking(move || work(&file))
            .await
            .map_err(|_| HttpError::stopping())?
            .map_err(failed)
    }
}
