//! Resolves the path of a request, and tells what it leads to.

use bytes::Bytes;

use ipfs_kit_base::{
    Cid, Codec,
    dag::{
        DagError,
        dir::printable,
        pb,
        unixfs::{Attributes, DataType, UnixFs},
    },
};
use ipfs_kit_ipfs::content::reading::{MissingName, PathEnd, follow_path};

use super::Reader;
use crate::gateway::error::{GatewayError, Result};

/// What a block is the root of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NodeKind {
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
    pub(crate) fn of(cid: &Cid, block: &Bytes) -> Result<(Self, Attributes), DagError> {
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

    pub(crate) fn is_directory(&self) -> bool {
        matches!(self, NodeKind::Directory | NodeKind::ShardedDirectory)
    }
}

impl Reader {
    /// Follows names from `root` through directories and IPLD nodes.
    pub(crate) async fn resolve(&self, root: Cid, names: &[Vec<u8>]) -> Result<PathEnd> {
        let followed = follow_path(self, root, names).await?;
        followed.map_err(|MissingName { position, .. }| GatewayError::NoEntry {
            parent: display_path(&root, &names[..position]),
            name: printable(&names[position]),
        })
    }
}

/// Formats a path for an error message.
fn display_path(root: &Cid, names: &[Vec<u8>]) -> String {
    names.iter().fold(format!("/ipfs/{root}"), |path, name| {
        path + "/" + &printable(name)
    })
}
