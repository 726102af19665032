//! Released names that are deprecated. Each is re-exported where it was.

use super::{
    cids::CidParts,
    read::{DirEntry, UnixFsNode},
    unixfs::DataType,
};

renamed!(Parts => CidParts);

renamed!(Entry => DirEntry);
renamed!(Node => UnixFsNode);
renamed!(Kind => DataType);
