//! Reading UnixFS: resolve, cat, stat, and entries of plain and sharded (HAMT) directories.

use std::ops::Range;

use bytes::Bytes;
use futures::{
    StreamExt, TryStreamExt, stream,
    stream::{BoxStream, FuturesUnordered},
};

use ipfs_kit_base::{
    Cid, HasKind, Kind, OrderBy,
    dag::{
        DagError, DagPath,
        read::{DirEntry, FileReader, UnixFsNode, entries},
    },
};

use super::{
    Content, ContentError, EntryKind, Stat,
    block_source::{BlockSource, Sender, channel_stream, stream_closed},
    dagnode::resolve,
    prefetch::Follow,
    reading::{ShardItem, find_entry, shard_items},
};

/// Maximum entries of a sharded directory that are collected in memory.
pub(super) const MAX_ENTRIES: usize = 1_000_000;

/// Sends a byte range of a file in order, with `window` bytes of read-ahead. `bytes` is the root's
/// block, if already read.
pub(super) async fn send_file<T>(
    source: &BlockSource,
    root: Cid,
    bytes: Option<Bytes>,
    range: Range<u64>,
    window: u64,
    sender: &Sender<T>,
    wrap: impl Fn(Bytes) -> T,
) -> Result<(), ContentError> {
    let mut reader = FileReader::with_range(root, range);
    reader.set_window(window);

    let mut in_flight = FuturesUnordered::new();
    let get = |cid: Cid| async move { (cid, source.get(&cid).await) };
    let request = |reader: &mut FileReader, in_flight: &FuturesUnordered<_>| {
        for cid in reader.needs() {
            in_flight.push(get(cid));
        }
    };

    if let Some(bytes) = bytes {
        // Marks the root as requested.
        reader.needs();
        reader.feed(&root, &bytes)?;
    }

    // A failed block is reported at its position in the file: the bytes before it are sent first.
    let mut failed: Vec<(Cid, ContentError)> = Vec::new();
    loop {
        request(&mut reader, &in_flight);
        while let Some(bytes) = reader.next_bytes() {
            sender.send(Ok(wrap(bytes))).await.map_err(stream_closed)?;
        }

        let Some(next) = reader.next_wanted() else {
            return Ok(());
        };
        if let Some(index) = failed.iter().position(|(cid, _)| *cid == next) {
            return Err(failed.swap_remove(index).1);
        }

        // Sending bytes may have freed space in the window.
        request(&mut reader, &in_flight);
        match in_flight.next().await {
            Some((cid, Ok(bytes))) => reader.feed(&cid, &bytes)?,
            Some((cid, Err(error))) => failed.push((cid, error)),
            None => {
                return Err(ContentError::Internal {
                    what: format!("the read of {root} stalled with no pending request"),
                });
            }
        }
    }
}

impl Content {
    /// Streams a file or a byte range of it; for a symbolic link its target, as in Kubo. The first
    /// item is an error when `path` is neither.
    pub fn cat(
        &self,
        path: impl Into<DagPath>,
        range: Option<Range<u64>>,
    ) -> BoxStream<'static, Result<Bytes, ContentError>> {
        let path = path.into();
        let content = self.clone();
        channel_stream(4, move |sender| async move {
            content
                .open(path)
                .await?
                .send_range(range.unwrap_or(0..u64::MAX), &sender)
                .await
        })
    }

    /// Reads a whole file into memory. Errors when it is longer than `limit` bytes.
    pub async fn cat_all(
        &self,
        path: impl Into<DagPath>,
        limit: u64,
    ) -> Result<Bytes, ContentError> {
        let mut stream = std::pin::pin!(self.cat(path, None));
        let mut out = Vec::new();
        while let Some(bytes) = stream.try_next().await? {
            out.extend_from_slice(&bytes);
            if out.len() as u64 > limit {
                let count = out.len() as u64;
                return Err(DagError::TooLarge {
                    what: "bytes of a file to read at once",
                    count,
                    limit,
                }
                .into());
            }
        }
        Ok(out.into())
    }

    /// Whether a path resolves to a block that is stored locally or, with a network, can be fetched
    /// within the timeout. Fetches the blocks on the path and the block itself.
    ///
    /// Errors other than "not found" are returned.
    pub async fn exists(&self, path: impl Into<DagPath>) -> Result<bool, ContentError> {
        let path = path.into();
        let source = self.source(path.root).caching();
        let found = async { source.get(&resolve(&source, &path).await?).await };
        match found.await {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == Kind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The CID that a path resolves to.
    pub async fn resolve(&self, path: &DagPath) -> Result<Cid, ContentError> {
        resolve(&self.source(path.root).caching(), path).await
    }

    /// The CID that a path resolves to, with its type and size.
    pub async fn stat(&self, path: &DagPath) -> Result<Stat, ContentError> {
        let source = self.source(path.root).caching();
        let cid = resolve(&source, path).await?;

        Ok(match node(&source, &cid, &source.get(&cid).await?).await? {
            UnixFsNode::File(file) => Stat {
                cid,
                kind: EntryKind::File,
                size: file.size,
                links: file.children.len(),
            },
            UnixFsNode::Directory(entries) => Stat {
                cid,
                kind: EntryKind::Directory,
                size: 0,
                links: entries.len(),
            },
            UnixFsNode::Symlink(_) => Stat {
                cid,
                kind: EntryKind::Symlink,
                size: 0,
                links: 0,
            },
        })
    }
}

/// Reads a node; the entries of a sharded directory are collected and sorted by name.
pub(super) async fn node(
    source: &BlockSource,
    cid: &Cid,
    bytes: &Bytes,
) -> Result<UnixFsNode, ContentError> {
    match UnixFsNode::decode(cid, bytes) {
        Err(DagError::Sharded { .. }) => {}
        decoded => return Ok(decoded?),
    }

    let mut list = Vec::new();
    let mut found = sharded_entries(source, *cid, bytes)?;
    while let Some(entry) = found.try_next().await? {
        if list.len() == MAX_ENTRIES {
            return Err(DagError::TooLarge {
                what: "entries of a sharded directory",
                count: list.len() as u64 + 1,
                limit: MAX_ENTRIES as u64,
            }
            .into());
        }
        list.push(entry);
    }

    list.order_by(|a: &DirEntry, b| a.name.cmp(&b.name));
    Ok(UnixFsNode::Directory(list))
}

/// Streams a directory's entries, for a sharded one in shard order.
pub(super) fn list(
    source: &BlockSource,
    dir: Cid,
) -> BoxStream<'_, Result<DirEntry, ContentError>> {
    let opened = async move {
        let bytes = source.get(&dir).await?;
        Ok::<_, ContentError>(match entries(&dir, &bytes) {
            Err(DagError::Sharded { .. }) => sharded_entries(source, dir, &bytes)?,
            listed => stream::iter(listed?.into_iter().map(Ok)).boxed(),
        })
    };
    stream::once(opened).try_flatten().boxed()
}

type Entries = BoxStream<'static, Result<DirEntry, ContentError>>;

/// The entries of the sharded directory with this root block.
fn sharded_entries(
    source: &BlockSource,
    root: Cid,
    bytes: &Bytes,
) -> Result<Entries, ContentError> {
    let source = source.with_prefetch(root, Follow::Shards);
    let items = shard_items(source, root, bytes.clone(), None)?;
    let entries = items.try_filter_map(|item| {
        std::future::ready(Ok(match item {
            ShardItem::Entry(entry) => Some(entry),
            ShardItem::Shard { .. } => None,
        }))
    });
    Ok(entries.boxed())
}

/// Looks up an entry by name; a sharded directory reads only the shards on the path of the name's
/// hash.
pub(super) async fn find(
    source: &BlockSource,
    dir: &Cid,
    name: &[u8],
) -> Result<Option<Cid>, ContentError> {
    find_entry(source, *dir, source.get(dir).await?, name, &mut Vec::new()).await
}
