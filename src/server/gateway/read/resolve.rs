//! Resolves paths, and records the blocks that prove them.

use bytes::Bytes;

use super::Reader;
use crate::{
    base::{Cid, Codec},
    dag::{
        DagError,
        codec::{self, Ipld},
        dir::printable,
        hamt::{Shard, Slot},
        pb::{self, PbNode},
        unixfs::{Attributes, DataType, UnixFs},
    },
    gateway::error::{GatewayError, Result},
};

/// What a block is the root of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeKind {
    File {
        size: u64,
    },
    Symlink {
        target: Bytes,
    },
    Directory,
    ShardedDirectory,
    /// A node that is not UnixFS.
    Other,
}

impl NodeKind {
    /// Decodes the kind of a block, with its recorded mode and modification time.
    pub fn of(cid: &Cid, block: &Bytes) -> Result<(Self, Attributes), DagError> {
        let node = match Codec::from(cid.codec()) {
            Codec::Raw => {
                return Ok((
                    NodeKind::File {
                        size: block.len() as u64,
                    },
                    Attributes::default(),
                ));
            }
            Codec::DagPb => pb::data(block)?.and_then(|data| UnixFs::decode(&data).ok()),
            _ => None,
        };
        let Some(node) = node else {
            return Ok((NodeKind::Other, Attributes::default()));
        };

        let attributes = node.attributes();
        let data = node.data.unwrap_or_default();
        let kind = match node.kind {
            DataType::File | DataType::Raw => NodeKind::File {
                size: node
                    .blocksizes
                    .into_iter()
                    .fold(data.len() as u64, u64::saturating_add),
            },
            DataType::Symlink => NodeKind::Symlink { target: data },
            DataType::Directory => NodeKind::Directory,
            DataType::HamtShard => NodeKind::ShardedDirectory,
            DataType::Metadata => NodeKind::Other,
        };
        Ok((kind, attributes))
    }

    pub fn is_directory(&self) -> bool {
        matches!(self, NodeKind::Directory | NodeKind::ShardedDirectory)
    }
}

/// Where a path leads, and the blocks on the way.
#[derive(Debug)]
pub struct ResolvedPath {
    /// The block at the end of the path, which may not be stored yet.
    pub cid: Cid,
    /// Whether the path ends at a value inside the block `cid`.
    pub is_inside: bool,
    /// The block in which each name was looked up.
    pub parents: Vec<Cid>,
    /// All blocks that lead to the last one, shards too.
    pub proof: Vec<Cid>,
}

impl Reader {
    /// Follows names from `root` through directories and IPLD nodes.
    pub async fn resolve(&self, root: Cid, names: &[Vec<u8>]) -> Result<ResolvedPath> {
        let mut resolved = ResolvedPath {
            cid: root,
            is_inside: false,
            parents: Vec::new(),
            proof: Vec::new(),
        };

        loop {
            let cid = resolved.cid;
            let remaining = &names[resolved.parents.len()..];
            // A rule for a path holds wherever its root is linked, and may allow one entry of a
            // denied folder.
            self.gateway.check_path(&cid, remaining)?;
            let Some(name) = remaining.first() else {
                return Ok(resolved);
            };

            let no_entry = |at: usize| GatewayError::NoEntry {
                parent: display_path(&root, &names[..at]),
                name: printable(&names[at]),
            };
            match Codec::from(cid.codec()) {
                Codec::DagPb => {
                    let found = self.find(cid, name, &mut resolved.proof).await?;
                    resolved.cid = found.ok_or_else(|| no_entry(resolved.parents.len()))?;
                    resolved.parents.push(cid);
                }
                codec if codec != Codec::Raw && codec::names::is_known(codec) => {
                    let node = codec::decode(codec, &self.get_on_path(&cid).await?)?;
                    let mut value = &node;
                    for name in remaining {
                        let next = std::str::from_utf8(name)
                            .ok()
                            .and_then(|name| value.step(name));
                        value = next.ok_or_else(|| no_entry(resolved.parents.len()))?;
                        resolved.parents.push(cid);
                        if let Ipld::Link(target) = value {
                            resolved.proof.push(cid);
                            resolved.cid = **target;
                            break;
                        }
                    }
                    resolved.is_inside = !matches!(value, Ipld::Link(_));
                }
                _ => return Err(no_entry(resolved.parents.len())),
            }
        }
    }

    /// The target of a name in a DAG-PB node or its shards.
    async fn find(&self, mut cid: Cid, name: &[u8], proof: &mut Vec<Cid>) -> Result<Option<Cid>> {
        // The loop ends, because a name's hash has bits for a limited number of levels.
        for level in 0.. {
            let block = self.get_on_path(&cid).await?;
            proof.push(cid);

            if level == 0 {
                let PbNode { links, data } = PbNode::decode_shared(&block)?;
                let is_shard = data.is_some_and(|data| {
                    UnixFs::decode(&data).is_ok_and(|node| node.kind == DataType::HamtShard)
                });
                if !is_shard {
                    return Ok(links
                        .iter()
                        .find(|link| link.name == name)
                        .map(|link| link.cid));
                }
            }

            match Shard::decode(&cid, &block)?.find(name, level) {
                Some(Slot::Entry(entry)) => return Ok(Some(entry.cid)),
                Some(Slot::Shard { cid: child, .. }) => cid = *child,
                None => break,
            }
        }
        Ok(None)
    }
}

/// Formats a path for an error message.
fn display_path(root: &Cid, names: &[Vec<u8>]) -> String {
    names.iter().fold(format!("/ipfs/{root}"), |path, name| {
        path + "/" + &printable(name)
    })
}
