//! Zones, capacities and the scrub.

use std::os::unix::fs::FileExt;

use super::*;
use crate::common::{http, retry_loudly, until, with_role};

/// One key of each complete copy of a pin, sorted.
fn complete(daemon: &Daemon, cid: &str, key: &str) -> Vec<String> {
    let reply = http(
        daemon,
        &format!("GET /api/v2/cluster/pins/status?cid={cid}"),
        &[],
        "",
    )
    .2;
    let status: Value = serde_json::from_str(&reply).unwrap();

    let copies = status["copies"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|copy| copy["state"] == "pinned");
    let mut values =
        Vec::from_iter(copies.map(|copy| copy[key].as_str().unwrap_or_default().to_owned()));
    values.sort();
    values
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn losing_a_whole_zone_loses_no_pin() {
    let folder = tempfile::tempdir().unwrap();
    let zone = |name| [("IPFS_KIT_NODE_ZONE", name)];
    let leader = founder(&folder.path().join("master-a"), &zone("a"));
    leader.json_line("cluster config set pins.repair_delay 1");
    let masters = ["b", "c"].map(|name| member(&leader, name, "master", &zone(name)));
    // Without zones, half of the pins would have both copies on these.
    let doomed = ["a1", "a2", "a3"].map(|name| member(&leader, name, "worker", &zone("a")));
    let _survivor = member(&leader, "b1", "worker", &zone("b"));
    leader.status_when("all masters vote", |status| {
        with_role(status, "master")
            .iter()
            .all(|m| m["voter"] == true)
    });

    let cids = Vec::from_iter((0..20).map(|n| add(&doomed[0], format!("file {n}"))));
    let pin = Vec::from_iter(
        ["cluster", "pin", "add", "--name", "kept"]
            .into_iter()
            .chain(cids.iter().map(String::as_str)),
    );
    // On a loaded machine the masters may be between two leaders.
    retry_loudly("they are pinned", || doomed[0].run(&pin).status.success());
    for cid in cids.iter() {
        until("both zones have it", || {
            complete(&leader, cid, "zone") == ["a", "b"]
        });
    }

    drop((leader, doomed));
    for (n, cid) in cids.iter().enumerate() {
        until("two other zones have it", || {
            complete(&masters[0], cid, "zone") == ["b", "c"]
        });
        assert_eq!(
            masters[1].ok(&["--offline", "cat", cid]),
            format!("file {n}").as_bytes()
        );
    }
    assert_eq!(listed(&masters[1], "--name kept").len(), cids.len());
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_larger_worker_gets_more_copies() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let [_small, large] = ["16MiB", "256MiB"]
        .map(|size| member(&master, size, "worker", &[("IPFS_KIT_STORAGE_MAX", size)]));

    let cids = Vec::from_iter((0..60).map(inline));
    master.json_line(&format!("cluster pin add {} --copies 1", cids.join(" ")));
    until("it has most", || {
        cids.iter()
            .filter(|cid| complete(&master, cid, "peer") == [large.peer.as_str()])
            .count()
            >= 48
    });
}

fn scrub_counter(daemon: &Daemon, name: &str) -> u64 {
    daemon
        .metric(&format!("ipfs_kit_scrub_{name}_total"))
        .unwrap()
}

#[test]
fn the_scrub_repairs_a_copy_that_nobody_reads_within_its_rate() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let began = ipfs_kit::base::time::now();
    let env = [
        ("IPFS_KIT_STORAGE_SCRUB_INTERVAL", "1s"),
        ("IPFS_KIT_STORAGE_SCRUB_RATE", "300kB"),
    ];
    let worker = member(&master, "worker", "worker", &env);

    let bytes = Vec::from_iter((0..150_000u32).flat_map(u32::to_be_bytes));
    let cid = add(&worker, &bytes);
    worker.json_line(&format!("cluster pin add {cid}"));
    until("both have it", || {
        complete(&master, &cid, "peer").len() == 2
    });

    let segment = std::fs::File::options()
        .write(true)
        .open(worker.repo.join("blocks/00000001.seg"))
        .unwrap();
    segment.write_all_at(b"damage", 100_000).unwrap();
    until("it is repaired", || {
        scrub_counter(&worker, "repaired_blocks") == 1
    });

    master.kill();
    assert_eq!(
        (
            scrub_counter(&worker, "damaged_blocks"),
            worker.ok(&["--offline", "cat", &cid]) == bytes
        ),
        (1, true)
    );
    worker.ok(&["repo", "verify"]);

    let passes = scrub_counter(&worker, "passes");
    let hashed = scrub_counter(&worker, "bytes");
    until("the pass ends", || {
        scrub_counter(&worker, "passes") > passes
    });
    assert!(began.elapsed().as_secs_f64() >= 1.0 + hashed as f64 / 300_000.0);
}
