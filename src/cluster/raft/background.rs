//! The tasks that openraft spawns. They keep the log and the state open, and openraft's shutdown
//! neither waits for them nor cancels their requests to other masters.

use std::time::Duration;

use tokio::time::timeout;
use tokio_util::{
    sync::{CancellationToken, WaitForCancellationFutureOwned},
    task::TaskTracker,
};

/// Time limit for the tasks to end. Only work on a large snapshot takes longer.
const END_TIMEOUT: Duration = Duration::from_secs(2);

tokio::task_local! {
    static CURRENT: Background;
}

/// The tasks of one Raft instance. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Background {
    tracker: TaskTracker,
    ending: CancellationToken,
}

impl Background {
    /// Those of the running task.
    pub(super) fn current() -> Self {
        CURRENT.try_with(Background::clone).unwrap_or_default()
    }

    /// Counts `work` as one of the tasks, and also those that openraft spawns in it.
    pub(super) fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        self.tracker.track_future(CURRENT.scope(self.clone(), work))
    }

    /// Completes when requests to other masters have to be given up.
    pub(super) fn ending(&self) -> WaitForCancellationFutureOwned {
        self.ending.clone().cancelled_owned()
    }

    /// Gives up the requests, and waits for the tasks. Call it after openraft's shutdown.
    pub(super) async fn end(&self) {
        self.ending.cancel();
        self.tracker.close();

        if timeout(END_TIMEOUT, self.tracker.wait()).await.is_err() {
            debug!(tasks = self.count(), "tasks of Raft outlast its shutdown");
        }
    }

    /// The number of tasks that have not ended.
    pub(super) fn count(&self) -> usize {
        self.tracker.len()
    }
}
