//! Sans-IO: signs entries in batches, and verifies each alone.
//!
//! An author signs the root of a Merkle tree over the ids of up to 16 entries. Each entry carries
//! its path to the root, so a node can pass it on without the others, and a receiver checks the
//! signature once for all of them.

use std::collections::HashSet;

use libp2p::identity::PublicKey;
use sha2::{Digest, Sha256};

use ipfs_kit_base::{Cid, Hash, Keypair, PeerId};

use super::{Entry, MetadataError, Record, Stamp};

const BATCH_TAG: &[u8] = b"ipfs-kit metadata batch v1\0";
/// The longest path. One more level would halve the signatures, and add 32 bytes to every entry.
const LEVELS: usize = 4;
/// Most signatures that a [`Verifier`] remembers.
const MAX_REMEMBERED: usize = 1_024;

/// The public key in a peer ID, which holds it unless the key is long.
fn key_of(author: &PeerId) -> Option<PublicKey> {
    let hash = author.as_ref();
    if hash.code() != Hash::Identity.code() {
        return None;
    }
    PublicKey::try_decode_protobuf(hash.digest()).ok()
}

/// The hash of an inner node. The leading 1 separates it from a leaf, whose bytes begin with a
/// letter.
fn parent(one: [u8; 32], other: [u8; 32]) -> [u8; 32] {
    Sha256::new()
        .chain_update([1])
        .chain_update(one.min(other))
        .chain_update(one.max(other))
        .finalize()
        .into()
}

/// Builds the tree over at least one entry and gives each its path; returns the root.
fn tree(entries: &mut [Entry]) -> Result<[u8; 32], MetadataError> {
    if let [leaf] = entries {
        return Ok(Sha256::digest(leaf.checked_message()?).into());
    }

    let (left, right) = entries.split_at_mut(entries.len() / 2);
    let left_root = tree(left)?;
    let right_root = tree(right)?;

    for entry in left {
        entry.path.extend(right_root);
    }
    for entry in right {
        entry.path.extend(left_root);
    }
    Ok(parent(left_root, right_root))
}

/// The signed bytes: the entry itself, or the root that its path leads to.
fn signed_bytes(entry: &Entry) -> Result<Vec<u8>, MetadataError> {
    let message = entry.checked_message()?;
    match entry.path.as_chunks() {
        ([], []) => Ok(message),
        (path, []) if path.len() <= LEVELS => {
            let leaf: [u8; 32] = Sha256::digest(message).into();
            let root = path.iter().copied().fold(leaf, parent);
            Ok([BATCH_TAG, &root].concat())
        }
        _ => Err(MetadataError::Invalid {
            reason: format!("invalid Merkle path of {} bytes", entry.path.len()),
        }),
    }
}

/// Signs records with the author's key.
pub(crate) fn sign(
    key: &Keypair,
    records: impl IntoIterator<Item = ((Cid, Option<Record>), Stamp)>,
) -> Result<Vec<Entry>, MetadataError> {
    let author = key.public().to_peer_id();
    let invalid = |reason: &str| MetadataError::Invalid {
        reason: reason.into(),
    };
    if key_of(&author).is_none() {
        return Err(invalid(
            "this node has an RSA key, which its peer ID does not contain; an Ed25519 key is needed",
        ));
    }

    let unsigned = |((cid, record), stamp)| Entry {
        author,
        cid,
        stamp,
        record,
        signature: vec![],
        path: vec![],
    };
    let mut entries: Vec<Entry> = records.into_iter().map(unsigned).collect();

    for batch in entries.chunks_mut(1 << LEVELS) {
        tree(batch)?;
        let signature = key
            .sign(&signed_bytes(&batch[0])?)
            .map_err(|_| invalid("signing failed"))?;
        for entry in batch {
            entry.signature.clone_from(&signature);
        }
    }
    Ok(entries)
}

/// A signature, with its author and the bytes that it covers.
#[derive(PartialEq, Eq, Hash)]
struct Claim {
    author: PeerId,
    message: Vec<u8>,
    signature: Vec<u8>,
}

/// Verifies entries, and remembers the valid signatures of batches.
#[derive(Default)]
pub(crate) struct Verifier {
    valid: HashSet<Claim>,
}

impl Verifier {
    /// Checks limits and signature.
    pub(crate) fn verify(&mut self, entry: &Entry) -> Result<(), MetadataError> {
        let claim = Claim {
            author: entry.author,
            message: signed_bytes(entry)?,
            signature: entry.signature.clone(),
        };
        if self.valid.contains(&claim) {
            return Ok(());
        }

        if !key_of(&entry.author).is_some_and(|key| key.verify(&claim.message, &claim.signature)) {
            return Err(MetadataError::Refused {
                author: entry.author,
                reason: "its signature is invalid".into(),
            });
        }

        if self.valid.len() == MAX_REMEMBERED {
            self.valid.clear();
        }
        if !entry.path.is_empty() {
            self.valid.insert(claim);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{MAX_ENTRY_BYTES, tests::cid};

    #[test]
    fn each_entry_of_a_batch_is_valid_alone_and_lends_its_signature_to_no_other() {
        let key = Keypair::ed25519_from_bytes([1; 32]).unwrap();
        for count in [1usize, 2, 3, 16, 17, 43] {
            let entries = sign(
                &key,
                (0..count).map(|n| ((cid(&n.to_string()), None), Stamp::default())),
            )
            .unwrap();
            assert_eq!(
                entries
                    .iter()
                    .map(|entry| &entry.signature)
                    .collect::<HashSet<_>>()
                    .len(),
                count.div_ceil(16)
            );

            let mut verifier = Verifier::default();
            for entry in entries {
                entry.verify().unwrap();
                verifier.verify(&entry).unwrap();

                for forged in [
                    Entry {
                        cid: cid("other"),
                        ..entry.clone()
                    },
                    Entry {
                        signature: vec![0; 64],
                        ..entry.clone()
                    },
                    Entry {
                        path: [&entry.path[..], &[0; 32]].concat(),
                        ..entry.clone()
                    },
                    Entry {
                        path: [&entry.path[..], &[0]].concat(),
                        ..entry
                    },
                ] {
                    assert!(verifier.verify(&forged).is_err(), "{forged:?}");
                }
            }
        }
    }

    /// Stored, it could not be read again, and every query would fail.
    #[test]
    fn an_oversized_entry_is_refused_despite_its_signature() {
        let key = Keypair::ed25519_from_bytes([1; 32]).unwrap();
        let mut entry = Entry::sign(&key, cid("a"), Stamp::default(), None).unwrap();
        entry.record = Some(Record {
            description: Some("x".repeat(2 * MAX_ENTRY_BYTES)),
            ..Record::default()
        });
        entry.signature = key.sign(&entry.message()).unwrap();

        assert!(matches!(entry.verify(), Err(MetadataError::Invalid { .. })));
    }
}
