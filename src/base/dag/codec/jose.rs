//! Sans-IO: DAG-JOSE (ipld.io/specs/codecs/dag-jose): a signed (JWS) or encrypted (JWE) object in
//! DAG-CBOR.
//!
//! A block has bytes where the value has base64url, as JOSE's JSON does. The value of a JWS whose
//! payload is a CID also has that as `link`. Signatures are not checked.

use data_encoding::BASE64URL_NOPAD;

use super::{Ipld, cbor};
use crate::{Cid, dag::DagError};

type Entries = Vec<(String, Ipld)>;

/// The fields of one kind of object.
struct Schema {
    required: Option<&'static str>,
    /// The fields that are bytes in a block and base64url in the value.
    binary: &'static [&'static str],
    /// A field that may hold any value.
    header: Option<&'static str>,
    /// A field that holds a list of objects, and the schema of those.
    list: Option<(&'static str, &'static Schema)>,
}

const JWS: Schema = Schema {
    required: Some("payload"),
    binary: &["payload"],
    header: None,
    list: Some(("signatures", &SIGNATURE)),
};
const SIGNATURE: Schema = Schema {
    required: Some("signature"),
    binary: &["protected", "signature"],
    header: Some("header"),
    list: None,
};
const JWE: Schema = Schema {
    required: Some("ciphertext"),
    binary: &["aad", "ciphertext", "iv", "protected", "tag"],
    header: Some("unprotected"),
    list: Some(("recipients", &RECIPIENT)),
};
const RECIPIENT: Schema = Schema {
    required: None,
    binary: &["encrypted_key"],
    header: Some("header"),
    list: None,
};

fn malformed(reason: impl Into<String>) -> DagError {
    DagError::malformed("dag-jose", reason.into())
}

fn bytes_of(value: &Ipld) -> Option<Vec<u8>> {
    match value {
        Ipld::Bytes(bytes) => Some(bytes.clone()),
        Ipld::String(text) => BASE64URL_NOPAD.decode(text.as_bytes()).ok(),
        _ => None,
    }
}

fn entries_of(value: &Ipld) -> Result<&Entries, DagError> {
    match value {
        Ipld::Map(entries) => Ok(entries),
        other => Err(malformed(format!("a {} is not a map", other.kind()))),
    }
}

impl Schema {
    fn of(value: &Ipld) -> &'static Schema {
        if value.step("ciphertext").is_some() {
            &JWE
        } else {
            &JWS
        }
    }

    /// Validates an object, and converts its binary fields with `write`.
    fn convert(&self, entries: &Entries, write: fn(Vec<u8>) -> Ipld) -> Result<Entries, DagError> {
        if let Some(required) = self.required
            && entries.iter().all(|(key, _)| key != required)
        {
            return Err(malformed(format!("the field {required:?} is missing")));
        }

        let field = |key: &str, value: &Ipld| match (self.list, value) {
            _ if self.header == Some(key) => Ok(value.clone()),
            _ if self.binary.contains(&key) => bytes_of(value)
                .map(write)
                .ok_or_else(|| malformed(format!("{key:?} is neither bytes nor base64url"))),
            (Some((name, schema)), Ipld::List(items)) if name == key => {
                let item = |item| schema.convert(entries_of(item)?, write).map(Ipld::Map);
                items
                    .iter()
                    .map(item)
                    .collect::<Result<_, _>>()
                    .map(Ipld::List)
            }
            _ => Err(malformed(format!(
                "unexpected {} under \"{key:.40}\"",
                value.kind()
            ))),
        };

        entries
            .iter()
            .map(|(key, value)| Ok((key.clone(), field(key, value)?)))
            .collect()
    }

    /// Converts JOSE's flattened form, which has the fields of its only signature or recipient at
    /// the top level, to the general form.
    fn unflatten(&self, entries: &mut Entries) {
        let Some((name, item)) = self
            .list
            .filter(|(name, _)| entries.iter().all(|(key, _)| key != name))
        else {
            return;
        };

        let belongs = |key: &str| item.header == Some(key) || item.binary.contains(&key);
        let only: Entries = entries.extract_if(.., |(key, _)| belongs(key)).collect();
        if !only.is_empty() {
            entries.push((name.into(), Ipld::List(vec![Ipld::Map(only)])));
        }
    }
}

/// The payload of a JWS as a link, if it is a CID.
fn payload_link(value: &Ipld) -> Option<Ipld> {
    let payload = bytes_of(value.step("payload")?)?;
    let cid = Cid::try_from(&payload[..])
        .ok()
        .filter(|cid| cid.encoded_len() == payload.len())?;
    Some(Ipld::Link(Box::new(cid)))
}

/// The payload that a block links to. A malformed block has none, since releases have pinned such
/// blocks.
pub(crate) fn signed_link(bytes: &[u8]) -> Option<Cid> {
    match payload_link(&cbor::decode(bytes, cbor::Flavour::Dag).ok()?)? {
        Ipld::Link(payload) => Some(*payload),
        _ => None,
    }
}

pub(super) fn encode(value: &Ipld) -> Result<Vec<u8>, DagError> {
    if value
        .step("link")
        .is_some_and(|link| Some(link) != payload_link(value).as_ref())
    {
        return Err(malformed("\"link\" is not the CID in \"payload\""));
    }

    let schema = Schema::of(value);
    let mut entries = entries_of(value)?.clone();
    entries.retain(|(key, _)| key != "link");
    schema.unflatten(&mut entries);
    cbor::encode(
        &Ipld::Map(schema.convert(&entries, Ipld::Bytes)?),
        cbor::Flavour::Dag,
    )
}

pub(super) fn decode(bytes: &[u8]) -> Result<Ipld, DagError> {
    let stored = cbor::decode(bytes, cbor::Flavour::Dag)?;
    let text = |bytes: Vec<u8>| Ipld::String(BASE64URL_NOPAD.encode(&bytes));
    let mut entries = Schema::of(&stored).convert(entries_of(&stored)?, text)?;
    entries.extend(payload_link(&stored).map(|link| ("link".to_owned(), link)));
    Ok(Ipld::Map(entries))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Codec, dag::codec};

    fn block(json: &str) -> Result<Vec<u8>, DagError> {
        encode(&codec::decode(Codec::DagJson, json.as_bytes()).unwrap())
    }

    #[test]
    fn flattened_and_general_forms_are_one_block() {
        for (flattened, general, link_count) in [
            (
                r#"{"payload":"AVUAAA","protected":"e30","signature":"AQI"}"#,
                r#"{"link":{"/":"bafkqaaa"},"payload":"AVUAAA","signatures":[{"protected":"e30","signature":"AQI"}]}"#,
                1,
            ),
            (
                r#"{"payload":"e30","signature":"AQI"}"#,
                r#"{"payload":"e30","signatures":[{"signature":"AQI"}]}"#,
                0,
            ),
            (
                r#"{"ciphertext":"AQI","header":{"a":1},"protected":"e30"}"#,
                r#"{"ciphertext":"AQI","protected":"e30","recipients":[{"header":{"a":1}}]}"#,
                0,
            ),
        ] {
            let bytes = block(flattened).unwrap();
            assert_eq!(bytes, block(general).unwrap());
            assert_eq!(
                codec::encode(Codec::DagJson, &decode(&bytes).unwrap()).unwrap(),
                general.as_bytes()
            );
            assert_eq!(
                decode(&bytes).unwrap().step("link").iter().count(),
                link_count
            );

            let cid = Cid::new_v1(0x85, Default::default());
            assert_eq!(crate::dag::links(&cid, &bytes).unwrap().len(), link_count);
        }
    }

    #[test]
    fn other_values_are_refused() {
        for json in [
            "[]",
            "{}",
            r#"{"payload":"?"}"#,
            r#"{"payload":"e30","extra":1}"#,
            r#"{"payload":"e30","link":{"/":"bafkqaaa"}}"#,
            r#"{"payload":"e30","signatures":[{}]}"#,
            r#"{"payload":"e30","signatures":[],"signature":"AQI"}"#,
        ] {
            assert!(block(json).is_err(), "{json}");
        }
    }
}
