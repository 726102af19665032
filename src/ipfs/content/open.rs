//! [`ContentFile`]: a UnixFS file open for reading, as a stream of a byte range or by `AsyncRead`
//! and `AsyncSeek`.

use std::{
    io::{self, SeekFrom},
    ops::Range,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes};
use futures::{StreamExt, stream::BoxStream};
use tokio::io::{AsyncRead, AsyncSeek, ReadBuf};

use ipfs_kit_base::{
    Cid, HasKind, Kind,
    dag::{
        DagError, DagPath,
        read::{DEFAULT_WINDOW_BYTES, UnixFsNode},
    },
};

use super::{
    Content, ContentError,
    block_source::{BlockSource, Sender, channel_stream, stream_closed},
    dagnode::resolve,
    read::send_file,
};

/// Read-ahead window while reading through `AsyncRead`, whose caller may seek at any time.
const SEEK_WINDOW_BYTES: u64 = 4 * 1024 * 1024;

/// A file open for reading. Blocks are fetched as they are read, some ahead, and verified.
///
/// Reads and seeks as [`tokio::io::AsyncRead`] and [`tokio::io::AsyncSeek`] define it; seeking past
/// the end is no error, reading there returns 0 bytes. A read error wraps the [`ContentError`]
/// under the nearest `io::ErrorKind`; a later read tries again.
pub struct ContentFile {
    source: BlockSource,
    cid: Cid,
    body: Body,
    size: u64,
    position: u64,
    /// Bytes read but not yet returned; they begin at `position`.
    chunk: Bytes,
    read_ahead: Option<BoxStream<'static, Result<Bytes, ContentError>>>,
}

#[derive(Clone)]
enum Body {
    /// The root's block.
    File(Bytes),
    /// The target of a symbolic link.
    Target(Bytes),
}

impl Content {
    /// Opens a file. A symbolic link has its target as its bytes, as in Kubo.
    ///
    /// Errors when the path does not exist or is a directory.
    ///
    /// ```
    /// # use ipfs_kit_ipfs::content::{AddOptions, Content};
    /// # use ipfs_kit_store::{Repo, StoreOptions};
    /// use std::io::SeekFrom;
    /// use tokio::io::{AsyncReadExt, AsyncSeekExt};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir()?;
    /// # let repo = Repo::open(&dir.path().join("repo"), StoreOptions::default())?;
    /// # let content = Content::new(repo, None, None);
    /// let added = content.add_bytes("hello world", AddOptions::default()).await?;
    /// let mut file = content.open(added.cid).await?;
    /// file.seek(SeekFrom::End(-5)).await?;
    /// let mut text = String::new();
    /// file.read_to_string(&mut text).await?;
    /// assert_eq!(text, "world");
    /// # Ok(())
    /// # }
    /// ```
    pub async fn open(&self, path: impl Into<DagPath>) -> Result<ContentFile, ContentError> {
        let path = path.into();
        let source = self.source(path.root).caching();
        let cid = resolve(&source, &path).await?;
        let bytes = source.get(&cid).await?;

        let (body, size) = match UnixFsNode::decode(&cid, &bytes) {
            Ok(UnixFsNode::File(file)) => (Body::File(bytes), file.size),
            Ok(UnixFsNode::Symlink(target)) => {
                let size = target.len() as u64;
                (Body::Target(target.into()), size)
            }
            Ok(UnixFsNode::Directory(_)) | Err(DagError::Sharded { .. }) => {
                return Err(DagError::NotAFile {
                    cid: Box::new(cid),
                    found: "directory",
                }
                .into());
            }
            Err(error) => return Err(error.into()),
        };

        Ok(ContentFile {
            source,
            cid,
            body,
            size,
            position: 0,
            chunk: Bytes::new(),
            read_ahead: None,
        })
    }
}

impl ContentFile {
    /// The file's CID.
    pub fn cid(&self) -> &Cid {
        &self.cid
    }

    /// The file's size in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// The bytes of a range, in order, independent of the read position. The range is cut off at
    /// the file's end.
    pub fn range(&self, range: Range<u64>) -> BoxStream<'static, Result<Bytes, ContentError>> {
        self.stream(range, DEFAULT_WINDOW_BYTES)
    }

    fn stream(
        &self,
        range: Range<u64>,
        window: u64,
    ) -> BoxStream<'static, Result<Bytes, ContentError>> {
        let source = self.source.clone();
        let cid = self.cid;
        let body = self.body.clone();
        channel_stream(4, move |sender| async move {
            send_range(&source, cid, body, range, window, &sender).await
        })
    }

    /// Sends the bytes of a range.
    pub(super) async fn send_range(
        self,
        range: Range<u64>,
        sender: &Sender<Bytes>,
    ) -> Result<(), ContentError> {
        send_range(
            &self.source,
            self.cid,
            self.body,
            range,
            DEFAULT_WINDOW_BYTES,
            sender,
        )
        .await
    }
}

async fn send_range(
    source: &BlockSource,
    cid: Cid,
    body: Body,
    range: Range<u64>,
    window: u64,
    sender: &Sender<Bytes>,
) -> Result<(), ContentError> {
    match body {
        Body::File(bytes) => {
            send_file(source, cid, Some(bytes), range, window, sender, |bytes| {
                bytes
            })
            .await
        }
        Body::Target(target) => {
            let end = range.end.min(target.len() as u64);
            if range.start >= end {
                return Ok(());
            }
            sender
                .send(Ok(target.slice(range.start as usize..end as usize)))
                .await
                .map_err(stream_closed)
        }
    }
}

impl AsyncRead for ContentFile {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let file = self.get_mut();
        while file.chunk.is_empty() {
            if file.position >= file.size || buffer.remaining() == 0 {
                return Poll::Ready(Ok(()));
            }

            if file.read_ahead.is_none() {
                file.read_ahead = Some(file.stream(file.position..file.size, SEEK_WINDOW_BYTES));
            }
            let Some(read_ahead) = &mut file.read_ahead else {
                continue;
            };
            match ready!(read_ahead.poll_next_unpin(cx)) {
                Some(Ok(chunk)) => file.chunk = chunk,
                Some(Err(error)) => {
                    file.read_ahead = None;
                    return Poll::Ready(Err(to_io_error(error)));
                }
                // The reader checked all sizes, so the stream ends at the file's end.
                None => file.read_ahead = None,
            }
        }

        let count = file.chunk.len().min(buffer.remaining());
        buffer.put_slice(&file.chunk[..count]);
        file.chunk.advance(count);
        file.position += count as u64;
        Poll::Ready(Ok(()))
    }
}

impl AsyncSeek for ContentFile {
    fn start_seek(self: Pin<&mut Self>, to: SeekFrom) -> io::Result<()> {
        let file = self.get_mut();
        let wanted = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(offset) => file.size.checked_add_signed(offset),
            SeekFrom::Current(offset) => file.position.checked_add_signed(offset),
        };
        let outside = || {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                "cannot seek before the beginning of a file",
            )
        };
        let wanted = wanted.ok_or_else(outside)?;

        // A short seek forward may stay within the current chunk.
        match wanted.checked_sub(file.position) {
            Some(ahead) if ahead <= file.chunk.len() as u64 => file.chunk.advance(ahead as usize),
            _ => {
                file.chunk = Bytes::new();
                file.read_ahead = None;
            }
        }
        file.position = wanted;
        Ok(())
    }

    fn poll_complete(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Poll::Ready(Ok(self.position))
    }
}

fn to_io_error(error: ContentError) -> io::Error {
    let kind = match error.kind() {
        Kind::NotFound => io::ErrorKind::NotFound,
        Kind::Invalid => io::ErrorKind::InvalidInput,
        Kind::Denied => io::ErrorKind::PermissionDenied,
        Kind::Timeout => io::ErrorKind::TimedOut,
        Kind::Offline => io::ErrorKind::NotConnected,
        Kind::Corrupt => io::ErrorKind::InvalidData,
        Kind::Conflict | Kind::Busy | Kind::Bug => io::ErrorKind::Other,
    };
    io::Error::new(kind, error)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::io::{AsyncReadExt, AsyncSeekExt};

    use super::*;
    use crate::content::{
        AddOptions,
        tests::{NO_ATTRIBUTES, fixture, noise},
    };

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(8))]
        /// `ContentFile` reads and seeks like `std::io::Cursor`.
        #[test]
        fn reads_and_seeks_as_memory_does(
            size in 0usize..1_500_000,
            steps in proptest::collection::vec(
                (0u8..3, -2_000_000i64..2_000_000, 0usize..600_000),
                1..20,
            ),
        ) {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            runtime.block_on(async {
                let fixture = fixture();
                let data = noise(size);
                let added = fixture.content.add_bytes(data.clone(), AddOptions::default()).await.unwrap();
                let mut file = fixture.content.open(added.cid).await.unwrap();
                let mut memory = std::io::Cursor::new(data);
                prop_assert_eq!(file.size(), size as u64);
                for (how, offset, count) in steps {
                    let to = match how {
                        0 => SeekFrom::Start(offset.unsigned_abs()),
                        1 => SeekFrom::Current(offset),
                        _ => SeekFrom::End(offset),
                    };
                    let got = file.seek(to).await;
                    let expected = std::io::Seek::seek(&mut memory, to);
                    prop_assert_eq!(got.ok(), expected.ok());

                    let mut got = Vec::new();
                    let mut expected = Vec::new();
                    (&mut file).take(count as u64).read_to_end(&mut got).await.unwrap();
                    let mut limited = std::io::Read::take(&mut memory, count as u64);
                    std::io::Read::read_to_end(&mut limited, &mut expected).unwrap();
                    prop_assert!(got == expected, "{} and {} bytes", got.len(), expected.len());
                }
                Ok(())
            })?;
        }
    }

    #[tokio::test]
    async fn links_directories_and_missing_blocks() {
        let fixture = fixture();
        let mut tree = fixture.content.add_tree(AddOptions::default()).unwrap();
        tree.symlink(b"d/link", NO_ATTRIBUTES, b"to/there")
            .await
            .unwrap();
        tree.file(
            b"d/big",
            NO_ATTRIBUTES,
            futures::stream::iter([Ok(Bytes::from(noise(600_000)))]),
        )
        .await
        .unwrap();
        let root = tree.finish().await.unwrap().pop().unwrap().cid;
        let at = |name: &str| DagPath {
            root,
            segments: vec![name.to_owned()],
        };

        let mut text = String::new();
        fixture
            .content
            .open(at("link"))
            .await
            .unwrap()
            .read_to_string(&mut text)
            .await
            .unwrap();
        assert_eq!(text, "to/there");

        assert!(
            fixture
                .content
                .open(root)
                .await
                .err()
                .unwrap()
                .to_string()
                .contains("is a directory")
        );
        assert_eq!(
            fixture.content.open(at("none")).await.err().unwrap().kind(),
            Kind::NotFound
        );

        let mut file = fixture.content.open(at("big")).await.unwrap();
        let parts = fixture
            .content
            .repo()
            .blocks()
            .links(file.cid())
            .await
            .unwrap()
            .unwrap();
        let kept = fixture
            .content
            .repo()
            .blocks()
            .get(&parts[1])
            .await
            .unwrap()
            .unwrap();
        fixture
            .content
            .repo()
            .blocks()
            .remove(vec![parts[1]])
            .await
            .unwrap();

        let mut out = Vec::new();
        let failed = file.read_to_end(&mut out).await.unwrap_err();
        assert_eq!(
            (failed.kind(), out.len()),
            (io::ErrorKind::NotFound, 262_144)
        );
        assert!(failed.get_ref().unwrap().is::<ContentError>());

        // With the block back, reading continues at the same position.
        let block = ipfs_kit_base::Block::verify(parts[1], kept).unwrap();
        fixture
            .content
            .repo()
            .blocks()
            .put(vec![ipfs_kit_base::LinkedBlock {
                block,
                links: vec![],
            }])
            .await
            .unwrap();
        file.read_to_end(&mut out).await.unwrap();
        assert!(out == noise(600_000));
    }
}
