//! Up to feature level 7: early deletion of transient tasks, the limit of task records, and reads during deletions.

use std::cell::RefCell;

use proptest::prelude::*;

use super::*;

fn transient(n: u8, created_ms: u64) -> TaskSpec {
    spec(n, START_MS + 3_600_000).created_at(created_ms)
}

fn success(result: Option<Cid>) -> Outcome {
    Outcome::Success {
        result,
        bytes: 0,
        value: None,
    }
}

impl TestMachine {
    fn pruning() -> Self {
        let mut machine = TestMachine::founded();
        machine.raise_level_to(OLDEST_LEVEL);
        machine
    }

    /// Submits a task and, if it is new, ends it with `outcome`. Returns the reply to the
    /// submission.
    fn run(&mut self, spec: &TaskSpec, outcome: Outcome) -> Reply {
        let reply = self.one(Command::Submit {
            task: spec.id(),
            spec: spec.clone(),
        });
        if let Reply::Task {
            id: task,
            duplicate: false,
            ..
        } = reply
        {
            let fence = self.assign(task, FOUNDER, 1);
            self.one(Command::Complete {
                task,
                fence,
                node: FOUNDER,
                outcome,
                holders: Vec::new(),
            });
        }
        reply
    }

    /// Prunes after `ms`; returns the numbers of tasks and pins that are left.
    fn prune_after(&mut self, ms: u64, results: bool) -> (u64, u64) {
        self.time_ms += ms;
        self.one(Command::Prune {
            authors: vec![peer(200)],
            results,
        });
        self.state
            .meta()
            .map(|meta| (meta.tasks, meta.pins))
            .unwrap()
    }

    fn has_rows_of_tasks(&self) -> bool {
        self.rows()
            .iter()
            .any(|(table, ..)| table.starts_with("task") || table.starts_with("pin"))
    }
}

#[test]
fn a_pruned_task_leaves_no_row_and_does_not_run_again() {
    let mut machine = TestMachine::pruning();
    let task = transient(1, START_MS);
    machine.run(&task, success(Some(cid(1))));

    assert_eq!(machine.prune_after(MIN_KEPT_MS, true), (1, 1));
    assert_eq!(machine.prune_after(1, true), (0, 0));
    assert!(!machine.has_rows_of_tasks());

    assert_eq!(
        kind(&machine.run(&task, success(None))),
        Some(Kind::Conflict)
    );
    assert_eq!(
        kind(&machine.run(&transient(1, START_MS + 1), success(None))),
        None
    );
}

#[test]
fn all_other_tasks_are_kept_for_the_usual_time() {
    let mut machine = TestMachine::founded();
    machine.run(&transient(0, START_MS), success(None));
    assert!(
        !machine.state.can_prune(u64::MAX).unwrap(),
        "older masters write no index"
    );

    machine.raise_level_to(OLDEST_LEVEL);
    machine.run(&spec(1, START_MS + 3_600_000), success(None));
    machine.run(
        &transient(2, START_MS),
        Outcome::Failure {
            message: "no".into(),
            retryable: false,
        },
    );
    machine.run(
        &TaskSpec {
            author: peer(201),
            ..transient(3, START_MS)
        },
        success(None),
    );
    machine.run(&transient(4, START_MS), success(Some(cid(1))));
    machine.run(&transient(5, START_MS + 600_000), success(None));

    assert_eq!(machine.prune_after(2 * MIN_KEPT_MS, false), (6, 1));
    assert!(!machine.state.can_prune(machine.time_ms).unwrap());

    machine.time_ms += 2 * TASK_KEPT_MS;
    machine.one(Command::ForgetTasks {
        before_ms: u64::MAX,
    });
    assert!(!machine.has_rows_of_tasks());
}

#[test]
fn the_reserve_of_records_needs_its_feature_level() {
    for (level, limit) in [
        (upgrade::PRUNE_LEVEL - 1, MAX_TASKS),
        (upgrade::PRUNE_LEVEL, MAX_TASKS + RESERVED_TASKS),
    ] {
        let mut machine = TestMachine::founded();
        let mut batch = Batch::new();
        let meta = Meta {
            tasks: limit - 1,
            ..machine.state.meta().unwrap()
        };
        batch.put(
            records::META,
            records::META_KEY,
            records::encode_meta(&meta, level),
        );
        machine.kv.commit(batch, Durability::Lazy).unwrap();

        let replies = [1, 2].map(|n| kind(&machine.run(&transient(n, START_MS), success(None))));
        assert_eq!(replies, [None, Some(Kind::Busy)]);
    }
}

/// Tables that are pruned after each read of a range.
struct PrunedMeanwhile(RefCell<TestMachine>);

impl StateRead for PrunedMeanwhile {
    fn get(&self, table: &'static str, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.0.borrow().state.tables.get(table, key)
    }

    fn range(
        &self,
        table: &'static str,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StateError> {
        let rows = self.0.borrow().state.tables.range(table, from, to, limit);
        self.0.borrow_mut().prune_after(2 * MIN_KEPT_MS, true);
        rows
    }
}

#[test]
fn lists_go_on_past_records_that_are_deleted_meanwhile() {
    let specs = [
        spec(1, START_MS + 9),
        transient(2, START_MS),
        spec(3, START_MS + 9),
    ];
    let filled = || {
        let mut machine = TestMachine::pruning();
        specs
            .iter()
            .for_each(|spec| drop(machine.run(spec, success(Some(cid(1))))));
        StateReader::new(PrunedMeanwhile(RefCell::new(machine)))
    };

    assert_eq!(filled().pins_of(&cid(1), 9).unwrap().len(), 2);

    let state = filled();
    let deleted = state.tables.0.borrow().state.task(&specs[1].id());
    let deleted = deleted.unwrap().unwrap();
    let page = |after| {
        state
            .tasks_in(TaskState::Completed, after, 2)
            .unwrap()
            .iter()
            .map(|r| r.id)
            .collect::<Vec<_>>()
    };
    assert_eq!(page(None), [specs[0].id(), specs[2].id()]);
    assert_eq!(
        page(Some((deleted.accepted_index, deleted.id))),
        [specs[2].id()]
    );
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 32,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn no_spec_runs_twice_and_no_recent_one_is_refused(
        steps in proptest::collection::vec((0u8..12, 0u64..60_000), 40),
    ) {
        let mut machine = TestMachine::pruning();
        let mut ran = std::collections::BTreeSet::new();

        for (n, pause_ms) in steps {
            let created_ms = START_MS + u64::from(n) * 70_000;
            match machine.run(&transient(n, created_ms), success(None)) {
                Reply::Task { duplicate, .. } => prop_assert_eq!(ran.insert(n), !duplicate),
                _ => prop_assert!(created_ms + MIN_KEPT_MS < machine.time_ms),
            }
            machine.prune_after(pause_ms, true);
        }
    }
}
