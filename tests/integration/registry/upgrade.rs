//! Versions that a released build has stored as metadata records. `tests/rigs/released.sh` runs
//! these with its binary.

use serde_json::{Value, json};

use super::{files, join, note_is_stored, pulled_note, references};
use crate::common::{Daemon, Start, loudly, until};

fn released_binary() -> Option<String> {
    let path = std::env::var("IPFS_KIT_RELEASED");
    path.inspect_err(|_| {
        loudly("SKIPPED: versions of a released build; tests/rigs/released.sh runs them")
    })
    .ok()
}

fn upgraded(daemon: Daemon) -> Daemon {
    let swarm = daemon.swarm[0].split("/p2p/").next().unwrap().to_owned();
    Daemon::start(
        &daemon.stop(),
        &Start {
            swarm: &swarm,
            ..Start::default()
        },
    )
}

fn history(daemon: &Daemon) -> Value {
    let mut log = daemon.json(&["model", "log", "net"]);
    for version in log["versions"].as_array_mut().unwrap() {
        version["warnings"].take();
    }
    log
}

#[test]
fn versions_of_a_released_build_migrate_on_a_lone_node() {
    let Some(old) = released_binary() else { return };
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(
        &folder.path().join("repo"),
        &Start {
            program: &old,
            ..Start::default()
        },
    );
    let first = daemon.json(&[
        "model",
        "push",
        "net",
        &files(folder.path(), "one"),
        "--alias",
        "a",
        "--alias",
        "b",
    ]);
    let freed = daemon.json(&[
        "model",
        "push",
        "net",
        &files(folder.path(), "two"),
        "--metric",
        "loss=2e-05",
    ]);
    daemon.ok(&["pin", "rm", freed["id"].as_str().unwrap()]);
    let before = history(&daemon);

    let daemon = upgraded(daemon);
    assert_eq!(history(&daemon), before);
    assert!(
        daemon.json(&["model", "ls"])["versions"][0]["warnings"]
            .to_string()
            .contains("without its files")
    );
    assert!(note_is_stored(&daemon, &first));

    daemon.ok(&["model", "rm", "net", "--all", "--force"]);
    assert!(!note_is_stored(&daemon, &first));
    let daemon = Daemon::start(&daemon.kill(), &Start::default());
    daemon.ok(&["model", "push", "net", &files(folder.path(), "one")]);
    assert_eq!(references(&daemon, "net"), ["model:net@3"]);
}

#[test]
fn versions_of_a_released_build_migrate_during_a_rolling_upgrade() {
    let Some(old) = released_binary() else { return };
    let folder = tempfile::tempdir().unwrap();
    let push = |member: &Daemon, note: &str| {
        member.json(&[
            "model",
            "push",
            "net",
            &files(folder.path(), note),
            "--alias",
            "best",
        ])
    };
    let master = Daemon::found(
        &folder.path().join("master"),
        &Start {
            program: &old,
            ..Start::default()
        },
    );
    let old_worker = join(folder.path(), "old", &master, &old);
    let new_worker = join(folder.path(), "new", &master, "");

    let first = push(&old_worker, "one");
    assert_eq!(push(&new_worker, "two")["version"], 2);
    assert_eq!(pulled_note(&master, "net@2"), "two");
    assert!(
        new_worker
            .fails(&["model", "rm", "net@1"])
            .contains("upgraded")
    );

    let master = upgraded(master);
    master.status_when("all are alive", |status| {
        status["members"]
            .as_array()
            .unwrap()
            .iter()
            .all(|member| member["state"] == "alive")
    });
    assert_eq!(push(&master, "three")["version"], 3);
    assert_eq!(pulled_note(&old_worker, "net@3"), "three");
    assert_eq!(push(&old_worker, "four")["version"], 4);
    until("the old worker's alias counts", || {
        pulled_note(&new_worker, "net@best") == "four"
    });
    assert_eq!(
        references(&master, "net"),
        ["model:net@4", "model:net@3", "model:net@2", "model:net@1"]
    );

    // The old worker still has its records and its pins.
    master.ok(&["model", "rm", "net", "--all", "--force"]);
    let last = upgraded(old_worker);
    for member in [&last, &new_worker, &master] {
        until("the files are freed", || !note_is_stored(member, &first));
        assert_eq!(member.json(&["model", "ls"])["versions"], json!([]));
    }
    assert_eq!(master.json(&["cluster", "pin", "ls"])["pins"], json!([]));
    assert_eq!(push(&last, "five")["version"], 5);
}
