//! Sans-IO: garbage-collection marks of a block, in eight bits of its index entry.
//!
//! A block is *marked* when a walk from a root has reached it, and *young* when it was put or
//! claimed in a young generation. A new generation starts with every collection, and with an
//! addition that follows many new blocks. A generation stays young while an addition that started
//! in it is running. So blocks that an addition has put, or found and relies on, are protected
//! until their root is pinned, and few others are.

use std::{collections::BTreeMap, mem};

const MARKED: u8 = 1;
const WALKED_SHIFT: u32 = 1;
const WALKED: u8 = 3 << WALKED_SHIFT;
const GENERATION_SHIFT: u32 = 3;
const GENERATION: u8 = !0 << GENERATION_SHIFT;
/// Number of generation ids. They start at 1: the id 0 stands for every old generation.
const GENERATION_IDS: u64 = (1 << (u8::BITS - GENERATION_SHIFT)) - 1;

/// Generation ids that additions leave to collections.
const RESERVED_IDS: u64 = 8;
/// Fewer new blocks than this do not start a generation.
const MIN_BLOCKS: u64 = 1024;
/// A generation also ends when its bytes reach the storage limit divided by this. That bounds the
/// older blocks which a put protects when it finds the store full.
const GENERATIONS_PER_LIMIT: u64 = 12;
/// Number of generations after a collection that may end early because content was released.
const EARLY_IDS: u64 = 6;

/// Marks of a block that is put or claimed in the generation `now`.
pub(super) fn touched(marks: u8, now: GenerationId) -> u8 {
    (marks & !GENERATION) | (now.0 << GENERATION_SHIFT)
}

/// Marks of a block that a walk has reached.
pub(super) fn marked(marks: u8) -> u8 {
    marks | MARKED
}

/// Whether a walk has reached the block.
pub(super) fn is_marked(marks: u8) -> bool {
    marks & MARKED != 0
}

/// Marks of a block whose links were followed, decoded with `codec`.
pub(super) fn walked(marks: u8, codec: LinkCodec) -> u8 {
    (marks & !WALKED) | MARKED | ((codec as u8) << WALKED_SHIFT)
}

/// Whether the block's links were followed with this codec. [`LinkCodec::Other`] is not recorded.
pub(super) fn was_walked(marks: u8, codec: LinkCodec) -> bool {
    codec != LinkCodec::Other && (marks & WALKED) >> WALKED_SHIFT == codec as u8
}

/// Marks of a DAG-PB block below which a concurrent marker has completed its walk. Only concurrent
/// markers rely on it, because they skip missing blocks.
pub(super) fn walked_concurrently(marks: u8) -> u8 {
    if marks & WALKED == 0 {
        marks | WALKED
    } else {
        marks
    }
}

/// Whether the collection or a concurrent marker has followed the block's links with this codec.
pub(super) fn was_walked_concurrently(marks: u8, codec: LinkCodec) -> bool {
    was_walked(marks, codec) || (codec == LinkCodec::DagPb && marks & WALKED == WALKED)
}

/// Marks at the start of a collection: unmarked, and young only if the generation still is.
pub(super) fn cleared(marks: u8, young: YoungGenerations) -> u8 {
    if young.contains(marks) {
        marks & GENERATION
    } else {
        0
    }
}

/// The codec with which a block's links are decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkCodec {
    Other = 0,
    DagPb = 1,
    DagCbor = 2,
}

/// A generation's id; ids of old generations are reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GenerationId(u8);

/// The set of young generations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct YoungGenerations(u32);

impl YoungGenerations {
    /// Whether a block with these marks is young.
    pub(super) fn contains(self, marks: u8) -> bool {
        self.0 & (1 << (marks >> GENERATION_SHIFT)) != 0
    }

    /// Whether a block with these marks must not be removed.
    pub(super) fn protects(self, marks: u8) -> bool {
        is_marked(marks) || self.contains(marks)
    }
}

/// The current generation, and the generations in which running additions started.
#[derive(Debug, Default)]
pub(super) struct Generations {
    /// The number of the current generation.
    now: u64,
    /// The number of running additions, by the generation in which they started.
    adding: BTreeMap<u64, usize>,
    /// The oldest young generation when the last collection started.
    first: u64,
    /// Blocks put or claimed since the last collection, in earlier generations.
    touched_earlier: u64,
    /// Blocks put or claimed in the current generation.
    touched: u64,
    /// The bytes that were put in the current generation.
    bytes: u64,
    /// Whether the next addition starts a generation, however few blocks this one has.
    has_ended: bool,
}

impl Generations {
    fn id_of(generation: u64) -> GenerationId {
        GenerationId((generation % GENERATION_IDS) as u8 + 1)
    }

    /// The id of the current generation.
    pub(super) fn current(&self) -> GenerationId {
        Self::id_of(self.now)
    }

    /// Counts blocks that are put or claimed; returns the id of the current generation.
    pub(super) fn touch(&mut self, blocks: usize) -> GenerationId {
        self.touched += blocks as u64;
        self.current()
    }

    /// Counts the bytes of new blocks.
    pub(super) fn grow(&mut self, bytes: u64, limit: Option<u64>) {
        self.bytes += bytes;
        self.has_ended |= limit.is_some_and(|limit| self.bytes >= limit / GENERATIONS_PER_LIMIT);
    }

    pub(super) fn is_adding(&self) -> bool {
        !self.adding.is_empty()
    }

    /// Makes the next addition start a generation, if an id can be spared.
    pub(super) fn end_early(&mut self) {
        self.has_ended |= self.touched > 0 && self.now - self.first < EARLY_IDS;
    }

    /// Starts an addition; returns its generation for [`Generations::leave`]. A new generation
    /// starts, so that earlier blocks are not protected, unless fewer than a third of the blocks
    /// since the last collection are in the current one: ids are few. None starts during a
    /// collection, which has fixed the young ones.
    pub(super) fn enter(&mut self, collecting: bool) -> u64 {
        let is_due = self.has_ended || self.touched >= MIN_BLOCKS.max(self.touched_earlier / 2);
        if is_due && !collecting && self.now + 1 - self.first < GENERATION_IDS - RESERVED_IDS {
            self.now += 1;
            self.touched_earlier += mem::take(&mut self.touched);
            self.bytes = 0;
            self.has_ended = false;
        }

        *self.adding.entry(self.now).or_default() += 1;
        self.now
    }

    /// Ends an addition.
    pub(super) fn leave(&mut self, generation: u64) {
        if let Some(count) = self.adding.get_mut(&generation) {
            *count -= 1;
            if *count == 0 {
                self.adding.remove(&generation);
            }
        }
    }

    /// Starts a collection and a new generation; returns the young ones. While an addition outlasts
    /// more collections than there are ids, the generation stays the same, and older blocks are
    /// protected too.
    pub(super) fn advance(&mut self) -> YoungGenerations {
        let oldest = |this: &Self| this.adding.keys().next().copied().unwrap_or(this.now);
        if self.now + 1 - oldest(self) < GENERATION_IDS - 1 {
            self.now += 1;
        }
        self.first = oldest(self);
        self.touched_earlier = 0;
        self.touched = 0;
        self.bytes = 0;
        self.has_ended = false;

        YoungGenerations(
            (self.first..=self.now)
                .fold(0, |ids, generation| ids | (1 << Self::id_of(generation).0)),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_independent() {
        let mut all = Generations::default();
        let now = all.current();
        let young = all.advance();
        let next = all.current();

        let fresh = touched(0, next);
        assert_eq!((young.protects(fresh), is_marked(fresh)), (true, false));
        let old = touched(fresh, now);
        assert!(!young.protects(old) && young.protects(marked(old)));

        let cbor = walked(old, LinkCodec::DagCbor);
        assert!(
            is_marked(cbor)
                && was_walked(cbor, LinkCodec::DagCbor)
                && !was_walked(cbor, LinkCodec::DagPb)
        );
        assert!(!was_walked(walked(old, LinkCodec::Other), LinkCodec::Other));

        let beside = walked_concurrently(marked(old));
        assert!(
            was_walked_concurrently(beside, LinkCodec::DagPb)
                && !was_walked_concurrently(beside, LinkCodec::DagCbor)
        );
        assert!(
            !was_walked(beside, LinkCodec::DagPb)
                && was_walked(walked(beside, LinkCodec::DagPb), LinkCodec::DagPb)
        );
        assert_eq!(walked_concurrently(cbor), cbor);
        assert_eq!(
            (cleared(cbor, young), cleared(marked(fresh), young)),
            (0, fresh)
        );
    }

    /// Additions and collections in random order: blocks touched by a running addition are
    /// protected, and other old blocks are not.
    #[test]
    fn blocks_of_running_additions_are_protected() {
        let seed = ipfs_kit_base::random::u64();
        println!("seed {seed}");
        let mut state = seed | 1;
        let mut below = |n: u64| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state % n
        };

        let mut all = Generations::default();
        // Running additions, each with its generation and touched blocks; marks as an index holds
        // them.
        let mut adding: Vec<(u64, Vec<usize>)> = Vec::new();
        let mut marks: Vec<u8> = Vec::new();
        let mut stuck = 0;

        for _ in 0..20_000 {
            match below(8) {
                0 if adding.len() < 4 => adding.push((all.enter(false), Vec::new())),
                1 if !adding.is_empty() => {
                    let ended = adding.swap_remove(below(adding.len() as u64) as usize);
                    all.leave(ended.0);
                }
                2 => {
                    let before = all.now;
                    let young = all.advance();
                    marks
                        .iter_mut()
                        .for_each(|marks| *marks = cleared(*marks, young));
                    for held in adding.iter().flat_map(|(_, held)| held) {
                        assert!(young.protects(marks[*held]));
                    }
                    if adding.is_empty() {
                        assert!(marks.iter().all(|marks| !young.protects(*marks)));
                    }
                    stuck += u64::from(all.now == before);
                }
                _ => {
                    let at = below(marks.len() as u64 + 1) as usize;
                    if at == marks.len() {
                        marks.push(0);
                    }
                    marks[at] = touched(marks[at], all.touch(below(3000) as usize));
                    if !adding.is_empty() {
                        let which = below(adding.len() as u64) as usize;
                        adding[which].1.push(at);
                    }
                }
            }
        }
        adding.iter().for_each(|(began, _)| all.leave(*began));

        // An addition that outlasts all generation ids.
        let long = all.enter(false);
        let held = touched(0, all.current());
        for _ in 0..100 {
            let young = all.advance();
            assert!(young.protects(cleared(held, young)));
        }
        all.leave(long);
        assert!(!all.advance().protects(held), "{stuck}");
    }

    /// A new addition protects at most a third of the earlier blocks, however many there are.
    #[test]
    fn an_addition_protects_few_older_blocks() {
        for each in [100, 1500, 100_000] {
            let mut all = Generations::default();
            let mut names = Vec::new();
            for _ in 0..500 {
                let began = all.enter(false);
                names.push(touched(0, all.touch(each)));
                all.leave(began);
            }

            let began = all.enter(false);
            let young = all.advance();
            let spared = names.iter().filter(|marks| young.protects(**marks)).count();
            assert!(
                spared * each <= (names.len() * each / 3).max(MIN_BLOCKS as usize),
                "{spared} of 500 times {each}"
            );

            // Young generations stay the same during a collection.
            let now = all.current();
            all.touch(1 << 20);
            let late = all.enter(true);
            all.leave(late);
            assert_eq!(all.current(), now);
            all.leave(began);
        }
    }
}
