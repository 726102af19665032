//! Sans-IO: the JSON of `ls`, with Kubo's keys.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::dag::cids::CidText;
use ipfs_kit_ipfs::content::{EntryKind, LsEntry};

use super::files::{MODE_DIR, MODE_SYMLINK, go_mode};

/// Go's JSON for an unset time.
const NO_TIME: &str = "0001-01-01T00:00:00Z";
/// The start of the year 0.
const YEAR_0: Timestamp = Timestamp::constant(-62_167_219_200, 0);

/// `ls`: one reply with all entries, or one for each entry when streamed.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct LsReply {
    /// One for each requested path.
    pub objects: Vec<LsObject>,
}

/// One path of `ls`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct LsObject {
    /// The path as it was given.
    pub hash: String,
    /// The entries at the path.
    pub links: Vec<LsLink>,
}

/// One entry of a folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct LsLink {
    /// The entry's name; empty for a part of a file.
    pub name: String,
    /// The entry's CID.
    pub hash: String,
    /// Bytes of a file.
    pub size: u64,
    /// 1 = folder, 2 = file, 4 = symlink, 0 = unknown.
    #[serde(rename = "Type")]
    pub kind: u8,
    /// Target of a symlink.
    #[serde(default)]
    pub target: String,
    /// Permissions with Go's bits for the kind; 0 when they were not recorded.
    #[serde(default)]
    pub mode: u32,
    /// Time of modification (RFC 3339); the year 1 when it was not recorded.
    #[serde(default)]
    pub mod_time: String,
}

impl LsLink {
    /// Converts an entry to Kubo's form.
    pub fn new(entry: LsEntry, text: CidText) -> Self {
        let (kind, bit) = match entry.kind {
            EntryKind::Directory => (1, MODE_DIR),
            EntryKind::File => (2, 0),
            EntryKind::Symlink => (4, MODE_SYMLINK),
            EntryKind::Unknown => (0, 0),
        };
        let mode = entry.attributes.mode.map_or(0, |mode| mode & 0o7777);

        LsLink {
            name: entry.name,
            hash: text.of(&entry.cid),
            size: entry.size,
            kind,
            target: entry.target.unwrap_or_default(),
            mode: if mode == 0 { 0 } else { go_mode(mode) | bit },
            mod_time: go_time(entry.attributes.mtime),
        }
    }

    /// Modification time in seconds since 1970 and nanoseconds; `None` when it was not recorded.
    pub fn mtime(&self) -> Option<(i64, u32)> {
        if self.mod_time == NO_TIME {
            None
        } else {
            parse_time(&self.mod_time)
        }
    }
}

/// A time as Go writes it in JSON: nanoseconds without zeros at the end. Go cannot write years
/// beyond 9999.
fn go_time(mtime: Option<(i64, u32)>) -> String {
    let at = mtime.and_then(|(seconds, nanos)| Timestamp::new(seconds, nanos as i32).ok());
    at.filter(|at| *at >= YEAR_0)
        .map_or_else(|| NO_TIME.into(), |at| at.to_string())
}

/// Reads a time of RFC 3339, with any offset: seconds since 1970 and nanoseconds.
fn parse_time(text: &str) -> Option<(i64, u32)> {
    let nanos = text.parse::<Timestamp>().ok()?.as_nanosecond();
    Some((
        nanos.div_euclid(1_000_000_000) as i64,
        nanos.rem_euclid(1_000_000_000) as u32,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_as_go_writes_them_and_read_with_any_offset() {
        for (mtime, text) in [
            (None, NO_TIME),
            (Some((0, 0)), "1970-01-01T00:00:00Z"),
            (
                Some((1_709_210_096, 120_000_000)),
                "2024-02-29T12:34:56.12Z",
            ),
            (Some((-1, 999_999_999)), "1969-12-31T23:59:59.999999999Z"),
            (Some((i64::MAX / 2, 0)), NO_TIME),
        ] {
            assert_eq!(go_time(mtime), text);
        }

        assert_eq!(
            parse_time("2024-02-29T12:34:56.12Z"),
            Some((1_709_210_096, 120_000_000))
        );
        assert_eq!(
            parse_time("2024-02-29T13:34:56+01:00"),
            Some((1_709_210_096, 0))
        );
        assert_eq!(
            parse_time("2024-02-29T07:04:56-05:30"),
            Some((1_709_210_096, 0))
        );

        for text in [
            "",
            "2024-02-29",
            "2024-13-29T12:34:56Z",
            "2024-02-29T12:34:56",
            "2024-02-29T99999999999:0:0Z",
        ] {
            assert_eq!(parse_time(text), None, "{text}");
        }
    }
}
