//! Sans-IO: what assigned tasks have reserved on each member: the numbers of their needs, and a
//! slot of their handler.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::base::NodeId;
use crate::cluster::model::{Needs, TaskId, handlers, needs::FEATURE};

const CORES: &str = "cores";

type Amounts = BTreeMap<String, u64>;

fn amount(amounts: &Amounts, name: &str) -> u64 {
    amounts.get(name).copied().unwrap_or(0)
}

#[derive(Debug, Default)]
struct Account {
    /// Its features, and the slots of the kinds that have a limit.
    features: Amounts,
    slots: Amounts,
    /// The sums of its tasks' needs, and their number by kind.
    reserved: Amounts,
    tasks: Amounts,
    /// Its tasks that name no cores. Each counts as one beside those that do.
    unsized_tasks: u64,
    /// What an earlier task of this round lacks here. Later ones must not take it as it becomes
    /// free.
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
        needs
            .amounts()
            .chain(takes_core.then_some((CORES, 1)))
            .filter_map(move |(name, wanted)| {
                let used = amount(&self.reserved, name).saturating_add(if name == CORES {
                    self.unsized_tasks
                } else {
                    0
                });
                (is_earmarked(name) || used.saturating_add(wanted) > *self.features.get(name)?)
                    .then_some(name)
            })
    }

    fn count(&mut self, kind: &str, needs: &Needs, change: fn(u64, u64) -> u64) {
        let apply = |amounts: &mut Amounts, name: &str, by| match change(amount(amounts, name), by)
        {
            0 => amounts.remove(name),
            sum => amounts.insert(name.into(), sum),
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

/// The reservations on all members.
#[derive(Debug, Default)]
pub(super) struct Reservations {
    members: BTreeMap<NodeId, Account>,
    tasks: HashMap<TaskId, (NodeId, String, Needs)>,
    /// The members whose free slots may have changed since they were ranked.
    pub changed: BTreeSet<NodeId>,
    /// The members on which this round has earmarked something.
    earmarked: Vec<NodeId>,
}

impl Reservations {
    /// Takes the kinds and features of a member's new session.
    pub fn offer(&mut self, node: NodeId, kinds: &[String]) {
        let feature = |entry: &String| {
            let entry = entry.strip_prefix(FEATURE)?;
            let (name, number) = entry.split_once('=').unwrap_or((entry, "1"));
            Some((name.to_owned(), number.parse::<u64>().ok()?))
        };
        // Of a label and a measurement with one name the greater counts, as for needs.
        let mut features: Vec<_> = kinds.iter().filter_map(feature).collect();
        features.sort();
        let account = self.members.entry(node).or_default();
        account.features = features.into_iter().collect();
        let slots = kinds.iter().filter_map(|entry| handlers::read_slots(entry));
        account.slots = slots
            .map(|(kind, slots)| (kind.to_owned(), slots))
            .collect();
    }

    pub fn forget(&mut self, node: NodeId) {
        self.members.remove(&node);
    }

    /// How many attempts a member has, proposed assignments included.
    pub fn load(&self, node: NodeId) -> u32 {
        self.members
            .get(&node)
            .map_or(0, |account| account.tasks.values().sum::<u64>() as u32)
    }

    pub fn member_of(&self, task: &TaskId) -> Option<NodeId> {
        self.tasks.get(task).map(|(node, ..)| *node)
    }

    pub fn reserve(&mut self, task: TaskId, node: NodeId, kind: &str, needs: Needs) {
        self.release(&task);
        self.members
            .entry(node)
            .or_default()
            .count(kind, &needs, u64::saturating_add);
        self.tasks.insert(task, (node, kind.into(), needs));
        self.changed.insert(node);
    }

    pub fn release(&mut self, task: &TaskId) {
        if let Some((node, kind, needs)) = self.tasks.remove(task)
            && let Some(account) = self.members.get_mut(&node)
        {
            account.count(&kind, &needs, u64::saturating_sub);
            self.changed.insert(node);
        }
    }

    pub fn retain(&mut self, keep: impl Fn(&TaskId) -> bool) {
        let ended: Vec<TaskId> = self
            .tasks
            .keys()
            .filter(|task| !keep(task))
            .copied()
            .collect();
        ended.iter().for_each(|task| self.release(task));
    }

    /// What other tasks have taken of a member, so that this one has to wait.
    pub fn obstacle<'a>(&'a self, node: NodeId, kind: &str, needs: &'a Needs) -> Option<&'a str> {
        let account = self.members.get(&node)?;
        if account.has_slot(kind) {
            account.lacking(needs).next()
        } else {
            Some("slots for this kind")
        }
    }

    /// Keeps what a task lacks on a member for it until [`Reservations::end_round`], so that it
    /// does not starve. Returns false if it lacks nothing there, or if the member is kept for
    /// another task.
    pub fn earmark(&mut self, node: NodeId, needs: &Needs) -> bool {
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
    pub fn end_round(&mut self) -> Vec<NodeId> {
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
    use super::*;
    use crate::cluster::model::needs::NEEDS;

    const NODE: NodeId = NodeId(1);

    fn needs(text: &str) -> Needs {
        Needs::of(&[(NEEDS.to_owned(), text.to_owned())].into()).unwrap()
    }

    fn member_with(tasks: &[&str]) -> Reservations {
        let mut all = Reservations::default();
        all.offer(NODE, &["#cores=4".into(), "#gpus=2".into(), "#ssd".into()]);
        (0..)
            .zip(tasks)
            .for_each(|(n, text)| all.reserve(TaskId([n; 32]), NODE, "a", needs(text)));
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
