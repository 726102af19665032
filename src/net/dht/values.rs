//! Sans-IO: validates value records: public keys (`/pk/…`) and IPNS records (`/ipns/…`,
//! specs/ipns-record).

use jiff::Timestamp;
use libp2p::identity::PublicKey;

use ipfs_kit_base::{
    PeerId,
    ipns::{MAX_RECORD_BYTES, Record, RecordError},
};

pub(super) use ipfs_kit_base::ipns::Version;

/// Why a value is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(in super::super) enum ValueError {
    #[error("only /pk/… and /ipns/… are kept in the DHT")]
    UnknownKey,
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("a newer record is known")]
    Old,
}

/// Checks a value and returns its version.
pub(super) fn validate(key: &[u8], value: &[u8], now_ms: u64) -> Result<Version, ValueError> {
    if value.len() > MAX_RECORD_BYTES {
        return Err(RecordError::TooLarge(value.len()).into());
    }

    let name = |prefix: &[u8]| {
        key.strip_prefix(prefix)
            .and_then(|name| PeerId::from_bytes(name).ok())
    };
    if let Some(peer) = name(b"/pk/") {
        let public = PublicKey::try_decode_protobuf(value)
            .map_err(|_| RecordError::Damaged("it is not a public key"))?;
        return if public.to_peer_id() == peer {
            Ok((0, Timestamp::MAX))
        } else {
            Err(RecordError::Forged.into())
        };
    }

    let peer = name(b"/ipns/").ok_or(ValueError::UnknownKey)?;
    Ok(Record::verified(&peer, value, now_ms)?.version())
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Duration;

    use ipfs_kit_base::{Keypair, ipns::Draft};

    use super::*;

    /// A key, and an IPNS record that is valid until `until`.
    pub(in super::super) fn record(
        keypair: &Keypair,
        sequence: u64,
        until: &str,
    ) -> (Vec<u8>, Vec<u8>) {
        let expires = until.parse().unwrap();
        let ttl = Duration::from_secs(60);
        let record = Record::sign(
            keypair,
            Draft {
                value: b"/ipfs/bafkqaaa",
                sequence,
                expires,
                ttl,
                v1: false,
            },
        );

        (
            [b"/ipns/", &keypair.public().to_peer_id().to_bytes()[..]].concat(),
            record.unwrap().bytes().to_vec(),
        )
    }

    #[test]
    fn records_are_valid_for_their_key_until_they_expire() {
        let keypair = Keypair::generate_ed25519();
        let (key, value) = record(&keypair, 7, "2030-01-01T00:00:00.000000000Z");
        let end = "2030-01-01T00:00:00Z".parse::<Timestamp>().unwrap();
        let end_ms = end.as_millisecond() as u64;

        assert_eq!(validate(&key, &value, end_ms - 1), Ok((7, end)));
        assert_eq!(
            validate(&key, &value, end_ms),
            Err(RecordError::Expired.into())
        );

        let (other, _) = record(&Keypair::generate_ed25519(), 7, "2030-01-01T00:00:00Z");
        assert!(validate(&other, &value, 0).is_err());

        for at in 0..value.len() {
            let mut damaged = value.clone();
            damaged[at] ^= 1;
            assert!(validate(&key, &damaged, 0).is_err(), "{at}");
        }

        let public = keypair.public().encode_protobuf();
        let pk = [b"/pk/", &keypair.public().to_peer_id().to_bytes()[..]].concat();
        assert!(validate(&pk, &public, 0).is_ok() && validate(&pk, &value, 0).is_err());
        assert_eq!(
            validate(b"/other/x", &public, 0),
            Err(ValueError::UnknownKey)
        );
    }
}
