//! Sans-IO: the resources that assigned tasks have reserved on each member: the amounts in their
//! needs, and a slot of their handler.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use ipfs_kit_base::NodeId;
use ipfs_kit_cluster::model::{Needs, TaskId, handlers};

use super::slots::Demand;
use crate::offer::Offer;

const CORES: &str = "cores";

/// A number for each feature or kind.
type Amounts = BTreeMap<String, u64>;

fn amount(amounts: &Amounts, name: &str) -> u64 {
    amounts.get(name).copied().unwrap_or(0)
}

/// The resources of one member, and how much of them is reserved.
#[derive(Debug, Default)]
struct Account {
    /// The amount of each feature that the member has.
    features: Amounts,
    /// The slots of the kinds that have a limit.
    slots: Amounts,
    /// The sums of the needs of the member's tasks.
    reserved: Amounts,
    /// The number of the member's tasks, by kind.
    tasks: Amounts,
    /// The number of tasks that request no cores. Each counts as one core against the tasks that
    /// do.
    unsized_tasks: u64,
    /// The features that an earlier task of this round lacks on this member. Later tasks must not
    /// take them as they become free.
    earmarked: Vec<String>,
}

impl Account {
    fn has_slot(&self, kind: &str) -> bool {
        self.slots
            .get(kind)
            .is_none_or(|slots| amount(&self.tasks, kind) < *slots)
    }

    /// The features of which too little is free for a task.
    fn lacking<'a>(&'a self, needs: &'a Needs) -> impl Iterator<Item = &'a str> {
        let is_earmarked =
            move |name: &str| self.earmarked.iter().any(|earmarked| earmarked == name);
        let takes_core =
            !names_cores(needs) && (amount(&self.reserved, CORES) > 0 || is_earmarked(CORES));

        let is_lacking = move |name: &str, wanted: u64| {
            let mut used = amount(&self.reserved, name);
            if name == CORES {
                used = used.saturating_add(self.unsized_tasks);
            }
            let total = self.features.get(name);
            is_earmarked(name) || total.is_some_and(|total| used.saturating_add(wanted) > *total)
        };

        needs
            .amounts()
            .chain(takes_core.then_some((CORES, 1)))
            .filter(move |(name, wanted)| is_lacking(name, *wanted))
            .map(|(name, _)| name)
    }

    /// Adds a task to the sums or subtracts it, depending on `change`.
    fn count(&mut self, kind: &str, needs: &Needs, change: fn(u64, u64) -> u64) {
        let apply = |amounts: &mut Amounts, name: &str, by| match (
            change(amount(amounts, name), by),
            amounts.get_mut(name),
        ) {
            (0, _) => drop(amounts.remove(name)),
            (sum, Some(stored)) => *stored = sum,
            (sum, None) => drop(amounts.insert(name.into(), sum)),
        };

        apply(&mut self.tasks, kind, 1);
        for (name, wanted) in needs.amounts() {
            apply(&mut self.reserved, name, wanted);
        }
        self.unsized_tasks = change(self.unsized_tasks, (!names_cores(needs)).into());
    }
}

fn names_cores(needs: &Needs) -> bool {
    needs.amounts().any(|(name, _)| name == CORES)
}

/// The resources that one task has reserved.
#[derive(Debug)]
struct Reservation {
    node: NodeId,
    demand: Arc<Demand>,
}

/// The reservations on all members.
#[derive(Debug, Default)]
pub(super) struct Reservations {
    members: BTreeMap<NodeId, Account>,
    tasks: HashMap<TaskId, Reservation>,
    /// The members whose free slots may have changed since they were ranked.
    pub changed: BTreeSet<NodeId>,
    /// The members on which this round has earmarked something.
    earmarked: Vec<NodeId>,
}

impl Reservations {
    /// The number of tasks that have a reservation.
    pub(super) fn len(&self) -> usize {
        self.tasks.len()
    }

    /// Records the features and slots that a member's new session offers.
    pub(super) fn offer(&mut self, node: NodeId, kinds: &[String]) {
        let feature = |entry: &String| {
            let Offer::Feature(entry) = Offer::parse(entry) else {
                return None;
            };
            let (name, number) = entry.split_once('=').unwrap_or((entry, "1"));
            Some((name.to_owned(), number.parse::<u64>().ok()?))
        };

        // If a label and a measurement have the same name, the greater counts, as it does for
        // needs: it sorts last, and so wins in the map.
        let mut features: Vec<_> = kinds.iter().filter_map(feature).collect();
        features.sort();

        let account = self.members.entry(node).or_default();
        account.features = features.into_iter().collect();
        let slots = kinds.iter().filter_map(|entry| handlers::read_slots(entry));
        account.slots = slots
            .map(|(kind, slots)| (kind.to_owned(), slots))
            .collect();
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        self.members.remove(&node);
    }

    /// How many attempts a member has, proposed assignments included.
    pub(super) fn load(&self, node: NodeId) -> u32 {
        self.members
            .get(&node)
            .map_or(0, |account| account.tasks.values().sum::<u64>() as u32)
    }

    pub(crate) fn member_of(&self, task: &TaskId) -> Option<NodeId> {
        self.tasks.get(task).map(|reservation| reservation.node)
    }

    pub(super) fn reserve(&mut self, task: TaskId, node: NodeId, demand: &Arc<Demand>) {
        self.release(&task);
        self.members.entry(node).or_default().count(
            &demand.kind,
            &demand.needs,
            u64::saturating_add,
        );
        self.tasks.insert(
            task,
            Reservation {
                node,
                demand: demand.clone(),
            },
        );
        self.changed.insert(node);
    }

    pub(super) fn release(&mut self, task: &TaskId) {
        if let Some(Reservation { node, demand }) = self.tasks.remove(task)
            && let Some(account) = self.members.get_mut(&node)
        {
            account.count(&demand.kind, &demand.needs, u64::saturating_sub);
            self.changed.insert(node);
        }
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&TaskId) -> bool) {
        let ended: Vec<TaskId> = self
            .tasks
            .keys()
            .filter(|task| !keep(task))
            .copied()
            .collect();
        for task in &ended {
            self.release(task);
        }
    }

    /// The name of a resource of a member that a task has to wait for, because other tasks have
    /// reserved it.
    pub(super) fn obstacle<'a>(
        &'a self,
        node: NodeId,
        kind: &str,
        needs: &'a Needs,
    ) -> Option<&'a str> {
        let account = self.members.get(&node)?;
        if account.has_slot(kind) {
            account.lacking(needs).next()
        } else {
            Some("slots for this kind")
        }
    }

    /// Sets aside the features that a task lacks on a member until [`Reservations::end_round`], so
    /// that the task does not starve. Returns false if it lacks nothing there, or if the member is
    /// earmarked for another task.
    pub(crate) fn earmark(&mut self, node: NodeId, needs: &Needs) -> bool {
        let Some(account) = self.members.get_mut(&node) else {
            return false;
        };
        if needs.amounts().next().is_none()
            || !account.earmarked.is_empty()
            || account.lacking(needs).next().is_none()
        {
            return false;
        }

        account.earmarked = account.lacking(needs).map(str::to_owned).collect();
        self.earmarked.push(node);
        true
    }

    /// Removes the earmarks, and returns the members that had some.
    pub(crate) fn end_round(&mut self) -> Vec<NodeId> {
        for node in &self.earmarked {
            self.members
                .entry(*node)
                .and_modify(|account| account.earmarked.clear());
        }
        std::mem::take(&mut self.earmarked)
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::PeerId;
    use ipfs_kit_cluster::model::{ClusterId, TaskSpec};

    use ipfs_kit_cluster::model::needs::NEEDS;

    use super::*;

    const NODE: NodeId = NodeId(1);

    fn demand(needs: &str) -> Arc<Demand> {
        Demand::of(&TaskSpec {
            cluster: ClusterId([0; 32]),
            author: PeerId::random(),
            nonce: [0; 16],
            kind: "a".into(),
            input: None,
            params: [(NEEDS.into(), needs.into())].into(),
            not_after_ms: 0,
            priority: 0,
        })
    }

    fn needs(text: &str) -> Needs {
        Needs::of(&[(NEEDS.to_owned(), text.to_owned())].into()).unwrap()
    }

    fn member_with(tasks: &[&str]) -> Reservations {
        let mut all = Reservations::default();
        all.offer(NODE, &["#cores=4".into(), "#gpus=2".into(), "#ssd".into()]);
        (0..)
            .zip(tasks)
            .for_each(|(n, text)| all.reserve(TaskId([n; 32]), NODE, &demand(text)));
        all
    }

    #[test]
    fn numbers_are_reserved_and_labels_are_shared() {
        for (running, next, obstacle) in [
            (&["cores=4"][..], "cores=1", Some("cores")),
            (&["cores=4"], "", Some("cores")),
            (&[""], "cores=4", Some("cores")),
            (&["cores=2", ""], "cores=1", None),
            (&[""; 9], "", None),
            (&["gpus=1", "gpus=1"], "gpus=1", Some("gpus")),
            (&["gpus=2 ssd"], "ssd", None),
        ] {
            let mut all = member_with(running);
            assert_eq!(
                all.obstacle(NODE, "a", &needs(next)),
                obstacle,
                "{next} beside {running:?}"
            );

            all.retain(|_| false);
            assert_eq!(all.obstacle(NODE, "a", &needs(next)), None);
        }
    }

    #[test]
    fn later_tasks_do_not_take_what_an_earlier_one_waits_for() {
        for (earlier, obstacle) in [("cores=4", Some("cores")), ("cores=1 gpus=2", None)] {
            let mut all = member_with(&["gpus=1"]);
            all.earmark(NODE, &needs(earlier));
            assert_eq!(all.obstacle(NODE, "a", &needs("")), obstacle);

            all.end_round();
            assert_eq!(all.obstacle(NODE, "a", &needs("")), None);
        }
    }
}
