//! Sans-IO: reads UnixFS nodes, directories and files. A [`FileReader`] lists the blocks it needs
//! next, takes them in any order, and returns the file's bytes in order; its memory is bounded by a
//! window.

use std::{collections::VecDeque, ops::Range};

use bytes::Bytes;

use super::{
    DagError,
    dir::check_entry,
    pb::{PbLink, PbNode},
    unixfs::{DataType, UnixFs},
};
use crate::{Cid, Codec};

/// Default read-ahead of a [`FileReader`], in bytes.
pub const DEFAULT_WINDOW_BYTES: u64 = 16 * 1024 * 1024;
/// Most blocks of read-ahead.
const MAX_AHEAD_BLOCKS: usize = 512;
/// Deepest file tree read; Kubo's parameters reach 2^64 bytes at depth 7.
const MAX_DEPTH: u8 = 32;
/// Most links a reader holds at once, so that deep and wide trees cannot exhaust the memory.
const MAX_PARTS: usize = 200_000;

/// One entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirEntry {
    /// The entry's name, checked by [`check_entry`].
    pub name: Vec<u8>,
    /// The entry's CID.
    pub cid: Cid,
    /// Size of the whole DAG below, in bytes, as declared by the directory's author.
    pub tsize: u64,
}

/// A UnixFS node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UnixFsNode {
    /// A file or a part of one.
    File(FileNode),
    /// A directory.
    Directory(Vec<DirEntry>),
    /// A symbolic link to this target.
    Symlink(Vec<u8>),
}

/// A node of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileNode {
    /// Bytes in the node itself, before those of its children.
    pub data: Bytes,
    /// The children and the number of the file's bytes in each.
    pub children: Vec<(Cid, u64)>,
    /// Size of the file or part, in bytes.
    pub size: u64,
    /// Unix permission bits, if recorded.
    pub mode: Option<u32>,
}

impl UnixFsNode {
    /// Reads a node. Errors on sharded directories, on codecs other than UnixFS and raw, and on
    /// contradictory sizes.
    pub fn decode(cid: &Cid, bytes: &Bytes) -> Result<Self, DagError> {
        match Codec::from(cid.codec()) {
            Codec::Raw => {
                let size = bytes.len() as u64;
                return Ok(UnixFsNode::File(FileNode {
                    data: bytes.clone(),
                    size,
                    ..FileNode::default()
                }));
            }
            Codec::DagPb => {}
            other => {
                return Err(DagError::NotUnixFs {
                    cid: Box::new(*cid),
                    codec: other.code(),
                });
            }
        }

        let node = PbNode::decode_shared(bytes)?;
        let Some(data) = &node.data else {
            return Err(DagError::malformed(
                "unixfs",
                format!("{cid} is a dag-pb node without unixfs data"),
            ));
        };
        let message = UnixFs::decode(data)?;

        match message.kind {
            DataType::Raw | DataType::File => Ok(UnixFsNode::File(file(cid, message, node.links)?)),
            DataType::Directory => directory(node.links).map(UnixFsNode::Directory),
            DataType::Symlink => Ok(UnixFsNode::Symlink(
                message.data.unwrap_or_default().to_vec(),
            )),
            DataType::HamtShard => Err(DagError::Sharded {
                cid: Box::new(*cid),
            }),
            DataType::Metadata => Err(DagError::NotAFile {
                cid: Box::new(*cid),
                found: DataType::Metadata.as_str(),
            }),
        }
    }

    /// The node's type, for messages.
    pub fn kind(&self) -> &'static str {
        match self {
            UnixFsNode::File(_) => "file",
            UnixFsNode::Directory(_) => "directory",
            UnixFsNode::Symlink(_) => "symbolic link",
        }
    }
}

fn file(cid: &Cid, message: UnixFs, links: Vec<PbLink>) -> Result<FileNode, DagError> {
    let mismatch = |declared, actual| DagError::SizeMismatch {
        cid: Box::new(*cid),
        declared,
        actual,
    };
    if message.blocksizes.len() != links.len() {
        return Err(DagError::malformed(
            "unixfs",
            format!(
                "{cid} has {} links, but {} block sizes",
                links.len(),
                message.blocksizes.len()
            ),
        ));
    }

    let data = message.data.unwrap_or_default();
    let sum = message
        .blocksizes
        .iter()
        .try_fold(data.len() as u64, |sum, size| sum.checked_add(*size));
    let size = sum.ok_or_else(|| mismatch(message.filesize.unwrap_or(u64::MAX), u64::MAX))?;
    if let Some(declared) = message.filesize.filter(|declared| *declared != size) {
        return Err(mismatch(declared, size));
    }

    let children = links
        .into_iter()
        .map(|link| link.cid)
        .zip(message.blocksizes)
        .collect();
    Ok(FileNode {
        data,
        children,
        size,
        mode: message.mode,
    })
}

fn directory(links: Vec<PbLink>) -> Result<Vec<DirEntry>, DagError> {
    let entries: Vec<DirEntry> = links
        .into_iter()
        .map(|PbLink { name, cid, tsize }| DirEntry { name, cid, tsize })
        .collect();

    let mut names: Vec<&[u8]> = entries.iter().map(|entry| entry.name.as_slice()).collect();
    names.sort_unstable();
    if let Some(pair) = names.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(DagError::duplicate_name(pair[0]));
    }
    names.into_iter().try_for_each(check_entry)?;
    Ok(entries)
}

/// The entries of a directory, in their order. Errors when the node is not a directory, or when a
/// name could escape from it.
pub fn entries(cid: &Cid, bytes: &Bytes) -> Result<Vec<DirEntry>, DagError> {
    match UnixFsNode::decode(cid, bytes)? {
        UnixFsNode::Directory(entries) => Ok(entries),
        other => Err(DagError::NotADirectory {
            cid: Box::new(*cid),
            found: other.kind(),
        }),
    }
}

/// A consecutive part of the file that has not been returned yet.
#[derive(Debug)]
enum FilePart {
    /// A node that has not been fed yet.
    Wanted {
        cid: Cid,
        /// The size that the parent declares; `None` for the root.
        size: Option<u64>,
        /// The node's offset in the file.
        offset: u64,
        depth: u8,
        requested: bool,
        /// Whether the node had too many links to expand ahead of time. It is requested again when
        /// it is the next part.
        postponed: bool,
    },
    /// Bytes of the file within the range.
    Ready(Bytes),
}

impl FilePart {
    fn wanted(cid: Cid, size: Option<u64>, offset: u64, depth: u8) -> Self {
        FilePart::Wanted {
            cid,
            size,
            offset,
            depth,
            requested: false,
            postponed: false,
        }
    }
}

/// Reads a file, or a range of it, from blocks in any order.
#[derive(Debug)]
pub struct FileReader {
    parts: VecDeque<FilePart>,
    range: Range<u64>,
    window_bytes: u64,
    size: Option<u64>,
    /// Number of children that [`FileReader::needs`] returned and that were not fed.
    outstanding: usize,
}

impl FileReader {
    /// A reader of the whole file with this root.
    pub fn new(root: Cid) -> Self {
        Self::with_range(root, 0..u64::MAX)
    }

    /// A reader of a range of the file, which may exceed its end.
    pub fn with_range(root: Cid, range: Range<u64>) -> Self {
        let parts = VecDeque::from([FilePart::wanted(root, None, 0, 0)]);
        FileReader {
            parts,
            range,
            window_bytes: DEFAULT_WINDOW_BYTES,
            size: None,
            outstanding: 0,
        }
    }

    /// Sets the read-ahead in bytes.
    pub fn set_window(&mut self, bytes: u64) {
        self.window_bytes = bytes.max(1);
    }

    /// The size of the whole file, known once the root was fed.
    pub fn size(&self) -> Option<u64> {
        self.size
    }

    /// The missing block with the next bytes or their ancestor; `None` if the next bytes are ready.
    pub fn next_wanted(&self) -> Option<Cid> {
        match self.parts.front() {
            Some(FilePart::Wanted { cid, .. }) => Some(*cid),
            _ => None,
        }
    }

    /// Whether all bytes were returned.
    pub fn is_done(&self) -> bool {
        self.parts.is_empty()
    }

    /// The blocks to fetch now; each is returned once until it is fed.
    pub fn needs(&mut self) -> Vec<Cid> {
        let mut out: Vec<Cid> = Vec::new();
        let mut pending: Vec<Cid> = Vec::new();
        let mut ahead = 0u64;
        let mut blocks = 0;

        for part in &mut self.parts {
            if ahead >= self.window_bytes || blocks >= MAX_AHEAD_BLOCKS {
                break;
            }
            blocks += 1;

            match part {
                FilePart::Ready(bytes) => ahead += bytes.len() as u64,
                FilePart::Wanted {
                    postponed: true, ..
                } if blocks > 1 => break,
                FilePart::Wanted {
                    cid,
                    size,
                    requested,
                    ..
                } => {
                    ahead = ahead.saturating_add(size.unwrap_or(0));
                    // A block may occur several times in a file; one fetch serves all occurrences
                    // in the window.
                    if !*requested && !pending.contains(cid) && !out.contains(cid) {
                        out.push(*cid);
                    } else if *requested {
                        pending.push(*cid);
                    }
                    if !*requested {
                        *requested = true;
                        self.outstanding += 1;
                    }
                }
            }
        }
        out
    }

    /// Takes a block. Blocks that are not needed are ignored.
    ///
    /// Errors when the block is not part of a file or its size differs from the one in its parent;
    /// the reader is then unusable.
    pub fn feed(&mut self, cid: &Cid, bytes: &Bytes) -> Result<(), DagError> {
        let mut at = 0;
        let mut left = self.outstanding;
        let mut decoded = None;

        while left > 0 && at < self.parts.len() {
            let FilePart::Wanted {
                cid: wanted,
                size,
                offset,
                depth,
                requested: true,
                ..
            } = &self.parts[at]
            else {
                at += 1;
                continue;
            };
            left -= 1;
            if wanted != cid {
                at += 1;
                continue;
            }

            let size = *size;
            let offset = *offset;
            let depth = *depth;
            let node = match &decoded {
                Some(node) => node,
                None => decoded.insert(file_node(cid, bytes)?),
            };
            self.outstanding -= 1;

            // Read-ahead leaves half of the link budget for the nodes that are needed first.
            if at > 0
                && !node.children.is_empty()
                && self.parts.len() + node.children.len() > MAX_PARTS / 2
            {
                self.parts[at] = FilePart::Wanted {
                    cid: *cid,
                    size,
                    offset,
                    depth,
                    requested: false,
                    postponed: true,
                };
                continue;
            }
            at += self.expand(at, cid, node, size, offset, depth)?;
        }
        Ok(())
    }

    /// The missing blocks in the order of their bytes, with their sizes as far as they are known.
    pub fn upcoming(&self) -> impl Iterator<Item = (Cid, u64)> {
        self.parts.iter().filter_map(|part| match part {
            FilePart::Wanted { cid, size, .. } => Some((*cid, size.unwrap_or(0))),
            FilePart::Ready(_) => None,
        })
    }

    /// Takes the block of [`FileReader::next_wanted`], for that occurrence only. It is for a caller
    /// that reads no block ahead, in place of [`FileReader::needs`] and [`FileReader::feed`].
    pub fn feed_next(&mut self, bytes: &Bytes) -> Result<(), DagError> {
        if let Some(&FilePart::Wanted {
            cid,
            size,
            offset,
            depth,
            ..
        }) = self.parts.front()
        {
            self.expand(0, &cid, &file_node(&cid, bytes)?, size, offset, depth)?;
        }
        Ok(())
    }

    /// Whether the range has all bytes below the block of [`FileReader::next_wanted`].
    pub fn is_next_within_range(&self) -> bool {
        matches!(self.parts.front(), Some(&FilePart::Wanted { size: Some(size), offset, .. })
            if self.overlap(offset, offset + size) == (offset..offset + size))
    }

    /// Leaves out the bytes below the block of [`FileReader::next_wanted`].
    pub fn skip_next(&mut self) {
        self.parts.pop_front();
    }

    /// Replaces a child by its data and children; returns their number.
    fn expand(
        &mut self,
        at: usize,
        cid: &Cid,
        node: &FileNode,
        expected: Option<u64>,
        offset: u64,
        depth: u8,
    ) -> Result<usize, DagError> {
        match expected {
            Some(declared) if declared != node.size => {
                return Err(DagError::SizeMismatch {
                    cid: Box::new(*cid),
                    declared,
                    actual: node.size,
                });
            }
            Some(_) => {}
            None => {
                self.size = Some(node.size);
                self.range.end = self.range.end.min(node.size);
            }
        }

        if depth >= MAX_DEPTH && !node.children.is_empty() {
            let limit = u64::from(MAX_DEPTH);
            return Err(DagError::TooLarge {
                what: "levels of a file",
                count: limit + 1,
                limit,
            });
        }

        let mut new = Vec::new();
        let data_end = offset + node.data.len() as u64;
        let in_range = self.overlap(offset, data_end);
        if !in_range.is_empty() {
            let data = node
                .data
                .slice((in_range.start - offset) as usize..(in_range.end - offset) as usize);
            new.push(FilePart::Ready(data));
        }

        let mut start = data_end;
        for &(cid, size) in &node.children {
            // Sums were checked when the node was decoded and against its parent, so this cannot
            // overflow. Children outside the range are not fetched: the work is bounded by the
            // returned bytes.
            let end = start + size;
            if !self.overlap(start, end).is_empty() {
                new.push(FilePart::wanted(cid, Some(size), start, depth + 1));
            }
            start = end;
        }

        DagError::check_limit(
            "pending links of a file",
            self.parts.len() + new.len(),
            MAX_PARTS,
        )?;

        let added = new.len();
        if let [_] = new.as_slice() {
            // A leaf, by far the most common case: the later parts need not move.
            self.parts[at] = new.pop().expect("there is one");
            return Ok(added);
        }

        let after = self.parts.split_off(at + 1);
        self.parts.pop_back();
        self.parts.extend(new);
        self.parts.extend(after);
        Ok(added)
    }

    /// The part of `start..end` that is within the requested range.
    fn overlap(&self, start: u64, end: u64) -> Range<u64> {
        start.max(self.range.start)..end.min(self.range.end)
    }

    /// The file's next bytes, if they are ready.
    pub fn next_bytes(&mut self) -> Option<Bytes> {
        match self.parts.front() {
            Some(FilePart::Ready(_)) => match self.parts.pop_front() {
                Some(FilePart::Ready(bytes)) => Some(bytes),
                _ => None,
            },
            _ => None,
        }
    }
}

/// Reads a file node and drops its empty children: a node can occur many times, and each child
/// costs work every time.
fn file_node(cid: &Cid, bytes: &Bytes) -> Result<FileNode, DagError> {
    let decoded = match UnixFsNode::decode(cid, bytes) {
        Err(DagError::Sharded { cid }) => {
            return Err(DagError::NotAFile {
                cid,
                found: "directory",
            });
        }
        decoded => decoded?,
    };

    match decoded {
        UnixFsNode::File(mut node) => {
            node.children.retain(|(_, size)| *size > 0);
            Ok(node)
        }
        other => Err(DagError::NotAFile {
            cid: Box::new(*cid),
            found: other.kind(),
        }),
    }
}
