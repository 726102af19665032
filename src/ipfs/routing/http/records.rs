//! Sans-IO: the peer records of `/routing/v1`, as one JSON document or one record on each line, and
//! their filters.

use serde::Deserialize;
use serde_json::{Value, json};

use ipfs_kit_base::{Multiaddr, PeerId, dag::cids, id_text};

use super::Failure;

pub const JSON: &str = "application/json";
pub const NDJSON: &str = "application/x-ndjson";
pub const IPNS_RECORD: &str = "application/vnd.ipfs.ipns-record";
/// Maximum number of records in one response.
pub const MAX_RECORDS: usize = 100;

const MAX_RESPONSE_BYTES: usize = 1 << 20;
const MAX_ADDRESSES: usize = 32;
/// The longest text of an id or an address. Decoding base58 takes quadratic time.
const MAX_TEXT_BYTES: usize = 512;
/// The filter value that matches records without addresses or without protocols.
const UNKNOWN: &str = "unknown";

/// A provider or another peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerRecord {
    pub peer: PeerId,
    pub addrs: Vec<Multiaddr>,
    /// The peer's transfer protocols; empty if they are unknown.
    pub protocols: Vec<String>,
}

/// A peer record as it appears in JSON.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Fields {
    #[serde(rename = "ID")]
    id: String,
    addrs: Option<Vec<String>>,
    protocols: Option<Vec<String>>,
    /// The single protocol of the legacy schemas.
    protocol: Option<String>,
}

/// A response that is one JSON document.
#[derive(Deserialize)]
struct Document {
    #[serde(rename = "Providers", alias = "Peers")]
    records: Option<Vec<Value>>,
}

impl PeerRecord {
    /// `None` for a record of an unknown schema. Addresses of unknown transports are left out.
    fn from_json(value: Value) -> Option<PeerRecord> {
        let fields = Fields::deserialize(value)
            .ok()
            .filter(|fields| fields.id.len() <= MAX_TEXT_BYTES)?;
        let addrs = fields
            .addrs
            .iter()
            .flatten()
            .filter(|text| (1..=MAX_TEXT_BYTES).contains(&text.len()));

        Some(PeerRecord {
            peer: cids::peer_named(&fields.id).filter(|peer| !super::is_endpoint(peer))?,
            addrs: addrs
                .filter_map(|text| id_text::decode(text).ok())
                .take(MAX_ADDRESSES)
                .collect(),
            protocols: fields
                .protocols
                .into_iter()
                .flatten()
                .chain(fields.protocol)
                .collect(),
        })
    }

    pub fn to_json(&self) -> Value {
        let addrs: Vec<String> = self.addrs.iter().map(ToString::to_string).collect();
        json!({
            "Schema": "peer",
            "ID": self.peer.to_string(),
            "Addrs": addrs,
            "Protocols": self.protocols,
        })
    }

    fn may_speak(&self, protocol: &str) -> bool {
        self.protocols.is_empty()
            || self
                .protocols
                .iter()
                .any(|stated| stated.eq_ignore_ascii_case(protocol))
    }

    pub(crate) fn may_speak_bitswap(&self) -> bool {
        self.may_speak("transport-bitswap")
    }

    pub(crate) fn may_speak_http(&self) -> bool {
        self.may_speak("transport-ipfs-gateway-http")
    }
}

/// Decodes a response incrementally.
pub(super) struct Decoder {
    is_ndjson: bool,
    pending: Vec<u8>,
    received_bytes: usize,
}

impl Decoder {
    pub(super) fn new(is_ndjson: bool) -> Decoder {
        Decoder {
            is_ndjson,
            pending: Vec::new(),
            received_bytes: 0,
        }
    }

    /// The records that `piece` completes.
    pub(super) fn push(&mut self, piece: &[u8]) -> Result<Vec<PeerRecord>, Failure> {
        self.received_bytes += piece.len();
        if self.received_bytes > MAX_RESPONSE_BYTES {
            return Err(Failure::TOO_LONG);
        }

        if self.is_ndjson
            && let Some(end) = piece.iter().rposition(|byte| *byte == b'\n')
        {
            self.pending.extend_from_slice(&piece[..end]);
            let complete = std::mem::replace(&mut self.pending, piece[end..].to_vec());
            return Ok(parse_lines(&complete));
        }

        self.pending.extend_from_slice(piece);
        Ok(Vec::new())
    }

    /// The remaining records, at the end of the response.
    pub(super) fn finish(&self) -> Result<Vec<PeerRecord>, Failure> {
        if self.is_ndjson {
            return Ok(parse_lines(&self.pending));
        }

        let document: Document = serde_json::from_slice(&self.pending)
            .map_err(|_| Failure::Malformed("not a JSON list of records"))?;
        Ok(document
            .records
            .into_iter()
            .flatten()
            .filter_map(PeerRecord::from_json)
            .collect())
    }
}

fn parse_lines(text: &[u8]) -> Vec<PeerRecord> {
    let values = text
        .split(|byte| *byte == b'\n')
        .filter_map(|line| serde_json::from_slice(line).ok());
    values.filter_map(PeerRecord::from_json).collect()
}

/// The parameters `filter-addrs` and `filter-protocols` (IPIP-484).
#[derive(Debug, Default)]
pub struct Filter {
    transports: Vec<String>,
    excluded: Vec<String>,
    protocols: Vec<String>,
}

impl Filter {
    pub fn parse(query: &str) -> Filter {
        let mut filter = Filter::default();
        for (key, value) in url::form_urlencoded::parse(query.as_bytes()) {
            for name in value
                .to_ascii_lowercase()
                .split(',')
                .filter(|name| !name.is_empty())
            {
                match (&*key, name.strip_prefix('!')) {
                    ("filter-addrs", Some(name)) => filter.excluded.push(name.into()),
                    ("filter-addrs", None) => filter.transports.push(name.into()),
                    ("filter-protocols", _) => filter.protocols.push(name.into()),
                    _ => {}
                }
            }
        }
        filter
    }

    /// The record with its matching addresses, if it passes.
    pub fn apply(&self, mut record: PeerRecord) -> Option<PeerRecord> {
        let speaks = |name: &String| {
            if record.protocols.is_empty() {
                name == UNKNOWN
            } else {
                record.may_speak(name)
            }
        };
        if !self.protocols.is_empty() && !self.protocols.iter().any(speaks) {
            return None;
        }

        let is_unfiltered = self.transports.is_empty() && self.excluded.is_empty();
        if is_unfiltered
            || record.addrs.is_empty() && self.transports.iter().any(|name| name == UNKNOWN)
        {
            return Some(record);
        }

        record.addrs.retain(|address| {
            let has = |names: &[String]| {
                address
                    .protocol_stack()
                    .any(|part| names.iter().any(|name| name == part))
            };
            !has(&self.excluded) && (self.transports.is_empty() || has(&self.transports))
        });
        (!record.addrs.is_empty()).then_some(record)
    }
}

/// A fuzz target: pieces decode as the whole does, and every URL that is accepted makes a request.
#[cfg(any(fuzzing, test))]
pub(crate) fn fuzz(data: &[u8]) {
    use super::Endpoint;
    let decode = |is_ndjson, piece_bytes| {
        let mut decoder = Decoder::new(is_ndjson);
        let mut records = Vec::new();
        for piece in data.chunks(piece_bytes) {
            records.extend(decoder.push(piece).ok()?);
        }
        Some([records, decoder.finish().ok()?].concat())
    };
    assert_eq!(decode(true, 7), decode(true, usize::MAX));

    let text = String::from_utf8_lossy(data);
    let filter = Filter::parse(text.lines().next().unwrap_or_default());
    let records = [decode(true, 7), decode(false, 7)]
        .into_iter()
        .flatten()
        .flatten();
    let addresses = records
        .filter_map(|record| filter.apply(record))
        .flat_map(|record| record.addrs);
    let named = [Endpoint::gateway(&text), Endpoint::router(&text)]
        .into_iter()
        .flatten();

    for endpoint in addresses
        .filter_map(|address| Endpoint::provider(&address))
        .chain(named)
    {
        assert!(
            endpoint
                .request(hyper::Method::GET, "/end", JSON)
                .uri()
                .path()
                .ends_with("/end")
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(addrs: &[&str]) -> PeerRecord {
        let addrs = addrs.iter().map(|text| text.parse().unwrap()).collect();
        PeerRecord {
            peer: PeerId::random(),
            addrs,
            protocols: Vec::new(),
        }
    }

    #[test]
    fn unknown_schemas_and_transports_are_skipped() {
        let known = record(&["/ip4/127.0.0.1/tcp/1"]);
        let legacy = json!({
            "Protocol": "transport-bitswap",
            "ID": known.peer,
            "Addrs": ["/new/1"],
            "Protocols": null,
        });
        let all = [json!({"Schema": "new", "ID": 7}), known.to_json(), legacy];
        let lines = all
            .iter()
            .map(Value::to_string)
            .collect::<Vec<_>>()
            .join("\r\n");

        for (is_ndjson, text) in [
            (true, lines),
            (false, format!("{:#}", json!({"Peers": all}))),
        ] {
            let mut decoder = Decoder::new(is_ndjson);
            let found = [
                decoder.push(text.as_bytes()).unwrap(),
                decoder.finish().unwrap(),
            ]
            .concat();

            assert_eq!((found.len(), &found[0]), (2, &known));
            assert!(
                found[1].addrs.is_empty()
                    && found[1].may_speak_bitswap()
                    && !found[1].may_speak_http()
            );
            assert!(decoder.push(&vec![b' '; MAX_RESPONSE_BYTES]).is_err());
        }
    }

    #[test]
    fn filters_follow_the_specification() {
        let both = record(&["/ip4/127.0.0.1/tcp/1", "/ip6/::1/udp/1/quic-v1"]);
        for (query, of_both, of_none) in [
            ("filter-addrs=", Some(2), Some(0)),
            ("filter-addrs=TCP", Some(1), None),
            ("filter-addrs=!ip6", Some(1), None),
            ("filter-addrs=quic-v1%2C!ip6,unknown", None, Some(0)),
            ("filter-protocols=transport-bitswap", None, None),
            (
                "filter-protocols=transport-bitswap,unknown",
                Some(2),
                Some(0),
            ),
        ] {
            let left = |record| {
                Filter::parse(query)
                    .apply(record)
                    .map(|record| record.addrs.len())
            };

            assert_eq!(
                (left(both.clone()), left(record(&[]))),
                (of_both, of_none),
                "{query}"
            );
        }
    }
}
