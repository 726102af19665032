//! Zones, capacities and the scrub.

use std::os::unix::fs::FileExt;

use super::*;
use crate::common::{http, until};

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
    let began = ipfs_kit_base::time::now();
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
