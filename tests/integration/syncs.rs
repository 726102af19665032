//! Many small files, blocks, tasks and pins on a slow disk: they share their syncs. An idle daemon
//! makes none.

use std::{fs, path::PathBuf, process::Child, time::Duration};

use serde_json::json;

use ipfs_kit_base::{Block, Codec, Hash};

use crate::common::{Cluster, Daemon, FORM, JSON, Start, form, http, loudly, program, until};

const ITEMS: usize = 96;
const CLOSING: &[u8] = b"--xyz--\r\n";

/// Delays every sync of a daemon by 100 ms, and lists them.
struct SlowDisk {
    tracer: Child,
    log: PathBuf,
}

impl SlowDisk {
    fn of(daemon: &Daemon) -> Option<SlowDisk> {
        let log = daemon.repo.with_extension("syncs");
        match daemon.delay_syncs(Duration::from_millis(100), None, &log) {
            Ok(tracer) => Some(SlowDisk { tracer, log }),
            Err(why) => {
                loudly(&format!(
                    "SKIPPED: no sync can be delayed on this machine: {why}"
                ));
                None
            }
        }
    }

    /// A line with the file's path for each sync so far.
    fn syncs(&self) -> Vec<String> {
        let log = fs::read_to_string(&self.log).unwrap();
        log.lines()
            .filter(|line| line.contains("fdatasync("))
            .map(Into::into)
            .collect()
    }

    /// The number of syncs during `run`.
    fn count(&self, run: impl FnOnce()) -> usize {
        let before = self.syncs().len();
        run();
        self.syncs().len() - before
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        let _ = self.tracer.kill();
        let _ = self.tracer.wait();
    }
}

/// Adds a folder of [`ITEMS`] files; returns its CID and theirs.
fn add_items(daemon: &Daemon) -> (String, Vec<String>) {
    let folder = tempfile::tempdir().unwrap();
    for n in 0..ITEMS {
        fs::write(folder.path().join(n.to_string()), item("input", n)).unwrap();
    }
    let cid = |of: &serde_json::Value| of["cid"].as_str().unwrap().to_owned();
    let root = cid(&daemon.json(&["add", "-r", folder.path().to_str().unwrap()]));
    let files = daemon.json(&["ls", &root])["entries"]
        .as_array()
        .unwrap()
        .iter()
        .map(cid)
        .collect();
    (root, files)
}

/// A JSON string that no other item has.
fn item(round: &str, n: usize) -> Vec<u8> {
    format!("\"{round} {n}\"").into_bytes()
}

/// A CAR archive with one block, which is its root.
fn archive(data: Vec<u8>) -> Vec<u8> {
    let cid = Block::new(Codec::Raw, Hash::Sha2_256, data.clone())
        .unwrap()
        .cid()
        .to_bytes();
    let header = [
        b"\xa2\x65roots\x81\xd8\x2a\x58\x25\x00",
        &cid[..],
        b"\x67version\x01",
    ]
    .concat();
    [
        &[header.len() as u8],
        &header[..],
        &[(cid.len() + data.len()) as u8],
        &cid,
        &data,
    ]
    .concat()
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn the_items_of_one_command_share_syncs() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(&folder.path().join("repo"), &Start::default());
    let Some(disk) = SlowDisk::of(&daemon) else {
        return;
    };
    let mut counts = Vec::new();

    for route in [
        "add?pin=true",
        "block/put?pin=true",
        "dag/put?pin=true",
        "dag/import",
    ] {
        let part = |n| {
            let data = if route == "dag/import" {
                archive(item(route, n))
            } else {
                item(route, n)
            };
            form(&format!("{n}"), &data)
                .strip_suffix(CLOSING)
                .unwrap()
                .to_vec()
        };
        let body: Vec<u8> = (0..ITEMS)
            .flat_map(part)
            .chain(CLOSING.iter().copied())
            .collect();
        let count = disk.count(|| {
            let (status, _, reply) = http(&daemon, &format!("POST /api/v0/{route}"), &[FORM], body);
            assert_eq!(
                (status, reply.lines().count()),
                (200, ITEMS),
                "{route}: {reply}"
            );
        });
        counts.push((route, count));
    }

    let files: Vec<String> = (0..ITEMS)
        .map(|n| folder.path().join(n.to_string()).display().to_string())
        .collect();
    for (n, file) in files.iter().enumerate() {
        fs::write(file, item("file", n)).unwrap();
    }
    let args: Vec<&str> = std::iter::once("add")
        .chain(files.iter().map(String::as_str))
        .collect();
    counts.push(("ipfs-kit add", disk.count(|| drop(daemon.ok(&args)))));

    let pins = daemon.ok(&["pin", "ls", "--type", "recursive", "--quiet"]);
    assert_eq!(
        String::from_utf8(pins).unwrap().lines().count(),
        counts.len() * ITEMS
    );
    assert!(
        counts
            .iter()
            .all(|(_, count)| (2..ITEMS * 2 / 3).contains(count)),
        "syncs for {ITEMS} items: {counts:?}"
    );
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn results_of_tasks_are_durable_and_share_syncs() {
    let folder = tempfile::tempdir().unwrap();
    let settings = folder.path().join("settings.yaml");
    fs::write(&settings, "tasks:\n  parallel: 1\n").unwrap();
    let start = Start {
        extra: vec!["--config", settings.to_str().unwrap()],
        ..Start::default()
    };
    let daemon = Daemon::start(&folder.path().join("repo"), &start);
    let (over, cids) = add_items(&daemon);
    let Some(disk) = SlowDisk::of(&daemon) else {
        return;
    };

    let task = json!({"kind": "hash", "input": cids[0]}).to_string();
    let (status, _, reply) = http(&daemon, "POST /api/v1/tasks/run", &[JSON], task);
    assert_eq!(status, 200, "{reply}");
    let syncs = disk.syncs();
    let first = |file: &str| {
        syncs
            .iter()
            .position(|sync| sync.contains(file))
            .unwrap_or_else(|| panic!("{syncs:?}"))
    };
    assert!(
        first("/blocks/") < first("/repo.journal"),
        "the blocks, then their hold: {syncs:?}"
    );

    let count = disk.count(|| {
        drop(daemon.ok(&[
            "job",
            "run",
            "hash",
            "--over",
            &over,
            "--chunk",
            "1",
            "--parallel",
            "0",
        ]))
    });
    assert!(count < ITEMS, "{count} syncs for {ITEMS} tasks in one slot");
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn dropped_copies_of_pins_share_syncs() {
    let cluster = Cluster::start(1, 1);
    let master = &cluster.masters[0];
    let worker = &cluster.workers[0];
    let (_, cids) = add_items(master);
    let cids: Vec<&str> = cids.iter().map(String::as_str).collect();
    master.ok(&[
        &["cluster", "pin", "add", "--wait", "--copies", "1"],
        &cids[..],
    ]
    .concat());

    let stored = || {
        worker.ok(&["repo", "gc"]);
        worker.text(&["refs", "local"]).lines().count()
    };
    let before = stored();
    let Some(disk) = SlowDisk::of(worker) else {
        return;
    };

    master.ok(&[&["cluster", "pin", "rm"], &cids[..]].concat());
    until("the worker has dropped its copies", || {
        stored() + ITEMS <= before
    });

    let count = disk
        .syncs()
        .iter()
        .filter(|sync| sync.contains("/repo.journal"))
        .count();
    assert!(
        (1..ITEMS / 2).contains(&count),
        "{count} syncs for {ITEMS} copies"
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn an_idle_daemon_leaves_the_disk_alone() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(&folder.path().join("repo"), &Start::default());
    add_items(&daemon);

    let log = folder.path().join("writes");
    let calls = "trace=fsync,fdatasync,sync_file_range,pwrite64";
    let is_quiet = || {
        let mut watch = program("timeout");
        watch.args(["4", "strace", "-f", "-e", calls, "-e", "signal=none", "-o"]);
        watch.arg(&log).args(["-p", &daemon.child.id().to_string()]);

        let said = watch.output().ok()?.stderr;
        let log = fs::read_to_string(&log).ok()?;
        let was_watched = String::from_utf8_lossy(&said).contains("attached");
        was_watched.then(|| !log.contains('('))
    };

    if is_quiet().is_none() {
        return loudly("SKIPPED: strace does not work here");
    }
    until("four seconds without a write", || is_quiet().unwrap());
}
