//! Sans-IO: divides a stage's entries into chunks, each of which is the input of one task.

use std::{num::NonZeroUsize, ops::Range};

use super::digest;

/// The default number of tasks in a stage that has enough entries.
pub(crate) const TASKS: usize = 100;
/// By default a task gets at most this many times its share of the bytes, or one entry.
const MAX_SHARES: u64 = 2;
/// The maximum number of entries in a small chunk. One changed entry reruns its whole chunk.
pub(crate) const SMALL_ENTRIES: usize = 16;
/// The maximum size of a small chunk.
pub(crate) const SMALL_BYTES: u64 = 4 << 20;

/// The default size limit of a chunk, given the sizes of all entries.
pub(crate) fn max_bytes(sizes: impl Iterator<Item = u64>) -> u64 {
    sizes.fold(0, u64::saturating_add).div_ceil(TASKS as u64) * MAX_SHARES
}

/// Divides entries of the given `sizes` into chunks of `count`. Without a count, aims for [`TASKS`]
/// chunks and also limits their size.
pub(crate) fn even(sizes: &[u64], count: Option<NonZeroUsize>) -> Vec<Range<usize>> {
    let (count, bytes) = match count {
        Some(count) => (count.get(), u64::MAX),
        None => (
            sizes.len().div_ceil(TASKS),
            max_bytes(sizes.iter().copied()),
        ),
    };

    let mut chunks = Vec::<Range<usize>>::new();
    let mut filled = 0u64;
    for (index, size) in sizes.iter().enumerate() {
        filled = filled.saturating_add(*size);
        match chunks.last_mut() {
            Some(chunk) if chunk.len() < count && filled <= bytes => chunk.end += 1,
            _ => {
                filled = *size;
                chunks.push(index..index + 1);
            }
        }
    }
    chunks
}

/// The hash of an entry's name.
pub(crate) fn rank(name: &[u8]) -> u64 {
    let hash = digest(&serde_bytes::Bytes::new(name));
    u64::from_be_bytes(std::array::from_fn(|index| hash[index]))
}

/// Divides entries into about [`TASKS`] chunks, each of which is unaffected when entries are added
/// or removed elsewhere.
pub(crate) fn stable(ranks: &[u64], sizes: &[u64]) -> Vec<Range<usize>> {
    let bytes = max_bytes(sizes.iter().copied());
    // The average chunk has half of the limit.
    let entries = (2 * ranks.len()).saturating_sub(TASKS);
    cut(ranks, |range| {
        range.len() <= share(entries, ranks[range.start]) && sum(&sizes[range.clone()]) <= bytes
    })
}

/// Like [`stable`], but limits a chunk to `count` entries, or by default to [`SMALL_ENTRIES`] and
/// [`SMALL_BYTES`].
pub(crate) fn small(
    ranks: &[u64],
    sizes: &[u64],
    count: Option<NonZeroUsize>,
) -> Vec<Range<usize>> {
    cut(ranks, |range| match count {
        Some(count) => range.len() <= count.get(),
        None => {
            range.len() <= share(ranks.len(), ranks[range.start]).min(SMALL_ENTRIES)
                && sum(&sizes[range.clone()]) <= SMALL_BYTES
        }
    })
}

/// A task's share of `entries`. The rounding depends on `rank`, so that one more entry does not
/// change the limit of every chunk at once.
fn share(entries: usize, rank: u64) -> usize {
    (entries + (rank % TASKS as u64) as usize) / TASKS
}

fn sum(sizes: &[u64]) -> u64 {
    sizes.iter().copied().fold(0, u64::saturating_add)
}

/// Splits the entries recursively, before the entry with the highest [`rank`], until each range
/// fits.
fn cut(ranks: &[u64], fits: impl Fn(&Range<usize>) -> bool) -> Vec<Range<usize>> {
    let mut chunks = Vec::new();
    let mut pending = Vec::from_iter((!ranks.is_empty()).then_some(0..ranks.len()));
    while let Some(range) = pending.pop() {
        // Among equal lines of a list the middle one wins, which keeps the time from being
        // quadratic.
        let order = |index: &usize| {
            (
                ranks[*index],
                std::cmp::Reverse(index.abs_diff(range.start.midpoint(range.end))),
            )
        };

        match (range.start + 1..range.end).max_by_key(order) {
            Some(cut) if !fits(&range) => pending.extend([cut..range.end, range.start..cut]),
            _ => chunks.push(range),
        }
    }
    chunks
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn large_entries_make_small_chunks() {
        let sizes = [&[1, 1, 1, 1, 500, 9, 9, 4][..], &[0; 292]].concat();
        assert_eq!(even(&sizes, None)[..5], [0..3, 3..4, 4..5, 5..6, 6..7]);
        assert_eq!(small(&[7; 300], &[SMALL_BYTES; 300], None).len(), 300);
    }

    #[test]
    fn one_more_entry_changes_few_small_chunks_at_any_total() {
        let chunks = |ranks: &[u64]| {
            let ranges = small(ranks, &vec![1; ranks.len()], None);
            assert!(ranges.iter().cloned().flatten().eq(0..ranks.len()));
            assert!(ranges.iter().all(|range| range.len() <= SMALL_ENTRIES));
            ranges
                .into_iter()
                .map(|range| ranks[range].to_vec())
                .collect::<HashSet<_>>()
        };

        for total in [1, 99, 100, 199, 200, 399, 400, 999, 1_599, 1_600, 10_000] {
            let mut ranks: Vec<_> = (0..total)
                .map(|number: usize| rank(&number.to_be_bytes()[..]))
                .collect();

            let before = chunks(&ranks);
            ranks.insert(total / 3, rank(format!("new {total}").as_bytes()));
            let again: usize = chunks(&ranks).difference(&before).map(Vec::len).sum();

            assert!(
                again <= (total / 20 + 1).min(3 * SMALL_ENTRIES),
                "{again} of {total}"
            );
        }
    }
}
