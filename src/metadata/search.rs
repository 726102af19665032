//! Answers a query from the index, segment by segment. In the order of time it reads no more
//! entries than it returns or rules out.

use std::{cmp::Reverse, collections::HashSet};

use ipfs_kit_base::{OrderBy, heavy};
use ipfs_kit_store::Kv;

use super::{
    Entry, Found, MetadataError, Order, Query, Stamp,
    index::Index,
    query::{MAX_LIMIT, Scan, scan},
    store::Store,
    tables,
};

/// Up to this many candidates of a segment are simply read: narrowing them by a further index would
/// cost more.
const FEW_CANDIDATES: usize = if cfg!(test) { 4 } else { 32 };

impl Store {
    /// The records that match a query.
    pub fn find(&self, query: &Query) -> Result<Found, MetadataError> {
        let plan = query.scan();
        let limit = query.limit.clamp(1, MAX_LIMIT);
        let times = scan::times(&query.condition);
        // The position of a stamp among the results; `None` if their order is not by time.
        let rank = |Stamp { ms, count }| match query.order {
            Order::Newest => Some((!ms, !count)),
            Order::Oldest => Some((ms, count)),
            Order::Name | Order::Largest => None,
        };

        // The segments within the query's times, beginning with the one that may rank first.
        let mut segments: Vec<_> = self.with_index(|index| {
            let all = index.segments().enumerate();
            let within = all
                .filter(|(_, s)| s.newest.ms.min(*times.end()) >= s.oldest.ms.max(*times.start()));
            Ok(within
                .map(|(at, segment)| (rank(segment.newest).min(rank(segment.oldest)), at))
                .collect())
        })?;
        segments.sort_unstable();

        let mut found = Found {
            index: plan.to_string(),
            ..Found::default()
        };
        // The rank of the last result, once there are enough.
        let mut last_rank = None;
        for (best_rank, at) in segments {
            if last_rank.is_some() && best_rank > last_rank {
                break;
            }

            let mut candidates =
                self.with_index(|index| candidates(index, &*self.kv, at, &plan))?;
            if query.order == Order::Newest {
                candidates.reverse();
            }

            for (stamp, number) in candidates
                .into_iter()
                .filter(|(stamp, _)| times.contains(&stamp.ms))
            {
                if last_rank.is_some() && rank(stamp) > last_rank {
                    break;
                }
                if heavy::is_abandoned() {
                    return Err(MetadataError::Stopped);
                }

                // A record may change while the query runs.
                let Some(entry) = tables::entry(&*self.kv, number)? else {
                    continue;
                };
                found.compared += 1;
                if query.condition.matches(&entry) {
                    found.entries.push(entry);
                    if found.entries.len().is_multiple_of(limit) {
                        sort_and_truncate(&mut found.entries, query.order, limit);
                        last_rank = found
                            .entries
                            .get(limit - 1)
                            .and_then(|entry| rank(entry.stamp));
                    }
                }
            }
        }

        sort_and_truncate(&mut found.entries, query.order, limit);
        Ok(found)
    }
}

/// Stamps and numbers of the entries of a segment that may match, sorted.
fn candidates(
    index: &Index,
    kv: &dyn Kv,
    at: usize,
    scan: &Scan,
) -> Result<Vec<(Stamp, u64)>, MetadataError> {
    let mut out = Vec::new();
    match scan {
        Scan::Terms { range, .. } => out = index.find(kv, at, range)?,
        Scan::Union(scans) => {
            for scan in scans {
                out.extend(candidates(index, kv, at, scan)?);
                out.sort();
                out.dedup();
            }
        }
        Scan::Intersection(first, others) => {
            out = candidates(index, kv, at, first)?;
            for scan in others {
                if out.len() > FEW_CANDIDATES {
                    let also = candidates(index, kv, at, scan)?;
                    out.retain(|candidate| also.binary_search(candidate).is_ok());
                }
            }
        }
    }

    out.sort_unstable();
    out.dedup();
    Ok(out)
}

/// Sorts entries and keeps the first `limit`. Also removes duplicates: an entry that was replaced
/// during the query may have been read twice.
fn sort_and_truncate(entries: &mut Vec<Entry>, order: Order, limit: usize) {
    let mut seen = HashSet::with_capacity(entries.len());
    entries.retain(|entry| seen.insert((entry.cid, entry.author)));

    entries.order_by_key(|entry| {
        let record = entry.record.as_ref();
        let name = record
            .filter(|_| order == Order::Name)
            .and_then(|record| Some(record.name.as_ref()?.to_lowercase()));
        let size = record
            .filter(|_| order == Order::Largest)
            .and_then(|record| record.size);
        let oldest = (order == Order::Oldest).then_some(entry.stamp);

        // Entries without a name or size come last. Ties have the same order on every node.
        (
            name.is_none(),
            name,
            Reverse(size),
            oldest,
            Reverse(entry.stamp),
            entry.cid,
            entry.author,
        )
    });
    entries.truncate(limit);
}
