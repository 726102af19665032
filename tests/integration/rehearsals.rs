//! Restores of a state while its cluster, or some of its members, still run.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::process::Signal;

use crate::common::{Daemon, Start, ok_on, text, until, within, write_file};

/// Restores a backup of the master's state into a new repo.
fn restore(master: &Daemon, options: &[&str]) -> PathBuf {
    let backup = master.repo.with_file_name("backup");
    let backup = backup.to_str().unwrap();
    master.ok(&["cluster", "backup", backup]);

    let repo = master.repo.with_file_name("spare");
    ok_on(&repo, &[&["cluster", "restore", backup], options].concat());
    repo
}

fn found(folder: &Path) -> Daemon {
    Daemon::found(&folder.join("master"), &Start::default())
}

fn has_alert(member: &Daemon, name: &str) -> bool {
    let output = member.run(&["cluster", "alerts", "--format", "json"]);
    String::from_utf8_lossy(&output.stdout).contains(name)
}

#[test]
fn a_restore_of_a_running_cluster_starts_only_if_it_is_repeated_after_that_has_stopped() {
    let folder = tempfile::tempdir().unwrap();
    let master = found(folder.path());
    let spare = restore(&master, &[]);

    let refusal = Daemon::try_start(&spare, &Start::default()).err().unwrap();
    assert!(refusal.contains("still running"), "{refusal}");
    assert!(refusal.contains(&master.peer), "{refusal}");

    // The master may only be restarting.
    master.stop();
    let refusal = Daemon::try_start(&spare, &Start::default()).err().unwrap();
    assert!(refusal.contains("still running"), "{refusal}");

    let backup = folder.path().join("backup");
    ok_on(&spare, &["cluster", "restore", backup.to_str().unwrap()]);
    let restored = Daemon::start(&spare, &Start::default());
    restored.status_when("it leads", |status| status["leader"].is_string());
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_rehearsal_has_the_saved_state_and_no_say_over_the_saved_members() {
    let folder = tempfile::tempdir().unwrap();
    let master = found(folder.path());
    let worker = master.admit(&folder.path().join("worker"), "worker", Start::default());
    let file = write_file(&folder.path().join("file"), "content");
    let cid = text(&master.json(&["add", "--no-pin", &file])["cid"]);
    master.json_line(&format!("cluster pin add {cid} --name kept --wait"));
    let id = master.json_line("cluster status")["cluster"].clone();

    let rehearsal = Daemon::start(&restore(&master, &["--rehearse"]), &Start::default());
    let status = rehearsal.status_when("it leads", |status| status["leader"].is_string());
    assert_ne!(status["cluster"], id);
    assert_eq!(
        rehearsal.json_line("cluster pin ls")["pins"][0]["name"],
        "kept"
    );

    rehearsal.ok(&["swarm", "connect", &worker.address()]);
    rehearsal.ok(&["cluster", "rm", &worker.peer, "--force"]);
    rehearsal.ok(&["task", "submit", "noop", "--wait"]);

    let status = worker.json_line("cluster status");
    assert_eq!(status["leader"], master.peer.as_str());
    assert!(!has_alert(&master, "cluster-duplicated"));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_worker_does_not_follow_a_master_that_has_contradicted_its_own() {
    let folder = tempfile::tempdir().unwrap();
    let master = found(folder.path());
    let [witness, absent] = ["witness", "absent"]
        .map(|name| master.admit(&folder.path().join(name), "worker", Start::default()));
    let spare = restore(&master, &[]);
    let absent = absent.stop();

    // The restored master cannot reach the real one when it starts.
    master.signal(Signal::STOP);
    let restored = Daemon::start(&spare, &Start::default());
    master.signal(Signal::CONT);
    for member in [&master, &witness] {
        restored.ok(&["swarm", "connect", &member.address()]);
    }

    for leader in [&master, &restored] {
        until("the alert opens", || {
            has_alert(leader, "cluster-duplicated")
        });
    }
    let membership = witness.repo.join("cluster/member.cbor");
    until("the worker has saved the rival", || {
        String::from_utf8_lossy(&std::fs::read(&membership).unwrap()).contains("rivals")
    });

    // The worker that has never met both searches later than the witness, and moves.
    master.stop();
    let workers = [witness.stop(), absent].map(|repo| Daemon::start(&repo, &Start::default()));
    for worker in &workers {
        worker.ok(&["swarm", "connect", &restored.address()]);
    }
    let follows_restored = |worker: &Daemon| {
        let status = worker.run(&["cluster", "status", "--format", "json"]);
        String::from_utf8_lossy(&status.stdout).contains(&restored.peer)
    };
    let [witness, absent] = &workers;
    within(Duration::from_secs(180), "a worker moves", || {
        follows_restored(absent).then_some(())
    });
    assert!(!follows_restored(witness));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_worker_names_the_new_key_when_an_earlier_state_is_restored() {
    let folder = tempfile::tempdir().unwrap();
    let master = found(folder.path());
    let worker = master.admit(&folder.path().join("worker"), "worker", Start::default());
    let spare = restore(&master, &[]);

    master.ok(&["cluster", "rekey", "--confirm"]);
    let id = master.json_line("cluster status")["cluster"].clone();
    worker.status_when("the worker has the key", |status| status["cluster"] == id);
    let swarm = master.swarm[0].clone();
    master.stop();

    // A join address without a peer ID leads to whichever master listens there.
    let start = Start {
        swarm: &swarm,
        ..Start::default()
    };
    let restored = Daemon::start(&spare, &start);
    restored.status_when("it leads", |status| status["leader"].is_string());
    let start = Start {
        env: vec![("IPFS_KIT_CLUSTER_JOIN", &swarm)],
        ..Start::default()
    };
    let worker = Daemon::start(&worker.stop(), &start);
    until("the doctor names the cause", || {
        let output = worker.run(&["doctor"]);
        String::from_utf8_lossy(&output.stdout).contains("a key from before")
    });
}
