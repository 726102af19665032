//! A queue that joins concurrent submissions into batches. A single one passes without delay.
//!
//! A message costs every master as much as dozens of tasks in it. So while the last one awaits its
//! answer, further specs wait too, unless they fill a batch.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{sync::mpsc, time::Instant};

use ipfs_kit_base::time;
use ipfs_kit_cluster::model::{
    TaskId, TaskSpec,
    batch::{self, Item},
};

use super::board::Address;

/// How long specs wait for the answer to the last message, from its start.
const MAX_DELAY: Duration = Duration::from_millis(10);
/// The maximum number of submissions that are joined.
const MAX_JOINED: usize = 256;
/// The maximum number of submissions in the queue.
const MAX_QUEUED: usize = 4_096;
/// The history keeps a batch until its last deadline, so its tasks have theirs in the same span of
/// this many milliseconds.
const DEADLINE_SPAN_MS: u64 = 60_000;

/// A spec of this member on its way to the masters. `W` says how it is sent.
pub(super) struct Outgoing<W> {
    pub task: TaskId,
    pub spec: Arc<TaskSpec>,
    pub way: W,
    pub address: Address,
}

pub(super) struct Queue<W> {
    sender: mpsc::Sender<Vec<Outgoing<W>>>,
    receiver: Mutex<Option<mpsc::Receiver<Vec<Outgoing<W>>>>>,
}

impl<W> Queue<W> {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(MAX_QUEUED);
        Queue {
            sender,
            receiver: Mutex::new(Some(receiver)),
        }
    }

    /// Queues specs. Returns them if the queue is full or the membership has ended.
    pub(crate) fn push(&self, specs: Vec<Outgoing<W>>) -> Vec<Outgoing<W>> {
        if specs.is_empty() {
            return specs;
        }
        let rejected = self.sender.try_send(specs).err();
        rejected.map(|error| error.into_inner()).unwrap_or_default()
    }

    /// The receiving end.
    pub(crate) fn batches(&self) -> Batches<W> {
        let receiver = self.receiver.lock().take();
        Batches {
            receiver: receiver.expect("a membership starts one reader"),
            due: time::timer_now(),
        }
    }
}

/// The receiving end of a [`Queue`].
pub(super) struct Batches<W> {
    receiver: mpsc::Receiver<Vec<Outgoing<W>>>,
    /// When specs stop waiting for the last message.
    due: Instant,
}

impl<W> Batches<W> {
    /// The queued specs whose callers still wait, in batches whose ways have the same `key`.
    /// `answered` ends when the last batches have got an answer.
    pub(crate) async fn next<K: Ord>(
        &mut self,
        key: impl Fn(&W) -> K,
        answered: impl Future,
    ) -> Option<Vec<Vec<Outgoing<W>>>> {
        let mut specs = self.receiver.recv().await?;
        let mut answered = pin!(tokio::time::timeout_at(self.due, answered));
        while specs.len() < batch::MAX_ITEMS {
            tokio::select! {
                biased;
                _ = &mut answered => break,
                Some(more) = self.receiver.recv() => specs.extend(more),
            }
        }

        // Lets the requests that have arrived already reach the queue.
        tokio::task::yield_now().await;
        let queued = std::iter::from_fn(|| self.receiver.try_recv().ok());
        specs.extend(queued.take(MAX_JOINED).flatten());
        self.due = time::timer_now() + MAX_DELAY;

        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for outgoing in specs.into_iter().filter(|it| it.address.is_open()) {
            let span = outgoing.spec.not_after_ms / DEADLINE_SPAN_MS;
            let group = groups.entry((key(&outgoing.way), span));
            group.or_default().push(outgoing);
        }

        let divide = |group| batch::divide(group, |it: &Outgoing<W>| it.spec.max_bytes());
        Some(groups.into_values().flat_map(divide).collect())
    }
}
