//! The fuzz target of snapshot files.

use std::io;

use ipfs_kit_base::{cbor, fuzz::Input};

use super::format::{
    END, Head, MAGIC_1, MAGIC_2, META, ROWS, StateHash, TABLES_1, read_from, write_frame, write_row,
};
use crate::{
    raft::{
        stored,
        types::{SnapshotMetaOf, decode_small},
    },
    state::STATE_TABLES,
};

fn read(bytes: &[u8], each: impl FnMut(&'static str, &[u8], &[u8])) -> io::Result<SnapshotMetaOf> {
    read_from(&mut &bytes[..], &STATE_TABLES, each)
}

/// Entry point of the fuzz target: reading any file of frames terminates, and a valid file returns
/// the rows that were written.
pub(crate) fn fuzz(data: &[u8]) {
    let frame = |kind, body: &[u8]| {
        let mut out = Vec::new();
        write_frame(&mut out, kind, body).expect("writing to memory cannot fail");
        out
    };
    let _ = read(data, |_, _, _| {});

    let mut input = Input(data);
    let (magic, meta, is_valid) = match input.byte() {
        0 => {
            let meta = input.counted().to_vec();
            let is_valid = decode_small::<SnapshotMetaOf>(&meta).is_ok();
            (MAGIC_1, meta, is_valid)
        }
        2 => (MAGIC_2, input.counted().to_vec(), false),
        3 => (
            MAGIC_2,
            cbor::to_vec(&Head::new(&SnapshotMetaOf::default(), &TABLES_1)),
            true,
        ),
        _ => (MAGIC_1, stored::encode(&SnapshotMetaOf::default()), true),
    };
    let start = [&magic[..], &frame(META, &meta)].concat();

    // Frames of any kind with any body.
    let mut any = start.clone();
    let mut pieces = Input(input.0);
    while !pieces.is_empty() {
        let kind = pieces.byte() % 4;
        any.extend(frame(kind, pieces.counted()));
    }
    let _ = read(&any, |_, _, _| {});

    // Well-formed rows, which must be read back.
    let mut rows = Vec::new();
    let mut expected = Vec::new();
    let mut hash = StateHash::new(&TABLES_1);
    let mut at = 0;
    while !input.is_empty() {
        at = (at + usize::from(input.byte() % 3)).min(TABLES_1.len() - 1);
        let name = TABLES_1[at];
        let key = input.counted();
        let value = input.counted();
        hash.row(name.as_bytes(), key, value)
            .expect("tables in their order");
        write_row(&mut rows, name, key, value);
        expected.push((name, key.to_vec(), value.to_vec()));
    }

    let file = [start, frame(ROWS, &rows), frame(END, &hash.finish())].concat();
    let mut found = Vec::new();
    let outcome = read(&file, |table, key, value| {
        found.push((table, key.to_vec(), value.to_vec()))
    });
    if is_valid {
        outcome.expect("a whole file is read");
        assert_eq!(found, expected);
    }
}
