//! [`Throttle`]: a bandwidth limit for fetches of blocks, such as `pins.copy_rate`.
//!
//! A request is charged before it is sent, by the block's expected size, and corrected when the
//! block arrives. Charging only on arrival would let all concurrent requests pass in one burst.

use std::{
    sync::atomic::{AtomicU64, AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use tokio::sync::Mutex;

use ipfs_kit_base::{pace::Pace, time};

/// The usual size of a large block, and the most that a request is charged: a link declares the
/// size of a whole DAG.
pub(super) const CHUNK_BYTES: usize = 256 * 1024;
/// How far requests may be ahead of the rate, so that late timers do not lower it.
const BURST: Duration = Duration::from_millis(250);
/// Waiting requests pass at this interval: small ones share messages and syncs, and a refund or a
/// new rate is noticed.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// A root that takes longer than this lowers the size estimate, so that requests for roots that no
/// peer has do not use up the rate.
const ESTIMATE_TIMEOUT: Duration = Duration::from_secs(1);
/// The requests with which a [`Backlog`] starts.
const MIN_BACKLOG: usize = 4;
/// A [`Backlog`] allows as many further requests as were answered in this time.
const BACKLOG_PERIOD: Duration = Duration::from_secs(1);
/// After this time without a block, the pending requests may be for blocks that no peer has.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// One limit for many fetches, which pass in the order of their requests.
#[derive(Debug)]
pub struct Throttle {
    pub pace: Pace,
    queue: Mutex<()>,
    /// The expected size of a block whose size is not declared, such as a root: a decaying maximum
    /// of the latest.
    estimate: AtomicUsize,
    fetched_bytes: AtomicU64,
}

impl Throttle {
    pub fn unlimited() -> Self {
        Throttle {
            pace: Pace::new(0),
            queue: Mutex::default(),
            estimate: AtomicUsize::new(CHUNK_BYTES),
            fetched_bytes: AtomicU64::new(0),
        }
    }

    /// The size of all blocks that have arrived, with or without a limit.
    pub fn fetched_bytes(&self) -> u64 {
        self.fetched_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn count_fetched(&self, bytes: usize) {
        self.fetched_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Runs `fetch` when the rate allows it. `declared` is the size in the link to the block.
    pub(super) async fn run<B: AsRef<[u8]>, E>(
        &self,
        declared: Option<u64>,
        fetch: impl Future<Output = Result<B, E>>,
    ) -> Result<B, E> {
        let queue_guard = self.queue.lock().await;
        while self.pace.free_at() > time::now() + BURST {
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        let estimate = || self.estimate.load(Ordering::Relaxed);
        // A block that no peer has delays the others by a second at most.
        let max_charge = self.pace.rate().unwrap_or(0).min(CHUNK_BYTES as u64);
        let charged = declared.unwrap_or(estimate() as u64).min(max_charge) as usize;
        self.pace.pass(charged, time::now());
        drop(queue_guard);

        let mut fetch = std::pin::pin!(fetch);
        let block = match tokio::time::timeout(ESTIMATE_TIMEOUT, &mut fetch).await {
            Ok(block) => block?,
            Err(_) => {
                if declared.is_none() {
                    self.estimate.store(estimate() / 2, Ordering::Relaxed);
                }
                fetch.await?
            }
        };

        let bytes = block.as_ref().len();
        match bytes.checked_sub(charged) {
            Some(more) => self.pace.pass(more, time::now()),
            None => self.pace.refund(charged - bytes),
        }
        if declared.is_none() {
            self.estimate
                .store(bytes.max(estimate() / 8 * 7), Ordering::Relaxed);
        }
        Ok(block)
    }
}

/// Limits the pending requests of one throttled DAG to about a second of its link. A lower rate
/// does not slow the requests that have passed the throttle already.
pub(super) struct Backlog {
    period_start: Instant,
    answered: usize,
    /// The requests that were answered in the previous period.
    answered_before: usize,
}

impl Backlog {
    pub(super) fn new(now: Instant) -> Self {
        Backlog {
            period_start: now,
            answered: 0,
            answered_before: 0,
        }
    }

    pub(crate) fn record_answer(&mut self, now: Instant) {
        if now.duration_since(self.period_start) >= BACKLOG_PERIOD {
            self.answered_before = std::mem::take(&mut self.answered);
            self.period_start = now;
        }
        self.answered += 1;
    }

    /// The most pending requests. On a fast link this doubles with each round trip.
    pub(super) fn limit(&self) -> usize {
        MIN_BACKLOG + self.answered.max(self.answered_before)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// A guard against hanging tests.
    const TEST_TIMEOUT: Duration = Duration::from_secs(30);

    fn at_rate(rate: u64) -> Throttle {
        let throttle = Throttle::unlimited();
        throttle.pace.set_rate(rate);
        throttle
    }

    async fn fetch(throttle: &Throttle, declared: Option<u64>, bytes: usize) {
        throttle
            .run(declared, async { Ok::<_, ()>(vec![0; bytes]) })
            .await
            .unwrap();
    }

    #[tokio::test]
    async fn a_block_counts_with_its_true_size_whatever_its_link_declares() {
        let throttle = at_rate(1_000);
        for declared in [Some(u64::MAX), None, Some(1)] {
            fetch(&throttle, declared, 1)
                .now_or_never()
                .expect("the excess is refunded");
        }

        fetch(&throttle, Some(1), CHUNK_BYTES).await;
        let mut next = Box::pin(fetch(&throttle, Some(1), 1));
        assert!(futures::poll!(&mut next).is_pending());

        throttle.pace.set_rate(0);
        tokio::time::timeout(TEST_TIMEOUT, next)
            .await
            .expect("lifting the limit ends the wait");
    }

    #[test]
    fn the_backlog_follows_the_answers_of_a_second() {
        let mut now = time::now();
        let mut backlog = Backlog::new(now);
        assert_eq!(backlog.limit(), MIN_BACKLOG);

        for per_second in [500, 5] {
            for _ in 0..3 * per_second {
                now += BACKLOG_PERIOD / per_second;
                backlog.record_answer(now);
            }
            assert_eq!(backlog.limit(), MIN_BACKLOG + per_second as usize);
        }
    }

    #[tokio::test]
    async fn an_unanswered_request_delays_the_next_only_briefly() {
        let throttle = at_rate(1_000);
        let mut unanswered =
            Box::pin(throttle.run(None, std::future::pending::<Result<Vec<u8>, ()>>()));
        let mut next = Box::pin(fetch(&throttle, None, 1));
        assert!(
            futures::poll!(&mut unanswered).is_pending() && futures::poll!(&mut next).is_pending()
        );
        tokio::time::timeout(TEST_TIMEOUT, next).await.unwrap();
    }
}
