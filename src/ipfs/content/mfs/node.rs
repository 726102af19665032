//! Sans-IO: [`FsNode`], one UnixFS node that is decoded, edited and encoded again with the CID
//! version and hash function of its old CID.

use bytes::Bytes;

use ipfs_kit_base::{
    Cid, Codec, LinkedBlock,
    dag::{
        DagError, ImportParams,
        edit::like,
        pb::{PbLink, PbNode},
        unixfs::{Attributes, DataType, UnixFs},
    },
};

use super::MfsError;
use crate::content::ContentError;

/// Permission bits of the UnixFS mode; higher bits are preserved and ignored.
pub(super) const MODE_BITS: u32 = 0o7777;

/// A UnixFS node.
#[derive(Debug, Clone)]
pub(super) struct FsNode {
    /// CID version and hash function for encoding, taken from the CID that it was read from.
    pub(super) params: ImportParams,
    pub(super) body: Body,
}

#[derive(Debug, Clone)]
pub(super) enum Body {
    /// A raw block: a whole small file.
    Raw(Bytes),
    /// A node with a UnixFS message.
    Pb { message: UnixFs, links: Vec<PbLink> },
}

impl FsNode {
    /// Decodes a node; an error when it is not UnixFS.
    pub(super) fn decode(cid: &Cid, bytes: &Bytes) -> Result<Self, ContentError> {
        let params = like(&ImportParams::default(), cid)?;
        let no_unixfs = || MfsError::NotUnixFs {
            cid: Box::new(*cid),
        };
        let body = match Codec::from(cid.codec()) {
            Codec::Raw => Body::Raw(bytes.clone()),
            Codec::DagPb => {
                let node = PbNode::decode_shared(bytes)?;
                let message = UnixFs::decode(node.data.as_ref().ok_or_else(no_unixfs)?)?;
                Body::Pb {
                    message,
                    links: node.links,
                }
            }
            _ => return Err(no_unixfs().into()),
        };
        Ok(FsNode { params, body })
    }

    /// A new node, to be encoded with these parameters.
    pub(super) fn new(params: ImportParams, message: UnixFs, links: Vec<PbLink>) -> Self {
        FsNode {
            params,
            body: Body::Pb { message, links },
        }
    }

    /// An empty file or directory.
    pub(super) fn empty(params: ImportParams, kind: DataType, attributes: Attributes) -> Self {
        let mut message = UnixFs::with_attributes(kind, &attributes);
        message.filesize = (kind == DataType::File).then_some(0);
        FsNode::new(params, message, Vec::new())
    }

    /// The node's UnixFS type; `Raw` for a raw block.
    pub(super) fn kind(&self) -> DataType {
        match &self.body {
            Body::Raw(_) => DataType::Raw,
            Body::Pb { message, .. } => message.kind,
        }
    }

    /// Whether the node is a plain or sharded directory.
    pub(super) fn is_dir(&self) -> bool {
        matches!(self.kind(), DataType::Directory | DataType::HamtShard)
    }

    /// Whether the node is a file whose bytes can be read and written.
    pub(super) fn is_file(&self) -> bool {
        matches!(self.kind(), DataType::Raw | DataType::File)
    }

    pub(super) fn links(&self) -> &[PbLink] {
        match &self.body {
            Body::Raw(_) => &[],
            Body::Pb { links, .. } => links,
        }
    }

    /// Bytes of a file; of a symbolic link's target; 0 for directories.
    pub(super) fn size(&self) -> u64 {
        match &self.body {
            Body::Raw(bytes) => bytes.len() as u64,
            Body::Pb { message, .. } => match message.kind {
                DataType::Directory | DataType::HamtShard | DataType::Metadata => 0,
                DataType::Symlink => message.data.as_ref().map_or(0, |data| data.len() as u64),
                DataType::File | DataType::Raw => message.size(),
            },
        }
    }

    /// The recorded mode and modification time.
    pub(super) fn attributes(&self) -> Attributes {
        match &self.body {
            Body::Raw(_) => Attributes::default(),
            Body::Pb { message, .. } => message.attributes(),
        }
    }

    /// The same node with these attributes. A raw block cannot store any and becomes a dag-pb node
    /// of CID version 0, as in Kubo.
    pub(super) fn with_attributes(mut self, attributes: Attributes) -> Self {
        match &mut self.body {
            Body::Raw(bytes) => {
                let mut message = UnixFs::with_attributes(DataType::File, &attributes);
                message.filesize = Some(bytes.len() as u64);
                message.data = Some(bytes.clone());
                self.params = ImportParams::default();
                self.body = Body::Pb {
                    message,
                    links: Vec::new(),
                };
            }
            Body::Pb { message, .. } => {
                message.mode = attributes.mode;
                message.mtime = attributes.mtime;
            }
        }
        self
    }

    /// Encodes the node's block; also returns the size of the whole DAG.
    pub(super) fn encode(&self) -> Result<(LinkedBlock, u64), DagError> {
        match &self.body {
            Body::Raw(bytes) => {
                let block = self.params.raw_block(bytes.clone())?;
                Ok((
                    LinkedBlock {
                        block,
                        links: Vec::new(),
                    },
                    bytes.len() as u64,
                ))
            }
            Body::Pb { message, links } => PbNode {
                links: links.clone(),
                data: Some(message.encode().into()),
            }
            .into_block(&self.params),
        }
    }
}

/// A mode with these permission bits; `None` when the result is 0.
pub(super) fn with_permissions(old: Option<u32>, permissions: u32) -> Option<u32> {
    let mode = (old.unwrap_or(0) & !MODE_BITS) | (permissions & MODE_BITS);
    (mode != 0).then_some(mode)
}
