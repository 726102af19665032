//! Tar responses (IPIP-288). No item of an archive leads out of its root folder.

use std::collections::HashSet;

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};

use ipfs_kit_base::{
    Cid,
    dag::{
        DagError,
        dir::{check_entry, printable},
        path::{MAX_PATH_BYTES, MAX_SEGMENTS},
        pb::{PbLink, PbNode},
    },
    time,
};
use ipfs_kit_ipfs::content::{
    TarMetadata, TreeEvent,
    reading::{ShardItem, ShardItems, shard_items},
    tar::TarWriter,
};

use super::{
    Ancestry, MAX_NAME_BYTES, MAX_PENDING_LINKS, NodeKind, Pieces, Reader, check_limit,
    file::file_bytes, join_small,
};
use crate::gateway::error::{GatewayError, Result};

type Path = Vec<Vec<u8>>;

/// The unvisited entries of a directory.
enum Entries {
    Plain(std::vec::IntoIter<PbLink>),
    Sharded {
        items: ShardItems<GatewayError>,
        /// How many slots of its open shards are unvisited.
        pending: usize,
    },
}

struct OpenDirectory {
    path: Path,
    entries: Entries,
}

struct TarWalk {
    reader: Reader,
    ancestry: Ancestry,
    writer: TarWriter,
    buffer: BytesMut,
    /// The root of the tree, until it has been visited.
    root: Option<Cid>,
    /// The directories that the walk is in, outermost first.
    open: Vec<OpenDirectory>,
    /// A name with `../` may collide with a symbolic link and be written through it, so no archive
    /// has both.
    has_symlinks: bool,
    has_relative_names: bool,
}

/// A tar archive of the tree at `root`, whose top folder or only file is called `name`.
pub(crate) fn tar(reader: Reader, ancestry: Ancestry, root: Cid, name: &[u8]) -> Pieces {
    let walk = TarWalk {
        reader: reader.with_prefetch(root),
        ancestry,
        writer: TarWriter::new(name, TarMetadata::Seconds),
        buffer: BytesMut::new(),
        root: Some(root),
        open: Vec::new(),
        has_symlinks: false,
        has_relative_names: false,
    };
    join_small(
        stream::try_unfold(Some(walk), next_item)
            .try_flatten()
            .boxed(),
    )
}

/// One step of the archive's stream: the bytes of the next item, and the walk unless it has ended.
async fn next_item(walk: Option<TarWalk>) -> Result<Option<(Pieces, Option<TarWalk>)>> {
    let Some(mut walk) = walk else {
        return Ok(None);
    };
    tokio::task::consume_budget().await;

    let Some((cid, path)) = walk.next_entry().await? else {
        walk.writer.finish(&mut walk.buffer);
        return Ok(Some((walk.take_buffer(), None)));
    };

    let block = walk.reader.get(&cid).await?;
    Ok(Some((walk.item(cid, &block, path)?, Some(walk))))
}

impl TarWalk {
    async fn next_entry(&mut self) -> Result<Option<(Cid, Path)>> {
        while let Some((directory, above)) = self.open.split_last_mut() {
            let entry = match &mut directory.entries {
                Entries::Plain(links) => links.next().map(|link| (link.cid, link.name)),
                Entries::Sharded { items, pending } => match items.try_next().await? {
                    Some(ShardItem::Shard { slots, .. }) => {
                        *pending = pending.saturating_sub(1) + slots;
                        continue;
                    }
                    Some(ShardItem::Entry(entry)) => {
                        *pending = pending.saturating_sub(1);
                        check_limit("bytes of a name", entry.name.len(), MAX_NAME_BYTES)?;
                        Some((entry.cid, entry.name))
                    }
                    None => None,
                },
            };

            if let Some((cid, name)) = entry {
                let (kept, name) = locate(directory.path.len(), &name)?;
                self.ancestry
                    .enter(&self.reader.gateway, above.len(), name.to_vec(), cid)?;
                self.has_relative_names |= kept < directory.path.len();
                let path = [&directory.path[..kept], &[name.to_vec()]].concat();
                return Ok(Some((cid, path)));
            }
            self.open.pop();
        }

        Ok(self.root.take().map(|root| (root, Path::new())))
    }

    /// The header of an item, and the bytes of a file.
    fn item(&mut self, cid: Cid, block: &Bytes, path: Path) -> Result<Pieces> {
        let (kind, mut attributes) = NodeKind::of(&cid, block)?;
        self.has_symlinks |= matches!(kind, NodeKind::Symlink { .. });
        self.check(&path)?;

        let event = match &kind {
            NodeKind::File { size } => TreeEvent::File { path, size: *size },
            NodeKind::Symlink { target } => TreeEvent::Symlink {
                path,
                target: target.to_vec(),
            },
            NodeKind::Directory => self.enter(plain_entries(block, path.len())?, path),
            NodeKind::ShardedDirectory => {
                let items = shard_items(self.reader.clone(), cid, block.clone(), None)?;
                self.enter(Entries::Sharded { items, pending: 0 }, path)
            }
            NodeKind::Other => {
                return Err(GatewayError::NotAcceptable {
                    found: "an IPLD node",
                    wanted: "tar",
                });
            }
        };

        attributes
            .mtime
            .get_or_insert(((time::unix_ms() / 1000) as i64, 0));
        self.writer
            .write(TreeEvent::Attributes(attributes), &mut self.buffer);
        self.writer.write(event, &mut self.buffer);

        Ok(match kind {
            NodeKind::File { size } => self
                .take_buffer()
                .chain(file_bytes(self.reader.clone(), cid, 0..size))
                .boxed(),
            _ => self.take_buffer(),
        })
    }

    fn enter(&mut self, entries: Entries, path: Path) -> TreeEvent {
        self.open.push(OpenDirectory {
            path: path.clone(),
            entries,
        });
        TreeEvent::Dir { path }
    }

    /// Fails if the archive would be unsafe to unpack, or the walk exceeds a limit.
    fn check(&self, path: &Path) -> Result<()> {
        if self.has_symlinks && self.has_relative_names {
            return Err(bad_name(b"../", "the tree also has symbolic links"));
        }

        let mut pending = 0;
        for directory in &self.open {
            pending += match &directory.entries {
                Entries::Plain(links) => links.len(),
                Entries::Sharded { pending, .. } => *pending,
            };
        }

        check_limit("levels of folders", self.open.len(), MAX_SEGMENTS)?;
        check_limit(
            "bytes of a path",
            path.iter().map(Vec::len).sum(),
            MAX_PATH_BYTES,
        )?;
        check_limit("links of a DAG waiting", pending, MAX_PENDING_LINKS)
    }

    fn take_buffer(&mut self) -> Pieces {
        let piece = Bytes::copy_from_slice(&self.buffer);
        self.buffer.clear();
        stream::iter([Ok(piece)]).boxed()
    }
}

/// Checks all names at once, so that a bad one in the root fails the request before the response
/// begins.
fn plain_entries(block: &Bytes, depth: usize) -> Result<Entries> {
    let links = PbNode::decode_shared(block)?.links;
    let mut seen = HashSet::new();
    for link in &links {
        check_limit("bytes of a name", link.name.len(), MAX_NAME_BYTES)?;
        if !seen.insert(locate(depth, &link.name)?) {
            return Err(bad_name(&link.name, "two entries have this name"));
        }
    }
    Ok(Entries::Plain(links.into_iter()))
}

/// Resolves each leading `../` of a name in a directory at `depth`; returns the depth that remains
/// and the bare name.
fn locate(mut depth: usize, name: &[u8]) -> Result<(usize, &[u8])> {
    let mut bare = name;
    while let Some(rest) = bare.strip_prefix(b"../") {
        depth = depth
            .checked_sub(1)
            .ok_or_else(|| bad_name(name, "it leads out of the archive"))?;
        bare = rest;
    }
    check_entry(bare)?;
    Ok((depth, bare))
}

fn bad_name(name: &[u8], reason: &'static str) -> GatewayError {
    DagError::BadName {
        name: printable(name),
        reason,
    }
    .into()
}
