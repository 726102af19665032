//! Lets submitters wait for the receipts of their tasks.

use std::collections::VecDeque;

use parking_lot::Mutex;

use ipfs_kit_cluster::model::{Receipt, TaskId, refusal::RefusalBody};

use super::{
    receipt_cache::{ReceiptCache, TaskReceipts},
    signals::TaskSignals,
};

/// The maximum number of refusals that are kept.
const MAX_REFUSALS: usize = 64;

/// A [`ReceiptCache`] that submitters can wait on.
#[derive(Default)]
pub struct ReceiptWaiters {
    cache: Mutex<ReceiptCache>,
    /// Recent refusals, the latest first.
    refusals: Mutex<VecDeque<RefusalBody>>,
    changes: TaskSignals,
}

impl ReceiptWaiters {
    /// Stores a verified receipt and wakes the waiters.
    pub fn note(&self, receipt: Receipt) {
        let task = receipt.body.task();
        let is_new = self.cache.lock().note(receipt);
        if is_new {
            self.changes.wake(&task);
        }
    }

    /// Stores a verified refusal and wakes the waiters.
    pub(crate) fn note_refusal(&self, refusal: RefusalBody) {
        let task = refusal.task;
        let mut refusals = self.refusals.lock();
        refusals.push_front(refusal);
        refusals.truncate(MAX_REFUSALS);
        self.changes.wake(&task);
    }

    /// The latest refusal of a task.
    pub fn refusal(&self, task: &TaskId) -> Option<RefusalBody> {
        self.refusals
            .lock()
            .iter()
            .find(|refusal| refusal.task == *task)
            .cloned()
    }

    /// The receipts of a task that have arrived.
    pub fn get(&self, task: &TaskId) -> TaskReceipts {
        self.cache.lock().get(task)
    }

    /// Waits until `pick` returns a value for a task's receipts.
    pub async fn wait<T>(&self, task: &TaskId, pick: impl Fn(TaskReceipts) -> Option<T>) -> T {
        let mut changes = self.changes.subscribe(*task);
        loop {
            if let Some(found) = pick(self.get(task)) {
                return found;
            }
            changes.woken().await;
        }
    }
}
