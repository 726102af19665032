//! A queue that joins concurrent submissions into batches. A single one passes without delay.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::sync::mpsc;

use ipfs_kit_cluster::model::{
    TaskId, TaskSpec,
    batch::{self, Item},
};

use super::board::Address;

/// The number of simultaneous submissions that counts as load. Two do not: one task has two
/// receipts.
const LOAD_THRESHOLD: usize = 3;
/// With this many items a message has paid for itself.
const WORTHWHILE_ITEMS: usize = 32;
/// The maximum number of submissions that are joined.
const MAX_JOINED: usize = 256;
/// The maximum number of submissions in the queue.
const MAX_QUEUED: usize = 4_096;
/// The history keeps a batch until its last deadline, so its tasks have theirs in the same span of
/// this many milliseconds.
const DEADLINE_SPAN_MS: u64 = 60_000;

/// Whether to wait for more after a message into which `joined` submissions have put `items`.
pub(super) fn is_worth_lingering(joined: usize, items: usize) -> bool {
    joined >= LOAD_THRESHOLD && items < WORTHWHILE_ITEMS
}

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

    /// The receiving end, which pauses for `linger` after many small submissions.
    pub(crate) fn batches(&self, linger: Duration) -> Batches<W> {
        let receiver = self.receiver.lock().take();
        Batches {
            receiver: receiver.expect("a membership starts one reader"),
            linger,
            is_loaded: false,
        }
    }
}

/// The receiving end of a [`Queue`].
pub(super) struct Batches<W> {
    receiver: mpsc::Receiver<Vec<Outgoing<W>>>,
    linger: Duration,
    is_loaded: bool,
}

impl<W> Batches<W> {
    /// The queued specs whose callers still wait, in batches whose ways have the same `key`.
    pub(crate) async fn next<K: Ord>(
        &mut self,
        key: impl Fn(&W) -> K,
    ) -> Option<Vec<Vec<Outgoing<W>>>> {
        if self.is_loaded {
            tokio::time::sleep(self.linger).await;
        }
        let mut specs = self.receiver.recv().await?;

        // Lets the requests that have arrived already reach the queue.
        tokio::task::yield_now().await;
        let mut joined = 1;
        while joined < MAX_JOINED
            && let Ok(more) = self.receiver.try_recv()
        {
            specs.extend(more);
            joined += 1;
        }
        self.is_loaded = is_worth_lingering(joined, specs.len());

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
