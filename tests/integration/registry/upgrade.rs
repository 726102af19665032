//! Versions that a released build has stored as metadata records. `tests/rigs/released.sh` runs
//! these with its binary.

use serde_json::Value;

use super::{files, note_is_stored, references};
use crate::common::{Daemon, Start, program, released_binary, stdout_of};

/// Runs `model ARGS` with the command line of the daemon's own build.
fn model(binary: &str, daemon: &Daemon, args: &[&str]) -> Value {
    let mut command = program(binary);
    command.args(["--api-url", &daemon.api, "--format", "json", "model"]);
    serde_json::from_str(&stdout_of(command.args(args).output().unwrap())).unwrap()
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
#[ignore = "needs a release's binary; tests/rigs/released.sh runs it"]
fn versions_of_a_released_build_migrate_on_a_lone_node() {
    let old = released_binary();
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(
        &folder.path().join("repo"),
        &Start {
            program: &old,
            ..Start::default()
        },
    );
    let first = model(
        &old,
        &daemon,
        &[
            "push",
            "net",
            &files(folder.path(), "one"),
            "--alias",
            "a",
            "--alias",
            "b",
        ],
    );
    let freed = model(
        &old,
        &daemon,
        &[
            "push",
            "net",
            &files(folder.path(), "two"),
            "--metric",
            "loss=2e-05",
        ],
    );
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
