//! Sans-IO: the messages of Raft's protocol between masters, except those of
//! `snapshot_messages.rs`.

use openraft::raft::{
    StreamAppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

use ipfs_kit_base::NodeId;

use crate::model::Certificate;

use super::{
    stored,
    types::{LogIdOf, TypeConfig, VoteOf},
};

/// Largest frame read, in bytes: a page of entries and one entry more.
pub(super) const MAX_FRAME_BYTES: usize = 4 * 1024 * 1024;
/// Largest first frame read, in bytes.
pub(crate) const MAX_HELLO_BYTES: usize = 16 * 1024;
/// The most appends on one stream without a response.
pub(crate) const PIPELINE: usize = 32;

/// The first frame of every stream, which authenticates the master that opened it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    /// The sender's node id.
    pub from: NodeId,
    /// The receiver's node id. A peer that has joined again has a new one and must refuse streams
    /// for the old one.
    pub to: NodeId,
    /// The sender's certificate.
    pub certificate: Certificate,
}

/// A request; each gets one [`RaftResponse`], in order.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RaftRequest {
    /// Entries to store, or a heartbeat.
    Append(AppendRequest),
    /// Requests a vote.
    Vote(Candidacy),
    /// Asks whether the vote would be granted.
    PreVote(Candidacy),
    /// Transfers the leadership.
    Transfer(#[serde(with = "stored")] TransferLeaderRequest<TypeConfig>),
}

/// openraft's append request, with the entries encoded as in the log.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AppendRequest {
    #[serde(with = "stored")]
    pub vote: VoteOf,
    #[serde(with = "stored")]
    pub prev: Option<LogIdOf>,
    #[serde(with = "stored")]
    pub commit: Option<LogIdOf>,
    pub entries: Vec<serde_bytes::ByteBuf>,
}

/// openraft's vote request. It does not name the leader that has ordered a transfer, because
/// released masters refuse unknown fields.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Candidacy {
    #[serde(with = "stored")]
    pub vote: VoteOf,
    #[serde(with = "stored")]
    pub last_log_id: Option<LogIdOf>,
    #[serde(default)]
    pub leadership_transfer: bool,
}

impl Candidacy {
    /// The request for a master whose vote is `current`. The target of a transfer campaigns for the
    /// term after its leader's, so any other term shows that another leader has ordered it.
    pub(super) fn into_request(self, current: VoteOf) -> VoteRequest<TypeConfig> {
        let is_ordered_by_current = self.leadership_transfer
            && self.vote.leader_id.term.checked_sub(1) == Some(current.leader_id.term);
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: is_ordered_by_current.then_some(current),
        }
    }
}

impl From<VoteRequest<TypeConfig>> for Candidacy {
    fn from(request: VoteRequest<TypeConfig>) -> Self {
        Candidacy {
            vote: request.vote,
            last_log_id: request.last_log_id,
            leadership_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

/// The response to a [`RaftRequest`] or to a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RaftResponse {
    /// The response to [`RaftRequest::Append`].
    Append(#[serde(with = "stored")] StreamAppendResult<TypeConfig>),
    /// The response to [`RaftRequest::Vote`] and [`RaftRequest::PreVote`].
    Vote(#[serde(with = "stored")] VoteResponse<TypeConfig>),
    /// The response to [`RaftRequest::Transfer`].
    Transfer(#[serde(with = "stored")] TransferLeaderResponse<TypeConfig>),
    /// The response to a snapshot: the receiver's vote.
    Installed(#[serde(with = "stored")] VoteOf),
    /// The request is refused for this reason, and the stream ends.
    Refused(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delayed_transfer_of_an_earlier_leader_does_not_end_the_lease_of_the_current_one() {
        let current = VoteOf::new_committed(5, 1);
        let authority_for = |term| {
            let candidacy = Candidacy {
                vote: VoteOf::new(term, 2),
                last_log_id: None,
                leadership_transfer: true,
            };
            candidacy.into_request(current).leadership_transfer_from
        };

        assert_eq!(authority_for(6), Some(current));
        assert_eq!(authority_for(5), None);
    }
}
