//! Sans-IO: the topics of specs, receipts and refusals, and their payloads.

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{PeerId, Role, cbor};
use ipfs_kit_cluster::{
    model::{
        Certificate, ClusterId, Receipt, ReceiptBody, SignedSpec, SpecError, TaskId, TaskSpec,
        batch::{Batch, ProvenReceipt, is_proof},
        refusal::Refusal,
    },
    state::TASK_KEPT_MS,
};

/// The largest payload, in bytes; gossipsub's own limit is 64 KiB a message.
pub(crate) const MAX_PAYLOAD_BYTES: usize = 60 * 1024;
/// The maximum number of specs or receipts in one payload.
pub const MAX_ITEMS: usize = 64;
/// The space reserved for a payload's fields other than its items.
const ENVELOPE_BYTES: usize = 64;
/// The format version of a [`Payload`].
const PAYLOAD_VERSION: u8 = 1;

/// The topic on which specs are submitted.
pub fn tasks_topic(cluster: &ClusterId) -> String {
    format!("ipfs-kit/{cluster}/tasks")
}

/// The topic on which masters publish receipts.
pub fn receipts_topic(cluster: &ClusterId) -> String {
    format!("ipfs-kit/{cluster}/receipts")
}

/// The topic of specs to which only masters subscribe. Their receipts go to the author alone.
pub fn submissions_topic(cluster: &ClusterId) -> String {
    format!("ipfs-kit/{cluster}/submissions")
}

/// As [`submissions_topic`], for batches.
pub(crate) fn batches_topic(cluster: &ClusterId) -> String {
    format!("ipfs-kit/{cluster}/batches")
}

/// The topic on which the leader refuses an author's specs.
pub(crate) fn refusals_topic(cluster: &ClusterId, author: PeerId) -> String {
    format!("ipfs-kit/{cluster}/refusals/{author}")
}

/// The topic on which the leader sends receipts to their author alone.
pub(crate) fn own_receipts_topic(cluster: &ClusterId, author: PeerId) -> String {
    format!("{}/{author}", receipts_topic(cluster))
}

/// A message on a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payload<T> {
    /// The format's version, 1.
    pub v: u8,
    /// Random, so that gossipsub does not drop a repeated message as a duplicate.
    pub salt: u64,
    /// The specs or receipts.
    pub items: Vec<T>,
}

impl<T: Serialize> Payload<T> {
    /// Encodes `items` into as few payloads as fit the limits; `salt` gives a random number for
    /// each.
    pub fn pack(items: Vec<T>, mut salt: impl FnMut() -> u64) -> Vec<Vec<u8>> {
        let mut encode = |items: Vec<T>| {
            cbor::to_vec(&Payload {
                v: PAYLOAD_VERSION,
                salt: salt(),
                items,
            })
        };

        let mut payloads = Vec::new();
        let mut batch = Vec::new();
        let mut bytes = 0;
        for item in items {
            let size = cbor::to_vec(&item).len();
            if batch.len() == MAX_ITEMS
                || (bytes + size > MAX_PAYLOAD_BYTES - ENVELOPE_BYTES && !batch.is_empty())
            {
                payloads.push(encode(std::mem::take(&mut batch)));
                bytes = 0;
            }
            bytes += size;
            batch.push(item);
        }

        if !batch.is_empty() {
            payloads.push(encode(batch));
        }
        payloads
    }
}

/// Decodes the items of a [`Payload`], of which there is at least one. Verifies no signature.
pub(super) fn unpack<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<Vec<T>, SpecError> {
    let malformed = |why: String| SpecError::Malformed { why };
    let payload: Payload<T> =
        cbor::from_slice(bytes, MAX_PAYLOAD_BYTES).map_err(|e| malformed(e.to_string()))?;
    if payload.v != PAYLOAD_VERSION {
        return Err(malformed(format!("unknown payload version {}", payload.v)));
    }

    match payload.items.len() {
        0 => Err(malformed("the payload is empty".into())),
        n if n > MAX_ITEMS => Err(malformed(format!(
            "{n} items, at most {MAX_ITEMS} are allowed"
        ))),
        _ => Ok(payload.items),
    }
}

/// A message with a batch.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BatchPayload<B> {
    v: u8,
    salt: u64,
    batch: B,
}

/// The format version of a [`BatchPayload`].
const BATCH_VERSION: u8 = 2;

pub(super) fn pack_batch<T: Serialize>(batch: &Batch<T>, salt: u64) -> Vec<u8> {
    cbor::to_vec(&BatchPayload {
        v: BATCH_VERSION,
        salt,
        batch,
    })
}

fn unpack_batch<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<Batch<T>, SpecError> {
    let why = match cbor::from_slice::<BatchPayload<Batch<T>>>(bytes, MAX_PAYLOAD_BYTES) {
        Ok(payload) if payload.v == BATCH_VERSION => return Ok(payload.batch),
        Ok(payload) => format!("unknown payload version {}", payload.v),
        Err(error) => error.to_string(),
    };
    Err(SpecError::Malformed { why })
}

/// Decodes a payload of the topic of batches, and verifies its signature.
pub(crate) fn read_batch(
    bytes: &[u8],
    cluster: &ClusterId,
    now_ms: u64,
) -> Result<(Vec<(TaskId, TaskSpec)>, Certificate), SpecError> {
    unpack_batch::<TaskSpec>(bytes)?.into_specs(cluster, now_ms)
}

/// The time as of which a published spec is validated. While its record may still be kept, an
/// expired spec is validated as of just before its deadline.
pub(super) fn time_of_check(spec: &TaskSpec, now_ms: u64) -> u64 {
    let last_ms = spec.not_after_ms.saturating_sub(1);
    let is_kept = now_ms.saturating_sub(last_ms) <= TASK_KEPT_MS;
    if is_kept { now_ms.min(last_ms) } else { now_ms }
}

/// Rejects a batch's Merkle proof in place of a signature. Members of all releases must reach the
/// same verdict on a payload of version 1.
fn refuse_proof(signature: &[u8]) -> Result<(), SpecError> {
    if is_proof(signature) {
        return Err(SpecError::Malformed {
            why: "an item of this payload needs a signature of its own".into(),
        });
    }
    Ok(())
}

/// Decodes and verifies a payload of the tasks topic. One invalid spec invalidates the message,
/// because its publisher signed it as a whole. A spec stays valid after its deadline for as long as
/// its record is kept: its author may have missed the receipts.
pub fn read_specs(
    bytes: &[u8],
    cluster: &ClusterId,
    now_ms: u64,
) -> Result<Vec<SignedSpec>, SpecError> {
    let specs: Vec<SignedSpec> = unpack(bytes)?;
    specs
        .iter()
        .try_for_each(|signed| verify_spec(signed, None, cluster, now_ms))?;
    Ok(specs)
}

/// Verifies one spec of a message. `publisher` has signed the whole message, as gossipsub has
/// verified, so its own specs need no second signature check.
pub(super) fn verify_spec(
    signed: &SignedSpec,
    publisher: Option<PeerId>,
    cluster: &ClusterId,
    now_ms: u64,
) -> Result<(), SpecError> {
    refuse_proof(&signed.signature)?;

    let now_ms = time_of_check(&signed.spec, now_ms);
    if publisher != Some(signed.spec.author) {
        return signed.verify(cluster, now_ms).map(drop);
    }
    signed.spec.check(cluster, now_ms)?;
    Ok(signed
        .certificate
        .verify_shown_by(signed.spec.author, cluster, now_ms)?)
}

/// Decodes and verifies a payload of a topic of refusals.
pub(crate) fn read_refusals(
    bytes: &[u8],
    cluster: &ClusterId,
    now_ms: u64,
) -> Result<Vec<Refusal>, SpecError> {
    let refusals: Vec<Refusal> = unpack(bytes)?;
    refusals
        .iter()
        .try_for_each(|refusal| refusal.verify(cluster, now_ms))?;
    Ok(refusals)
}

/// Decodes and verifies a payload of the receipts topic.
pub fn read_receipts(
    bytes: &[u8],
    cluster: &ClusterId,
    now_ms: u64,
) -> Result<Vec<Receipt>, SpecError> {
    let receipts = read_receipts_of(None, bytes, cluster, now_ms)?;
    Ok(receipts.iter().map(ProvenReceipt::to_receipt).collect())
}

/// As [`read_receipts`], with a `publisher` as in [`verify_spec`]. An author's own topic also
/// carries batches.
pub(super) fn read_receipts_of(
    publisher: Option<PeerId>,
    bytes: &[u8],
    cluster: &ClusterId,
    now_ms: u64,
) -> Result<Vec<ProvenReceipt>, SpecError> {
    if publisher.is_some()
        && let Ok(batch) = unpack_batch::<ReceiptBody>(bytes)
    {
        return batch.into_receipts(cluster, now_ms);
    }

    let receipts: Vec<Receipt> = unpack(bytes)?;
    for receipt in &receipts {
        refuse_proof(&receipt.signature)?;
        if publisher == Some(receipt.certificate.peer) {
            receipt.certificate.verify(cluster, now_ms)?;
            receipt.certificate.require(Role::Master)?;
        } else {
            receipt.verify(cluster, now_ms)?;
        }
    }
    Ok(receipts.into_iter().map(ProvenReceipt::from).collect())
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::{Keypair, Role};
    use ipfs_kit_cluster::model::{ClusterKey, Subject};

    use super::*;

    fn cluster() -> (ClusterKey, Keypair, ipfs_kit_cluster::Certificate) {
        let key = Keypair::ed25519_from_bytes([1; 32]).unwrap();
        let cluster = ClusterKey::from_seed([9; 32]);
        let subject = Subject {
            peer_key: key.public(),
            node: None,
            role: Role::Master,
            epoch: 1,
        };
        let certificate = cluster.certify(subject, 0);
        (cluster, key, certificate)
    }

    fn spec(n: u8, not_after_ms: u64) -> SignedSpec {
        let (cluster, key, certificate) = cluster();
        let author = key.public().to_peer_id();
        let spec = TaskSpec {
            cluster: cluster.id(),
            author,
            nonce: [n; 16],
            kind: "noop".into(),
            input: None,
            params: [("p".to_owned(), "x".repeat(4_000))].into(),
            not_after_ms,
            priority: 0,
        };
        spec.sign(certificate, &key).unwrap()
    }

    #[test]
    fn specs_are_packed_within_the_limits_and_read_back() {
        let id = cluster().0.id();
        let specs: Vec<SignedSpec> = (0..40).map(|n| spec(n, 5_000)).collect();

        let mut salts = 0;
        let payloads = Payload::pack(specs.clone(), || {
            salts += 1;
            salts
        });

        assert_eq!(salts as usize, payloads.len());
        assert!(payloads.len() > 1 && payloads.iter().all(|p| p.len() <= MAX_PAYLOAD_BYTES));
        let back: Vec<SignedSpec> = payloads
            .iter()
            .flat_map(|p| read_specs(p, &id, 1_000).unwrap())
            .collect();
        assert_eq!(back, specs);
    }

    #[test]
    fn one_forged_or_long_expired_spec_invalidates_the_message() {
        let id = cluster().0.id();
        let pack = |items| Payload::pack(items, || 1).remove(0);

        let expired = pack(vec![spec(1, 5_000), spec(2, 900)]);
        assert!(
            read_specs(&expired, &id, 1_000).is_ok()
                && read_specs(&expired, &id, 900 + TASK_KEPT_MS).is_err()
        );

        let mut forged = spec(3, 5_000);
        forged.spec.priority = 9;
        assert!(read_specs(&pack(vec![spec(1, 5_000), forged]), &id, 1_000).is_err());

        assert!(read_specs(b"", &id, 0).is_err());
        assert!(read_specs(&vec![0xff; 70_000], &id, 0).is_err());
        let empty = cbor::to_vec(&Payload::<SignedSpec> {
            v: 1,
            salt: 0,
            items: Vec::new(),
        });
        assert!(read_specs(&empty, &id, 0).is_err());

        let future = cbor::to_vec(&Payload {
            v: 2,
            salt: 0,
            items: vec![spec(1, 5_000)],
        });
        assert!(read_specs(&future, &id, 0).is_err());
    }

    #[test]
    fn a_publisher_vouches_only_for_its_own_items_in_its_own_cluster() {
        let (cluster, _, certificate) = cluster();
        let foreign = ClusterKey::from_seed([8; 32]).id();
        let own = certificate.peer;
        let unsigned = SignedSpec {
            signature: Vec::new(),
            ..spec(1, 5_000)
        };
        let body = ReceiptBody::Accepted {
            task: TaskId([1; 32]),
            log_index: 4,
        };
        let receipts = Payload::pack(
            vec![Receipt {
                body,
                certificate,
                signature: Vec::new(),
            }],
            || 1,
        )
        .remove(0);

        for (publisher, id, is_valid) in [
            (own, cluster.id(), true),
            (PeerId::random(), cluster.id(), false),
            (own, foreign, false),
        ] {
            assert_eq!(
                verify_spec(&unsigned, Some(publisher), &id, 0).is_ok(),
                is_valid
            );
            assert_eq!(
                read_receipts_of(Some(publisher), &receipts, &id, 0).is_ok(),
                is_valid
            );
        }
    }

    #[test]
    fn receipts_are_believed_from_masters_only() {
        let (cluster, key, certificate) = cluster();
        let body = ReceiptBody::Accepted {
            task: TaskId([1; 32]),
            log_index: 4,
        };
        let good = body.clone().sign(certificate.clone(), &key).unwrap();
        let pack = |items| Payload::pack(items, || 1).remove(0);

        assert_eq!(
            read_receipts(&pack(vec![good.clone()]), &cluster.id(), 0).unwrap(),
            vec![good.clone()]
        );

        let other_key = Keypair::ed25519_from_bytes([2; 32]).unwrap();
        let forged = body.sign(certificate, &other_key).unwrap();
        assert!(read_receipts(&pack(vec![good, forged]), &cluster.id(), 0).is_err());
    }
}
