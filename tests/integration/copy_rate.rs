//! `pins.copy_rate` limits the bytes that a worker fetches at every moment, not only on average.

use std::{fs, path::Path};

use ipfs_kit_base::time;

use crate::common::{Cluster, sample_until};

const RATE: u64 = 2 << 20;
/// A quarter of a second at the rate, and two blocks.
const BURST: u64 = 1 << 20;
const CHUNK: usize = 256 << 10;

/// Writes `chunks` chunks that no other file has.
fn write(file: &Path, chunks: usize) {
    let chunk = |n| {
        format!("{file:?} {n}")
            .into_bytes()
            .into_iter()
            .cycle()
            .take(CHUNK)
    };
    fs::write(file, (0..chunks).flat_map(chunk).collect::<Vec<_>>()).unwrap();
}

/// Pins each entry of `folder`, and watches the worker until it has `chunks` chunks. A slow machine
/// only fetches less.
fn assert_copied_within_rate(folder: &Path, chunks: usize) {
    let cluster = Cluster::start(1, 1);
    let master = &cluster.masters[0];
    let worker = &cluster.workers[0];
    master.ok(&[
        "cluster",
        "config",
        "set",
        "pins.copy_rate",
        &RATE.to_string(),
    ]);

    let root = master.json(&["add", "-r", folder.to_str().unwrap()]);
    let entries = master.text(&["refs", root["cid"].as_str().unwrap()]);

    let began = time::now();
    master.ok(&["cluster", "pin", "add"]
        .into_iter()
        .chain(entries.lines())
        .collect::<Vec<_>>());

    sample_until("the copies", || {
        let received = worker.json(&["bitswap", "stat"])["bytes_received"]
            .as_u64()
            .unwrap();
        let elapsed = time::now() - began;
        assert!(
            received <= BURST + RATE * elapsed.as_millis() as u64 / 1_000,
            "{received} bytes in {elapsed:?}"
        );
        received >= (chunks * CHUNK) as u64
    });
}

#[test]
fn pins_of_one_block_do_not_arrive_in_a_burst() {
    let folder = tempfile::tempdir().unwrap();
    for n in 0..32 {
        write(&folder.path().join(n.to_string()), 1);
    }
    assert_copied_within_rate(folder.path(), 32);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn large_files_behind_small_ones_do_not_arrive_in_a_burst() {
    let folder = tempfile::tempdir().unwrap();
    for pin in ["a", "b"].map(|name| folder.path().join(name)) {
        fs::create_dir(&pin).unwrap();
        for n in 0..100 {
            fs::write(pin.join(n.to_string()), n.to_string()).unwrap();
        }
        write(&pin.join("large"), 16);
    }
    assert_copied_within_rate(folder.path(), 32);
}
