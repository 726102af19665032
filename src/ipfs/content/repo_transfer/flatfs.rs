//! [`FlatFs`]: reads Kubo's flatfs block store: one file per block, named by multihash, in folders
//! chosen by the shard function in `SHARDING`.

use std::{
    io::{self, Read},
    path::{Path, PathBuf},
};

use data_encoding::BASE32_NOPAD;

use ipfs_kit_base::{Cid, MAX_BLOCK_BYTES};

use super::{SourceBlock, TransferError, open};
use crate::content::ContentError;

/// Maximum bytes of `SHARDING`.
const MAX_SHARDING_BYTES: u64 = 1024;
/// Prefix of every shard function.
const PREFIX: &str = "/repo/flatfs/shard/v1/";
/// Maximum characters of a folder name.
const MAX_WIDTH: usize = 64;

/// Maps a key to the folder of its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ShardFunction {
    Prefix(usize),
    Suffix(usize),
    NextToLast(usize),
}

impl ShardFunction {
    pub(super) fn parse(text: &str) -> Result<ShardFunction, String> {
        let unknown = || {
            format!(
                "unsupported shard function {:?} in SHARDING: expected prefix, suffix or \
                 next-to-last of version 1",
                text.trim().chars().take(80).collect::<String>()
            )
        };

        let (name, width) = text
            .trim()
            .strip_prefix(PREFIX)
            .and_then(|shard| shard.split_once('/'))
            .ok_or_else(unknown)?;
        let width = width
            .parse()
            .ok()
            .filter(|width| (1..=MAX_WIDTH).contains(width))
            .ok_or_else(unknown)?;

        match name {
            "prefix" => Ok(ShardFunction::Prefix(width)),
            "suffix" => Ok(ShardFunction::Suffix(width)),
            "next-to-last" => Ok(ShardFunction::NextToLast(width)),
            _ => Err(unknown()),
        }
    }

    /// The folder of an ASCII key; short keys are padded with underscores.
    pub(super) fn folder(self, key: &str) -> String {
        match self {
            ShardFunction::Prefix(width) => format!("{key:_<width$}")[..width].to_owned(),
            ShardFunction::Suffix(width) => {
                let padded = format!("{key:_>width$}");
                padded[padded.len() - width..].to_owned()
            }
            ShardFunction::NextToLast(width) => {
                let padded = format!("{key:_>0$}", width + 1);
                padded[padded.len() - width - 1..padded.len() - 1].to_owned()
            }
        }
    }
}

/// The block store in a folder.
#[derive(Debug, Clone)]
pub(super) struct FlatFs {
    dir: PathBuf,
    shard: ShardFunction,
}

impl FlatFs {
    pub(super) fn open(dir: &Path) -> Result<FlatFs, ContentError> {
        let path = dir.join("SHARDING");
        let mut text = String::new();
        let file = open(&path).map_err(|e| ContentError::io(&path, e))?;
        file.take(MAX_SHARDING_BYTES)
            .read_to_string(&mut text)
            .map_err(|e| ContentError::io(&path, e))?;

        let shard = ShardFunction::parse(&text).map_err(|reason| TransferError::NotOne {
            dir: dir.into(),
            reason,
        })?;
        Ok(FlatFs {
            dir: dir.into(),
            shard,
        })
    }

    fn path(&self, cid: &Cid) -> PathBuf {
        let key = BASE32_NOPAD.encode(&cid.hash().to_bytes());
        self.dir
            .join(self.shard.folder(&key))
            .join(format!("{key}.data"))
    }

    /// Reads a block's file, with blocking I/O.
    pub(super) fn read(&self, cid: &Cid) -> SourceBlock {
        let read = |path: &Path| -> io::Result<Vec<u8>> {
            let mut data = Vec::new();
            open(path)?
                .take(MAX_BLOCK_BYTES as u64 + 1)
                .read_to_end(&mut data)?;
            Ok(data)
        };

        let path = self.path(cid);
        match read(&path) {
            Ok(data) if data.len() > MAX_BLOCK_BYTES => SourceBlock::Bad(format!(
                "{} exceeds the block size limit of {MAX_BLOCK_BYTES} bytes",
                path.display()
            )),
            Ok(data) => SourceBlock::Bytes(data.into()),
            Err(e) if e.kind() == io::ErrorKind::NotFound => SourceBlock::Missing,
            Err(e) => SourceBlock::Bad(format!("{}: {e}", path.display())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shard_function_finds_its_folder() {
        let cases = [
            ("prefix/2", "ABCDEF", "AB"),
            ("prefix/8", "ABCDEF", "ABCDEF__"),
            ("suffix/2", "ABCDEF", "EF"),
            ("suffix/8", "ABCDEF", "__ABCDEF"),
            ("next-to-last/2", "ABCDEF", "DE"),
            ("next-to-last/2", "A", "__"),
            ("next-to-last/2", "AB", "_A"),
        ];

        for (shard, key, folder) in cases {
            let shard = ShardFunction::parse(&format!("{PREFIX}{shard}\n")).unwrap();
            assert_eq!(shard.folder(key), folder, "{shard:?}");
        }

        for bad in [
            "",
            "next-to-last/2",
            "/repo/flatfs/shard/v2/prefix/2",
            "/repo/flatfs/shard/v1/prefix/0",
        ] {
            assert!(ShardFunction::parse(bad).is_err(), "{bad:?}");
        }
        assert!(
            ShardFunction::parse(&format!("{PREFIX}middle/2"))
                .unwrap_err()
                .contains("middle")
        );
    }
}
