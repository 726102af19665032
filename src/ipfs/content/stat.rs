//! [`Content::node_stat`]: type, size and links of one node, read from its block alone.

use ipfs_kit_base::{
    Cid, Codec,
    dag::{
        self, DagPath,
        codec::names,
        pb::PbNode,
        unixfs::{DataType, UnixFs},
    },
};

use super::{Content, ContentError, EntryKind, dagnode::resolve};

/// One block, as [`Content::node_stat`] gives it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStat {
    /// The node's CID.
    pub cid: Cid,
    /// The codec's name in the multicodec table.
    pub codec: String,
    /// The node's UnixFS type.
    pub kind: EntryKind,
    /// Bytes of its block.
    pub block_size: u64,
    /// Number of links.
    pub links: u64,
    /// Bytes of the whole DAG with duplicates, as its links declare; `None` when the codec does not
    /// record it.
    pub cumulative_size: Option<u64>,
    /// Bytes of a file's content.
    pub size: Option<u64>,
}

impl Content {
    /// Describes the node at a path. Reads only its block, not the DAG below.
    pub async fn node_stat(&self, path: &DagPath) -> Result<NodeStat, ContentError> {
        let source = self.source(path.root).reading();
        let cid = resolve(&source, path).await?;
        let bytes = source.get(&cid).await?;

        let codec = Codec::from(cid.codec());
        let block_size = bytes.len() as u64;
        let mut stat = NodeStat {
            cid,
            codec: names::codec(cid.codec())
                .map_or_else(|| format!("0x{:x}", cid.codec()), str::to_owned),
            kind: EntryKind::Unknown,
            block_size,
            links: 0,
            cumulative_size: Some(block_size),
            size: None,
        };

        match codec {
            Codec::Raw => {
                stat.kind = EntryKind::File;
                stat.size = Some(block_size);
            }
            Codec::DagPb => {
                let node = PbNode::decode_shared(&bytes)?;
                stat.links = node.links.len() as u64;
                let below = node
                    .links
                    .iter()
                    .fold(0u64, |sum, link| sum.saturating_add(link.tsize));
                stat.cumulative_size = Some(below.saturating_add(block_size));

                if let Some(unixfs) = node
                    .data
                    .as_ref()
                    .and_then(|data| UnixFs::decode(data).ok())
                {
                    (stat.kind, stat.size) = match unixfs.kind {
                        DataType::File | DataType::Raw => (EntryKind::File, Some(unixfs.size())),
                        DataType::Directory | DataType::HamtShard => (EntryKind::Directory, None),
                        DataType::Symlink => (EntryKind::Symlink, None),
                        DataType::Metadata => (EntryKind::Unknown, None),
                    };
                }
            }
            _ => {
                stat.links = dag::links(&cid, &bytes)?.len() as u64;
                stat.cumulative_size = (stat.links == 0).then_some(block_size);
            }
        }
        Ok(stat)
    }
}
