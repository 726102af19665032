//! Sans-IO: the records of the replicated state, their tables and encodings.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use ipfs_kit_base::{Multiaddr, NodeId, cbor};

use super::{error::StateError, level::FEATURE_LEVEL};
use crate::model::{ClusterId, Member};

/// The table of single records, and of the rows of typed tables.
pub const META: &str = "meta";
/// Members by number, tombstones of removed members included.
pub(crate) const MEMBERS: &str = "members";
/// Numbers of current members by peer.
pub(crate) const MEMBER_PEERS: &str = "member_peers";
/// Settings by key.
pub const SETTINGS: &str = "settings";
/// Up to feature level 7: tasks by id.
pub const TASKS: &str = "tasks";
/// The batches of tasks and their indexes; see [`tasks`](super::tasks).
pub(crate) const TASK_STATES: &str = "task_states";
/// Up to feature level 7: ended tasks by the time at which their records may be removed.
pub(crate) const TASK_ENDS: &str = "task_ends";
/// Pins by id.
pub const PINS: &str = "pins";
/// Index: pin ids by CID.
pub(crate) const PIN_CIDS: &str = "pin_cids";
/// Replies by (client, sequence), for deduplication.
pub(crate) const REPLIES: &str = "replies";
/// Index: (client, sequence) by time.
pub(crate) const REPLY_TIMES: &str = "reply_times";

/// Every table of the replicated state, in the order of snapshots and hashes.
pub(crate) const STATE_TABLES: [&str; 11] = [
    META,
    MEMBERS,
    MEMBER_PEERS,
    SETTINGS,
    TASKS,
    TASK_STATES,
    TASK_ENDS,
    PINS,
    PIN_CIDS,
    REPLIES,
    REPLY_TIMES,
];

/// Key of the [`Meta`] record.
pub(crate) const META_KEY: &[u8] = b"state";

/// The format version of records; readers refuse others.
const RECORD_VERSION: u8 = 1;
/// The format version of the [`Meta`] record from feature level 1 on, which builds without levels
/// refuse. The level precedes the CBOR as a big-endian u32, so that every later build can read it.
const LEVELLED_VERSION: u8 = 2;
/// Longest record read, in bytes.
const MAX_RECORD_BYTES: usize = 512 * 1024;

/// Encodes a record with its version.
pub fn encode<T: Serialize>(record: &T) -> Vec<u8> {
    [&[RECORD_VERSION], &cbor::to_vec(record)[..]].concat()
}

/// Decodes a record of `table`.
pub fn decode<T: DeserializeOwned>(table: &'static str, bytes: &[u8]) -> Result<T, StateError> {
    match bytes.split_first() {
        Some((&RECORD_VERSION, rest)) => decode_body(table, rest),
        Some((&version, _)) => Err(StateError::Version { table, version }),
        None => Err(StateError::Damaged {
            table,
            reason: "an empty record".into(),
        }),
    }
}

pub(super) fn decode_body<T: DeserializeOwned>(
    table: &'static str,
    body: &[u8],
) -> Result<T, StateError> {
    cbor::from_slice(body, MAX_RECORD_BYTES).map_err(|e| StateError::Damaged {
        table,
        reason: e.to_string(),
    })
}

/// Encodes the [`Meta`] record; at feature level 0 as builds without levels write it.
pub(super) fn encode_meta(meta: &Meta, level: u32) -> Vec<u8> {
    let record = encode(meta);
    match level {
        0 => record,
        _ => [&[LEVELLED_VERSION][..], &level.to_be_bytes(), &record[1..]].concat(),
    }
}

/// Decodes the [`Meta`] record and the feature level.
pub(super) fn decode_meta(bytes: &[u8]) -> Result<(Meta, u32), StateError> {
    let Some((&[LEVELLED_VERSION, level @ ..], record)) = bytes.split_first_chunk::<5>() else {
        return Ok((decode(META, bytes)?, 0));
    };
    match u32::from_be_bytes(level) {
        level @ 1..=FEATURE_LEVEL => Ok((decode_body(META, record)?, level)),
        0 => Err(StateError::Damaged {
            table: META,
            reason: "a feature level of 0".into(),
        }),
        level => Err(StateError::Level { level }),
    }
}

/// Counters and other single values of the state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Meta {
    /// The cluster, once founded.
    pub cluster: Option<ClusterId>,
    /// Part of every node number and fence, raised only by a recovery from lost quorum.
    pub epoch: u16,
    /// When the cluster was founded, in milliseconds since 1970.
    pub founded_ms: u64,
    /// The time of the last entry.
    pub time_ms: u64,
    /// The log index of the last admission.
    pub last_admission: u64,
    /// Tasks that have not ended.
    pub live_tasks: u64,
    /// All task records.
    pub tasks: u64,
    /// All pins.
    pub pins: u64,
    /// Current members.
    pub members: u64,
    /// Replies kept for deduplication.
    pub replies: u64,
}

/// A member, or the tombstone of a removed one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MemberRow {
    pub member: Member,
    /// The member's addresses at its admission. Masters' current ones are in the Raft membership.
    pub addrs: Vec<Multiaddr>,
    /// Whether the member is drained. Separate from its state, so that it survives being lost.
    pub draining: bool,
    /// The log index of the admission.
    pub admitted: u64,
}

/// A setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SettingRecord {
    /// Its value.
    pub value: String,
    /// The log index that set it.
    pub revision: u64,
}

/// The id of a pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PinId(#[serde(with = "serde_bytes")] pub [u8; 32]);

impl std::fmt::Display for PinId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&data_encoding::HEXLOWER.encode(&self.0))
    }
}

/// A reply kept for deduplication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReplyRecord {
    /// The start of the command's hash, to detect a client that reuses a sequence number for
    /// another command.
    #[serde(with = "serde_bytes")]
    pub digest: [u8; 8],
    pub reply: super::Reply,
    pub time_ms: u64,
}

/// The key of a node's record.
pub(crate) fn node_key(node: NodeId) -> [u8; 8] {
    node.0.to_be_bytes()
}

/// Decodes and encodes a row of any table of the state.
#[cfg(test)]
pub(crate) fn reencode(table: &str, row: &[u8]) -> Result<Vec<u8>, StateError> {
    use super::upgrade::tasks::TaskRow;
    use crate::model::PinRecord;

    fn round_trip<T: Serialize + DeserializeOwned>(
        table: &'static str,
        row: &[u8],
    ) -> Result<Vec<u8>, StateError> {
        Ok(encode(&decode::<T>(table, row)?))
    }

    match table {
        META => decode_meta(row).map(|(meta, level)| encode_meta(&meta, level)),
        MEMBERS => round_trip::<MemberRow>(MEMBERS, row),
        MEMBER_PEERS => round_trip::<NodeId>(MEMBER_PEERS, row),
        SETTINGS => round_trip::<SettingRecord>(SETTINGS, row),
        TASKS => round_trip::<TaskRow>(TASKS, row),
        PINS => round_trip::<PinRecord>(PINS, row),
        REPLIES => round_trip::<ReplyRecord>(REPLIES, row),
        // Index tables have empty values.
        _ => Ok(row.to_vec()),
    }
}
