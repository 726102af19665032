//! Group commit: all changes that arrive during a sync share the next one. Start with
//! [`GroupCommit::change`].

use std::{
    collections::BTreeMap,
    ops::Bound,
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore, broadcast, oneshot},
};

use ipfs_kit_base::time;

use super::PinEvent;
use crate::{Batch, Durability, Kv, StoreError};

/// Changes that may be queued; further callers wait.
const MAX_WAITING: usize = 4096;
/// If the last commit was faster than this, the next one runs on the caller's thread: switching
/// threads would take as long.
const FAST_COMMIT: Duration = Duration::from_millis(1);
/// While changes arrive one at a time, only every n-th yields to other tasks first, because
/// yielding costs a twentieth of a change's time.
const YIELD_EVERY: usize = 16;

/// A table and a key.
type Row = (&'static str, Vec<u8>);
/// Replies to the caller of a change, given the result of the commit.
type Completion = Box<dyn FnOnce(Result<(), StoreError>) + Send>;
type Job = Box<dyn FnOnce(&mut Transaction<'_>) -> Completion + Send>;

/// A write set over the committed rows: a change sees what earlier changes of its group have
/// written.
pub(super) struct Transaction<'a> {
    state: &'a dyn Kv,
    changed: BTreeMap<Row, Option<Vec<u8>>>,
    /// Run in reverse order if the commit fails.
    rollbacks: Vec<Box<dyn FnOnce()>>,
}

impl<'a> Transaction<'a> {
    fn new(state: &'a dyn Kv) -> Self {
        Transaction {
            state,
            changed: BTreeMap::new(),
            rollbacks: Vec::new(),
        }
    }

    /// The value of a key.
    pub(super) fn get(
        &self,
        table: &'static str,
        key: &[u8],
    ) -> Result<Option<Vec<u8>>, StoreError> {
        match self.changed.get(&(table, key.to_vec())) {
            Some(value) => Ok(value.clone()),
            None => self.state.get(table, key),
        }
    }

    /// Keys in `from..to`, in no particular order.
    pub(super) fn keys(
        &self,
        table: &'static str,
        from: &[u8],
        to: &[u8],
    ) -> Result<Vec<Vec<u8>>, StoreError> {
        let rows = self.state.scan(
            table,
            Bound::Included(from),
            Bound::Excluded(to),
            usize::MAX,
        )?;
        let mut keys: Vec<_> = rows.into_iter().map(|(key, _)| key).collect();
        keys.retain(|key| !self.changed.contains_key(&(table, key.clone())));

        let pending = self
            .changed
            .range((table, from.to_vec())..(table, to.to_vec()));
        keys.extend(
            pending
                .filter(|(_, value)| value.is_some())
                .map(|((_, key), _)| key.clone()),
        );
        Ok(keys)
    }

    /// Sets a key.
    pub(super) fn put(&mut self, table: &'static str, key: Vec<u8>, value: Vec<u8>) {
        self.changed.insert((table, key), Some(value));
    }

    /// Removes a key.
    pub(super) fn delete(&mut self, table: &'static str, key: Vec<u8>) {
        self.changed.insert((table, key), None);
    }

    /// Registers how to undo a change in memory. If the commit fails, `rollback` runs before the
    /// next group begins.
    pub(super) fn on_failure(&mut self, rollback: impl FnOnce() + 'static) {
        self.rollbacks.push(Box::new(rollback));
    }

    fn events(&self) -> Vec<PinEvent> {
        self.changed
            .iter()
            .filter_map(|((table, key), value)| PinEvent::of_row(table, key, value.as_deref()))
            .collect()
    }

    fn commit(self) -> Result<(), StoreError> {
        if self.changed.is_empty() {
            return Ok(());
        }

        let mut batch = Batch::new();
        for ((table, key), value) in self.changed {
            match value {
                Some(value) => batch.put(table, key, value),
                None => batch.delete(table, key),
            }
        }

        let outcome = self.state.commit(batch, Durability::Immediate);
        if outcome.is_err() {
            for rollback in self.rollbacks.into_iter().rev() {
                rollback();
            }
        }
        outcome
    }
}

/// Groups changes and commits them to one engine.
pub(super) struct GroupCommit {
    state: Arc<dyn Kv>,
    queue: Mutex<Queue>,
    permits: Arc<Semaphore>,
    /// Created for the first subscriber, because the channel allocates all its slots at once.
    pub(super) events: OnceLock<broadcast::Sender<PinEvent>>,
}

#[derive(Default)]
struct Queue {
    waiting: Vec<Job>,
    /// Whether a writer is committing groups.
    running: bool,
    /// Whether the last commit took less than [`FAST_COMMIT`].
    is_fast: bool,
    /// Whether a commit has reached the disk. From then on empty ones say nothing about its speed.
    measured: bool,
    /// How many groups in a row had only one change.
    single_change_groups: usize,
}

impl GroupCommit {
    pub(super) fn new(state: Arc<dyn Kv>) -> Self {
        GroupCommit {
            state,
            queue: Mutex::default(),
            permits: Arc::new(Semaphore::new(MAX_WAITING)),
            events: OnceLock::new(),
        }
    }

    /// Runs one change; durable on return. A change that fails must not have written to its
    /// transaction.
    pub(super) async fn change<T: Send + 'static>(
        self: &Arc<Self>,
        run: impl FnOnce(&mut Transaction<'_>) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        // Owned by the change, which continues if the caller is dropped.
        let permit = Arc::clone(&self.permits)
            .acquire_owned()
            .await
            .map_err(|_| StoreError::Closed)?;

        // At most one change is committed on the caller's thread, and only if the runtime has
        // another worker, in case the disk blocks.
        let (is_fast, single_change_groups) = {
            let queue = self.lock();
            (
                queue.is_fast && Handle::current().metrics().num_workers() > 1,
                queue.single_change_groups,
            )
        };
        if is_fast && single_change_groups.is_multiple_of(YIELD_EVERY) {
            // Lets other changes that are ready take their permits; else each would get a commit of
            // its own.
            tokio::task::yield_now().await;
        }

        let (reply, wait) = oneshot::channel();
        let job: Job = Box::new(move |tx| completion(run(tx), reply, permit));
        let starts_writer = {
            let mut queue = self.lock();
            queue.waiting.push(job);
            !std::mem::replace(&mut queue.running, true)
        };

        if starts_writer {
            let runs_inline = is_fast && self.permits.available_permits() == MAX_WAITING - 1;
            let has_more = if runs_inline {
                self.commit_group(true)
            } else {
                true
            };
            if has_more {
                let group = Arc::clone(self);
                ipfs_kit_base::spawn_blocking(move || while group.commit_group(false) {});
            }
        }
        wait.await.map_err(|_| StoreError::Closed)?
    }

    /// Commits all queued changes; returns whether more arrived meanwhile. Otherwise the writer has
    /// ended.
    fn commit_group(&self, on_runtime: bool) -> bool {
        let mut panic_guard = ResetOnPanic {
            group: self,
            disarmed: false,
        };

        let jobs = std::mem::take(&mut self.lock().waiting);
        let started = time::now();
        let mut tx = Transaction::new(&*self.state);
        let completions: Vec<Completion> = jobs.into_iter().map(|job| job(&mut tx)).collect();

        let has_writes = !tx.changed.is_empty();
        if has_writes && on_runtime {
            wake_another_worker();
        }
        let events = self
            .events
            .get()
            .filter(|sender| sender.receiver_count() > 0)
            .map(|sender| (sender, tx.events()));
        let outcome = tx.commit();
        if let (Ok(()), Some((sender, events))) = (&outcome, events) {
            for event in events {
                let _ = sender.send(event);
            }
        }

        // Update the state before replying: a caller may start the next group at once.
        let has_more = {
            let mut queue = self.lock();
            if has_writes || !queue.measured {
                queue.is_fast = started.elapsed() < FAST_COMMIT;
                queue.measured = has_writes;
            }
            queue.single_change_groups = if completions.len() == 1 {
                queue.single_change_groups + 1
            } else {
                0
            };
            queue.running = !queue.waiting.is_empty();
            queue.running
        };

        panic_guard.disarmed = !has_more;
        for completion in completions {
            completion(outcome.as_ref().map_err(StoreError::duplicate).copied());
        }
        panic_guard.disarmed = true;
        has_more
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }
}

/// Keeps the runtime going while this worker blocks. tokio lets a sleeping worker take over sockets
/// and timers only when a task is queued, and a task stays in this worker's LIFO slot until the
/// next one displaces it. `block_in_place` would panic in a `LocalSet`.
fn wake_another_worker() {
    let runtime = Handle::current();
    for _ in 0..2 {
        runtime.spawn(async {});
    }
}

fn completion<T: Send + 'static>(
    outcome: Result<T, StoreError>,
    reply: oneshot::Sender<Result<T, StoreError>>,
    permit: OwnedSemaphorePermit,
) -> Completion {
    Box::new(move |committed| {
        // Released before the reply, or the caller's next change would count this one as
        // concurrent.
        drop(permit);
        let _ = reply.send(committed.and(outcome));
    })
}

/// Lets the next change start a writer if this one panicked.
struct ResetOnPanic<'a> {
    group: &'a GroupCommit,
    disarmed: bool,
}

impl Drop for ResetOnPanic<'_> {
    fn drop(&mut self) {
        if !self.disarmed {
            let mut queue = self.group.lock();
            queue.running = false;
            queue.waiting.clear();
        }
    }
}
