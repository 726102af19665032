//! Reads the pin set that IPFS Cluster exports: JSON objects one after another, or a list of them.

use std::io::{BufRead, Cursor, Read};

use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Deserializer, Value};

use crate::{
    cluster::{catalog::Labels, state::group::MAX_COPIES},
    http::rest::pin_catalog::ImportedPin,
};

/// The largest file in UTF-16, which is converted in memory.
const MAX_UTF16_BYTES: u64 = 1 << 30;

#[derive(Deserialize)]
#[serde(expecting = "a pin as a JSON object")]
pub struct Exported {
    /// A text, or `{"/": CID}` before version 1.0.
    cid: Value,
    name: Option<String>,
    metadata: Option<Labels>,
    expire_at: Option<String>,
    replication_factor_min: Option<i64>,
    replication_factor_max: Option<i64>,
    mode: Option<String>,
    /// A word, or a number before version 1.0.
    #[serde(rename = "type", default)]
    kind: Value,
}

impl Exported {
    /// Whether it is a shard or a list of shards. The pin of their root covers the content.
    pub fn is_shard(&self) -> bool {
        matches!(self.kind.as_str(), Some("shard-pin" | "clusterdag-pin")) || matches!(self.kind.as_u64(), Some(8 | 16))
    }

    pub fn is_direct(&self) -> bool {
        self.mode.as_deref() == Some("direct")
    }

    /// Whether it asks for a copy on every peer, or for more than a pin can have.
    pub fn has_too_many_copies(&self) -> bool {
        self.replication_factor_max.is_some_and(|max| max < 0 || max > MAX_COPIES.into())
    }

    pub fn converted(self) -> Result<ImportedPin, String> {
        let cid = self.cid.as_str().or(self.cid["/"].as_str()).ok_or("its 'cid' is no text")?.to_owned();
        let expiry = self.expire_at.map(|text| text.parse::<Timestamp>()).transpose();
        let expiry = expiry.map_err(|_| "its 'expire_at' is no time such as 2030-01-31T12:00:00Z")?;
        // The years 1 and 1970 both stand for no expiry.
        let expires_ms = expiry.and_then(|at| u64::try_from(at.as_millisecond()).ok()).filter(|at| *at > 0);
        let number = |factor: Option<i64>| factor.filter(|n| *n > 0).map(|n| n.min(MAX_COPIES.into()) as u8);
        let copies = number(self.replication_factor_max);
        let min_copies = copies.and(number(self.replication_factor_min));
        let (name, labels) = (self.name.filter(|name| !name.is_empty()), self.metadata.unwrap_or_default());
        Ok(ImportedPin { cid, name, labels, expires_ms, copies, min_copies })
    }
}

type Pins = Box<dyn Iterator<Item = serde_json::Result<Exported>>>;

/// The pins of a file in UTF-8, or in UTF-16 with a byte order mark, as PowerShell redirects output.
pub fn read(mut input: Box<dyn BufRead>) -> std::io::Result<Pins> {
    if let Some((encoding, mark)) = encoding_rs::Encoding::for_bom(input.fill_buf()?) {
        input.consume(mark);
        if encoding != encoding_rs::UTF_8 {
            let mut bytes = Vec::new();
            let is_whole = (input.take(MAX_UTF16_BYTES).read_to_end(&mut bytes)? as u64) < MAX_UTF16_BYTES;
            let text = encoding.decode_without_bom_handling_and_without_replacement(&bytes).filter(|_| is_whole);
            let wrong = || std::io::Error::other("its UTF-16 is damaged or over 1 GiB; save it as UTF-8");
            input = Box::new(Cursor::new(text.ok_or_else(wrong)?.into_owned()));
        }
    }
    if input.fill_buf()?.trim_ascii_start().starts_with(b"[") {
        return Ok(Box::new(serde_json::from_reader::<_, Vec<Exported>>(input)?.into_iter().map(Ok)));
    }
    Ok(Box::new(Deserializer::from_reader(std::io::BufReader::new(input)).into_iter()))
}
