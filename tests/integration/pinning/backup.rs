//! The backups of `docs/guides/backup.md`, from the first command to the last read.

use std::{fs, process::Output};

use serde_json::json;

use super::{
    service::Tenant,
    space::{data, disk, worker},
    spread::await_capacities,
    *,
};
use crate::common::{binary, until, until_copied};

/// Runs a command in `folder` on one of its repos, with or without a daemon.
fn on_repo(folder: &Path, repo: &str, line: &str) -> Output {
    binary()
        .current_dir(folder)
        .args(["--repo", repo])
        .args(line.split_whitespace())
        .output()
        .unwrap()
}

/// Standard output and standard error of a command that ends with this code.
fn printed(output: Output, code: i32) -> String {
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

/// What [`store_everything`] has stored.
struct Stored {
    /// A pin request keeps it, a record describes it, and a name points to it.
    cid: String,
    request: String,
    token: String,
    name: String,
}

fn store_everything(node: &Daemon, token_options: &str) -> Stored {
    let weights = node.repo.with_file_name("weights");
    for (content, options) in [("first", "--alias production"), ("second", "")] {
        fs::write(&weights, content).unwrap();
        node.json_line(&format!("model push net {} {options}", weights.display()));
    }

    let cid = add(node, "requested");
    node.json_line(&format!("meta put {cid} --title Report"));
    node.json_line("key gen blog");
    let name = node.text(&[
        "name",
        "publish",
        "-Q",
        "--allow-offline",
        "--key",
        "blog",
        &cid,
    ]);

    let ann = Tenant(node, token(node, &format!("ann {token_options}")));
    let request = ann.post("", json!({"cid": cid, "name": "mine"}));
    ann.wait(&request, "pinned");
    Stored {
        cid,
        request,
        token: ann.1,
        name: name.trim().into(),
    }
}

fn weights(node: &Daemon, reference: &str) -> String {
    let out = tempfile::tempdir().unwrap();
    node.json_line(&format!(
        "model pull {reference} -o {}",
        out.path().display()
    ));
    fs::read_to_string(out.path().join("weights")).unwrap()
}

fn titles(node: &Daemon, cid: &str) -> Vec<String> {
    column(
        &node.json_line(&format!("meta get {cid}"))["records"],
        "title",
    )
}

fn assert_restored(node: &Daemon, stored: &Stored) {
    assert_eq!(
        [weights(node, "net@production"), weights(node, "net")],
        ["first", "second"]
    );
    assert_eq!(titles(node, &stored.cid), ["Report"]);
    assert_eq!(
        node.ok(&["cat", &format!("/ipns/{}", stored.name)]),
        b"requested"
    );

    let request = Tenant(node, stored.token.clone()).get(&stored.request);
    assert_eq!(
        [&request["status"], &request["pin"]["name"]],
        ["pinned", "mine"],
        "{request}"
    );
}

fn own_pins(node: &Daemon) -> String {
    node.text(&["pin", "ls", "--type", "recursive", "--quiet"])
}

#[test]
fn a_lone_node_comes_back_from_its_export() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let ok = |repo: &str, line: &str| printed(on_repo(folder.path(), repo, line), 0);
    let old = lone(&at("old"), &[]);
    let stored = store_everything(&old, "");
    let message = ok("old", "repo export --with-keys monday");
    old.kill();

    // With the old identity and without a daemon.
    ok("heir", "repo import monday --with-keys --with-identity");
    fs::copy(at("old/api-tokens.json"), at("heir/api-tokens.json")).unwrap();
    ok("heir", "repo gc");
    assert_restored(&lone(&at("heir"), &[]), &stored);
    assert!(
        message.contains("not exported: API tokens; copy "),
        "{message}"
    );

    // Into another node's daemon, twice.
    let other = lone(&at("other"), &[]);
    assert!(ok("other", "repo import monday").contains("will expire without its key"));
    assert!(!ok("other", "repo import monday --with-keys").contains("warning"));
    let stored = Stored {
        token: token(&other, "ann"),
        ..stored
    };
    ok("other", "repo gc");
    assert_restored(&other, &stored);
    assert!(ok("other", "pin verify --verbose").contains(&stored.cid));

    // Records and holds have their owners again.
    other.json_line(&format!("meta put {} --title Revised", stored.cid));
    ok("other", "repo import monday");
    assert_eq!(titles(&other, &stored.cid), ["Revised"]);
    assert_eq!(own_pins(&other), "");
    assert_eq!(Tenant(&other, stored.token).delete(&stored.request), 202);
    assert!(!survives_gc(&other, &stored.cid));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn damaged_state_is_reported_and_its_content_is_kept() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let ends = |code, repo: &str, line: &str| printed(on_repo(folder.path(), repo, line), code);
    let old = lone(&at("old"), &[]);
    let stored = store_everything(&old, "");
    old.stop();
    ends(0, "old", "repo export monday");

    let import = |code, repo: &str| {
        ends(0, repo, "init");
        let message = ends(code, repo, "repo import monday");
        ends(0, repo, "repo gc");
        assert_eq!(
            ends(0, repo, &format!("--offline cat {}", stored.cid)),
            "requested"
        );
        message
    };

    fs::write(at("monday/state-0.a"), "").unwrap();
    assert!(import(0, "one copy").contains("1 pin request"));

    fs::remove_file(at("monday/state-0.b")).unwrap();
    assert!(import(1, "lost").contains("skipped state"));

    fs::write(at("old/metadata.redb"), [7; 8192]).unwrap();
    let message = ends(1, "old", "repo export tuesday");
    assert!(
        message.contains("failed to export the metadata records")
            && message.contains("1 pin request"),
        "{message}"
    );
    let report = ends(1, "old", "cluster backups verify tuesday");
    assert!(report.contains("incomplete: failed to export"), "{report}");
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_cluster_comes_back_after_all_its_machines_are_lost() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let ok = |repo: &str, line: &str| printed(on_repo(folder.path(), repo, line), 0);
    let master = founder(&at("master"), &[]);
    master.json_line("cluster config set pins.target_copies 1");
    let worker = member(&master, "worker", "worker", &[]);
    let stored = store_everything(&master, "--cluster");
    let pinned = add(&worker, "only on the worker");
    worker.json_line(&format!("cluster pin add {pinned} --name archive --wait"));

    let backup_output = ok("master", "cluster backup monday.cluster");
    let export_output = ok("master", "repo export --with-keys master.export");
    ok("worker", "repo export worker.export");
    let lost_worker = worker.peer.clone();
    for lost in [master, worker] {
        fs::remove_dir_all(lost.kill()).unwrap();
    }

    ok("new-master", "cluster restore monday.cluster");
    let master = lone(&at("new-master"), &[]);
    let worker = member(&master, "new-worker", "worker", &[]);
    ok("new-master", "repo import master.export --with-keys");
    worker.json_line("meta sync");
    assert_eq!(
        titles(&worker, &stored.cid),
        ["Report"],
        "members accept the records of a lost one"
    );
    ok("new-worker", "repo import worker.export");
    master.json_line(&format!("cluster remove {lost_worker} --force"));

    until_copied("all pins have their copies", || {
        listed(&master, "--state pinned") == listed(&master, "")
    });

    for node in [&master, &worker] {
        for cid in own_pins(node).lines() {
            node.ok(&["pin", "rm", cid]);
        }
        node.ok(&["repo", "gc"]);
    }

    assert_restored(&master, &stored);
    assert_eq!(weights(&worker, "net@production"), "first");
    assert_eq!(listed(&master, "--name archive"), [pinned.as_str()]);
    assert_eq!(
        worker.ok(&["--offline", "cat", &pinned]),
        b"only on the worker"
    );
    assert!(backup_output.contains("repo export") && export_output.contains("cluster backup"));
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_spread_version_that_is_newer_than_the_backup_comes_back_from_the_exports() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let ok = |repo: &str, line: &str| printed(on_repo(folder.path(), repo, line), 0);
    let names = ["w0", "w1", "w2"];
    let small = [("IPFS_KIT_STORAGE_MAX", "32MiB")];

    let master = founder(&at("master"), &[]);
    master.json_line("cluster config set pins.target_copies 1");
    let workers = names.map(|name| worker(&master, name, &small));
    await_capacities(&master);
    ok("master", "cluster backup monday.cluster");

    fs::create_dir(at("files")).unwrap();
    for number in 0..20 {
        fs::write(at(&format!("files/{number}")), data(number, 1)).unwrap();
    }
    ok("master", "dataset push large files");
    for (name, worker) in names.iter().zip(&workers) {
        assert!(disk(worker) < 20 << 20, "the version is not spread");
        ok(name, "dataset ls");
        ok(name, &format!("repo export {name}.export"));
    }
    let lost = workers.each_ref().map(|it| it.peer.clone()).join(" ");
    for member in workers.into_iter().chain([master]) {
        fs::remove_dir_all(member.kill()).unwrap();
    }

    ok("master", "cluster restore monday.cluster");
    let master = lone(&at("master"), &[]);
    ok("master", &format!("cluster remove {lost} --force"));
    let workers = names.map(|name| worker(&master, name, &small));
    await_capacities(&master);
    let is_healthy = || {
        master
            .run(&["cluster", "status", "--check"])
            .status
            .success()
    };
    until("the empty cluster is healthy", is_healthy);

    let messages = ["w0", "w1"].map(|name| ok(name, &format!("repo import {name}.export")));
    until("a version without its files is unhealthy", || !is_healthy());
    for message in messages {
        assert!(message.contains("no complete copy yet"), "{message}");
    }

    ok("w2", "repo import w2.export");
    until_copied("the version has its copies", is_healthy);
    for worker in &workers {
        for cid in own_pins(worker).lines() {
            worker.ok(&["pin", "rm", cid]);
        }
    }
    master.json_line("cluster gc");

    // A node without a cluster puts the version together too.
    ok("alone", "init");
    let messages = names.map(|name| ok("alone", &format!("repo import {name}.export")));
    let warns = messages.map(|message| message.contains("no complete copy yet"));
    assert_eq!(warns, [true, true, false]);

    for repo in ["master", "alone"] {
        ok(repo, &format!("dataset pull large -o {repo}.pulled"));
        for number in 0..20 {
            assert!(fs::read(at(&format!("{repo}.pulled/{number}"))).unwrap() == data(number, 1));
        }
    }
}
