//! Sans-IO: whether a node with the role `auto` should be a worker.
//!
//! A sample is the ratio of available to required resources, for the node's scarcest resource; a
//! worker needs 1.0. Three things prevent flapping: a whole window of samples must agree, a leecher
//! needs a margin, and each demotion doubles the wait before the next promotion.

use std::collections::VecDeque;

/// The samples of one window.
pub const SAMPLES: usize = 10;
/// The share that a leecher needs to become a worker.
const MARGIN: f64 = 1.25;
/// The longest wait of a leecher, in samples. Staying a worker for this long resets the wait.
const MAX_WAIT: usize = 64 * SAMPLES;

/// Chooses between worker and leecher, from samples that are taken at equal intervals.
#[derive(Debug)]
pub struct RolePolicy {
    is_worker: bool,
    window: VecDeque<f64>,
    /// Samples since the last change.
    age: usize,
    /// The number of samples that a leecher waits before it may be promoted.
    wait: usize,
}

impl RolePolicy {
    pub fn new(is_worker: bool) -> Self {
        RolePolicy {
            is_worker,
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

        let min_age = if self.is_worker { SAMPLES } else { self.wait };
        if self.age < min_age {
            return self.is_worker;
        }

        let window = &*self.window.make_contiguous();
        let mean = |half: &[f64]| half.iter().sum::<f64>() / half.len() as f64;
        let early = mean(&window[..SAMPLES / 2]);
        let late = mean(&window[SAMPLES / 2..]);
        // The share one window later, if the trend lasts.
        let forecast = late + 2.0 * (late - early);
        let is_short = window.iter().all(|share| *share < 1.0);
        let is_running_out = share < MARGIN && window.is_sorted_by(|before, after| before > after);

        if self.is_worker && forecast < 1.0 && (is_short || is_running_out) {
            let last_wait = if self.age < MAX_WAIT {
                self.wait
            } else {
                SAMPLES
            };
            self.wait = MAX_WAIT.min(2 * last_wait);
            self.is_worker = false;
            self.age = 0;
        } else if !self.is_worker
            && forecast >= MARGIN
            && window.iter().all(|share| *share >= MARGIN)
        {
            self.is_worker = true;
            self.age = 0;
        }
        self.is_worker
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The numbers of the samples at which the role changes.
    fn changes(mut is_worker: bool, samples: u32, share: impl Fn(f64) -> f64) -> Vec<u32> {
        let mut policy = RolePolicy::new(is_worker);
        let changed = |n: &u32| {
            let before = std::mem::replace(&mut is_worker, policy.sample(share(f64::from(*n))));
            before != is_worker
        };
        (1..=samples).filter(changed).collect()
    }

    #[test]
    fn a_lasting_change_moves_the_role_and_noise_does_not() {
        assert_eq!(
            changes(true, 100, |n| if n <= 50.0 { 0.5 } else { 2.0 }),
            [10, 60]
        );
        for is_worker in [true, false] {
            assert!(changes(is_worker, 1_000, |n| 1.1 + 0.3 * n.sin()).is_empty());
            assert!(
                changes(is_worker, 1_000, |n| if n % 18.0 < 9.0 { 0.1 } else { 5.0 }).is_empty()
            );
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
        let mut is_worker = true;
        let mut tries = Vec::new();

        for n in 1..=2_000 {
            let next = policy.sample(if is_worker { 0.5 } else { 2.0 });
            tries.extend((next && !is_worker).then_some(n));
            is_worker = next;
        }

        assert_eq!(tries, [30, 80, 170, 340, 670, 1_320, 1_970]);
    }
}
