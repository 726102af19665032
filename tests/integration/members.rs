//! What a user is told on the way from one node to a cluster, and when members leave it.

use std::{
    io::{BufRead, BufReader},
    process::Stdio,
};

use crate::common::{Daemon, Start, binary, http, retry_loudly, run_with_input, stdout_of, until};

/// The CID of "hello world\n".
const HELLO: &str = "QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o";

fn add_hello(daemon: &Daemon) {
    stdout_of(run_with_input(
        daemon.command().arg("add"),
        b"hello world\n",
    ));
}

/// The standard error of a command that must succeed.
fn notes(daemon: &Daemon, line: &str) -> String {
    let out = daemon.run(&Vec::from_iter(line.split(' ')));
    assert!(out.status.success(), "{out:?}");
    String::from_utf8(out.stderr).unwrap()
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_fetch_without_peers_says_so_and_goes_on_waiting() {
    let folder = tempfile::tempdir().unwrap();
    let [alone, source] =
        ["alone", "source"].map(|name| Daemon::start(&folder.path().join(name), &Start::default()));
    add_hello(&source);

    let mut cat = binary()
        .arg("--repo")
        .arg(&alone.repo)
        .args(["cat", HELLO])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let note = BufReader::new(cat.stderr.take().unwrap())
        .lines()
        .next()
        .unwrap()
        .unwrap();
    assert!(
        note.contains("no peer is connected") && note.contains("--profile public"),
        "{note}"
    );

    // The request's own deadline, whose error has no advice, expires only 100 ms after the fetch's.
    let request = format!("POST /api/v0/cat?arg={HELLO}&timeout=1s");
    retry_loudly("the API's error has the same advice", || {
        let (_, _, error) = http(&alone, &request, &[], "");
        error.contains("--profile public")
    });

    alone.ok(&["connect", &source.address()]);
    assert_eq!(stdout_of(cat.wait_with_output().unwrap()), "hello world\n");

    assert_eq!(http(&alone, "GET /", &[], "").0, 307);
    let log = alone.stop_for_log();
    assert!(
        log.contains("--profile public") && log.contains("/ui/"),
        "{log}"
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_lone_founder_is_healthy_with_one_copy_unless_more_are_asked_for() {
    let folder = tempfile::tempdir().unwrap();
    let master = Daemon::found(folder.path(), &Start::default());
    add_hello(&master);
    master.ok(&["cluster", "pin", "add", HELLO]);

    let becomes = |healthy: bool| {
        master.status_when("a change of health", |status| status["healthy"] == healthy)
    };
    master.json_line("cluster config set pins.target_copies 3");
    becomes(false);
    master.json_line("cluster config set pins.target_copies default");
    assert!(becomes(true)["notes"].to_string().contains("one copy"));

    let missing = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nm";
    master.ok(&["cluster", "pin", "add", missing]);
    becomes(false);
}

#[test]
fn token_create_shows_a_command_that_joins() {
    let folder = tempfile::tempdir().unwrap();
    let master = Daemon::found(&folder.path().join("master"), &Start::default());
    let out = master.run(&["cluster", "token", "create", "--role", "worker"]);
    let note = String::from_utf8(out.stderr.clone()).unwrap();
    let token = stdout_of(out);
    assert!(
        !note.contains(token.trim()),
        "a captured token is not logged"
    );

    let (_, line) = note.split_once("  ipfs-kit ").expect("a command");
    let repo = folder.path().join("worker");
    let mut command = binary();
    command
        .args(line.replace("TOKEN", &token).split_whitespace())
        .args(["--port", "0", "--swarm", "127.0.0.1:0", "--repo"])
        .arg(&repo);
    let worker = Daemon::spawn(&repo, &mut command).unwrap();
    assert_eq!(worker.json_line("cluster status")["me"]["role"], "worker");
}

#[test]
fn leechers_are_listed_until_they_are_removed() {
    let folder = tempfile::tempdir().unwrap();
    let master = Daemon::found(&folder.path().join("master"), &Start::default());
    let leecher = master.admit(&folder.path().join("leecher"), "leecher", Start::default());
    let peer = leecher.peer.clone();

    for command in ["status", "peers"] {
        let text = master.text(&["cluster", command]);
        assert!(
            text.contains(&format!("{peer} leecher connected")),
            "{text}"
        );
    }
    assert!(
        !master
            .text(&["cluster", "peers", "--role", "master"])
            .contains(&peer)
    );
    let tables = master.text(&["cluster", "peers", "--format", "table"]);
    assert!(
        tables.contains("VOTER") && tables.contains(&peer),
        "{tables}"
    );

    until("the cluster has recorded the contact", || {
        leecher.json_line("cluster peers")["leechers"][0]["seen_ms"].is_u64()
    });

    leecher.stop();
    let master = Daemon::start(&master.stop(), &Start::default());
    let listed = || master.text(&["cluster", "peers", "--role", "leecher"]);
    assert!(listed().contains(&format!("{peer} leecher seen 20")));

    master.ok(&["cluster", "remove", "--force", &peer]);
    assert_eq!(listed().trim(), "");
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_former_master_gets_a_warning_and_a_removed_one_loses_its_tokens() {
    let folder = tempfile::tempdir().unwrap();
    let first = Daemon::found(&folder.path().join("first"), &Start::default());
    let admit = |name: &str| first.admit(&folder.path().join(name), "master", Start::default());
    let join = |token: &str| {
        let address = first.address();
        let join = Some((address.as_str(), token, "leecher"));
        Daemon::try_start(
            &folder.path().join("leecher"),
            &Start {
                join,
                ..Start::default()
            },
        )
    };

    let removed = admit("removed");
    let [kept, revoked] = [&first, &removed].map(|master| master.join_token("leecher"));
    until("all tokens are recorded", || {
        first.text(&["cluster", "token", "list"]).lines().count() == 3
    });
    let of_removal = notes(&first, &format!("cluster remove {}", removed.peer));
    assert!(join(&revoked).err().expect("a refusal").contains("revoked"));
    join(&kept).unwrap();

    let of_leaving = notes(&admit("leaving"), "cluster leave");
    let demoted = admit("demoted");
    let of_demotion = notes(&first, &format!("cluster set-role {} worker", demoted.peer));
    for warning in [of_removal, of_leaving, of_demotion] {
        assert!(warning.contains("ipfs-kit cluster rekey"), "{warning}");
    }
}
