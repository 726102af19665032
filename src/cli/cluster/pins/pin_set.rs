//! Reads a set of pins: the export of IPFS Cluster, the JSON of `cluster pin ls`, or a CID in each
//! line.

use std::{
    collections::BTreeMap,
    io::{self, BufRead, Cursor, Read},
};

use jiff::Timestamp;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Deserializer, Value};

use ipfs_kit_base::{cid, text_file};
use ipfs_kit_cluster::state::group::MAX_COPIES;
use ipfs_kit_member::catalog::Labels;
use ipfs_kit_server::http::rest::pin_changes::ImportedPin;

/// The longest line in a list of CIDs.
const MAX_LINE_BYTES: u64 = 4_096;

/// The numbers of the types `clusterdag-pin` and `shard-pin` before IPFS Cluster 1.0.
const CLUSTER_DAG_TYPE: u64 = 8;
const SHARD_TYPE: u64 = 16;

/// The keys of the supported formats that describe the old cluster, and not what a pin asks for.
const IGNORED_KEYS: &[&str] = &[
    // IPFS Cluster
    "allocations",
    "max_depth",
    "origins",
    "pin_update",
    "reference",
    "shard_size",
    "timestamp",
    "user_allocations",
    // `cluster pin ls`
    "author",
    "complete",
    "created_ms",
    "replaces",
    "revision",
    "state",
];

/// A pin in any of the supported formats.
#[derive(Default, Deserialize)]
#[serde(expecting = "a pin as a JSON object")]
pub(super) struct Exported {
    /// A string, or `{"/": CID}` before IPFS Cluster 1.0.
    #[serde(default)]
    cid: Value,
    name: Option<String>,
    #[serde(alias = "labels")]
    metadata: Option<Labels>,
    expire_at: Option<String>,
    #[serde(alias = "min_copies")]
    replication_factor_min: Option<i64>,
    #[serde(alias = "target")]
    replication_factor_max: Option<i64>,
    mode: Option<String>,
    /// A string, or a number before IPFS Cluster 1.0.
    #[serde(rename = "type", default)]
    kind: Value,

    // The rest is from `cluster pin ls`.
    expires_ms: Option<u64>,
    copies: Option<i64>,
    owner: Option<String>,
    follows: Option<String>,
    /// Set if the object is a whole list instead of one pin.
    pins: Option<Vec<Exported>>,
    #[serde(flatten)]
    others: BTreeMap<String, IgnoredAny>,
}

impl Exported {
    /// Whether the pin is a shard or a list of shards. The pin of their root covers the content.
    pub(super) fn is_shard(&self) -> bool {
        matches!(self.kind.as_str(), Some("shard-pin" | "clusterdag-pin"))
            || matches!(self.kind.as_u64(), Some(CLUSTER_DAG_TYPE | SHARD_TYPE))
    }

    /// Whether the pin has an owner or follows a name. The import drops both.
    pub(super) fn is_owned(&self) -> bool {
        self.owner.is_some() || self.follows.is_some()
    }

    pub(super) fn is_direct(&self) -> bool {
        self.mode.as_deref() == Some("direct")
    }

    /// Whether the pin asks for a copy on every peer, or for more than [`MAX_COPIES`].
    pub(super) fn has_too_many_copies(&self) -> bool {
        self.target()
            .is_some_and(|max| max < 0 || max > MAX_COPIES.into())
    }

    fn target(&self) -> Option<i64> {
        self.copies.or(self.replication_factor_max)
    }

    pub(super) fn converted(self) -> Result<ImportedPin, String> {
        let mut keys = self.others.keys();
        if let Some(key) = keys.find(|key| !IGNORED_KEYS.contains(&key.as_str())) {
            return Err(format!(
                "unknown key `{key}`: expected `cid`, `name`, `labels`, `expires_ms`, `copies` or \
                 `min_copies`"
            ));
        }

        let cid = self
            .cid
            .as_str()
            .or(self.cid["/"].as_str())
            .ok_or("`cid` is missing or not a string")?
            .to_owned();

        let expiry = self
            .expire_at
            .as_ref()
            .map(|text| text.parse::<Timestamp>())
            .transpose();
        let expiry = expiry
            .map_err(|_| "invalid `expire_at`: expected a time such as 2030-01-31T12:00:00Z")?;
        // The years 1 and 1970 both stand for no expiry.
        let expires_ms = expiry
            .and_then(|at| u64::try_from(at.as_millisecond()).ok())
            .filter(|at| *at > 0)
            .or(self.expires_ms);

        let number = |factor: Option<i64>| {
            factor
                .filter(|n| *n > 0)
                .map(|n| n.min(MAX_COPIES.into()) as u8)
        };
        let copies = number(self.target());
        let min_copies = copies.and(number(self.replication_factor_min));

        let name = self.name.filter(|name| !name.is_empty());
        let labels = self.metadata.unwrap_or_default();
        Ok(ImportedPin {
            cid,
            name,
            labels,
            expires_ms,
            copies,
            min_copies,
        })
    }
}

type Pins = Box<dyn Iterator<Item = io::Result<Exported>>>;

/// The pins of a file in UTF-8, or in UTF-16 with a byte order mark, as PowerShell redirects
/// output.
pub(super) fn read(input: Box<dyn BufRead>) -> io::Result<Pins> {
    let mut input = text_file::decoder(input);

    // Read ahead to detect the format, since a pipe may deliver only white space at first. The
    // bytes are put back, so that line numbers stay correct.
    let mut start = Vec::new();
    input
        .by_ref()
        .take(MAX_LINE_BYTES)
        .read_to_end(&mut start)?;
    let first = start.trim_ascii_start().first().copied();
    let input = io::BufReader::new(Cursor::new(start).chain(input));

    Ok(match first {
        Some(b'[') => Box::new(
            serde_json::from_reader::<_, Vec<Exported>>(input)?
                .into_iter()
                .map(Ok),
        ),
        Some(b'{') => Box::new(
            Deserializer::from_reader(input)
                .into_iter()
                .flat_map(pins_in),
        ),
        _ => Box::new(listed_cids(input)),
    })
}

fn pins_in(object: serde_json::Result<Exported>) -> Vec<io::Result<Exported>> {
    match object {
        Ok(Exported {
            pins: Some(pins),
            cid: Value::Null,
            ..
        }) => pins.into_iter().map(Ok).collect(),
        pin => vec![pin.map_err(io::Error::from)],
    }
}

fn listed_cids(mut input: impl BufRead) -> impl Iterator<Item = io::Result<Exported>> {
    let lines = (1u64..).map_while(move |number| {
        let mut line = Vec::new();
        match input
            .by_ref()
            .take(MAX_LINE_BYTES)
            .read_until(b'\n', &mut line)
        {
            Ok(0) => None,
            Ok(_) => Some(
                pin_in_line(&line).map_err(|why| io::Error::other(format!("line {number}: {why}"))),
            ),
            Err(error) => Some(Err(error)),
        }
    });
    lines.filter_map(Result::transpose)
}

/// Parses one line of a list of CIDs. Returns `None` for an empty line or a comment.
fn pin_in_line(line: &[u8]) -> Result<Option<Exported>, String> {
    if line.len() as u64 == MAX_LINE_BYTES {
        return Err(format!("too long: {MAX_LINE_BYTES} bytes or more"));
    }

    let line = String::from_utf8_lossy(line);
    let text = line.trim().trim_matches('"');
    if text.is_empty() || text.starts_with('#') {
        return Ok(None);
    }
    if text.contains(char::is_whitespace) {
        return Err("expected one CID, found more than one word".into());
    }

    let root = cid::parse(text.strip_prefix("/ipfs/").unwrap_or(text))
        .map_err(|error| error.to_string())?;
    Ok(Some(Exported {
        cid: root.to_string().into(),
        ..Exported::default()
    }))
}
