//! Reclaiming, the refusal of what cannot fit, and `cluster gc`.

use serde_json::json;

use super::{service::Tenant, *};
use crate::common::{ABSENT, binary, until};

const MIB: u64 = 1 << 20;
const SMALL: (&str, &str) = ("IPFS_KIT_STORAGE_MAX", "8MiB");
const QUICK_RECLAIM: (&str, &str) = ("IPFS_KIT_STORAGE_RECLAIM_AFTER", "1s");

/// Content in which no two chunks are equal, also between seeds.
pub fn data(seed: u8, mebibytes: u64) -> Vec<u8> {
    (0..mebibytes as u8 * 4)
        .map(|chunk| [seed, chunk].repeat(128 << 10))
        .collect::<Vec<_>>()
        .concat()
}

/// The bytes of a daemon's block segments.
pub fn disk(daemon: &Daemon) -> u64 {
    let files = std::fs::read_dir(daemon.repo.join("blocks"))
        .unwrap()
        .flatten();
    let segments = files.filter(|file| {
        file.path()
            .extension()
            .is_some_and(|extension| extension == "seg")
    });
    segments
        .filter_map(|file| file.metadata().ok())
        .map(|metadata| metadata.len())
        .sum()
}

pub fn has(daemon: &Daemon, cid: &str) -> bool {
    daemon.run(&["--offline", "cat", cid]).status.success()
}

pub fn pin(daemon: &Daemon, cid: &str, copies: u8) {
    daemon.json_line(&format!(
        "cluster pin add {cid} --copies {copies} --min-copies {copies} --wait --timeout 40s"
    ));
}

/// Starts a worker, and waits until the master lists it as alive.
pub fn worker(master: &Daemon, name: &str, env: &[(&str, &str)]) -> Daemon {
    let worker = member(master, name, "worker", env);
    master.status_when("the worker is alive", |status| {
        status["members"]
            .as_array()
            .unwrap()
            .iter()
            .any(|it| it["peer"] == worker.peer && it["state"] == "alive")
    });
    worker
}

/// A node outside the cluster that is connected to `members`.
pub fn source(members: &[&Daemon]) -> Daemon {
    let source = lone(&members[0].repo.with_file_name("source"), &[]);
    for member in members {
        source.ok(&["swarm", "connect", &member.address()]);
    }
    source
}

/// Returns when `member` has reclaimed something that was released after this call.
pub fn await_reclaiming(member: &Daemon) {
    let cid = add(member, "a brief pin");
    member.json_line(&format!("cluster pin add {cid}"));
    member.json_line(&format!("cluster pin rm {cid}"));
    until("the brief pin is reclaimed", || !has(member, &cid));
}

#[test]
fn released_copies_and_uploads_go_and_users_content_stays() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[QUICK_RECLAIM]);
    let worker = worker(&master, "worker", &[QUICK_RECLAIM]);

    // A file that shares blocks, and two that are blocks of the pin.
    let bytes = data(1, 4);
    let own = [
        add(&worker, &bytes[..512 << 10]),
        add(&worker, &bytes[512 << 10..768 << 10]),
    ];
    let outsider = source(&[&worker]);
    let fetched = add(&outsider, &bytes[768 << 10..1024 << 10]);
    worker.ok(&["cat", &fetched]);
    add(&master, &bytes[768 << 10..1024 << 10]);

    let cid = add(&master, &bytes);
    pin(&master, &cid, 1);
    until("the upload goes", || disk(&master) < MIB);
    assert!(has(&worker, &cid) && has(&master, &fetched));

    master.json_line(&format!("cluster pin rm {cid}"));
    until("the copy goes", || disk(&worker) < 2 * MIB);
    assert!(own.iter().chain([&fetched]).all(|cid| has(&worker, cid)));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn uploads_make_way_for_further_uploads() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[SMALL]);
    let worker = worker(&master, "worker", &[]);

    for seed in 0..6 {
        let cid = add(&master, data(seed, 3));
        pin(&master, &cid, 1);
        assert!(has(&worker, &cid));
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_removed_pin_makes_way_for_the_next() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[SMALL]);
    let source = source(&[&master]);

    for seed in 0..3 {
        let cid = add(&source, data(seed, 6));
        pin(&master, &cid, 1);
        master.json_line(&format!("cluster pin rm {cid}"));
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_pin_that_no_member_can_store_is_refused_unless_its_blocks_repeat() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[SMALL]);
    let worker = worker(&master, "worker", &[SMALL]);
    let source = source(&[&master, &worker]);

    let large = add(&source, data(1, 12));
    master.ok(&["block", "stat", &large]);
    assert!(
        master
            .fails_line(&format!("cluster pin add {large}"))
            .contains("too large for this cluster")
    );
    assert!(listed(&master, "").is_empty());

    pin(&master, &add(&source, vec![0; 12 << 20]), 2);
    master.json_line(&format!("cluster pin add {ABSENT}"));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn an_oversized_pin_fills_no_holder_and_its_wait_fails() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let worker = worker(&master, "worker", &[SMALL]);

    let large = add(&master, data(1, 12));
    let error = master.fails_line(&format!(
        "cluster pin add {large} --copies 2 --min-copies 2 --wait --timeout 30s"
    ));
    assert!(
        error.contains("too few members have space") && error.contains("not enough space"),
        "{error}"
    );
    assert!(disk(&worker) < 2 * MIB);

    pin(&master, &add(&master, data(2, 2)), 2);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_pin_that_hides_its_size_is_fetched_once_and_blocks_no_other() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[SMALL]);
    let source = source(&[&master]);

    let node = folder.path().join("node.json");
    let link = json!({"Hash": {"/": add(&source, data(1, 12))}, "Name": "small", "Tsize": 10});
    std::fs::write(&node, json!({"Links": [link]}).to_string()).unwrap();
    let liar = source.text(&[
        "dag",
        "put",
        "--store-codec",
        "dag-pb",
        node.to_str().unwrap(),
    ]);

    assert!(
        master
            .fails_line(&format!("cluster pin add {liar} --wait --timeout 30s"))
            .contains("storage.max")
    );

    // Asking again does not make an upload of what was fetched.
    master.ok(&["cluster", "pin", "add", liar.trim()]);

    // The fetched blocks stay until that attempt has failed too, so this copy may need a retry.
    let other = add(&source, data(2, 3));
    master.json_line(&format!(
        "cluster pin add {other} --copies 1 --min-copies 1"
    ));
    until("the other pin has its copy", || {
        listed(&master, "--state pinned").contains(&other)
    });

    let error = master.fails_line(&format!("cluster pin add {liar} --wait --timeout 30s"));
    assert!(
        error.contains("not enough space") && disk(&master) < 5 * MIB,
        "{error}"
    );
}

#[test]
fn a_quota_refuses_before_the_content_is_fetched() {
    for start in [lone, founder] {
        let folder = tempfile::tempdir().unwrap();
        let server = start(&folder.path().join("server"), &[]);
        let source = source(&[&server]);
        let tenant = Tenant(&server, token(&server, "ann --max-bytes 1MB"));

        let request = tenant.post("", json!({"cid": add(&source, data(1, 8))}));
        assert!(text(&tenant.wait(&request, "failed")["info"]["status_details"]).contains("quota"));
        assert!(disk(&server) < 2 * MIB);

        let repeated = tenant.post("", json!({"cid": add(&source, vec![0; 4 << 20])}));
        tenant.wait(&repeated, "pinned");
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_tenant_releases_only_what_its_requests_brought() {
    let folder = tempfile::tempdir().unwrap();
    let server = lone(&folder.path().join("server"), &[QUICK_RECLAIM]);
    let source = source(&[&server]);
    let tenant = Tenant(&server, token(&server, "ann"));

    let own = add(&server, data(1, 1));
    let brought = add(&source, data(2, 1));
    for cid in [&own, &brought] {
        let request = tenant.post("", json!({"cid": cid}));
        tenant.wait(&request, "pinned");
        tenant.delete(&request);
    }

    until("the fetched content goes", || !has(&server, &brought));
    assert!(has(&server, &own));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn an_upload_is_held_until_it_is_copied_or_unpinned() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[QUICK_RECLAIM]);
    let _worker = worker(&master, "worker", &[]);
    master.json_line("cluster config set pins.copy_rate 100kB");

    let cid = add(&master, data(1, 12));
    master.json_line(&format!("cluster pin add {cid} --copies 1"));
    assert!(survives_gc(&master, &cid));

    master.json_line("cluster gc");
    await_reclaiming(&master);
    assert!(has(&master, &cid));

    master.json_line(&format!("cluster pin rm {cid}"));
    until("the upload goes", || disk(&master) < MIB);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_partial_copy_goes_after_a_crash_while_another_pin_is_unavailable() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let worker = worker(&master, "worker", &[QUICK_RECLAIM]);
    master.json_line("cluster config set pins.copy_rate 500kB");

    let cid = add(&master, data(1, 12));
    master.json_line(&format!("cluster pin add {cid} {ABSENT}"));
    until("the copy has begun", || disk(&worker) > MIB);
    let repo = worker.kill();
    master.json_line(&format!("cluster pin rm {cid}"));

    let worker = lone(&repo, &[QUICK_RECLAIM]);
    until("the partial copy goes", || disk(&worker) < MIB / 4);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn the_fetched_input_of_a_task_goes() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[QUICK_RECLAIM]);
    let worker = worker(&master, "worker", &[QUICK_RECLAIM]);

    let input = add(&master, data(1, 2));
    let task = master.json_line(&format!("task submit hash {input} --wait"));
    assert!(task.to_string().contains(&worker.peer), "{task}");

    until("the input goes", || disk(&worker) < MIB);
    assert!(has(&master, &input));
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_copy_that_restored_masters_have_forgotten_stays() {
    let folder = tempfile::tempdir().unwrap();
    let lost = founder(&folder.path().join("master"), &[]);
    let swarm = lost.swarm[0].clone();
    let token = lost.join_token("worker");
    let start = Start {
        join: Some((&swarm, &token, "worker")),
        env: vec![QUICK_RECLAIM],
        ..Start::default()
    };
    let worker = Daemon::start(&folder.path().join("worker"), &start);

    let [known, forgotten] = [1, 2].map(|seed| add(&lost, data(seed, 1)));
    let [backup, repo] = ["backup", "restored"].map(|name| folder.path().join(name));
    pin(&lost, &known, 2);
    lost.ok(&["cluster", "backup", backup.to_str().unwrap()]);
    pin(&lost, &forgotten, 2);
    let stopped = worker.kill();
    lost.kill();

    let restored = binary()
        .arg("--repo")
        .arg(&repo)
        .args(["cluster", "restore"])
        .arg(&backup)
        .output()
        .unwrap();
    assert!(restored.status.success(), "{restored:?}");
    let master = Daemon::start(
        &repo,
        &Start {
            swarm: &swarm,
            ..Start::default()
        },
    );
    let worker = Daemon::start(&stopped, &start);
    pin(&master, &known, 2);
    await_reclaiming(&worker);

    master.json_line(&format!("cluster pin rm {known} --all"));
    until("the removed pin goes", || !has(&worker, &known));
    assert!(has(&worker, &forgotten));
    let store = super::classes::store(&master, &worker);
    assert!(store["forgotten_bytes"].as_u64() >= Some(MIB), "{store}");
}

#[test]
fn cluster_gc_collects_on_all_members_and_names_those_that_it_cannot_reach() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let worker = worker(&master, "worker", &[]);
    let kept = add(&master, "pinned");
    pin(&master, &kept, 2);

    let garbage = [&master, &worker].map(|member| add(member, data(1, 2)));
    assert!(worker.fails_line("cluster gc").contains("master"));
    let reply = master.json_line("cluster gc");
    assert_eq!(
        column(&reply["members"], "peer"),
        [master.peer.as_str(), worker.peer.as_str()]
    );
    assert!(
        reply["members"][1]["freed_bytes"].as_u64() > Some(MIB),
        "{reply}"
    );
    assert!(
        [&master, &worker]
            .iter()
            .all(|member| has(member, &kept) && !has(member, &garbage[0]))
    );

    let peer = worker.peer.clone();
    worker.stop();
    let output = master.run(&["cluster", "gc"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains(&peer));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn an_update_that_only_its_uploader_can_store_is_undone() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let _worker = worker(&master, "worker", &[SMALL]);
    let old = add(&master, "old");
    master.json_line(&format!("cluster pin add {old} --name site --wait"));

    let new = add(&master, data(1, 9));
    master.json_line(&format!("cluster pin update {old} {new} --wait"));
    master.json_line(&format!("cluster pin rm {new}"));

    assert_eq!(listed(&master, "--name site"), [old]);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn the_local_input_of_a_removed_job_goes() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[QUICK_RECLAIM]);
    let input = tempfile::tempdir().unwrap();
    std::fs::write(input.path().join("a"), data(1, 2)).unwrap();

    let job = text(
        &master.json_line(&format!(
            "job run hash --over {} --detach",
            input.path().display()
        ))["id"],
    );
    master.json_line(&format!("job wait {job}"));
    assert!(disk(&master) > 2 * MIB);

    master.json_line(&format!("job rm {job}"));
    until("the input goes", || disk(&master) < MIB);
}

#[test]
fn a_push_below_the_minimum_of_copies_moves_no_alias() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    master.json_line("cluster config set pins.min_copies 2");
    let weights = add(&master, "weights");

    assert!(
        master
            .fails_line(&format!("model push net {weights} --alias production"))
            .contains("1 of the 2 copies")
    );
    assert_eq!(master.json_line("model ls")["versions"], json!([]));
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_push_gets_its_copies_while_a_holder_is_away() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let [pusher, lost] = ["pusher", "lost"].map(|name| worker(&master, name, &[]));
    pusher.json_line(&format!("model push net {}", add(&pusher, "first")));
    lost.kill();

    let weights = add(&pusher, "second");
    pusher.json_line(&format!("model push net {weights}"));

    pusher.kill();
    assert!(survives_gc(&master, &weights));
}
