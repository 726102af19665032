//! At feature level 7, tasks that share their commands and rows behave as those that have their own.

use proptest::prelude::*;

use super::{
    super::upgrade::{
        BATCH_LEVEL,
        tasks::{BatchCommand, BatchId, pruning::MAX_PASSING},
    },
    *,
};

const TASKS: u8 = 80;
const LIFE_MS: u64 = 3_600_000;

fn at_level(last: u32) -> TestMachine {
    let mut machine = TestMachine::founded();
    machine.worker(2);

    // Both machines have as many entries, and so the same indexes.
    let admission = machine.state.meta().unwrap().last_admission;
    for level in 1..=OLDEST_LEVEL {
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
        spec.created_at(START_MS)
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
        holders: Vec::from_iter((!n.is_multiple_of(9)).then_some(node)),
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
            value: None,
        }),
    }
}

/// A [`command`] for each action and task.
fn requests_of(machine: &TestMachine, steps: impl IntoIterator<Item = (u8, u8)>) -> Vec<Request> {
    let mut commands = Vec::new();
    for (action, n) in steps {
        let next = command(machine, action, n);
        let is_new = matches!(next, Command::Submit { .. });
        commands.push(next);

        // The leader assigns a task in the entry that accepts it, if it can.
        if is_new && action % 2 == 0 {
            commands.push(Command::Assign {
                task: numbered(n).id(),
                node: machine.state.members().unwrap()[usize::from(n) % 2].node,
                attempt: 1,
            });
        }
    }
    commands.into_iter().map(Request::once).collect()
}

/// Applies requests as the proposer logs them.
fn packed_entry(machine: &mut TestMachine, requests: Vec<Request>) -> Applied {
    let (packed, order) = machine.state.pack(requests).unwrap();
    let Applied { replies, events } = machine.entry(packed);
    let replies = order.restore(replies);
    Applied { replies, events }
}

/// The events of each task, in their order.
fn events_by_task(events: Vec<Event>) -> BTreeMap<[u8; 32], Vec<Event>> {
    let mut by_task: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for event in events {
        let key = match &event {
            Event::Tasks(event) => event.run.batch.ids[0].0,
            Event::PinChanged { id, .. } => id.0,
            other => panic!("{other:?}"),
        };
        by_task.entry(key).or_default().push(event);
    }
    by_task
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
    let transient = |n| spec(n, START_MS + LIFE_MS).created_at(START_MS + u64::from(n));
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
        outcome: Outcome::Success {
            result,
            bytes: 0,
            value: None,
        },
        holders: vec![FOUNDER],
    };

    machine.time_ms += 1_000;
    for step in [&submit as &dyn Fn(_) -> _, &assign, &complete] {
        let steps = specs.iter().cloned().map(step).map(Request::once);
        let (packed, _) = machine.state.pack(steps.collect()).unwrap();
        assert_eq!(packed.len(), specs.len().div_ceil(64));
        machine.entry(packed);
    }
    specs
}

#[test]
fn a_batch_has_one_command_for_each_step_and_its_tasks_are_pruned_with_it() {
    let mut machine = at_level(OLDEST_LEVEL);
    let specs = run_batch(&mut machine, 100, None);
    assert_eq!(rows_of_tasks(&machine), 100 + 2 * 5);

    let prune = Command::Prune {
        authors: vec![peer(200)],
        results: false,
    };
    machine.time_ms += MIN_KEPT_MS;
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
        let mut machine = at_level(OLDEST_LEVEL);
        run_batch(&mut machine, 3, Some(cid(1)));

        machine.time_ms += 2 * MIN_KEPT_MS;
        let authors = vec![peer(author)];
        machine.one(Command::Prune { authors, results });

        let meta = machine.state.meta().unwrap();
        assert_eq!((meta.tasks, meta.pins), (left, left));
        assert!(!machine.state.can_prune(machine.time_ms).unwrap());
    }
}

fn set_records(machine: &TestMachine, tasks: u64) {
    let meta = Meta {
        tasks,
        ..machine.state.meta().unwrap()
    };
    let mut batch = Batch::new();
    let record = records::encode_meta(&meta, OLDEST_LEVEL);
    batch.put(records::META, records::META_KEY, record);
    machine.kv.commit(batch, Durability::Lazy).unwrap();
}

#[test]
fn records_that_are_too_young_to_be_pruned_do_not_fill_the_state() {
    let limit = MAX_TASKS + RESERVED_TASKS;
    let another = |n| submit(spec(n, START_MS + LIFE_MS));

    // Results may have to stay, so their records count.
    for (result, passing) in [(None, 100), (Some(cid(1)), 0)] {
        let mut machine = at_level(OLDEST_LEVEL);
        run_batch(&mut machine, 100, result);
        set_records(&machine, limit + passing - 1);
        let replies = [201, 202].map(|n| kind(&machine.one(another(n))));
        assert_eq!(replies, [None, Some(Kind::Busy)]);

        // They count again once they are passed over.
        machine.time_ms += 2 * MIN_KEPT_MS;
        machine.one(Command::Prune {
            authors: Vec::new(),
            results: true,
        });
        assert_eq!(machine.state.limited_tasks().unwrap(), limit + passing);
    }
}

#[test]
fn even_passing_records_have_a_limit() {
    let machine = at_level(OLDEST_LEVEL);
    set_records(&machine, MAX_PASSING + 5);
    let mut batch = Batch::new();
    let passing = records::encode(&(MAX_PASSING + 5));
    batch.put(records::META, b"passing", passing);
    machine.kv.commit(batch, Durability::Lazy).unwrap();

    assert_eq!(machine.state.limited_tasks().unwrap(), 5);
}

#[test]
fn a_range_without_tasks_is_refused_with_a_reply_for_each_position() {
    for level in [BATCH_LEVEL - 1, BATCH_LEVEL] {
        let mut machine = at_level(level);
        let submissions = (1..4).map(numbered).map(submit).map(Request::once);
        packed_entry(&mut machine, submissions.collect());
        let before = machine.rows();

        for index in [machine.index, 1] {
            let batch = BatchId { index, number: 0 };
            let positions = 1 << 3 | 1 << 63;
            let node = FOUNDER;
            let assign = BatchCommand::Assign {
                batch,
                positions,
                node,
            };
            let complete = BatchCommand::Complete {
                batch,
                positions,
                node,
                fence: Fence { epoch: 1, index },
                outputs: [(200, (Some(cid(1)), 1))].into(),
            };

            let commands = [assign, complete].map(|body| Command::Batch(Box::new(body)));
            let replies = machine.entry(commands.map(Request::once).into()).replies;
            assert_eq!(replies.iter().filter_map(kind).count(), 4);
            assert_eq!(machine.rows(), before);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 12,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    /// Some proposals are logged twice, and some after an entry that they have not seen.
    #[test]
    fn packing_changes_no_reply_no_event_and_no_record(
        entries in proptest::collection::vec(
            (proptest::collection::vec((2u8..24, 0..TASKS), 1..120), 0u8..4),
            10,
        ),
    ) {
        let mut single = at_level(BATCH_LEVEL - 1);
        let mut packed = at_level(BATCH_LEVEL);
        let mut batch_commands = 0;

        for (steps, variant) in entries {
            let requests = requests_of(&single, steps);
            let mut proposals = vec![packed.state.pack(requests.clone()).unwrap()];
            if variant == 0 {
                proposals.push(packed.state.pack(requests.clone()).unwrap());
            }
            if variant == 1 {
                let meanwhile = requests_of(&single, (0..TASKS).step_by(5).map(|n| (n % 3, n)));
                prop_assert_eq!(single.entry(meanwhile.clone()), packed.entry(meanwhile));
            }

            for (commands, order) in proposals {
                let is_batch = |request: &&Request| matches!(request.command, Command::Batch(_));
                batch_commands += commands.iter().filter(is_batch).count();
                single.time_ms += 7_000;
                packed.time_ms += 7_000;

                let expected = single.entry(requests.clone());
                let Applied { replies, events } = packed.entry(commands);
                prop_assert_eq!(expected.replies, order.restore(replies));
                prop_assert_eq!(events_by_task(expected.events), events_by_task(events));
            }

            let all = |machine: &TestMachine| machine.state.all_tasks();
            let pins = |machine: &TestMachine| {
                Vec::from_iter(machine.rows().into_iter().filter(|row| row.0 == records::PINS))
            };
            prop_assert_eq!(all(&single), all(&packed));
            prop_assert_eq!(pins(&single), pins(&packed));
            prop_assert_eq!(single.state.meta().unwrap(), packed.state.meta().unwrap());
        }
        prop_assert!(batch_commands > 0);
    }

    #[test]
    fn batches_change_no_reply_no_event_and_no_record(
        entries in proptest::collection::vec(
            proptest::collection::vec((0u8..24, 0..TASKS), 1..90),
            8,
        ),
    ) {
        let mut single = at_level(BATCH_LEVEL - 1);
        let mut batched = at_level(BATCH_LEVEL);

        for steps in entries {
            let requests = requests_of(&single, steps);
            single.time_ms += 7_000;
            batched.time_ms += 7_000;
            prop_assert_eq!(single.entry(requests.clone()), batched.entry(requests));

            let all = |machine: &TestMachine| machine.state.all_tasks();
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
        prop_assert_eq!(batched.state.tables.get(records::META, b"passing").unwrap(), None);
    }
}
