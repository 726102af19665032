//! Scanning of segment files: reads all records and resynchronises after damage.

use std::{fs::File, io};

use rustix::io::{Errno, pread};

use super::{
    Damage,
    record::{self, MAGIC, MAX_RECORD_BYTES, RECORD_BYTES, RecordHead, RecordKind},
};

/// Read size, in bytes.
const READ_BYTES: usize = 4 << 20;
/// Size of the pages that are skipped after an I/O error.
const PAGE_BYTES: u64 = 4096;
/// With more unreadable pages than this, the disk counts as failed.
const MAX_UNREADABLE_PAGES: usize = 1024;

/// A record found in a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FoundRecord {
    pub kind: RecordKind,
    pub offset: u32,
    pub meta_len: u32,
    pub data_len: u32,
    /// Multihash of the stored or removed block.
    pub hash: Vec<u8>,
}

impl FoundRecord {
    /// Where the record ends.
    pub(super) fn end(&self) -> u64 {
        u64::from(self.offset)
            + RECORD_BYTES as u64
            + u64::from(self.meta_len)
            + u64::from(record::stored_len(self.data_len))
    }
}

/// Result of a scan.
#[derive(Debug, Default)]
pub(super) struct SegmentScan {
    pub found: Vec<FoundRecord>,
    pub damage: Vec<Damage>,
    /// End of the last valid record.
    pub end: u64,
    /// Whether the disk failed to read parts of the segment; they may be readable later.
    pub unreadable: bool,
}

/// A sliding read buffer over a file. Pages that the disk cannot read are zeros, so a bad sector
/// damages only its own records.
pub(super) struct Window<'a> {
    file: &'a File,
    start: u64,
    buffer: Vec<u8>,
    read_bytes: usize,
    unreadable: UnreadablePages,
}

/// Pages that the disk could not read: their number, and the end of the last one, to count each
/// once.
#[derive(Clone, Copy, Debug, Default)]
struct UnreadablePages {
    pages: usize,
    end: u64,
}

impl<'a> Window<'a> {
    pub(super) fn new(file: &'a File, read_bytes: usize) -> Self {
        Window {
            file,
            start: 0,
            buffer: Vec::new(),
            read_bytes,
            unreadable: UnreadablePages::default(),
        }
    }

    /// Whether any page was unreadable.
    pub(super) fn has_unreadable(&self) -> bool {
        self.unreadable.pages > 0
    }

    /// `len` bytes from `at` on, or fewer at the end of the file.
    pub(super) fn get(&mut self, at: u64, len: usize) -> io::Result<&[u8]> {
        let bytes = self.ahead(at, len)?;
        Ok(&bytes[..bytes.len().min(len)])
    }

    /// All buffered bytes from `at` on: at least `len`, or fewer at the end of the file.
    fn ahead(&mut self, at: u64, len: usize) -> io::Result<&[u8]> {
        let is_buffered =
            at >= self.start && at + len as u64 <= self.start + self.buffer.len() as u64;
        if !is_buffered {
            self.buffer.resize(len.max(self.read_bytes), 0);
            let n = fill(self.file, &mut self.buffer, at, &mut self.unreadable)?;
            self.buffer.truncate(n);
            self.start = at;
        }
        Ok(&self.buffer[(at - self.start) as usize..])
    }
}

/// Reads until `buffer` is full or the file ends. Blocking.
pub(super) fn read_at(file: &File, buffer: &mut [u8], at: u64) -> io::Result<usize> {
    // Starting at the limit makes every unreadable page an error.
    let mut unreadable = UnreadablePages {
        pages: MAX_UNREADABLE_PAGES,
        end: 0,
    };
    fill(file, buffer, at, &mut unreadable)
}

/// As [`read_at`], with zeros for unreadable pages, up to [`MAX_UNREADABLE_PAGES`] of them.
fn fill(
    file: &File,
    buffer: &mut [u8],
    at: u64,
    unreadable: &mut UnreadablePages,
) -> io::Result<usize> {
    let mut filled = 0;

    while filled < buffer.len() {
        let at = at + filled as u64;
        let rest = &mut buffer[filled..];
        match pread(file, &mut *rest, at) {
            Ok(0) => break,
            Ok(n) => filled += n,
            Err(Errno::INTR) => {}
            Err(Errno::IO) if unreadable.pages < MAX_UNREADABLE_PAGES || at < unreadable.end => {
                let page = rest.len().min((PAGE_BYTES - at % PAGE_BYTES) as usize);
                rest[..page].fill(0);
                filled += page;
                if at >= unreadable.end {
                    *unreadable = UnreadablePages {
                        pages: unreadable.pages + 1,
                        end: at - at % PAGE_BYTES + PAGE_BYTES,
                    };
                }
            }
            Err(e) => return Err(e.into()),
        }
    }
    Ok(filled)
}

/// Scans the file of `segment` from offset `from` to its end.
pub(super) fn scan_segment(
    file: &File,
    segment: u32,
    salt: u64,
    from: u64,
) -> io::Result<SegmentScan> {
    let len = file.metadata()?.len();
    let mut window = Window::new(file, READ_BYTES);
    let mut out = SegmentScan {
        end: from,
        ..SegmentScan::default()
    };

    // Bad bytes are damage only if a valid record follows; at the end they are a torn write.
    let mut doubtful = Vec::new();
    let mut at = from;
    while at < len {
        let Some(head) = RecordHead::decode(window.get(at, RECORD_BYTES)?) else {
            let next = resync(&mut window, at + 1, len, salt)?;
            doubtful.push(Damage::new(segment, at, None, "no record begins here"));
            at = next;
            continue;
        };

        let bytes = window.get(at, head.total())?;
        let is_complete = bytes.len() == head.total();
        if !is_complete || !head.head_valid(bytes, salt) {
            let next = resync(&mut window, at + 1, len, salt)?;
            doubtful.push(Damage::new(
                segment,
                at,
                None,
                "the record's head does not match its checksum",
            ));
            at = next;
            continue;
        }

        let (meta, data) = bytes[RECORD_BYTES..].split_at(head.meta_len as usize);
        match record::meta_hash(head.kind, meta).filter(|_| head.data_valid(data)) {
            Some(hash) => {
                out.found.push(FoundRecord {
                    kind: head.kind,
                    offset: at as u32,
                    meta_len: head.meta_len,
                    data_len: head.data_len,
                    hash,
                });
                out.damage.append(&mut doubtful);
                out.end = at + head.total() as u64;
            }
            None => {
                let reason = "the block's data does not match its checksum";
                doubtful.push(Damage::new(segment, at, record::meta_cid(meta), reason));
            }
        }
        at += head.total() as u64;
    }

    out.unreadable = window.has_unreadable();
    Ok(out)
}

/// Offset of the next valid record head at or after `at`, or the end.
pub(super) fn resync(window: &mut Window<'_>, mut at: u64, len: u64, salt: u64) -> io::Result<u64> {
    while at < len {
        let bytes = window.ahead(at, MAGIC.len())?;
        let Some(found) = bytes.windows(MAGIC.len()).position(|w| w == MAGIC) else {
            // The magic may cross the end of the buffer.
            at += (bytes.len().max(MAGIC.len()) - MAGIC.len() + 1) as u64;
            continue;
        };

        at += found as u64;
        if let Some(head) = RecordHead::decode(window.get(at, RECORD_BYTES)?) {
            assert!(head.total() <= MAX_RECORD_BYTES);
            let meta_end = RECORD_BYTES + head.meta_len as usize;
            if head.head_valid(window.get(at, meta_end)?, salt) {
                return Ok(at);
            }
        }
        at += 1;
    }
    Ok(len)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    /// A performance test: reading the file again for each magic would take hours.
    #[test]
    #[ignore = "slow; .ci/run long runs it"]
    fn resynchronising_over_many_magics_takes_linear_time() {
        let mut file = tempfile::tempfile().unwrap();
        let bytes = MAGIC.repeat(1 << 21);
        file.write_all(&bytes).unwrap();

        let walk = scan_segment(&file, 1, 7, 0).unwrap();
        assert_eq!((walk.found.len(), walk.damage.len(), walk.end), (0, 0, 0));
    }

    #[test]
    fn unreadable_pages_are_zeros_up_to_a_limit() {
        // The first page of a process is unmapped: reading it fails with EIO, as a bad sector does.
        let memory = File::open("/proc/self/mem").unwrap();
        assert_eq!(
            read_at(&memory, &mut [1], 0).unwrap_err().raw_os_error(),
            Some(5)
        );

        let mut window = Window::new(&memory, 100);
        assert_eq!(window.get(3000, 3000).unwrap(), [0; 3000]);
        assert_eq!(
            (window.has_unreadable(), window.unreadable.pages),
            (true, 2),
            "the rest of a page, and the next"
        );
        assert_eq!(window.get(4000, 3000).unwrap().len(), 3000);
        assert_eq!(window.unreadable.pages, 2, "counted before");
        assert!(
            window
                .get(4000, MAX_UNREADABLE_PAGES * PAGE_BYTES as usize)
                .is_err()
        );
    }
}
