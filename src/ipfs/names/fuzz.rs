//! The fuzz target for all that `names` parses.

use ipfs_kit_base::{Keypair, dag::path::MAX_PATH_BYTES};

use super::{ContentPath, NameOptions, Record, dnslink, key_format, table::Row};

/// Reads the input as a record, a row, a key file, a path, TXT records and a map of names.
pub fn parsers(data: &[u8]) {
    let mut paths = vec![dnslink::choose(
        data.split(|byte| *byte == b'\n').map(<[u8]>::to_vec),
    )];
    if let Some(record) = Record::decode(data)
        .ok()
        .or_else(|| Row::decode(data).map(|row| row.record))
    {
        let unused = Keypair::ed25519_from_bytes([7; 32]).expect("any 32 bytes are a key");
        assert!(record.verify(&unused.public().to_peer_id(), 0).is_err());
        paths.push(ContentPath::of_record(&record));
    }
    if let Ok(text) = str::from_utf8(data) {
        paths.push(ContentPath::parse(text).ok());
        paths.extend(
            NameOptions::parse_map(text)
                .unwrap_or_default()
                .into_values()
                .map(Some),
        );
    }

    for path in paths.into_iter().flatten() {
        let text = path.to_string();
        assert!(
            text.len() > MAX_PATH_BYTES || ContentPath::parse(&text).ok() == Some(path),
            "{text}"
        );
    }

    if let Ok(key) =
        key_format::read(&key_format::from_pkcs8(data).unwrap_or_else(|_| data.to_vec()))
    {
        let public = |key: &[u8]| key_format::decode(key).expect("it was read").public();
        let pem = key_format::to_pem(&key).expect("every key can be exported");
        assert_eq!(
            public(&key_format::read(pem.as_bytes()).expect("an export can be read")),
            public(&key)
        );
    }
}
