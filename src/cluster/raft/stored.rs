//! Sans-IO: the stable encoding of openraft's ids, votes, memberships and messages on disk and on
//! the wire. Each has a serde type `Own…` here: an upgrade of openraft changes conversions, never
//! bytes, which `tests/golden.txt` holds.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{
    LogId, Membership, StoredMembership,
    raft::{StreamAppendError, TransferLeaderError, TransferLeaderRequest, VoteResponse},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned, de::Error};

use ipfs_kit_base::cbor;

use crate::state::command::MAX_ENTRY_BYTES;

use super::types::{
    CommittedLeaderId, LogIdOf, MasterNode, MembershipOf, RecordError, SnapshotMetaOf,
    StoredMembershipOf, TypeConfig, VoteOf,
};

/// An openraft type with a stable encoding.
pub(super) trait Stored: Sized {
    /// The serde type that is encoded.
    type Own: Serialize + DeserializeOwned;
    fn to_own(&self) -> Self::Own;
    /// Fails if the values do not form a valid openraft value.
    fn from_own(own: Self::Own) -> Result<Self, String>;
}

/// Encodes a small record as CBOR.
pub(super) fn encode<T: Stored>(value: &T) -> Vec<u8> {
    cbor::to_vec(&value.to_own())
}

/// Reads a small record: a vote, a log id, a membership.
pub(super) fn decode<T: Stored>(bytes: &[u8]) -> Result<T, RecordError> {
    let own = cbor::from_slice(bytes, MAX_ENTRY_BYTES).map_err(|e| RecordError(e.to_string()))?;
    T::from_own(own).map_err(RecordError)
}

/// Together with [`deserialize`], implements `#[serde(with = "stored")]`.
pub(crate) fn serialize<T: Stored, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
    value.to_own().serialize(to)
}

pub(crate) fn deserialize<'de, T: Stored, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    T::from_own(T::Own::deserialize(from)?).map_err(D::Error::custom)
}

impl<T: Stored> Stored for Option<T> {
    type Own = Option<T::Own>;

    fn to_own(&self) -> Self::Own {
        self.as_ref().map(T::to_own)
    }

    fn from_own(own: Self::Own) -> Result<Self, String> {
        own.map(T::from_own).transpose()
    }
}

impl<T: Stored, E: Stored> Stored for Result<T, E> {
    type Own = Result<T::Own, E::Own>;

    fn to_own(&self) -> Self::Own {
        self.as_ref().map(T::to_own).map_err(E::to_own)
    }

    fn from_own(own: Self::Own) -> Result<Self, String> {
        Ok(match own {
            Ok(own) => Ok(T::from_own(own)?),
            Err(own) => Err(E::from_own(own)?),
        })
    }
}

impl Stored for () {
    type Own = ();

    fn to_own(&self) -> Self::Own {}

    fn from_own((): Self::Own) -> Result<Self, String> {
        Ok(())
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OwnLeaderId {
    term: u64,
    node_id: u64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OwnVote {
    leader_id: OwnLeaderId,
    committed: bool,
}

impl Stored for VoteOf {
    type Own = OwnVote;

    fn to_own(&self) -> OwnVote {
        let CommittedLeaderId { term, node_id } = self.leader_id;
        OwnVote {
            leader_id: OwnLeaderId { term, node_id },
            committed: self.committed,
        }
    }

    fn from_own(own: OwnVote) -> Result<Self, String> {
        let OwnLeaderId { term, node_id } = own.leader_id;
        Ok(VoteOf {
            leader_id: CommittedLeaderId { term, node_id },
            committed: own.committed,
        })
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OwnLogId {
    leader_id: OwnLeaderId,
    index: u64,
}

impl Stored for LogIdOf {
    type Own = OwnLogId;

    fn to_own(&self) -> OwnLogId {
        let CommittedLeaderId { term, node_id } = self.leader_id;
        OwnLogId {
            leader_id: OwnLeaderId { term, node_id },
            index: self.index,
        }
    }

    fn from_own(own: OwnLogId) -> Result<Self, String> {
        let OwnLeaderId { term, node_id } = own.leader_id;
        Ok(LogId {
            leader_id: CommittedLeaderId { term, node_id },
            index: own.index,
        })
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OwnMembership {
    /// The voters; two sets in joint consensus.
    configs: Vec<BTreeSet<u64>>,
    /// Voters and learners.
    nodes: BTreeMap<u64, MasterNode>,
}

impl Stored for MembershipOf {
    type Own = OwnMembership;

    fn to_own(&self) -> OwnMembership {
        let nodes = self.nodes().map(|(id, node)| (*id, node.clone())).collect();
        OwnMembership {
            configs: self.get_joint_config().clone(),
            nodes,
        }
    }

    fn from_own(own: OwnMembership) -> Result<Self, String> {
        Membership::new(own.configs, own.nodes).map_err(|e| e.to_string())
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OwnStoredMembership {
    /// The entry that set it.
    log_id: Option<OwnLogId>,
    membership: OwnMembership,
}

impl Stored for StoredMembershipOf {
    type Own = OwnStoredMembership;

    fn to_own(&self) -> OwnStoredMembership {
        OwnStoredMembership {
            log_id: self.log_id().to_own(),
            membership: self.membership().to_own(),
        }
    }

    fn from_own(own: OwnStoredMembership) -> Result<Self, String> {
        Ok(StoredMembership::new(
            Stored::from_own(own.log_id)?,
            Stored::from_own(own.membership)?,
        ))
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OwnSnapshotMeta {
    last_log_id: Option<OwnLogId>,
    last_membership: OwnStoredMembership,
    /// Always empty: older versions of openraft had an id here.
    #[serde(default)]
    snapshot_id: String,
}

impl Stored for SnapshotMetaOf {
    type Own = OwnSnapshotMeta;

    fn to_own(&self) -> OwnSnapshotMeta {
        OwnSnapshotMeta {
            last_log_id: self.last_log_id.to_own(),
            last_membership: self.last_membership.to_own(),
            snapshot_id: String::new(),
        }
    }

    fn from_own(own: OwnSnapshotMeta) -> Result<Self, String> {
        Ok(SnapshotMetaOf {
            last_log_id: Stored::from_own(own.last_log_id)?,
            last_membership: Stored::from_own(own.last_membership)?,
        })
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OwnVoteResponse {
    vote: OwnVote,
    vote_granted: bool,
    last_log_id: Option<OwnLogId>,
}

impl Stored for VoteResponse<TypeConfig> {
    type Own = OwnVoteResponse;

    fn to_own(&self) -> OwnVoteResponse {
        OwnVoteResponse {
            vote: self.vote.to_own(),
            vote_granted: self.vote_granted,
            last_log_id: self.last_log_id.to_own(),
        }
    }

    fn from_own(own: OwnVoteResponse) -> Result<Self, String> {
        Ok(VoteResponse {
            vote: Stored::from_own(own.vote)?,
            vote_granted: own.vote_granted,
            last_log_id: Stored::from_own(own.last_log_id)?,
        })
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum OwnAppendError {
    Conflict(OwnLogId),
    HigherVote(OwnVote),
}

impl Stored for StreamAppendError<TypeConfig> {
    type Own = OwnAppendError;

    fn to_own(&self) -> OwnAppendError {
        match self {
            StreamAppendError::Conflict(id) => OwnAppendError::Conflict(id.to_own()),
            StreamAppendError::HigherVote(vote) => OwnAppendError::HigherVote(vote.to_own()),
        }
    }

    fn from_own(own: OwnAppendError) -> Result<Self, String> {
        Ok(match own {
            OwnAppendError::Conflict(id) => StreamAppendError::Conflict(Stored::from_own(id)?),
            OwnAppendError::HigherVote(vote) => {
                StreamAppendError::HigherVote(Stored::from_own(vote)?)
            }
        })
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OwnTransferRequest {
    from_leader: OwnVote,
    to_node_id: u64,
    last_log_id: Option<OwnLogId>,
}

impl Stored for TransferLeaderRequest<TypeConfig> {
    type Own = OwnTransferRequest;

    fn to_own(&self) -> OwnTransferRequest {
        OwnTransferRequest {
            from_leader: self.from_leader().to_own(),
            to_node_id: *self.to_node_id(),
            last_log_id: self.last_log_id().map(Stored::to_own),
        }
    }

    fn from_own(own: OwnTransferRequest) -> Result<Self, String> {
        let last_log_id = Stored::from_own(own.last_log_id)?;
        Ok(TransferLeaderRequest::new(
            Stored::from_own(own.from_leader)?,
            own.to_node_id,
            last_log_id,
        ))
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) enum OwnTransferError {
    VoteChanged {
        expected: OwnVote,
        actual: OwnVote,
    },
    LogNotFlushed {
        expected: Option<OwnLogId>,
        actual: Option<OwnLogId>,
    },
}

impl Stored for TransferLeaderError<TypeConfig> {
    type Own = OwnTransferError;

    fn to_own(&self) -> OwnTransferError {
        match self {
            TransferLeaderError::VoteChanged { expected, actual } => {
                OwnTransferError::VoteChanged {
                    expected: expected.to_own(),
                    actual: actual.to_own(),
                }
            }
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                OwnTransferError::LogNotFlushed {
                    expected: expected.to_own(),
                    actual: actual.to_own(),
                }
            }
        }
    }

    fn from_own(own: OwnTransferError) -> Result<Self, String> {
        Ok(match own {
            OwnTransferError::VoteChanged { expected, actual } => {
                TransferLeaderError::VoteChanged {
                    expected: Stored::from_own(expected)?,
                    actual: Stored::from_own(actual)?,
                }
            }
            OwnTransferError::LogNotFlushed { expected, actual } => {
                TransferLeaderError::LogNotFlushed {
                    expected: Stored::from_own(expected)?,
                    actual: Stored::from_own(actual)?,
                }
            }
        })
    }
}
