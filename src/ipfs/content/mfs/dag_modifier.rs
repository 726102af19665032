//! [`DagModifier`]: writes into an existing file as boxo's DAG modifier does. Overwritten chunks
//! keep their size, appended ones extend a trickle DAG at its right edge. Reads only affected
//! blocks; memory holds one buffer and one node per level.

use std::collections::{HashMap, VecDeque};

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, future::BoxFuture, stream};

use ipfs_kit_base::{
    Block, Cid, LinkedBlock,
    dag::{
        DagError, ImportParams,
        pb::PbLink,
        unixfs::{Attributes, DataType, UnixFs},
    },
    time,
};

use super::{
    MfsError,
    block_buffer::BlockBuffer,
    node::{Body, FsNode},
};
use crate::content::ContentError;

/// Write buffer size. Kubo flushes its 2 MiB buffer at this size when filled in steps of 32 KiB.
const BUFFER_BYTES: usize = 65 * 32 * 1024;
/// Bytes of a chunk of appended content.
const CHUNK_BYTES: usize = 262_144;
/// Chunk size of the zeros between a file's end and the write offset.
const ZEROS_BYTES: u64 = 4096;
/// Maximum gap filled with zeros.
const MAX_GAP_BYTES: u64 = 1 << 40;
/// Direct leaves of a trickle node before its subtrees.
const MAX_LINKS: usize = 174;
/// Subtrees of the same depth in a row.
const DEPTH_REPEAT: usize = 4;
/// Maximum depth of a file DAG that can be modified.
const MAX_DEPTH: usize = 32;
/// Chunks that are hashed concurrently.
const CONCURRENT_HASHES: usize = 4;

/// A link to a child node, with its sizes.
#[derive(Debug, Clone, Copy)]
struct Child {
    cid: Cid,
    tsize: u64,
    size: u64,
}

/// A file being written.
pub(super) struct DagModifier<'a> {
    batch: &'a mut BlockBuffer,
    root: FsNode,
    /// The format of new nodes: that of the file before the write.
    params: ImportParams,
    raw_leaves: bool,
    /// Offset of the next byte.
    offset: u64,
    buffer: BytesMut,
    is_modified: bool,
}

/// Leaves to append, in order.
enum Leaves {
    Hashed(VecDeque<Child>),
    Zeros {
        leaf: Box<Child>,
        count: u64,
        last: Option<Box<Child>>,
        /// Complete subtrees of zeros by depth, with their number of leaves. They are identical, so
        /// each is built once.
        subtrees: HashMap<i64, (Child, u64)>,
    },
}

impl Leaves {
    fn is_empty(&self) -> bool {
        match self {
            Leaves::Hashed(hashed) => hashed.is_empty(),
            Leaves::Zeros { count, last, .. } => *count == 0 && last.is_none(),
        }
    }

    /// Remaining full leaves of zeros.
    fn zeros(&self) -> u64 {
        match self {
            Leaves::Hashed(_) => 0,
            Leaves::Zeros { count, .. } => *count,
        }
    }

    /// A cached subtree of zeros of this depth, which replaces as many leaves.
    fn take_cached(&mut self, depth: i64) -> Option<Child> {
        let Leaves::Zeros {
            count, subtrees, ..
        } = self
        else {
            return None;
        };
        let (child, leaves) = subtrees.get(&depth)?;
        *count = count.checked_sub(*leaves)?;
        Some(*child)
    }

    fn next(&mut self) -> Option<Child> {
        match self {
            Leaves::Hashed(hashed) => hashed.pop_front(),
            Leaves::Zeros { count: 0, last, .. } => last.take().map(|last| *last),
            Leaves::Zeros { leaf, count, .. } => {
                *count -= 1;
                Some(**leaf)
            }
        }
    }
}

impl<'a> DagModifier<'a> {
    /// A modifier of the file `root`. `raw_leaves` defaults to true for CID version 1.
    pub(super) fn new(batch: &'a mut BlockBuffer, root: FsNode, raw_leaves: Option<bool>) -> Self {
        let params = root.params.clone();
        let raw_leaves = raw_leaves.unwrap_or(params.cid_version > 0);
        DagModifier {
            batch,
            root,
            params,
            raw_leaves,
            offset: 0,
            buffer: BytesMut::new(),
            is_modified: false,
        }
    }

    /// Truncates the file to 0 bytes.
    pub(super) async fn truncate(&mut self) -> Result<(), ContentError> {
        if self.root.size() > 0 {
            self.is_modified = true;
            let root = self.root.clone();
            self.root = self.truncate_node(root, 0).await?;
        }
        Ok(())
    }

    /// Sets the write offset; fills a gap after the file's end with zeros.
    pub(super) async fn seek(&mut self, offset: u64) -> Result<(), ContentError> {
        let size = self.root.size();
        if let Some(gap) = offset.checked_sub(size).filter(|gap| *gap > 0) {
            if gap > MAX_GAP_BYTES {
                return Err(MfsError::Gap {
                    offset,
                    gap,
                    limit: MAX_GAP_BYTES,
                }
                .into());
            }

            self.is_modified = true;
            let zeros = Bytes::from_static(&[0; ZEROS_BYTES as usize]);
            let rest = (gap % ZEROS_BYTES) as usize;
            let hashed = self
                .leaves(vec![zeros.clone(), zeros.slice(..rest)])
                .await?;
            if let (Some(leaf), Some(last)) = (hashed.front(), hashed.back()) {
                let last = (rest > 0).then(|| Box::new(*last));
                let leaf = Box::new(*leaf);
                let count = gap / ZEROS_BYTES;
                self.append(Leaves::Zeros {
                    leaf,
                    count,
                    last,
                    subtrees: HashMap::new(),
                })
                .await?;
            }
        }

        self.offset = offset;
        Ok(())
    }

    /// Writes the next bytes.
    pub(super) async fn write(&mut self, mut bytes: Bytes) -> Result<(), ContentError> {
        while !bytes.is_empty() {
            let free = BUFFER_BYTES - self.buffer.len();
            self.buffer
                .extend_from_slice(&bytes.split_to(free.min(bytes.len())));
            if self.buffer.len() == BUFFER_BYTES {
                self.flush().await?;
            }
        }
        Ok(())
    }

    /// Flushes the buffer and returns the file's root block. Sets `attributes` if given; otherwise
    /// a changed file with a modification time gets the current time.
    pub(super) async fn finish(
        mut self,
        attributes: Option<Attributes>,
    ) -> Result<LinkedBlock, ContentError> {
        self.flush().await?;

        let mut new_attributes = attributes.unwrap_or(self.root.attributes());
        if self.is_modified && attributes.is_none() && new_attributes.mtime.is_some() {
            let now = time::unix_ms();
            new_attributes.mtime = Some(((now / 1000) as i64, (now % 1000) as u32 * 1_000_000));
        }
        if new_attributes != self.root.attributes() {
            self.root = self.root.with_attributes(new_attributes);
        }

        // A file of one raw leaf is that leaf, as in `add`.
        if self.raw_leaves
            && let Body::Pb { message, links } = &self.root.body
            && let [only] = links.as_slice()
            && message.attributes().is_empty()
            && only.cid.codec() == ipfs_kit_base::Codec::Raw.code()
            && message.data.as_ref().is_none_or(Bytes::is_empty)
        {
            let block = Block::verify(only.cid, self.batch.get(&only.cid).await?)?;
            return Ok(LinkedBlock {
                block,
                links: Vec::new(),
            });
        }

        Ok(self.root.encode()?.0)
    }

    async fn node(&self, cid: &Cid) -> Result<FsNode, ContentError> {
        let node = FsNode::decode(cid, &self.batch.get(cid).await?)?;
        let found = node.kind().as_str();
        if node.is_file() {
            Ok(node)
        } else {
            Err(DagError::NotAFile {
                cid: Box::new(*cid),
                found,
            }
            .into())
        }
    }

    /// Writes the buffer: overwrites existing bytes, then appends the rest.
    async fn flush(&mut self) -> Result<(), ContentError> {
        if self.buffer.is_empty() {
            return Ok(());
        }

        self.is_modified = true;
        let mut data = self.buffer.split().freeze();
        let written = data.len() as u64;
        if self.offset < self.root.size() {
            let mut root = self.root.clone();
            self.overwrite(&mut root, self.offset, &mut data, 0).await?;
            self.root = root;
        }

        if !data.is_empty() {
            let mut chunks = Vec::new();
            while !data.is_empty() {
                chunks.push(data.split_to(CHUNK_BYTES.min(data.len())));
            }
            let hashed = self.leaves(chunks).await?;
            self.append(Leaves::Hashed(hashed)).await?;
        }

        self.offset += written;
        Ok(())
    }

    /// Hashes chunks, several at a time, and stores them.
    async fn leaves(&mut self, chunks: Vec<Bytes>) -> Result<VecDeque<Child>, ContentError> {
        let params = self.params.clone();
        // A raw file always grows by raw leaves, whatever `raw_leaves` says.
        let raw = self.raw_leaves || matches!(self.root.body, Body::Raw(_));
        let hash = |chunk: Bytes| {
            let params = params.clone();
            async move {
                let hashed = ipfs_kit_base::spawn_blocking(move || leaf(&params, raw, chunk));
                hashed
                    .await
                    .map_err(ContentError::joined)?
                    .map_err(ContentError::from)
            }
        };

        let encoded: Vec<(LinkedBlock, Child)> = stream::iter(chunks)
            .map(hash)
            .buffered(CONCURRENT_HASHES)
            .try_collect()
            .await?;

        let mut out = VecDeque::with_capacity(encoded.len());
        for (block, child) in encoded {
            self.batch.put(block).await?;
            out.push_back(child);
        }
        Ok(out)
    }

    /// Overwrites the bytes of `node` from `offset` on, up to its end. Stores changed child nodes.
    fn overwrite<'b>(
        &'b mut self,
        node: &'b mut FsNode,
        offset: u64,
        data: &'b mut Bytes,
        depth: usize,
    ) -> BoxFuture<'b, Result<(), ContentError>> {
        Box::pin(async move {
            check_depth(depth)?;
            let (message, links) = match &mut node.body {
                Body::Raw(bytes) => {
                    *bytes = overwrite_bytes(bytes, offset, data);
                    return Ok(());
                }
                Body::Pb { message, links } => (message, links),
            };

            let inline_bytes = message.data.as_ref().map_or(0, |data| data.len() as u64);
            if let Some(bytes) = message.data.as_mut().filter(|_| offset < inline_bytes) {
                *bytes = overwrite_bytes(bytes, offset, data);
            }

            let mut start = inline_bytes;
            let mut offset = offset.max(inline_bytes);
            for (link, size) in links.iter_mut().zip(&message.blocksizes) {
                let end = start.saturating_add(*size);
                if data.is_empty() {
                    break;
                }
                if end > offset {
                    let mut below = self.node(&link.cid).await?;
                    if below.size() != *size {
                        return Err(DagError::SizeMismatch {
                            cid: Box::new(link.cid),
                            declared: *size,
                            actual: below.size(),
                        }
                        .into());
                    }

                    self.overwrite(&mut below, offset - start, data, depth + 1)
                        .await?;
                    let (block, _) = below.encode()?;
                    link.cid = *block.block.cid();
                    self.batch.put(block).await?;
                    offset = end;
                }
                start = end;
            }
            Ok(())
        })
    }

    /// Truncates a file to 0 bytes as boxo does: keeps the first non-empty leaf, emptied.
    fn truncate_node<'b>(
        &'b mut self,
        node: FsNode,
        depth: usize,
    ) -> BoxFuture<'b, Result<FsNode, ContentError>> {
        Box::pin(async move {
            check_depth(depth)?;
            let (mut message, mut links) = match node.body {
                Body::Raw(_) => {
                    return Ok(FsNode {
                        body: Body::Raw(Bytes::new()),
                        ..node
                    });
                }
                Body::Pb { message, links } => (message, links),
            };

            message.data = message.data.map(|_| Bytes::new());
            message.filesize = Some(0);
            if links.is_empty() {
                // As in boxo, such a node is rewritten with default parameters.
                return Ok(FsNode::new(ImportParams::default(), message, links));
            }

            let first_non_empty = message.blocksizes.iter().position(|size| *size > 0);
            links.truncate(1 + first_non_empty.unwrap_or(0));
            if let Some(last) = links.last_mut() {
                let below = self.node(&last.cid).await?;
                let (block, tsize) = self.truncate_node(below, depth + 1).await?.encode()?;
                last.cid = *block.block.cid();
                last.tsize = tsize;
                self.batch.put(block).await?;
            }

            message.blocksizes = vec![0; links.len()];
            Ok(FsNode::new(node.params, message, links))
        })
    }

    /// Appends leaves to the root.
    async fn append(&mut self, mut leaves: Leaves) -> Result<(), ContentError> {
        let mut root = match std::mem::replace(&mut self.root.body, Body::Raw(Bytes::new())) {
            Body::Pb { message, links } => {
                let mut inner = InnerNode::of(self.root.params.clone(), message, links);
                // Kubo skips the data of a node that has links, so the data becomes the first leaf.
                if let Some(data) = inner.message.data.take_if(|data| !data.is_empty()) {
                    let (block, Child { cid, tsize, size }) =
                        leaf(&self.params, self.raw_leaves, data)?;
                    inner.links.insert(
                        0,
                        PbLink {
                            cid,
                            name: Vec::new(),
                            tsize,
                        },
                    );
                    inner.message.blocksizes.insert(0, size);
                    self.batch.put(block).await?;
                }
                inner
            }
            Body::Raw(bytes) => {
                // A raw block cannot grow; it becomes the first leaf.
                let size = bytes.len() as u64;
                let block = self.root.params.raw_block(bytes)?;
                let mut inner = InnerNode::new(&self.params);
                inner.add(Child {
                    cid: *block.cid(),
                    tsize: size,
                    size,
                });
                self.batch
                    .put(LinkedBlock {
                        block,
                        links: Vec::new(),
                    })
                    .await?;
                inner
            }
        };

        self.grow(&mut root, &mut leaves).await?;
        self.root = FsNode::new(root.params, root.message, root.links);
        Ok(())
    }

    /// Continues a trickle DAG at its root.
    async fn grow(
        &mut self,
        root: &mut InnerNode,
        leaves: &mut Leaves,
    ) -> Result<(), ContentError> {
        let (mut depth, repeat) = root.position();
        if depth == 0 {
            root.fill(leaves);
            if leaves.is_empty() {
                return Ok(());
            }
            depth = 1;
        }

        self.fill_last(root, depth - 1, repeat, leaves, 0).await?;
        if !leaves.is_empty() {
            depth += 1;
        }
        self.subtrees(root, depth, i64::MAX, leaves).await
    }

    /// Adds subtrees of increasing depth, four of each, until no leaves are left or `to` is
    /// reached.
    async fn subtrees(
        &mut self,
        node: &mut InnerNode,
        from: i64,
        to: i64,
        leaves: &mut Leaves,
    ) -> Result<(), ContentError> {
        for depth in from..to {
            for _ in 0..DEPTH_REPEAT {
                if leaves.is_empty() {
                    return Ok(());
                }
                let child = self.subtree(depth, leaves).await?;
                node.add(child);
            }
        }
        Ok(())
    }

    /// Builds a new subtree.
    fn subtree<'b>(
        &'b mut self,
        depth: i64,
        leaves: &'b mut Leaves,
    ) -> BoxFuture<'b, Result<Child, ContentError>> {
        Box::pin(async move {
            if let Some(child) = leaves.take_cached(depth) {
                return Ok(child);
            }

            let before = leaves.zeros();
            let mut node = InnerNode::new(&self.params);
            node.fill(leaves);
            self.subtrees(&mut node, 1, depth, leaves).await?;
            let child = self.store_node(node).await?;

            // The subtree is complete if leaves remain.
            if let Leaves::Zeros {
                count: remaining @ 1..,
                subtrees,
                ..
            } = leaves
            {
                subtrees.insert(depth, (child, before - *remaining));
            }
            Ok(child)
        })
    }

    async fn store_node(&mut self, node: InnerNode) -> Result<Child, ContentError> {
        let node = FsNode::new(node.params, node.message, node.links);
        let (block, tsize) = node.encode()?;
        let child = Child {
            cid: *block.block.cid(),
            tsize,
            size: node.size(),
        };
        self.batch.put(block).await?;
        Ok(child)
    }

    /// Fills the last subtree, which may be incomplete, then adds its missing siblings of the same
    /// depth.
    fn fill_last<'b>(
        &'b mut self,
        node: &'b mut InnerNode,
        depth: i64,
        repeat: usize,
        leaves: &'b mut Leaves,
        level: usize,
    ) -> BoxFuture<'b, Result<(), ContentError>> {
        Box::pin(async move {
            check_depth(level)?;
            if node.links.len() <= MAX_LINKS {
                return Ok(());
            }

            if let Some(last) = node.links.last().map(|link| link.cid) {
                let FsNode { params, body, .. } = self.node(&last).await?;
                if let Body::Pb { message, links } = body
                    && message.data.as_ref().is_none_or(Bytes::is_empty)
                {
                    let mut below = InnerNode::of(params, message, links);
                    self.fill_below(&mut below, depth - 1, leaves, level + 1)
                        .await?;
                    node.remove_last();
                    let child = self.store_node(below).await?;
                    node.add(child);
                }
            }

            if repeat != 0 {
                for _ in repeat..DEPTH_REPEAT {
                    if leaves.is_empty() {
                        break;
                    }
                    let child = self.subtree(depth, leaves).await?;
                    node.add(child);
                }
            }
            Ok(())
        })
    }

    /// Continues an incomplete subtree, up to `max_depth`.
    async fn fill_below(
        &mut self,
        node: &mut InnerNode,
        max_depth: i64,
        leaves: &mut Leaves,
        level: usize,
    ) -> Result<(), ContentError> {
        if max_depth == 0 || leaves.is_empty() {
            return Ok(());
        }

        let (mut depth, repeat) = node.position();
        if depth == 0 {
            node.fill(leaves);
            depth = 1;
        }
        if depth == max_depth {
            return Ok(());
        }

        self.fill_last(node, depth, repeat, leaves, level).await?;
        if !leaves.is_empty() {
            depth += 1;
        }
        self.subtrees(node, depth, max_depth, leaves).await
    }
}

/// An inner node under construction.
struct InnerNode {
    params: ImportParams,
    message: UnixFs,
    links: Vec<PbLink>,
}

impl InnerNode {
    fn new(params: &ImportParams) -> Self {
        let mut message = UnixFs::new(DataType::File);
        message.filesize = Some(0);
        InnerNode {
            params: params.clone(),
            message,
            links: Vec::new(),
        }
    }

    fn of(params: ImportParams, mut message: UnixFs, links: Vec<PbLink>) -> Self {
        message.filesize = Some(message.size());
        InnerNode {
            params,
            message,
            links,
        }
    }

    fn add(&mut self, child: Child) {
        self.links.push(PbLink {
            cid: child.cid,
            name: Vec::new(),
            tsize: child.tsize,
        });
        self.message.blocksizes.push(child.size);
        self.message.filesize = Some(
            self.message
                .filesize
                .unwrap_or(0)
                .saturating_add(child.size),
        );
    }

    fn remove_last(&mut self) {
        self.links.pop();
        let size = self.message.blocksizes.pop().unwrap_or(0);
        self.message.filesize = Some(self.message.filesize.unwrap_or(0).saturating_sub(size));
    }

    /// Adds direct leaves up to the limit.
    fn fill(&mut self, leaves: &mut Leaves) {
        while self.links.len() < MAX_LINKS {
            let Some(leaf) = leaves.next() else { break };
            self.add(leaf);
        }
    }

    /// The depth of the last subtree, and the number of subtrees of that depth.
    fn position(&self) -> (i64, usize) {
        match self.links.len().checked_sub(MAX_LINKS) {
            None => (0, 0),
            Some(trees) => ((trees / DEPTH_REPEAT + 1) as i64, trees % DEPTH_REPEAT),
        }
    }
}

fn check_depth(depth: usize) -> Result<(), DagError> {
    if depth > MAX_DEPTH {
        Err(DagError::TooLarge {
            what: "levels of a file",
            count: depth as u64,
            limit: MAX_DEPTH as u64,
        })
    } else {
        Ok(())
    }
}

/// The trickle leaf of a chunk: a raw block, or a UnixFS node of type Raw.
fn leaf(params: &ImportParams, raw: bool, chunk: Bytes) -> Result<(LinkedBlock, Child), DagError> {
    let size = chunk.len() as u64;
    let (block, tsize) = if raw {
        (
            LinkedBlock {
                block: params.raw_block(chunk)?,
                links: Vec::new(),
            },
            size,
        )
    } else {
        let mut message = UnixFs::new(DataType::Raw);
        message.data = Some(chunk);
        message.filesize = Some(size);
        FsNode::new(params.clone(), message, Vec::new()).encode()?
    };

    let child = Child {
        cid: *block.block.cid(),
        tsize,
        size,
    };
    Ok((block, child))
}

/// Overwrites `bytes` from `offset` on with as much of `data` as fits, and takes that from `data`.
fn overwrite_bytes(bytes: &Bytes, offset: u64, data: &mut Bytes) -> Bytes {
    let offset = (offset as usize).min(bytes.len());
    let mut out = BytesMut::from(&bytes[..]);
    let new = data.split_to(data.len().min(bytes.len() - offset));
    out[offset..offset + new.len()].copy_from_slice(&new);
    out.freeze()
}
