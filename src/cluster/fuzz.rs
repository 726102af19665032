//! Entry points of fuzz targets: CBOR messages from any peer, join tokens, and a member's files.

use ipfs_kit_base::cbor;

use super::{
    link::session::{ToLeader, ToWorker},
    local::member_file::MemberFile,
    model::{Certificate, ClusterKey, Receipt, SignedSpec, Token, check_round_trip},
    raft::{fuzz_identity, fuzz_record},
    state::command::Entry,
};

/// The size limit for decoding here; each type of message has a lower limit of its own.
const MAX_MESSAGE_BYTES: usize = 128 * 1024;

/// Decodes every type of message; unsigned certificates, specs and receipts must not verify.
pub(crate) fn messages(data: &[u8]) {
    let (kind, bytes) = data.split_first().unwrap_or((&0, &[]));
    let cluster = ClusterKey::from_seed([1; 32]).id();

    match kind % 7 {
        0 => {
            let text = String::from_utf8_lossy(bytes);
            if let Ok(token) = text.parse::<Token>() {
                assert_eq!(
                    token
                        .to_string()
                        .parse::<Token>()
                        .expect("a formatted token parses"),
                    token
                );
            }
        }
        1 => {
            if let Some(certificate) = check_round_trip::<Certificate>(bytes) {
                assert!(certificate.verify(&cluster, 1).is_err());
            }
        }
        2 => {
            if let Some(spec) = check_round_trip::<SignedSpec>(bytes) {
                assert!(spec.verify(&cluster, 1).is_err());
            }
        }
        3 => {
            if let Some(receipt) = check_round_trip::<Receipt>(bytes) {
                assert!(receipt.verify(&cluster, 1).is_err());
            }
        }
        4 => drop(check_round_trip::<ToLeader>(bytes)),
        5 => drop(check_round_trip::<ToWorker>(bytes)),
        _ => drop(check_round_trip::<Entry>(bytes)),
    }

    check_round_trip::<super::link::pipeline::Opening>(bytes);
    check_round_trip::<super::membership::relay::Opening>(bytes);
    let _ = cbor::from_slice::<(u64, super::link::RpcRequest)>(bytes, MAX_MESSAGE_BYTES);
    let _ = cbor::from_slice::<(u64, super::link::RpcResponse)>(bytes, MAX_MESSAGE_BYTES);
}

/// Decodes the membership file, the log's identity file, and the log's votes and entries.
pub(crate) fn files(data: &[u8]) {
    let (kind, bytes) = data.split_first().unwrap_or((&0, &[]));
    match kind % 3 {
        0 => drop(check_round_trip::<MemberFile>(bytes)),
        1 => fuzz_identity(bytes),
        _ => fuzz_record(bytes),
    }
}
