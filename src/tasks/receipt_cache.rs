//! Sans-IO: a bounded cache of received receipts.

use std::collections::{HashMap, VecDeque};

use ipfs_kit_cluster::model::{ReceiptBody, TaskId, batch::ProvenReceipt};

/// The maximum number of tasks with cached receipts.
const MAX_TASKS: usize = 4_096;

/// The receipts of one task that have arrived.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TaskReceipts {
    /// The receipt that confirms that the task is in the log.
    pub accepted: Option<ProvenReceipt>,
    /// The receipt that reports how the task has ended.
    pub outcome: Option<ProvenReceipt>,
}

/// Receipts by task; the oldest tasks are evicted first.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReceiptCache {
    tasks: HashMap<TaskId, TaskReceipts>,
    order: VecDeque<TaskId>,
}

impl ReceiptCache {
    /// Stores a verified receipt; false if the task already has one of this type.
    pub(crate) fn note(&mut self, receipt: ProvenReceipt) -> bool {
        let task = receipt.body().task();
        if !self.tasks.contains_key(&task) {
            if self.order.len() == MAX_TASKS
                && let Some(oldest) = self.order.pop_front()
            {
                self.tasks.remove(&oldest);
            }
            self.order.push_back(task);
        }

        let entry = self.tasks.entry(task).or_default();
        let slot = match receipt.body() {
            ReceiptBody::Accepted { .. } => &mut entry.accepted,
            ReceiptBody::Outcome { .. } => &mut entry.outcome,
        };
        let is_new = slot.is_none();
        if is_new {
            *slot = Some(receipt);
        }
        is_new
    }

    /// The receipts of a task.
    pub(crate) fn get(&self, task: &TaskId) -> TaskReceipts {
        self.tasks.get(task).cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::{Keypair, Role};
    use ipfs_kit_cluster::model::{ClusterKey, Receipt, Subject, TaskState};

    use super::*;

    fn certificate() -> (ClusterKey, Keypair, ipfs_kit_cluster::Certificate) {
        let key = Keypair::ed25519_from_bytes([1; 32]).unwrap();
        let cluster = ClusterKey::from_seed([9; 32]);
        let subject = Subject {
            peer_key: key.public(),
            node: None,
            role: Role::Master,
            epoch: 1,
        };
        let certificate = cluster.certify(subject, 0);
        (cluster, key, certificate)
    }

    #[test]
    fn the_first_receipt_of_each_type_is_kept_and_the_cache_is_bounded() {
        let (_, _, certificate) = certificate();
        let receipt = |body| {
            ProvenReceipt::from(Receipt {
                body,
                certificate: certificate.clone(),
                signature: Vec::new(),
            })
        };
        let task = |n: u32| {
            let mut id = [0; 32];
            id[..4].copy_from_slice(&n.to_be_bytes());
            TaskId(id)
        };
        let mut cache = ReceiptCache::default();
        let accepted = |n, log_index| {
            receipt(ReceiptBody::Accepted {
                task: task(n),
                log_index,
            })
        };

        assert!(cache.note(accepted(0, 1)));
        assert!(!cache.note(accepted(0, 2)));

        let outcome = receipt(ReceiptBody::Outcome {
            task: task(0),
            state: TaskState::Completed,
            result: None,
            worker: None,
            error: None,
            log_index: 3,
            value: None,
        });
        assert!(cache.note(outcome.clone()));
        assert_eq!(
            cache.get(&task(0)),
            TaskReceipts {
                accepted: Some(accepted(0, 1)),
                outcome: Some(outcome)
            }
        );

        for n in 1..=MAX_TASKS as u32 {
            cache.note(accepted(n, 1));
        }
        assert_eq!(cache.get(&task(0)), TaskReceipts::default());
        assert_eq!(cache.tasks.len(), MAX_TASKS);
    }
}
