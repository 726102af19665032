//! Formats of log entries and records: compatible with the first release, unknown fields refused,
//! the feature level.

use std::fmt::Write;

use ciborium::Value;
use data_encoding::HEXLOWER;
use serde::{Serialize, de::DeserializeOwned};

use ipfs_kit_base::cbor;

use super::{
    records::{META, META_KEY, MemberRow, ReplyRecord},
    upgrade::tasks::TaskRow,
    *,
};
use crate::model::{Member, PinRecord, TaskRecord};

const LIMIT: usize = 64 * 1024;

/// One of each command of the first release.
fn commands() -> Vec<Command> {
    let node = NodeId::new(1, 7);
    let task = TaskId([3; 32]);
    let fence = Fence {
        epoch: 1,
        index: 300,
    };
    let mut asked = spec(1, START_MS + 1_000);
    asked.input = Some(cid(1));
    asked.params = [("a".to_owned(), "b".to_owned())].into();
    let pin = PinId([4; 32]);
    let done = |outcome| Command::Complete {
        task,
        fence,
        node,
        outcome,
        holders: vec![node],
    };

    vec![
        Command::Found {
            cluster: cluster(),
            founder: member(1, 1, Role::Master),
        },
        Command::Admit {
            member: member(2, 2, Role::Worker),
            token_id: [9; 16],
        },
        Command::SetRole {
            node,
            role: Role::Master,
        },
        Command::Drain { node },
        Command::Undrain { node },
        Command::Lost { node },
        Command::Back { node },
        Command::Remove { node },
        Command::SetSetting {
            key: "k".into(),
            value: "v".into(),
            expect: Some(4),
        },
        Command::Submit { task, spec: asked },
        Command::Assign {
            task,
            node,
            attempt: 1,
        },
        done(Outcome::Success {
            result: Some(cid(2)),
            bytes: 70_000,
            value: None,
        }),
        done(Outcome::Failure {
            message: "no".into(),
            retryable: true,
        }),
        Command::Cancel { task },
        Command::Expire {
            leases: vec![(task, fence)],
            tasks: vec![task],
        },
        Command::ForgetTasks {
            before_ms: START_MS,
        },
        Command::ForgetReplies {
            before_ms: START_MS,
        },
        Command::PinBatch {
            changes: vec![
                PinChange::Put {
                    id: pin,
                    cid: cid(3),
                    holders: vec![node],
                },
                PinChange::Holders {
                    id: pin,
                    holders: vec![],
                },
                PinChange::Remove { id: pin },
            ],
        },
        Command::Noop {
            payload: vec![1, 2, 3],
        },
    ]
}

fn entry() -> Entry {
    let requests = vec![
        Request {
            client: [5; 16],
            sequence: 8,
            command: Command::Noop { payload: vec![1] },
        },
        Request::once(Command::Drain { node: FOUNDER }),
    ];
    Entry {
        time_ms: START_MS,
        proposer: FOUNDER,
        requests,
    }
}

fn task_row() -> TaskRow {
    let task = spec(1, START_MS + 1_000);
    let node = NodeId::new(1, 7);
    let fence = Fence {
        epoch: 1,
        index: 300,
    };
    let record = TaskRecord {
        id: task.id(),
        spec: task,
        state: TaskState::TimedOut,
        accepted_index: 299,
        accepted_ms: START_MS,
        attempts: 2,
        fence: Some(fence),
        node: Some(node),
        worker: Some(peer(2)),
        not_before_ms: START_MS,
        result: Some(cid(1)),
        result_bytes: 5,
        error: Some("e".into()),
        changed_index: 301,
        changed_ms: START_MS + 1,
        value: None,
    };

    TaskRow {
        record,
        tried: vec![node],
        last_report: Some((fence, [6; 8])),
        failures: Vec::new(),
        is_split: false,
        place: None,
    }
}

fn member_row() -> MemberRow {
    let member = Member {
        node: FOUNDER,
        peer: peer(1),
        storage_id: [1; 16],
        role: Role::Master,
        state: MemberState::Draining,
        since_ms: START_MS,
    };
    MemberRow {
        member,
        addrs: self::member(1, 1, Role::Master).addrs,
        draining: true,
        admitted: 2,
    }
}

fn pin() -> PinRecord {
    PinRecord {
        cid: cid(1),
        holders: vec![FOUNDER],
        task: Some(TaskId([3; 32])),
        index: 9,
        time_ms: START_MS,
    }
}

fn reply() -> ReplyRecord {
    ReplyRecord {
        digest: [7; 8],
        reply: Reply::refused(Kind::Conflict, "no"),
        time_ms: START_MS,
    }
}

fn meta() -> Meta {
    Meta {
        cluster: Some(cluster()),
        epoch: 1,
        founded_ms: START_MS,
        tasks: 300,
        ..Meta::default()
    }
}

#[test]
fn the_log_and_the_tables_have_the_bytes_of_the_first_release() {
    let mut lines = String::new();
    let mut line =
        |name: &str, bytes: &[u8]| writeln!(lines, "{name} {}", HEXLOWER.encode(bytes)).unwrap();

    for command in commands() {
        let name = format!("{command:?}");
        let name = name.split(|c: char| !c.is_alphanumeric()).next().unwrap();
        line(&format!("command-{name}"), &cbor::to_vec(&command));
    }
    line("entry", &entry().encode());
    line("meta", &records::encode_meta(&meta(), 0));
    line("member", &records::encode(&member_row()));
    line(
        "setting",
        &records::encode(&SettingRecord {
            value: "v".into(),
            revision: 9,
        }),
    );
    line("task", &records::encode(&task_row()));
    line("pin", &records::encode(&pin()));
    line("reply", &records::encode(&reply()));

    assert!(
        lines == include_str!("golden.txt"),
        "the bytes have changed; they are now\n{lines}"
    );
}

/// Copies of `value`, each with one unknown field in one of its maps or one more element in one of
/// its lists.
fn with_unknown_fields(value: &Value) -> Vec<Value> {
    let mut out = Vec::new();

    match value {
        Value::Map(fields) => {
            for (at, (key, inner)) in fields.iter().enumerate() {
                for inner in with_unknown_fields(inner) {
                    let mut fields = fields.clone();
                    fields[at] = (key.clone(), inner);
                    out.push(Value::Map(fields));
                }
            }
            out.push(Value::Map(
                [&fields[..], &[("newer".into(), 1.into())]].concat(),
            ));
        }
        Value::Array(items) => {
            for (at, inner) in items.iter().enumerate() {
                for inner in with_unknown_fields(inner) {
                    let mut items = items.clone();
                    items[at] = inner;
                    out.push(Value::Array(items));
                }
            }
            out.push(Value::Array([&items[..], &[Value::Bool(true)]].concat()));
        }
        _ => {}
    }
    out
}

fn check_unknown_fields_refused<T: Serialize + DeserializeOwned + std::fmt::Debug>(value: &T) {
    let bytes = cbor::to_vec(value);
    cbor::from_slice::<T>(&bytes, LIMIT).unwrap();
    let grown = with_unknown_fields(&cbor::from_slice(&bytes, LIMIT).unwrap());
    assert!(!grown.is_empty());
    for more in grown {
        let read = cbor::from_slice::<T>(&cbor::to_vec(&more), LIMIT);
        assert!(
            read.is_err(),
            "an unknown field was ignored: {more:?} became {read:?}"
        );
    }
}

#[test]
fn records_with_an_unknown_field_are_refused() {
    commands().iter().for_each(check_unknown_fields_refused);
    check_unknown_fields_refused(&entry());
    check_unknown_fields_refused(&meta());
    check_unknown_fields_refused(&member_row());
    check_unknown_fields_refused(&SettingRecord {
        value: "v".into(),
        revision: 9,
    });
    check_unknown_fields_refused(&task_row());
    check_unknown_fields_refused(&pin());
    check_unknown_fields_refused(&reply());

    // Inside an entry an unknown command keeps its bytes: the leader does not log it, and a node
    // that applies it stops.
    let Value::Map(mut kind) = Value::serialized(&Command::Drain { node: FOUNDER }).unwrap() else {
        panic!()
    };
    let Value::Map(fields) = &mut kind[0].1 else {
        panic!()
    };
    fields.push(("until_ms".into(), 5.into()));
    let command = cbor::to_vec(&Value::Map(kind));
    let Value::Map(mut request) = Value::serialized(&Request::once(commands().remove(3))).unwrap()
    else {
        panic!()
    };
    request[2].1 = Value::Bytes(command);
    let request: Request = cbor::from_slice(&cbor::to_vec(&Value::Map(request)), LIMIT).unwrap();
    assert!(matches!(request.command, Command::Unknown(_)) && !request.command.is_known());

    let world = TestMachine::founded();
    let tables = KvTables(world.kv.clone());
    let entry = Entry {
        time_ms: START_MS,
        proposer: FOUNDER,
        requests: vec![request],
    };
    let stopped = apply(&mut Overlay::new(&tables), 9, &entry);
    assert!(
        matches!(stopped, Err(StateError::Newer { index: 9, .. })),
        "{stopped:?}"
    );

    let newer = Entry::decode_logged(9, &cbor::to_vec(&("no", "entry")))
        .unwrap_err()
        .to_string();
    assert!(
        newer.contains("log entry 9") && newer.contains("upgrade this node"),
        "{newer}"
    );
}

fn meta_record(world: &TestMachine) -> Vec<u8> {
    world.kv.get(META, META_KEY).unwrap().unwrap()
}

#[test]
fn the_feature_level_rises_by_one_unless_a_member_was_admitted_meanwhile() {
    let mut world = TestMachine::founded();
    let raise = |level, admission| Command::RaiseLevel { level, admission };

    let seen = world.state.meta().unwrap().last_admission;
    world.worker(2);
    assert_eq!(kind(&world.one(raise(1, seen))), Some(Kind::Conflict));
    let seen = world.state.meta().unwrap().last_admission;
    assert_eq!(kind(&world.one(raise(2, seen))), Some(Kind::Invalid));
    assert_eq!(world.state.level().unwrap(), 0);
    assert_eq!(
        meta_record(&world),
        records::encode(&world.state.meta().unwrap()),
        "as builds without levels write it"
    );

    assert!(matches!(world.one(raise(1, seen)), Reply::Done { .. }));
    assert_eq!(world.state.level().unwrap(), 1);
    assert_eq!(
        meta_record(&world)[..5],
        [2, 0, 0, 0, 1],
        "builds without levels refuse a record of version 2"
    );

    // A repeated command, as after a lost reply, changes nothing, and later commands work as
    // before.
    assert!(matches!(world.one(raise(1, seen)), Reply::Done { .. }));
    world.submit(1);
    assert_eq!(
        (
            world.state.level().unwrap(),
            world.state.meta().unwrap().live_tasks
        ),
        (1, 1)
    );
}

#[test]
fn an_unsupported_feature_level_stops_the_node() {
    let mut world = TestMachine::founded();
    let seen = world.state.meta().unwrap().last_admission;
    for level in 1..=FEATURE_LEVEL {
        world.one(Command::RaiseLevel {
            level,
            admission: seen,
        });
    }

    let beyond = Command::RaiseLevel {
        level: FEATURE_LEVEL + 1,
        admission: seen,
    };
    assert!(!beyond.is_known(), "the leader does not log it");

    let tables = KvTables(world.kv.clone());
    let entry = Entry {
        time_ms: START_MS,
        proposer: FOUNDER,
        requests: vec![Request::once(beyond)],
    };
    let stopped = apply(&mut Overlay::new(&tables), 99, &entry).unwrap_err();
    assert!(
        matches!(stopped, StateError::Newer { index: 99, .. }),
        "{stopped}"
    );

    // The state of a newer build is refused, whatever its record holds.
    let mut batch = Batch::new();
    batch.put(
        META,
        META_KEY,
        [&[2][..], &(FEATURE_LEVEL + 1).to_be_bytes(), b"newer"].concat(),
    );
    world.kv.commit(batch, Durability::Lazy).unwrap();
    let error = world.state.meta().unwrap_err();
    assert_eq!(
        error,
        StateError::Level {
            level: FEATURE_LEVEL + 1
        }
    );
    assert!(error.to_string().contains("upgrade"), "{error}");
}

#[test]
fn failed_attempts_are_recorded_only_from_their_feature_level_on() {
    let mut world = TestMachine::founded();
    let node = world.worker(2);
    let task = world.submit(1);
    let admission = world.state.meta().unwrap().last_admission;

    for (attempt, level) in [(1, 1), (2, 2), (3, 2)] {
        world.one(Command::RaiseLevel { level, admission });
        let Reply::Assigned { fence, .. } = world.one(Command::Assign {
            task,
            node,
            attempt,
        }) else {
            panic!()
        };
        let outcome = Outcome::Failure {
            message: format!("error {attempt}"),
            retryable: true,
        };
        world.one(Command::Complete {
            task,
            fence,
            node,
            outcome,
            holders: Vec::new(),
        });
    }

    let failures = world.state.run_of(&task).unwrap().unwrap().failures();
    assert_eq!(
        failures
            .iter()
            .map(|failure| &failure.error[..])
            .collect::<Vec<_>>(),
        ["error 2", "error 3"]
    );
}

#[test]
fn attempts_are_returned_only_from_their_feature_level_on() {
    let mut world = TestMachine::founded();
    let node = world.worker(2);
    let task = world.submit(1);
    let returned = Command::Return {
        attempts: vec![(task, world.assign(task, node, 1))],
    };
    assert_eq!(kind(&world.one(returned.clone())), Some(Kind::Conflict));

    world.raise_level_to(OLDEST_LEVEL);
    world.one(returned.clone());
    let record = world.state.task(&task).unwrap().unwrap();
    assert_eq!((record.state, record.attempts), (TaskState::Pending, 1));

    world.assign(task, node, 2);
    assert_eq!(
        world.entry(vec![Request::once(returned)]).events,
        [],
        "its fence is old"
    );
}
