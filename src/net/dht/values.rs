//! Sans-IO: validates value records: public keys (`/pk/…`) and IPNS records (`/ipns/…`, specs/ipns-record).

use jiff::Timestamp;
use libp2p::identity::PublicKey;
use prost::Message as _;
use serde::Deserialize;
use serde_bytes::ByteBuf;

use crate::base::{PeerId, cbor};

#[allow(missing_docs, clippy::all, clippy::pedantic)]
mod generated {
    include!("../../../proto/ipns.rs");
}

/// The largest value, in bytes: the limit of IPNS records.
pub(super) const MAX_VALUE: usize = 10 * 1024;
/// The prefix of the data that an IPNS signature covers.
const SIGNED: &[u8] = b"ipns-signature:";

/// Why a value is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(in super::super) enum ValueError {
    #[error("only /pk/… and /ipns/… are kept in the DHT")]
    UnknownKey,
    #[error("a value of {0} bytes is over the limit of {MAX_VALUE}")]
    TooLarge(usize),
    #[error("the record is damaged: {0}")]
    Damaged(&'static str),
    #[error("the signature does not match")]
    Forged,
    #[error("the record has expired")]
    Expired,
    #[error("a newer record is known")]
    Old,
}

/// The order of records of one key: the sequence number, then the end of validity. A later one replaces an earlier one.
pub(super) type Version = (u64, Timestamp);

/// The signed part of an IPNS record.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Data {
    value: ByteBuf,
    validity: ByteBuf,
    validity_type: u64,
    sequence: u64,
    #[serde(rename = "TTL")]
    ttl: u64,
}

/// Checks a value and returns its version.
pub(super) fn validate(key: &[u8], value: &[u8], now_ms: u64) -> Result<Version, ValueError> {
    if value.len() > MAX_VALUE {
        return Err(ValueError::TooLarge(value.len()));
    }
    let name = |prefix: &[u8]| key.strip_prefix(prefix).and_then(|name| PeerId::from_bytes(name).ok());
    if let Some(peer) = name(b"/pk/") {
        let public = PublicKey::try_decode_protobuf(value).map_err(|_| ValueError::Damaged("it is no public key"))?;
        return if public.to_peer_id() == peer { Ok((0, Timestamp::MAX)) } else { Err(ValueError::Forged) };
    }
    let peer = name(b"/ipns/").ok_or(ValueError::UnknownKey)?;
    ipns(&peer, value, now_ms)
}

fn ipns(name: &PeerId, value: &[u8], now_ms: u64) -> Result<Version, ValueError> {
    let record = generated::Record::decode(value).map_err(|_| ValueError::Damaged("it is no IPNS record"))?;
    let (Some(signature), Some(signed)) = (&record.signature_v2, &record.data) else {
        return Err(ValueError::Damaged("it has no signature of version 2"));
    };
    let public = match record.pub_key.as_deref().filter(|key| !key.is_empty()) {
        Some(key) => PublicKey::try_decode_protobuf(key),
        // Short keys are in the name itself.
        None => PublicKey::try_decode_protobuf(name.as_ref().digest()),
    };
    let public = public.map_err(|_| ValueError::Damaged("its public key is missing"))?;
    if public.to_peer_id() != *name || !public.verify(&[SIGNED, signed].concat(), signature) {
        return Err(ValueError::Forged);
    }
    let data: Data = cbor::from_slice(signed, MAX_VALUE).map_err(|_| ValueError::Damaged("its data is incomplete"))?;
    // Nodes that know version 1 only read the fields outside the signed data: they must say the same.
    let repeated = record.signature_v1.is_none() && record.value.is_none()
        || record.value.as_deref() == Some(&data.value[..])
            && record.validity.as_deref() == Some(&data.validity[..])
            && record.validity_type.unwrap_or(0) == data.validity_type
            && record.sequence.unwrap_or(0) == data.sequence
            && record.ttl.unwrap_or(0) == data.ttl;
    if !repeated {
        return Err(ValueError::Damaged("its fields differ from the signed data"));
    }
    let until = std::str::from_utf8(&data.validity).ok().and_then(|text| text.parse::<Timestamp>().ok());
    let until =
        until.filter(|_| data.validity_type == 0).ok_or(ValueError::Damaged("its end of validity is no time"))?;
    let expired = i64::try_from(now_ms).is_ok_and(|now| until.as_millisecond() <= now);
    if expired { Err(ValueError::Expired) } else { Ok((data.sequence, until)) }
}

#[cfg(test)]
pub(super) mod tests {
    use ciborium::value::Value;

    use super::*;
    use crate::base::Keypair;

    /// A key, and an IPNS record that is valid until `until`.
    pub(in super::super) fn record(keypair: &Keypair, sequence: u64, until: &str) -> (Vec<u8>, Vec<u8>) {
        let entries = [
            ("TTL", Value::from(60)),
            ("Value", Value::Bytes(b"/ipfs/bafkqaaa".to_vec())),
            ("Sequence", Value::from(sequence)),
            ("Validity", Value::Bytes(until.into())),
            ("ValidityType", Value::from(0)),
        ];
        let data = cbor::to_vec(&Value::Map(entries.map(|(key, value)| (key.into(), value)).into()));
        let signature = keypair.sign(&[SIGNED, &data].concat()).unwrap();
        let record = generated::Record {
            signature_v2: Some(signature.into()),
            data: Some(data.into()),
            ..generated::Record::default()
        };
        ([b"/ipns/", &keypair.public().to_peer_id().to_bytes()[..]].concat(), record.encode_to_vec())
    }

    #[test]
    fn records_are_valid_for_their_key_until_they_expire() {
        let keypair = Keypair::generate_ed25519();
        let (key, value) = record(&keypair, 7, "2030-01-01T00:00:00.000000000Z");
        let end = "2030-01-01T00:00:00Z".parse::<Timestamp>().unwrap();
        let end_ms = end.as_millisecond() as u64;
        assert_eq!(validate(&key, &value, end_ms - 1), Ok((7, end)));
        assert_eq!(validate(&key, &value, end_ms), Err(ValueError::Expired));
        let (other, _) = record(&Keypair::generate_ed25519(), 7, "");
        assert!(validate(&other, &value, 0).is_err());
        for at in 0..value.len() {
            let mut damaged = value.clone();
            damaged[at] ^= 1;
            assert!(validate(&key, &damaged, 0).is_err(), "{at}");
        }
        let public = keypair.public().encode_protobuf();
        let pk = [b"/pk/", &keypair.public().to_peer_id().to_bytes()[..]].concat();
        assert!(validate(&pk, &public, 0).is_ok() && validate(&pk, &value, 0).is_err());
        assert_eq!(validate(b"/other/x", &public, 0), Err(ValueError::UnknownKey));
    }
}
