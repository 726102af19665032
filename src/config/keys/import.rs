//! Sans-IO: the settings of `add`.

use ipfs_kit_base::{
    Hash,
    dag::{Chunking, ImportParams, codec::names},
};

use super::Key;
use crate::value::{Shape, Value, flag, optional, small, text, unusable};

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "import.profile",
        "IPFS_KIT_IMPORT_PROFILE",
        Shape::Choice(&["unixfs-v0-2015", "unixfs-v1-2025"]),
        "preset of the parameters that determine the CIDs of added files; the other `import` \
         settings override it",
    )
    .unset("custom, from the other import settings")
    .in_config(
        |config, value| {
            config.import = ImportParams::profile(text(value)?).map_err(unusable)?;
            Ok(())
        },
        |config| match &config.import {
            import if *import == ImportParams::default() => Value::Text("unixfs-v0-2015".into()),
            import if *import == ImportParams::v1_2025() => Value::Text("unixfs-v1-2025".into()),
            _ => Value::Unset,
        },
    ),
    Key::new(
        "import.cid_version",
        "IPFS_KIT_IMPORT_CID_VERSION",
        Shape::Number(0, 1),
        "CID version; 1 implies raw leaves unless `import.raw_leaves` is false",
    )
    .in_config(
        |config, value| {
            config.import.cid_version = small(value)?;
            config.import.raw_leaves = config.import.cid_version > 0;
            Ok(())
        },
        |config| Value::Number(config.import.cid_version.into()),
    ),
    Key::new(
        "import.raw_leaves",
        "IPFS_KIT_IMPORT_RAW_LEAVES",
        Shape::Flag,
        "whether file data is stored in raw blocks, without a UnixFS wrapper",
    )
    .in_config(
        |config, value| {
            config.import.raw_leaves = flag(value)?;
            Ok(())
        },
        |config| Value::Flag(config.import.raw_leaves),
    ),
    Key::new(
        "import.hash",
        "IPFS_KIT_IMPORT_HASH",
        Shape::Text("a name that `ipfs-kit cid hashes` lists; all but sha2-256 need CID version 1"),
        "hash function for added content",
    )
    .in_config(
        |config, value| {
            config.import.hash = Hash::parse(text(value)?).map_err(unusable)?;
            Ok(())
        },
        |config| optional(names::hash(config.import.hash.code())),
    ),
    Key::new(
        "import.chunker",
        "IPFS_KIT_IMPORT_CHUNKER",
        Shape::Text("size-BYTES, rabin-MIN-AVG-MAX or buzhash"),
        "the chunker: how files are split into blocks",
    )
    .in_config(
        |config, value| {
            config.import.chunker = Chunking::parse(text(value)?).map_err(unusable)?;
            Ok(())
        },
        |config| Value::Text(config.import.chunker.to_string()),
    ),
    Key::new(
        "import.max_file_links",
        "IPFS_KIT_IMPORT_MAX_FILE_LINKS",
        Shape::Number(2, 65_536),
        "maximum number of links in a file node",
    )
    .in_config(
        |config, value| {
            config.import.max_file_links = small(value)?;
            Ok(())
        },
        |config| Value::Number(config.import.max_file_links as u64),
    ),
    Key::new(
        "import.max_directory_links",
        "IPFS_KIT_IMPORT_MAX_DIRECTORY_LINKS",
        Shape::Number(0, 1_000_000),
        "maximum number of entries before a folder is sharded; 0 shards by size only",
    )
    .in_config(
        |config, value| {
            config.import.max_directory_links = small(value)?;
            Ok(())
        },
        |config| Value::Number(config.import.max_directory_links as u64),
    ),
    Key::new(
        "import.max_hamt_fanout",
        "IPFS_KIT_IMPORT_MAX_HAMT_FANOUT",
        Shape::Number(8, 1_024),
        "number of slots in each node of a sharded folder; a power of two",
    )
    .in_config(
        |config, value| {
            config.import.hamt_fanout = small(value)?;
            config.import.validate().map_err(unusable)
        },
        |config| Value::Number(config.import.hamt_fanout as u64),
    ),
];
