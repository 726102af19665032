//! Sans-IO: the order in which a member makes its missing copies.
//!
//! A pin that no peer has occupies a slot until its fetch times out, so there are two lanes. Each
//! pin first gets a short time slice. After that it continues in the long lane if its [`Rank`]
//! allows, and otherwise waits for that lane.

use std::collections::{BTreeMap, BTreeSet};

use ipfs_kit_cluster::state::PinId;

/// The number of concurrent copies in each lane. Concurrency lets small pins share their disk
/// syncs.
pub(super) const SLOTS_PER_LANE: usize = 64;
/// The time slice in the short lane, in milliseconds.
pub(super) const SLICE_MS: u64 = 2_000;

/// The priority of a pin. The highest rank goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Whether a member is known to store the pin's root block.
    found: bool,
    /// Whether the copy has not failed yet.
    untried: bool,
    /// The version of the pin's group when it was queued, so that newer pins go first.
    version: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Waiting for the short lane.
    New,
    /// Running in the short lane since this time.
    Short(u64),
    /// Being aborted to free its slot.
    Preempted,
    /// Waiting for the long lane.
    Deferred,
    /// Running in the long lane.
    Long,
    /// Failed, and waiting for a retry at this time.
    Backoff(u64),
}

/// The missing pins, with one sorted index for each [`Stage`]. Times are milliseconds since boot.
#[derive(Debug, Default)]
pub(super) struct CopyQueue {
    pins: BTreeMap<PinId, (Rank, Stage)>,
    new: BTreeSet<(Rank, PinId)>,
    short: BTreeSet<(Rank, PinId)>,
    deferred: BTreeSet<(Rank, PinId)>,
    long: BTreeSet<(Rank, PinId)>,
    backoff: BTreeSet<(u64, PinId)>,
    /// The pins whose roots no member was asked for since their last failure.
    unprobed: BTreeSet<PinId>,
}

impl CopyQueue {
    /// Adds a pin to the index of its stage, or removes it.
    fn index(&mut self, pin: PinId, (rank, stage): (Rank, Stage), listed: bool) {
        fn update<T: Ord>(set: &mut BTreeSet<T>, entry: T, listed: bool) {
            if listed {
                set.insert(entry);
            } else {
                set.remove(&entry);
            }
        }

        match stage {
            Stage::New => update(&mut self.new, (rank, pin), listed),
            Stage::Short(_) => update(&mut self.short, (rank, pin), listed),
            Stage::Deferred => update(&mut self.deferred, (rank, pin), listed),
            Stage::Long => update(&mut self.long, (rank, pin), listed),
            Stage::Backoff(until) => update(&mut self.backoff, (until, pin), listed),
            Stage::Preempted => {}
        }
    }

    fn set(&mut self, pin: PinId, rank: Rank, stage: Stage) {
        if let Some(old) = self.pins.insert(pin, (rank, stage)) {
            self.index(pin, old, false);
        }
        self.index(pin, (rank, stage), true);
    }

    /// Queues a pin as new; a running copy continues.
    pub(crate) fn push(&mut self, pin: PinId, version: u64) {
        let (found, stage) = match self.pins.get(&pin) {
            Some((rank, stage)) if self.is_running(&pin) => (rank.found, *stage),
            _ => (false, Stage::New),
        };
        self.set(
            pin,
            Rank {
                found,
                untried: true,
                version,
            },
            stage,
        );
        self.unprobed.insert(pin);
    }

    pub(crate) fn remove(&mut self, pin: &PinId) {
        if let Some(old) = self.pins.remove(pin) {
            self.index(*pin, old, false);
        }
        self.unprobed.remove(pin);
    }

    pub(crate) fn is_running(&self, pin: &PinId) -> bool {
        matches!(
            self.pins.get(pin),
            Some((_, Stage::Short(_) | Stage::Long | Stage::Preempted))
        )
    }

    /// Records that a member stores the pin's root block, which raises the pin's rank.
    pub(crate) fn found(&mut self, pin: PinId) {
        if let Some(&(mut rank, stage)) = self.pins.get(&pin)
            && !rank.found
        {
            rank.found = true;
            let stage = if stage == Stage::Deferred {
                Stage::New
            } else {
                stage
            };
            self.set(pin, rank, stage);
        }
    }

    /// Requeues a copy that has failed and is retried at `retry_ms`, or that was aborted (`None`).
    pub(crate) fn ended(&mut self, pin: PinId, retry_ms: Option<u64>) {
        let Some(&(rank, stage)) = self.pins.get(&pin) else {
            return;
        };

        match retry_ms {
            Some(at) => self.set(
                pin,
                Rank {
                    found: false,
                    untried: false,
                    ..rank
                },
                Stage::Backoff(at),
            ),
            // The root may have been found while the copy was being aborted.
            None if stage != Stage::Preempted || rank.found && self.is_stalled() => {
                self.set(pin, rank, Stage::New)
            }
            None => self.set(pin, rank, Stage::Deferred),
        }
    }

    /// Whether a copy in the long lane has found nothing yet.
    fn is_stalled(&self) -> bool {
        self.long.first().is_some_and(|(rank, _)| !rank.found)
    }

    fn end_backoffs(&mut self, now_ms: u64) {
        while let Some(&(_, pin)) = self.backoff.first().filter(|(until, _)| *until <= now_ms) {
            self.set(
                pin,
                Rank {
                    found: false,
                    ..self.pins[&pin].0
                },
                Stage::Deferred,
            );
            self.unprobed.insert(pin);
        }
    }

    /// Ends all backoffs, and marks the waiting pins for another probe.
    pub(crate) fn retry_now(&mut self) {
        self.end_backoffs(u64::MAX);
        self.unprobed
            .extend(self.new.iter().chain(&self.deferred).map(|(_, pin)| *pin));
    }

    /// When the first backoff ends.
    pub(crate) fn next_retry_ms(&self) -> Option<u64> {
        self.backoff.first().map(|(until, _)| *until)
    }

    /// Fills both lanes; returns the copies to start.
    pub(crate) fn start(&mut self, now_ms: u64) -> Vec<PinId> {
        self.end_backoffs(now_ms);

        let short = self
            .new
            .iter()
            .rev()
            .take(SLOTS_PER_LANE - self.short.len())
            .map(|new| (*new, Stage::Short(now_ms)));
        let long = self
            .deferred
            .iter()
            .rev()
            .take(SLOTS_PER_LANE - self.long.len())
            .map(|old| (*old, Stage::Long));

        let starting: Vec<_> = short.chain(long).collect();
        for &((rank, pin), stage) in &starting {
            self.set(pin, rank, stage);
        }
        starting.into_iter().map(|((_, pin), _)| pin).collect()
    }

    /// The running copies whose root blocks are not found yet.
    pub(crate) fn searching(&self) -> impl Iterator<Item = PinId> {
        self.short
            .iter()
            .chain(&self.long)
            .filter(|(rank, _)| !rank.found)
            .map(|(_, pin)| *pin)
    }

    /// Up to `limit` pins to ask other members for; none unless pins wait behind a copy that finds
    /// nothing.
    pub(crate) fn take_unprobed(&mut self, limit: usize) -> Vec<PinId> {
        let has_waiting = !self.new.is_empty() || !self.deferred.is_empty();
        if !self.is_stalled() || !has_waiting {
            return Vec::new();
        }

        std::iter::from_fn(|| self.unprobed.pop_first())
            .take(limit)
            .collect()
    }

    /// Ends one expired time slice for each new pin that is waiting. Returns the copies to abort.
    pub(crate) fn preempt(&mut self, now_ms: u64) -> Vec<PinId> {
        let is_expired = |pin: &PinId| match self.pins[pin] {
            (_, Stage::Short(since)) => since + SLICE_MS <= now_ms,
            _ => false,
        };
        let expired: Vec<_> = self
            .short
            .iter()
            .filter(|(_, pin)| is_expired(pin))
            .take(self.new.len())
            .copied()
            .collect();

        let mut aborted = Vec::new();
        for (rank, pin) in expired.into_iter().rev() {
            let loser = match self.long.first() {
                _ if self.long.len() < SLOTS_PER_LANE => None,
                // A transfer in the long lane is never interrupted.
                Some(&(lowest, other)) if !lowest.found && lowest < rank => Some((lowest, other)),
                _ => Some((rank, pin)),
            };
            self.set(pin, rank, Stage::Long);
            if let Some((rank, pin)) = loser {
                self.set(pin, rank, Stage::Preempted);
                aborted.push(pin);
            }
        }
        aborted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pin(n: u16) -> PinId {
        PinId(std::array::from_fn(|at| n.to_be_bytes()[at % 2]))
    }

    /// Runs the time slice with this number, in which no copy ends by itself.
    fn slice(queue: &mut CopyQueue, number: u64) -> Vec<PinId> {
        queue
            .preempt(number * SLICE_MS)
            .into_iter()
            .for_each(|pin| queue.ended(pin, None));
        queue.start(number * SLICE_MS)
    }

    #[test]
    fn new_and_found_pins_pass_ten_thousand_that_never_end_and_keep_running() {
        let mut queue = CopyQueue::default();
        (1..=10_000).for_each(|n| queue.push(pin(n), 1));

        let mut started = BTreeSet::from_iter(slice(&mut queue, 0));
        assert_eq!(
            queue.take_unprobed(usize::MAX),
            [],
            "nothing has stalled yet"
        );
        started.extend(slice(&mut queue, 1));
        assert_eq!(queue.take_unprobed(usize::MAX).len(), 10_000);

        queue.push(pin(0), 2);
        queue.found(pin(1));
        for number in 2..200 {
            started.extend(slice(&mut queue, number));
            assert!(
                queue.is_running(&pin(0)) && queue.is_running(&pin(1)),
                "slice {number}"
            );
            assert!(queue.searching().count() < 2 * SLOTS_PER_LANE);
        }
        assert_eq!(started.len(), 10_001, "each has had a slice");
    }
}
