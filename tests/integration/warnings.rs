//! A command that succeeds, but does less than it was asked to, says so on standard error. Where a
//! reply has no place for that, the daemon logs it.

use std::process::Output;

use tempfile::TempDir;

use crate::common::{Daemon, Start, http, until, write_file};

/// An empty block, which is inlined in its CID.
const EMPTY: &str = "bafkqaaa";

fn start() -> (TempDir, Daemon) {
    let folder = TempDir::new().unwrap();
    let daemon = Daemon::start(
        &folder.path().join("repo"),
        &Start::in_namespace("warnings"),
    );
    (folder, daemon)
}

#[track_caller]
fn assert_warns(output: Output, text: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && stderr.contains(text),
        "{output:?}"
    );
}

#[track_caller]
fn assert_silent(output: Output) {
    assert!(
        output.status.success() && output.stderr.is_empty(),
        "{output:?}"
    );
}

#[test]
fn fast_provide_over_http_is_logged() {
    let (_folder, daemon) = start();
    let headers = [("Content-Type", "multipart/form-data; boundary=b")];
    let form = "--b\r\nContent-Disposition: form-data; name=\"file\"\r\n\r\ntext\r\n--b--\r\n";

    let request = "POST /api/v0/add?fast-provide-wait=true";
    assert_eq!(http(&daemon, request, &headers, form).0, 200);
    assert!(daemon.stop_for_log().contains("routing/provide"));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn doctor_reports_a_missing_copy_and_a_missing_leader() {
    let (folder, master) = start();
    master.ok(&["cluster", "init"]);
    let small = Start {
        env: vec![("IPFS_KIT_STORAGE_MAX", "1MiB")],
        ..Start::in_namespace("warnings")
    };
    let worker = master.admit(&folder.path().join("worker"), "worker", small);
    let doctor_says = |text: &str| worker.text(&["doctor"]).contains(text);
    master.status_when("a healthy cluster", |status| status["healthy"] == true);
    until("no warning", || !doctor_says("The cluster has a warning"));

    let numbers: String = (0..500_000).map(|number| number.to_string()).collect();
    let file = write_file(&folder.path().join("large"), numbers);
    let root = master.text(&["add", "-Q", &file]);
    master.ok(&["cluster", "pin", "add", root.trim()]);
    until("a warning", || doctor_says("The cluster has a warning"));
    assert_eq!(worker.json(&["doctor"])["healthy"], false);

    master.kill();
    assert!(doctor_says("cannot reach the leader"));
}

#[test]
fn commands_that_do_less_than_in_kubo_say_so() {
    let (folder, daemon) = start();
    let file = write_file(&folder.path().join("file"), "text");

    assert_warns(
        daemon.run(&["add", "-Q", "--fast-provide-wait", &file]),
        "routing provide",
    );
    assert_silent(daemon.run(&["add", "--fast-provide-wait=false", &file]));
}

#[test]
fn a_query_warns_when_it_stops_at_the_default_limit() {
    let (folder, daemon) = start();
    let mut table = String::from("cid,title\n");
    for number in 0..101 {
        table += &format!("f01551220{number:064x},report\n");
    }
    let table = write_file(&folder.path().join("records.csv"), table);
    daemon.ok(&["meta", "import", &table]);

    assert_warns(
        daemon.run(&["meta", "query", "--quiet"]),
        "stopped at 100 records",
    );
    assert_silent(daemon.run(&["meta", "query", "--limit=5"]));
    assert_silent(daemon.run(&["meta", "query", "--limit=200"]));
}

#[test]
fn more_copies_than_members_and_a_push_without_files_warn() {
    let (folder, daemon) = start();
    let empty = folder.path().join("empty");
    std::fs::create_dir(&empty).unwrap();
    assert_warns(
        daemon.run(&["dataset", "push", "nothing", empty.to_str().unwrap()]),
        "has no files",
    );

    daemon.ok(&["cluster", "init"]);
    daemon.status_when("pins have their own copies", |status| {
        status["feature_level"].as_u64() >= Some(6)
    });
    assert_warns(
        daemon.run(&["cluster", "pin", "add", "--copies", "5", EMPTY]),
        "the cluster has 1",
    );
}
