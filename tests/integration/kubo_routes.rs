//! What scripts and clients that were written for Kubo rely on: its `config` lines, its error
//! texts, its list of routes.

use serde_json::Value;

use crate::common::{ABSENT, Daemon, Start, binary, http, until};

fn start() -> (tempfile::TempDir, Daemon) {
    let repo = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(repo.path(), &Start::in_namespace("kubo-routes"));
    (repo, daemon)
}

fn call(daemon: &Daemon, route: &str) -> Value {
    let (_, _, body) = http(daemon, &format!("POST /api/v0/{route}"), &[], "");
    serde_json::from_str(&body).unwrap_or_else(|_| panic!("{route}: {body}"))
}

#[test]
fn a_setup_script_for_kubo_changes_our_settings() {
    let home = tempfile::tempdir().unwrap();
    let run = |line: &str| {
        let out = binary()
            .env_remove("IPFS_KIT_CONFIG")
            .env("HOME", home.path())
            .args(line.split(' '))
            .output()
            .unwrap();
        (
            out.status.code().unwrap(),
            String::from_utf8([out.stdout, out.stderr].concat())
                .unwrap()
                .trim()
                .to_owned(),
        )
    };

    for (line, setting, value) in [
        ("init --profile server", "network.profile", "server"),
        (
            "config Addresses.API /ip4/0.0.0.0/tcp/5001",
            "api.address",
            "0.0.0.0:5001",
        ),
        (
            "config Addresses.Gateway /ip4/0.0.0.0/tcp/8080",
            "gateway.address",
            "/ip4/0.0.0.0/tcp/8080",
        ),
        (
            "config --json Swarm.ConnMgr.HighWater 400",
            "swarm.connections",
            "400",
        ),
        (
            "config --json Datastore.StorageMax \"50GB\"",
            "storage.max",
            "50GB",
        ),
        ("config Datastore.StorageMax 20GB", "storage.max", "20GB"),
    ] {
        let (code, printed) = run(line);
        assert_eq!(
            (code, run(&format!("config get {setting}")).1.as_str()),
            (0, value),
            "{line}: {printed}"
        );
    }

    for line in [
        "config --json Experimental.AcceleratedDHTClient true",
        "config Datastore.Spec.mounts[0].child.compression none",
        "config --json API.HTTPHeaders.Access-Control-Max-Age 86400",
    ] {
        let (code, printed) = run(line);
        assert!(
            code == 0 && printed.contains("has no effect here"),
            "{line}: {printed}"
        );
    }

    assert_eq!(
        run(r#"config --json Datastore {"StorageMax":"1GB","Typo":1}"#).0,
        1
    );
    assert_eq!(run("config Datastore.StorageMax"), (0, "20GB".into()));
    assert_eq!(
        ["config", "config shwo", "config --format json check"].map(|line| run(line).0),
        [2, 2, 0]
    );
}

#[test]
fn a_timeout_has_the_words_of_go() {
    let daemon = Daemon::shared();
    for route in ["cat", "ls", "block/stat", "dag/get", "pin/add"] {
        let error = call(daemon, &format!("{route}?arg={ABSENT}&timeout=100ms"));
        assert!(
            error["Message"]
                .as_str()
                .unwrap()
                .contains("context deadline exceeded"),
            "{route}: {error}"
        );
    }

    let (_, _, lines) = http(
        daemon,
        &format!("POST /api/v0/refs?arg={ABSENT}&timeout=100ms"),
        &[],
        "",
    );
    assert!(lines.contains("context deadline exceeded"), "{lines}");
}

#[test]
fn a_missing_pin_has_kubos_message_and_our_command_names_it() {
    let daemon = Daemon::shared();
    assert_eq!(
        call(daemon, &format!("pin/rm?arg={ABSENT}"))["Message"],
        "not pinned or pinned indirectly"
    );
    assert!(daemon.fails(&["pin", "rm", ABSENT]).contains(ABSENT));
}

#[test]
fn a_node_lists_the_protocols_that_its_peers_see() {
    let (_first_repo, one) = start();
    let (_second_repo, two) = start();
    one.ok(&["connect", &two.address()]);

    let remote = format!("id?arg={}", two.peer);
    until("the lists agree", || {
        call(&one, &remote)["Protocols"] == call(&two, "id")["Protocols"]
    });
}
