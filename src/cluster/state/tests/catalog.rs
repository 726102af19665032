//! Tests of the catalog of pins.

use std::collections::BTreeSet;

use proptest::{prelude::*, test_runner::RngSeed};

use ipfs_kit_base::Cid;

use super::{TestMachine, cid};
use crate::state::{
    Command, KvTables, PinChange, Reply, StateRead,
    catalog::{
        Change, Entry, EntryId, Filter, PinRequest, Progress, RequestQuery, RequestState, USER,
    },
    group::Pool,
    records::META,
};

impl TestMachine {
    pub(super) fn with_catalog() -> Self {
        let mut machine = TestMachine::founded();
        machine.raise_level();
        machine
    }

    pub(super) fn change(&mut self, change: Change) -> bool {
        matches!(
            self.one(Command::Catalog(Box::new(change))),
            Reply::Done { .. }
        )
    }

    pub(super) fn pin_plain(&mut self, cid: Cid, add: bool) {
        let id = Pool::default().pin_id(&cid);
        let change = if add {
            PinChange::Put {
                id,
                cid,
                holders: Vec::new(),
            }
        } else {
            PinChange::Remove { id }
        };
        self.one(Command::PinBatch {
            changes: vec![change],
        });
    }

    pub(super) fn pinned_roots(&self) -> BTreeSet<Cid> {
        let pins = self.state.pins(None, 99).unwrap();
        assert_eq!(self.state.meta().unwrap().pins, pins.len() as u64);
        pins.into_iter().map(|(_, pin)| pin.cid).collect()
    }

    pub(super) fn settle_pending(&mut self) {
        for id in self.state.catalog().pending(99).unwrap() {
            let cid = self.state.catalog().get(&id).unwrap().unwrap().cid;
            self.change(Change::Settle {
                id,
                cid,
                progress: Progress {
                    is_complete: true,
                    ..Progress::default()
                },
            });
        }
    }
}

#[test]
fn a_pin_expires_only_when_both_clocks_say_so() {
    let mut machine = TestMachine::with_catalog();
    let end = machine.time_ms + 10;
    machine.change(Change::Put {
        entries: vec![Entry {
            expires_ms: Some(end),
            ..Entry::new(USER, cid(1))
        }],
        pool: None,
    });

    for (log_ms, now_ms, left) in [
        (end - 1, end + 1, 1),
        (end + 1, end - 1, 1),
        (end + 1, end + 1, 0),
    ] {
        machine.time_ms = log_ms;
        machine.change(Change::Expire { now_ms });
        assert_eq!(machine.pinned_roots().len(), left);
    }
}

#[test]
fn pages_of_any_size_have_each_match_once() {
    let mut machine = TestMachine::with_catalog();
    let entry = |n: u8| Entry {
        name: Some(format!("n{}", n / 2)),
        labels: [("rest".into(), (n % 3).to_string())].into(),
        ..Entry::new(USER, cid(n))
    };
    machine.change(Change::Put {
        entries: (0..60).map(entry).collect(),
        pool: None,
    });

    let filter = Filter {
        name: Some("n1*".into()),
        labels: entry(0).labels,
        ..Filter::default()
    };

    for size in 1..10 {
        let mut found = Vec::new();
        let mut after = Some(Vec::new());
        while after.is_some() {
            let mut take = |entry: Entry| {
                found.push(entry.cid);
                found.len() % size != 0
            };
            after = machine
                .state
                .catalog()
                .search(&filter, after.as_deref(), size, &mut take)
                .unwrap();
        }
        assert_eq!(found, [3, 21, 24, 27, 30, 33, 36, 39].map(cid));
    }
}

#[test]
fn requests_of_one_millisecond_get_different_times() {
    let mut machine = TestMachine::with_catalog();
    let state = RequestState::Pinning;
    for n in [0, 1, 1, 2] {
        let request = Some(PinRequest {
            state,
            origins: Vec::new(),
            bytes: 0,
            max_bytes: None,
            reason: None,
        });
        let entry = Box::new(Entry {
            created_ms: 7,
            request,
            ..Entry::new("token", cid(n))
        });
        assert!(machine.change(Change::Request {
            entry,
            replaces: None,
            max_pins: 3
        }));
    }

    let query = RequestQuery {
        owner: "token".into(),
        states: vec![state],
        limit: 9,
        ..RequestQuery::default()
    };
    let entries = machine.state.catalog().requests(&query).unwrap().entries;
    assert_eq!(
        Vec::from_iter(entries.iter().map(|entry| entry.created_ms)),
        [9, 8, 7]
    );
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        cases: 100,
        ..Default::default()
    })]

    #[test]
    #[ignore = "slow; .ci/run long runs it"]
    fn a_cid_is_pinned_while_anyone_wants_it_and_no_longer(
        steps in prop::collection::vec((0u8..6, 0usize..3, 0u8..3, 0u8..3), 1..40),
    ) {
        let mut machine = TestMachine::with_catalog();
        let mut wanted = BTreeSet::new();
        let remove = |machine: &mut TestMachine, owner, root| match owner {
            USER => machine.pin_plain(root, false),
            _ => assert!(machine.change(Change::Remove(vec![EntryId::new(owner, root)]))),
        };

        for (kind, owner, root, other) in steps {
            let owner = [USER, "a", "ab"][owner];
            let root = cid(root);
            let to = cid(other);
            match kind {
                0 => {
                    machine.pin_plain(root, true);
                    wanted.insert((USER, root));
                }
                1 => {
                    let name = Some("x".repeat(other.into()));
                    let entries = vec![Entry { name, ..Entry::new(owner, root) }];
                    machine.change(Change::Put { entries, pool: None });
                    wanted.insert((owner, root));
                }
                2 => {
                    machine.settle_pending();
                    remove(&mut machine, owner, root);
                    wanted.remove(&(owner, root));
                }
                3 => machine.settle_pending(),
                _ if machine.change(Change::Update {
                    owner: owner.into(),
                    from: root,
                    to,
                    name: None,
                }) => {
                    prop_assert!(wanted.remove(&(owner, root)));
                    wanted.insert((owner, to));
                }
                _ => prop_assert!(!wanted.contains(&(owner, root)) || wanted.contains(&(owner, to))),
            }

            let roots = wanted.iter().map(|(_, root)| *root).collect();
            let pinned = machine.pinned_roots();
            prop_assert!(pinned.is_superset(&roots));
            prop_assert!(pinned == roots || !machine.state.catalog().pending(99).unwrap().is_empty());
        }

        machine.settle_pending();
        wanted.into_iter().for_each(|(owner, root)| remove(&mut machine, owner, root));
        prop_assert!(machine.pinned_roots().is_empty());
        prop_assert!(KvTables(machine.kv).range(META, b"pin/", Some(b"pin0"), 1).unwrap().is_empty());
    }
}
