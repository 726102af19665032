//! Sans-IO: builds directories of a single node, and symbolic links.

use bytes::Bytes;

use super::{
    DagError, ImportParams,
    pb::{PbLink, PbNode},
    unixfs::{Attributes, DataType, UnixFs},
};
use crate::{Cid, LinkedBlock};

/// Longest name of a new entry, in bytes, as in most file systems.
pub const MAX_NAME_BYTES: usize = 255;

/// Longest target of a symbolic link, in bytes, as in Linux.
pub const MAX_TARGET_BYTES: usize = 4096;

/// Checks the name of an entry that is added or written to disk: as [`check_entry`], and not too
/// long for a file system.
pub fn check_name(name: &[u8]) -> Result<(), DagError> {
    if name.len() > MAX_NAME_BYTES {
        return Err(DagError::BadName {
            name: printable(name),
            reason: "it is longer than 255 bytes",
        });
    }
    check_entry(name)
}

/// Checks the name of an existing entry: not empty, not "." or "..", no slash, no NUL.
pub fn check_entry(name: &[u8]) -> Result<(), DagError> {
    let reason = match name {
        b"" => "it is empty",
        b"." | b".." => "'.' and '..' are reserved",
        _ if name.contains(&b'/') => "it contains a slash",
        _ if name.contains(&0) => "it contains a NUL byte",
        _ => return Ok(()),
    };
    Err(DagError::BadName {
        name: printable(name),
        reason,
    })
}

/// A name as text for messages: shortened, with control characters and invalid UTF-8 replaced.
pub fn printable(name: &[u8]) -> String {
    String::from_utf8_lossy(name)
        .chars()
        .take(80)
        .map(|c| if c.is_control() { '\u{fffd}' } else { c })
        .collect()
}

/// Collects a directory's entries in any order.
#[derive(Debug, Default)]
pub struct DirBuilder {
    links: Vec<PbLink>,
    attributes: Attributes,
}

impl DirBuilder {
    /// An empty directory.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the directory's attributes.
    pub fn with_attributes(mut self, attributes: Attributes) -> Self {
        self.attributes = attributes;
        self
    }

    /// Adds an entry. `tsize` is the size of the whole DAG below it. Errors on an invalid name.
    pub fn add(&mut self, name: impl Into<Vec<u8>>, cid: Cid, tsize: u64) -> Result<(), DagError> {
        let name = name.into();
        check_entry(&name)?;
        self.links.push(PbLink { cid, name, tsize });
        Ok(())
    }

    /// Number of entries.
    pub fn len(&self) -> usize {
        self.links.len()
    }

    /// Whether the directory has no entries.
    pub fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    /// The directory's node and the size of the whole DAG. Errors when two entries have the same
    /// name, and when the parameters require a sharded directory.
    pub fn build(mut self, params: &ImportParams) -> Result<(LinkedBlock, u64), DagError> {
        params.validate()?;

        let bytes = params.directory_bytes(&self.attributes);
        let bytes = self.links.iter().fold(bytes, |sum, l| {
            sum + params.entry_bytes(&l.name, &l.cid, l.tsize)
        });
        if params.must_shard(bytes, self.links.len()) {
            return Err(DagError::WouldShard {
                bytes,
                limit: params.hamt_threshold_bytes,
            });
        }

        self.links.sort_by(|a, b| a.name.cmp(&b.name));
        if let Some(pair) = self
            .links
            .windows(2)
            .find(|pair| pair[0].name == pair[1].name)
        {
            return Err(DagError::duplicate_name(&pair[0].name));
        }

        let message = UnixFs::with_attributes(DataType::Directory, &self.attributes).encode();
        PbNode {
            links: self.links,
            data: Some(message.into()),
        }
        .into_block(params)
    }
}

/// The node of a symbolic link. Errors when the target is empty, too long or contains NUL.
pub fn symlink(
    params: &ImportParams,
    target: &[u8],
    attributes: &Attributes,
) -> Result<LinkedBlock, DagError> {
    if target.is_empty() || target.contains(&0) || target.len() > MAX_TARGET_BYTES {
        return Err(DagError::BadName {
            name: printable(target),
            reason: "it is not a valid target of a symbolic link",
        });
    }
    params.validate()?;

    let mut message = UnixFs::with_attributes(DataType::Symlink, attributes);
    message.data = Some(Bytes::copy_from_slice(target));
    let node = PbNode {
        links: Vec::new(),
        data: Some(message.encode().into()),
    };
    Ok(LinkedBlock {
        block: params.pb_block(node.encode())?,
        links: Vec::new(),
    })
}
