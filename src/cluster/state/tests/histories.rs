//! Property tests: random sequences of commands keep the state machine's invariants after every
//! entry.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

/// Random commands over few ids, so that they interact. Node numbers and fences come from a small
/// range that has current, old and wrong ones.
fn any_command() -> impl Strategy<Value = Command> {
    let node = || (2u64..40).prop_map(|i| NodeId::new(FIRST_EPOCH, i));
    let task = || (0u8..6).prop_map(|n| spec(n, START_MS + 40_000 + u64::from(n) * 10_000).id());
    let fence = || {
        (2u64..80).prop_map(|index| Fence {
            epoch: FIRST_EPOCH,
            index,
        })
    };
    let outcome = prop_oneof![
        (any::<bool>(), 0u8..4).prop_map(|(some, n)| Outcome::Success {
            result: some.then(|| cid(n)),
            bytes: n.into(),
            value: None
        }),
        any::<bool>().prop_map(|retryable| Outcome::Failure {
            message: "m".into(),
            retryable
        }),
    ];

    prop_oneof![
        4 => (2u8..8, 0u8..2, any::<bool>()).prop_map(|(n, disk, master)| Command::Admit {
            member: member(n, disk, if master { Role::Master } else { Role::Worker }),
            token_id: [0; 16],
        }),
        1 => node().prop_map(|node| Command::Drain { node }),
        1 => node().prop_map(|node| Command::Undrain { node }),
        1 => node().prop_map(|node| Command::Lost { node }),
        1 => node().prop_map(|node| Command::Back { node }),
        1 => node().prop_map(|node| Command::Remove { node }),
        1 => (node(), any::<bool>()).prop_map(|(node, m)| Command::SetRole {
            node,
            role: if m { Role::Master } else { Role::Leecher },
        }),
        1 => (0u8..3, proptest::option::of(0u64..60)).prop_map(|(n, expect)| Command::SetSetting {
            key: format!("k{n}"),
            value: "v".into(),
            expect,
        }),
        6 => (0u8..6).prop_map(|n| {
            let spec = spec(n, START_MS + 40_000 + u64::from(n) * 10_000);
            Command::Submit { task: spec.id(), spec }
        }),
        12 => (task(), node(), 1u32..4)
            .prop_map(|(task, node, attempt)| Command::Assign { task, node, attempt }),
        12 => (task(), fence(), node(), outcome, proptest::collection::vec(node(), 0..3)).prop_map(
            |(task, fence, node, outcome, holders)| {
                Command::Complete { task, fence, node, outcome, holders }
            }
        ),
        1 => task().prop_map(|task| Command::Cancel { task }),
        3 => (
            proptest::collection::vec((task(), fence()), 0..4),
            proptest::collection::vec(task(), 0..2),
        )
            .prop_map(|(leases, tasks)| Command::Expire { leases, tasks }),
        1 => proptest::collection::vec((task(), fence()), 0..4)
            .prop_map(|attempts| Command::Return { attempts }),
        1 => (0u8..3, 0u8..3).prop_map(|(old, new)| Command::Supersede {
            pins: vec![(PinId([old; 32]), PinId([new; 32]))],
        }),
        1 => Just(Command::ForgetTasks { before_ms: u64::MAX }),
        1 => Just(Command::ForgetReplies { before_ms: u64::MAX }),
        1 => (0u8..3, 0u8..4, node()).prop_map(|(id, c, node)| Command::PinBatch {
            changes: vec![PinChange::Put { id: PinId([id; 32]), cid: cid(c), holders: vec![node] }],
        }),
        1 => (0u8..3).prop_map(|id| Command::PinBatch {
            changes: vec![PinChange::Remove { id: PinId([id; 32]) }],
        }),
        1 => Just(Command::Noop { payload: vec![1] }),
    ]
}

/// A test step. Random commands rarely assign or complete a task, so two variants read the current
/// state to do it.
#[derive(Clone, Debug)]
enum Step {
    Random(Vec<(Option<(u8, u8)>, Command)>),
    AssignNext(u8, u8),
    CompleteCurrent(u8, bool),
}

fn any_step() -> impl Strategy<Value = Step> {
    let numbered = proptest::option::of((1u8..3, 0u8..20));
    prop_oneof![
        3 => proptest::collection::vec((numbered, any_command()), 1..5).prop_map(Step::Random),
        2 => (0u8..6, any::<u8>()).prop_map(|(t, n)| Step::AssignNext(t, n)),
        2 => (0u8..6, any::<bool>()).prop_map(|(t, ok)| Step::CompleteCurrent(t, ok)),
    ]
}

fn requests(machine: &TestMachine, step: &Step) -> Vec<Request> {
    let tasks = machine.state.all_tasks();
    let once = |command| vec![Request::once(command)];

    match step {
        Step::Random(all) => all
            .iter()
            .map(|(number, command)| match number {
                Some((client, sequence)) => Request {
                    client: [*client; 16],
                    sequence: u64::from(*sequence),
                    command: command.clone(),
                },
                None => Request::once(command.clone()),
            })
            .collect(),
        Step::AssignNext(t, n) => {
            let members = machine.state.members().unwrap();
            let node = members[usize::from(*n) % members.len()].node;
            match tasks.get(usize::from(*t)) {
                Some(r) => once(Command::Assign {
                    task: r.id,
                    node,
                    attempt: r.attempts + 1,
                }),
                None => once(Command::Noop { payload: vec![] }),
            }
        }
        Step::CompleteCurrent(t, ok) => match tasks
            .get(usize::from(*t))
            .map(|r| (r.id, r.fence.zip(r.node)))
        {
            Some((task, Some((fence, node)))) => {
                let outcome = match ok {
                    true => Outcome::Success {
                        result: Some(cid(1)),
                        bytes: 1,
                        value: None,
                    },
                    false => Outcome::Failure {
                        message: "m".into(),
                        retryable: true,
                    },
                };
                once(Command::Complete {
                    task,
                    fence,
                    node,
                    outcome,
                    holders: vec![],
                })
            }
            _ => once(Command::Noop { payload: vec![] }),
        },
    }
}

/// Checks the invariants.
fn check(machine: &TestMachine) {
    let meta = machine.state.meta().unwrap();
    let members = machine.state.members().unwrap();
    assert_eq!(meta.members, members.len() as u64);
    let peers: BTreeSet<_> = members.iter().map(|m| m.peer).collect();
    assert_eq!(peers.len(), members.len(), "a peer is one member");

    let tasks = machine.state.all_tasks();
    assert_eq!(meta.tasks, tasks.len() as u64);
    assert_eq!(
        meta.live_tasks,
        tasks.iter().filter(|t| !t.state.is_final()).count() as u64
    );

    let mut indexed = 0;
    for state in TaskState::ALL {
        let of_state = machine.state.tasks_in(state, None, usize::MAX).unwrap();
        assert!(of_state.iter().all(|t| t.state == state));
        assert!(of_state.is_sorted_by_key(|t| t.accepted_index));
        indexed += of_state.len();
    }
    assert_eq!(indexed, tasks.len(), "a task is indexed once");

    for task in &tasks {
        assert!(task.state != TaskState::Assigned || (task.fence.is_some() && task.node.is_some()));
        if task.state == TaskState::Completed
            && let Some(result) = task.result
        {
            let pin = machine
                .state
                .pin(&PinId(task.id.0))
                .unwrap()
                .expect("a result is pinned");
            assert_eq!((pin.cid, pin.task), (result, Some(task.id)));
        }
    }

    let pins = machine.state.pins(None, usize::MAX).unwrap();
    assert_eq!(meta.pins, pins.len() as u64);
    for (id, pin) in pins {
        assert!(
            machine
                .state
                .pins_of(&pin.cid, 100)
                .unwrap()
                .iter()
                .any(|(other, _)| *other == id)
        );
    }

    let replies = machine.rows().iter().filter(|r| r.0 == REPLIES).count() as u64;
    assert_eq!(meta.replies, replies);
    assert_eq!(
        machine.rows().iter().filter(|r| r.0 == REPLY_TIMES).count() as u64,
        replies
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "slow; .ci/run long runs it"]
    fn random_histories_keep_the_invariants(
        steps in proptest::collection::vec((any_step(), 0u64..9_000), 1..60),
        snapshot_at in 0usize..60,
        newest_level in any::<bool>(),
    ) {
        let start = || {
            let mut machine = TestMachine::founded();
            if newest_level {
                machine.raise_level();
            }
            machine
        };
        let mut machine = start();
        let mut log = Vec::new();
        let mut snapshot = None;
        let mut given: BTreeSet<NodeId> = BTreeSet::from([FOUNDER]);
        let mut fences: BTreeMap<TaskId, Fence> = BTreeMap::new();
        let mut owners: BTreeMap<TaskId, (NodeId, Fence)> = BTreeMap::new();
        let mut answered: BTreeMap<([u8; 16], u64), Reply> = BTreeMap::new();

        for (at, (step, elapsed)) in steps.iter().enumerate() {
            if at == snapshot_at {
                snapshot = Some((log.len(), machine.rows()));
            }
            machine.time_ms += elapsed;
            let mut requests = requests(&machine, step);
            for request in requests.iter_mut().filter(|_| newest_level) {
                request.command = runs::translate(std::slice::from_ref(&request.command)).remove(0);
            }
            let entry =
                Entry { time_ms: machine.time_ms, proposer: FOUNDER, requests: requests.clone() };
            machine.index += 1;
            let applied = machine.apply(machine.index, &entry);
            log.push((machine.index, entry, applied.clone()));

            for (request, reply) in requests.iter().zip(&applied.replies) {
                if let Reply::Admitted { node, duplicate: false, .. } = reply
                    && request.client == [0; 16]
                {
                    prop_assert!(given.insert(*node), "{node} was given twice");
                }
                // Replies are kept for an hour, longer than this test's time: a repeated request
                // always gets the same one.
                if request.client != [0; 16] && !matches!(reply, Reply::Refused { .. }) {
                    let first = answered
                        .entry((request.client, request.sequence))
                        .or_insert_with(|| reply.clone());
                    prop_assert_eq!(first, reply);
                }
            }

            for event in &applied.events {
                let Event::Tasks(event) = event else { continue };
                let attempt = event.run.attempt();
                for id in event.run.ids() {
                    match event.change {
                        TaskChange::Assigned => {
                            let (_, fence) = attempt.unwrap();
                            prop_assert!(fences.insert(id, fence) < Some(fence), "fences grow");
                            let previous = owners.insert(id, attempt.unwrap());
                            prop_assert!(previous.is_none(), "two owners of {id}");
                        }
                        TaskChange::Requeued | TaskChange::Ended { was_assigned: true } => {
                            prop_assert_eq!(owners.remove(&id), attempt);
                        }
                        _ => prop_assert_eq!(owners.remove(&id), None),
                    }
                }
            }

            if at % 8 == 7 || at + 1 == steps.len() {
                check(&machine);
            }
        }

        // Replaying from the start and from the snapshot gives the same bytes, replies and events.
        let again = start();
        for (index, entry, applied) in &log {
            prop_assert_eq!(&again.apply(*index, entry), applied);
        }
        prop_assert_eq!(again.rows(), machine.rows());
        prop_assert_eq!(again.state.state_hash().unwrap(), machine.state.state_hash().unwrap());

        if let Some((from, rows)) = snapshot {
            let later = TestMachine::new();
            let mut batch = Batch::new();
            for (table, key, value) in rows {
                batch.put(&table, key, value);
            }
            later.kv.commit(batch, Durability::Lazy).unwrap();

            // One overlay for all entries, as when a follower catches up.
            let tables = KvTables(later.kv.clone());
            let mut view = Overlay::new(&tables);
            for (index, entry, applied) in &log[from..] {
                prop_assert_eq!(&apply(&mut view, *index, entry).unwrap(), applied);
            }
            let mut batch = Batch::new();
            tables::fill(&mut batch, view.into_changes());
            later.kv.commit(batch, Durability::Lazy).unwrap();
            prop_assert_eq!(later.rows(), machine.rows());
        }
    }
}
