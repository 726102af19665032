//! The classes of stored blocks: which one applies after each command, and what goes first.

use std::fs;

use super::{
    space::{await_reclaiming, data, disk, has, pin, source, worker},
    spread::await_capacities,
    *,
};
use crate::common::{eventually, until, until_copied, write_file};

const MIB: u64 = 1 << 20;
const QUICK_RECLAIM: (&str, &str) = ("IPFS_KIT_STORAGE_RECLAIM_AFTER", "1s");

/// The store of `member` in `cluster usage`.
pub fn store(master: &Daemon, member: &Daemon) -> Value {
    eventually("the member has measured its store", || {
        let usage = master.json_line("cluster usage");
        let members = usage["members"].as_array().unwrap();
        let row = members.iter().find(|row| row["peer"] == member.peer)?;
        Some(row["store"].clone()).filter(Value::is_object)
    })
}

/// Adds a folder of files of 1 MiB without pinning it.
fn add_folder(daemon: &Daemon, seeds: std::ops::Range<u8>) -> String {
    let folder = tempfile::tempdir().unwrap();
    for seed in seeds {
        fs::write(folder.path().join(seed.to_string()), data(seed, 1)).unwrap();
    }
    let added = daemon.json_line(&format!("add -r --pin=false {}", folder.path().display()));
    text(&added["cid"])
}

/// The bytes of a daemon's blocks, without those that wait for compaction.
fn block_bytes(daemon: &Daemon) -> u64 {
    let store = store(daemon, daemon);
    store["used_bytes"].as_u64().unwrap() - store["overhead_bytes"].as_u64().unwrap()
}

fn cid_of(daemon: &Daemon, path: &str) -> String {
    text(&daemon.json(&["files", "stat", path])["cid"])
}

fn await_release(member: &Daemon, cid: &str) {
    until("the member has released its copy", || {
        let why = member.run(&["why", cid, "--format", "json"]).stdout;
        !String::from_utf8_lossy(&why).contains("cluster_copy")
    });
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn the_clusters_content_stays_spare_whichever_command_touches_it() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[QUICK_RECLAIM]);
    let holder = worker(&master, "holder", &[QUICK_RECLAIM]);
    master.json_line("cluster config set pins.target_copies 1");

    let root = add_folder(&master, 0..4);
    master.json_line(&format!("model push net {root}"));
    until("the upload goes", || disk(&master) < MIB);

    // The master fetches each file, and the holder has them all.
    for (name, member) in [("master", &master), ("holder", &holder)] {
        let [pinned, copied] = [0, 1].map(|file| cid_of(member, &format!("/ipfs/{root}/{file}")));
        member.ok(&["pin", "add", &pinned]);
        member.ok(&["files", "cp", &format!("/ipfs/{copied}"), "/copied"]);
        member.ok(&["files", "read", "/copied"]);
        member.ok(&["refs", "-r", &format!("{root}/2")]);

        let out = folder.path().join(format!("{name}-files"));
        member.ok(&["model", "pull", "net", "-o", out.to_str().unwrap()]);
    }

    let pinned = cid_of(&master, &format!("/ipfs/{root}/0"));
    master.json_line("model rm net --all");
    for member in [&master, &holder] {
        until("only the held files stay", || block_bytes(member) < 3 * MIB);
        assert!(has(member, &pinned));
    }

    for member in [&master, &holder] {
        member.ok(&["pin", "rm", &pinned]);
        member.ok(&["files", "rm", "/copied"]);
    }
    for member in [&master, &holder] {
        until("the rest goes", || block_bytes(member) < MIB / 8);
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn the_users_content_stays_when_the_cluster_pins_and_unpins_it() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let worker = worker(&master, "worker", &[QUICK_RECLAIM]);
    let source = source(&[&worker]);

    let parent = add_folder(&worker, 0..1);
    let in_collected = cid_of(&worker, &format!("/ipfs/{parent}/0"));
    worker.ok(&["pin", "add", &in_collected]);
    worker.ok(&["repo", "gc"]);

    let file = write_file(&folder.path().join("file"), "added with a pin");
    let added = text(&worker.json(&["add", &file])["cid"]);
    let fetched = add(&source, "fetched from outside");
    worker.ok(&["pin", "add", &fetched]);

    let file = write_file(&folder.path().join("file"), "written to the files tree");
    worker.ok(&["files", "write", "--create", "/written", &file]);
    let written = cid_of(&worker, "/written");
    worker.ok(&["pin", "add", &written]);
    worker.ok(&["files", "rm", "/written"]);

    let own = [in_collected, added, fetched, written];
    let all = own.join(" ");
    master.json_line(&format!("cluster pin add {all} --copies 1 --wait"));
    master.json_line(&format!("cluster pin rm {all}"));
    own.iter().for_each(|cid| await_release(&worker, cid));
    worker.json_line(&format!("pin rm {all}"));

    await_reclaiming(&worker);
    assert_eq!(own.map(|cid| has(&worker, &cid)), [true; 4]);
}

#[test]
fn what_a_leecher_has_read_gives_way_to_a_write() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let small = [("IPFS_KIT_STORAGE_MAX", "8MiB")];
    let leecher = member(&master, "leecher", "leecher", &small);

    let root = add_folder(&master, 0..10);
    master.json_line(&format!("model push net {root}"));
    for file in 0..10 {
        let cid = cid_of(&master, &format!("/ipfs/{root}/{file}"));
        assert!(leecher.ok(&["cat", &cid]) == data(file, 1));
    }
    assert!(disk(&leecher) > 5 * MIB);

    let written = add(&leecher, data(99, 5));
    assert!(has(&leecher, &written));
}

#[test]
fn a_write_takes_copies_first_and_then_only_the_oldest_removed_pins() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let worker = worker(&master, "worker", &[("IPFS_KIT_STORAGE_MAX", "10MiB")]);

    let removed = [1, 2].map(|seed| add(&master, data(seed, 2)));
    for cid in &removed {
        pin(&master, cid, 1);
        master.json_line(&format!("cluster pin rm {cid}"));
        await_release(&worker, cid);
    }
    let read = add(&master, data(3, 2));
    worker.ok(&["cat", &read]);
    let stored = || [&read, &removed[0], &removed[1]].map(|cid| has(&worker, cid));

    add(&worker, data(4, 3));
    assert_eq!(stored(), [true, true, true]);
    add(&worker, data(5, 2));
    assert_eq!(stored(), [false, true, true]);
    add(&worker, data(6, 2));
    assert_eq!(stored(), [false, false, true]);
}

#[test]
fn usage_accounts_for_every_byte_of_a_member() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let worker = worker(&master, "worker", &[]);

    pin(&master, &add(&master, data(1, 1)), 1);
    add(&worker, data(2, 2));
    worker.ok(&["cat", &add(&master, data(3, 3))]);

    let store = store(&master, &worker);
    let [held, user, spare, overhead] = ["held", "user", "spare", "overhead"]
        .map(|class| store[format!("{class}_bytes")].as_u64().unwrap());
    assert_eq!([held, user, spare].map(|bytes| bytes / MIB), [1, 2, 3]);
    assert_eq!(held + user + spare + overhead, disk(&worker), "{store}");
    assert_eq!(store["used_bytes"], disk(&worker));
    assert!(worker.text(&["cluster", "usage"]).contains("SPARE"));
}

#[test]
fn imported_copies_go_once_they_are_unpinned() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[QUICK_RECLAIM]);
    let worker = worker(&master, "worker", &[]);
    let cid = add(&master, data(1, 1));
    pin(&master, &cid, 1);
    until("the upload goes", || !has(&master, &cid));

    let export = folder.path().join("export");
    worker.ok(&["repo", "export", export.to_str().unwrap()]);
    master.ok(&["repo", "import", export.to_str().unwrap()]);
    assert!(has(&master, &cid));

    master.ok(&["pin", "rm", &cid]);
    until("the imported copy goes", || !has(&master, &cid));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_removed_spread_folder_goes_on_the_worker_that_built_it() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[QUICK_RECLAIM]);
    let small = [("IPFS_KIT_STORAGE_MAX", "32MiB"), QUICK_RECLAIM];
    let workers = ["w0", "w1"].map(|name| worker(&master, name, &small));
    master.json_line("cluster config set pins.target_copies 1");
    await_capacities(&master);
    let await_spread = |cid: &str| {
        until_copied("the parts have their copies", || {
            let status = master.json_line(&format!("cluster pin status {cid}"));
            status["complete"] == 1 && status["parts"].is_object()
        })
    };

    let old = add_folder(&master, 0..18);
    master.json_line(&format!("cluster pin add {old}"));
    await_spread(&old);

    let builder = &workers[0];
    builder.ok(&["files", "mkdir", "/new"]);
    for file in 0..18 {
        builder.json_line(&format!(
            "files cp --lazy /ipfs/{old}/{file} /new/renamed-{file}"
        ));
    }
    let new = cid_of(builder, "/new");
    builder.json_line(&format!("cluster pin add {new}"));
    await_spread(&new);

    builder.ok(&["files", "rm", "-r", "/new"]);
    master.json_line(&format!("cluster pin rm {old} {new} --all"));
    for member in workers.iter().chain([&master]) {
        until("the folders go", || disk(member) < MIB / 2);
    }
}
