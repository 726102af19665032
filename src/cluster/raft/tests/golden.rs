//! Compares the encoding of every small record and message with that of the first release;
//! `golden.txt` only grows.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{Debug, Write},
};

use data_encoding::HEXLOWER;
use openraft::{
    EntryPayload, Membership, StoredMembership,
    raft::{
        StreamAppendError, TransferLeaderError, TransferLeaderRequest, VoteRequest, VoteResponse,
    },
};
use serde::{Serialize, de::DeserializeOwned};

use ipfs_kit_base::cbor;

use super::*;
use crate::raft::{
    snapshot_messages::SnapshotHead,
    state_machine::Applied,
    stored::{self, Stored},
    types::{
        CommittedLeaderId, EntryOf, LogIdOf, MasterNode, MembershipOf, SnapshotMetaOf, TypeConfig,
        VoteOf, decode_entry, encode_entry,
    },
    wire::{AppendRequest, RaftRequest, RaftResponse},
};

/// The lines of `golden.txt`: a name and bytes in hex.
#[derive(Default)]
struct Lines(String);

impl Lines {
    fn bytes(&mut self, name: &str, bytes: &[u8]) {
        writeln!(self.0, "{name} {}", HEXLOWER.encode(bytes)).unwrap();
    }

    fn record<T: Stored + PartialEq + Debug>(&mut self, name: &str, value: &T) {
        let bytes = stored::encode(value);
        assert_eq!(&stored::decode::<T>(&bytes).unwrap(), value);
        self.bytes(name, &bytes);
    }

    fn message<T: Serialize + DeserializeOwned>(&mut self, name: &str, value: T) {
        let bytes = cbor::to_vec(&value);
        assert_eq!(
            cbor::to_vec(&cbor::from_slice::<T>(&bytes, bytes.len()).unwrap()),
            bytes
        );
        self.bytes(name, &bytes);
    }
}

fn log_id(index: u64) -> LogIdOf {
    LogIdOf {
        leader_id: CommittedLeaderId {
            term: 7,
            node_id: node(5).0,
        },
        index,
    }
}

fn membership(configs: &[&[u8]], nodes: &[u8]) -> MembershipOf {
    let configs = configs
        .iter()
        .map(|ids| ids.iter().map(|n| node(*n).0).collect::<BTreeSet<_>>())
        .collect();
    let nodes: BTreeMap<_, _> = nodes
        .iter()
        .map(|n| (node(*n).0, MasterNode::from(info(*n))))
        .collect();
    Membership::new(configs, nodes).unwrap()
}

#[test]
fn records_and_messages_have_the_bytes_of_the_first_release() {
    let mut lines = Lines::default();
    let vote = VoteOf::new_committed(7, node(5).0);
    lines.record("vote", &VoteOf::new(1, node(2).0));
    lines.record("vote-committed", &vote);
    lines.record("log-id", &log_id(300));
    let stored = StoredMembership::new(Some(log_id(4)), membership(&[&[1, 2, 3]], &[1, 2, 3, 4]));
    lines.record("stored-membership", &stored);
    lines.record("applied-nothing", &Applied::default());
    lines.record(
        "applied",
        &Applied {
            last: Some(log_id(300)),
            membership: stored.clone(),
        },
    );
    lines.record("snapshot-meta-of-nothing", &SnapshotMetaOf::default());
    let meta = SnapshotMetaOf {
        last_log_id: Some(log_id(300)),
        last_membership: stored,
    };
    lines.record("snapshot-meta", &meta);

    for (name, payload) in [
        ("entry-blank", EntryPayload::Blank),
        (
            "entry-membership",
            EntryPayload::Membership(membership(&[&[1]], &[1])),
        ),
        (
            "entry-joint-membership",
            EntryPayload::Membership(membership(&[&[1], &[1, 2, 3]], &[1, 2, 3])),
        ),
    ] {
        let bytes = encode_entry(&EntryOf {
            log_id: log_id(300),
            payload,
        });
        assert_eq!(encode_entry(&decode_entry(bytes.clone()).unwrap()), bytes);
        lines.bytes(name, &bytes);
    }

    lines.message(
        "snapshot-head",
        SnapshotHead {
            vote,
            meta,
            bytes: 70_000,
        },
    );

    let heartbeat = AppendRequest {
        vote,
        prev: None,
        commit: None,
        entries: vec![],
    };
    lines.message("ask-heartbeat", RaftRequest::Append(heartbeat));
    let entries = vec![serde_bytes::ByteBuf::from([1, 0])];
    lines.message(
        "ask-append",
        RaftRequest::Append(AppendRequest {
            vote,
            prev: Some(log_id(8)),
            commit: Some(log_id(9)),
            entries,
        }),
    );
    lines.message(
        "ask-vote",
        RaftRequest::Vote(VoteRequest::new(vote, Some(log_id(9))).into()),
    );
    let handed_over = VoteRequest {
        vote,
        last_log_id: None,
        leadership_transfer_from: Some(vote),
    };
    lines.message("ask-pre-vote", RaftRequest::PreVote(handed_over.into()));
    lines.message(
        "ask-transfer",
        RaftRequest::Transfer(TransferLeaderRequest::new(vote, node(2).0, Some(log_id(9)))),
    );

    lines.message("answer-appended", RaftResponse::Append(Ok(Some(log_id(9)))));
    lines.message(
        "answer-conflict",
        RaftResponse::Append(Err(StreamAppendError::Conflict(log_id(9)))),
    );
    lines.message(
        "answer-higher-vote",
        RaftResponse::Append(Err(StreamAppendError::HigherVote(vote))),
    );
    lines.message(
        "answer-vote",
        RaftResponse::Vote(VoteResponse::<TypeConfig>::new(vote, Some(log_id(9)), true)),
    );
    lines.message("answer-transfer", RaftResponse::Transfer(Ok(())));
    let changed = TransferLeaderError::VoteChanged {
        expected: vote,
        actual: vote,
    };
    lines.message("answer-vote-changed", RaftResponse::Transfer(Err(changed)));
    let behind = TransferLeaderError::LogNotFlushed {
        expected: Some(log_id(9)),
        actual: None,
    };
    lines.message("answer-not-flushed", RaftResponse::Transfer(Err(behind)));
    lines.message("answer-installed", RaftResponse::Installed(vote));

    assert!(
        lines.0 == include_str!("golden.txt"),
        "the bytes have changed; they are now\n{}",
        lines.0
    );
}

#[test]
fn unknown_fields_of_a_record_are_refused() {
    #[derive(Serialize)]
    struct Newer<T> {
        leader_id: T,
        committed: bool,
        since: u64,
    }
    #[derive(Serialize)]
    struct Leader {
        term: u64,
        node_id: u64,
    }

    let newer = Newer {
        leader_id: Leader {
            term: 1,
            node_id: 2,
        },
        committed: true,
        since: 3,
    };

    let error = stored::decode::<VoteOf>(&cbor::to_vec(&newer))
        .unwrap_err()
        .to_string();
    assert!(error.contains("unknown field `since`"), "{error}");
}

/// Compares the encoding with openraft's own, which tests compile in.
#[test]
fn the_bytes_are_those_of_openraft() {
    fn same<T: Stored + Serialize>(value: &T) {
        assert_eq!(
            HEXLOWER.encode(&stored::encode(value)),
            HEXLOWER.encode(&cbor::to_vec(value))
        );
    }

    let vote = VoteOf::new_committed(7, node(5).0);
    let joint = membership(&[&[1], &[1, 2, 3]], &[1, 2, 3, 4]);
    let stored = StoredMembership::new(Some(log_id(4)), joint.clone());

    same(&vote);
    same(&log_id(300));
    same(&joint);
    same(&stored);
    same(&SnapshotMetaOf::default());
    same(&SnapshotMetaOf {
        last_log_id: Some(log_id(300)),
        last_membership: stored,
    });
    same(&VoteResponse::<TypeConfig>::new(
        vote,
        Some(log_id(9)),
        true,
    ));
    same(&TransferLeaderRequest::<TypeConfig>::new(
        vote,
        node(2).0,
        Some(log_id(9)),
    ));
    same(&StreamAppendError::<TypeConfig>::Conflict(log_id(9)));
    same(&StreamAppendError::<TypeConfig>::HigherVote(vote));
    same(&TransferLeaderError::<TypeConfig>::VoteChanged {
        expected: vote,
        actual: vote,
    });
    same(&TransferLeaderError::<TypeConfig>::LogNotFlushed {
        expected: Some(log_id(9)),
        actual: None,
    });
}
