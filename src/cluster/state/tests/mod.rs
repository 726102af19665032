//! Tests of single commands on a state machine in memory.

mod batches;
mod catalog;
mod formats;
mod histories;
mod holds;
mod pruning;
mod runs;
mod tasks;
mod translation;
mod typed_tables;

use std::{collections::BTreeMap, sync::Arc};

use ipfs_kit_base::{Block, Cid, Codec, Hash, Keypair, Kind, NodeId, PeerId, Role};
use ipfs_kit_store::{Batch, Durability, Kv, kv::MemoryKv};

use super::{
    command::MAX_NOOP_BYTES,
    records::{REPLIES, REPLY_TIMES},
    tasks::{MIN_KEPT_MS, TaskChange},
    upgrade::tasks::{MAX_TASKS, RESERVED_TASKS},
    *,
};
use crate::model::{
    ClusterId, ClusterKey, Fence, MemberInfo, MemberState, Outcome, TaskId, TaskRecord, TaskSpec,
    TaskState, spec::MAX_LIFE_MS,
};

const START_MS: u64 = 1_800_000_000_000;

fn cluster() -> ClusterId {
    ClusterKey::from_seed([9; 32]).id()
}

fn peer(n: u8) -> PeerId {
    Keypair::ed25519_from_bytes([n; 32])
        .unwrap()
        .public()
        .to_peer_id()
}

fn member(n: u8, disk: u8, role: Role) -> MemberInfo {
    let addrs = vec!["/ip4/127.0.0.1/tcp/4001".parse().unwrap()];
    MemberInfo {
        peer: peer(n),
        storage_id: [disk; 16],
        role,
        addrs,
    }
}

fn spec(n: u8, not_after_ms: u64) -> TaskSpec {
    TaskSpec {
        cluster: cluster(),
        author: peer(200),
        nonce: [n; 16],
        kind: "noop".into(),
        input: None,
        params: BTreeMap::new(),
        not_after_ms,
        priority: 0,
    }
}

fn cid(n: u8) -> Cid {
    *Block::new(Codec::Raw, Hash::Sha2_256, vec![n])
        .unwrap()
        .cid()
}

impl<R: StateRead> StateReader<R> {
    /// The records of all tasks, by id.
    pub(crate) fn all_tasks(&self) -> Vec<TaskRecord> {
        let of_state = |state| self.tasks_in(state, None, usize::MAX).unwrap();
        let mut all = TaskState::ALL.map(of_state).concat();
        all.sort_by_key(|record| record.id);
        all
    }
}

struct TestMachine {
    kv: Arc<dyn Kv>,
    state: StateReader<KvTables>,
    index: u64,
    time_ms: u64,
}

impl TestMachine {
    fn new() -> Self {
        let kv: Arc<dyn Kv> = Arc::new(MemoryKv::default());
        TestMachine {
            state: StateReader::new(KvTables(kv.clone())),
            kv,
            index: 1,
            time_ms: START_MS,
        }
    }

    fn founded() -> Self {
        let mut machine = TestMachine::new();
        let found = Command::Found {
            cluster: cluster(),
            founder: member(1, 1, Role::Master),
        };
        assert_eq!(
            machine.one(found),
            Reply::Admitted {
                node: FOUNDER,
                index: 2,
                duplicate: false
            }
        );
        machine
    }

    fn entry(&mut self, requests: Vec<Request>) -> Applied {
        let entry = Entry {
            time_ms: self.time_ms,
            proposer: FOUNDER,
            requests,
        };
        self.index += 1;
        self.apply(self.index, &entry)
    }

    fn apply(&self, index: u64, entry: &Entry) -> Applied {
        // Through the encoding of the log, so that fields lost by it are found.
        let entry = &Entry::decode(&entry.encode()).unwrap();
        let tables = KvTables(self.kv.clone());
        let mut view = Overlay::with_index(&tables, self.state.tasks.clone());
        let applied = apply(&mut view, index, entry).unwrap();
        let mut batch = Batch::new();
        tables::fill(&mut batch, view.into_changes());
        self.kv.commit(batch, Durability::Lazy).unwrap();
        applied
    }

    fn one(&mut self, command: Command) -> Reply {
        self.entry(vec![Request::once(command)]).replies.remove(0)
    }

    fn raise_level(&mut self) {
        self.raise_level_to(FEATURE_LEVEL);
    }

    fn raise_level_to(&mut self, highest: u32) {
        let admission = self.state.meta().unwrap().last_admission;
        for level in 1..=highest {
            self.one(Command::RaiseLevel { level, admission });
        }
    }

    fn admit(&mut self, n: u8, disk: u8, role: Role) -> Reply {
        self.one(Command::Admit {
            member: member(n, disk, role),
            token_id: [0; 16],
        })
    }

    fn worker(&mut self, n: u8) -> NodeId {
        match self.admit(n, n, Role::Worker) {
            Reply::Admitted { node, .. } => node,
            other => panic!("{other:?}"),
        }
    }

    fn submit(&mut self, n: u8) -> TaskId {
        let spec = spec(n, self.time_ms + 3_600_000);
        let task = spec.id();
        let reply = self.one(Command::Submit { task, spec });
        assert!(
            matches!(reply, Reply::Task { id, .. } if id == task),
            "{reply:?}"
        );
        task
    }

    fn assign(&mut self, task: TaskId, node: NodeId, attempt: u32) -> Fence {
        match self.one(Command::Assign {
            task,
            node,
            attempt,
        }) {
            Reply::Assigned { fence, .. } => fence,
            other => panic!("{other:?}"),
        }
    }

    fn rows(&self) -> Vec<(String, Vec<u8>, Vec<u8>)> {
        let mut rows = Vec::new();
        let each = &mut |t: &str, k: &[u8], v: &[u8]| {
            rows.push((t.to_string(), k.to_vec(), v.to_vec()));
            Ok(())
        };
        self.kv.dump(&STATE_TABLES, each).unwrap();
        rows
    }
}

fn kind(reply: &Reply) -> Option<Kind> {
    match reply {
        Reply::Refused { kind, .. } => Some(*kind),
        _ => None,
    }
}

#[test]
fn only_from_level_7_does_an_entry_set_the_time_back() {
    const AHEAD_MS: u64 = START_MS + 400 * 24 * 3_600_000;
    let mut machine = TestMachine::founded();
    let log_ms_after = |machine: &mut TestMachine, time_ms| {
        machine.time_ms = time_ms;
        machine.entry(Vec::new());
        machine.state.meta().unwrap().time_ms
    };

    machine.time_ms = AHEAD_MS;
    let node = machine.worker(2);
    machine.one(Command::Lost { node });
    assert_eq!(log_ms_after(&mut machine, START_MS), AHEAD_MS);

    machine.raise_level_to(7);
    assert_eq!(log_ms_after(&mut machine, AHEAD_MS - 300_000), AHEAD_MS);
    assert_eq!(log_ms_after(&mut machine, START_MS), START_MS);
    let member = machine.state.member(node).unwrap().unwrap();
    assert_eq!(member.since_ms, START_MS);
}

#[test]
fn founding_happens_once_and_first() {
    let mut machine = TestMachine::new();
    assert_eq!(
        kind(&machine.admit(2, 2, Role::Worker)),
        Some(Kind::Conflict)
    );

    let mut machine = TestMachine::founded();
    assert_eq!(machine.state.cluster().unwrap(), Some(cluster()));
    let again = Command::Found {
        cluster: cluster(),
        founder: member(1, 1, Role::Master),
    };
    assert!(matches!(
        machine.one(again),
        Reply::Admitted {
            node: FOUNDER,
            duplicate: true,
            ..
        }
    ));

    let other = Command::Found {
        cluster: ClusterId([1; 32]),
        founder: member(2, 2, Role::Master),
    };
    assert_eq!(kind(&machine.one(other)), Some(Kind::Conflict));
}

#[test]
fn numbers_are_log_indexes_and_never_given_twice() {
    let mut machine = TestMachine::founded();
    let first = machine.admit(2, 2, Role::Worker);
    let node = NodeId::new(FIRST_EPOCH, machine.index);
    assert_eq!(
        first,
        Reply::Admitted {
            node,
            index: machine.index,
            duplicate: false
        }
    );

    assert!(matches!(
        machine.admit(2, 2, Role::Worker),
        Reply::Admitted { node: n, duplicate: true, .. } if n == node
    ));
    assert_eq!(
        kind(&machine.admit(2, 2, Role::Master)),
        Some(Kind::Conflict)
    );
    assert_eq!(
        kind(&machine.admit(3, 3, Role::Leecher)),
        Some(Kind::Invalid)
    );

    // Another disk is another member, and the old one is removed.
    let Reply::Admitted {
        node: wiped,
        duplicate: false,
        ..
    } = machine.admit(2, 99, Role::Worker)
    else {
        panic!()
    };
    assert_ne!(wiped, node);
    assert!(machine.state.is_removed(node).unwrap());
    assert_eq!(
        machine
            .state
            .member_by_peer(&peer(2))
            .unwrap()
            .unwrap()
            .node,
        wiped
    );

    // Removed and admitted again: a new number, although peer and disk are the same.
    assert!(matches!(
        machine.one(Command::Remove { node: wiped }),
        Reply::Done { .. }
    ));
    assert!(machine.state.member_by_peer(&peer(2)).unwrap().is_none());
    let Reply::Admitted { node: third, .. } = machine.admit(2, 99, Role::Worker) else {
        panic!()
    };
    assert!(third > wiped);

    // One admission per entry.
    let admit = |n| {
        Request::once(Command::Admit {
            member: member(n, n, Role::Worker),
            token_id: [0; 16],
        })
    };
    let applied = machine.entry(vec![admit(20), admit(21)]);
    assert!(matches!(applied.replies[0], Reply::Admitted { .. }));
    assert_eq!(kind(&applied.replies[1]), Some(Kind::Busy));
}

#[test]
fn a_draining_member_is_still_draining_after_it_was_lost() {
    let mut machine = TestMachine::founded();
    let node = machine.worker(2);
    let state = |machine: &TestMachine| machine.state.member(node).unwrap().unwrap().state;

    machine.one(Command::Drain { node });
    assert_eq!(state(&machine), MemberState::Draining);
    machine.one(Command::Lost { node });
    assert_eq!(state(&machine), MemberState::Lost);
    machine.one(Command::Back { node });
    assert_eq!(state(&machine), MemberState::Draining);
    machine.one(Command::Undrain { node });
    assert_eq!(state(&machine), MemberState::Alive);
    assert_eq!(
        kind(&machine.one(Command::Lost {
            node: NodeId::new(1, 9_999)
        })),
        Some(Kind::NotFound)
    );
}

#[test]
fn the_states_time_never_goes_back() {
    let mut machine = TestMachine::founded();
    machine.time_ms = START_MS + 50;
    machine.one(Command::Noop { payload: vec![] });
    machine.time_ms = START_MS - 10_000;
    machine.one(Command::Noop { payload: vec![] });
    assert_eq!(machine.state.meta().unwrap().time_ms, START_MS + 50);
}

#[test]
fn numbered_requests_are_applied_once() {
    let mut machine = TestMachine::founded();
    let set = |value: &str| Command::SetSetting {
        key: "k".into(),
        value: value.into(),
        expect: None,
    };
    let numbered = |sequence, command| Request {
        client: [7; 16],
        sequence,
        command,
    };

    let first = machine.entry(vec![numbered(1, set("a"))]).replies.remove(0);
    machine.entry(vec![numbered(2, set("b"))]);

    // The first request again gets the stored reply, and "b" stays.
    assert_eq!(
        machine.entry(vec![numbered(1, set("a"))]).replies.remove(0),
        first
    );
    assert_eq!(machine.state.setting("k").unwrap().unwrap().value, "b");
    let misused = machine.entry(vec![numbered(1, set("c"))]).replies.remove(0);
    assert_eq!(kind(&misused), Some(Kind::Conflict));

    // Duplicates in one entry are applied once, too.
    let twice = machine.entry(vec![numbered(3, set("d")), numbered(3, set("d"))]);
    assert_eq!(twice.replies[0], twice.replies[1]);
    assert_eq!(twice.events.len(), 1);

    // A refusal is not stored.
    let stale = Command::SetSetting {
        key: "k".into(),
        value: "e".into(),
        expect: Some(1),
    };
    assert_eq!(
        kind(&machine.entry(vec![numbered(4, stale)]).replies[0]),
        Some(Kind::Conflict)
    );
    assert!(matches!(
        machine.entry(vec![numbered(4, set("f"))]).replies[0],
        Reply::Setting { .. }
    ));

    // A command removes old replies.
    machine.time_ms += 2 * TASK_KEPT_MS;
    machine.one(Command::ForgetReplies {
        before_ms: u64::MAX,
    });
    assert_eq!(machine.state.meta().unwrap().replies, 0);
    let rest: Vec<_> = machine
        .rows()
        .into_iter()
        .filter(|r| r.0 == REPLIES || r.0 == REPLY_TIMES)
        .collect();
    assert!(rest.is_empty());
}

#[test]
fn pins_change_all_or_none() {
    let mut machine = TestMachine::founded();
    let put = |n: u8, c: u8| PinChange::Put {
        id: PinId([n; 32]),
        cid: cid(c),
        holders: vec![FOUNDER, NodeId(5)],
    };
    let batch = |changes| Command::PinBatch { changes };
    assert!(matches!(
        machine.one(batch(vec![put(1, 1), put(2, 1)])),
        Reply::Done { .. }
    ));

    let missing = PinChange::Holders {
        id: PinId([9; 32]),
        holders: vec![],
    };
    assert_eq!(
        kind(&machine.one(batch(vec![
            PinChange::Remove { id: PinId([1; 32]) },
            missing
        ]))),
        Some(Kind::NotFound)
    );
    assert_eq!(machine.state.pins_of(&cid(1), 10).unwrap().len(), 2);
    assert_eq!(
        machine.state.pin(&PinId([1; 32])).unwrap().unwrap().holders,
        [FOUNDER]
    );

    machine.one(batch(vec![
        put(1, 2),
        PinChange::Remove { id: PinId([2; 32]) },
    ]));
    assert!(machine.state.pins_of(&cid(1), 10).unwrap().is_empty());
    assert_eq!(machine.state.pins_of(&cid(2), 10).unwrap().len(), 1);
    assert_eq!(machine.state.meta().unwrap().pins, 1);
}

#[test]
fn a_pin_is_superseded_only_by_one_that_is_still_newer() {
    let mut machine = TestMachine::founded();
    machine.raise_level();
    let [old, new] = [1, 2].map(|n| PinId([n; 32]));
    let put = |id| PinChange::Put {
        id,
        cid: cid(1),
        holders: Vec::new(),
    };

    // The changes that users make between the leader's decision and its log entry, and the pins
    // that remain.
    for (meanwhile, left) in [
        (vec![], vec![new]),
        (vec![put(old)], vec![old, new]),
        (vec![PinChange::Remove { id: new }], vec![old]),
    ] {
        for changes in [vec![put(old)], vec![put(new)], meanwhile] {
            machine.one(Command::PinBatch { changes });
        }

        let before = machine.state.pins(None, 9).unwrap();
        machine.one(Command::Supersede {
            pins: vec![(old, new)],
        });
        let unchanged: Vec<_> = before
            .into_iter()
            .filter(|(id, _)| left.contains(id))
            .collect();
        assert_eq!(
            (unchanged.len(), machine.state.pins(None, 9).unwrap()),
            (left.len(), unchanged)
        );
    }
}

#[test]
fn a_command_of_a_newer_version_stops_the_node() {
    #[derive(serde::Serialize)]
    enum Newer {
        Dance { steps: u32 },
    }
    #[derive(serde::Serialize)]
    struct Raw {
        #[serde(with = "serde_bytes")]
        client: [u8; 16],
        sequence: u64,
        #[serde(with = "serde_bytes")]
        command: Vec<u8>,
    }

    let command = ipfs_kit_base::cbor::to_vec(&Newer::Dance { steps: 3 });
    let bytes = ipfs_kit_base::cbor::to_vec(&Raw {
        client: [0; 16],
        sequence: 0,
        command,
    });
    let request: Request = ipfs_kit_base::cbor::from_slice(&bytes, 1_000).unwrap();
    assert!(matches!(request.command, Command::Unknown(_)));
    assert_eq!(ipfs_kit_base::cbor::to_vec(&request), bytes);

    let machine = TestMachine::founded();
    let before = machine.rows();
    let tables = KvTables(machine.kv.clone());
    let requests = vec![Request::once(Command::Noop { payload: vec![] }), request];
    let entry = Entry {
        time_ms: START_MS,
        proposer: FOUNDER,
        requests,
    };
    let stopped = apply(&mut Overlay::new(&tables), 9, &entry);
    assert!(matches!(stopped, Err(StateError::Newer { index: 9, .. })));
    assert_eq!(machine.rows(), before);
}

#[test]
fn limits_hold() {
    let mut machine = TestMachine::founded();
    let large = Command::Noop {
        payload: vec![0; MAX_NOOP_BYTES + 1],
    };
    assert_eq!(kind(&machine.one(large)), Some(Kind::Invalid));

    let long = Command::SetSetting {
        key: "k".into(),
        value: "v".repeat(5_000),
        expect: None,
    };
    assert_eq!(kind(&machine.one(long)), Some(Kind::Invalid));

    let tables = KvTables(machine.kv.clone());
    let mut meta = machine.state.meta().unwrap();
    meta.live_tasks = MAX_LIVE_TASKS;
    let mut view = Overlay::new(&tables);
    view.put(records::META, records::META_KEY, records::encode(&meta));
    let mut batch = Batch::new();
    tables::fill(&mut batch, view.into_changes());
    machine.kv.commit(batch, Durability::Lazy).unwrap();

    let spec = spec(1, START_MS + 1_000);
    assert_eq!(
        kind(&machine.one(Command::Submit {
            task: spec.id(),
            spec
        })),
        Some(Kind::Busy)
    );
}
