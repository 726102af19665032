//! Sans-IO: decides which blocks of a DAG are requested ahead of its reader, in depth-first order.

use std::{collections::BTreeMap, iter::Enumerate, time::Instant, vec};

use ipfs_kit_base::Cid;

use crate::content::cid_set::CidSet;

/// How far the requests are ahead of the reader, in bytes.
pub(super) const WINDOW_BYTES: u64 = 32 * 1024 * 1024;
/// Smaller blocks count as this many bytes, which limits the blocks in the window.
pub(super) const MIN_BLOCK_BYTES: u64 = 8 * 1024;
/// The expected size of the first block of a larger DAG.
const CHUNK_BYTES: u64 = 256 * 1024;
/// Maximum pending requests: as many as one peer is sent.
const MAX_REQUESTS: usize = 768;
/// Pending requests cover the bytes that arrive in this time, and at least two chunks. A peer
/// answers in order, so a link that is found late waits behind them, and the reader with it.
const QUEUE_SECONDS: f64 = 2.0;
const MIN_QUEUE_BYTES: u64 = 2 * CHUNK_BYTES;

/// A block's place in the DAG: the number of the link on each level. Positions sort in depth-first
/// order.
type Position = Vec<usize>;
/// A CID, and the declared size of its DAG or 0.
pub(super) type SizedLink = (Cid, u64);

enum WindowPart {
    /// A requested block, with its expected size.
    Requested(u64),
    /// A stored block whose links are not read yet. They take memory only once the window reaches
    /// them.
    Closed(Box<Cid>),
    /// A stored block, with the bytes that it counts for.
    Done(u64),
    /// The links of a block that are not requested yet, positioned after all that are.
    Links(Enumerate<vec::IntoIter<SizedLink>>),
}

/// The blocks to fetch, and the next one whose links are needed.
#[derive(Default)]
pub(super) struct PrefetchStep {
    pub(super) fetch: Vec<(Position, Cid)>,
    pub(super) open: Option<(Position, Cid)>,
}

/// A requested block that is in the store now.
pub(super) struct FetchedBlock {
    pub(super) cid: Cid,
    pub(super) bytes: u64,
    pub(super) was_missing: bool,
    pub(super) is_leaf: bool,
}

/// The part of a DAG from the first block that is not done.
pub(super) struct PrefetchWindow {
    parts: BTreeMap<Position, WindowPart>,
    /// The bytes of all blocks before `parts`.
    passed: u64,
    /// The number of links in `parts` that are not requested yet.
    pub(super) links: usize,
    /// The pending requests, and their expected bytes.
    requests: usize,
    queued_bytes: u64,
    /// The bytes that have arrived, decaying exponentially with the time constant
    /// [`QUEUE_SECONDS`].
    recent_bytes: f64,
    /// When the decay was last applied to `recent_bytes`.
    decayed_at: Instant,
    seen: CidSet,
    /// Maximum depth below the root.
    levels: usize,
}

impl PrefetchWindow {
    pub(super) fn new(root: Cid, levels: usize, now: Instant) -> Self {
        let parts = BTreeMap::from([(
            vec![usize::MAX],
            WindowPart::Links(vec![(root, 0)].into_iter().enumerate()),
        )]);
        PrefetchWindow {
            parts,
            passed: 0,
            links: 1,
            requests: 0,
            queued_bytes: 0,
            recent_bytes: 0.0,
            decayed_at: now,
            seen: CidSet::default(),
            levels,
        }
    }

    /// The next step when the reader has `read` bytes. Blocks of an undeclared size are expected to
    /// have `usual` bytes.
    pub(super) fn step(&mut self, read: u64, usual: u64, now: Instant) -> PrefetchStep {
        let add = |offset: u64, bytes: u64| offset.saturating_add(bytes.max(MIN_BLOCK_BYTES));

        // Drop the finished start of the window.
        while let Some(first) = self.parts.first_entry() {
            match first.get() {
                WindowPart::Done(bytes) => self.passed = add(self.passed, *bytes),
                WindowPart::Links(links) if links.len() == 0 => {}
                _ => break,
            }
            first.remove();
        }

        let elapsed = now.saturating_duration_since(self.decayed_at);
        self.recent_bytes *= (-elapsed.as_secs_f64() / QUEUE_SECONDS).exp();
        self.decayed_at = now;

        let end = read.min(self.passed) + WINDOW_BYTES;
        let queue = MIN_QUEUE_BYTES.max(self.recent_bytes as u64);
        let has_capacity = |offset, requests, queued_bytes| {
            offset < end && requests < MAX_REQUESTS && queued_bytes < queue
        };

        let mut offset = self.passed;
        let mut step = PrefetchStep::default();
        let mut requested = Vec::new();
        for (position, part) in &mut self.parts {
            if !has_capacity(offset, self.requests, self.queued_bytes) {
                break;
            }
            match part {
                WindowPart::Requested(bytes) | WindowPart::Done(bytes) => {
                    offset = add(offset, *bytes)
                }
                WindowPart::Closed(cid) => {
                    step.open = Some((position.clone(), **cid));
                    break;
                }
                WindowPart::Links(links) => {
                    while has_capacity(offset, self.requests, self.queued_bytes)
                        && let Some((number, (cid, declared))) = links.next()
                    {
                        self.links -= 1;
                        if !self.seen.insert(&cid) {
                            continue;
                        }

                        let bytes = if declared == 0 {
                            usual
                        } else {
                            declared.min(CHUNK_BYTES)
                        };
                        offset = add(offset, bytes);
                        self.requests += 1;
                        self.queued_bytes += bytes;

                        let position = [&position[..position.len() - 1], &[number]].concat();
                        requested.push((position.clone(), WindowPart::Requested(bytes)));
                        step.fetch.push((position, cid));
                    }
                }
            }
        }

        self.parts.extend(requested);
        step
    }

    /// Records the arrival of a block of [`PrefetchStep::fetch`].
    pub(super) fn arrived(&mut self, position: Position, block: FetchedBlock) {
        let part = if block.is_leaf {
            WindowPart::Done(block.bytes)
        } else {
            WindowPart::Closed(block.cid.into())
        };
        if let Some(WindowPart::Requested(bytes)) = self.parts.insert(position, part) {
            self.requests -= 1;
            self.queued_bytes -= bytes;
        }
        if block.was_missing {
            self.recent_bytes += block.bytes as f64;
        }
    }

    /// Records the links of the block in [`PrefetchStep::open`].
    pub(super) fn opened(&mut self, position: Position, bytes: u64, links: Vec<SizedLink>) {
        if !links.is_empty() && position.len() <= self.levels {
            self.links += links.len();
            self.parts.insert(
                [&position[..], &[usize::MAX]].concat(),
                WindowPart::Links(links.into_iter().enumerate()),
            );
        }
        self.parts.insert(position, WindowPart::Done(bytes));
    }
}

#[cfg(test)]
mod tests {
    use std::{ops::Range, time::Duration};

    use ipfs_kit_base::{Codec, Hash, time};

    use super::*;

    const BLOCK: u64 = WINDOW_BYTES / 8;

    fn cids(numbers: Range<u8>) -> Vec<Cid> {
        numbers
            .map(|n| Cid::new_v1(Codec::Raw.code(), Hash::Sha2_256.digest(&[n]).unwrap()))
            .collect()
    }

    fn links(numbers: Range<u8>, declared: u64) -> Vec<SizedLink> {
        cids(numbers)
            .into_iter()
            .map(|cid| (cid, declared))
            .collect()
    }

    fn next(window: &mut PrefetchWindow, read: u64) -> (Vec<Position>, Vec<Cid>) {
        window
            .step(read, BLOCK, window.decayed_at)
            .fetch
            .into_iter()
            .unzip()
    }

    fn block(cid: Cid, bytes: u64, is_leaf: bool) -> FetchedBlock {
        FetchedBlock {
            cid,
            bytes,
            was_missing: true,
            is_leaf,
        }
    }

    /// A window whose root has `below`, on a link that has just brought `recent` bytes.
    fn opened(levels: usize, below: Vec<SizedLink>, recent: u64) -> PrefetchWindow {
        let mut window = PrefetchWindow::new(cids(0..1)[0], levels, time::now());
        let root = next(&mut window, 0).0.remove(0);
        window.arrived(root.clone(), block(cids(0..1)[0], recent, false));
        window.opened(root, BLOCK, below);
        window
    }

    #[test]
    fn the_window_moves_with_the_reader_and_stays_at_a_block_that_does_not_arrive() {
        let mut window = opened(1, links(1..100, 0), 100 * BLOCK);
        let (positions, requested) = next(&mut window, 0);
        assert_eq!(requested, cids(1..8));

        // These links are one level too deep.
        positions
            .into_iter()
            .for_each(|position| window.opened(position, BLOCK, links(100..110, 0)));
        assert_eq!(next(&mut window, 0).1, []);

        let (positions, requested) = next(&mut window, 2 * BLOCK);
        assert_eq!(requested, cids(8..10));
        window.arrived(positions[1].clone(), block(requested[1], BLOCK, true));
        assert_eq!(next(&mut window, 1_000 * BLOCK).1, cids(10..16));
    }

    #[test]
    fn earlier_links_go_first_and_later_nodes_stay_closed_until_the_window_reaches_them() {
        let mut window = opened(2, links(1..100, 0), 100 * BLOCK);
        let (positions, nodes) = next(&mut window, 0);
        positions
            .into_iter()
            .zip(nodes)
            .for_each(|(position, cid)| window.arrived(position, block(cid, BLOCK, false)));

        let (position, first) = window.step(0, BLOCK, window.decayed_at).open.unwrap();
        assert_eq!([first], cids(1..2)[..]);

        // The block 7 has been requested already.
        window.opened(
            position,
            BLOCK,
            [links(7..8, 0), links(100..200, 0)].concat(),
        );

        let step = window.step(0, BLOCK, window.decayed_at);
        assert_eq!(
            step.fetch
                .into_iter()
                .map(|(_, cid)| cid)
                .collect::<Vec<_>>(),
            cids(100..106)
        );
        assert_eq!(step.open, None);
    }

    #[test]
    fn pending_requests_double_on_a_fast_link_and_stay_few_on_a_slow_one() {
        let bytes = MIN_QUEUE_BYTES / 4;
        for (round_trip_s, was_missing, expected) in [
            (0, true, [4, 4, 8, 16, 32]),
            (10, true, [4; 5]),
            (0, false, [4; 5]),
        ] {
            let mut window = opened(1, links(1..200, bytes), 0);
            let requests = [(); 5].map(|()| {
                // The session has seen small blocks only.
                let fetch = window
                    .step(
                        0,
                        100,
                        window.decayed_at + Duration::from_secs(round_trip_s),
                    )
                    .fetch;
                for (position, cid) in &fetch {
                    window.arrived(
                        position.clone(),
                        FetchedBlock {
                            was_missing,
                            ..block(*cid, bytes, true)
                        },
                    );
                }
                fetch.len()
            });

            assert_eq!(requests, expected);
        }
    }
}
