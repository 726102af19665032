//! Sans-IO: members whose last attempts all failed; they get tasks only when no other member can
//! take them.

use std::collections::BTreeMap;

use ipfs_kit_base::NodeId;

use super::scheduler::{Placement, TaskRequirements, WorkerView, choose};

/// Failures in a row that make a member unreliable.
const FAILURE_THRESHOLD: u32 = 3;
/// How long a member stays unreliable after its last failure, in milliseconds.
const FAILURE_TTL_MS: u64 = 10 * 60_000;

/// Counts failed attempts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reliability {
    /// Failures in a row and the time of the last one.
    failed: BTreeMap<NodeId, (u32, u64)>,
}

impl Reliability {
    /// An attempt of the member failed, or was lost with it.
    pub(crate) fn failed(&mut self, node: NodeId, now_ms: u64) {
        let (count, last_ms) = self.failed.entry(node).or_default();
        *count = if now_ms.saturating_sub(*last_ms) < FAILURE_TTL_MS {
            *count + 1
        } else {
            1
        };
        *last_ms = now_ms;
    }

    /// An attempt of the member succeeded.
    pub(crate) fn succeeded(&mut self, node: NodeId) {
        self.failed.remove(&node);
    }

    /// As [`scheduler::choose`](choose), but an unreliable member is chosen only when no other can
    /// take the task.
    pub(crate) fn choose(
        &self,
        task: &TaskRequirements<'_>,
        workers: &[WorkerView<'_>],
        now_ms: u64,
    ) -> Placement {
        let unreliable = |worker: &WorkerView<'_>| self.is_unreliable(worker.node, now_ms);
        if !self.failed.is_empty() && workers.iter().any(unreliable) {
            // A worker that does not run the kind could only fail the task.
            let able = |worker: &&WorkerView<'_>| {
                !unreliable(worker) && worker.kinds.iter().any(|k| k == task.kind)
            };
            let others: Vec<_> = workers.iter().filter(able).cloned().collect();
            if let chosen @ Placement::Assign(_) = choose(task, &others) {
                return chosen;
            }
        }

        choose(task, workers)
    }

    /// Whether the member should not get tasks that others can take.
    pub(crate) fn is_unreliable(&self, node: NodeId, now_ms: u64) -> bool {
        self.failed.get(&node).is_some_and(|(count, last_ms)| {
            *count >= FAILURE_THRESHOLD && now_ms.saturating_sub(*last_ms) < FAILURE_TTL_MS
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_in_a_row_count_for_a_while() {
        let mut members = Reliability::default();
        let node = NodeId(7);
        for now in 0..3 {
            assert!(!members.is_unreliable(node, now));
            members.failed(node, now);
        }
        assert!(members.is_unreliable(node, 3) && !members.is_unreliable(NodeId(8), 3));

        let kinds = ["noop".to_owned()];
        let view = |node, load| WorkerView {
            node,
            kinds: &kinds,
            capacity: 4,
            load,
            open: true,
        };
        let none = std::collections::BTreeSet::new();
        let task = TaskRequirements {
            kind: "noop",
            holders: &none,
            avoid: None,
            waited_ms: 0,
            all_here: true,
        };
        let choice = |load| members.choose(&task, &[view(node, 0), view(NodeId(8), load)], 3);
        assert_eq!(
            (choice(3), choice(4)),
            (Placement::Assign(NodeId(8)), Placement::Assign(node))
        );

        let unable = WorkerView {
            kinds: &[],
            ..view(NodeId(8), 0)
        };
        let late = TaskRequirements {
            waited_ms: u64::MAX,
            ..task
        };
        assert_eq!(
            members.choose(&late, &[view(node, 0), unable], 3),
            Placement::Assign(node)
        );

        assert!(!members.is_unreliable(node, 2 + FAILURE_TTL_MS));
        members.succeeded(node);
        members.failed(node, 4);
        assert!(!members.is_unreliable(node, 4));
    }
}
