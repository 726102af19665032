//! Sans-IO: IPNS records (specs.ipfs.tech/ipns/ipns-record), which the DHT stores and `names` signs
//! and follows.

use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use libp2p::identity::PublicKey;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::{Keypair, PeerId, cbor};

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
mod generated {
    include!("proto/ipns.rs");
}

/// The specification's limit on the size of a record.
pub const MAX_RECORD_BYTES: usize = 10 * 1024;
/// The prefix of the data that a signature covers.
const SIGNATURE_PREFIX: &[u8] = b"ipns-signature:";
/// The only type of validity: until a point in time.
const END_OF_LIFE: u64 = 0;

/// Why a record is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error("a value of {0} bytes is over the limit of {MAX_RECORD_BYTES}")]
    TooLarge(usize),
    #[error("invalid IPNS record: {0}")]
    Damaged(&'static str),
    #[error("the signature does not match")]
    Forged,
    #[error("the record has expired")]
    Expired,
}

/// The sort key of the records of one name: the sequence number, then the expiry. The greatest
/// wins.
pub type Version = (u64, Timestamp);

/// The signed part of a record. The fields have the order that DAG-CBOR requires.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Data {
    #[serde(rename = "TTL")]
    ttl_ns: u64,
    value: ByteBuf,
    sequence: u64,
    validity: ByteBuf,
    validity_type: u64,
}

/// The contents of a record that is yet to be signed.
#[derive(Debug, Clone, Copy)]
pub struct Draft<'a> {
    pub value: &'a [u8],
    pub sequence: u64,
    pub expires: Timestamp,
    pub ttl: Duration,
    /// Adds the fields and the signature that old nodes read.
    pub v1: bool,
}

/// A well-formed record. Trust it only after [`Record::verify`].
#[derive(Debug, Clone)]
pub struct Record {
    bytes: Bytes,
    fields: generated::Record,
    data: Data,
    expires: Timestamp,
}

/// The public key inlined in a peer ID. RSA and ECDSA keys are too long to be inlined.
pub fn key_within(name: &PeerId) -> Option<PublicKey> {
    PublicKey::try_decode_protobuf(name.as_ref().digest())
        .ok()
        .filter(|key| key.to_peer_id() == *name)
}

impl Record {
    /// Signs a new record.
    pub fn sign(key: &Keypair, draft: Draft<'_>) -> Result<Record, RecordError> {
        let sign = |parts: &[&[u8]]| {
            key.sign(&parts.concat())
                .map(Bytes::from)
                .map_err(|_| RecordError::Damaged("failed to sign it with this key"))
        };

        let data = Data {
            ttl_ns: u64::try_from(draft.ttl.as_nanos()).unwrap_or(u64::MAX),
            value: ByteBuf::from(draft.value),
            sequence: draft.sequence,
            validity: ByteBuf::from(format!("{:.9}", draft.expires)),
            validity_type: END_OF_LIFE,
        };
        let signed = cbor::to_vec(&data);

        let public = key.public();
        let mut fields = generated::Record {
            pub_key: key_within(&public.to_peer_id())
                .is_none()
                .then(|| public.encode_protobuf().into()),
            signature_v2: Some(sign(&[SIGNATURE_PREFIX, &signed])?),
            data: Some(signed.into()),
            ..generated::Record::default()
        };

        if draft.v1 {
            fields.signature_v1 = Some(sign(&[draft.value, &data.validity, b"EOL"])?);
            fields.value = Some(data.value.into_vec().into());
            fields.validity = Some(data.validity.into_vec().into());
            fields.validity_type = Some(data.validity_type);
            fields.sequence = Some(data.sequence);
            fields.ttl = Some(data.ttl_ns);
        }

        Record::decode(&fields.encode_to_vec())
    }

    /// Reads a record without checking its signature or its age.
    pub fn decode(bytes: &[u8]) -> Result<Record, RecordError> {
        use RecordError::Damaged;

        if bytes.len() > MAX_RECORD_BYTES {
            return Err(RecordError::TooLarge(bytes.len()));
        }

        let bytes = Bytes::copy_from_slice(bytes);
        let fields =
            generated::Record::decode(bytes.clone()).map_err(|_| Damaged("malformed protobuf"))?;
        let signed = fields.data.as_ref().ok_or(Damaged("missing V2 data"))?;
        let data: Data = cbor::from_slice(signed, MAX_RECORD_BYTES)
            .map_err(|_| Damaged("malformed or incomplete V2 data"))?;

        let expires = str::from_utf8(&data.validity)
            .ok()
            .and_then(|text| text.parse().ok())
            .filter(|_| data.validity_type == END_OF_LIFE)
            .ok_or(Damaged("the validity is not an expiry time"))?;

        Ok(Record {
            bytes,
            fields,
            data,
            expires,
        })
    }

    /// Reads a record and verifies it.
    pub fn verified(name: &PeerId, bytes: &[u8], now_ms: u64) -> Result<Record, RecordError> {
        let record = Record::decode(bytes)?;
        record.verify(name, now_ms).map(|()| record)
    }

    /// Checks that the key of `name` has signed the record, and that it has not expired.
    pub fn verify(&self, name: &PeerId, now_ms: u64) -> Result<(), RecordError> {
        let Record { fields, data, .. } = self;
        let (Some(signature), Some(signed)) = (&fields.signature_v2, &fields.data) else {
            return Err(RecordError::Damaged("missing V2 signature"));
        };

        let public = match fields.pub_key.as_deref().filter(|key| !key.is_empty()) {
            Some(key) => PublicKey::try_decode_protobuf(key).ok(),
            None => key_within(name),
        };
        let public = public.ok_or(RecordError::Damaged("its public key is missing"))?;
        if public.to_peer_id() != *name
            || !public.verify(&[SIGNATURE_PREFIX, signed].concat(), signature)
        {
            return Err(RecordError::Forged);
        }

        // Nodes that only know V1 read the fields outside the signed data, so both must agree.
        let v1_matches = fields.value.as_deref() == Some(&data.value[..])
            && fields.validity.as_deref() == Some(&data.validity[..])
            && fields.validity_type.unwrap_or(0) == data.validity_type
            && fields.sequence.unwrap_or(0) == data.sequence
            && fields.ttl.unwrap_or(0) == data.ttl_ns;
        if self.has_v1() && !v1_matches {
            return Err(RecordError::Damaged(
                "its fields differ from the signed data",
            ));
        }

        if self.remaining(now_ms).is_zero() {
            Err(RecordError::Expired)
        } else {
            Ok(())
        }
    }

    /// The record as it was signed or received.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The value that the name resolves to, usually a content path.
    pub fn value(&self) -> &[u8] {
        &self.data.value
    }

    pub fn sequence(&self) -> u64 {
        self.data.sequence
    }

    /// How long a reader may use the record before it looks for a newer one.
    pub fn ttl(&self) -> Duration {
        Duration::from_nanos(self.data.ttl_ns)
    }

    pub fn expires(&self) -> Timestamp {
        self.expires
    }

    /// The time until the record expires; zero afterwards.
    pub fn remaining(&self, now_ms: u64) -> Duration {
        Duration::from_millis(
            u64::try_from(self.expires.as_millisecond())
                .unwrap_or(0)
                .saturating_sub(now_ms),
        )
    }

    pub fn version(&self) -> Version {
        (self.data.sequence, self.expires)
    }

    /// Whether the record also has the V1 fields.
    pub fn has_v1(&self) -> bool {
        self.fields.signature_v1.is_some() || self.fields.value.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn draft(value: &[u8]) -> Draft<'_> {
        let expires = "2030-01-01T00:00:00Z".parse().unwrap();
        Draft {
            value,
            sequence: 7,
            expires,
            ttl: Duration::from_secs(60),
            v1: true,
        }
    }

    #[test]
    fn a_record_carries_its_key_only_when_the_name_does_not() {
        for (key, carried) in [
            (Keypair::generate_ed25519(), false),
            (Keypair::generate_ecdsa(), true),
        ] {
            let signed = Record::sign(&key, draft(b"/ipfs/bafkqaaa")).unwrap();
            let record = Record::verified(&key.public().to_peer_id(), signed.bytes(), 0).unwrap();

            assert_eq!(record.fields.pub_key.is_some(), carried);
            assert_eq!(
                (record.value(), record.sequence(), record.ttl().as_secs()),
                (&b"/ipfs/bafkqaaa"[..], 7, 60)
            );
        }
    }

    #[test]
    fn the_unsigned_fields_must_agree_and_the_size_is_limited() {
        let key = Keypair::generate_ed25519();
        let mut fields = Record::sign(&key, draft(b"/ipfs/bafkqaaa")).unwrap().fields;
        fields.sequence = Some(8);

        let changed = Record::verified(&key.public().to_peer_id(), &fields.encode_to_vec(), 0);
        assert_eq!(
            changed.unwrap_err(),
            RecordError::Damaged("its fields differ from the signed data")
        );

        assert!(matches!(
            Record::sign(&key, draft(&[b'a'; 6000])),
            Err(RecordError::TooLarge(_))
        ));
    }
}
