//! Reads of the files tree: stat, ls and read. They never wait for a change.

use bytes::Bytes;
use futures::{Stream, StreamExt};

use ipfs_kit_base::{
    Cid, HasKind, Kind as ErrorKind,
    dag::{
        DagError,
        read::{DEFAULT_WINDOW_BYTES, DirEntry},
        unixfs::{Attributes, DataType},
    },
};

use super::{
    Mfs, MfsError,
    node::{FsNode, MODE_BITS},
    ops::content_path,
    path::FilesPath,
    working_tree::WorkingTree,
};
use crate::content::{
    Content, ContentError, EntryKind,
    block_source::{BlockSource, channel_stream, stream_closed},
    cid_set::CidMap,
    ls::CONCURRENT_FETCHES,
    read::{list, send_file},
};

/// Maximum distinct blocks visited to measure the local part of a DAG.
const MAX_VISITED: usize = 4_000_000;

/// The result of [`Mfs::stat`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilesStat {
    /// The node's CID.
    pub cid: Cid,
    /// The node's type.
    pub kind: EntryKind,
    /// Bytes of a file; of a symbolic link's target; 0 for directories.
    pub size: u64,
    /// Bytes of the whole DAG, as its links declare.
    pub cumulative_size: u64,
    /// The number of links in the node itself.
    pub links: usize,
    /// The recorded permission bits and modification time.
    pub attributes: Attributes,
    /// Whether the whole DAG is stored, and its stored bytes, if requested.
    pub local: Option<(bool, u64)>,
}

/// An entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilesEntry {
    /// The entry's name; bytes that are not UTF-8 are replaced.
    pub name: String,
    /// The entry's CID.
    pub cid: Cid,
    /// The entry's type, if requested.
    pub kind: EntryKind,
    /// Bytes of a file, if requested.
    pub size: u64,
}

fn kind_of(kind: DataType) -> EntryKind {
    match kind {
        DataType::Directory | DataType::HamtShard => EntryKind::Directory,
        DataType::Symlink => EntryKind::Symlink,
        DataType::File | DataType::Raw | DataType::Metadata => EntryKind::File,
    }
}

impl Content {
    /// Describes a node; `local` also measures the stored part of its DAG.
    pub async fn stat_node(&self, cid: &Cid, local: bool) -> Result<FilesStat, ContentError> {
        let source = self.source(*cid).reading();
        let bytes = source.get(cid).await?;
        let node = FsNode::decode(cid, &bytes)?;

        let mut attributes = node.attributes();
        attributes.mode = attributes
            .mode
            .map(|mode| mode & MODE_BITS)
            .filter(|mode| *mode != 0);
        let cumulative = node.links().iter().fold(bytes.len() as u64, |sum, link| {
            sum.saturating_add(link.tsize)
        });
        let local = if local {
            Some(local_size(&source.offline(), *cid).await?)
        } else {
            None
        };

        Ok(FilesStat {
            cid: *cid,
            kind: kind_of(node.kind()),
            size: node.size(),
            cumulative_size: cumulative,
            links: node.links().len(),
            attributes,
            local,
        })
    }
}

impl Mfs {
    /// Describes the node at a path of the tree, or at a content path (`/ipfs/…`).
    pub async fn stat(&self, path: &str, local: bool) -> Result<FilesStat, ContentError> {
        let cid = match content_path(path) {
            Some(path) => self.content.resolve(&path).await?,
            None => self.view()?.at(FilesPath::parse(path)?.names()).await?,
        };
        self.content.stat_node(&cid, local).await
    }

    /// A directory's entries in the order of its node; a file is listed as its only entry. `long`
    /// adds types and sizes.
    pub async fn ls(
        &self,
        path: &FilesPath,
        long: bool,
    ) -> Result<
        impl Stream<Item = Result<FilesEntry, ContentError>> + Send + Unpin + 'static,
        ContentError,
    > {
        let view = self.view()?;
        let cid = view.at(path.names()).await?;
        let is_dir = view.node(&cid).await?.is_dir();
        let source = self.content.source(cid);
        let file_name = path.name().unwrap_or_default().as_bytes().to_vec();

        Ok(channel_stream(
            CONCURRENT_FETCHES,
            move |sender| async move {
                let entries = if is_dir {
                    list(&source, cid)
                } else {
                    futures::stream::iter([Ok(DirEntry {
                        name: file_name,
                        cid,
                        tsize: 0,
                    })])
                    .boxed()
                };

                let describe_entry =
                    |entry: Result<DirEntry, ContentError>| describe_entry(&source, entry, long);
                let mut entries = entries.map(describe_entry).buffered(CONCURRENT_FETCHES);
                while let Some(entry) = entries.next().await {
                    sender.send(Ok(entry?)).await.map_err(stream_closed)?;
                }
                Ok(())
            },
        ))
    }

    /// The bytes of a file from `offset` on, `count` at most, in order.
    pub async fn read(
        &self,
        path: &FilesPath,
        offset: u64,
        count: Option<u64>,
    ) -> Result<
        impl Stream<Item = Result<Bytes, ContentError>> + Send + Unpin + 'static,
        ContentError,
    > {
        let view: WorkingTree = self.view()?;
        let cid = view.at(path.names()).await?;
        let node = view.node(&cid).await?;
        if !node.is_file() || path.names_directory() {
            return Err(MfsError::NotAFile {
                path: path.to_string(),
            }
            .into());
        }

        let size = node.size();
        if offset > size {
            return Err(MfsError::PastEnd { offset, size }.into());
        }

        let end = count.map_or(u64::MAX, |count| offset.saturating_add(count));
        let source = self.content.source(cid);
        Ok(channel_stream(4, move |sender| async move {
            send_file(
                &source,
                cid,
                None,
                offset..end,
                DEFAULT_WINDOW_BYTES,
                &sender,
                |bytes| bytes,
            )
            .await
        }))
    }
}

async fn describe_entry(
    source: &BlockSource,
    entry: Result<DirEntry, ContentError>,
    long: bool,
) -> Result<FilesEntry, ContentError> {
    let entry = entry?;
    let name = String::from_utf8_lossy(&entry.name).into_owned();
    let mut out = FilesEntry {
        name,
        cid: entry.cid,
        kind: EntryKind::Unknown,
        size: 0,
    };
    if long {
        let node = FsNode::decode(&entry.cid, &source.get(&entry.cid).await?)?;
        out.kind = kind_of(node.kind());
        out.size = node.size();
    }
    Ok(out)
}

/// Whether a whole DAG is stored, and its stored bytes. As in Kubo, a repeated block counts each
/// time.
async fn local_size(source: &BlockSource, root: Cid) -> Result<(bool, u64), ContentError> {
    enum Step {
        Enter(Cid),
        Leave(Cid, u64, Vec<Cid>),
    }

    // The result of each distinct block is cached, so that repeated blocks cost nothing.
    let mut known: CidMap<(bool, u64)> = CidMap::default();
    let mut stack = vec![Step::Enter(root)];
    while let Some(step) = stack.pop() {
        match step {
            Step::Enter(cid) if known.contains(&cid) => {}
            Step::Enter(cid) => {
                let links = match source.links(&cid).await {
                    Ok(links) => links,
                    Err(error) if error.kind() == ErrorKind::NotFound => {
                        known.insert(&cid, (false, 0));
                        continue;
                    }
                    Err(error) => return Err(error),
                };
                let size = source.blocks.size(&cid).await?.map_or(0, u64::from);

                if known.len() + stack.len() > MAX_VISITED {
                    return Err(DagError::TooLarge {
                        what: "blocks of a DAG to be counted",
                        count: (known.len() + stack.len()) as u64,
                        limit: MAX_VISITED as u64,
                    }
                    .into());
                }

                let below: Vec<Step> = links.iter().map(|cid| Step::Enter(*cid)).collect();
                stack.push(Step::Leave(cid, size, links));
                stack.extend(below);
            }
            Step::Leave(cid, size, links) => {
                let mut is_complete = true;
                let mut bytes = size;
                for link in &links {
                    let (is_link_complete, link_bytes) =
                        known.get(link).copied().unwrap_or((false, 0));
                    is_complete &= is_link_complete;
                    bytes = bytes.saturating_add(link_bytes);
                }
                known.insert(&cid, (is_complete, bytes));
            }
        }
    }
    Ok(known.get(&root).copied().unwrap_or((false, 0)))
}
