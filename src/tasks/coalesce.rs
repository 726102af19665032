//! A queue that joins concurrent submissions into batches. A single one passes without delay.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

/// The number of simultaneous items that counts as load. Two do not: one task has two receipts.
pub(super) const LOAD_THRESHOLD: usize = 3;
/// The maximum number of submissions in one batch.
const MAX_JOINED: usize = 256;
/// The maximum number of submissions in the queue.
const MAX_QUEUED: usize = 4_096;

/// Items, each with the sender of its answer.
pub(super) type Items<T, A> = Vec<(T, oneshot::Sender<A>)>;

/// A queue of items of type `T`, each of which gets an answer of type `A`.
pub(super) struct Queue<T, A> {
    sender: mpsc::Sender<Items<T, A>>,
    receiver: Mutex<Option<mpsc::Receiver<Items<T, A>>>>,
}

impl<T, A> Queue<T, A> {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(MAX_QUEUED);
        Queue {
            sender,
            receiver: Mutex::new(Some(receiver)),
        }
    }

    /// Queues items that stay together. Their answers fail if the queue is full or the membership
    /// has ended.
    pub(crate) fn push(&self, items: impl IntoIterator<Item = T>) -> Vec<oneshot::Receiver<A>> {
        let with_answer = |item| {
            let (sender, receiver) = oneshot::channel();
            ((item, sender), receiver)
        };
        let (items, answers) = items.into_iter().map(with_answer).unzip();

        let _ = self.sender.try_send(items);
        answers
    }

    /// The receiving end, which pauses for `linger` after concurrent submissions.
    pub(crate) fn batches(&self, linger: Duration) -> Batches<T, A> {
        let receiver = self
            .receiver
            .lock()
            .take()
            .expect("a membership starts one reader");
        Batches {
            receiver,
            linger,
            is_loaded: false,
        }
    }
}

/// The receiving end of a [`Queue`].
pub(super) struct Batches<T, A> {
    receiver: mpsc::Receiver<Items<T, A>>,
    linger: Duration,
    /// Whether the last batch showed load but was not full, so that lingering pays.
    is_loaded: bool,
}

impl<T, A> Batches<T, A> {
    /// The queued items whose callers still wait.
    pub(crate) async fn next(&mut self) -> Option<Items<T, A>> {
        if self.is_loaded {
            tokio::time::sleep(self.linger).await;
        }
        let mut items = self.receiver.recv().await?;

        // Lets the requests that have arrived already reach the queue.
        tokio::task::yield_now().await;
        let mut joined = 1;
        while joined < MAX_JOINED
            && let Ok(more) = self.receiver.try_recv()
        {
            items.extend(more);
            joined += 1;
        }

        self.is_loaded = (LOAD_THRESHOLD..MAX_JOINED).contains(&joined);
        items.retain(|(_, answer)| !answer.is_closed());
        Some(items)
    }
}
