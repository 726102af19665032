//! Wakes the callers that wait for one task, and not those of all other tasks.

use std::collections::HashMap;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use ipfs_kit_cluster::model::TaskId;

/// A channel for each task that has subscribers.
#[derive(Default)]
pub struct TaskSignals(Mutex<HashMap<TaskId, watch::Sender<()>>>);

/// Receives the signals of one task that are sent after subscribing.
pub struct Subscription<'a> {
    signals: &'a TaskSignals,
    task: TaskId,
    /// `None` only during `drop`.
    receiver: Option<watch::Receiver<()>>,
}

impl TaskSignals {
    fn lock(&self) -> MutexGuard<'_, HashMap<TaskId, watch::Sender<()>>> {
        self.0.lock()
    }

    pub fn subscribe(&self, task: TaskId) -> Subscription<'_> {
        Subscription {
            signals: self,
            task,
            receiver: Some(self.lock().entry(task).or_default().subscribe()),
        }
    }

    pub fn wake(&self, tasks: impl IntoIterator<Item = TaskId>) {
        let senders = self.lock();
        for sender in tasks.into_iter().filter_map(|task| senders.get(&task)) {
            sender.send_replace(());
        }
    }

    pub(crate) fn wake_all(&self) {
        self.lock()
            .values()
            .for_each(|sender| sender.send_replace(()));
    }
}

impl Subscription<'_> {
    pub async fn woken(&mut self) {
        if let Some(receiver) = &mut self.receiver {
            // Never an error: the sender outlives its subscriptions.
            let _ = receiver.changed().await;
        }
    }
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        self.receiver = None;
        let mut senders = self.signals.lock();
        if senders
            .get(&self.task)
            .is_some_and(watch::Sender::is_closed)
        {
            senders.remove(&self.task);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn only_the_subscribers_of_a_task_are_woken_and_none_is_left_behind() {
        let signals = TaskSignals::default();
        let [mut one, same, mut other] = [1, 1, 2].map(|n| signals.subscribe(TaskId([n; 32])));
        drop(same);

        signals.wake([TaskId([1; 32])]);
        assert_eq!(
            (one.woken().now_or_never(), other.woken().now_or_never()),
            (Some(()), None)
        );

        signals.wake_all();
        assert_eq!(other.woken().now_or_never(), Some(()));

        drop((one, other));
        assert!(signals.lock().is_empty());
    }
}
