//! Sans-IO: private keys as files: libp2p's protobuf, which the keystore holds, and PKCS #8 in PEM
//! (RFC 5958).

use prost::Message;
use yasna::{Tag, models::ObjectIdentifier};

use ipfs_kit_base::Keypair;

use super::NameError;

/// The largest key file; an RSA key of 4,096 bits takes 3.3 KiB.
const MAX_KEY_BYTES: usize = 32 * 1024;
const PEM_TAG: &str = "PRIVATE KEY";

const OID_RSA: &[u64] = &[1, 2, 840, 113_549, 1, 1, 1];
const OID_ED25519: &[u64] = &[1, 3, 101, 112];
const OID_ELLIPTIC: &[u64] = &[1, 2, 840, 10_045, 2, 1];
const OID_SECP256K1: &[u64] = &[1, 3, 132, 0, 10];
const OID_P256: &[u64] = &[1, 2, 840, 10_045, 3, 1, 7];

/// libp2p's protobuf message for a private key. The libp2p crate cannot encode it for RSA.
#[derive(Message)]
struct PrivateKey {
    #[prost(int32, required, tag = "1")]
    kind: i32,
    #[prost(bytes = "vec", required, tag = "2")]
    data: Vec<u8>,
}

// The values of `PrivateKey::kind`.
const RSA: i32 = 0;
const ED25519: i32 = 1;
const SECP256K1: i32 = 2;
const ECDSA: i32 = 3;

fn bad_key(reason: impl ToString) -> NameError {
    NameError::BadKey {
        reason: reason.to_string(),
    }
}

/// Reads a key file in either format; returns the key as protobuf.
pub(super) fn read(file: &[u8]) -> Result<Vec<u8>, NameError> {
    if file.len() > MAX_KEY_BYTES {
        return Err(bad_key(format!(
            "the file is larger than {MAX_KEY_BYTES} bytes"
        )));
    }

    // Windows' shells write text as UTF-16 with a byte order mark.
    let (text, ..) = encoding_rs::UTF_8.decode(file);
    let encoded = if text.contains("-----BEGIN") {
        from_pem(&text)?
    } else {
        file.to_vec()
    };

    decode(&encoded)?;
    Ok(encoded)
}

pub(super) fn decode(encoded: &[u8]) -> Result<Keypair, NameError> {
    let expected = "expected a file from `ipfs-kit key export` with an Ed25519, secp256k1, P-256 \
     or RSA key (2048 to 4096 bits)";
    Keypair::from_protobuf_encoding(encoded).map_err(|_| bad_key(expected))
}

pub(super) fn encode(key: &Keypair) -> Result<Vec<u8>, NameError> {
    key.to_protobuf_encoding().map_err(bad_key)
}

fn from_pem(text: &str) -> Result<Vec<u8>, NameError> {
    // The parser takes an empty line for the end of headers. Its errors may quote the key.
    let lines: Vec<&str> = text
        .split(['\r', '\n'])
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect();
    let blocks = pem::parse_many(lines.join("\n")).map_err(|_| bad_key("invalid PEM"))?;

    let keys: Vec<_> = blocks
        .iter()
        .filter(|block| block.tag() == PEM_TAG)
        .collect();
    match keys[..] {
        [block] => from_pkcs8(block.contents()),
        [] => Err(bad_key(
            "the file has no complete `PRIVATE KEY` block; run `openssl pkey -in FILE` to decrypt \
             or convert other formats",
        )),
        _ => Err(bad_key("the file has several keys; import them one by one")),
    }
}

/// Converts a key from PKCS #8 in DER to protobuf.
pub(super) fn from_pkcs8(der: &[u8]) -> Result<Vec<u8>, NameError> {
    let parsed = yasna::parse_der(der, |reader| {
        reader.read_sequence(|fields| {
            fields.next().read_u8()?;
            let algorithm = fields.next().read_sequence(|fields| {
                Ok((
                    fields.next().read_oid()?,
                    fields.read_optional(|parameters| parameters.read_der())?,
                ))
            })?;
            let secret = fields.next().read_bytes()?;
            // Attributes and the public key may follow.
            while fields.read_optional(|field| field.read_der())?.is_some() {}
            Ok((algorithm, secret))
        })
    });
    let malformed = |_| bad_key("invalid PKCS #8");
    let ((algorithm, parameters), mut data) = parsed.map_err(malformed)?;
    let curve = parameters.and_then(|der| yasna::parse_der(&der, |reader| reader.read_oid()).ok());

    match (
        &algorithm.components()[..],
        curve.as_ref().map(|curve| &curve.components()[..]),
    ) {
        (OID_RSA, _) => Ok(PrivateKey { kind: RSA, data }.encode_to_vec()),
        (OID_ED25519, _) => {
            let seed = yasna::parse_der(&data, |reader| reader.read_bytes()).map_err(malformed)?;
            encode(&Keypair::ed25519_from_bytes(seed).map_err(bad_key)?)
        }
        (OID_ELLIPTIC, Some(OID_SECP256K1)) => {
            encode(&Keypair::secp256k1_from_der(&mut data).map_err(bad_key)?)
        }
        (OID_ELLIPTIC, Some(OID_P256)) => {
            let key = decode(&PrivateKey { kind: ECDSA, data }.encode_to_vec())?
                .try_into_ecdsa()
                .map_err(bad_key)?;
            let data = sec1(&key.secret().to_bytes(), OID_P256);
            Ok(PrivateKey { kind: ECDSA, data }.encode_to_vec())
        }
        _ => Err(bad_key(
            "unsupported algorithm: expected Ed25519, secp256k1, P-256 or RSA",
        )),
    }
}

/// Encodes an elliptic curve key as in RFC 5915. Go reads it only if it names its curve.
fn sec1(secret: &[u8], curve: &[u64]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|fields| {
            fields.next().write_u8(1);
            fields.next().write_bytes(secret);
            fields.next().write_tagged(Tag::context(0), |field| {
                field.write_oid(&ObjectIdentifier::from_slice(curve))
            });
        });
    })
}

/// Converts a key from protobuf to PEM.
pub fn to_pem(encoded: &[u8]) -> Result<String, NameError> {
    decode(encoded)?;
    let PrivateKey { kind, data } = PrivateKey::decode(encoded).map_err(bad_key)?;
    let (algorithm, curve, secret) = match kind {
        RSA => (OID_RSA, None, data),
        // The seed, without the public key after it.
        ED25519 => (
            OID_ED25519,
            None,
            yasna::construct_der(|writer| writer.write_bytes(&data[..32])),
        ),
        SECP256K1 => (
            OID_ELLIPTIC,
            Some(OID_SECP256K1),
            sec1(&data, OID_SECP256K1),
        ),
        _ => (OID_ELLIPTIC, Some(OID_P256), data),
    };

    let der = yasna::construct_der(|writer| {
        writer.write_sequence(|fields| {
            fields.next().write_u8(0);
            fields.next().write_sequence(|fields| {
                fields
                    .next()
                    .write_oid(&ObjectIdentifier::from_slice(algorithm));
                match curve {
                    Some(curve) => fields
                        .next()
                        .write_oid(&ObjectIdentifier::from_slice(curve)),
                    None if kind == RSA => fields.next().write_null(),
                    None => {}
                }
            });
            fields.next().write_bytes(&secret);
        });
    });

    let unix = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    Ok(pem::encode_config(&pem::Pem::new(PEM_TAG, der), unix))
}
