//! External sort of directory entries by the hash of their name, the order in which HAMT shards are
//! built. Entries are packed in memory and spill to an unnamed temporary file, so that memory does
//! not grow with the directory.

use std::{
    cmp::Ordering, collections::BinaryHeap, fs::File, io, os::unix::fs::FileExt, path::Path,
    sync::Arc,
};

use ipfs_kit_base::{
    Cid,
    dag::{hamt::hash_name, read::DirEntry},
};

/// Bytes per read of a spilled run.
const READ_BYTES: usize = 32 * 1024;
/// Header of a record: name hash, DAG size, lengths of CID and name.
const HEADER_BYTES: usize = 8 + 8 + 1 + 2;
/// Maximum bytes of a record: a CID of a 128-byte digest and a name of 255 bytes.
const MAX_RECORD_BYTES: usize = HEADER_BYTES + 160 + 255;

/// The file for sorted runs. It has no name, so the system removes it when the process ends.
#[derive(Debug)]
pub(super) struct SpillFile {
    file: Arc<File>,
    end: u64,
}

impl SpillFile {
    pub(super) fn new(dir: &Path) -> io::Result<Self> {
        Ok(SpillFile {
            file: Arc::new(tempfile::tempfile_in(dir)?),
            end: 0,
        })
    }
}

/// Collects entries in any order.
#[derive(Debug, Default)]
pub(super) struct EntrySorter {
    /// Packed [`Record`]s that have not been spilled.
    records: Vec<u8>,
    /// The offset of each record in `records`.
    starts: Vec<u32>,
    /// The start and end offset of each sorted run in the spill file.
    runs: Vec<(u64, u64)>,
    payload: u64,
}

impl EntrySorter {
    /// Adds an entry and returns the bytes of memory that it takes.
    pub(super) fn push(&mut self, name: &[u8], cid: &Cid, tsize: u64) -> usize {
        let start = self.records.len();
        self.payload += (cid.encoded_len() + name.len()) as u64;
        self.starts.push(start as u32);

        self.records
            .extend_from_slice(&hash_name(name).to_be_bytes());
        self.records.extend_from_slice(&tsize.to_le_bytes());
        self.records.push(cid.encoded_len() as u8);
        self.records
            .extend_from_slice(&(name.len() as u16).to_le_bytes());
        // Writing to memory cannot fail.
        let _ = cid.write_bytes(&mut self.records);
        self.records.extend_from_slice(name);
        self.records.len() - start + size_of::<u32>()
    }

    /// Bytes of memory in use.
    pub(super) fn memory(&self) -> usize {
        self.records.len() + self.starts.len() * size_of::<u32>()
    }

    /// Bytes of all names and CIDs.
    pub(super) fn payload(&self) -> u64 {
        self.payload
    }

    fn sort(&mut self) {
        let records = &self.records;
        let key = |start: &u32| Record::at(records, *start as usize).map(|record| record.key());
        self.starts.sort_unstable_by(|a, b| key(a).cmp(&key(b)));
    }

    /// Writes the entries in memory to the file as one sorted run.
    pub(super) fn spill(&mut self, to: &mut SpillFile) -> io::Result<()> {
        if self.starts.is_empty() {
            return Ok(());
        }
        self.sort();

        let begin = to.end;
        let mut out = Vec::with_capacity(READ_BYTES + MAX_RECORD_BYTES);
        for start in &self.starts {
            if let Some(record) = Record::at(&self.records, *start as usize) {
                out.extend_from_slice(record.bytes);
            }
            if out.len() >= READ_BYTES {
                to.file.write_all_at(&out, to.end)?;
                to.end += out.len() as u64;
                out.clear();
            }
        }
        to.file.write_all_at(&out, to.end)?;
        to.end += out.len() as u64;

        self.runs.push((begin, to.end));
        self.records = Vec::new();
        self.starts = Vec::new();
        Ok(())
    }

    /// All entries, sorted by hash, then by name.
    pub(super) fn sorted(mut self, from: Option<&SpillFile>) -> io::Result<SortedEntries> {
        self.sort();
        let mut sources = vec![Run::Memory {
            records: self.records,
            starts: self.starts.into_iter(),
        }];
        if let Some(spill) = from {
            let runs = self.runs.into_iter();
            sources.extend(runs.map(|(offset, end)| Run::File {
                file: spill.file.clone(),
                offset,
                end,
                buffer: Vec::new(),
                consumed: 0,
            }));
        }

        let mut sorted = SortedEntries {
            sources,
            heads: BinaryHeap::new(),
        };
        for source in 0..sorted.sources.len() {
            sorted.refill(source)?;
        }
        Ok(sorted)
    }
}

/// A record in its packed form.
struct Record<'a> {
    bytes: &'a [u8],
    cid: &'a [u8],
    name: &'a [u8],
}

impl<'a> Record<'a> {
    /// The record at `start`; `None` when it is incomplete.
    fn at(bytes: &'a [u8], start: usize) -> Option<Self> {
        let rest = bytes.get(start..)?;
        let cid_len = usize::from(*rest.get(16)?);
        let name_len = usize::from(u16::from_le_bytes(
            rest.get(17..HEADER_BYTES)?.try_into().ok()?,
        ));
        let name_at = HEADER_BYTES + cid_len;
        let end = HEADER_BYTES + cid_len + name_len;
        Some(Record {
            bytes: rest.get(..end)?,
            cid: &rest[HEADER_BYTES..name_at],
            name: &rest[name_at..end],
        })
    }

    fn key(&self) -> (&'a [u8], &'a [u8]) {
        (&self.bytes[..8], self.name)
    }

    fn tsize(&self) -> u64 {
        self.bytes[8..16].try_into().map_or(0, u64::from_le_bytes)
    }
}

/// A sorted sequence of records.
enum Run {
    Memory {
        records: Vec<u8>,
        starts: std::vec::IntoIter<u32>,
    },
    File {
        file: Arc<File>,
        offset: u64,
        end: u64,
        buffer: Vec<u8>,
        consumed: usize,
    },
}

impl Run {
    fn next(&mut self) -> io::Result<Option<HeapItem>> {
        let head = |record: Record<'_>| {
            let cid = Cid::try_from(record.cid)
                .map_err(|e| io::Error::other(format!("invalid CID in the spill file: {e}")))?;
            let hash = record.bytes[..8].try_into().map_or(0, u64::from_be_bytes);
            Ok(HeapItem {
                hash,
                entry: DirEntry {
                    name: record.name.to_vec(),
                    cid,
                    tsize: record.tsize(),
                },
                source: 0,
            })
        };

        match self {
            Run::Memory { records, starts } => starts
                .next()
                .and_then(|start| Record::at(records, start as usize))
                .map(head)
                .transpose(),
            Run::File {
                file,
                offset,
                end,
                buffer,
                consumed,
            } => {
                if Record::at(buffer, *consumed).is_none() && *offset < *end {
                    buffer.drain(..*consumed);
                    *consumed = 0;
                    let kept = buffer.len();
                    let more = READ_BYTES.min((*end - *offset) as usize);
                    buffer.resize(kept + more, 0);
                    file.read_exact_at(&mut buffer[kept..], *offset)?;
                    *offset += more as u64;
                }

                match Record::at(buffer, *consumed) {
                    Some(record) => {
                        *consumed += record.bytes.len();
                        head(record).map(Some)
                    }
                    None if *consumed == buffer.len() => Ok(None),
                    None => Err(io::Error::other("the spill file ends within a record")),
                }
            }
        }
    }
}

/// The next entry of the run with the index `source`.
struct HeapItem {
    hash: u64,
    entry: DirEntry,
    source: usize,
}

impl Ord for HeapItem {
    // Reversed, as the heap returns the largest item first.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.hash, &other.entry.name).cmp(&(self.hash, &self.entry.name))
    }
}

impl PartialOrd for HeapItem {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for HeapItem {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for HeapItem {}

/// Merges the sorted runs in memory and in the file.
pub(super) struct SortedEntries {
    sources: Vec<Run>,
    heads: BinaryHeap<HeapItem>,
}

impl SortedEntries {
    fn refill(&mut self, source: usize) -> io::Result<()> {
        if let Some(head) = self.sources[source].next()? {
            self.heads.push(HeapItem { source, ..head });
        }
        Ok(())
    }
}

impl Iterator for SortedEntries {
    type Item = io::Result<DirEntry>;

    fn next(&mut self) -> Option<Self::Item> {
        let head = self.heads.pop()?;
        Some(self.refill(head.source).map(|()| head.entry))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use ipfs_kit_base::{Block, Codec, Hash};

    use super::*;

    proptest! {
        /// All entries are returned once and in order, wherever the sorter spills.
        #[test]
        fn spilled_or_not_all_come_back_in_order(
            names in proptest::collection::vec(
                (proptest::collection::vec(any::<u8>(), 1..40), any::<bool>()),
                0..200,
            ),
        ) {
            let dir = tempfile::tempdir().unwrap();
            let mut spill = SpillFile::new(dir.path()).unwrap();
            let mut entries = EntrySorter::default();
            let mut expected = Vec::new();
            for (i, (name, flush)) in names.into_iter().enumerate() {
                let hash = if i % 2 == 0 { Hash::Sha2_256 } else { Hash::Identity };
                let cid = *Block::new(Codec::Raw, hash, name.clone()).unwrap().cid();
                let before = entries.memory();
                prop_assert_eq!(entries.push(&name, &cid, i as u64), entries.memory() - before);
                expected.push((hash_name(&name), name, i as u64, cid));
                if flush {
                    entries.spill(&mut spill).unwrap();
                    prop_assert_eq!(entries.memory(), 0);
                }
            }

            expected.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
            let sorted: Vec<DirEntry> = entries.sorted(Some(&spill)).unwrap().map(Result::unwrap).collect();
            prop_assert_eq!(sorted.len(), expected.len());
            for (entry, (_, name, ..)) in sorted.iter().zip(&expected) {
                prop_assert_eq!(&entry.name, name);
            }
            let mut got: Vec<_> = sorted.into_iter().map(|e| (e.tsize, e.cid, e.name)).collect();
            let mut wanted: Vec<_> =
                expected.into_iter().map(|(_, name, tsize, cid)| (tsize, cid, name)).collect();
            got.sort_by_key(|e| e.0);
            wanted.sort_by_key(|e| e.0);
            prop_assert_eq!(got, wanted);
        }
    }
}
