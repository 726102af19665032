//! Sans-IO: the queued tasks by what they wait for, so that a round reads only the first tasks of a
//! few lanes.
//!
//! A lane has the tasks of one class that wait for the same members. If its first task finds no
//! slot, neither do the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use ipfs_kit_base::NodeId;

use super::{queue::QueueKey, turns::TaskClass};

/// The slots that a task may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Target {
    /// The slots of any member.
    Any,
    /// The slots that all other tasks leave free; the input has to be transferred there.
    Spare,
    /// The slots of a member that stores the task's input.
    Holder(NodeId),
}

/// Identifies the tasks of one class that wait for the same slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Lane {
    pub target: Target,
    pub class: TaskClass,
}

/// The slots and the time that one task waits for.
#[derive(Clone, Debug, Default)]
pub(super) struct Wait {
    /// The slots that the task may take; empty while it cannot be assigned.
    pub targets: Vec<Target>,
    /// When the targets are decided again, in milliseconds since boot.
    pub review_ms: Option<u64>,
}

impl Wait {
    pub(super) fn until(review_ms: u64) -> Self {
        Wait {
            targets: Vec::new(),
            review_ms: Some(review_ms),
        }
    }
}

/// An index of the queued tasks by lane and by time of review.
#[derive(Debug, Default)]
pub(super) struct Lanes {
    lanes: BTreeMap<Target, BTreeMap<TaskClass, BTreeSet<QueueKey>>>,
    reviews: BTreeSet<(u64, QueueKey)>,
    /// The holders whose lanes the next round tries.
    pub woken: BTreeSet<NodeId>,
}

impl Lanes {
    pub(super) fn insert(&mut self, key: QueueKey, class: TaskClass, wait: &Wait) {
        self.reviews.extend(wait.review_ms.map(|at| (at, key)));
        for target in &wait.targets {
            self.lanes
                .entry(*target)
                .or_default()
                .entry(class)
                .or_default()
                .insert(key);
            self.wake_target(*target);
        }
    }

    pub(super) fn remove(&mut self, key: QueueKey, class: TaskClass, wait: &Wait) {
        if let Some(at) = wait.review_ms {
            self.reviews.remove(&(at, key));
        }

        for target in &wait.targets {
            let Some(classes) = self.lanes.get_mut(target) else {
                continue;
            };
            if let Some(keys) = classes.get_mut(&class)
                && keys.remove(&key)
                && keys.is_empty()
            {
                classes.remove(&class);
            }
            if classes.is_empty() {
                self.lanes.remove(target);
            }
            // Later tasks may take the resources that were earmarked for this one.
            self.wake_target(*target);
        }
    }

    /// Makes the next round try the tasks that wait for this holder.
    pub(super) fn wake(&mut self, node: NodeId) {
        if self.lanes.contains_key(&Target::Holder(node)) {
            self.woken.insert(node);
        }
    }

    pub(crate) fn wake_target(&mut self, target: Target) {
        if let Target::Holder(node) = target {
            self.wake(node);
        }
    }

    pub(crate) fn wake_all(&mut self) {
        for target in Vec::from_iter(self.lanes.keys().copied()) {
            self.wake_target(target);
        }
    }

    /// The tasks whose review is due.
    pub(super) fn due(&self, now_ms: u64) -> Vec<QueueKey> {
        self.reviews
            .iter()
            .take_while(|(at, _)| *at <= now_ms)
            .map(|(_, key)| *key)
            .collect()
    }

    /// The first task of each lane with this target.
    pub(super) fn heads(&self, target: Target) -> impl Iterator<Item = (QueueKey, Lane)> {
        let classes = self.lanes.get(&target).into_iter().flatten();
        classes.filter_map(move |(&class, keys)| Some((*keys.first()?, Lane { target, class })))
    }

    /// The tasks of a lane behind `key`.
    pub(super) fn after(&self, lane: Lane, key: QueueKey) -> impl Iterator<Item = QueueKey> {
        let keys = self
            .lanes
            .get(&lane.target)
            .and_then(|classes| classes.get(&lane.class));
        keys.into_iter()
            .flat_map(move |keys| keys.range((Bound::Excluded(key), Bound::Unbounded)))
            .copied()
    }
}
