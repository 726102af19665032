//! Tests of the commands on tasks.

use super::*;

#[test]
fn a_completion_and_its_pin_are_one_step_and_a_late_one_is_stale() {
    let mut machine = TestMachine::founded();
    let a = machine.worker(2);
    let b = machine.worker(3);
    let task = machine.submit(1);

    let first = machine.assign(task, a, 1);
    assert!(matches!(
        machine.one(Command::Expire {
            leases: vec![(task, first)],
            tasks: vec![]
        }),
        Reply::Done { .. }
    ));
    assert_eq!(
        machine.state.run_of(&task).unwrap().unwrap().detail.tried,
        [a]
    );
    let second = machine.assign(task, b, 2);
    assert!(second > first);

    let success = |n| Outcome::Success {
        result: Some(cid(n)),
        bytes: 7,
        value: None,
    };
    let complete = |fence, node, outcome| Command::Complete {
        task,
        fence,
        node,
        outcome,
        holders: vec![b, b],
    };
    assert_eq!(machine.one(complete(first, a, success(1))), Reply::Stale);
    assert_eq!(machine.one(complete(second, a, success(1))), Reply::Stale);
    assert!(machine.state.pins(None, 10).unwrap().is_empty());

    let done = machine.one(complete(second, b, success(2)));
    let index = machine.index;
    assert_eq!(
        done,
        Reply::Completed {
            task,
            state: TaskState::Completed,
            index
        }
    );
    let record = machine.state.task(&task).unwrap().unwrap();
    assert_eq!(
        (record.state, record.result, record.worker),
        (TaskState::Completed, Some(cid(2)), Some(peer(3)))
    );
    let pins = machine.state.pins_of(&cid(2), 10).unwrap();
    assert_eq!(pins.len(), 1);
    assert_eq!(
        (pins[0].1.holders.as_slice(), pins[0].1.index),
        (&[b][..], index)
    );

    // A repeated report, as after a lost acknowledgement, gets the same reply. A different one is
    // stale.
    assert_eq!(machine.one(complete(second, b, success(2))), done);
    assert_eq!(machine.one(complete(second, b, success(3))), Reply::Stale);
    assert_eq!(machine.one(Command::Cancel { task }), done);
}

#[test]
fn one_entry_may_accept_and_assign_a_task_but_assigns_it_once() {
    let mut machine = TestMachine::founded();
    let w1 = machine.worker(1 + 10);
    let w2 = machine.worker(2 + 10);
    let both = |n: u8, node| {
        let spec = spec(n, START_MS + 3_600_000);
        let task = spec.id();
        (
            task,
            vec![
                Command::Submit { task, spec },
                Command::Assign {
                    task,
                    node,
                    attempt: 1,
                },
            ],
        )
    };
    let once = |commands: Vec<Command>| commands.into_iter().map(Request::once).collect::<Vec<_>>();

    let (task, commands) = both(1, w1);
    let done = machine.entry(once(commands));
    let fence = Fence {
        epoch: FIRST_EPOCH,
        index: machine.index,
    };
    let accepted = Reply::Task {
        id: task,
        index: machine.index,
        duplicate: false,
    };
    assert_eq!(
        done.replies,
        vec![accepted, Reply::Assigned { task, fence }]
    );
    let changes = done.events.iter().map(|event| match event {
        Event::Tasks(event) => (event.change, event.run.first().id, event.run.attempt()),
        other => panic!("{other:?}"),
    });
    assert_eq!(
        Vec::from_iter(changes),
        [
            (TaskChange::Accepted, task, None),
            (TaskChange::Assigned, task, Some((w1, fence)))
        ]
    );

    // The same spec again, in its own entry and twice in one: the assignment stays.
    let (_, again) = both(1, w2);
    let done = machine.entry(once([again.clone(), again].concat()));
    assert!(
        matches!(done.replies[0], Reply::Task { index, duplicate: true, .. } if index == fence.index)
    );
    assert_eq!(
        (kind(&done.replies[1]), kind(&done.replies[3])),
        (Some(Kind::Conflict), Some(Kind::Conflict))
    );
    assert!(done.events.is_empty());

    // With a draining worker the task is accepted and stays pending; a refused spec is not
    // assigned.
    machine.one(Command::Drain { node: w2 });
    let (task, commands) = both(2, w2);
    let done = machine.entry(once(commands));
    assert_eq!(
        (kind(&done.replies[0]), kind(&done.replies[1])),
        (None, Some(Kind::Conflict))
    );
    assert_eq!(
        machine.state.task(&task).unwrap().unwrap().state,
        TaskState::Pending
    );
    assert_eq!(machine.assign(task, w1, 1).index, machine.index);

    machine.time_ms += 4_000_000;
    let (late, commands) = both(3, w1);
    let done = machine.entry(once(commands));
    assert_eq!(
        (kind(&done.replies[0]), kind(&done.replies[1])),
        (Some(Kind::Timeout), Some(Kind::NotFound))
    );
    assert_eq!(machine.state.task(&late).unwrap(), None);
}

#[test]
fn failures_are_retried_up_to_the_maximum_of_attempts() {
    let mut machine = TestMachine::founded();
    let a = machine.worker(2);
    let task = machine.submit(1);
    let fail = |fence, retryable| Command::Complete {
        task,
        fence,
        node: a,
        outcome: Outcome::Failure {
            message: "é".repeat(2_000),
            retryable,
        },
        holders: vec![],
    };

    for attempt in 1..=MAX_ATTEMPTS {
        let fence = machine.assign(task, a, attempt);
        let Reply::Completed { state, .. } = machine.one(fail(fence, true)) else {
            panic!()
        };
        let last = attempt == MAX_ATTEMPTS;
        assert_eq!(
            state,
            if last {
                TaskState::Failed
            } else {
                TaskState::Pending
            }
        );
    }
    assert!(
        machine
            .state
            .task(&task)
            .unwrap()
            .unwrap()
            .error
            .unwrap()
            .len()
            <= 1024
    );

    let task = machine.submit(2);
    let fence = machine.assign(task, a, 1);
    let fatal = Outcome::Failure {
        message: "no".into(),
        retryable: false,
    };
    let reply = machine.one(Command::Complete {
        task,
        fence,
        node: a,
        outcome: fatal,
        holders: vec![],
    });
    assert!(matches!(
        reply,
        Reply::Completed {
            state: TaskState::Failed,
            ..
        }
    ));
    assert_eq!(machine.state.meta().unwrap().live_tasks, 0);
}

#[test]
fn specs_expire_by_the_entrys_time_and_their_records_an_hour_later() {
    let mut machine = TestMachine::founded();
    let good = spec(1, START_MS + 1_000);
    let submit = |spec: &TaskSpec| Command::Submit {
        task: spec.id(),
        spec: spec.clone(),
    };
    assert!(matches!(
        machine.one(submit(&good)),
        Reply::Task {
            duplicate: false,
            ..
        }
    ));
    assert!(matches!(
        machine.one(submit(&good)),
        Reply::Task {
            duplicate: true,
            ..
        }
    ));

    let forged = Command::Submit {
        task: good.id(),
        spec: spec(2, START_MS + 1_000),
    };
    assert_eq!(kind(&machine.one(forged)), Some(Kind::Conflict));
    let renamed = Command::Submit {
        task: TaskId([1; 32]),
        spec: spec(2, START_MS + 1_000),
    };
    assert_eq!(kind(&machine.one(renamed)), Some(Kind::Invalid));

    assert_eq!(
        kind(&machine.one(submit(&spec(3, START_MS)))),
        Some(Kind::Timeout)
    );
    assert_eq!(
        kind(&machine.one(submit(&spec(3, START_MS + 2 * MAX_LIFE_MS)))),
        Some(Kind::Invalid)
    );
    let foreign = TaskSpec {
        cluster: ClusterId([3; 32]),
        ..spec(4, START_MS + 1_000)
    };
    assert_eq!(kind(&machine.one(submit(&foreign))), Some(Kind::Invalid));

    // After its deadline the task ends; an hour later its record may be removed, and the spec is
    // refused as expired.
    machine.time_ms = START_MS + 1_000;
    machine.one(Command::Expire {
        leases: vec![],
        tasks: vec![good.id()],
    });
    assert_eq!(
        machine.state.task(&good.id()).unwrap().unwrap().state,
        TaskState::TimedOut
    );

    machine.time_ms = START_MS + 1_000 + TASK_KEPT_MS;
    machine.one(Command::ForgetTasks {
        before_ms: u64::MAX,
    });
    assert!(machine.state.task(&good.id()).unwrap().is_some());
    machine.time_ms += 1;
    machine.one(Command::ForgetTasks {
        before_ms: u64::MAX,
    });
    assert!(machine.state.task(&good.id()).unwrap().is_none());
    assert!(machine.state.all_tasks().is_empty());
    assert_eq!(kind(&machine.one(submit(&good))), Some(Kind::Timeout));
    assert_eq!(machine.state.meta().unwrap().tasks, 0);
}

#[test]
fn only_expired_task_records_are_removed_with_the_pins_of_their_results() {
    let mut machine = TestMachine::founded();
    let node = machine.worker(2);
    let kept = machine.submit(1);
    let fence = machine.assign(kept, node, 1);
    let outcome = Outcome::Success {
        result: Some(cid(1)),
        bytes: 1,
        value: None,
    };
    machine.one(Command::Complete {
        task: kept,
        fence,
        node,
        outcome,
        holders: vec![node],
    });

    let specs: Vec<TaskSpec> = (1..=1_500).map(|i| spec(2, START_MS + i)).collect();
    for specs in specs.chunks(500) {
        let submit = |spec: &TaskSpec| {
            Request::once(Command::Submit {
                task: spec.id(),
                spec: spec.clone(),
            })
        };
        machine.entry(specs.iter().map(submit).collect());
    }
    machine.time_ms = START_MS + 1_500;
    machine.one(Command::Expire {
        leases: vec![],
        tasks: specs.iter().map(TaskSpec::id).collect(),
    });

    let forget = |machine: &mut TestMachine| {
        let before = machine.state.meta().unwrap().tasks;
        let before_ms = machine.time_ms;
        machine.one(Command::ForgetTasks { before_ms });
        before - machine.state.meta().unwrap().tasks
    };

    assert_eq!(forget(&mut machine), 0);
    machine.time_ms += TASK_KEPT_MS + 1;
    assert_eq!(forget(&mut machine), FORGET_BATCH as u64);
    assert!(forget(&mut machine) > 0);
    assert_eq!(machine.state.all_tasks().len(), 1);
    assert_eq!(machine.state.pins_of(&cid(1), 10).unwrap().len(), 1);

    machine.time_ms = START_MS + 3_600_000 + TASK_KEPT_MS + 1;
    assert_eq!(forget(&mut machine), 1);
    let meta = machine.state.meta().unwrap();
    assert_eq!((meta.tasks, meta.pins), (0, 0));
    assert!(machine.state.pins_of(&cid(1), 10).unwrap().is_empty());
}

/// The first release does not know the parameter, and all masters must apply an entry alike.
#[test]
fn the_needs_of_a_logged_task_are_not_checked() {
    let mut machine = TestMachine::founded();
    let mut spec = spec(1, START_MS + 1_000);
    spec.params
        .insert("ipfs-kit.needs".into(), "memory=8GiB".into());
    assert!(spec.check_shape().is_err());
    assert_eq!(
        kind(&machine.one(Command::Submit {
            task: spec.id(),
            spec
        })),
        None
    );
}
