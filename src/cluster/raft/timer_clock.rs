//! The clock of openraft's timers, which can run slower than real time.
//!
//! openraft fixes its timeouts and leases when it starts. On a slower clock all of them last
//! longer, in the same proportions. Raft's safety does not depend on the clock's rate, because
//! reads never rely on a lease.
//!
//! openraft reads the time through static functions of [`Runtime`]. They find the clock in a
//! task-local variable, which each task that openraft spawns inherits. Other tasks would read real
//! time there, so they compare openraft's instants only with [`TimerClock::now`].

use std::{
    ops::{Add, AddAssign, Sub, SubAssign},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::FutureExt;
use openraft::{AsyncRuntime, OptionalSend, impls::TokioRuntime};
use parking_lot::Mutex;
use tokio::time::Instant;

use ipfs_kit_base::time::timer_now;

use super::background::Background;

/// The stretch at which the clock keeps real time.
const REAL_TIME_PERCENT: u32 = 100;
/// The shortest wait of a timer that is set again, so that rounding cannot make it spin.
const MIN_WAIT: Duration = Duration::from_micros(1);

tokio::task_local! {
    static CLOCK: TimerClock;
}

/// The clock of one Raft instance. It never goes back. Clones share it.
#[derive(Clone)]
pub(crate) struct TimerClock(Arc<Mutex<Rate>>);

/// The clock's rate since its last change.
struct Rate {
    /// The real length of the clock's durations, in percent.
    stretch_percent: u32,
    changed_at: Instant,
    /// The clock's time at `changed_at`.
    reading: TimerInstant,
}

impl Rate {
    fn reading_at(&self, now: Instant) -> TimerInstant {
        let passed = now.duration_since(self.changed_at);
        self.reading + passed * REAL_TIME_PERCENT / self.stretch_percent
    }
}

impl TimerClock {
    /// A clock that keeps real time.
    pub(super) fn new() -> Self {
        let now = timer_now();
        TimerClock(Arc::new(Mutex::new(Rate {
            stretch_percent: REAL_TIME_PERCENT,
            changed_at: now,
            reading: TimerInstant(now),
        })))
    }

    /// The clock of the running task.
    fn current() -> Self {
        CLOCK
            .try_with(TimerClock::clone)
            .unwrap_or_else(|_| TimerClock::new())
    }

    /// Runs `work`, and the tasks that openraft spawns in it, on this clock.
    pub(super) fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        CLOCK.scope(self.clone(), work)
    }

    pub(super) fn now(&self) -> TimerInstant {
        // Real time is read under the lock, so that a change of the rate cannot come between.
        let rate = self.0.lock();
        rate.reading_at(timer_now())
    }

    /// Sets the rate at which `nominal` on this clock lasts `real`, but no faster than real time.
    pub(crate) fn stretch(&self, nominal: Duration, real: Duration) {
        let percent = real.div_duration_f64(nominal) * f64::from(REAL_TIME_PERCENT);

        let mut rate = self.0.lock();
        let now = timer_now();
        *rate = Rate {
            stretch_percent: REAL_TIME_PERCENT.max(percent as u32),
            changed_at: now,
            reading: rate.reading_at(now),
        };
    }

    /// The real length of `nominal` at the current rate.
    pub(super) fn real(&self, nominal: Duration) -> Duration {
        nominal.saturating_mul(self.0.lock().stretch_percent) / REAL_TIME_PERCENT
    }
}

/// A reading of a [`TimerClock`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TimerInstant(Instant);

impl openraft::Instant for TimerInstant {
    fn now() -> Self {
        CLOCK
            .try_with(TimerClock::now)
            .unwrap_or_else(|_| TimerInstant(timer_now()))
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        self.0.checked_add(duration).map(TimerInstant)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        self.0.checked_sub(duration).map(TimerInstant)
    }
}

impl Add<Duration> for TimerInstant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        TimerInstant(self.0 + duration)
    }
}

impl AddAssign<Duration> for TimerInstant {
    fn add_assign(&mut self, duration: Duration) {
        self.0 += duration;
    }
}

impl Sub<Duration> for TimerInstant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        TimerInstant(self.0 - duration)
    }
}

impl SubAssign<Duration> for TimerInstant {
    fn sub_assign(&mut self, duration: Duration) {
        self.0 -= duration;
    }
}

impl Sub for TimerInstant {
    type Output = Duration;

    /// Zero if `earlier` is later.
    fn sub(self, earlier: Self) -> Duration {
        self.0.duration_since(earlier.0)
    }
}

/// Waits for a deadline on a [`TimerClock`], also if the clock slows down meanwhile.
pub(crate) struct Sleep {
    clock: TimerClock,
    deadline: TimerInstant,
    timer: Pin<Box<tokio::time::Sleep>>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(self.timer.poll_unpin(cx));
            let remaining = self.deadline - self.clock.now();
            if remaining.is_zero() {
                return Poll::Ready(());
            }

            let wait = self.clock.real(remaining).max(MIN_WAIT);
            self.timer.as_mut().reset(timer_now() + wait);
        }
    }
}

/// The error of a [`Timeout`].
#[derive(Debug, thiserror::Error)]
#[error("timed out")]
pub(crate) struct TimedOut;

/// A future with a deadline on a [`TimerClock`].
pub(crate) struct Timeout<F> {
    work: Pin<Box<F>>,
    limit: Sleep,
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, TimedOut>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.work.poll_unpin(cx) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => self.limit.poll_unpin(cx).map(|()| Err(TimedOut)),
        }
    }
}

/// As tokio's `sleep`, on the clock of the running task.
pub(super) fn sleep(duration: Duration) -> Sleep {
    Runtime::sleep(duration)
}

/// As tokio's `timeout`, on the clock of the running task.
pub(super) fn timeout<F: Future>(limit: Duration, work: F) -> Timeout<F> {
    Timeout {
        work: Box::pin(work),
        limit: sleep(limit),
    }
}

/// The runtime that provides everything but the time.
type Base = TokioRuntime;

/// openraft's runtime: tokio, with the time of a [`TimerClock`].
#[derive(Debug)]
pub(crate) struct Runtime(Base);

impl AsyncRuntime for Runtime {
    type Instant = TimerInstant;
    type Sleep = Sleep;
    type Timeout<R, F: Future<Output = R> + OptionalSend> = Timeout<F>;
    type TimeoutError = TimedOut;

    type JoinError = <Base as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <Base as AsyncRuntime>::JoinHandle<T>;
    type ThreadLocalRng = <Base as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <Base as AsyncRuntime>::Mpsc;
    type Watch = <Base as AsyncRuntime>::Watch;
    type Oneshot = <Base as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <Base as AsyncRuntime>::Mutex<T>;

    fn spawn<F>(work: F) -> Self::JoinHandle<F::Output>
    where
        F: Future + OptionalSend + 'static,
        F::Output: OptionalSend + 'static,
    {
        let work = CLOCK.scope(TimerClock::current(), work);
        Base::spawn(Background::current().scope(work))
    }

    fn sleep(duration: Duration) -> Sleep {
        Self::sleep_until(<TimerInstant as openraft::Instant>::now() + duration)
    }

    fn sleep_until(deadline: TimerInstant) -> Sleep {
        let clock = TimerClock::current();
        let wait = clock.real(deadline - clock.now());
        Sleep {
            clock,
            deadline,
            timer: Box::pin(tokio::time::sleep(wait)),
        }
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(limit: Duration, work: F) -> Timeout<F> {
        timeout(limit, work)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: TimerInstant,
        work: F,
    ) -> Timeout<F> {
        Timeout {
            work: Box::pin(work),
            limit: Self::sleep_until(deadline),
        }
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        Base::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        Base::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Runtime(Base::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, work: F) -> T {
        self.0.block_on(work)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The real seconds that a timer of ten seconds takes in a task that openraft has spawned, if
    /// the clock's second lasts `real` after the first four.
    async fn seconds_of_timer(real: Duration) -> u64 {
        let clock = TimerClock::new();
        let started = timer_now();
        let timer = async { timeout(10 * SECOND, std::future::pending::<()>()).await };
        let waiting = clock.scope(async { Runtime::spawn(timer).await });

        let slowing = async {
            tokio::time::sleep(4 * SECOND).await;
            let before = clock.now();
            clock.stretch(SECOND, real);
            assert_eq!(clock.now(), before);
        };
        let (ended, ()) = tokio::join!(waiting, slowing);

        assert!(ended.unwrap().is_err());
        timer_now().duration_since(started).as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_running_timer_follows_the_clock_but_never_ends_early() {
        assert_eq!(seconds_of_timer(3 * SECOND).await, 4 + 3 * 6);
        assert_eq!(seconds_of_timer(SECOND).await, 10);
        assert_eq!(seconds_of_timer(Duration::ZERO).await, 10);
    }
}
