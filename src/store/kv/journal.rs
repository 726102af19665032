//! A journal beside a redb file: an immediate commit is one write and one sync here, instead of
//! several page writes in redb. The journal restarts from its beginning whenever redb's own file
//! has been synced.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
};

use ipfs_kit_base::random;

use super::Op;
use crate::{
    StoreError,
    encoding::{u32_at, u64_at},
    files::sync_dir,
    frames,
};

/// Length of the file, in bytes.
const FILE_BYTES: usize = 256 << 10;
/// First bytes of a frame.
const MAGIC: [u8; 4] = *b"JNL1";
/// The redb table with the [`JournalMark`].
pub(super) const TABLE: &str = "journal";
/// The key of the mark's row.
pub(super) const KEY: &[u8] = b"mark";

// The first byte of an encoded change.
const OP_PUT: u8 = 1;
const OP_DELETE: u8 = 2;
const OP_CLEAR: u8 = 3;

/// The valid frames: those with this salt and consecutive numbers from `next` on, from the start of
/// the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct JournalMark {
    salt: u64,
    next: u64,
}

impl JournalMark {
    pub(super) fn decode(bytes: &[u8]) -> Option<JournalMark> {
        (bytes.len() == 16).then(|| JournalMark {
            salt: u64_at(bytes, 0),
            next: u64_at(bytes, 8),
        })
    }

    fn encode(self) -> Vec<u8> {
        [self.salt.to_le_bytes(), self.next.to_le_bytes()].concat()
    }
}

/// The valid frames of a journal.
struct Replayed {
    ops: Vec<Op>,
    /// Sequence number of the next frame.
    next: u64,
    /// Offset at which the valid frames end.
    end: usize,
}

/// A journal. Its owner stores the mark in redb.
pub(super) struct Journal {
    file: File,
    mark: JournalMark,
    /// Sequence number of the next frame.
    next: u64,
    /// Offset of the next frame.
    end: usize,
    /// Whether redb must be synced before frames can be appended.
    behind: bool,
    /// A sync has failed: the state of the disk is unknown, and nothing more is written here.
    broken: bool,
    /// The frame that [`Journal::append`] writes next.
    frame: Vec<u8>,
}

impl Journal {
    /// Opens the journal of a redb file with this `mark`; returns the changes that redb lacks, in
    /// order. Without a mark a new journal is created, unless one with data exists.
    pub(super) fn open(
        path: &Path,
        mark: Option<JournalMark>,
    ) -> Result<(Journal, Vec<Op>), StoreError> {
        let io = StoreError::io("opening a journal");
        let damaged = |(offset, reason): (usize, &str)| StoreError::Damaged {
            what: path.display().to_string(),
            offset: offset as u64,
            reason: format!("{reason}; restore it and the redb file beside it from one backup"),
        };

        if mark.is_none() {
            // A journal is written only after its mark is durable.
            let written = match File::open(path) {
                Ok(old) => read(&old).map_err(&io)?.iter().any(|byte| *byte != 0),
                Err(e) if e.kind() == io::ErrorKind::NotFound => false,
                Err(e) => return Err(io(e)),
            };
            if written {
                return Err(damaged((
                    0,
                    "the redb file beside it does not refer to this journal",
                )));
            }
            create_zeroed(path).map_err(&io)?;
        }

        let file = match OpenOptions::new().read(true).write(true).open(path) {
            Ok(file) => file,
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                return Err(damaged((0, "it is missing")));
            }
            Err(e) => return Err(io(e)),
        };

        let (ops, next) = match mark {
            Some(mark) => {
                let Replayed { ops, next, .. } =
                    replay(&read(&file).map_err(&io)?, mark).map_err(damaged)?;
                if file.metadata().map_err(&io)?.len() != FILE_BYTES as u64 {
                    return Err(damaged((0, "its length is wrong")));
                }
                (ops, next)
            }
            None => (Vec::new(), 0),
        };

        let behind = mark.is_none() || !ops.is_empty();
        let mark = mark.unwrap_or_else(|| JournalMark {
            salt: random::u64(),
            next: 0,
        });
        Ok((
            Journal {
                file,
                mark,
                next,
                end: 0,
                behind,
                broken: false,
                frame: Vec::new(),
            },
            ops,
        ))
    }

    /// Whether redb must be synced before frames can be appended.
    pub(super) fn is_behind(&self) -> bool {
        self.behind
    }

    /// Encodes `ops` for [`Journal::append`]; false if they must be committed to redb instead.
    pub(super) fn frame(&mut self, ops: &[Op]) -> bool {
        if self.behind || self.broken {
            return false;
        }

        self.frame.clear();
        self.frame.resize(frames::HEAD_BYTES, 0);
        ops.iter().all(|op| {
            encode(op, &mut self.frame);
            self.end + self.frame.len() <= FILE_BYTES
        })
    }

    /// Writes the frame; durable on return. After an error the frame is void once redb has been
    /// synced.
    pub(super) fn append(&mut self) -> io::Result<()> {
        frames::seal(&mut self.frame, MAGIC, self.next, self.mark.salt);
        self.next += 1;

        // Each flag is set before the step whose failure it records.
        self.behind = true;
        self.file.write_all_at(&self.frame, self.end as u64)?;
        self.broken = true;
        self.file.sync_data()?;

        self.end += self.frame.len();
        self.behind = false;
        self.broken = false;
        Ok(())
    }

    /// Records a commit that only redb has, and that may not be durable.
    pub(super) fn fall_behind(&mut self) {
        self.behind = true;
    }

    /// The row that, committed after everything else, voids all frames.
    pub(super) fn mark(&self) -> Op {
        let value = JournalMark {
            next: self.next,
            ..self.mark
        }
        .encode();
        Op::Put {
            table: TABLE.into(),
            key: KEY.into(),
            value,
        }
    }

    /// Restarts the journal from its beginning. Call it once the row of [`Journal::mark`] is
    /// durable.
    pub(super) fn reset(&mut self) {
        self.mark.next = self.next;
        self.end = 0;
        self.behind = false;
    }

    /// Makes all writes fail.
    #[cfg(test)]
    pub(super) fn fail(&mut self, path: &Path) {
        self.file = File::open(path).unwrap();
    }

    /// Checks that the file holds what was written; returns the offset of the first difference.
    pub(super) fn check(&self) -> io::Result<Result<(), usize>> {
        let bytes = read(&self.file)?;
        Ok(match replay(&bytes, self.mark) {
            Ok(replayed) if self.broken || replayed.next == self.next => Ok(()),
            Ok(replayed) => Err(replayed.end),
            Err((offset, _)) => Err(offset),
        })
    }

    /// Replaces the file; call it only when all frames are void.
    pub(super) fn recreate(&mut self, path: &Path) -> io::Result<()> {
        // If opening the new file fails, frames in the old one would be lost.
        let broken = std::mem::replace(&mut self.broken, true);
        create_zeroed(path)?;
        self.file = OpenOptions::new().read(true).write(true).open(path)?;
        self.broken = broken;
        Ok(())
    }
}

/// Reads the file; missing bytes at its end count as zeros.
fn read(file: &File) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; FILE_BYTES];
    let mut at = 0;
    while at < FILE_BYTES {
        match file.read_at(&mut bytes[at..], at as u64) {
            Ok(0) => break,
            Ok(more) => at += more,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(bytes)
}

/// Creates a file of zeros, so that appends change no metadata and each sync is one write.
fn create_zeroed(path: &Path) -> io::Result<()> {
    let tmp = path.with_extension("journal.tmp");
    let _ = fs::remove_file(&tmp);
    let file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&tmp)?;

    file.write_all_at(&vec![0; FILE_BYTES], 0)?;
    file.sync_all()?;
    fs::rename(&tmp, path)?;
    path.parent().map_or(Ok(()), sync_dir)
}

/// Decodes the valid frames. Each frame is synced before the next is written, so only the last can
/// be torn: a bad frame before a valid one is damage, returned as its offset and a reason.
fn replay(bytes: &[u8], mark: JournalMark) -> Result<Replayed, (usize, &'static str)> {
    let mut ops = Vec::new();
    let mut next = mark.next;
    let mut end = 0;
    while let Some((number, body)) = frames::open(&bytes[end..], MAGIC, mark.salt, FILE_BYTES) {
        if number != next {
            break;
        }
        decode(body, &mut ops).ok_or((end, "a frame contains an invalid change"))?;
        next += 1;
        end += frames::HEAD_BYTES + body.len();
    }

    if frames::any_from(next, &bytes[end..], MAGIC, mark.salt, FILE_BYTES) {
        return Err((end, "a bad frame precedes good ones"));
    }
    Ok(Replayed { ops, next, end })
}

fn encode(op: &Op, out: &mut Vec<u8>) {
    let (kind, key, value): (u8, &[u8], &[u8]) = match op {
        Op::Put { key, value, .. } => (OP_PUT, key, value),
        Op::Delete { key, .. } => (OP_DELETE, key, b""),
        Op::Clear { .. } => (OP_CLEAR, b"", b""),
    };

    // Table names have at most 64 bytes, keys 4 KiB, values 64 MiB.
    out.extend_from_slice(&[kind, op.table().len() as u8]);
    out.extend_from_slice(&(key.len() as u32).to_le_bytes());
    out.extend_from_slice(&(value.len() as u32).to_le_bytes());
    for part in [op.table().as_bytes(), key, value] {
        out.extend_from_slice(part);
    }
}

/// Decodes changes that fill `body` exactly.
fn decode(mut body: &[u8], ops: &mut Vec<Op>) -> Option<()> {
    /// Bytes of the kind, and of the lengths of the table name, key and value.
    const HEAD: usize = 1 + 1 + 4 + 4;

    while !body.is_empty() {
        let head = body.get(..HEAD)?;
        let table_len = usize::from(head[1]);
        let key_len = u32_at(head, 2) as usize;
        let value_len = u32_at(head, 6) as usize;

        let (table, rest) = body.get(HEAD..)?.split_at_checked(table_len)?;
        let (key, rest) = rest.split_at_checked(key_len)?;
        let (value, rest) = rest.split_at_checked(value_len)?;
        let table = str::from_utf8(table).ok()?.to_owned();

        ops.push(match head[0] {
            OP_PUT => Op::Put {
                table,
                key: key.into(),
                value: value.into(),
            },
            OP_DELETE => Op::Delete {
                table,
                key: key.into(),
            },
            OP_CLEAR => Op::Clear { table },
            _ => return None,
        });
        body = rest;
    }
    Some(())
}

/// Fuzz target: a damaged journal is refused or read up to the first bad frame, and returns only
/// written changes, in order.
#[cfg(any(fuzzing, test))]
pub(crate) fn fuzz(data: &[u8]) {
    let mut input = ipfs_kit_base::fuzz::Input(data);
    let mark = JournalMark {
        salt: 9,
        next: u64::from(input.byte()),
    };
    let _ = replay(input.0, mark);

    let mut bytes = Vec::new();
    let mut written = Vec::new();
    for number in 0..u64::from(input.byte() % 8) {
        let mut frame = vec![0; frames::HEAD_BYTES];
        for _ in 0..input.byte() % 4 {
            let kind = input.byte();
            let table = String::from(["pins", "holds", "roots"][usize::from(input.byte() % 3)]);
            let op = match kind % 3 {
                0 => Op::Put {
                    table,
                    key: input.counted().into(),
                    value: input.counted().into(),
                },
                1 => Op::Delete {
                    table,
                    key: input.counted().into(),
                },
                _ => Op::Clear { table },
            };
            encode(&op, &mut frame);
            written.push(op);
        }
        frames::seal(&mut frame, MAGIC, mark.next + number, mark.salt);
        bytes.extend(frame);
    }

    let Replayed { ops, .. } =
        replay(&bytes, mark).unwrap_or_else(|(offset, reason)| panic!("{offset}: {reason}"));
    assert_eq!(ops, written);

    for _ in 0..input.byte() % 3 {
        let at = usize::from(input.short());
        let to = input.byte();
        if let Some(byte) = bytes.get_mut(at) {
            *byte = to;
        }
    }
    if let Ok(Replayed { ops, end, .. }) = replay(&bytes, mark) {
        assert!(written.starts_with(&ops) && end <= bytes.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &str) -> Op {
        Op::Put {
            table: "pins".into(),
            key: key.into(),
            value: key.repeat(2).into(),
        }
    }

    /// A journal with a durable mark.
    fn journal(path: &Path) -> Journal {
        let (mut journal, ops) = Journal::open(path, None).unwrap();
        assert!(
            ops.is_empty() && !journal.frame(&[put("a")]),
            "not before the mark is durable"
        );
        journal.reset();
        journal
    }

    fn append(journal: &mut Journal, ops: &[Op]) {
        assert!(journal.frame(ops));
        journal.append().unwrap();
    }

    fn reopened(path: &Path, mark: JournalMark) -> Result<Vec<Op>, StoreError> {
        Journal::open(path, Some(mark)).map(|(_, ops)| ops)
    }

    #[test]
    fn appended_changes_are_replayed_until_the_mark_moves() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.journal");
        let mut journal = journal(&path);
        let first = journal.mark;
        let other = [
            Op::Delete {
                table: "pins".into(),
                key: b"a".to_vec(),
            },
            Op::Clear {
                table: "holds".into(),
            },
        ];

        append(&mut journal, &[put("a"), put("b")]);
        append(&mut journal, &other);
        assert_eq!(
            reopened(&path, first).unwrap(),
            [&[put("a"), put("b")][..], &other].concat()
        );

        journal.reset();
        let second = journal.mark;
        assert_eq!(reopened(&path, second).unwrap(), []);
        append(&mut journal, &[put("c")]);
        assert_eq!(
            reopened(&path, second).unwrap(),
            [put("c")],
            "older frames behind it do not count"
        );

        // An older redb file is refused, and frames of another journal are ignored.
        let refused = reopened(&path, first).unwrap_err().to_string();
        assert!(
            refused.contains("x.journal") && refused.contains("one backup"),
            "{refused}"
        );
        assert_eq!(
            reopened(&path, JournalMark { salt: 1, next: 0 }).unwrap(),
            []
        );

        // The repair that docs/reference/repo.md describes for users without a backup.
        fs::write(&path, vec![0; 262_144]).unwrap();
        assert_eq!(reopened(&path, second).unwrap(), []);

        fs::write(&path, b"").unwrap();
        assert!(
            reopened(&path, second)
                .unwrap_err()
                .to_string()
                .contains("length")
        );

        fs::remove_file(&path).unwrap();
        assert!(
            reopened(&path, second)
                .unwrap_err()
                .to_string()
                .contains("missing")
        );
    }

    #[test]
    #[ignore = "slow; .ci/run slow runs it"]
    fn a_torn_tail_is_ignored_and_other_damage_detected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.journal");
        let mut journal = journal(&path);
        append(&mut journal, &[put("a")]);
        let torn = journal.end;
        append(&mut journal, &[put("b")]);
        let whole = fs::read(&path).unwrap();

        for bit in 0..journal.end * 8 {
            let mut bytes = whole.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, &bytes).unwrap();
            // The process that wrote the frames detects damage in either.
            assert_eq!(
                journal_of(&path, &journal).check().unwrap(),
                Err(if bit / 8 < torn { 0 } else { torn })
            );
            match reopened(&path, journal.mark) {
                Ok(ops) => assert!(bit / 8 >= torn && ops == [put("a")], "bit {bit}"),
                Err(e) => assert!(
                    bit / 8 < torn && e.to_string().contains("byte 0"),
                    "bit {bit}: {e}"
                ),
            }
        }
    }

    /// The same journal, with the current file.
    fn journal_of(path: &Path, of: &Journal) -> Journal {
        let file = File::open(path).unwrap();
        Journal {
            file,
            mark: of.mark,
            next: of.next,
            end: of.end,
            behind: false,
            broken: false,
            frame: Vec::new(),
        }
    }

    #[test]
    fn a_full_or_outdated_journal_waits_for_a_redb_sync() {
        let dir = tempfile::tempdir().unwrap();
        let mut journal = journal(&dir.path().join("x.journal"));
        let large = Op::Put {
            table: "pins".into(),
            key: b"k".to_vec(),
            value: vec![7; 100 << 10],
        };
        assert!(
            !journal.frame(&vec![large.clone(); 3]),
            "more than it can ever hold"
        );

        append(&mut journal, std::slice::from_ref(&large));
        append(&mut journal, std::slice::from_ref(&large));
        assert!(!journal.frame(std::slice::from_ref(&large)));
        assert!(journal.frame(&[put("a")]));

        journal.reset();
        assert!(journal.frame(&[large]));
        journal.fall_behind();
        assert!(!journal.frame(&[put("a")]));
        journal.reset();
        assert!(journal.frame(&[put("a")]));
    }
}
