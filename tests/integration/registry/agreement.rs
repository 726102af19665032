//! A push that has succeeded keeps its number and its files, until `rm` frees them.

use std::process::Stdio;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::{alone, files, join, note_is_stored, pulled_note, references};
use crate::common::{Cluster, Daemon, FORM, WAIT_TIMEOUT, binary, form, http, until, within};

fn cluster_pins(member: &Daemon) -> usize {
    member.json(&["cluster", "pin", "ls"])["pins"]
        .as_array()
        .unwrap()
        .len()
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_push_outlives_its_pusher_and_says_when_copies_are_lacking() {
    let folder = tempfile::tempdir().unwrap();
    let master = alone(folder.path(), "master");
    master.ok(&["cluster", "init"]);
    let first = master.json(&["model", "push", "net", &files(folder.path(), "one")]);

    let worker = join(folder.path(), "worker", &master, "");
    let large = files(folder.path(), "two");
    std::fs::write(
        format!("{large}/large"),
        Vec::from_iter((0..3_000_000u32).flat_map(u32::to_le_bytes)),
    )
    .unwrap();
    let second = worker.json(&["model", "push", "net", &large, "--alias", "production"]);
    let repo = worker.kill();

    master.ok(&["refs", "-r", "--offline", second["id"].as_str().unwrap()]);
    assert_eq!(pulled_note(&master, "net@production"), "two");
    assert!(
        first["warnings"][0]
            .as_str()
            .unwrap()
            .contains("only 1 of 2 copies"),
        "{first}"
    );
    assert_eq!(second["warnings"], json!([]));

    let why = binary()
        .arg("--repo")
        .arg(repo)
        .args(["why", second["id"].as_str().unwrap()])
        .output()
        .unwrap();
    let holds = String::from_utf8_lossy(&why.stdout);
    assert!(
        holds.contains("cluster copy") && !holds.contains("model:net"),
        "{why:?}"
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn members_that_push_at_once_get_different_numbers() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(1, 2);
    let one = files(folder.path(), "one");

    let pushes = Vec::from_iter((0..8).map(|n| {
        let mut push = binary();
        push.args([
            "--api-url",
            &cluster.workers[n % 2].api,
            "model",
            "push",
            "net",
            &one,
            "--alias",
            "best",
        ]);
        push.args(["-m", &n.to_string(), "--format", "json"])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap()
    }));
    let mut numbers = Vec::from_iter(pushes.into_iter().map(|push| {
        let pushed: Value =
            serde_json::from_slice(&push.wait_with_output().unwrap().stdout).unwrap();
        pushed["version"].as_u64().unwrap()
    }));

    numbers.sort();
    assert_eq!(numbers, [1, 2, 3, 4, 5, 6, 7, 8]);
    assert_eq!(
        cluster.leecher.json(&["model", "ls"])["versions"][0]["aliases"],
        json!(["best"])
    );
}

#[test]
fn metadata_records_change_no_version() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = alone(folder.path(), "repo");
    let pushed = daemon.json(&[
        "model",
        "push",
        "net",
        &files(folder.path(), "one"),
        "--metric",
        "loss=1",
    ]);
    let id = pushed["id"].as_str().unwrap();

    daemon.ok(&["meta", "put", id, "--tag", "approved"]);
    let cid = pushed["cid"].as_str().unwrap();
    let like_a_version = [
        "--name",
        "net",
        "--type",
        "application/vnd.ipfs-kit.model",
        "--property",
        "version=7",
    ];
    daemon.ok(&[
        &["meta", "put", cid, "--property", &format!("content={cid}")][..],
        &like_a_version,
    ]
    .concat());

    assert_eq!(
        daemon.json(&["model", "log", "net"])["versions"],
        json!([pushed])
    );
    assert_eq!(
        daemon.json(&["model", "push", "net", &files(folder.path(), "two")])["version"],
        2
    );
    assert_eq!(
        daemon.json(&["meta", "query", "tag=approved metrics.loss=1"])["records"][0]["cid"],
        id
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn rm_frees_the_files_on_every_member_and_never_a_number() {
    let folder = tempfile::tempdir().unwrap();
    let master = alone(folder.path(), "master");
    let one = files(folder.path(), "one");
    removes_versions(&master, &master, "alone", &one);

    master.ok(&["cluster", "init"]);
    let worker = join(folder.path(), "worker", &master, "");
    removes_versions(&worker, &master, "shared", &one);
    assert_eq!(cluster_pins(&master), 0);

    let hurried = worker.json(&["model", "push", "alone", &one, "--no-wait"]);
    assert_eq!(hurried["version"], 4);
    assert!(
        hurried["warnings"][0]
            .as_str()
            .unwrap()
            .contains("no copies yet"),
        "{hurried}"
    );
    worker.ok(&["repo", "gc"]);
    assert_eq!(pulled_note(&master, "alone"), "one");
}

fn removes_versions(pusher: &Daemon, remover: &Daemon, name: &str, files: &str) {
    let first = pusher.json(&["model", "push", name, files]);
    pusher.ok(&[
        "model",
        "push",
        name,
        files,
        "-m",
        "the same files",
        "--alias",
        "best",
    ]);
    let second = format!("{name}@2");

    assert!(
        remover
            .fails(&["model", "rm", &second])
            .contains("has the alias 'best'")
    );
    assert!(
        remover
            .fails(&["model", "rm", name, "--all"])
            .contains("has the alias 'best'")
    );
    assert!(remover.fails(&["model", "rm", name]).contains("--all"));
    assert!(
        remover
            .fails(&["model", "rm", &second, "--all", "--force"])
            .contains("--all")
    );
    assert_eq!(
        remover.json(&["model", "rm", &second, "--force"])["removed"][0]["aliases"],
        json!(["best"])
    );

    assert!(
        pusher
            .fails(&["model", "pull", &second])
            .contains("was removed")
    );
    assert!(
        pusher
            .fails(&["model", "pull", &format!("{name}@best")])
            .contains("no such alias")
    );
    assert!(note_is_stored(pusher, &first) && note_is_stored(remover, &first));
    assert_eq!(
        pusher.json(&["model", "push", name, files, "-m", "again"])["version"],
        3
    );

    remover.ok(&["model", "rm", name, "--all"]);
    assert_eq!(pusher.json(&["model", "ls"])["versions"], json!([]));
    until("files and records are gone", || {
        let records = remover.json(&["meta", "query", "version>0"])["records"].take();
        records == json!([]) && !note_is_stored(pusher, &first) && !note_is_stored(remover, &first)
    });
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_read_without_the_leader_says_that_it_may_be_stale() {
    let folder = tempfile::tempdir().unwrap();
    let master = alone(folder.path(), "master");
    master.ok(&["cluster", "init"]);
    let worker = join(folder.path(), "worker", &master, "");
    worker.ok(&[
        "model",
        "push",
        "net",
        &files(folder.path(), "one"),
        "--alias",
        "production",
    ]);
    let current = worker.json(&["model", "log", "net"]);

    master.kill();
    let cut_off = worker.json(&["model", "log", "net"]);

    let mut pull = binary();
    pull.arg("--repo")
        .arg(worker.kill())
        .args(["model", "pull", "net@1"])
        .current_dir(folder.path());
    let pulled = pull.output().unwrap();
    assert!(
        pulled.status.success() && String::from_utf8_lossy(&pulled.stderr).contains("may be stale"),
        "{pulled:?}"
    );
    assert_eq!([&current["stale"], &cut_off["stale"]], [false, true]);
}

#[test]
fn an_upload_outlasts_a_collection_before_its_push() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = alone(folder.path(), "repo");
    let (.., added) = http(
        &daemon,
        "POST /api/v0/add?pin=false&for-push=true",
        &[FORM],
        form("note", b"one"),
    );
    let added: Value = added.parse().unwrap();
    let cid = added["Hash"].as_str().unwrap();

    daemon.ok(&["repo", "gc"]);
    assert_eq!(daemon.ok(&["cat", "--offline", cid]), b"one");

    daemon.ok(&["model", "push", "net", cid]);
    daemon.ok(&["model", "rm", "net@1"]);
    daemon.ok(&["repo", "gc"]);
    daemon.fails(&["cat", "--offline", cid]);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn lone_nodes_bring_their_versions_into_a_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let master = alone(folder.path(), "master");
    let other = alone(folder.path(), "worker");
    master.ok(&[
        "model",
        "push",
        "net",
        &files(folder.path(), "one"),
        "--alias",
        "best",
    ]);
    let twin = other.json(&[
        "model",
        "push",
        "net",
        &files(folder.path(), "two"),
        "--alias",
        "best",
        "--alias",
        "mine",
    ]);
    other.stop();

    master.ok(&["cluster", "init"]);
    assert_eq!(references(&master, "net"), ["model:net@1"]);
    let worker = join(folder.path(), "worker", &master, "");
    until("the master has a copy", || note_is_stored(&master, &twin));

    let id = twin["id"].as_str().unwrap();
    for member in [&master, &worker] {
        assert!(
            ["net", "net@1"]
                .iter()
                .all(|name| member.fails(&["model", "pull", name]).contains(id))
        );
        let notes =
            ["net@best", "net@mine", &format!("net@{id}")].map(|name| pulled_note(member, name));
        assert_eq!(notes, ["one", "two", "two"]);
    }
    assert_eq!(
        master.json(&["model", "push", "net", &files(folder.path(), "three")])["version"],
        2
    );

    assert_eq!(references(&worker, "net").len(), 3);
    worker.ok(&["cluster", "leave"]);
    assert_eq!(
        worker.json(&["model", "push", "net", &files(folder.path(), "four")])["version"],
        3
    );
    assert!(note_is_stored(&worker, &twin));
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn an_interrupted_push_leaves_no_version_and_no_hold() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(1, 2);
    let pusher = cluster.workers.remove(0);
    let master = &cluster.masters[0];

    // The push waits for this member's copy.
    cluster.workers[0].signal(Signal::STOP);
    let mut push = binary();
    push.args([
        "--api-url",
        &pusher.api,
        "model",
        "push",
        "net",
        &files(folder.path(), "one"),
    ]);
    let mut push = push.stderr(Stdio::null()).spawn().unwrap();
    until("the push has its hold", || cluster_pins(master) == 1);
    pusher.kill();
    cluster.workers[0].signal(Signal::CONT);

    assert!(!push.wait().unwrap().success());
    within(2 * WAIT_TIMEOUT, "the hold expires", || {
        (cluster_pins(master) == 0).then_some(())
    });
    assert_eq!(master.json(&["model", "ls"])["versions"], json!([]));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_worker_returns_what_a_restored_cluster_has_lost() {
    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup");
    let master = alone(folder.path(), "master");
    master.ok(&["cluster", "init"]);
    let worker = join(folder.path(), "worker", &master, "");
    worker.ok(&["model", "push", "net", &files(folder.path(), "kept")]);
    master.ok(&["cluster", "backup", backup.to_str().unwrap()]);

    // The aliases make more rows than fit into one response or one log entry.
    for note in ["a", "b", "c", "d"] {
        let path = files(folder.path(), note);
        let aliases = Vec::from_iter((0..60).map(|n| format!("--alias={note}{n}")));
        let mut push = vec!["model", "push", "net", &path];
        push.extend(aliases.iter().map(String::as_str));
        worker.ok(&push);
    }
    let before = worker.json(&["model", "log", "net"]);
    worker.stop();
    master.kill();

    let mut restore = binary();
    restore
        .arg("--repo")
        .arg(folder.path().join("restored"))
        .args(["cluster", "restore"])
        .arg(backup);
    assert!(restore.output().unwrap().status.success());
    let master = alone(folder.path(), "restored");
    let worker = join(folder.path(), "worker", &master, "");
    until("the history is whole again", || {
        master.json(&["model", "log", "net"]) == before
    });
    assert_eq!(cluster_pins(&master), 5);
    assert_eq!(
        join(folder.path(), "late", &master, "").json(&["model", "log", "net"]),
        before
    );

    worker.ok(&["model", "rm", "net", "--all", "--force"]);
    assert_eq!(cluster_pins(&master), 0);
}
