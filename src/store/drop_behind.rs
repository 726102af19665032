//! Keeps a long download from filling the page cache.
//!
//! Allocating fresh pages takes a third of the time of a large fetch, and evicts the blocks that
//! other peers request. Pages that are dropped soon after they were written are reused at once.

use std::{fs::File, num::NonZeroU64};

use ipfs_kit_base::platform;

/// Bytes at the start of a download that stay cached, so that small downloads are read back from
/// memory.
const KEPT_BYTES: u64 = 64 << 20;
/// Pages are dropped after this many bytes.
const STEP_BYTES: u64 = 8 << 20;
/// Bytes at the end of a download that stay cached, because a reader may follow closely.
const LAG_BYTES: u64 = 16 << 20;
/// The kernel drops only pages that have reached the disk, so each range is passed to it this many
/// times.
const REPEATS: u64 = 4;

/// The progress of a download.
#[derive(Default)]
pub struct DropBehind {
    written: u64,
}

impl DropBehind {
    /// Records a write of `bytes` that ends at offset `end` of the file. Starts writeback, but does
    /// not wait for it.
    pub fn wrote(&mut self, file: &File, end: u64, bytes: u64) {
        if let Some((from, length)) = self.advance(end, bytes) {
            platform::drop_cached(file, from, Some(length));
        }
    }

    /// Counts the bytes; returns the offset and length of the range to drop, if one is due.
    fn advance(&mut self, end: u64, bytes: u64) -> Option<(u64, NonZeroU64)> {
        let before = self.written;
        self.written += bytes;
        if self.written / STEP_BYTES == before / STEP_BYTES {
            return None;
        }

        let to = end.saturating_sub(LAG_BYTES);
        let length = self
            .written
            .saturating_sub(KEPT_BYTES + LAG_BYTES)
            .min(REPEATS * STEP_BYTES)
            .min(to);
        Some((to - length, NonZeroU64::new(length)?))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_start_and_the_end_of_a_download_stay_cached() {
        const MIB: u64 = 1 << 20;
        let mut download = DropBehind::default();
        // It begins 10 MiB into the file.
        let ranges = (11..=210).filter_map(|end| download.advance(end * MIB, MIB));
        let dropped: BTreeSet<_> = ranges
            .flat_map(|(from, length)| from / MIB..(from + length.get()) / MIB)
            .collect();
        assert_eq!(dropped, (10 + 64..210 - 16).collect());
    }
}
