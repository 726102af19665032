//! Sans-IO: the messages that transfer a snapshot from the leader to another master.
//!
//! Version 1.0 sends [`SnapshotHead`] and all chunks, and gets one response. In version 1.1 the
//! receiver answers a [`SnapshotOffer`] with the size of its partial file, so a transfer resumes
//! after a broken connection.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{
    stored,
    types::{LogIdOf, SnapshotMetaOf, VoteOf},
};

/// The most bytes of a snapshot in one chunk.
pub(super) const CHUNK_BYTES: usize = 256 * 1024;
/// Largest message of version 1.1 except chunks, in bytes.
pub(super) const MAX_MESSAGE_BYTES: usize = 16 * 1024;

/// The second frame of a snapshot's stream in version 1.0; chunks follow.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotHead {
    /// The leader's vote.
    #[serde(with = "stored")]
    pub vote: VoteOf,
    /// The snapshot's metadata.
    #[serde(with = "stored")]
    pub meta: SnapshotMetaOf,
    /// The file's size.
    pub bytes: u64,
}

/// A chunk of a snapshot's file.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotChunk {
    /// The CRC-32 of the data.
    pub crc: u32,
    /// At most [`CHUNK_BYTES`].
    #[serde(with = "serde_bytes")]
    pub data: Vec<u8>,
}

impl SnapshotChunk {
    pub(super) fn new(data: Vec<u8>) -> Self {
        SnapshotChunk {
            crc: crc32fast::hash(&data),
            data,
        }
    }
}

/// The second frame of a snapshot's stream in version 1.1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SnapshotOffer {
    /// The leader's vote.
    #[serde(with = "stored")]
    pub vote: VoteOf,
    /// The last entry in the snapshot.
    #[serde(with = "stored")]
    pub last: Option<LogIdOf>,
    /// The file's size.
    pub bytes: u64,
    /// The hash at the end of the file.
    #[serde(with = "serde_bytes")]
    pub hash: [u8; 32],
}

impl SnapshotOffer {
    /// The name of the partial file, the same for every sender.
    pub(super) fn name(&self) -> String {
        let all = [
            &stored::encode(&self.last)[..],
            &self.bytes.to_be_bytes(),
            &self.hash,
        ]
        .concat();
        Sha256::digest(all)[..16]
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect()
    }
}

/// A message of the receiver in version 1.1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SnapshotReply {
    /// Accepts an offer: the sender continues at this byte.
    From(u64),
    /// The complete snapshot is being checked or installed; repeated every few seconds.
    Working,
    /// The snapshot is installed or was not needed; has the receiver's vote.
    Installed(#[serde(with = "stored")] VoteOf),
    /// The snapshot is refused for this reason.
    Refused(String),
}
