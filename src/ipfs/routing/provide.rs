//! Sans-IO: the provide queue: CIDs to announce to the DHT, bounded, without duplicates, with
//! backoff after failures.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    time::{Duration, Instant},
};

use ipfs_kit_base::{Cid, backoff::Backoff};

/// Maximum number of queued CIDs. Further ones are announced with the next reprovide of all roots.
pub const MAX_QUEUED: usize = 16_384;
/// Reprovide interval: all roots are announced again this often.
pub const REANNOUNCE: Duration = Duration::from_secs(12 * 3600);
/// Maximum number of concurrent announcements.
pub(crate) const MAX_ACTIVE: usize = 8;

/// CIDs are announced as a batch once there is one for every this many servers in the routing
/// table. The CIDs of a DHT region share its lookups, but a region takes more lookups than a single
/// CID.
const SERVERS_PER_CID: usize = 5;
/// This many ready CIDs always form a batch, however large the routing table is.
const BATCH_THRESHOLD: usize = 32;

/// The wait after a failed announcement. It grows to minutes, because each attempt costs a DHT
/// lookup.
const BACKOFF: Backoff = Backoff {
    base: Duration::from_secs(1),
    max: Duration::from_secs(300),
};
/// After this many failures in a row a CID is left to the next reprovide.
const MAX_TRIES: u32 = 20;

/// CIDs to announce.
#[derive(Debug, Default)]
pub(crate) struct ProvideQueue {
    ready: VecDeque<Cid>,
    /// CIDs in backoff, by the time at which it expires.
    in_backoff: BTreeMap<(Instant, u64), Cid>,
    /// Failures of every CID that is ready, in backoff or being announced.
    failures: HashMap<Cid, u32>,
    active: usize,
    seq: u64,
}

impl ProvideQueue {
    /// An empty queue.
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Adds a CID; false when the queue is full.
    pub(crate) fn push(&mut self, cid: Cid) -> bool {
        if self.failures.contains_key(&cid) {
            return true;
        }
        if self.failures.len() >= MAX_QUEUED {
            return false;
        }

        self.failures.insert(cid, 0);
        self.ready.push_back(cid);
        true
    }

    /// CIDs in the queue, those being announced included.
    pub(crate) fn len(&self) -> usize {
        self.failures.len()
    }

    /// Whether no CID is queued or being announced.
    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.failures.is_empty()
    }

    /// Adds a CID whose announcement has just failed, unless the queue is full.
    pub(crate) fn push_failed(&mut self, cid: Cid, now: Instant, jitter: f64) {
        if self.failures.len() < MAX_QUEUED && self.failures.insert(cid, 1).is_none() {
            self.seq += 1;
            self.in_backoff
                .insert((now + BACKOFF.wait(1, jitter), self.seq), cid);
        }
    }

    /// Makes CIDs whose backoff has expired ready again.
    pub(crate) fn wake(&mut self, now: Instant) {
        while let Some(entry) = self.in_backoff.first_entry()
            && entry.key().0 <= now
        {
            let cid = entry.remove();
            self.ready.push_back(cid);
        }
    }

    /// The next CID to announce; `None` when none is ready or [`MAX_ACTIVE`] are being announced.
    pub(crate) fn pop(&mut self) -> Option<Cid> {
        if self.active >= MAX_ACTIVE {
            return None;
        }
        let cid = self.ready.pop_front()?;
        self.active += 1;
        Some(cid)
    }

    /// The next CIDs to announce together: a single one, or all ready ones if they are enough to
    /// batch with `servers` peers in the routing table. Their results go to
    /// [`ProvideQueue::done_together`].
    pub(crate) fn pop_together(&mut self, servers: usize) -> Option<Vec<Cid>> {
        let first = self.pop()?;
        let mut all = vec![first];
        if self.ready.len() + 1 >= BATCH_THRESHOLD.min(servers / SERVERS_PER_CID) {
            all.extend(self.ready.drain(..));
        }
        Some(all)
    }

    /// Reports the results of CIDs that were announced together.
    pub(crate) fn done_together(&mut self, results: Vec<(Cid, bool)>, now: Instant, jitter: f64) {
        // The batch counted as one announcement, but `done` subtracts one for each CID.
        self.active += results.len().saturating_sub(1);
        for (cid, announced) in results {
            self.done(cid, announced, now, jitter);
        }
    }

    /// Reports the result for a popped CID; after a failure it is in backoff, which `jitter` in
    /// [0, 1) shortens.
    pub(crate) fn done(&mut self, cid: Cid, announced: bool, now: Instant, jitter: f64) {
        self.active = self.active.saturating_sub(1);
        let tries = match self.failures.get_mut(&cid) {
            Some(tries) if !announced && *tries < MAX_TRIES => {
                *tries += 1;
                *tries
            }
            _ => {
                self.failures.remove(&cid);
                return;
            }
        };

        self.seq += 1;
        self.in_backoff
            .insert((now + BACKOFF.wait(tries, jitter), self.seq), cid);
    }

    /// Ends every backoff, because the network has changed.
    pub(crate) fn hurry(&mut self) {
        self.ready
            .extend(std::mem::take(&mut self.in_backoff).into_values());
    }

    /// When the next backoff expires; `None` without any.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.in_backoff.keys().next().map(|(due, _)| *due)
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::{Block, Codec, Hash, time};

    use super::*;

    fn cid(n: u32) -> Cid {
        *Block::new(Codec::Raw, Hash::Sha2_256, n.to_be_bytes().to_vec())
            .unwrap()
            .cid()
    }

    #[test]
    fn keys_are_unique_bounded_and_limited_under_way() {
        let mut q = ProvideQueue::new();
        let now = time::now();
        for n in 0..MAX_QUEUED as u32 {
            assert!(q.push(cid(n)));
        }
        assert!(q.push(cid(3)), "already there");
        assert!(!q.push(cid(u32::MAX)), "full");

        let taken: Vec<Cid> = std::iter::from_fn(|| q.pop()).collect();
        assert_eq!(taken.len(), MAX_ACTIVE);

        q.done(taken[0], true, now, 0.0);
        assert!(q.push(cid(u32::MAX)));
        assert!(q.pop().is_some());
    }

    #[test]
    fn many_keys_are_announced_together() {
        let mut q = ProvideQueue::new();
        let now = time::now();
        (0..BATCH_THRESHOLD as u32 - 1).for_each(|n| assert!(q.push(cid(n))));
        assert_eq!(q.pop_together(200).unwrap().len(), 1);

        (100..1000).for_each(|n| assert!(q.push(cid(n))));
        let all = q.pop_together(200).unwrap();
        assert_eq!(all.len(), BATCH_THRESHOLD - 2 + 900);

        q.done_together(
            all.into_iter()
                .enumerate()
                .map(|(n, cid)| (cid, n > 2))
                .collect(),
            now,
            0.0,
        );
        assert_eq!((q.len(), q.active), (4, 1));

        q.hurry();
        assert_eq!(q.pop_together(200).unwrap().len(), 1);
        assert_eq!(
            q.pop_together(10).unwrap().len(),
            2,
            "a small DHT is one region"
        );
    }

    #[test]
    fn failures_wait_and_a_changed_network_hurries_them() {
        let mut q = ProvideQueue::new();
        let now = time::now();
        q.push(cid(1));
        let c = q.pop().unwrap();

        q.done(c, false, now, 0.0);
        q.wake(now);
        assert_eq!(q.pop(), None);
        assert_eq!(q.next_due(), Some(now + Duration::from_secs(1)));

        q.wake(now + Duration::from_secs(1));
        assert_eq!(q.pop(), Some(c));

        q.done(c, false, now, 0.0);
        q.hurry();
        assert_eq!(q.pop(), Some(c));

        q.done(c, true, now, 0.0);
        assert!(q.is_empty());
    }
}
