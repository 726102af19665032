//! Keeps CPU-heavy work off the runtime's threads, and cancels it when its caller is dropped.
//!
//! Code awaits [`step`] before work that grows with its input. Every request, response body and
//! background task is polled through a [`Metered`], which adds up the steps. When they exceed the
//! runtime's budget, the next poll happens on a pool with one thread for each core. There the
//! futures take turns, and one that was dropped gets no further turn.
//!
//! A future occupies a thread of the pool only while it is polled, so it may wait for anything.
//! Outside a [`Metered`], as in a program's own call of the library, a step does nothing.

use std::{
    cell::Cell,
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::Pin,
    sync::LazyLock,
    task::{Context, Poll, Waker, ready},
};

use futures::FutureExt;
use tokio::{
    runtime::{Builder, Handle, Runtime, RuntimeFlavor},
    sync::oneshot,
    task::JoinError,
};
use tokio_util::sync::CancellationToken;

/// The bytes that a future may decode in one turn: a few milliseconds of work.
const BUDGET_BYTES: usize = 256 * 1024;
/// The fixed cost of a step, so that many empty steps also use up the budget.
const STEP_BYTES: usize = 256;

/// The pool for heavy work. Only this runtime's blocking threads are used; they start on demand and
/// end when idle.
static POOL: LazyLock<Runtime> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let pool = Builder::new_current_thread()
        .max_blocking_threads(cores)
        .thread_name("heavy")
        .build();
    pool.expect("a runtime without drivers needs nothing from the system")
});

thread_local! {
    /// The turn of the innermost [`Metered`] that this thread is polling.
    static TURN: Cell<Option<Turn>> = const { Cell::new(None) };
}

tokio::task_local! {
    /// Cancelled when the future of the enclosing [`blocking`] call is dropped.
    static ABANDONED: CancellationToken;
}

/// Announces work that takes about as long as decoding `bytes`. The work must follow before the
/// next `await`.
pub fn step(bytes: usize) -> impl Future<Output = ()> + Unpin {
    poll_fn(move |cx| {
        let Some(mut turn) = TURN.get() else {
            return Poll::Ready(());
        };

        let is_admitted = turn.admit(bytes.saturating_add(STEP_BYTES));
        TURN.set(Some(turn));
        if is_admitted {
            return Poll::Ready(());
        }

        // Combinators such as `FuturesUnordered` poll only the futures that were woken.
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}

/// Runs `work` on a blocking thread instead of the pool, because it may wait for the disk. Long
/// loops in `work` should check [`is_abandoned`].
pub async fn blocking<R: Send + 'static>(
    work: impl FnOnce() -> R + Send + 'static,
) -> Result<R, JoinError> {
    let abandoned = CancellationToken::new();
    let _cancel_on_drop = abandoned.clone().drop_guard();
    super::spawn_blocking(move || ABANDONED.sync_scope(abandoned, work)).await
}

/// Whether this thread runs the work of a [`blocking`] call whose future was dropped.
pub fn is_abandoned() -> bool {
    ABANDONED
        .try_with(CancellationToken::is_cancelled)
        .unwrap_or(false)
}

/// Waits for `work` on a blocking thread. `None` as soon as the work of that thread
/// [is abandoned](is_abandoned): a timer in `work` would panic if it outlived the runtime.
pub fn wait_unless_abandoned<F: Future>(runtime: &Handle, work: F) -> Option<F::Output> {
    let abandoned = ABANDONED.try_with(Clone::clone).unwrap_or_default();
    runtime.block_on(async {
        tokio::select! {
            biased;
            () = abandoned.cancelled() => None,
            output = work => Some(output),
        }
    })
}

/// A time slice: the work that a future has done since it last returned `Pending`.
#[derive(Clone, Copy, Default)]
struct Turn {
    spent_bytes: usize,
    /// On the pool, the last step of a turn may have any size.
    may_overdraw: bool,
    /// Whether a step waits for a turn on the pool.
    needs_pool: bool,
}

impl Turn {
    /// Charges a step to the budget, or returns false if the step has to wait for the pool.
    fn admit(&mut self, bytes: usize) -> bool {
        let total = self.spent_bytes.saturating_add(bytes);
        let counted = if self.may_overdraw {
            self.spent_bytes
        } else {
            total
        };
        if counted > BUDGET_BYTES {
            self.needs_pool = true;
            return false;
        }

        self.spent_bytes = total;
        true
    }

    /// Counts the steps of `poll` in this turn.
    fn run<R>(&mut self, poll: impl FnOnce() -> R) -> R {
        /// Restores the enclosing turn, also after a panic.
        struct Enclosing(Option<Turn>);

        impl Drop for Enclosing {
            fn drop(&mut self) {
                TURN.set(self.0);
            }
        }

        let _enclosing = Enclosing(TURN.replace(Some(*self)));
        let result = poll();
        *self = TURN.get().unwrap_or_default();
        result
    }
}

type PollFn<T, R> = fn(Pin<&mut T>, &mut Context<'_>) -> Poll<R>;

/// A future or stream `T` with results `R`, whose heavy steps run on the pool. Awaiting it gives
/// the next result.
pub struct Metered<T, R> {
    /// The future or stream; `None` while it is on the pool.
    work: Option<T>,
    poll: PollFn<T, R>,
    turn: Turn,
    on_pool: Option<oneshot::Receiver<Outcome<T, R>>>,
}

/// The result of one poll on the pool, with the work that is handed back.
struct Outcome<T, R> {
    work: T,
    result: std::thread::Result<Poll<R>>,
    needs_pool: bool,
}

impl<T: Unpin + Send + 'static, R: Send + 'static> Metered<T, R> {
    /// `poll` is the method that advances `work`, such as `Future::poll`.
    pub fn new(work: T, poll: PollFn<T, R>) -> Self {
        Metered {
            work: Some(work),
            poll,
            turn: Turn::default(),
            on_pool: None,
        }
    }

    /// The future or stream, unless the pool has it now.
    pub fn get(&self) -> Option<&T> {
        self.work.as_ref()
    }
}

impl<T: Unpin + Send + 'static, R: Send + 'static> Future for Metered<T, R> {
    type Output = R;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<R> {
        let this = self.get_mut();
        loop {
            if let Some(on_pool) = &mut this.on_pool {
                let outcome = ready!(on_pool.poll_unpin(cx));
                this.on_pool = None;
                // A runtime that shuts down drops its queued turns, and this future next.
                let Ok(Outcome {
                    work,
                    result,
                    needs_pool,
                }) = outcome
                else {
                    return Poll::Pending;
                };

                this.work = Some(work);
                this.turn = Turn {
                    needs_pool,
                    ..Turn::default()
                };
                if let Poll::Ready(result) = result.unwrap_or_else(|panic| resume_unwind(panic)) {
                    // A heavy stream usually stays heavy, so it gets a quarter of the budget until
                    // it next waits.
                    this.turn.spent_bytes = BUDGET_BYTES / 4 * 3;
                    return Poll::Ready(result);
                }
                // Poll again: the work may have been woken while it was on the pool.
            }

            if let Some(work) = this.work.take_if(|_| this.turn.needs_pool) {
                this.on_pool = Some(queue(work, this.poll, cx.waker().clone()));
                continue;
            }

            let Some(work) = &mut this.work else {
                return Poll::Pending;
            };

            let result = this.turn.run(|| (this.poll)(Pin::new(work), cx));
            if result.is_ready() {
                // The turn continues: a stream that is always ready never gives up its thread.
                return result;
            }
            if !this.turn.needs_pool {
                this.turn = Turn::default();
                return Poll::Pending;
            }
        }
    }
}

/// Polls `work` once on the pool, unless the receiver is dropped first. The queue has at most one
/// entry for each future.
fn queue<T, R>(mut work: T, poll: PollFn<T, R>, waker: Waker) -> oneshot::Receiver<Outcome<T, R>>
where
    T: Unpin + Send + 'static,
    R: Send + 'static,
{
    let (sender, receiver) = oneshot::channel();
    let take_turn = async move {
        if sender.is_closed() {
            return;
        }

        let mut turn = Turn {
            may_overdraw: true,
            ..Turn::default()
        };
        let poll_once = || poll(Pin::new(&mut work), &mut Context::from_waker(&waker));
        let result = turn.run(|| catch_unwind(AssertUnwindSafe(poll_once)));
        let _ = sender.send(Outcome {
            work,
            result,
            needs_pool: turn.needs_pool,
        });
    };

    let runtime = Handle::current();
    let pool = match runtime.runtime_flavor() {
        // This runtime's clock can be paused, and would then auto-advance while another runtime's
        // threads do the work.
        RuntimeFlavor::CurrentThread => runtime.clone(),
        _ => POOL.handle().clone(),
    };
    // The work is polled and dropped in the context of its own runtime, where its timers and tasks
    // belong.
    pool.spawn_blocking(move || runtime.block_on(take_turn));
    receiver
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt, stream};

    use super::*;

    fn metered<R: Send + 'static>(
        work: impl Future<Output = R> + Send + 'static,
    ) -> impl Future<Output = R> + Unpin {
        Metered::new(work.boxed(), Future::poll)
    }

    async fn runs_on_pool(bytes: usize) -> bool {
        step(bytes).await;
        std::thread::current().name() == Some("heavy")
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn only_steps_over_the_budget_run_on_the_pool() {
        assert!(!metered(runs_on_pool(1000)).await);
        assert!(metered(runs_on_pool(usize::MAX)).await);
        assert!(!runs_on_pool(usize::MAX).await);

        let concurrent = stream::iter([BUDGET_BYTES; 100])
            .map(runs_on_pool)
            .buffer_unordered(16);
        assert_eq!(metered(concurrent.collect::<Vec<_>>()).await, [true; 100]);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn endless_work_shares_the_pool_and_ends_when_dropped() {
        let (alive, mut ended) = tokio::sync::mpsc::channel::<()>(1);
        let endless = |alive| {
            metered(async move {
                let _alive = alive;
                stream::repeat(0).for_each(step).await;
            })
        };

        tokio::select! {
            biased;
            _ = futures::future::join_all(vec![alive; 256].into_iter().map(endless)) => unreachable!(),
            on_pool = metered(runs_on_pool(usize::MAX)) => assert!(on_pool),
        }
        assert_eq!(ended.recv().await, None);
    }

    #[tokio::test]
    async fn blocking_work_sees_its_caller_leave() {
        assert!(!blocking(is_abandoned).await.unwrap());

        let (resume, resumed) = oneshot::channel();
        let (report, reported) = oneshot::channel();
        let work = blocking(move || {
            resumed
                .blocking_recv()
                .map(|()| report.send(is_abandoned()))
        });
        assert!(work.now_or_never().is_none());

        resume.send(()).unwrap();
        assert!(reported.await.unwrap());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    #[should_panic = "on the pool"]
    async fn a_panic_reaches_the_caller() {
        metered(async { assert!(!runs_on_pool(usize::MAX).await, "on the pool") }).await;
    }
}
