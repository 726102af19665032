//! Datasets and models: versions, aliases, lineage, and their way to other members.

mod agreement;
mod copies;
mod follow;
mod hub;
mod poor_links;
mod references;
mod undo;
mod update;
mod upgrade;

use std::{fs, path::Path};

use serde_json::{Value, json};

use crate::common::{Cluster, Daemon, JSON, Start, binary, eventually, http, until};

/// A folder with a large file that never changes, and a note.
fn files(parent: &Path, note: &str) -> String {
    let folder = parent.join(note);
    fs::create_dir_all(folder.join("deep")).unwrap();
    fs::write(
        folder.join("deep/weights"),
        (0..60_000).map(|n| n.to_string()).collect::<String>(),
    )
    .unwrap();
    fs::write(folder.join("note"), note).unwrap();
    folder.to_str().unwrap().into()
}

fn pulled_note(daemon: &Daemon, reference: &str) -> String {
    let out = tempfile::tempdir().unwrap();
    daemon.ok(&[
        "model",
        "pull",
        reference,
        "-o",
        out.path().to_str().unwrap(),
    ]);
    fs::read_to_string(out.path().join("note")).unwrap()
}

fn alone(parent: &Path, name: &str) -> Daemon {
    Daemon::start(&parent.join(name), &Start::default())
}

/// Starts a worker of the built binary, or of another `program`.
fn join(parent: &Path, name: &str, master: &Daemon, program: &str) -> Daemon {
    let start = Start {
        program,
        ..Start::default()
    };
    let worker = master.admit(&parent.join(name), "worker", start);

    master.status_when("the worker is alive", |status| {
        status["members"]
            .as_array()
            .unwrap()
            .iter()
            .any(|one| one["peer"] == *worker.peer && one["state"] == "alive")
    });
    worker
}

/// Whether a node has a version's note after a garbage collection.
fn note_is_stored(daemon: &Daemon, version: &Value) -> bool {
    daemon.ok(&["repo", "gc"]);
    daemon
        .run(&[
            "cat",
            "--offline",
            &format!("{}/note", version["cid"].as_str().unwrap()),
        ])
        .status
        .success()
}

fn references(daemon: &Daemon, name: &str) -> Vec<Value> {
    let log = daemon.json(&["model", "log", name]);
    log["versions"]
        .as_array()
        .unwrap()
        .iter()
        .map(|version| version["reference"].clone())
        .collect()
}

#[test]
fn versions_share_files_and_outlast_a_collection_and_a_kill() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = alone(folder.path(), "repo");
    let one = files(folder.path(), "one");
    let two = files(folder.path(), "two");

    let data = daemon.json(&["dataset", "push", "net", &format!("{one}/note")]);
    assert_eq!(
        daemon.ok(&["cat", &format!("{}/note", data["cid"].as_str().unwrap())]),
        b"one"
    );

    let push = [
        "model",
        "push",
        "net",
        &one,
        "--from",
        "dataset:net",
        "--metric",
        "loss=2e-05",
        "--alias",
        "best",
    ];
    let first = daemon.json(&push);
    assert_eq!(
        first["sources"],
        json!([{"cid": data["id"], "reference": "dataset:net@1"}])
    );
    assert_eq!(
        (&first["version"], &first["metrics"]),
        (&json!(1), &json!({"loss": 2e-05}))
    );
    assert_eq!(
        daemon.json(&push),
        first,
        "a repeated push is no new version"
    );
    assert_eq!(
        daemon.json(&["meta", "query", "metrics.loss<0.001"])["records"][0]["cid"],
        first["id"]
    );

    let blocks = || {
        daemon
            .ok(&["refs", "local"])
            .split(|byte| *byte == b'\n')
            .count()
    };
    let before = blocks();
    assert_eq!(
        daemon.json(&[
            "model", "push", "net", &two, "-m", "\x1b[2J", "--alias", "best"
        ])["version"],
        2
    );
    assert_eq!(
        blocks() - before,
        3,
        "the note, its folder and the manifest"
    );
    assert!(!daemon.ok(&["model", "log", "net"]).contains(&0x1b));

    assert_eq!(
        daemon.json(&["model", "push", "Net", first["cid"].as_str().unwrap()])["version"],
        1
    );
    assert_eq!(pulled_note(&daemon, "net@best"), "two");
    daemon.ok(&["model", "tag", "net@1", "best"]);

    daemon.ok(&["repo", "gc"]);
    let daemon = Daemon::start(&daemon.kill(), &Start::default());
    assert_eq!(
        ["net", "model:net@1", "net@best"].map(|name| pulled_note(&daemon, name)),
        ["two", "one", "one"]
    );

    let listed = daemon.json(&["model", "ls"])["versions"].take();
    assert_eq!(
        Vec::from_iter(
            listed
                .as_array()
                .unwrap()
                .iter()
                .map(|one| &one["reference"])
        ),
        ["model:Net@1", "model:net@2"]
    );

    daemon.ok(&["model", "tag", "net", "best", "--remove"]);
    assert_eq!(
        daemon.json(&["model", "log", "net"])["moves"]
            .as_array()
            .unwrap()
            .len(),
        4
    );

    for (args, why) in [
        (&["pull", "net@best"][..], "no such alias"),
        (&["pull", "net@3"], "no such version"),
        (&["pull", "net", "-o", &one], "exists and is not empty"),
        (&["log", "other"], "there is no model 'other'"),
        (&["log", "../n*"], "invalid name"),
        (&["push", "net", &one, "--from", "net"], "invalid source"),
    ] {
        let error = daemon.fails(&[&["model"], args].concat());
        assert!(error.contains(why), "{args:?}: {error}");
    }
}

#[test]
fn other_members_continue_a_history_and_keep_its_files() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(1, 1);
    let master = &cluster.masters[0];
    let worker = cluster.workers.remove(0);

    let first = worker.json(&[
        "model",
        "push",
        "acme/net",
        &files(folder.path(), "one"),
        "--alias",
        "best",
    ]);
    until("the master has the record and a copy", || {
        let copies = master.json(&["cluster", "pin", "status", first["id"].as_str().unwrap()]);
        copies["complete"] == 2 && master.run(&["model", "log", "acme/net"]).status.success()
    });

    assert_eq!(
        master.json(&["model", "push", "acme/net", &files(folder.path(), "two")])["version"],
        2
    );

    worker.kill();
    master.ok(&["repo", "gc"]);
    eventually("the leecher has the alias", || {
        String::from_utf8_lossy(&cluster.leecher.run(&["model", "log", "acme/net"]).stdout)
            .find("(best)")
    });
    assert_eq!(pulled_note(&cluster.leecher, "acme/net@best"), "one");
    assert!(
        cluster
            .leecher
            .fails(&["model", "tag", "acme/net", "mine"])
            .contains("a leecher can only read")
    );
}

#[test]
fn diff_lists_files_metrics_and_parameters() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = alone(folder.path(), "repo");
    let one = files(folder.path(), "one");
    fs::write(format!("{one}/part"), "a file").unwrap();
    daemon.ok(&[
        "model", "push", "net", &one, "--metric", "loss=2", "--metric", "same=1", "--param",
        "old=x",
    ]);

    let three = files(folder.path(), "three");
    fs::create_dir(format!("{three}/part")).unwrap();
    fs::write(format!("{three}/part/empty"), "").unwrap();
    daemon.ok(&[
        "model", "push", "net", &three, "--metric", "loss=0.5", "--metric", "same=1", "--force",
    ]);

    let diff = daemon.json(&["model", "diff", "net@1", "net"]);
    let expected = json!([
        {"path": "note", "from_size": 3, "to_size": 5, "from_mode": null, "to_mode": null},
        {"path": "part", "from_size": 6, "to_size": null, "from_mode": null, "to_mode": null},
        {"path": "part/empty", "from_size": null, "to_size": 0, "from_mode": null, "to_mode": null},
    ]);
    assert_eq!(diff["files"], expected);
    assert_eq!(
        diff["metrics"],
        json!([{"name": "loss", "from": 2.0, "to": 0.5}])
    );
    assert_eq!(
        diff["params"],
        json!([{"name": "old", "from": "x", "to": null}])
    );
    assert_eq!(
        daemon.json(&["model", "diff", "net@2", "net"])["files"],
        json!([])
    );
}

#[test]
fn a_push_names_the_files_that_it_leaves_out() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = alone(folder.path(), "repo");
    let one = files(folder.path(), "one");
    fs::write(format!("{one}/deep/.zarray"), "{}").unwrap();
    fs::write(format!("{one}/deep/.env"), "").unwrap();

    let printed = daemon.run(&["dataset", "push", "grid", &one]).stderr;
    assert!(String::from_utf8_lossy(&printed).contains("left out hidden files: deep/.env;"));
    let pulled = folder.path().join("pulled");
    daemon.ok(&["dataset", "pull", "grid", "-o", pulled.to_str().unwrap()]);
    assert!(pulled.join("deep/.zarray").exists() && !pulled.join("deep/.env").exists());
    assert_eq!(
        daemon.json(&["dataset", "push", "grid", &one, "--hidden"])["warnings"],
        json!([])
    );
}

#[test]
fn a_lone_node_gives_no_number_twice() {
    let folder = tempfile::tempdir().unwrap();
    let here = alone(folder.path(), "repo");
    let one = files(folder.path(), "one");

    let mut numbers = std::thread::scope(|scope| {
        let pushes = ["a", "b", "c", "d"].map(|message| {
            let mut push = binary();
            push.args([
                "--api-url",
                &here.api,
                "model",
                "push",
                "net",
                &one,
                "-m",
                message,
                "--format",
                "json",
            ]);
            scope.spawn(move || {
                serde_json::from_slice::<Value>(&push.output().unwrap().stdout).unwrap()
            })
        });
        pushes.map(|push| push.join().unwrap()["version"].as_u64().unwrap())
    });
    numbers.sort();
    assert_eq!(numbers, [1, 2, 3, 4]);
}

#[test]
fn samples_are_listed_and_read_together() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = alone(folder.path(), "repo");
    let one = files(folder.path(), "one");
    let root = daemon.json(&["add", "-r", &one])["cid"].take();

    let (_, _, page) = http(
        &daemon,
        &format!("GET /api/v2/samples?arg={}", root.as_str().unwrap()),
        &[],
        "",
    );
    let page: Value = page.parse().unwrap();
    let large = fs::read_to_string(format!("{one}/deep/weights")).unwrap();
    assert_eq!(
        (&page["paths"], &page["sizes"]),
        (&json!(["note", "deep/weights"]), &json!([3, large.len()]))
    );

    let read = |cids: Value| {
        let body = json!({"root": root, "cids": cids}).to_string();
        http(&daemon, "POST /api/v2/samples/read", &[JSON], body)
    };
    let cids = &page["cids"];
    assert!(
        read(json!([cids[1], cids[0], "bafkqaaa", cids[1], cids[0]])).2
            == format!("{large}one{large}one")
    );
    assert_eq!(read(json!([root])).0, 400);
}

#[test]
fn queries_take_numbers_with_exponents() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = alone(folder.path(), "repo");
    daemon.ok(&[
        "meta",
        "put",
        "bafkqaaa",
        "--property",
        "rate=0.00001",
        "--property",
        "steps=1000",
    ]);

    for (query, count) in [
        ("rate<2e-05", 1),
        ("rate>2E-5", 0),
        ("steps>=1e3", 1),
        ("steps>1.5e+3", 0),
    ] {
        assert_eq!(
            daemon.json(&["meta", "query", query])["records"]
                .as_array()
                .unwrap()
                .len(),
            count,
            "{query}"
        );
    }
}
