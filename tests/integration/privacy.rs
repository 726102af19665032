//! A cluster's privacy across switches, restarts, restores and departures.

use std::{fs, path::Path};

use crate::common::{Cluster, Daemon, Start, binary, until};

fn add(daemon: &Daemon, text: &str) -> String {
    let file = daemon.repo.with_extension("txt");
    fs::write(&file, text).unwrap();
    daemon
        .text(&["add", "-Q", file.to_str().unwrap()])
        .trim()
        .to_owned()
}

fn await_privacy(daemon: &Daemon, privacy: &str) {
    daemon.status_when(privacy, |status| status["privacy"] == privacy);
}

fn start(repo: &Path, is_private: Option<&str>) -> Daemon {
    let env = Vec::from_iter(is_private.map(|value| ("IPFS_KIT_CLUSTER_PRIVATE", value)));
    Daemon::start(
        repo,
        &Start {
            namespace: "privacy",
            env,
            ..Start::default()
        },
    )
}

fn assert_withheld(holder: &Daemon, outsider: &Daemon, cid: &str) {
    outsider.ok(&["connect", &holder.address()]);
    assert!(
        outsider
            .fails(&["cat", cid, "--timeout", "1s"])
            .contains("not found")
    );
}

/// Makes the cluster private.
fn close(master: &Daemon) {
    master.status_when("the feature level has risen", |status| {
        status["feature_level"].as_u64() >= Some(6)
    });
    master.ok(&["cluster", "config", "set", "cluster.private", "true"]);
}

#[test]
fn a_running_cluster_closes_and_opens_again() {
    let cluster = Cluster::start_public(1, 1);
    let master = &cluster.masters[0];
    let worker = &cluster.workers[0];
    let outsider = start(&master.repo.with_file_name("outsider"), None);
    await_privacy(worker, "topics");

    close(master);
    await_privacy(worker, "private");
    let secret = add(worker, "salaries");
    assert_eq!(cluster.leecher.ok(&["cat", &secret]), b"salaries");
    assert_withheld(worker, &outsider, &secret);

    let public = add(&outsider, "public");
    assert!(
        worker
            .fails(&["cat", &public, "--timeout", "1s"])
            .contains("pin add --outside")
    );
    worker.ok(&["pin", "add", "--outside", &public]);
    assert_eq!(master.ok(&["cat", &public]), b"public");

    assert!(
        master
            .fails(&["cluster", "config", "rollback", "0"])
            .contains("would open")
    );
    let refusal = master.fails_line("cluster config set cluster.private default");
    assert!(refusal.contains("cluster.private false"), "{refusal}");
    master.ok(&["cluster", "config", "set", "cluster.private", "false"]);
    await_privacy(worker, "topics");
    assert_eq!(outsider.ok(&["cat", &secret]), b"salaries");

    master.ok(&[
        "cluster",
        "config",
        "set",
        "cluster.private_topics",
        "false",
    ]);
    await_privacy(worker, "open");
    assert!(
        String::from_utf8(worker.run(&["doctor"]).stdout)
            .unwrap()
            .contains("cluster.private_topics true")
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_former_member_stays_closed_until_its_own_setting_opens_it() {
    let cluster = Cluster::start(1, 0);
    let outsider = start(&cluster.leecher.repo.with_file_name("outsider"), None);
    await_privacy(&cluster.leecher, "private");
    let secret = add(&cluster.leecher, "salaries");
    cluster.leecher.ok(&["cluster", "leave"]);

    let former = start(&cluster.leecher.kill(), None);
    assert_withheld(&former, &outsider, &secret);

    let opened = start(&former.stop(), Some("false"));
    outsider.ok(&["connect", &opened.address()]);
    assert_eq!(outsider.ok(&["cat", &secret]), b"salaries");
}

#[test]
fn a_cluster_that_was_founded_privately_is_restored_privately() {
    let folder = tempfile::tempdir().unwrap();
    let master = start(&folder.path().join("master"), Some("true"));
    master.ok(&["cluster", "init"]);
    master.ok(&["cluster", "config", "set", "pins.repair_delay", "1m"]);
    master.ok(&["cluster", "config", "rollback", "0"]);
    let backup = folder.path().join("backup");
    master.ok(&["cluster", "backup", backup.to_str().unwrap()]);
    master.kill();

    let repo = folder.path().join("restored");
    let restoring = binary()
        .arg("--repo")
        .arg(&repo)
        .args(["cluster", "restore"])
        .arg(&backup)
        .output();
    assert!(
        restoring.as_ref().unwrap().status.success(),
        "{restoring:?}"
    );
    let restored = start(&repo, None);
    assert_eq!(restored.json(&["cluster", "status"])["privacy"], "private");
    until("the mark is saved", || {
        repo.join("cluster/private").exists()
    });
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_private_node_in_a_public_cluster_withholds_its_content_and_opens_an_alert() {
    let folder = tempfile::tempdir().unwrap();
    let master = start(&folder.path().join("master"), None);
    master.ok(&["cluster", "init", "--public"]);
    let private = Start {
        env: vec![("IPFS_KIT_CLUSTER_PRIVATE", "true")],
        ..Start::in_namespace("privacy")
    };
    let worker = master.admit(&folder.path().join("worker"), "worker", private);

    master.status_when("the leader warns", |status| {
        status["warnings"]
            .to_string()
            .contains("its cluster is not")
    });
    let secret = add(&worker, "salaries");
    assert_withheld(&worker, &master, &secret);

    close(&master);
    assert_eq!(master.ok(&["cat", &secret]), b"salaries");
}
