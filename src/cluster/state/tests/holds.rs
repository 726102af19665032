//! Tests that no hold weakens another, also among those that feature level 5 has stored.

use std::collections::BTreeMap;

use proptest::{prelude::*, test_runner::RngSeed};

use ipfs_kit_base::{Block, Cid, dag::parts::Part};

use super::{TestMachine, cid};
use crate::state::{
    Command, KvTables, Request, StateRead,
    catalog::{Change, Entry, EntryId, Owner, PinEdit, USER},
    group::{Group, Pool},
    records::META,
    upgrade::ROWS_LEVEL,
};

fn put(entry: Entry, copies: Option<u8>) -> Change {
    Change::Put {
        entries: vec![entry],
        pool: copies.map(|target| Pool::new(None, target, None).unwrap()),
    }
}

fn named(name: &str, root: Cid, expires_ms: Option<u64>) -> Entry {
    Entry {
        name: Some(name.into()),
        expires_ms,
        ..Entry::new(USER, root)
    }
}

fn update(owner: &str, from: Cid, to: Cid) -> Change {
    Change::Update {
        owner: owner.into(),
        from,
        to,
        name: None,
    }
}

fn remove(owner: &str, root: Cid) -> Change {
    Change::Remove(vec![EntryId::new(owner, root)])
}

impl TestMachine {
    fn target(&self, root: Cid) -> Option<usize> {
        let (id, _) = self.state.records_of(&root).unwrap().pop()?;
        Some(
            Group::of(&id)
                .pool
                .copies(self.state.catalog().default_copies().unwrap())
                .target,
        )
    }

    fn pin_names(&self, root: Cid) -> Vec<String> {
        let pins = self
            .state
            .catalog()
            .pins_at(&EntryId::new(USER, root), None)
            .unwrap();
        pins.into_iter()
            .map(|pin| pin.name.unwrap_or_default())
            .collect()
    }
}

#[test]
fn a_brief_pin_with_another_name_is_a_second_hold_also_within_one_import() {
    let mut machine = TestMachine::with_catalog();
    let end = machine.time_ms + 10;
    let entries = vec![
        named("release", cid(1), None),
        named("preview", cid(1), Some(end)),
    ];
    assert!(machine.change(Change::Put {
        entries,
        pool: None
    }));
    assert_eq!(machine.pin_names(cid(1)), ["release", "preview"]);
    assert!(
        !machine.change(update(USER, cid(1), cid(2))),
        "it has to name one of them"
    );

    machine.time_ms = end + 1;
    machine.change(Change::Expire { now_ms: end + 1 });
    assert_eq!(machine.pin_names(cid(1)), ["release"]);
}

#[test]
fn a_refused_import_adds_none_of_its_pins() {
    let mut machine = TestMachine::with_catalog();
    let entries = vec![named("fine", cid(1), None), named("\0", cid(2), None)];

    assert!(!machine.change(Change::Put {
        entries,
        pool: None
    }));
    assert!(machine.pin_names(cid(1)).is_empty());
}

#[test]
fn withdrawn_updates_give_the_earlier_pins_back_in_turn() {
    let mut machine = TestMachine::with_catalog();
    machine.change(put(named("site", cid(1), None), Some(3)));
    machine.change(update(USER, cid(1), cid(2)));
    machine.change(update(USER, cid(2), cid(3)));
    machine.change(put(named("other", cid(1), None), Some(1)));
    assert_eq!([1, 2, 3].map(|n| machine.target(cid(n))), [Some(3); 3]);

    machine.change(remove(USER, cid(3)));
    assert_eq!(machine.pin_names(cid(2)), ["site"]);

    machine.change(remove(USER, cid(2)));
    assert_eq!(machine.pin_names(cid(1)), ["other", "site"]);
    assert_eq!(
        [1, 2, 3].map(|n| machine.target(cid(n))),
        [Some(3), None, None]
    );
}

#[test]
fn holds_of_level_5_keep_their_copies_and_their_pending_updates() {
    let mut machine = TestMachine::founded();
    let admission = machine.state.meta().unwrap().last_admission;
    for level in 1..=ROWS_LEVEL {
        machine.one(Command::RaiseLevel { level, admission });
    }
    machine.change(put(named("site", cid(1), None), Some(4)));
    machine.change(put(Entry::new("legal", cid(2)), Some(3)));
    machine.change(update(USER, cid(1), cid(2)));
    let stored = machine
        .state
        .catalog()
        .get(&EntryId::new(USER, cid(2)))
        .unwrap()
        .unwrap();
    assert_eq!(
        (stored.previous, stored.pool, stored.replaced.len()),
        (Some(cid(1)), None, 0)
    );

    machine.raise_level();
    for root in [cid(1), cid(2)] {
        machine.change(put(Entry::new("ci", root), Some(1)));
        machine.change(remove("ci", root));
    }
    machine.change(remove(USER, cid(2)));

    assert_eq!([1, 2].map(|n| machine.target(cid(n))), [Some(4), Some(3)]);
    assert_eq!(machine.pin_names(cid(1)), ["site"]);
}

#[test]
fn the_current_level_converts_all_holds_of_level_5() {
    let mut machine = TestMachine::founded();
    let admission = machine.state.meta().unwrap().last_admission;
    let raise = |level| Command::RaiseLevel { level, admission };
    for level in 1..=ROWS_LEVEL {
        machine.one(raise(level));
    }
    machine.change(put(named("site", cid(1), None), Some(4)));
    machine.change(put(Entry::new("legal", cid(2)), Some(3)));
    machine.change(put(Entry::new("legal", cid(3)), None));
    machine.change(update(USER, cid(1), cid(2)));
    let targets = [1, 2, 3].map(|n| machine.target(cid(n)));

    for level in ROWS_LEVEL + 1..=crate::state::FEATURE_LEVEL {
        machine.one(raise(level));
    }

    let entries = machine.state.catalog().entries_after(None, 10).unwrap();
    assert_eq!(entries.len(), 3);
    for entry in &entries {
        assert_eq!(entry.previous, None);
        assert!(entry.history().iter().all(|hold| hold.pool.is_some()));
    }
    assert_eq!([1, 2, 3].map(|n| machine.target(cid(n))), targets);

    machine.change(remove(USER, cid(2)));
    assert_eq!(machine.pin_names(cid(1)), ["site"]);
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        cases: 100,
        ..Default::default()
    })]

    #[test]
    #[ignore = "slow; .ci/run long runs it"]
    fn a_root_has_the_most_copies_that_any_hold_asks_for(
        log in prop::collection::vec(prop::collection::vec((0usize..3, 0u8..2, 0u8..7), 1..4), 1..15),
    ) {
        let mut machine = TestMachine::with_catalog();
        let mut wanted = BTreeMap::new();

        for steps in log {
            let mut requests = Vec::new();
            for (owner, root, copies) in steps {
                let owner = [USER, "a", "ab"][owner];
                let change = match copies {
                    0 => {
                        wanted.entry((root, owner)).or_insert(2);
                        put(Entry::new(owner, cid(root)), None)
                    }
                    1..=4 => {
                        wanted.insert((root, owner), usize::from(copies));
                        put(Entry::new(owner, cid(root)), Some(copies))
                    }
                    _ => {
                        wanted.remove(&(root, owner));
                        remove(owner, cid(root))
                    }
                };
                requests.push(Request::once(Command::Catalog(Box::new(change))));
            }
            machine.entry(requests);

            for root in 0..2 {
                let strongest = wanted
                    .iter()
                    .filter(|((held, _), _)| *held == root)
                    .map(|(_, copies)| *copies)
                    .max();
                prop_assert_eq!(machine.target(cid(root)), strongest);
            }
        }

        for (root, owner) in wanted.into_keys() {
            machine.change(remove(owner, cid(root)));
        }
        prop_assert!(machine.pinned_roots().is_empty());
        prop_assert!(KvTables(machine.kv).range(META, b"pin/", Some(b"pin0"), 1).unwrap().is_empty());
    }
}

fn spread(root: Cid, parts: impl IntoIterator<Item = Cid>) -> Change {
    let parts = parts
        .into_iter()
        .map(|root| Part {
            root,
            first: 0,
            count: 1,
            bytes: 0,
        })
        .collect();
    Change::Spread {
        root,
        parts,
        source: None,
        hold: None,
    }
}

#[test]
fn parts_follow_the_strongest_pin_above_them_and_go_with_the_last() {
    let mut machine = TestMachine::with_catalog();
    machine.change(put(named("old", cid(1), None), Some(4)));
    machine.change(put(named("new", cid(2), None), Some(3)));
    machine.change(spread(cid(1), [cid(10), cid(11)]));
    machine.change(spread(cid(2), [cid(11), cid(12)]));
    machine.change(spread(cid(11), [cid(20)]));
    assert_eq!(
        [10, 12, 20].map(|part| machine.target(cid(part))),
        [Some(4), Some(3), Some(4)]
    );
    assert_eq!(
        machine.state.catalog().pins_with(&cid(20)).unwrap(),
        [cid(1), cid(2)].into()
    );

    assert!(!machine.change(remove(&Owner::PartOf(cid(11)).to_string(), cid(20))));
    machine.change(remove(USER, cid(20)));
    machine.change(remove(USER, cid(1)));
    assert_eq!(
        [10, 12, 20].map(|part| machine.target(cid(part))),
        [None, Some(3), Some(3)]
    );

    // A holder may cut a root that has been removed meanwhile.
    machine.change(remove(USER, cid(2)));
    machine.change(spread(cid(2), [cid(11)]));
    assert_eq!(machine.state.meta().unwrap().pins, 0);
    assert!(
        KvTables(machine.kv)
            .range(META, b"pin/", Some(b"pin0"), 1)
            .unwrap()
            .is_empty()
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn the_parts_of_a_huge_pin_are_released_in_several_entries() {
    let part = |branch: u8, leaf: u8| *Block::new_v0(vec![branch, leaf]).unwrap().cid();
    let mut machine = TestMachine::with_catalog();
    machine.change(put(named("huge", cid(1), None), None));
    machine.change(spread(cid(1), (0..10).map(|branch| part(branch, 0))));
    for branch in 0..10 {
        machine.change(spread(
            part(branch, 0),
            (1..=255).map(|leaf| part(branch, leaf)),
        ));
    }

    machine.change(remove(USER, cid(1)));
    assert!(machine.state.catalog().has_outdated_parts().unwrap());
    machine.change(Change::DropWhole(Vec::new()));
    assert_eq!(machine.state.meta().unwrap().pins, 0);
}

fn made_by(author: &str, entry: Entry) -> Entry {
    Entry {
        id: entry.id.with_author(Some(author), entry.name()),
        ..entry
    }
}

fn moved(pin: &Entry, to: Cid) -> Change {
    Change::Edit(Box::new(PinEdit {
        pin: pin.seen(),
        to: Some(to),
        absorbed: None,
        name: pin.name.clone(),
        labels: pin.labels.clone(),
        expires_ms: pin.expires_ms,
        pool: None,
    }))
}

impl TestMachine {
    fn user_pins(&self, root: Cid) -> Vec<Entry> {
        let subject = EntryId::new(USER, root);
        self.state.pins_of_subject(&subject).unwrap()
    }
}

#[test]
fn a_pin_that_has_changed_since_it_was_read_is_neither_removed_nor_moved() {
    let mut machine = TestMachine::with_catalog();
    let pin = |expires_ms| made_by("ann", named("share", cid(1), expires_ms));
    machine.change(put(pin(Some(machine.time_ms + 1_000)), None));
    let brief = machine.user_pins(cid(1)).remove(0);

    machine.change(put(pin(None), None));
    assert!(!machine.change(Change::Withdraw(vec![brief.seen()])));
    assert!(!machine.change(moved(&brief, cid(2))));

    let lasting = machine.user_pins(cid(1)).remove(0);
    assert!(machine.change(Change::Withdraw(vec![lasting.seen()])));
    assert!(machine.pinned_roots().is_empty());
}

#[test]
fn a_plain_pin_of_an_earlier_release_outlasts_an_authors_pin_and_can_be_removed() {
    let mut machine = TestMachine::with_catalog();
    machine.pin_plain(cid(1), true);
    let plain = machine.user_pins(cid(1)).remove(0);

    machine.change(put(made_by("ann", Entry::new(USER, cid(1))), Some(1)));
    let own = machine.user_pins(cid(1)).remove(1);
    assert_eq!((plain.id.author(), own.id.author()), (None, Some("ann")));
    assert!(machine.change(Change::Withdraw(vec![own.seen()])));
    assert_eq!(machine.target(cid(1)), Some(2));

    assert!(machine.change(Change::Withdraw(vec![plain.seen()])));
    assert!(machine.pinned_roots().is_empty());
}

#[test]
fn a_withdrawn_update_gives_its_pin_back_beside_a_colleagues_of_the_same_name() {
    let mut machine = TestMachine::with_catalog();
    machine.change(put(made_by("ann", named("site", cid(1), None)), None));
    let old = machine.user_pins(cid(1)).remove(0);
    assert!(machine.change(moved(&old, cid(2))));
    machine.change(put(made_by("bob", named("site", cid(1), None)), None));

    let new = machine.user_pins(cid(2)).remove(0);
    assert!(machine.change(Change::Withdraw(vec![new.seen()])));
    let pins = machine.user_pins(cid(1));
    let authors = Vec::from_iter(pins.iter().map(|pin| pin.id.author()));
    assert_eq!(authors, [Some("ann"), Some("bob")]);
}
