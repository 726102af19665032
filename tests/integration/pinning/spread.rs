//! Pins that are larger than any worker, and are kept in parts.

use serde_json::json;

use super::{
    service::Tenant,
    space::{await_reclaiming, data, disk, source, worker},
    *,
};
use crate::common::{COPY_TIMEOUT, until, until_copied, within};

const MIB: u64 = 1 << 20;
const QUICK_RECLAIM: (&str, &str) = ("IPFS_KIT_STORAGE_RECLAIM_AFTER", "1s");
/// Parts then have up to 2 MiB, and pins of more than 16 MiB are spread.
const SMALL: &[(&str, &str)] = &[("IPFS_KIT_STORAGE_MAX", "32MiB"), QUICK_RECLAIM];

fn cluster(folder: &Path, workers: usize) -> (Daemon, Vec<Daemon>) {
    let master = founder(&folder.join("master"), &[QUICK_RECLAIM]);
    let workers: Vec<Daemon> = (0..workers)
        .map(|number| worker(&master, &format!("w{number}"), SMALL))
        .collect();
    await_capacities(&master);
    (master, workers)
}

pub fn await_capacities(master: &Daemon) {
    master.status_when("the cluster can keep parts", |status| {
        status["feature_level"].as_u64() >= Some(6)
    });
    until("all members have told their capacity", || {
        master.json_line("cluster usage")["members"]
            .as_array()
            .unwrap()
            .iter()
            .all(|member| member["disk_total"].is_u64())
    });
}

/// 24 files of 1 MiB, and one of 10 MiB in a subfolder. Returns their paths.
pub fn write_folder(folder: &Path) -> Vec<String> {
    std::fs::create_dir_all(folder.join("deep")).unwrap();
    let mut files: Vec<_> = (0..24)
        .map(|number| (format!("f{number:02}"), data(number, 1)))
        .collect();
    files.push(("deep/large".into(), data(99, 10)));

    for (name, bytes) in files.iter() {
        std::fs::write(folder.join(name), bytes).unwrap();
    }
    files.into_iter().map(|(name, _)| name).collect()
}

fn add_folder(daemon: &Daemon, folder: &Path) -> String {
    let printed = daemon.ok(&["add", "-rQ", "--pin=false", folder.to_str().unwrap()]);
    String::from_utf8(printed).unwrap().trim().into()
}

fn status_with(master: &Daemon, cid: &str, copies: u64) -> Value {
    let what = format!("every part has {copies} copies");
    within(COPY_TIMEOUT, &what, || {
        let status = master.json_line(&format!("cluster pin status {cid}"));
        (status["complete"] == copies && status["parts"].is_object()).then_some(status)
    })
}

fn used(members: &[Daemon]) -> u64 {
    members.iter().map(disk).sum()
}

/// A new node outside the cluster, which is connected to these members only.
fn reader(members: &[Daemon]) -> Daemon {
    let reader = lone(&members[0].repo.with_file_name("reader"), &[]);
    for member in members {
        reader.ok(&["swarm", "connect", &member.address()]);
    }
    reader
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn versions_share_their_parts_and_outlast_a_lost_worker() {
    let folder = tempfile::tempdir().unwrap();
    let (master, mut workers) = cluster(folder.path(), 5);
    let files = folder.path().join("files");
    let names = write_folder(&files);

    let first = add_folder(&master, &files);
    master.json_line(&format!("cluster pin add {first}"));
    assert!(status_with(&master, &first, 2)["parts"]["total"].as_u64() > Some(20));
    assert_eq!(
        [listed(&master, ""), listed(&master, "--state pinned")],
        [[first.clone()], [first.clone()]]
    );
    let usage = master.json_line("cluster usage")["owners"][0].clone();
    assert_eq!(
        (
            usage["roots"].as_u64(),
            usage["bytes"].as_u64().unwrap() / MIB
        ),
        (Some(1), 34)
    );

    // A file is kept by the pin, and cannot be taken from it.
    let inner = text(&master.json_line(&format!("files stat /ipfs/{first}/deep/large"))["cid"]);
    assert_eq!(
        column(
            &master.json_line(&format!("why {inner}"))["cluster"],
            "inside"
        ),
        [first.as_str()]
    );
    let small = text(&master.json_line(&format!("files stat /ipfs/{first}/f03"))["cid"]);
    until("`why` names the holders of a file's own part", || {
        let named = column(
            &master.json_line(&format!("why {small}"))["cluster"][0]["copies"],
            "peer",
        );
        let holders = workers.iter().filter(|worker| named.contains(&worker.peer));
        holders
            .filter(|worker| worker.run(&["--offline", "cat", &small]).status.success())
            .count()
            == 2
    });
    master.run(&["cluster", "pin", "rm", &inner]);
    assert!(
        master
            .fails_line(&format!("cluster pin rm --owner part-of:{first} --all"))
            .contains("change or remove its pins instead")
    );

    std::fs::write(files.join("f07"), data(50, 1)).unwrap();
    let second = add_folder(&master, &files);
    master.json_line(&format!("cluster pin add {second}"));
    status_with(&master, &second, 2);
    let members = master.json_line("cluster usage")["members"].clone();
    let copied: u64 = members
        .as_array()
        .unwrap()
        .iter()
        .map(|member| member["bytes"].as_u64().unwrap())
        .sum();
    assert!(copied < 80 * MIB, "{copied}");
    master.json_line(&format!("cluster pin rm {first}"));
    until("the uploads go", || disk(&master) < 8 * MIB);

    workers.sort_by_key(disk);
    let lost = workers.pop().unwrap();
    let peer = lost.peer.clone();
    lost.kill();
    let parts = status_with(&master, &second, 1)["parts"].clone();
    assert!(
        parts["lacking"].as_u64() > Some(0) && parts["more_at_risk"].is_boolean(),
        "{parts}"
    );
    assert_eq!(parts["at_risk"][0]["copies"], 1);
    let at_risk = column(&parts["at_risk"], "path");
    assert!(
        at_risk
            .iter()
            .any(|path| names.contains(&path[1..].to_owned())),
        "{at_risk:?}"
    );
    assert_eq!(
        listed(&master, "--state under-replicated"),
        [second.as_str()]
    );
    master.status_when("one pin lacks copies", |status| {
        status.to_string().contains("1 pin")
    });

    master.json_line(&format!("cluster remove {peer} --force"));
    status_with(&master, &second, 2);
    master.json_line("cluster gc");
    workers.push(master);
    let reader = reader(&workers);
    for name in &names {
        assert!(
            reader.ok(&["cat", &format!("{second}/{name}")])
                == std::fs::read(files.join(name)).unwrap(),
            "{name}"
        );
    }

    workers[0].json_line(&format!("cluster pin rm {second} --all"));
    until("the space returns", || used(&workers) < 2 * MIB);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_pin_that_hides_its_size_is_cut_when_it_outgrows_its_bound() {
    let folder = tempfile::tempdir().unwrap();
    let (master, workers) = cluster(folder.path(), 4);

    let links: Vec<Value> = (0..12)
        .map(|seed| json!({"/": add(&master, data(seed, 3))}))
        .collect();
    let node = folder.path().join("node.json");
    let hidden: Vec<Value> = links
        .iter()
        .map(|link| json!({"Hash": link, "Name": "", "Tsize": 1}))
        .collect();
    std::fs::write(&node, json!({"Links": hidden}).to_string()).unwrap();
    let root = master.text(&[
        "dag",
        "put",
        "--store-codec",
        "dag-pb",
        node.to_str().unwrap(),
    ]);

    master.json_line(&format!("cluster pin add {root} --copies 1"));
    assert!(status_with(&master, &root, 1)["parts"]["members"].as_u64() > Some(1));

    master.stop();
    let reader = reader(&workers);
    reader.ok(&["pin", "add", root.trim()]);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_whole_copy_stays_until_the_parts_that_replace_it_are_copied() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[QUICK_RECLAIM]);
    master.json_line("cluster config set pins.target_copies 1");
    let bytes = data(1, 36);
    let cid = add(&master, &bytes);
    assert!(
        master.json_line(&format!("cluster pin add {cid} --wait"))["pins"][0]["parts"].is_null()
    );

    let workers: Vec<Daemon> = (0..3)
        .map(|number| worker(&master, &format!("w{number}"), SMALL))
        .collect();
    until_copied("the workers have taken the pin over", || {
        master.ok(&["repo", "gc"]);
        let status = master.json_line(&format!("cluster pin status {cid}"));
        assert!(status["complete"] != 0, "{status}");
        status["parts"].is_object() && disk(&master) < 8 * MIB
    });
    assert!(reader(&workers).ok(&["cat", &cid]) == bytes);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_request_counts_all_its_parts_for_the_quota() {
    let folder = tempfile::tempdir().unwrap();
    let (master, workers) = cluster(folder.path(), 3);
    let source = source(&Vec::from_iter(&workers));
    let tenant = Tenant(&master, token(&master, "ann --max-bytes 30MiB"));

    let cid = add(&source, data(1, 20));
    let pinned = tenant.wait(&tenant.post("", json!({"cid": cid})), "pinned");
    assert_eq!(
        text(&pinned["info"]["dag_size"]).parse::<u64>().unwrap() / MIB,
        20
    );
    status_with(&master, &cid, 2);

    let refused = tenant.wait(
        &tenant.post("", json!({"cid": add(&source, data(2, 20))})),
        "failed",
    );
    assert!(text(&refused["info"]["status_details"]).contains("quota"));
}

/// Pushes 20 MiB in files of 256 KiB, so that the parts have manifests.
fn push_dataset(master: &Daemon, files: &Path) -> Value {
    std::fs::create_dir_all(files).unwrap();
    for (number, chunk) in data(1, 20).chunks(256 << 10).enumerate() {
        std::fs::write(files.join(number.to_string()), chunk).unwrap();
    }
    master.json_line(&format!("dataset push big {}", files.display()))
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn parts_that_move_while_others_are_lost_leave_nothing_behind() {
    let folder = tempfile::tempdir().unwrap();
    let (master, mut workers) = cluster(folder.path(), 2);
    master.json_line("cluster config set pins.target_copies 1");
    let version = push_dataset(&master, &folder.path().join("files"));
    let root = text(&version["cid"]);
    until("the upload goes", || disk(&master) < 2 * MIB);

    // The block above the parts survives.
    workers.sort_by_key(|worker| {
        !worker
            .run(&["--offline", "block", "stat", &root])
            .status
            .success()
    });
    let lost = workers.pop().unwrap();
    let peer = lost.peer.clone();
    lost.kill();
    master.json_line(&format!("cluster remove {peer} --force"));

    let copies = || master.json_line("cluster usage")["members"][1]["roots"].as_u64();
    let before = copies();
    let others = ["x", "y"].map(|name| worker(&master, name, SMALL));
    master.json_line(&format!("cluster drain {}", workers[0].peer));
    until_copied("parts have moved", || {
        copies() < before && used(&others) > 2 * MIB
    });
    await_reclaiming(&workers[0]);

    master.json_line("dataset rm big@1");
    until("the space returns", || used(&workers) + used(&others) < MIB);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_version_follows_its_workers_into_a_new_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let (master, workers) = cluster(folder.path(), 3);
    let id = text(&push_dataset(&master, &folder.path().join("files"))["id"]);
    status_with(&master, &id, 2);
    for worker in workers.iter() {
        worker.json_line("dataset log big");
    }
    master.kill();

    let master = founder(&folder.path().join("new"), &[]);
    let mut returned = Vec::new();
    for (number, old) in workers.into_iter().enumerate() {
        old.json_line("cluster leave --force");
        old.stop();
        returned.push(worker(&master, &format!("w{number}"), &[]));
    }

    until_copied("the version is back", || {
        master.run(&["dataset", "log", "big"]).status.success()
    });
    master.json_line(&format!(
        "dataset pull big -o {}",
        folder.path().join("pulled").display()
    ));
    assert_eq!(
        std::fs::read_dir(folder.path().join("pulled"))
            .unwrap()
            .count(),
        80
    );
}
