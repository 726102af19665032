//! Sans-IO: one round of the scheduler over the queue: a free slot if there is one, else a worker's prefetch window.

use std::collections::BTreeSet;

use crate::base::NodeId;
use crate::cluster::tasks::plan::{
    prefetch::Prefetch,
    reliability::Reliability,
    scheduler::{Placement, TaskRequirements, WorkerView},
};

/// Chooses members for tasks, which it gets in the order of their turns.
pub(super) struct Round<'a> {
    reliability: &'a Reliability,
    prefetch: &'a Prefetch,
    now_ms: u64,
    /// Members that an earlier task waits for. They prefetch nothing, or short tasks would keep their slots for ever.
    reserved: BTreeSet<NodeId>,
}

impl<'a> Round<'a> {
    pub fn new(reliability: &'a Reliability, prefetch: &'a Prefetch, now_ms: u64) -> Self {
        Round { reliability, prefetch, now_ms, reserved: BTreeSet::new() }
    }

    /// The member for a task that has had `attempts`. Only a first attempt is prefetched, so that a task loses at most
    /// one without having started.
    pub fn choose(&mut self, task: &TaskRequirements<'_>, attempts: u32, fit: &[WorkerView<'_>]) -> Option<NodeId> {
        let among = |workers: &[WorkerView<'_>]| match self.reliability.choose(task, workers, self.now_ms) {
            Placement::Assign(node) => Some(node),
            Placement::Wait => None,
        };
        let window = |worker: &WorkerView<'_>| match attempts == 0 && !self.reserved.contains(&worker.node) {
            true => self.prefetch.window(worker.node, task.kind, worker.capacity),
            false => worker.capacity,
        };
        let widened = || fit.iter().map(|w| WorkerView { capacity: window(w), ..w.clone() }).collect::<Vec<_>>();
        if fit.iter().any(|worker| worker.load < window(worker))
            && let Some(node) = among(fit).or_else(|| among(&widened()))
        {
            return Some(node);
        }
        for worker in fit.iter().filter(|worker| task.holders.is_empty() || task.holders.contains(&worker.node)) {
            if !self.reserved.contains(&worker.node) && worker.kinds.iter().any(|kind| kind == task.kind) {
                self.reserved.insert(worker.node);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_tasks_are_prefetched_unless_an_earlier_task_waits_for_a_slot() {
        let (node, kinds, holders) = (NodeId(1), ["short".to_owned(), "long".to_owned()], BTreeSet::new());
        let (reliability, mut prefetch) = (Reliability::default(), Prefetch::default());
        (0..100).for_each(|_| prefetch.completed(node, "short", true, 0));
        let full = WorkerView { node, kinds: &kinds, capacity: 2, load: 2, open: true };
        let task = |kind| TaskRequirements { kind, holders: &holders, avoid: None, waited_ms: 0, all_here: true };
        let both = [full.clone(), WorkerView { node: NodeId(2), load: 1, ..full }];
        for (kind, attempts) in [("long", 0), ("short", 1)] {
            let mut round = Round::new(&reliability, &prefetch, 0);
            assert_eq!(round.choose(&task("short"), 0, &both), Some(NodeId(2)), "a free slot comes first");
            assert_eq!(round.choose(&task("short"), 0, &both[..1]), Some(node));
            assert_eq!(round.choose(&task(kind), attempts, &both[..1]), None);
            assert_eq!(round.choose(&task("short"), 0, &both[..1]), None);
        }
    }
}
