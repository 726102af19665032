//! Sans-IO: bounded caches of received receipts, and of specs that a follower has not seen
//! accepted.

use std::collections::{BTreeMap, HashMap, VecDeque};

use ipfs_kit_cluster::model::{Receipt, ReceiptBody, SignedSpec, TaskId};

/// The maximum number of tasks with cached receipts.
const MAX_TASKS: usize = 4_096;
/// How long a master keeps a spec that it has not seen accepted, in milliseconds.
pub(crate) const REMEMBER_MS: u64 = 30_000;
/// The maximum number of specs that a master keeps.
const MAX_SPECS: usize = 4_096;

/// The receipts of one task that have arrived.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskReceipts {
    /// The receipt that confirms that the task is in the log.
    pub accepted: Option<Receipt>,
    /// The receipt that reports how the task has ended.
    pub outcome: Option<Receipt>,
}

/// Receipts by task; the oldest tasks are evicted first.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReceiptCache {
    tasks: HashMap<TaskId, TaskReceipts>,
    order: VecDeque<TaskId>,
}

impl ReceiptCache {
    /// Stores a verified receipt; false if the task already has one of this type.
    pub(crate) fn note(&mut self, receipt: Receipt) -> bool {
        let task = receipt.body.task();
        if !self.tasks.contains_key(&task) {
            if self.order.len() == MAX_TASKS
                && let Some(oldest) = self.order.pop_front()
            {
                self.tasks.remove(&oldest);
            }
            self.order.push_back(task);
        }

        let entry = self.tasks.entry(task).or_default();
        let slot = match receipt.body {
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

/// Specs from the topic that a follower has not seen accepted, in case it becomes the leader.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnacceptedSpecs {
    /// Each spec with its time of arrival, in milliseconds.
    specs: BTreeMap<TaskId, (u64, SignedSpec)>,
    /// No spec expires before this time.
    next_expiry_ms: u64,
}

impl UnacceptedSpecs {
    /// Stores a verified spec. A full cache drops it, since its author publishes it again.
    pub(crate) fn remember(&mut self, task: TaskId, spec: SignedSpec, now_ms: u64) {
        if self.specs.len() >= MAX_SPECS && now_ms >= self.next_expiry_ms {
            self.remove_expired(now_ms);
        }
        if self.specs.len() < MAX_SPECS {
            self.specs.entry(task).or_insert((now_ms, spec));
        }
    }

    /// Forgets a spec, because its task is now in the log.
    pub(crate) fn accepted(&mut self, task: &TaskId) {
        self.specs.remove(task);
    }

    fn remove_expired(&mut self, now_ms: u64) {
        self.specs
            .retain(|_, (at, _)| now_ms.saturating_sub(*at) < REMEMBER_MS);
        self.next_expiry_ms = self
            .specs
            .values()
            .map(|(at, _)| at + REMEMBER_MS)
            .min()
            .unwrap_or(0);
    }

    /// The specs that a new leader should propose.
    pub(crate) fn all(&mut self, now_ms: u64) -> Vec<SignedSpec> {
        self.remove_expired(now_ms);
        self.specs.values().map(|(_, spec)| spec.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::{Keypair, Role};
    use ipfs_kit_cluster::model::{ClusterKey, Subject, TaskSpec, TaskState};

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
        let receipt = |body| Receipt {
            body,
            certificate: certificate.clone(),
            signature: Vec::new(),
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

    #[test]
    fn unaccepted_specs_are_kept_for_half_a_minute() {
        let (cluster, key, certificate) = certificate();
        let spec = |n: u8| {
            let spec = TaskSpec {
                cluster: cluster.id(),
                author: key.public().to_peer_id(),
                nonce: [n; 16],
                kind: "noop".into(),
                input: None,
                params: BTreeMap::new(),
                not_after_ms: 9,
                priority: 0,
            };
            (spec.id(), spec.sign(certificate.clone(), &key).unwrap())
        };

        let mut cache = UnacceptedSpecs::default();
        for n in 0..3 {
            let (id, spec) = spec(n);
            cache.remember(id, spec, u64::from(n) * 10_000);
        }

        cache.accepted(&spec(1).0);
        assert_eq!(cache.all(20_000).len(), 2);
        assert_eq!(cache.all(30_000), vec![spec(2).1]);
        assert!(cache.all(50_000).is_empty());
    }
}
