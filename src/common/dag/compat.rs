//! Released names that are deprecated. Each is re-exported where it was.

use super::{
    cids::CidParts,
    read::{DirEntry, UnixFsNode},
    unixfs::DataType,
};

crate::base::renamed!(Parts => CidParts);

crate::base::renamed!(Entry => DirEntry);
crate::base::renamed!(Node => UnixFsNode);
crate::base::renamed!(Kind => DataType);
