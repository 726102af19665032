//! [`Content::add_path`]: a blocking thread reads local files and folders, the async side hashes
//! and stores them.

use std::{
    fs::File,
    path::Path,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::Stream;
use tokio::sync::mpsc;

use ipfs_kit_base::dag::{Chunking, chunk::Chunker, unixfs::Attributes};

use super::{
    AddOptions, Added, Content, ContentError,
    fs_walk::{self, WalkEvent, WalkOptions, Walker},
    local::CheckedFile,
};

/// An event of the reading thread.
enum ReadEvent {
    Dir(Vec<u8>, Attributes),
    DirEnd(Vec<u8>),
    Symlink(Vec<u8>, Attributes, Vec<u8>),
    File(Vec<u8>, Attributes),
    Chunk(Bytes),
    FileEnd,
    Failed(ContentError),
}

/// Bytes per read for content-defined chunkers.
const READ_BYTES: usize = 1 << 20;
/// Chunks read ahead of the hashing.
const READ_AHEAD: usize = 8;

pub(super) async fn add_path(
    content: &Content,
    path: &Path,
    recursive: bool,
    options: AddOptions,
) -> Result<Added, ContentError> {
    let (root, name) = fs_walk::root_of(path, options.dereference)?;
    let mut tree = content.add_tree(options.clone())?;

    let (sender, mut events) = mpsc::channel(READ_AHEAD);
    let walker = Walker::new(&root, &name, WalkOptions::new(&options, recursive));
    let reader = PathReader {
        sender,
        chunking: options.params.chunker,
    };
    let reading = ipfs_kit_base::spawn_blocking(move || {
        if let Err(ReadError::Error(error)) = reader.read(walker) {
            let _ = reader.sender.blocking_send(ReadEvent::Failed(error));
        }
    });

    while let Some(next) = events.recv().await {
        match next {
            ReadEvent::Dir(path, attributes) => tree.dir(&path, attributes).await?,
            ReadEvent::DirEnd(path) => tree.close(&path).await?,
            ReadEvent::Symlink(path, attributes, target) => {
                tree.symlink(&path, attributes, &target).await?;
            }
            ReadEvent::File(path, attributes) => {
                let chunks = FileChunks {
                    events: &mut events,
                    ended: false,
                };
                tree.chunks(&path, attributes, chunks).await?;
            }
            ReadEvent::Failed(error) => return Err(error),
            ReadEvent::Chunk(_) | ReadEvent::FileEnd => {}
        }
    }

    reading.await.map_err(ContentError::joined)?;
    let mut roots = tree.finish().await?;
    roots.pop().ok_or_else(|| ContentError::Internal {
        what: "the add produced no root".into(),
    })
}

/// The chunks of one file. A type of its own, because the future around a closure here would not be
/// `Send`.
struct FileChunks<'a> {
    events: &'a mut mpsc::Receiver<ReadEvent>,
    ended: bool,
}

impl Stream for FileChunks<'_> {
    type Item = Result<Bytes, ContentError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.ended {
            return Poll::Ready(None);
        }

        let event = ready!(self.events.poll_recv(cx));
        self.ended = !matches!(event, Some(ReadEvent::Chunk(_)));
        Poll::Ready(match event {
            Some(ReadEvent::Chunk(chunk)) => Some(Ok(chunk)),
            Some(ReadEvent::FileEnd) => None,
            Some(ReadEvent::Failed(error)) => Some(Err(error)),
            _ => Some(Err(ContentError::Internal {
                what: "the reader thread exited in the middle of a file".into(),
            })),
        })
    }
}

enum ReadError {
    Error(ContentError),
    /// The receiver was dropped.
    ReceiverClosed,
}

impl From<ContentError> for ReadError {
    fn from(error: ContentError) -> Self {
        ReadError::Error(error)
    }
}

/// The reading thread: turns a walk of the file system into [`ReadEvent`]s.
struct PathReader {
    sender: mpsc::Sender<ReadEvent>,
    chunking: Chunking,
}

impl PathReader {
    fn send(&self, event: ReadEvent) -> Result<(), ReadError> {
        self.sender
            .blocking_send(event)
            .map_err(|_| ReadError::ReceiverClosed)
    }

    fn read(&self, mut walker: Walker) -> Result<(), ReadError> {
        while let Some(event) = walker.step()? {
            match event {
                WalkEvent::Dir(name, attributes) => self.send(ReadEvent::Dir(name, attributes))?,
                WalkEvent::DirEnd(name) => self.send(ReadEvent::DirEnd(name))?,
                WalkEvent::Symlink(name, attributes, target) => {
                    self.send(ReadEvent::Symlink(name, attributes, target))?
                }
                WalkEvent::File(name, attributes, path, size) => {
                    let file = walker.open(&path)?;
                    self.send(ReadEvent::File(name, attributes))?;
                    self.send_chunks(file, &path, size)?;
                }
            }
        }
        Ok(())
    }

    fn send_chunks(&self, file: File, path: &Path, size: u64) -> Result<(), ReadError> {
        let failed = |error| ContentError::io(path, error);
        let mut file = CheckedFile::new(file, None).map_err(failed)?;

        // Fixed-size chunks are read directly, without a copy; other chunkers split larger reads.
        let (piece_bytes, mut chunker) = match self.chunking {
            Chunking::Size(size) => (size, None),
            other => (READ_BYTES, Some(Chunker::new(other))),
        };

        let mut remaining = size;
        loop {
            // One byte above the expected rest detects the end of the file without another buffer.
            let capacity = remaining
                .saturating_add(1)
                .clamp(4096, piece_bytes.max(4096) as u64) as usize;
            let mut piece = Vec::with_capacity(capacity.min(piece_bytes));
            let read = file
                .read_piece(&mut piece, piece_bytes as u64)
                .map_err(failed)?;
            remaining = remaining.saturating_sub(read as u64);

            match &mut chunker {
                None if read > 0 => self.send(ReadEvent::Chunk(piece.into()))?,
                None => {}
                Some(chunker) => {
                    chunker.push(piece.into());
                    while let Some(chunk) = chunker.next_chunk() {
                        self.send(ReadEvent::Chunk(chunk))?;
                    }
                }
            }

            if read < piece_bytes {
                file.verify().map_err(failed)?;
                if let Some(last) = chunker.and_then(Chunker::finish) {
                    self.send(ReadEvent::Chunk(last))?;
                }
                return self.send(ReadEvent::FileEnd);
            }
        }
    }
}
