//! Entry point of the fuzz target `moving`: parsers of the files that an import reads.

use std::path::Path;

use ipfs_kit_base::{Keypair, fuzz::Input};
use ipfs_kit_store::Pin;

use super::{
    ContentError, PinRow,
    flatfs::ShardFunction,
    kubo, leveldb, leveldb_checksums,
    pin_spool::{MAX_LINE_BYTES, PinReader},
    upgrade::ManifestFile,
};

/// The first byte selects the parser of the rest.
pub(crate) fn moving(data: &[u8]) {
    let mut input = Input(data);
    match input.byte() % 16 {
        0 => drop(leveldb_checksums::check_table(input.0)),
        1 => index(input),
        2 => record(input.0),
        3 => rule(&String::from_utf8_lossy(input.0)),
        4 => drop(ManifestFile::read(Path::new("/x"), input.0)),
        6 => drop(leveldb_checksums::check_log(input.0)),
        7 => log(input),
        8 => drop(kubo::datastore_paths(Path::new("/x"), input.0)),
        9 => identity(input.0),
        _ => pins(input.0),
    }
}

/// A table with any index is accepted or refused without a panic; a flipped bit is always refused.
fn index(mut input: Input<'_>) {
    let at = usize::from(input.short());
    let bit = input.byte() % 8;
    let mut table = leveldb_checksums::with_index(input.0);
    let _ = leveldb_checksums::check_table(&table);

    // The footer of 48 bytes has no checksum.
    let blocks = table.len() - 48;
    let first = blocks - input.0.len() - 5;
    table[first + at % (blocks - first)] ^= 1 << bit;
    assert!(
        leveldb_checksums::check_table(&table).is_err(),
        "bit {bit} of byte {at}"
    );
}

/// A log of any records is valid, even truncated; a flipped bit is refused.
fn log(mut input: Input<'_>) {
    let at = usize::from(input.short());
    let bit = input.byte() % 8;
    // All records fit one log block.
    let mut log: Vec<u8> = input
        .0
        .chunks(100)
        .take(300)
        .flat_map(leveldb_checksums::record)
        .collect();
    if log.is_empty() {
        return;
    }

    let at = at % log.len();
    leveldb_checksums::check_log(&log)
        .and_then(|()| leveldb_checksums::check_log(&log[..at]))
        .expect("what was written is read");

    log[at] ^= 1 << bit;
    assert!(
        leveldb_checksums::check_log(&log).is_err(),
        "bit {bit} of byte {at}"
    );
}

/// A pin decoded from Kubo survives a round trip through the pin list.
fn record(bytes: &[u8]) {
    if let Ok(Some(pin)) = leveldb::decode_pin(bytes) {
        assert_round_trip(&[pin]);
    }
}

/// A folder name has the width of the shard function, and no path separator.
fn rule(text: &str) {
    let Ok(rule) = ShardFunction::parse(text) else {
        return;
    };
    let (ShardFunction::Prefix(width)
    | ShardFunction::Suffix(width)
    | ShardFunction::NextToLast(width)) = rule;

    for key in [
        "",
        "C",
        "CIQFTFEEHEDF6KLBT32BFAGLXEZL4UWFNWM4LFTLMXQBCERZ6CMLX3Y",
    ] {
        let folder = rule.folder(key);
        assert!(
            folder.len() == width
                && folder
                    .bytes()
                    .all(|b| b.is_ascii_alphanumeric() || b == b'_'),
            "{folder}"
        );
    }
}

/// A key decoded from Kubo survives a round trip.
fn identity(settings: &[u8]) {
    let Ok(key) = kubo::identity_from_config(settings) else {
        return;
    };
    let bytes = key
        .to_protobuf_encoding()
        .expect("it was read from such bytes");
    assert_eq!(
        Keypair::from_protobuf_encoding(&bytes)
            .expect("what was written is read")
            .public(),
        key.public()
    );
}

fn pins(lines: &[u8]) {
    if let Ok(pins) = read(lines) {
        assert_round_trip(&pins);
    }
}

fn read(lines: &[u8]) -> Result<Vec<Pin>, ContentError> {
    PinReader::new(lines, "the list").page(usize::MAX)
}

/// Checks that pins survive a round trip as lines of valid length.
fn assert_round_trip(pins: &[Pin]) {
    let mut lines = Vec::new();
    for pin in pins {
        let line = serde_json::to_vec(&PinRow::from(pin)).expect("plain data becomes JSON");
        assert!(line.len() < MAX_LINE_BYTES, "{} bytes", line.len());
        lines.extend(line);
        lines.push(b'\n');
    }
    assert_eq!(read(&lines).expect("what was written is read"), pins);
}
