//! Sans-IO: whether a node with the role `auto` should be a worker.
//!
//! A sample is the share that the node has of what a worker needs, by its scarcest resource. Three
//! things prevent flapping: a whole window of samples must agree, a leecher needs a margin, and
//! each step down doubles its wait.

use std::collections::VecDeque;

/// The samples of one window.
pub const SAMPLES: usize = 10;
/// The share that a leecher needs to become a worker.
const MARGIN: f64 = 1.25;
/// The longest wait of a leecher, in samples. So long a time as a worker resets the wait.
const MAX_WAIT: usize = 64 * SAMPLES;

/// Decides from samples at equal intervals.
#[derive(Debug)]
pub struct RolePolicy {
    works: bool,
    window: VecDeque<f64>,
    /// Samples since the last change.
    age: usize,
    wait: usize,
}

impl RolePolicy {
    pub fn new(works: bool) -> Self {
        RolePolicy {
            works,
            window: VecDeque::new(),
            age: 0,
            wait: SAMPLES,
        }
    }

    /// Takes a sample; returns whether the node should be a worker.
    pub fn sample(&mut self, share: f64) -> bool {
        if self.window.len() == SAMPLES {
            self.window.pop_front();
        }
        self.window.push_back(share);
        self.age = self.age.saturating_add(1);
        if self.age < if self.works { SAMPLES } else { self.wait } {
            return self.works;
        }
        let window = &*self.window.make_contiguous();
        let mean = |half: &[f64]| half.iter().sum::<f64>() / half.len() as f64;
        let early = mean(&window[..SAMPLES / 2]);
        let late = mean(&window[SAMPLES / 2..]);
        // The share one window later, if the trend lasts.
        let ahead = late + 2.0 * (late - early);
        let is_short = window.iter().all(|share| *share < 1.0);
        let is_running_out = share < MARGIN && window.is_sorted_by(|before, after| before > after);
        if self.works && ahead < 1.0 && (is_short || is_running_out) {
            self.wait = MAX_WAIT.min(
                2 * if self.age < MAX_WAIT {
                    self.wait
                } else {
                    SAMPLES
                },
            );
            (self.works, self.age) = (false, 0);
        } else if !self.works && ahead >= MARGIN && window.iter().all(|share| *share >= MARGIN) {
            (self.works, self.age) = (true, 0);
        }
        self.works
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The numbers of the samples at which the role changes.
    fn changes(mut works: bool, samples: u32, share: impl Fn(f64) -> f64) -> Vec<u32> {
        let mut policy = RolePolicy::new(works);
        let changed = |n: &u32| {
            let before = std::mem::replace(&mut works, policy.sample(share(f64::from(*n))));
            before != works
        };
        (1..=samples).filter(changed).collect()
    }

    #[test]
    fn a_lasting_change_moves_the_role_and_noise_does_not() {
        assert_eq!(
            changes(true, 100, |n| if n <= 50.0 { 0.5 } else { 2.0 }),
            [10, 60]
        );
        for works in [true, false] {
            assert!(changes(works, 1_000, |n| 1.1 + 0.3 * n.sin()).is_empty());
            assert!(changes(works, 1_000, |n| if n % 18.0 < 9.0 { 0.1 } else { 5.0 }).is_empty());
        }
    }

    #[test]
    fn the_trend_decides_near_the_limit() {
        let [at] = changes(true, 100, |n| 2.0 - n / 50.0)[..] else {
            panic!("it steps down once")
        };
        assert!(
            (38..50).contains(&at),
            "before the resource is short at 50: {at}"
        );
        assert!(
            changes(true, 100, |n| 0.7 + n / 40.0).is_empty(),
            "it recovers"
        );
        assert!(
            changes(false, 100, |n| 2.0 - n / 20.0).is_empty(),
            "it will not last"
        );
    }

    #[test]
    fn a_node_that_is_short_only_as_a_worker_tries_ever_more_rarely() {
        let mut policy = RolePolicy::new(true);
        let mut works = true;
        let mut tries = Vec::new();
        for n in 1..=2_000 {
            let next = policy.sample(if works { 0.5 } else { 2.0 });
            tries.extend((next && !works).then_some(n));
            works = next;
        }
        assert_eq!(tries, [30, 80, 170, 340, 670, 1_320, 1_970]);
    }
}
