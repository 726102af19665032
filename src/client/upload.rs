//! Sends files and directories as the multipart form of Kubo's `add`, streamed while they are read.

use std::{
    collections::{HashMap, HashSet},
    io::Read,
    path::{Path, PathBuf},
    sync::Arc,
};

use axum::body::Body;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::{dag::unixfs::Attributes, random};
use ipfs_kit_ipfs::content::{
    ContentError, LeftOut, WalkEvent, Walker,
    local::{CheckedFile, Stamp},
    root_of,
};
use ipfs_kit_server::http::rpc::go_mode;

use super::{AddOptions, ClientError};

/// Bytes read at a time.
const PIECE_BYTES: usize = 256 * 1024;
/// The queue of pieces between the reading thread and the connection.
const QUEUED_PIECES: usize = 4;
/// Smaller files share pieces with their part headers and with each other.
const SMALL_BYTES: u64 = 64 * 1024;

/// Bytes and files read so far.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct UploadProgress {
    pub bytes: u64,
    pub files: u64,
}

/// The body of a request that a blocking thread is filling.
pub(super) struct Upload {
    pub body: Body,
    pub boundary: String,
    pub counted: watch::Receiver<UploadProgress>,
    /// The local error that ended the body early.
    pub failure: Arc<Mutex<Option<ClientError>>>,
    /// What the walks have left out; complete before the body ends.
    pub left_out: Arc<Mutex<LeftOut>>,
    /// The name of the last path.
    pub name: String,
}

/// The stamps of files, by their paths within the upload.
pub(super) type Stamps = HashMap<Vec<u8>, Stamp>;

type Piece = Result<Bytes, std::io::Error>;

/// The source of a part.
enum UploadSource {
    Stdin,
    Path(PathBuf),
}

fn source(path: &Path, options: &AddOptions) -> Result<(UploadSource, Vec<u8>), ClientError> {
    if path.as_os_str() == "-" {
        let name = options.stdin_name.clone().unwrap_or_default();
        return Ok((UploadSource::Stdin, name.into_bytes()));
    }
    let (path, name) = root_of(path, options.dereference_args || options.walk.dereference)?;
    if !options.walk.recursive && path.symlink_metadata().is_ok_and(|meta| meta.is_dir()) {
        return Err(ContentError::NeedsRecursive { path }.into());
    }
    Ok((UploadSource::Path(path), name))
}

/// The sources of `paths`, in order. As in Kubo, a repeated path is skipped: when links are
/// followed, a link and its target are the same path.
fn sources(
    paths: &[PathBuf],
    options: &AddOptions,
) -> Result<Vec<(UploadSource, Vec<u8>)>, ClientError> {
    let mut seen = HashSet::new();
    let mut out = Vec::with_capacity(paths.len());
    for path in paths {
        let found = source(path, options)?;
        let is_new = match &found.0 {
            UploadSource::Stdin => true,
            UploadSource::Path(path) => {
                seen.insert(std::path::absolute(path).unwrap_or_else(|_| path.clone()))
            }
        };
        if is_new {
            out.push(found);
        }
    }
    Ok(out)
}

/// A path, and the name of its root.
pub(super) type NamedRoot = (PathBuf, Vec<u8>);

/// The paths with the names of their roots. `None` if only a plain add can handle them: standard
/// input, duplicate names, or a name that `to-files` cannot take.
pub(super) fn named_roots(
    paths: &[PathBuf],
    options: &AddOptions,
) -> Result<Option<Vec<NamedRoot>>, ClientError> {
    let mut names = HashSet::new();
    let named = |(source, name): (UploadSource, Vec<u8>)| match source {
        _ if options.to_files.is_some() && str::from_utf8(&name).is_err() => None,
        UploadSource::Path(path) => names.insert(name.clone()).then_some((path, name)),
        UploadSource::Stdin => None,
    };
    Ok(sources(paths, options)?.into_iter().map(named).collect())
}

/// The total bytes of all files below `paths`; `None` when unknown, as for standard input.
pub(super) fn total(paths: &[PathBuf], options: &AddOptions) -> Option<u64> {
    let mut total = 0;
    for (source, name) in sources(paths, options).ok()? {
        let UploadSource::Path(path) = source else {
            return None;
        };
        total += Walker::new(&path, &name, options.walk.clone())
            .total()
            .ok()?;
    }
    Some(total)
}

/// Starts reading `paths` into the body of a request; the queue limits how far it reads ahead.
/// A file fails the upload if it is written while it is read, or since its stamp in `listed`.
pub(super) fn start(
    paths: &[PathBuf],
    options: &AddOptions,
    listed: Stamps,
) -> Result<Upload, ClientError> {
    let boundary = boundary();
    let (pieces, queue) = mpsc::channel(QUEUED_PIECES);
    let (count, counted) = watch::channel(UploadProgress::default());
    let failure = Arc::new(Mutex::new(None));
    let sources = sources(paths, options)?;
    let name = sources
        .last()
        .map(|(_, name)| String::from_utf8_lossy(name).into_owned())
        .unwrap_or_default();

    let walk = options.walk.clone();
    let mut writer = FormWriter {
        pieces,
        count,
        counted: UploadProgress::default(),
        boundary: boundary.clone(),
        piece: Vec::new(),
        first: true,
        listed,
        left_out: Arc::default(),
    };
    let left_out = writer.left_out.clone();
    let reader_failure = failure.clone();

    // File I/O blocks. The thread ends with the files, or when the receiver of its pieces is
    // dropped.
    ipfs_kit_base::spawn_blocking(move || {
        let read = sources
            .into_iter()
            .try_for_each(|(source, name)| match source {
                UploadSource::Stdin => writer.stdin(&name),
                UploadSource::Path(path) => writer.tree(Walker::new(&path, &name, walk.clone())),
            });
        let error = match read.and_then(|()| writer.finish()) {
            Ok(()) | Err(ReadError::Cancelled) => return,
            Err(ReadError::Failed(error)) => error,
        };

        let text = error.to_string();
        *reader_failure.lock() = Some(error);
        let _ = writer
            .pieces
            .blocking_send(Err(std::io::Error::other(text)));
    });

    let body = Body::from_stream(ReceiverStream::<Piece>::new(queue));
    Ok(Upload {
        body,
        boundary,
        counted,
        failure,
        left_out,
        name,
    })
}

/// A form with one part; returns its boundary and bytes.
pub(super) fn single(name: &str, data: &[u8]) -> (String, Vec<u8>) {
    let boundary = boundary();
    let mut form = head(
        &boundary,
        name.as_bytes(),
        &Attributes::default(),
        "application/octet-stream",
        true,
    );
    form.extend_from_slice(data);
    form.extend_from_slice(format!("\r\n--{boundary}--\r\n").as_bytes());
    (boundary, form)
}

pub(super) fn boundary() -> String {
    format!(
        "ipfs-kit-{}",
        data_encoding::HEXLOWER.encode(&random::bytes::<16>())
    )
}

/// The boundary and headers of a part. As in Kubo, mode and mtime are a query in its name.
pub(super) fn head(
    boundary: &str,
    name: &[u8],
    attributes: &Attributes,
    kind: &str,
    first: bool,
) -> Vec<u8> {
    let lead = if first { "" } else { "\r\n" };
    let mut form = String::from("file");
    let mut separator = '?';
    if let Some(mode) = attributes.mode {
        form.push_str(&format!("{separator}mode=0{:o}", go_mode(mode)));
        separator = '&';
    }
    if let Some((seconds, nanos)) = attributes.mtime {
        form.push_str(&format!("{separator}mtime={seconds}"));
        if nanos > 0 {
            form.push_str(&format!("&mtime-nsecs={nanos}"));
        }
    }

    let name = escape(name);
    format!(
        "{lead}--{boundary}\r\n\
         Content-Disposition: form-data; name=\"{form}\"; filename=\"{name}\"\r\n\
         Content-Type: {kind}\r\n\r\n"
    )
    .into_bytes()
}

/// Why reading ended early.
enum ReadError {
    Failed(ClientError),
    Cancelled,
}

impl From<ContentError> for ReadError {
    fn from(error: ContentError) -> Self {
        ReadError::Failed(error.into())
    }
}

/// Writes files as the parts of a form, in pieces of up to [`PIECE_BYTES`].
struct FormWriter {
    pieces: mpsc::Sender<Piece>,
    count: watch::Sender<UploadProgress>,
    counted: UploadProgress,
    boundary: String,
    /// The piece being filled.
    piece: Vec<u8>,
    first: bool,
    listed: Stamps,
    left_out: Arc<Mutex<LeftOut>>,
}

impl FormWriter {
    fn flush(&mut self) -> Result<(), ReadError> {
        self.count.send_replace(self.counted);
        let piece = std::mem::take(&mut self.piece);
        if piece.is_empty() {
            return Ok(());
        }
        self.pieces
            .blocking_send(Ok(piece.into()))
            .map_err(|_| ReadError::Cancelled)
    }

    fn head(&mut self, name: &[u8], attributes: &Attributes, kind: &str) -> Result<(), ReadError> {
        let head = head(
            &self.boundary,
            name,
            attributes,
            kind,
            std::mem::take(&mut self.first),
        );
        self.append(&head)
    }

    fn append(&mut self, bytes: &[u8]) -> Result<(), ReadError> {
        if self.piece.len() + bytes.len() > PIECE_BYTES {
            self.flush()?;
        }
        self.piece.extend_from_slice(bytes);
        Ok(())
    }

    fn finish(&mut self) -> Result<(), ReadError> {
        self.piece
            .extend_from_slice(format!("\r\n--{}--\r\n", self.boundary).as_bytes());
        self.flush()
    }

    fn stdin(&mut self, name: &[u8]) -> Result<(), ReadError> {
        self.head(name, &Attributes::default(), "application/octet-stream")?;
        self.flush()?;
        self.counted.files += 1;
        self.copy(
            Path::new("standard input"),
            std::io::stdin().lock(),
            u64::MAX,
        )
    }

    fn tree(&mut self, mut walker: Walker) -> Result<(), ReadError> {
        while let Some(event) = walker.step()? {
            match event {
                WalkEvent::Dir(name, attributes) => {
                    self.head(&name, &attributes, "application/x-directory")?
                }
                WalkEvent::DirEnd(_) => {}
                WalkEvent::Symlink(name, attributes, target) => {
                    self.head(&name, &attributes, "application/symlink")?;
                    self.append(&target)?;
                    self.counted.files += 1;
                }
                WalkEvent::File(name, attributes, path, size) => {
                    let failed = |error| ContentError::io(&path, error);
                    let listed = self.listed.get(&name).copied();
                    let mut file = CheckedFile::new(walker.open(&path)?, listed).map_err(failed)?;

                    self.head(&name, &attributes, "application/octet-stream")?;
                    self.counted.files += 1;
                    self.copy(&path, &mut file, size)?;
                    file.verify().map_err(failed)?;
                }
            }
        }

        self.left_out.lock().extend(walker.take_left_out());
        Ok(())
    }

    fn copy(&mut self, path: &Path, mut from: impl Read, size: u64) -> Result<(), ReadError> {
        if size >= SMALL_BYTES {
            self.flush()?;
        }

        let mut done = 0;
        loop {
            // One byte more than the size of a small file: a short read then detects its end.
            let reserved = if size < SMALL_BYTES {
                size as usize + 1
            } else {
                PIECE_BYTES
            };
            if self.piece.len() + reserved > PIECE_BYTES {
                self.flush()?;
            }

            let start = self.piece.len();
            if reserved == PIECE_BYTES {
                // In a development build `resize` writes byte by byte, which takes longer than all
                // the rest.
                self.piece = vec![0; reserved];
            } else {
                self.piece.reserve_exact(PIECE_BYTES - start);
                self.piece.resize(start + reserved, 0);
            }

            let read = loop {
                match from.read(&mut self.piece[start..]) {
                    Err(e) if e.kind() == std::io::ErrorKind::Interrupted => {}
                    read => break read,
                }
            };
            let n = *read.as_ref().unwrap_or(&0);
            self.piece.truncate(start + n);
            if let Err(error) = read {
                return Err(ReadError::Failed(ClientError::file(path, &error)));
            }
            self.counted.bytes += n as u64;
            done += n as u64;

            // A short read at the expected size is the end; other short reads may come from a pipe.
            if n == 0 || (n < reserved && done == size) {
                return if size >= SMALL_BYTES {
                    self.flush()
                } else {
                    Ok(())
                };
            }
            if size >= SMALL_BYTES {
                self.flush()?;
            }
        }
    }
}

/// Percent-encodes the bytes of a path for a form header.
fn escape(path: &[u8]) -> String {
    let mut out = String::with_capacity(path.len());
    for &byte in path {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            out.push(byte as char);
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
}
