//! Supervised background tasks, which are cancelled and awaited as a group.

use std::{
    any::Any,
    future::Future,
    marker::PhantomData,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::future::BoxFuture;
use tokio::task::{JoinError, JoinHandle};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

use super::heavy::Metered;

type AnyResult = Box<dyn Any + Send>;

/// Runs `work` on a thread that may block. The closure and its result are boxed, so that tokio's
/// generic code is compiled once.
pub fn spawn_blocking<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> Blocking<R> {
    Blocking {
        task: spawn_boxed(Box::new(|| Box::new(work()))),
        result: PhantomData,
    }
}

fn spawn_boxed(work: Box<dyn FnOnce() -> AnyResult + Send>) -> JoinHandle<AnyResult> {
    #[allow(clippy::disallowed_methods)]
    tokio::task::spawn_blocking(work)
}

/// The result of [`spawn_blocking`]. The work goes on when this is dropped.
pub struct Blocking<R> {
    task: JoinHandle<AnyResult>,
    result: PhantomData<fn() -> R>,
}

impl<R> Blocking<R> {
    pub fn is_finished(&self) -> bool {
        self.task.is_finished()
    }
}

impl<R: 'static> Future for Blocking<R> {
    type Output = Result<R, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let result = ready!(Pin::new(&mut self.task).poll(context))?;
        Poll::Ready(Ok(*result.downcast().expect("the work returns an `R`")))
    }
}

/// A group of background tasks that are stopped together. Cheap to clone; clones share the group.
#[derive(Clone, Debug, Default)]
pub struct Tasks {
    tracker: TaskTracker,
    stop: CancellationToken,
}

impl Tasks {
    /// An empty group.
    pub fn new() -> Self {
        Self::default()
    }

    /// A group that is stopped with this one, or separately. [`Tasks::shutdown`] of this group
    /// waits for its tasks too.
    pub fn child(&self) -> Self {
        Tasks {
            tracker: self.tracker.clone(),
            stop: self.stop.child_token(),
        }
    }

    /// Runs `task` until it ends or the group is stopped; see [`Tasks::spawn_graceful`] for tasks
    /// that clean up.
    pub fn spawn<F>(&self, name: &'static str, task: F) -> JoinHandle<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.run(name, Some(self.stop.clone()), Box::pin(task))
    }

    /// Runs `task`, which must itself return soon after [`Tasks::stopped`].
    pub fn spawn_graceful<F>(&self, name: &'static str, task: F) -> JoinHandle<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.run(name, None, Box::pin(task))
    }

    /// Spawns `task`, and cancels it on `stop`. The task is boxed, so that tokio's large generic
    /// code is compiled only once.
    fn run(
        &self,
        name: &'static str,
        stop: Option<CancellationToken>,
        task: BoxFuture<'static, ()>,
    ) -> JoinHandle<()> {
        use tracing::Instrument;

        let task = async move {
            match stop {
                None => task.await,
                Some(stop) => tokio::select! {
                    // Cancellation comes first, so that a task never sees its siblings stop.
                    biased;
                    () = stop.cancelled() => {}
                    () = task => {}
                },
            }
        };

        let task =
            Box::pin(task.instrument(tracing::debug_span!(target: log_target!(), "task", name)));
        #[allow(clippy::disallowed_methods)]
        self.tracker.spawn(Metered::new(task, Future::poll))
    }

    /// Resolves when the group is being stopped.
    pub async fn stopped(&self) {
        self.stop.cancelled().await;
    }

    /// Whether the group is being stopped.
    pub fn is_stopped(&self) -> bool {
        self.stop.is_cancelled()
    }

    /// Stops all tasks of the group without waiting for them.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Stops all tasks of the group when the guard is dropped, unless it is disarmed.
    pub fn stop_on_drop(&self) -> DropGuard {
        self.stop.clone().drop_guard()
    }

    /// Stops the group and waits until all its tasks have ended; false after the timeout `limit`.
    pub async fn shutdown(&self, limit: Duration) -> bool {
        self.stop.cancel();
        self.tracker.close();
        tokio::time::timeout(limit, self.tracker.wait())
            .await
            .is_ok()
    }
}

/// Awaits `work`, and runs `helper` meanwhile, if there is one. The helper is dropped when the work
/// ends.
pub async fn alongside<T>(
    work: impl Future<Output = T>,
    helper: Option<impl Future<Output = ()>>,
) -> T {
    let helping = async {
        if let Some(helper) = helper {
            helper.await;
        }
        std::future::pending().await
    };

    tokio::select! {
        biased;
        done = work => done,
        never = helping => never,
    }
}
