//! The add pipeline: chunk, hash in parallel, build the UnixFS DAG, and store blocks in batches.

use std::{collections::VecDeque, io, sync::Arc};

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, future::BoxFuture, stream};
use tokio::io::AsyncRead;
use tokio_util::io::ReaderStream;

use ipfs_kit_base::{
    Cid, LinkedBlock,
    dag::{
        Chunking, ImportParams, Layout,
        chunk::Chunker,
        file::{self, FileRoot, TreeBuilder},
        unixfs::Attributes,
    },
    heavy,
};
use ipfs_kit_store::{Blocks, PinKind, StoreError, blocks::AddGuard};

use super::{AddEvent, AddEventFilter, AddOptions, Added, Content, ContentError};

/// Chunks up to this size are hashed inline, as a handover to another thread costs more.
const INLINE_HASH_BYTES: usize = 16 * 1024;
/// A batch is stored when it reaches any of these limits. The links of a folder take more memory
/// than its bytes.
const BATCH_BYTES: usize = 4 * 1024 * 1024;
const BATCH_BLOCKS: usize = 1024;
const BATCH_LINKS: usize = 8192;
/// Batches being stored while the next one is filled.
const BATCHES_IN_FLIGHT: usize = 2;
/// Bytes between two background syncs, which shorten the sync at the end.
const SYNC_BYTES: usize = 64 * 1024 * 1024;
/// Roots of one request that are pinned at once, and so share a sync.
pub const CONCURRENT_PINS: usize = 64;

/// Stores blocks in batches.
pub(super) struct BlockSink {
    /// `None` if the add only computes hashes.
    blocks: Option<Blocks>,
    /// Protects the blocks from garbage collection until the root is pinned.
    _adding: Option<AddGuard>,
    batch: Vec<LinkedBlock>,
    bytes: usize,
    links: usize,
    /// Batches being stored, in order.
    in_flight: VecDeque<BoxFuture<'static, Result<(), StoreError>>>,
    /// Bytes stored since the last background sync.
    unsynced: usize,
    /// Whether [`BlockSink::finish`] syncs.
    syncs: bool,
    /// Blocks received so far.
    pub(super) count: u64,
}

impl BlockSink {
    pub(super) fn new(content: &Content, options: &AddOptions) -> Self {
        let blocks = (!options.only_hash).then(|| content.repo.blocks().clone());
        BlockSink {
            _adding: blocks.as_ref().map(Blocks::adding),
            blocks,
            batch: Vec::new(),
            bytes: 0,
            links: 0,
            in_flight: VecDeque::new(),
            unsynced: 0,
            syncs: content.syncs || options.pin || options.hold.is_some(),
            count: 0,
        }
    }

    pub(super) async fn put(&mut self, linked: LinkedBlock) -> Result<(), ContentError> {
        self.count += 1;
        if self.blocks.is_none() {
            return Ok(());
        }

        self.bytes += linked.block.data().len();
        self.links += linked.links.len();
        self.batch.push(linked);

        let full = self.bytes >= BATCH_BYTES
            || self.batch.len() >= BATCH_BLOCKS
            || self.links >= BATCH_LINKS;
        if full { self.flush().await } else { Ok(()) }
    }

    /// Starts storing the batch, and waits while too many are in flight.
    async fn flush(&mut self) -> Result<(), ContentError> {
        let bytes = std::mem::take(&mut self.bytes);
        self.links = 0;
        let Some(blocks) = self.blocks.clone().filter(|_| !self.batch.is_empty()) else {
            return Ok(());
        };

        self.unsynced += bytes;
        if self.unsynced >= SYNC_BYTES {
            self.unsynced = 0;
            blocks.begin_sync();
        }

        let batch = std::mem::take(&mut self.batch);
        let put = blocks.begin_put(batch).await?;
        self.in_flight.push_back(Box::pin(put));
        self.wait_in_flight(BATCHES_IN_FLIGHT).await
    }

    /// Waits until at most `limit` batches are in flight.
    async fn wait_in_flight(&mut self, limit: usize) -> Result<(), ContentError> {
        while self.in_flight.len() > limit
            && let Some(put) = self.in_flight.pop_front()
        {
            put.await?;
        }
        Ok(())
    }

    /// Stores the last batch and waits until all blocks are durable.
    pub(super) async fn finish(&mut self) -> Result<(), ContentError> {
        self.flush().await?;
        self.wait_in_flight(0).await?;
        match &self.blocks {
            Some(blocks) if self.syncs => Ok(blocks.sync().await?),
            _ => Ok(()),
        }
    }
}

/// The number of chunks that are hashed concurrently.
fn hash_concurrency() -> usize {
    std::thread::available_parallelism()
        .map_or(2, |n| n.get() + 1)
        .clamp(2, 16)
}

/// Turns a chunk into a leaf block.
async fn hash(
    params: Arc<ImportParams>,
    chunk: Bytes,
    attributes: Attributes,
) -> Result<(LinkedBlock, FileRoot), ContentError> {
    if chunk.len() <= INLINE_HASH_BYTES {
        // Without a store to wait for, nothing else interrupts a file of tiny chunks.
        heavy::step(0).await;
        return Ok(file::leaf_with(&params, chunk, &attributes)?);
    }
    let leaf = ipfs_kit_base::spawn_blocking(move || file::leaf_with(&params, chunk, &attributes));
    Ok(leaf.await.map_err(ContentError::joined)??)
}

/// Builds and stores one file from its chunks. `progress` receives the number of bytes so far.
pub(super) async fn import(
    params: &Arc<ImportParams>,
    attributes: &Attributes,
    chunks: impl Stream<Item = Result<Bytes, ContentError>> + Send,
    sink: &mut BlockSink,
    mut progress: impl FnMut(u64) + Send,
) -> Result<FileRoot, ContentError> {
    let mut chunks = std::pin::pin!(chunks);
    let first = chunks.try_next().await?;
    let second = if first.is_some() {
        chunks.try_next().await?
    } else {
        None
    };

    // In the balanced layout, a single chunk is its own root.
    if second.is_none() && params.layout == Layout::Balanced {
        let (leaf, root) = hash(params.clone(), first.unwrap_or_default(), *attributes).await?;
        sink.put(leaf).await?;
        progress(root.size);
        return Ok(root);
    }

    let mut tree = TreeBuilder::new((**params).clone())?;
    let chunks = stream::iter(first.into_iter().chain(second).map(Ok)).chain(chunks);
    let mut leaves = chunks
        .map_ok(|chunk| hash(params.clone(), chunk, Attributes::default()))
        .try_buffered(hash_concurrency());

    let mut bytes = 0;
    while let Some((leaf, root)) = leaves.try_next().await? {
        sink.put(leaf).await?;
        bytes += root.size;
        progress(bytes);
        for node in tree.push(root)? {
            sink.put(node).await?;
        }
    }

    let (rest, root) = tree.finish(attributes)?;
    for node in rest {
        sink.put(node).await?;
    }
    Ok(root)
}

/// Splits a stream of buffers of any size into chunks.
pub(super) fn split_chunks(
    pieces: impl Stream<Item = io::Result<Bytes>> + Send,
    chunking: Chunking,
) -> impl Stream<Item = Result<Bytes, ContentError>> + Send {
    let state = (Box::pin(pieces), Some(Chunker::new(chunking)));
    futures::stream::try_unfold(state, |(mut pieces, mut chunker)| async move {
        loop {
            let Some(current) = &mut chunker else {
                return Ok(None);
            };
            if let Some(chunk) = current.next_chunk() {
                return Ok(Some((chunk, (pieces, chunker))));
            }
            match pieces.next().await {
                Some(piece) => current.push(piece.map_err(ContentError::Input)?),
                None => {
                    let last = chunker.take().and_then(Chunker::finish);
                    return Ok(last.map(|chunk| (chunk, (pieces, None))));
                }
            }
        }
    })
}

impl Content {
    /// Adds one file from a stream of pieces of any size. Returns when it is durable, pinned if
    /// requested, and queued to be announced.
    pub async fn add_stream(
        &self,
        source: impl Stream<Item = io::Result<Bytes>> + Send,
        options: AddOptions,
    ) -> Result<Added, ContentError> {
        let params = Arc::new(options.params.clone());
        params.validate()?;

        let mut sink = BlockSink::new(self, &options);
        let progress = |bytes| report_progress(&options, "", bytes);
        let attributes = options.file_attributes(&Attributes::default());
        let root = import(
            &params,
            &attributes,
            split_chunks(source, params.chunker),
            &mut sink,
            progress,
        )
        .await?;
        sink.finish().await?;

        let FileRoot { cid, size, tsize } = root;
        let added = Added {
            path: String::new(),
            cid,
            size,
            tsize,
            blocks: sink.count,
            attributes: Attributes::default(),
        };

        self.pin_or_hold(&root.cid, &options).await?;
        report_added(&options, &added).await;
        Ok(added)
    }

    /// Adds one file from a reader.
    pub async fn add_reader(
        &self,
        source: impl AsyncRead + Send,
        options: AddOptions,
    ) -> Result<Added, ContentError> {
        let pieces = ReaderStream::with_capacity(
            source,
            options.params.chunker.max_bytes().clamp(4096, 1 << 20),
        );
        self.add_stream(pieces, options).await
    }

    /// Adds one file from memory.
    pub async fn add_bytes(
        &self,
        bytes: impl Into<Bytes>,
        options: AddOptions,
    ) -> Result<Added, ContentError> {
        let bytes = bytes.into();
        self.add_stream(
            futures::stream::once(std::future::ready(Ok(bytes))),
            options,
        )
        .await
    }

    /// Pins or holds a root whose blocks are durable, and announces it.
    pub(super) async fn pin_or_hold(
        &self,
        root: &Cid,
        options: &AddOptions,
    ) -> Result<(), ContentError> {
        if options.only_hash {
            return Ok(());
        }

        if let Some(owner) = &options.hold {
            self.repo.pins().hold(owner, root).await?;
        }
        if options.pin {
            self.repo
                .pins()
                .add(root, PinKind::Recursive, options.pin_name.clone())
                .await?;
        } else if options.hold.is_none() {
            self.list_added(&[*root]).await?;
        }

        self.announce(root).await;
        Ok(())
    }
}

/// Reports progress, or drops the event while the queue is nearly full.
pub(super) fn report_progress(options: &AddOptions, path: &str, bytes: u64) {
    if let Some(events) = &options.events
        && options.news == AddEventFilter::All
        && events.capacity() > 1
    {
        let _ = events.try_send(AddEvent::Progress {
            path: path.to_owned(),
            bytes,
        });
    }
}

/// Reports an added item; a dropped receiver is no error.
pub(super) async fn report_added(options: &AddOptions, added: &Added) {
    if let Some(events) = &options.events
        && (options.news != AddEventFilter::Roots || !added.path.contains('/'))
    {
        let _ = events.send(AddEvent::Added(Box::new(added.clone()))).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use ipfs_kit_store::{Repo, StoreOptions};

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn roots_are_reported_after_pinning_and_nested_items_immediately() {
        let dir = tempfile::tempdir().unwrap();
        let content = Content::new(
            Repo::open(dir.path(), StoreOptions::default()).unwrap(),
            None,
            None,
        );
        let (events, mut received) = mpsc::channel(10);
        let options = AddOptions {
            events: Some(events),
            news: AddEventFilter::Added,
            ..AddOptions::default()
        };
        let mut tree = content.add_tree(options).unwrap();

        let bytes = || stream::once(std::future::ready(Ok(Bytes::from_static(b"bytes"))));
        for path in ["z", "a", "folder/below"] {
            tree.file(path.as_bytes(), Attributes::default(), bytes())
                .await
                .unwrap();
        }

        let mut next = || match received.try_recv() {
            Ok(AddEvent::Added(added)) => Some((
                added.path,
                content.repo().pins().get(&added.cid).unwrap().is_some(),
            )),
            _ => None,
        };
        assert_eq!(next().map(|(path, _)| path), Some("folder/below".into()));
        assert_eq!(next(), None);

        tree.finish().await.unwrap();
        for path in ["z", "a", "folder"] {
            assert_eq!(next(), Some((path.into(), true)));
        }
        assert_eq!(next(), None);
    }

    /// The expected CID is from boxo v0.43.0 with the steps of Kubo's `add`.
    #[tokio::test(flavor = "multi_thread")]
    async fn the_root_respects_max_directory_links() {
        let dir = tempfile::tempdir().unwrap();
        let content = Content::new(
            Repo::open(&dir.path().join("repo"), StoreOptions::default()).unwrap(),
            None,
            None,
        );
        let files = dir.path().join("large");
        std::fs::create_dir(&files).unwrap();
        for n in 0..600 {
            std::fs::write(files.join(format!("entry-{n:04}")), n.to_string()).unwrap();
        }

        let params = ImportParams {
            max_directory_links: 64,
            hamt_fanout: 16,
            ..ImportParams::default()
        };
        for only_hash in [false, true] {
            let options = AddOptions {
                params: params.clone(),
                only_hash,
                ..AddOptions::default()
            };
            let added = content.add_path(&files, true, options).await.unwrap();
            assert_eq!(
                added.cid.to_string(),
                "QmdVPQ6DeLmAQcHxgN5EEK4rwUqyiU3wBPsm6FoCiTfzFN",
                "{only_hash}"
            );
        }
    }
}
