//! Seeded choices, by SplitMix64. No update of a library changes what a seed means.

use std::time::Duration;

pub struct Chance(u64);

impl Chance {
    pub const fn new(seed: u64) -> Self {
        Chance(seed)
    }

    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// An independent sequence.
    pub fn fork(&mut self) -> Chance {
        Chance(self.next())
    }

    pub fn below(&mut self, limit: usize) -> usize {
        (self.next() % limit as u64) as usize
    }

    pub fn percent(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    pub fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    /// A number from `low` to `high`, in which every order of magnitude is equally likely.
    pub fn scale(&mut self, low: u64, high: u64) -> u64 {
        let fraction = self.below(10_000) as f64 / 10_000.0;
        (low as f64 * (high as f64 / low as f64).powf(fraction)) as u64
    }

    /// As [`Chance::scale`], from `low` to `high` seconds.
    pub fn seconds(&mut self, low: u64, high: u64) -> Duration {
        Duration::from_millis(self.scale(low * 1_000, high * 1_000))
    }
}
