//! Released names that are deprecated. Each is re-exported where it was.

use super::{
    cids::CidParts,
    read::{DirEntry, UnixFsNode},
    unixfs::DataType,
};

#[doc(hidden)]
#[deprecated(note = "renamed to `CidParts`")]
pub type Parts = CidParts;

#[doc(hidden)]
#[deprecated(note = "renamed to `DirEntry`")]
pub type Entry = DirEntry;
#[doc(hidden)]
#[deprecated(note = "renamed to `UnixFsNode`")]
pub type Node = UnixFsNode;
#[doc(hidden)]
#[deprecated(note = "renamed to `DataType`")]
pub type Kind = DataType;
