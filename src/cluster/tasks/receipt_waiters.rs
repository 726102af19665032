//! Lets submitters wait for the receipts of their tasks.

use std::sync::Mutex;

use super::{
    receipt_cache::{ReceiptCache, TaskReceipts},
    signals::TaskSignals,
};
use crate::cluster::local::lock;
use crate::cluster::model::{Receipt, TaskId};

#[allow(deprecated)]
pub use super::compat::ReceiptDesk;

/// A [`ReceiptCache`] that submitters can wait on.
#[derive(Default)]
pub struct ReceiptWaiters {
    cache: Mutex<ReceiptCache>,
    changes: TaskSignals,
}

impl ReceiptWaiters {
    /// Stores a verified receipt and wakes the waiters.
    pub fn note(&self, receipt: Receipt) {
        let task = receipt.body.task();
        let new = lock(&self.cache).note(receipt);
        if new {
            self.changes.wake(&task);
        }
    }

    /// The receipts of a task that have arrived.
    pub fn get(&self, task: &TaskId) -> TaskReceipts {
        lock(&self.cache).get(task)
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
