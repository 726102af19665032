//! The file format of snapshots: checksummed frames, written from one read view of the state.
//!
//! A file is the magic, then frames of (u32 length, u32 CRC-32, body), big-endian. The first body
//! is the metadata, the last the SHA2-256 of all tables; between them rows of (u8 length, table,
//! u32 length, u32 length, key, value). `IPKSNAP1` has a fixed list of tables, `IPKSNAP2` names its
//! own in the metadata, so that a later table changes neither the hash of an older file nor what
//! can be read of it.

use std::{
    fs::File,
    io::{self, BufReader, BufWriter, Read, Write},
    path::Path,
};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use ipfs_kit_base::cbor;
use ipfs_kit_store::{Batch, Kv};

use crate::{
    raft::{
        state_machine::{APPLIED, Applied, RAFT_TABLE},
        stored,
        types::{MAX_RECORD_BYTES, SnapshotMetaOf, decode_small},
    },
    state::{STATE_TABLES, reader::hash_row},
};

pub(super) const MAGIC_1: &[u8; 8] = b"IPKSNAP1";
pub(super) const MAGIC_2: &[u8; 8] = b"IPKSNAP2";
// The kinds of frames.
pub(super) const META: u8 = 0;
pub(super) const ROWS: u8 = 1;
pub(super) const END: u8 = 2;
/// The size at which a frame of rows is written, in bytes.
pub(super) const FRAME_BYTES: usize = 256 * 1024;
/// Largest frame read, in bytes: the last row of a frame may exceed [`FRAME_BYTES`].
const MAX_FRAME_BYTES: usize = FRAME_BYTES + MAX_RECORD_BYTES + 1024 * 1024;
/// Most tables a snapshot may name.
const MAX_TABLES: usize = 256;
/// Bytes written between two checks of the free disk space.
const SPACE_CHECK_BYTES: usize = 4 * 1024 * 1024;

/// The tables of `IPKSNAP1` in their order. Frozen: its hash covers the empty ones too.
pub(super) static TABLES_1: [&str; 11] = [
    "meta",
    "members",
    "member_peers",
    "settings",
    "tasks",
    "task_states",
    "task_ends",
    "pins",
    "pin_cids",
    "replies",
    "reply_times",
];

/// The version of the file format: `IPKSNAP1` or `IPKSNAP2`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    One,
    Two,
}

/// The first frame of `IPKSNAP2`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Head {
    /// The snapshot's metadata.
    #[serde(with = "stored")]
    pub meta: SnapshotMetaOf,
    /// The tables, in the order of the rows and the hash.
    pub tables: Vec<String>,
}

impl Head {
    pub(super) fn new(meta: &SnapshotMetaOf, tables: &[&str]) -> Self {
        Head {
            meta: meta.clone(),
            tables: tables.iter().map(|table| (*table).to_owned()).collect(),
        }
    }
}

pub(super) fn damaged(reason: impl Into<String>) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("damaged snapshot: {}", reason.into()),
    )
}

/// The hash of a state: the name of every table in order, each followed by its rows.
pub(super) struct StateHash<'t, T> {
    hash: Sha256,
    tables: &'t [T],
    /// The number of tables whose names are hashed.
    hashed_tables: usize,
}

impl<'t, T: AsRef<str>> StateHash<'t, T> {
    pub(super) fn new(tables: &'t [T]) -> Self {
        StateHash {
            hash: Sha256::new(),
            tables,
            hashed_tables: 0,
        }
    }

    /// Adds a row and returns its table's index; none if the table is unknown or precedes that of
    /// the last row.
    pub(super) fn row(&mut self, table: &[u8], key: &[u8], value: &[u8]) -> Option<usize> {
        while self.hashed_tables == 0
            || self.tables[self.hashed_tables - 1].as_ref().as_bytes() != table
        {
            let next = self.tables.get(self.hashed_tables)?;
            hash_row(&mut self.hash, next.as_ref().as_bytes(), &[]);
            self.hashed_tables += 1;
        }
        hash_row(&mut self.hash, key, value);
        Some(self.hashed_tables - 1)
    }

    pub(super) fn finish(mut self) -> [u8; 32] {
        for table in &self.tables[self.hashed_tables..] {
            hash_row(&mut self.hash, table.as_ref().as_bytes(), &[]);
        }
        self.hash.finalize().into()
    }
}

pub(super) fn write_frame(out: &mut impl Write, kind: u8, body: &[u8]) -> io::Result<()> {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&[kind]);
    crc.update(body);
    let len = u32::try_from(body.len() + 1).map_err(|_| damaged("a frame exceeds 4 GiB"))?;

    out.write_all(&len.to_be_bytes())?;
    out.write_all(&crc.finalize().to_be_bytes())?;
    out.write_all(&[kind])?;
    out.write_all(body)
}

/// Reads and checks one frame; returns its kind and body.
fn read_frame(from: &mut impl Read) -> io::Result<(u8, Vec<u8>)> {
    let mut len = [0; 4];
    let mut crc = [0; 4];
    from.read_exact(&mut len)?;
    from.read_exact(&mut crc)?;

    let len = u32::from_be_bytes(len) as usize;
    if len == 0 || len > MAX_FRAME_BYTES {
        return Err(damaged(format!("invalid frame length {len}")));
    }

    let mut body = vec![0; len];
    from.read_exact(&mut body)?;
    if crc32fast::hash(&body) != u32::from_be_bytes(crc) {
        return Err(damaged("a checksum does not match"));
    }

    let kind = body.remove(0);
    Ok((kind, body))
}

pub(super) fn write_row(rows: &mut Vec<u8>, table: &str, key: &[u8], value: &[u8]) {
    rows.push(table.len() as u8);
    rows.extend_from_slice(table.as_bytes());
    rows.extend_from_slice(&(key.len() as u32).to_be_bytes());
    rows.extend_from_slice(&(value.len() as u32).to_be_bytes());
    rows.extend_from_slice(key);
    rows.extend_from_slice(value);
}

/// Writes the state of `kv` durably to `path`, calling `check_space` regularly to check the free
/// disk space. Blocks.
pub(super) fn write(
    kv: &dyn Kv,
    path: &Path,
    check_space: &dyn Fn() -> io::Result<()>,
) -> io::Result<SnapshotMetaOf> {
    write_as(Format::Two, &STATE_TABLES, kv, path, check_space)?
        .ok_or_else(|| damaged("the store returned its tables out of order"))
}

/// [`write()`] in one format; `None` if that format lacks a table with rows. `live` are the tables
/// of the state.
pub(super) fn write_as(
    format: Format,
    live: &[&str],
    kv: &dyn Kv,
    path: &Path,
    check_space: &dyn Fn() -> io::Result<()>,
) -> io::Result<Option<SnapshotMetaOf>> {
    let (magic, tables) = match format {
        Format::One => (MAGIC_1, &TABLES_1[..]),
        Format::Two => (MAGIC_2, live),
    };
    let encode = |meta: &SnapshotMetaOf| match format {
        Format::One => stored::encode(meta),
        Format::Two => cbor::to_vec(&Head::new(meta, tables)),
    };

    let mut out = BufWriter::with_capacity(FRAME_BYTES, File::create(path)?);
    out.write_all(magic)?;

    let mut meta: Option<SnapshotMetaOf> = None;
    let mut rows = Vec::with_capacity(FRAME_BYTES + 4096);
    let mut hash = StateHash::new(tables);
    let mut unchecked_bytes = 0;
    let mut unsupported = false;
    let all: Vec<&str> = [RAFT_TABLE]
        .into_iter()
        .chain(live.iter().copied())
        .collect();
    let dumped = kv.dump(&all, &mut |table, key, value| {
        // `RAFT_TABLE` comes first: a state with rows has the record of the last applied entry.
        if table == RAFT_TABLE {
            if key == APPLIED {
                let applied: Applied = decode_small(value)?;
                let found = SnapshotMetaOf {
                    last_log_id: applied.last,
                    last_membership: applied.membership,
                };
                write_frame(&mut out, META, &encode(&found))?;
                meta = Some(found);
            }
            return Ok(());
        }

        if hash.row(table.as_bytes(), key, value).is_none() {
            unsupported = true;
            return Err(io::Error::other("the format does not support this table"));
        }
        write_row(&mut rows, table, key, value);
        if rows.len() >= FRAME_BYTES {
            unchecked_bytes += rows.len();
            if unchecked_bytes >= SPACE_CHECK_BYTES {
                check_space()?;
                unchecked_bytes = 0;
            }
            write_frame(&mut out, ROWS, &rows)?;
            rows.clear();
        }
        Ok(())
    });
    if unsupported {
        return Ok(None);
    }
    dumped.map_err(io::Error::other)?;

    let meta = match meta {
        Some(meta) => meta,
        None if hash.hashed_tables == 0 => {
            let empty = SnapshotMetaOf::default();
            write_frame(&mut out, META, &encode(&empty))?;
            empty
        }
        None => return Err(damaged("the record of the last applied entry is missing")),
    };

    if !rows.is_empty() {
        write_frame(&mut out, ROWS, &rows)?;
    }
    write_frame(&mut out, END, &hash.finish())?;
    out.into_inner()
        .map_err(io::IntoInnerError::into_error)?
        .sync_all()?;
    Ok(Some(meta))
}

/// Reads the metadata of a snapshot.
pub(super) fn meta(path: &Path) -> io::Result<SnapshotMetaOf> {
    Ok(open_frames(&mut BufReader::new(File::open(path)?))?.0)
}

/// Reads the hash at the end of a snapshot of `bytes` bytes; hash and size identify the file.
pub(super) fn hash(file: &File, bytes: u64) -> io::Result<[u8; 32]> {
    use std::os::unix::fs::FileExt;
    let mut hash = [0; 32];
    let at = bytes
        .checked_sub(32)
        .ok_or_else(|| damaged("the file is truncated"))?;
    file.read_exact_at(&mut hash, at)?;
    Ok(hash)
}

/// Reads the metadata and the names of the tables.
fn open_frames(from: &mut impl Read) -> io::Result<(SnapshotMetaOf, Vec<String>)> {
    let mut magic = [0; 8];
    from.read_exact(&mut magic)?;
    let format = match &magic {
        MAGIC_1 => Format::One,
        MAGIC_2 => Format::Two,
        _ => return Err(damaged("unknown file format")),
    };

    match (read_frame(from)?, format) {
        ((META, body), Format::One) => Ok((
            decode_small(&body)?,
            TABLES_1.iter().map(|table| (*table).to_owned()).collect(),
        )),
        ((META, body), Format::Two) => {
            let head: Head =
                cbor::from_slice(&body, MAX_RECORD_BYTES).map_err(|e| damaged(e.to_string()))?;
            if head.tables.len() > MAX_TABLES {
                return Err(damaged(format!("too many tables ({})", head.tables.len())));
            }
            Ok((head.meta, head.tables))
        }
        _ => Err(damaged("the metadata is missing")),
    }
}

/// Checks the whole file. Blocks.
pub(crate) fn check(path: &Path) -> io::Result<SnapshotMetaOf> {
    check_from(&mut File::open(path)?)
}

/// [`check`] for any reader of the file's bytes.
pub(super) fn check_from(from: &mut impl Read) -> io::Result<SnapshotMetaOf> {
    read_from(
        &mut BufReader::with_capacity(FRAME_BYTES, from),
        &STATE_TABLES,
        |_, _, _| {},
    )
}

/// Checks the whole file and returns the batch that replaces the state by it. Blocks.
pub(super) fn load(path: &Path) -> io::Result<(SnapshotMetaOf, Batch)> {
    let mut batch = Batch::new();
    for table in STATE_TABLES {
        batch.clear(table);
    }

    let mut from = BufReader::with_capacity(FRAME_BYTES, File::open(path)?);
    let meta = read_from(&mut from, &STATE_TABLES, |table, key, value| {
        batch.put(table, key, value)
    })?;

    let applied = Applied {
        last: meta.last_log_id,
        membership: meta.last_membership.clone(),
    };
    batch.put(RAFT_TABLE, APPLIED, cbor::to_vec(&applied));
    Ok((meta, batch))
}

/// Checks a whole snapshot, and passes the table, key and value of each row to `each`. Blocks.
pub fn read_rows(
    from: &mut impl Read,
    each: impl FnMut(&'static str, &[u8], &[u8]),
) -> io::Result<()> {
    read_from(from, &STATE_TABLES, each).map(drop)
}

/// Reads all rows; `live` are the tables of this version.
pub(super) fn read_from(
    from: &mut impl Read,
    live: &[&'static str],
    mut each: impl FnMut(&'static str, &[u8], &[u8]),
) -> io::Result<SnapshotMetaOf> {
    let (meta, tables) = open_frames(from)?;
    let known: Vec<Option<&'static str>> = tables
        .iter()
        .map(|table| live.iter().copied().find(|name| name == table))
        .collect();

    let mut hash = StateHash::new(&tables);
    loop {
        let (kind, body) = read_frame(from)?;
        match kind {
            ROWS => {
                let mut rest = &body[..];
                while !rest.is_empty() {
                    let RawRow { name, key, value } =
                        take_row(&mut rest).ok_or_else(|| damaged("a row is truncated"))?;
                    let at = hash
                        .row(name, key, value)
                        .ok_or_else(|| damaged("a row belongs to an unexpected table"))?;
                    let Some(table) = known[at] else {
                        let text = format!(
                            "the snapshot has an unknown table {:?}; use a newer ipfs-kit",
                            tables[at]
                        );
                        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
                    };
                    each(table, key, value);
                }
            }
            END => {
                if hash.finish()[..] != body[..] {
                    return Err(damaged("the hash of the state does not match"));
                }
                return Ok(meta);
            }
            _ => return Err(damaged(format!("unknown frame kind {kind}"))),
        }
    }
}

/// A row borrowed from the body of a frame.
struct RawRow<'a> {
    /// The name of the row's table.
    name: &'a [u8],
    key: &'a [u8],
    value: &'a [u8],
}

/// Splits the next row off `rest`; `None` if it is truncated.
fn take_row<'a>(rest: &mut &'a [u8]) -> Option<RawRow<'a>> {
    let (&len, tail) = rest.split_first()?;
    let (name, tail) = tail.split_at_checked(usize::from(len))?;
    let (lens, tail) = tail.split_at_checked(8)?;
    let key_len = u32::from_be_bytes(lens[..4].try_into().ok()?) as usize;
    let value_len = u32::from_be_bytes(lens[4..].try_into().ok()?) as usize;
    let (key, tail) = tail.split_at_checked(key_len)?;
    let (value, tail) = tail.split_at_checked(value_len)?;

    *rest = tail;
    Some(RawRow { name, key, value })
}
