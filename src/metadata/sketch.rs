//! Sans-IO: a short summary of a set of ids, from which the owner of another set learns how the two
//! differ, if by little: an invertible Bloom lookup table. Its size does not depend on that of the
//! sets.

use std::array;

/// Cells for each of the three hashes of an id.
const CELLS_PER_HASH: usize = 128;
const CELLS: usize = 3 * CELLS_PER_HASH;
/// Bytes of an encoded cell: count, id, checksum.
const CELL_BYTES: usize = 2 + 16 + 4;
/// The number of differences up to which [`Sketch::difference`] succeeds 98 times out of 100.
pub(crate) const MAX_DIFFERENCE: u64 = 220;

/// The first bytes of an id.
pub(crate) type ShortId = [u8; 16];

/// The sums of a cell's ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Cell {
    count: i16,
    id: u128,
    check: u32,
}

/// An invertible Bloom lookup table over a set of ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Sketch {
    salt: u64,
    cells: Vec<Cell>,
}

/// The finalizer of SplitMix64.
fn mix(mut x: u64) -> u64 {
    x = (x ^ (x >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    x ^ (x >> 31)
}

impl Sketch {
    /// The summary of no ids. A random `salt` keeps authors from choosing ids that collide.
    pub(crate) fn new(salt: u64) -> Self {
        Sketch {
            salt,
            cells: vec![Cell::default(); CELLS],
        }
    }

    /// The salt, which both summaries must have.
    pub(crate) fn salt(&self) -> u64 {
        self.salt
    }

    fn hash(&self, id: u128, number: u64) -> u64 {
        mix(id as u64 ^ mix((id >> 64) as u64 ^ mix(self.salt.wrapping_add(number))))
    }

    fn positions(&self, id: u128) -> [usize; 3] {
        array::from_fn(|part| {
            part * CELLS_PER_HASH + (self.hash(id, part as u64) % CELLS_PER_HASH as u64) as usize
        })
    }

    fn check(&self, id: u128) -> u32 {
        (self.hash(id, 3) >> 32) as u32
    }

    /// Adds an id.
    pub(crate) fn add(&mut self, id: &ShortId) {
        self.change(u128::from_be_bytes(*id), 1);
    }

    fn change(&mut self, id: u128, by: i16) {
        let check = self.check(id);
        for at in self.positions(id) {
            let cell = &mut self.cells[at];
            // Only the difference of two counts matters, and that is small.
            *cell = Cell {
                count: cell.count.wrapping_add(by),
                id: cell.id ^ id,
                check: cell.check ^ check,
            };
        }
    }

    /// The ids that only this set has, and those that only `other` has; `None` when they differ by
    /// too many.
    pub(crate) fn difference(mut self, other: &Sketch) -> Option<(Vec<ShortId>, Vec<ShortId>)> {
        if self.salt != other.salt {
            return None;
        }

        for (cell, other) in self.cells.iter_mut().zip(&other.cells) {
            let Cell { count, id, check } = *other;
            *cell = Cell {
                count: cell.count.wrapping_sub(count),
                id: cell.id ^ id,
                check: cell.check ^ check,
            };
        }

        let mut own = Vec::new();
        let mut others = Vec::new();
        let mut pending: Vec<usize> = (0..CELLS).collect();
        while let Some(at) = pending.pop() {
            let Cell { count, id, check } = self.cells[at];
            // A cell with exactly one id reveals it. Removing that id may leave other cells with
            // one.
            if count.unsigned_abs() != 1
                || check != self.check(id)
                || !self.positions(id).contains(&at)
            {
                continue;
            }
            if own.len() + others.len() == CELLS {
                return None;
            }

            if count == 1 {
                own.push(id.to_be_bytes());
            } else {
                others.push(id.to_be_bytes());
            }
            self.change(id, -count);
            pending.extend(self.positions(id));
        }

        self.cells
            .iter()
            .all(|cell| *cell == Cell::default())
            .then_some((own, others))
    }

    /// The salt and the cells, all in big-endian order.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut out = self.salt.to_be_bytes().to_vec();
        for Cell { count, id, check } in &self.cells {
            out.extend(count.to_be_bytes());
            out.extend(id.to_be_bytes());
            out.extend(check.to_be_bytes());
        }
        out
    }

    /// Reads what [`Sketch::to_bytes`] wrote; `None` for anything else.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (salt, cells) = bytes.split_first_chunk()?;
        if cells.len() != CELLS * CELL_BYTES {
            return None;
        }

        let cell = |bytes: &[u8]| {
            let (count, rest) = bytes.split_first_chunk()?;
            let (id, check) = rest.split_first_chunk()?;
            let check = u32::from_be_bytes(check.try_into().ok()?);
            Some(Cell {
                count: i16::from_be_bytes(*count),
                id: u128::from_be_bytes(*id),
                check,
            })
        };
        let cells = cells.chunks(CELL_BYTES).map(cell).collect::<Option<_>>()?;
        Some(Sketch {
            salt: u64::from_be_bytes(*salt),
            cells,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(n: u64) -> ShortId {
        (u128::from(mix(n)) << 64 | u128::from(mix(!n))).to_be_bytes()
    }

    fn sketch(salt: u64, ids: impl Iterator<Item = u64>) -> Sketch {
        let mut sketch = Sketch::new(salt);
        ids.for_each(|n| sketch.add(&id(n)));
        Sketch::from_bytes(&sketch.to_bytes()).unwrap()
    }

    #[test]
    fn few_differences_of_many_ids_are_found() {
        let one = sketch(7, 0..200_000);
        let two = sketch(7, 100..200_007);
        assert!(one.to_bytes().len() < 8_500);

        let (mut own, others) = one.difference(&two).unwrap();
        own.sort_unstable();
        let mut expected: Vec<_> = (0..100).map(id).collect();
        expected.sort_unstable();
        assert_eq!((own, others.len()), (expected, 7));
    }

    #[test]
    fn it_succeeds_up_to_its_limit_and_never_lies() {
        let failed = (0..500).filter(|salt| {
            let difference = sketch(*salt, 0..MAX_DIFFERENCE).difference(&sketch(*salt, 0..0));
            difference.is_none_or(|(own, _)| own.len() as u64 != MAX_DIFFERENCE)
        });
        // Two ids that share all three cells hide each other; then more steps find them.
        assert!(failed.count() <= 15);

        assert_eq!(sketch(1, 0..5_000).difference(&sketch(1, 0..0)), None);
        assert_eq!(sketch(1, 0..1).difference(&sketch(2, 0..0)), None);
        assert_eq!(
            sketch(1, 0..9).difference(&sketch(1, 0..9)),
            Some((vec![], vec![]))
        );
    }

    #[test]
    fn damaged_bytes_are_refused_or_end_in_no_answer() {
        let bytes = sketch(3, 0..50).to_bytes();
        assert_eq!(Sketch::from_bytes(&bytes[1..]), None);

        let mut least = Sketch::new(3);
        least.cells[0].count = i16::MIN;
        assert_eq!(least.difference(&Sketch::new(3)), None);

        for at in (8..bytes.len()).step_by(97) {
            let mut bytes = bytes.clone();
            bytes[at] ^= 0x55;
            let damaged = Sketch::from_bytes(&bytes).unwrap();
            assert_eq!(damaged.difference(&sketch(3, 0..40)), None, "{at}");
        }
    }
}
