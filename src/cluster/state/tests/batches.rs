//! Tasks that share their rows behave as those that have their own.

use proptest::prelude::*;

use super::{
    super::{level::BATCH_ROWS_LEVEL, pruning::TRANSIENT_KEPT_MS},
    *,
};
use crate::cluster::model::TaskRecord;

const TASKS: u8 = 80;
const LIFE_MS: u64 = 3_600_000;

fn at_level(last: u32) -> TestMachine {
    let mut machine = TestMachine::founded();
    machine.worker(2);

    // Both machines have as many entries, and so the same indexes.
    let admission = machine.state.meta().unwrap().last_admission;
    for level in 1..=FEATURE_LEVEL {
        let level = level.min(last);
        machine.one(Command::RaiseLevel { level, admission });
    }
    machine
}

/// Tasks of two authors and two deadlines, some of them transient.
fn numbered(n: u8) -> TaskSpec {
    let life_ms = if n.is_multiple_of(11) {
        30_000
    } else {
        LIFE_MS
    };
    let spec = TaskSpec {
        author: peer(200 + u8::from(n.is_multiple_of(13))),
        ..spec(n, START_MS + life_ms)
    };
    if n.is_multiple_of(17) {
        spec
    } else {
        spec.transient(START_MS)
    }
}

fn submit(spec: TaskSpec) -> Command {
    let task = spec.id();
    Command::Submit { task, spec }
}

/// A command about the task `n` that is valid for its current record, unless that has ended.
fn command(machine: &TestMachine, action: u8, n: u8) -> Command {
    let task = numbered(n).id();
    let Some(record) = machine.state.task(&task).unwrap() else {
        return submit(numbered(n));
    };

    let members = machine.state.members().unwrap();
    let node = members[usize::from(n) % members.len()].node;
    let fence = record.fence.unwrap_or(Fence { epoch: 1, index: 1 });
    let complete = |outcome| Command::Complete {
        task,
        fence,
        node,
        outcome,
        holders: Vec::new(),
    };

    match action {
        0 => Command::Cancel { task },
        1 => Command::Expire {
            leases: vec![(task, fence)],
            tasks: vec![task],
        },
        2 => complete(Outcome::Failure {
            message: "no".into(),
            retryable: n.is_multiple_of(2),
        }),
        3 => submit(numbered(n)),
        _ if record.state == TaskState::Pending => Command::Assign {
            task,
            node,
            attempt: record.attempts + 1,
        },
        _ => complete(Outcome::Success {
            result: n.is_multiple_of(3).then(|| cid(n)),
            bytes: u64::from(n % 2),
        }),
    }
}

/// The tasks in a state, read in pages of `size`.
fn pages(machine: &TestMachine, state: TaskState, size: usize) -> Vec<Vec<TaskRecord>> {
    let mut pages = Vec::new();
    let mut after = None;
    loop {
        let page = machine.state.tasks_in(state, after, size).unwrap();
        let Some(last) = page.last() else {
            return pages;
        };
        after = Some((last.accepted_index, last.id));
        pages.push(page);
    }
}

fn rows_of_tasks(machine: &TestMachine) -> usize {
    let rows = machine.rows().into_iter();
    rows.filter(|(table, ..)| table.starts_with("task") || table.starts_with("pin"))
        .count()
}

/// Submits, assigns and completes transient tasks, with one entry for each step.
fn run_batch(machine: &mut TestMachine, count: u8, result: Option<Cid>) -> Vec<TaskSpec> {
    let transient = |n| spec(n, START_MS + LIFE_MS).transient(START_MS + u64::from(n));
    let specs: Vec<_> = (0..count).map(transient).collect();

    let fence = Fence {
        epoch: FIRST_EPOCH,
        index: machine.index + 2,
    };
    let assign = |spec: TaskSpec| Command::Assign {
        task: spec.id(),
        node: FOUNDER,
        attempt: 1,
    };
    let complete = |spec: TaskSpec| Command::Complete {
        task: spec.id(),
        fence,
        node: FOUNDER,
        outcome: Outcome::Success { result, bytes: 0 },
        holders: Vec::new(),
    };

    machine.time_ms += 1_000;
    for step in [&submit as &dyn Fn(_) -> _, &assign, &complete] {
        machine.entry(specs.iter().cloned().map(step).map(Request::once).collect());
    }
    specs
}

#[test]
fn a_task_of_a_batch_has_one_row_and_is_pruned_with_it() {
    let mut machine = at_level(FEATURE_LEVEL);
    let specs = run_batch(&mut machine, 100, None);
    assert_eq!(rows_of_tasks(&machine), 100 + 2 * 5);

    let prune = Command::Prune {
        authors: vec![peer(200)],
        results: false,
    };
    machine.time_ms += TRANSIENT_KEPT_MS;
    machine.one(prune.clone());
    assert_eq!(machine.state.meta().unwrap().tasks, 100);

    machine.time_ms += 1;
    machine.one(prune);
    assert_eq!(machine.state.meta().unwrap().tasks, 0);
    assert_eq!(rows_of_tasks(&machine), 0);
    for spec in specs {
        assert_eq!(kind(&machine.one(submit(spec))), Some(Kind::Conflict));
    }
}

#[test]
fn a_batch_is_pruned_only_for_its_author_and_with_leave_to_release_its_results() {
    for (author, results, left) in [(200, true, 0), (200, false, 3), (201, true, 3)] {
        let mut machine = at_level(FEATURE_LEVEL);
        run_batch(&mut machine, 3, Some(cid(1)));

        machine.time_ms += 2 * TRANSIENT_KEPT_MS;
        let authors = vec![peer(author)];
        machine.one(Command::Prune { authors, results });

        let meta = machine.state.meta().unwrap();
        assert_eq!((meta.tasks, meta.pins), (left, left));
        assert!(!machine.state.can_prune(machine.time_ms).unwrap());
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 12,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn batches_change_no_reply_no_event_and_no_record(
        entries in proptest::collection::vec(
            proptest::collection::vec((0u8..24, 0..TASKS), 1..90),
            8,
        ),
    ) {
        let mut single = at_level(BATCH_ROWS_LEVEL - 1);
        let mut batched = at_level(BATCH_ROWS_LEVEL);

        for steps in entries {
            let mut commands = Vec::new();
            for (action, n) in steps {
                let next = command(&single, action, n);
                let is_new = matches!(next, Command::Submit { .. });
                commands.push(next);

                // The leader assigns a task in the entry that accepts it, if it can.
                if is_new && action % 2 == 0 {
                    let node = single.state.members().unwrap()[usize::from(n) % 2].node;
                    commands.push(Command::Assign { task: numbered(n).id(), node, attempt: 1 });
                }
            }

            let requests: Vec<_> = commands.into_iter().map(Request::once).collect();
            single.time_ms += 7_000;
            batched.time_ms += 7_000;
            prop_assert_eq!(single.entry(requests.clone()), batched.entry(requests));

            let all = |machine: &TestMachine| machine.state.tasks(None, None, usize::MAX).unwrap();
            prop_assert_eq!(all(&single), all(&batched));
            prop_assert_eq!(single.state.meta().unwrap(), batched.state.meta().unwrap());
            for state in TaskState::ALL {
                prop_assert_eq!(pages(&single, state, 7), pages(&batched, state, 7));
            }
        }
        prop_assert!(rows_of_tasks(&batched) < rows_of_tasks(&single));

        // No record is deleted before its time, and all are after it.
        let tasks: Vec<_> = (0..TASKS).map(|n| numbered(n).id()).collect();
        let forget = Command::ForgetTasks { before_ms: u64::MAX };
        for machine in [&mut single, &mut batched] {
            machine.time_ms = START_MS + LIFE_MS + TASK_KEPT_MS;
            machine.one(Command::Expire { leases: Vec::new(), tasks: tasks.clone() });
            machine.one(forget.clone());
        }
        prop_assert_eq!(single.state.meta().unwrap(), batched.state.meta().unwrap());

        batched.time_ms += 1;
        batched.one(forget);
        prop_assert_eq!(rows_of_tasks(&batched), 0);
        prop_assert_eq!(batched.state.meta().unwrap().tasks, 0);
    }
}
