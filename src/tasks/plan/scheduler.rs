//! Sans-IO: the scheduler: prefers workers that hold the input, then the least loaded that runs the
//! kind.

use std::collections::BTreeSet;

use ipfs_kit_base::NodeId;

/// How long a task waits for a full worker that holds its input before another may run it.
pub(crate) const PATIENCE_MS: u64 = 10_000;
/// How long a task waits for a worker that runs its kind while all workers are connected and none
/// does.
pub(crate) const KIND_PATIENCE_MS: u64 = 3_000;

/// A worker with a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerView<'a> {
    /// The worker's node id.
    pub node: NodeId,
    /// The kinds that the worker runs.
    pub kinds: &'a [String],
    /// How many tasks the worker runs at once.
    pub capacity: u32,
    /// How many tasks are assigned to the worker.
    pub load: u32,
    /// Whether the worker may get new tasks: neither suspect nor draining.
    pub open: bool,
}

/// The scheduler's view of a pending task.
#[derive(Clone, Debug)]
pub struct TaskRequirements<'a> {
    /// The task's kind.
    pub kind: &'a str,
    /// The workers that hold the input.
    pub holders: &'a BTreeSet<NodeId>,
    /// The node whose attempt failed last; chosen only when no other fits.
    pub avoid: Option<NodeId>,
    /// How long the task has been pending, in milliseconds.
    pub waited_ms: u64,
    /// Whether every worker of the cluster has a session.
    pub all_here: bool,
}

/// The scheduler's decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// Assign the task to this worker.
    Assign(NodeId),
    /// Keep the task pending.
    Wait,
}

/// Chooses a worker. Ties go to the lowest node id, so that the result is deterministic.
pub fn choose(task: &TaskRequirements<'_>, workers: &[WorkerView<'_>]) -> Placement {
    let runs = |w: &&WorkerView<'_>| w.kinds.iter().any(|k| k == task.kind);
    if task.all_here && task.waited_ms >= KIND_PATIENCE_MS && !workers.iter().any(|w| runs(&w)) {
        // Any worker will do: it fails the task with an error that names the known kinds.
        let open: Vec<_> = workers.iter().filter(|w| w.open).collect();
        return least_loaded(&open).map_or(Placement::Wait, Placement::Assign);
    }

    let able: Vec<&WorkerView<'_>> = workers.iter().filter(|w| w.open).filter(runs).collect();
    let has_alternative = able.iter().any(|w| Some(w.node) != task.avoid);
    let able = able
        .into_iter()
        .filter(|w| !has_alternative || Some(w.node) != task.avoid);

    let (holding, rest): (Vec<_>, Vec<_>) = able.partition(|w| task.holders.contains(&w.node));
    if let Some(node) = least_loaded(&holding) {
        return Placement::Assign(node);
    }
    if !holding.is_empty() && task.waited_ms < PATIENCE_MS {
        return Placement::Wait;
    }
    least_loaded(&rest).map_or(Placement::Wait, Placement::Assign)
}

fn least_loaded(workers: &[&WorkerView<'_>]) -> Option<NodeId> {
    let free = workers.iter().filter(|w| w.load < w.capacity);
    // Loads are compared as shares of the capacity, without fractions.
    let best = free.min_by(|a, b| {
        let share_a = u64::from(a.load) * u64::from(b.capacity);
        let share_b = u64::from(b.load) * u64::from(a.capacity);
        share_a
            .cmp(&share_b)
            .then(b.capacity.cmp(&a.capacity))
            .then(a.node.cmp(&b.node))
    });
    best.map(|w| w.node)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kinds() -> Vec<String> {
        vec!["noop".into(), "word-count".into()]
    }

    fn worker(n: u64, kinds: &[String], capacity: u32, load: u32) -> WorkerView<'_> {
        WorkerView {
            node: NodeId(n),
            kinds,
            capacity,
            load,
            open: true,
        }
    }

    fn want<'a>(holders: &'a BTreeSet<NodeId>, waited_ms: u64) -> TaskRequirements<'a> {
        TaskRequirements {
            kind: "noop",
            holders,
            avoid: None,
            waited_ms,
            all_here: true,
        }
    }

    #[test]
    fn the_holder_is_preferred_even_when_it_is_busier() {
        let k = kinds();
        let workers = [worker(1, &k, 4, 0), worker(2, &k, 4, 3)];
        let holders = BTreeSet::from([NodeId(2)]);

        assert_eq!(
            choose(&want(&holders, 0), &workers),
            Placement::Assign(NodeId(2))
        );
        assert_eq!(
            choose(&want(&BTreeSet::new(), 0), &workers),
            Placement::Assign(NodeId(1))
        );
    }

    #[test]
    fn a_task_waits_for_a_full_holder_up_to_the_patience() {
        let k = kinds();
        let workers = [worker(1, &k, 4, 0), worker(2, &k, 4, 4)];
        let holders = BTreeSet::from([NodeId(2)]);

        assert_eq!(
            choose(&want(&holders, PATIENCE_MS - 1), &workers),
            Placement::Wait
        );
        assert_eq!(
            choose(&want(&holders, PATIENCE_MS), &workers),
            Placement::Assign(NodeId(1))
        );
    }

    #[test]
    fn an_unknown_kind_goes_to_any_worker_once_all_are_connected() {
        let k = kinds();
        let other = vec!["other".to_owned()];
        let none = BTreeSet::new();
        let unknown = |waited_ms, all_here| TaskRequirements {
            kind: "unknown",
            all_here,
            ..want(&none, waited_ms)
        };
        let mut workers = [worker(1, &k, 4, 1), worker(2, &other, 4, 0)];

        assert_eq!(
            choose(&unknown(KIND_PATIENCE_MS - 1, true), &workers),
            Placement::Wait
        );
        assert_eq!(
            choose(&unknown(KIND_PATIENCE_MS, true), &workers),
            Placement::Assign(NodeId(2))
        );
        assert_eq!(choose(&unknown(u64::MAX, false), &workers), Placement::Wait);

        // A worker that runs the kind is waited for, even if it is full or draining.
        workers[0].open = false;
        workers[0].load = 4;
        assert_eq!(choose(&want(&none, u64::MAX), &workers), Placement::Wait);
    }

    #[test]
    fn twenty_tasks_run_on_the_holders_of_their_inputs() {
        let k = kinds();
        let mut load = [0u32; 2];
        for i in 0..20u64 {
            let at = (i % 2) as usize;
            let holders = BTreeSet::from([NodeId(at as u64)]);
            let workers = [worker(0, &k, 32, load[0]), worker(1, &k, 32, load[1])];
            assert_eq!(
                choose(&want(&holders, 0), &workers),
                Placement::Assign(NodeId(at as u64))
            );
            load[at] += 1;
        }
    }

    #[test]
    fn closed_full_and_unable_workers_get_nothing() {
        let k = kinds();
        let none = BTreeSet::new();
        let closed = WorkerView {
            open: false,
            ..worker(1, &k, 4, 0)
        };

        assert_eq!(choose(&want(&none, 0), &[closed]), Placement::Wait);
        assert_eq!(
            choose(&want(&none, 0), &[worker(1, &[], 4, 0)]),
            Placement::Wait
        );
        assert_eq!(
            choose(&want(&none, 0), &[worker(1, &k, 0, 0)]),
            Placement::Wait
        );
        assert_eq!(
            choose(&want(&none, 0), &[worker(1, &k, 2, 2)]),
            Placement::Wait
        );
        assert_eq!(choose(&want(&none, 0), &[]), Placement::Wait);
    }

    #[test]
    fn a_retry_goes_to_another_worker_if_there_is_one() {
        let k = kinds();
        let none = BTreeSet::new();
        let retry = TaskRequirements {
            avoid: Some(NodeId(1)),
            ..want(&none, 0)
        };

        assert_eq!(
            choose(&retry, &[worker(1, &k, 4, 0), worker(2, &k, 4, 3)]),
            Placement::Assign(NodeId(2))
        );
        assert_eq!(
            choose(&retry, &[worker(1, &k, 4, 0)]),
            Placement::Assign(NodeId(1))
        );
    }

    #[test]
    fn load_is_shared_out_by_capacity() {
        let k = kinds();
        let none = BTreeSet::new();
        let mut load = [0u32, 0];

        for _ in 0..30 {
            let workers = [worker(0, &k, 10, load[0]), worker(1, &k, 20, load[1])];
            let Placement::Assign(node) = choose(&want(&none, 0), &workers) else {
                panic!("a slot is free")
            };
            load[node.0 as usize] += 1;
        }

        assert_eq!(load, [10, 20]);
    }
}
