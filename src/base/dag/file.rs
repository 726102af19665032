//! Sans-IO: builds UnixFS files from chunks, holding one node's links per level and no data.
//!
//! [`leaf`] is pure and can run on any thread; the [`TreeBuilder`] takes its results in order.

use bytes::Bytes;

use super::{
    DagError, ImportParams, Layout,
    pb::{PbLink, PbNode},
    trickle::Trickle,
    unixfs::{Attributes, DataType, UnixFs},
};
use crate::{Cid, LinkedBlock};

/// The root of a file or of a part of one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileRoot {
    /// The CID of the root node.
    pub cid: Cid,
    /// Total size of the DAG's blocks in bytes, duplicates included.
    pub tsize: u64,
    /// Bytes of the file.
    pub size: u64,
}

/// Builds the leaf of a chunk.
pub fn leaf(params: &ImportParams, chunk: Bytes) -> Result<(LinkedBlock, FileRoot), DagError> {
    leaf_with(params, chunk, NO_ATTRIBUTES)
}

/// Builds the leaf of a chunk that is the whole file, with the file's attributes. Raw leaves have
/// none.
pub fn leaf_with(
    params: &ImportParams,
    chunk: Bytes,
    attributes: &Attributes,
) -> Result<(LinkedBlock, FileRoot), DagError> {
    let size = chunk.len() as u64;
    let block = if params.raw_leaves {
        params.raw_block(chunk)?
    } else {
        params.pb_block(wrap_leaf(params, &chunk, attributes))?
    };

    let root = FileRoot {
        cid: *block.cid(),
        tsize: block.data().len() as u64,
        size,
    };
    Ok((
        LinkedBlock {
            block,
            links: Vec::new(),
        },
        root,
    ))
}

/// Encodes a DAG-PB node and its UnixFS message together, so that the data is copied only once.
fn wrap_leaf(params: &ImportParams, chunk: &[u8], attributes: &Attributes) -> Vec<u8> {
    use super::{pb, unixfs, wire};

    /// The encoded length of the UnixFS field `Type`.
    const TYPE_BYTES: usize = 2;

    let kind = match params.layout {
        Layout::Balanced => DataType::File,
        Layout::Trickle => DataType::Raw,
    };

    // Attributes are the last fields, so they are appended to the message without them.
    let tail = if attributes.is_empty() {
        Vec::new()
    } else {
        UnixFs::with_attributes(kind, attributes)
            .encode()
            .split_off(TYPE_BYTES)
    };

    let len = chunk.len() as u64;
    let data_field = if chunk.is_empty() {
        0
    } else {
        1 + wire::varint_len(len) + chunk.len()
    };
    let message_len = TYPE_BYTES + data_field + 1 + wire::varint_len(len) + tail.len();

    let mut out = Vec::with_capacity(message_len + 8);
    wire::put_bytes_head(&mut out, pb::field::DATA, message_len);
    wire::put_number(&mut out, unixfs::field::TYPE, kind as u64);
    if !chunk.is_empty() {
        wire::put_bytes(&mut out, unixfs::field::DATA, chunk);
    }
    wire::put_number(&mut out, unixfs::field::FILESIZE, len);
    out.extend_from_slice(&tail);
    out
}

/// Builds a file's tree from its leaves, in the layout of the parameters.
#[derive(Debug)]
pub struct TreeBuilder {
    params: ImportParams,
    shape: Shape,
}

#[derive(Debug)]
enum Shape {
    /// Nodes without a parent, by level; the leaves' first.
    Balanced(Vec<Vec<FileRoot>>),
    Trickle(Trickle),
}

impl TreeBuilder {
    /// An empty tree. Errors on invalid parameters.
    pub fn new(params: ImportParams) -> Result<Self, DagError> {
        params.validate()?;
        let shape = match params.layout {
            Layout::Balanced => Shape::Balanced(vec![Vec::new()]),
            Layout::Trickle => Shape::Trickle(Trickle::new()),
        };
        Ok(TreeBuilder { params, shape })
    }

    /// Adds the next leaf; returns the inner nodes that are complete.
    pub fn push(&mut self, leaf: FileRoot) -> Result<Vec<LinkedBlock>, DagError> {
        let mut out = Vec::new();
        match &mut self.shape {
            Shape::Balanced(levels) => insert(&self.params, levels, 0, leaf, &mut out)?,
            Shape::Trickle(trickle) => trickle.push(&self.params, leaf, &mut out)?,
        }
        Ok(out)
    }

    /// The remaining inner nodes and the root. An inner node as root gets the file's attributes; a
    /// leaf must have them from [`leaf_with`]. A balanced tree without leaves is an error: an empty
    /// file has one empty leaf.
    pub fn finish(self, attributes: &Attributes) -> Result<(Vec<LinkedBlock>, FileRoot), DagError> {
        let mut out = Vec::new();
        let root = match self.shape {
            Shape::Balanced(levels) => finish(&self.params, levels, attributes, &mut out)?,
            Shape::Trickle(trickle) => trickle.finish(&self.params, attributes, &mut out)?,
        };
        Ok((out, root))
    }
}

/// Adds a node to a level. A full level becomes a node of the next one only when another node
/// follows.
fn insert(
    params: &ImportParams,
    levels: &mut Vec<Vec<FileRoot>>,
    mut level: usize,
    mut item: FileRoot,
    out: &mut Vec<LinkedBlock>,
) -> Result<(), DagError> {
    loop {
        if level == levels.len() {
            levels.push(Vec::new());
        }
        if levels[level].len() != params.max_file_links {
            levels[level].push(item);
            return Ok(());
        }

        let parent = join(
            params,
            std::mem::take(&mut levels[level]),
            NO_ATTRIBUTES,
            out,
        )?;
        levels[level].push(item);
        item = parent;
        level += 1;
    }
}

/// Joins the remaining nodes of a balanced tree, level by level, and returns its root.
fn finish(
    params: &ImportParams,
    mut levels: Vec<Vec<FileRoot>>,
    attributes: &Attributes,
    out: &mut Vec<LinkedBlock>,
) -> Result<FileRoot, DagError> {
    let mut level = 0;
    loop {
        let is_top = level + 1 == levels.len();
        match (is_top, levels[level].as_slice()) {
            (true, []) => {
                return Err(DagError::BadParams {
                    reason: "a file must have at least one leaf".into(),
                });
            }
            (true, [root]) => return Ok(*root),
            _ => {}
        }

        let node = join(
            params,
            std::mem::take(&mut levels[level]),
            if is_top { attributes } else { NO_ATTRIBUTES },
            out,
        )?;
        if is_top {
            return Ok(node);
        }

        level += 1;
        insert(params, &mut levels, level, node, out)?;
    }
}

/// The attributes of nodes other than the root.
pub(super) const NO_ATTRIBUTES: &Attributes = &Attributes {
    mode: None,
    mtime: None,
};

/// Builds the inner node of these children.
pub(super) fn join(
    params: &ImportParams,
    children: Vec<FileRoot>,
    attributes: &Attributes,
    out: &mut Vec<LinkedBlock>,
) -> Result<FileRoot, DagError> {
    let mut message = UnixFs::with_attributes(DataType::File, attributes);
    message.blocksizes = children.iter().map(|child| child.size).collect();
    let size = message.blocksizes.iter().sum();
    message.filesize = Some(size);

    let links: Vec<Cid> = children.iter().map(|child| child.cid).collect();
    let children_tsize: u64 = children.iter().map(|child| child.tsize).sum();
    let pb_links = children
        .into_iter()
        .map(|c| PbLink {
            cid: c.cid,
            name: Vec::new(),
            tsize: c.tsize,
        })
        .collect();
    let node = PbNode {
        links: pb_links,
        data: Some(message.encode().into()),
    };
    let block = params.pb_block(node.encode())?;

    let root = FileRoot {
        cid: *block.cid(),
        tsize: block.data().len() as u64 + children_tsize,
        size,
    };
    out.push(LinkedBlock { block, links });
    Ok(root)
}

/// Builds a file from chunks, on the calling thread.
#[derive(Debug)]
#[cfg(test)]
pub(crate) struct FileBuilder {
    tree: TreeBuilder,
    has_chunks: bool,
}

#[cfg(test)]
impl FileBuilder {
    /// An empty file. Errors on invalid parameters.
    pub(crate) fn new(params: ImportParams) -> Result<Self, DagError> {
        Ok(FileBuilder {
            tree: TreeBuilder::new(params)?,
            has_chunks: false,
        })
    }

    /// Adds the next chunk of a [`super::chunk::Chunker`]; returns the leaf and the inner nodes
    /// that are complete.
    pub(crate) fn push(&mut self, chunk: Bytes) -> Result<Vec<LinkedBlock>, DagError> {
        self.has_chunks = true;
        let (block, root) = leaf(&self.tree.params, chunk)?;
        let mut out = vec![block];
        out.extend(self.tree.push(root)?);
        Ok(out)
    }

    /// The remaining nodes and the root. A balanced file without chunks is one empty leaf.
    pub(crate) fn finish(mut self) -> Result<(Vec<LinkedBlock>, FileRoot), DagError> {
        // A trickle tree's root is never a leaf.
        let needs_empty_leaf = !self.has_chunks && self.tree.params.layout != Layout::Trickle;
        let mut out = if needs_empty_leaf {
            self.push(Bytes::new())?
        } else {
            Vec::new()
        };

        let (rest, root) = self.tree.finish(NO_ATTRIBUTES)?;
        out.extend(rest);
        Ok((out, root))
    }
}
