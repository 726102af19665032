//! The tables of `metadata.redb`, and reading the entries in them.

use std::ops::{Bound, Range};

use ipfs_kit_base::cbor;
use ipfs_kit_store::Kv;

use super::{Entry, MetadataError, record::MAX_ENTRY_BYTES};

/// The entries, keyed by their entry numbers, which only increase.
pub(crate) const ENTRIES: &str = "records";
/// For each author's peer id the number of its entries, and its newest stamp.
pub(crate) const COUNTS: &str = "counts";
/// The credentials that allowed authors to publish, keyed by their peer ids.
pub(crate) const AUTHORS: &str = "authors";
/// Totals and versions.
pub(crate) const META: &str = "meta";
/// The tables of the [index](super::index), whose keys begin with the segment.
pub(crate) const TERMS: &str = "terms";
pub(crate) const SUMMARIES: &str = "summaries";
pub(crate) const SEGMENTS: &str = "segments";
/// Entries read at once.
pub(crate) const PAGE: usize = 1_000;

pub(crate) fn damaged(reason: impl ToString) -> MetadataError {
    MetadataError::Damaged {
        reason: reason.to_string(),
    }
}

/// A capacity for a list with an item for each entry. glibc maps 32 MiB or more by itself and
/// returns it to the system; after a smaller list it would keep twice that size for each thread.
/// Unused capacity takes no memory.
pub(crate) const fn mapped_capacity<T>() -> usize {
    (32 << 20) / size_of::<T>() + 1
}

/// An empty list with [`mapped_capacity`].
pub(crate) fn long_list<T>() -> Vec<T> {
    Vec::with_capacity(mapped_capacity::<T>())
}

/// The key of an entry.
pub(crate) fn key(number: u64) -> [u8; 5] {
    let [_, _, _, key @ ..] = number.to_be_bytes();
    key
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Entry, MetadataError> {
    // The limit of an entry leaves its signature out.
    cbor::from_slice(bytes, MAX_ENTRY_BYTES + 1024).map_err(damaged)
}

/// An entry, unless it was replaced.
pub(crate) fn entry(kv: &dyn Kv, number: u64) -> Result<Option<Entry>, MetadataError> {
    kv.get(ENTRIES, &key(number))?
        .map(|bytes| decode(&bytes))
        .transpose()
}

/// Calls `each` for the entries with these numbers, in order.
pub(crate) fn each_entry(
    kv: &dyn Kv,
    mut numbers: Range<u64>,
    each: &mut dyn FnMut(u64, Entry) -> Result<(), MetadataError>,
) -> Result<(), MetadataError> {
    loop {
        let page = kv.scan(
            ENTRIES,
            Bound::Included(&key(numbers.start)),
            Bound::Excluded(&key(numbers.end)),
            PAGE,
        )?;
        for (key, bytes) in &page {
            let [a, b, c, d, e] = key[..] else {
                return Err(damaged("an entry's number is truncated"));
            };
            let number = u64::from_be_bytes([0, 0, 0, a, b, c, d, e]);
            each(number, decode(bytes)?)?;
            numbers.start = number + 1;
        }

        if page.len() < PAGE {
            return Ok(());
        }
    }
}
