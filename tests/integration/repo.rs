//! Tests of `repo` on the command line and `/api/v0`: statistics, garbage collection, storage
//! limit, verification.

use std::path::Path;

use crate::common::{Daemon, Start, ok_on, run_on, text_at, until};
use serde_json::{Value, json};

fn json(repo: &Path, args: &[&str]) -> Value {
    serde_json::from_str(&ok_on(repo, &[&["--format", "json"], args].concat())).unwrap()
}

#[test]
fn repo_stat_works_with_and_without_a_daemon() {
    let temp = tempfile::tempdir().unwrap();
    let repo = temp.path().join("repo");
    let file = temp.path().join("file");
    ok_on(&repo, &["init"]);
    let empty = json(&repo, &["repo", "stat"]);
    assert_eq!(
        (&empty["num_objects"], &empty["version"]),
        (&json!(0), &json!("fs-repo@2"))
    );

    std::fs::write(&file, vec![7; 600_000]).unwrap();
    ok_on(&repo, &["add", file.to_str().unwrap()]);
    let full = json(&repo, &["repo", "stat"]);
    // Two chunks, because the first two are equal, and the root.
    assert_eq!(full["num_objects"], json!(3));
    assert!(
        full["repo_size"].as_u64().unwrap() > 262_144 + 75_712,
        "{full}"
    );

    let sizes = json(&repo, &["repo", "stat", "--size-only"]);
    assert_eq!(
        sizes.as_object().unwrap().keys().collect::<Vec<_>>(),
        ["repo_size", "storage_max"]
    );
    let lines = ok_on(&repo, &["repo", "stat"]);
    assert!(lines.starts_with("NumObjects: 3\nRepoSize:   "), "{lines}");
    assert!(ok_on(&repo, &["repo", "stat", "-s", "-H"]).contains("iB\n"));

    assert_eq!(
        ok_on(&repo, &["repo", "version"]),
        "ipfs repo version fs-repo@2\n"
    );
    assert_eq!(ok_on(&repo, &["repo", "version", "-q"]), "fs-repo@2\n");
    assert_eq!(json(&repo, &["repo", "version"]), json!({"version": "2"}));
    assert_eq!(
        json(&repo, &["repo", "migrate"]),
        json!({"from": 2, "to": 2, "steps": []})
    );
    assert!(
        !run_on(&repo, &["repo", "migrate", "--to", "3"])
            .status
            .success()
    );

    let daemon = Daemon::start(&repo, &Start::in_namespace("repo"));
    let served = daemon.json(&["repo", "stat"]);
    assert_eq!(served["num_objects"], full["num_objects"]);
    assert_eq!(served["repo_path"], json!(repo.to_str().unwrap()));
}

#[test]
fn repo_gc_removes_unpinned_blocks() {
    let temp = tempfile::tempdir().unwrap();
    let file = |name: &str, bytes: usize| {
        let at = temp.path().join(name);
        std::fs::write(&at, name.repeat(bytes / name.len())).unwrap();
        at.to_str().unwrap().to_owned()
    };

    let daemon = Daemon::start(&temp.path().join("repo"), &Start::in_namespace("repo"));
    let pinned = text_at(&daemon.json(&["add", &file("pinned", 400_000)]), "cid");
    let seen = text_at(
        &daemon.json(&["add", "--no-pin", &file("seen", 4000)]),
        "cid",
    );
    daemon.ok(&[
        "files",
        "cp",
        "--flush=false",
        &format!("/ipfs/{seen}"),
        "/seen",
    ]);
    let garbage = daemon.json(&["add", "--no-pin", "--cid-version=1", &file("garbage", 70)]);
    let garbage = garbage["cid"].as_str().unwrap();
    // The former root of the files tree, an empty directory, is not stored.
    assert_eq!(
        daemon.json(&["repo", "gc"]),
        json!({"removed": [{"cid": garbage}]})
    );
    assert_eq!(daemon.json(&["repo", "gc"]), json!({"removed": []}));
    let read = daemon.ok(&["cat", &pinned]);
    assert_eq!(read, std::fs::read(file("pinned", 400_000)).unwrap());

    daemon.ok(&["files", "rm", "/seen"]);
    daemon.ok(&["unpin", &pinned]);
    let text = daemon.text(&["repo", "gc", "--quiet"]);
    // The file's two chunks and root, what was in the files tree, a root of that, and the empty
    // root: it is known without being stored.
    assert_eq!(
        text.lines()
            .filter(|line| line.starts_with("bafkrei"))
            .count(),
        6,
        "{text}"
    );

    daemon.json(&["add", "--no-pin", &file("garbage", 70)]);
    assert!(daemon.ok(&["repo", "gc", "--silent"]).is_empty());
    assert_eq!(daemon.json(&["repo", "stat"])["num_objects"], json!(0));

    // With a missing block below a pin, nothing is removed, and the error is reported.
    let root = daemon.json(&["add", "-r", &{
        let folder = temp.path().join("folder");
        std::fs::create_dir_all(folder.join("inner")).unwrap();
        std::fs::write(folder.join("inner/a"), "a").unwrap();
        folder.to_str().unwrap().to_owned()
    }]);
    let root = root["cid"].as_str().unwrap().to_owned();
    let inner = daemon.json(&["resolve", &format!("{root}/inner")]);
    let inner = inner["path"]
        .as_str()
        .unwrap()
        .trim_start_matches("/ipfs/")
        .to_owned();
    daemon.json(&["add", "--no-pin", &file("garbage", 70)]);

    let repo = daemon.stop();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let repo =
            ipfs_kit_store::Repo::open(&repo, ipfs_kit_store::StoreOptions::default()).unwrap();
        repo.blocks()
            .remove(vec![inner.parse().unwrap()])
            .await
            .unwrap();
        repo.close().await;
    });

    let output = run_on(&repo, &["repo", "gc", "--stream-errors"]);
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(
        !output.status.success() && output.stdout.is_empty() && error.contains(&inner),
        "{error}"
    );
    assert!(
        error.contains("encountered errors during gc run"),
        "{error}"
    );
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn the_storage_limit_holds_and_gc_frees_space() {
    let temp = tempfile::tempdir().unwrap();
    let file = |name: &str, bytes: usize| {
        let at = temp.path().join(name);
        let mut state = bytes as u64 | 1;
        let mut noise = Vec::with_capacity(bytes);
        while noise.len() < bytes {
            state = state
                .wrapping_mul(6364136223846793005)
                .wrapping_add(1442695040888963407);
            noise.extend_from_slice(&state.to_le_bytes());
        }
        std::fs::write(&at, noise).unwrap();
        at.to_str().unwrap().to_owned()
    };

    let settings = temp.path().join("config.yaml");
    std::fs::write(
        &settings,
        "storage: {max: 4MB, segment_size: 4MiB, gc_watermark: 50}\n",
    )
    .unwrap();
    let repo = temp.path().join("repo");
    let config = settings.to_str().unwrap().to_owned();
    let limited = |args: &[&str]| run_on(&repo, &[&["--config", &config], args].concat());
    assert!(limited(&["init"]).status.success());

    let first = limited(&["add", "--format", "json", &file("first", 3_000_000)]);
    let first: Value = serde_json::from_slice(&first.stdout).unwrap();
    let first = first["cid"].as_str().unwrap();
    let stat: Value =
        serde_json::from_slice(&limited(&["repo", "stat", "--format", "json"]).stdout).unwrap();
    assert_eq!(stat["storage_max"], json!(4_000_000));

    // Writes over the limit fail with advice; reading, removing, pins and the files tree still
    // work.
    let refused = limited(&["add", &file("second", 1_500_000)]);
    let text = String::from_utf8(refused.stderr).unwrap();
    assert!(!refused.status.success(), "{text}");
    for word in ["of 3.8 MiB used", "repo gc", "pin rm", "storage.max"] {
        assert!(text.contains(word), "{text}");
    }

    assert_eq!(
        limited(&["cat", first]).stdout,
        std::fs::read(file("first", 3_000_000)).unwrap()
    );
    assert!(
        limited(&["files", "cp", &format!("/ipfs/{first}"), "/first"])
            .status
            .success()
    );
    assert!(limited(&["files", "rm", "/first"]).status.success());
    assert!(limited(&["unpin", first]).status.success());
    assert!(limited(&["repo", "gc", "--silent"]).status.success());
    assert!(
        limited(&["add", &file("second", 1_500_000)])
            .status
            .success()
    );

    // A daemon with automatic garbage collection frees space when a put would exceed the watermark.
    let extra = vec!["--config", config.as_str(), "--enable-gc"];
    let daemon = Daemon::start(
        &repo,
        &Start {
            namespace: "repo",
            extra,
            ..Start::default()
        },
    );

    for number in 0..6 {
        let at = file("more", 1_000_000 + number);
        until("there is space", || {
            daemon.run(&["add", "--no-pin", &at]).status.success()
        });
    }
}

/// Copies a directory.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &to);
        } else {
            std::fs::copy(entry.path(), to).unwrap();
        }
    }
}

/// Flips a bit of a file, at an offset after the bytes `after`.
fn flip(file: &Path, at: usize, bit: u8, after: &[u8]) {
    let mut bytes = std::fs::read(file).unwrap();
    let from = if after.is_empty() {
        0
    } else {
        bytes
            .windows(after.len())
            .position(|w| w == after)
            .unwrap_or_else(|| panic!("{}", file.display()))
    };

    bytes[from + at] ^= 1 << bit;
    std::fs::write(file, bytes).unwrap();
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn repo_verify_finds_a_flipped_bit_in_every_kind_of_file() {
    let temp = tempfile::tempdir().unwrap();
    let repo = temp.path().join("repo");
    let file = temp.path().join("file");
    let daemon = Daemon::start(&repo, &Start::in_namespace("repo"));
    std::fs::write(&file, "a".repeat(300_000)).unwrap();
    let pinned = text_at(&daemon.json(&["add", file.to_str().unwrap()]), "cid");
    let pinned: ipfs_kit_base::Cid = pinned.parse().unwrap();
    daemon.ok(&["files", "mkdir", "/folder"]);
    daemon.ok(&["cluster", "init"]);
    daemon.stop();

    // A key named "laptop", as an import leaves it.
    std::fs::create_dir(repo.join("keys")).unwrap();
    std::fs::copy(repo.join("identity.key"), repo.join("keys/nrqxa5dpoa.key")).unwrap();
    let sound = json(&repo, &["repo", "verify"]);
    assert_eq!(sound, json!({"damaged": []}));

    let cid = pinned.to_bytes();
    let segment = "blocks/00000001.seg";
    // The file, the position of the flipped bit, the text that reports it, and whether it is
    // repaired.
    type Flip<'a> = (&'a str, usize, u8, &'a [u8], &'a str, bool);
    let flips: &[Flip] = &[
        (segment, 13, 0, b"", segment, true),
        (segment, 2, 0, b"IKB1", segment, false),
        (segment, 30, 0, b"IKB1", segment, false),
        (segment, 100_000, 3, b"IKB1", segment, false),
        ("blocks/00000001.idx", 40, 0, b"", "00000001.idx", true),
        ("repo.redb", 5, 0, &cid, "repo.redb", false),
        ("cluster.redb", 3, 0, b"members", "cluster.redb", false),
        (
            "raft/cluster/0000000001.wal",
            60,
            0,
            b"",
            "0000000001.wal",
            false,
        ),
        ("raft/identity", 2, 0, b"", "raft/identity", false),
        (
            "keys/nrqxa5dpoa.key",
            20,
            0,
            b"",
            "keys/nrqxa5dpoa.key",
            false,
        ),
        ("cluster/member.cbor", 90, 0, b"", "member.cbor", false),
        ("cluster/key", 10, 0, b"", "key", false),
        ("identity.key", 20, 0, b"", "identity.key", false),
        ("storage_id", 3, 7, b"", "storage_id", false),
        ("version", 0, 0, b"", "version", false),
    ];

    for (number, (name, at, bit, after, named, rebuilt)) in flips.iter().enumerate() {
        let damaged = temp.path().join(number.to_string());
        copy(&repo, &damaged);
        flip(&damaged.join(name), *at, *bit, after);
        let first = run_on(&damaged, &["repo", "verify", "--format", "json"]);
        let report = String::from_utf8_lossy(&first.stdout).into_owned()
            + &String::from_utf8_lossy(&first.stderr);
        assert!(report.contains(named), "{name}: {report}");
        assert_eq!(first.status.success(), *rebuilt, "{name}: {report}");
        let second = run_on(&damaged, &["repo", "verify", "--format", "json"]);
        assert_eq!(
            second.status.success(),
            *rebuilt,
            "{name}: {}",
            String::from_utf8_lossy(&second.stderr)
        );
    }

    // An invalid snapshot.
    std::fs::create_dir_all(repo.join("raft/snapshots")).unwrap();
    std::fs::write(
        repo.join("raft/snapshots/current.snapshot"),
        "IPKSNAP1 and no more",
    )
    .unwrap();
    let found = run_on(&repo, &["repo", "verify", "--format", "json"]);
    let found: Value = serde_json::from_slice(&found.stdout).unwrap();
    assert_eq!(
        found["damaged"][0]["file"],
        "raft/snapshots/current.snapshot"
    );
    std::fs::remove_file(repo.join("raft/snapshots/current.snapshot")).unwrap();

    // After `--drop` the repo is valid, but the pinned DAG is incomplete.
    flip(&repo.join(segment), 100_000, 3, b"IKB1");
    let found = run_on(&repo, &["repo", "verify", "--drop", "--format", "json"]);
    assert!(
        found.status.success(),
        "{}",
        String::from_utf8_lossy(&found.stderr)
    );
    let found: Value = serde_json::from_slice(&found.stdout).unwrap();
    assert_eq!(found["damaged"].as_array().unwrap().len(), 1, "{found}");
    assert_eq!(
        (&found["damaged"][0]["file"], &found["damaged"][0]["mended"]),
        (&json!(segment), &json!(true))
    );
    assert_eq!(json(&repo, &["repo", "verify"]), json!({"damaged": []}));
    assert!(!run_on(&repo, &["pin", "verify"]).status.success());
}

#[test]
fn repo_verify_fetches_damaged_blocks_from_peers() {
    let temp = tempfile::tempdir().unwrap();
    let one = temp.path().join("one");
    let two = temp.path().join("two");
    let start = Start::in_namespace("heal");
    let one = Daemon::start(&one, &start);
    let two = Daemon::start(&two, &start);
    one.ok(&["connect", &two.address()]);

    let file = temp.path().join("file");
    std::fs::write(&file, "a".repeat(200_000)).unwrap();
    let cid = text_at(&one.json(&["add", file.to_str().unwrap()]), "cid");
    two.ok(&["pin", &cid]);

    flip(&two.repo.join("blocks/00000001.seg"), 100_000, 3, b"IKB1");
    let healed = two.json(&["repo", "verify", "--heal"]);
    let found = &healed["damaged"][0];
    assert_eq!(
        (&found["cid"], &found["mended"]),
        (&json!(cid), &json!(true)),
        "{healed}"
    );
    assert!(
        found["reason"]
            .as_str()
            .unwrap()
            .ends_with("removed, healed"),
        "{healed}"
    );

    drop(one);
    assert_eq!(two.json(&["repo", "verify"]), json!({"damaged": []}));
    assert_eq!(
        two.ok(&["cat", &cid, "--offline"]),
        std::fs::read(&file).unwrap()
    );
}

#[test]
fn a_journal_modified_under_a_daemon_is_reported() {
    let temp = tempfile::tempdir().unwrap();
    let repo = temp.path().join("repo");
    let file = temp.path().join("file");
    let daemon = Daemon::start(&repo, &Start::in_namespace("repo"));

    let pins: Vec<String> = ["one", "two", "three"]
        .iter()
        .map(|text| {
            std::fs::write(&file, text).unwrap();
            text_at(&daemon.json(&["add", file.to_str().unwrap()]), "cid")
        })
        .collect();
    assert_eq!(daemon.json(&["repo", "verify"]), json!({"damaged": []}));

    daemon.ok(&["pin", "rm", &pins[0]]);
    daemon.ok(&["pin", "add", &pins[0]]);
    flip(&repo.join("repo.journal"), 30, 2, b"JNL1");
    let found = daemon.run(&["repo", "verify", "--format", "json"]);
    assert!(!found.status.success());
    let found: Value = serde_json::from_slice(&found.stdout).unwrap();
    assert_eq!(found["damaged"][0]["file"], "repo.journal", "{found}");
    assert_eq!(daemon.json(&["repo", "verify"]), json!({"damaged": []}));

    daemon.stop();
    let left = json(&repo, &["pin", "ls", "--type", "recursive"]).to_string();
    assert!(pins.iter().all(|cid| left.contains(cid)), "{left}");
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_damaged_directory_of_the_files_tree_stops_the_collection_until_it_is_healed() {
    let temp = tempfile::tempdir().unwrap();
    let start = Start::in_namespace("tree-damage");
    let [own, other] = ["own", "other"].map(|name| Daemon::start(&temp.path().join(name), &start));

    let file = temp.path().join("file");
    std::fs::write(&file, "precious bytes").unwrap();
    let mut cid = String::new();
    for node in [&own, &other] {
        cid = text_at(
            &node.json(&["add", "--pin=false", file.to_str().unwrap()]),
            "cid",
        );
        node.ok(&["files", "mkdir", "/d"]);
        node.ok(&["files", "cp", &format!("/ipfs/{cid}"), "/d/precious-name"]);
    }

    let segment = own.repo.join("blocks/00000001.seg");
    let at = std::fs::read(&segment)
        .unwrap()
        .windows(13)
        .position(|some| some == b"precious-name")
        .unwrap();
    let opened = std::fs::OpenOptions::new()
        .write(true)
        .open(&segment)
        .unwrap();
    std::os::unix::fs::FileExt::write_all_at(&opened, b"P", at as u64).unwrap();

    for verify in [
        &["repo", "verify"][..],
        &["repo", "verify", "--heal", "--heal-timeout", "1s"],
    ] {
        assert!(!own.run(verify).status.success());
        assert!(own.fails(&["repo", "gc"]).contains("repo verify --heal"));
    }

    own.ok(&["connect", &other.address()]);
    assert_eq!(
        own.json(&["repo", "verify", "--heal"])["damaged"][0]["mended"],
        true
    );
    drop(other);
    own.ok(&["repo", "gc"]);
    assert_eq!(own.ok(&["cat", "--offline", &cid]), b"precious bytes");
}

#[test]
fn damage_is_reported_until_its_block_is_stored_again_or_dropped() {
    let temp = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(&temp.path().join("repo"), &Start::in_namespace("reported"));

    let file = temp.path().join("file");
    let add = || daemon.ok(&["add", "--pin=false", file.to_str().unwrap()]);
    let damage = |text: &str| {
        std::fs::write(&file, text).unwrap();
        add();
        let segments = std::fs::read_dir(daemon.repo.join("blocks"))
            .unwrap()
            .map(|file| file.unwrap().path());
        let segment = segments
            .filter(|file| file.extension().is_some_and(|ending| ending == "seg"))
            .max()
            .unwrap();
        let at = std::fs::read(&segment)
            .unwrap()
            .windows(text.len())
            .position(|some| some == text.as_bytes());
        let opened = std::fs::OpenOptions::new()
            .write(true)
            .open(&segment)
            .unwrap();
        std::os::unix::fs::FileExt::write_all_at(&opened, b"X", at.unwrap() as u64).unwrap();
        daemon.fails(&["repo", "verify"]);
        daemon.fails(&["repo", "verify"]);
    };

    damage("the first file");
    add();
    daemon.ok(&["repo", "gc"]);
    assert_eq!(daemon.json(&["repo", "verify"]), json!({"damaged": []}));

    damage("the second file");
    daemon.fails(&["repo", "verify", "--drop", "--heal", "--heal-timeout", "1s"]);
    assert_eq!(daemon.json(&["repo", "verify"]), json!({"damaged": []}));
}
