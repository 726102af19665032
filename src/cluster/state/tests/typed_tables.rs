//! Transactions on typed tables, and the conversion of the strings that earlier releases wrote.

use super::*;
use crate::state::{admission::*, rows::*, settings::*};

#[test]
fn the_strings_of_earlier_releases_become_rows() {
    let mut world = TestMachine::founded();
    let id = "41".repeat(16);
    let leecher = peer(7).to_string();
    let token = format!(
        r#"[{{"id":"{id}","role":"worker","created_ms":1,"expires_ms":2,"by":3,"revoked":true}}]"#
    );
    let mut document = Document::default();
    document.set(
        [("k".into(), Some(1))].into(),
        Author {
            node: FOUNDER,
            time_ms: 5,
        },
    );
    let removed = (
        format!("removed.{:x}", peer(7).to_bytes().pop().unwrap() % 16),
        format!(r#"{{"{leecher}":9}}"#),
    );
    let strings = [
        ("tokens.01".to_owned(), token),
        ("settings".into(), document.text()),
        removed,
    ];

    for refusal in [None, Some(Kind::Conflict)] {
        for (key, value) in strings.clone() {
            assert_eq!(
                kind(&world.one(Command::SetSetting {
                    key,
                    value,
                    expect: Some(0)
                })),
                refusal
            );
        }

        assert!(world.state.row::<Tokens>(&id).unwrap().unwrap().revoked);
        assert_eq!(
            world.state.row::<RemovedLeechers>(&leecher).unwrap(),
            Some(9)
        );
        assert_eq!(
            world
                .state
                .row::<History>(&History::key(1))
                .unwrap()
                .as_ref(),
            document.changes.first()
        );

        world.raise_level();
        assert_eq!(world.state.settings().unwrap(), []);
    }
}

#[test]
fn a_transaction_is_conditional_and_atomic_and_deletes_what_has_expired() {
    let mut world = TestMachine::founded();
    world.raise_level();
    let row = |key, end, revision| Write {
        expires_ms: Some(end),
        revision,
        ..RemovedLeechers::write(key, Some(&0))
    };
    let mut write = |writes, now_ms| {
        (
            kind(&world.one(Command::Write { writes, now_ms })),
            world.state.rows("", "", 9).unwrap().len(),
        )
    };

    assert_eq!(
        write(vec![row("a", 5, Some(0)), row("b", 5, None)], 0),
        (None, 2)
    );
    assert_eq!(
        write(vec![row("c", 5, None), row("a", 5, Some(0))], 9),
        (Some(Kind::Conflict), 2)
    );
    assert_eq!(write(vec![row("b", START_MS + 1, None)], 5), (None, 2));
    assert_eq!(
        write(Vec::new(), u64::MAX),
        (None, 1),
        "by the log's time one has not expired"
    );
}

#[test]
fn events_name_the_rows_that_are_written_deleted_or_expired() {
    let mut world = TestMachine::founded();
    world.raise_level();
    let mut changed = |writes, now_ms| {
        let events = world
            .entry(vec![Request::once(Command::Write { writes, now_ms })])
            .events;
        assert!(events.iter().all(|event| Tokens::changed(event).is_none()));
        Vec::from_iter(
            events
                .iter()
                .filter_map(RemovedLeechers::changed)
                .map(String::from),
        )
    };

    let row = |key, expires_ms| Write {
        expires_ms,
        ..RemovedLeechers::write(key, Some(&0))
    };
    assert_eq!(
        changed(vec![row("a", Some(5)), row("b/", None), row("", None)], 0),
        ["a", "b/", ""]
    );
    assert_eq!(
        changed(vec![RemovedLeechers::write("b/", None)], 9),
        ["a", "b/"]
    );
}
