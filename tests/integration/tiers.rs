//! The disk cache, and archived blocks in the repo. `tests/rigs/tier.py` has the faults of a real
//! S3 server.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use sha2::{Digest, Sha256};

use crate::{
    common::{Daemon, Random, Start, binary, files_below, http_bytes},
    s3_server::{KEY, Server},
};

fn start(repo: &Path, settings: &str) -> Daemon {
    let file = repo.with_extension("yaml");
    fs::write(&file, settings).unwrap();
    Daemon::start(
        repo,
        &Start {
            namespace: "tiers",
            extra: vec!["--config", file.to_str().unwrap()],
            ..Start::default()
        },
    )
}

/// The same bytes for the same seed; shorter ones are a prefix of longer ones.
fn content(seed: u64, kib: u64) -> Vec<u8> {
    Vec::from_iter((0..kib).map(|at| Sha256::digest(format!("{seed} {at}")).repeat(32))).concat()
}

fn add(daemon: &Daemon, data: &[u8], flags: &[&str]) -> String {
    let file = daemon.repo.with_extension("in");
    fs::write(&file, data).unwrap();
    daemon.json(&[&["add", file.to_str().unwrap()], flags].concat())["cid"]
        .as_str()
        .unwrap()
        .into()
}

fn cat(daemon: &Daemon, cid: &str) -> Vec<u8> {
    http_bytes(daemon, &format!("POST /api/v0/cat?arg={cid}"), &[], []).2
}

fn stat(daemon: &Daemon, tier: &str, key: &str) -> u64 {
    let stats = daemon.json(&["cache", "stats"]);
    stats["tiers"]
        .as_array()
        .unwrap()
        .iter()
        .find(|row| row["tier"] == tier)
        .unwrap()[key]
        .as_u64()
        .unwrap()
}

fn add_tier(daemon: &Daemon, server: &Server) {
    let key = daemon.repo.with_extension("key");
    fs::write(&key, KEY).unwrap();
    daemon.ok(&[
        "tier",
        "add",
        "cold",
        "s3://bucket",
        "--endpoint",
        &server.url,
        "--credentials-file",
        key.to_str().unwrap(),
    ]);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn the_hot_set_outlasts_a_scan_a_collection_and_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let settings = format!(
        "cache: {{disk_size: 2MiB, disk_path: {}}}",
        at("cache").display()
    );
    let source = start(&at("source"), "");
    let reader = start(&at("reader"), &settings);
    let data = [content(1, 512), content(2, 4096)];
    let [hot, scan] = data
        .each_ref()
        .map(|data| add(&source, data, &["--chunker", "size-65536"]));
    reader.ok(&["connect", &source.address()]);

    assert!(cat(&reader, &hot) == data[0] && cat(&reader, &hot) == data[0]);
    assert_eq!(
        (
            stat(&reader, "network", "hits"),
            stat(&reader, "cache", "hits")
        ),
        (9, 9)
    );

    assert!(cat(&reader, &scan) == data[1]);

    // Other content, since a second read of the same would make that hot too.
    let archive = add(&source, &content(4, 4096), &["--chunker", "size-65536"]);
    let export = |node: &Daemon| node.ok(&["dag", "export", &archive]);
    assert!(export(&reader) == export(&source));
    assert_eq!(stat(&reader, "disk", "blocks"), 0);
    let used: u64 = files_below(&at("cache"))
        .iter()
        .map(|file| file.metadata().unwrap().len())
        .sum();
    assert!((1 << 20..=2 << 20).contains(&used), "{used}");

    assert!(cat(&reader, &hot) == data[0]);
    let other = add(&source, &content(3, 4096), &["--chunker", "size-65536"]);
    assert!(cat(&reader, &other) == content(3, 4096));

    drop(source);
    reader.ok(&["repo", "gc"]);
    let reader = start(&reader.kill(), &settings);
    let peer = start(&at("peer"), "");
    assert!(reader.ok(&["--offline", "cat", &hot]) == data[0]);
    peer.ok(&["connect", &reader.address()]);
    assert!(
        cat(&peer, &hot) == data[0],
        "peers are served from the cache"
    );

    for file in files_below(&at("cache")).iter() {
        fs::write(file, vec![0; 70_000]).unwrap();
    }
    assert!(cat(&reader, &hot) == data[0], "a damaged file is a miss");
}

#[test]
fn nothing_that_is_kept_depends_on_the_cache() {
    let folder = tempfile::tempdir().unwrap();
    let source = start(&folder.path().join("a"), "");
    let reader = start(&folder.path().join("b"), "cache.disk_size: 8MiB");
    reader.ok(&["connect", &source.address()]);

    let data = [content(1, 600), content(2, 1), content(3, 1), content(4, 1)];
    let cids = data.each_ref().map(|data| add(&source, data, &[]));
    assert!(cids.each_ref().map(|cid| cat(&reader, cid)) == data);
    drop(source);

    reader.ok(&["pin", "add", &cids[0]]);
    reader.ok(&["files", "cp", &format!("/ipfs/{}", cids[1]), "/copy"]);
    reader.ok(&["block", "rm", &cids[2]]);
    reader.fails(&["--offline", "cat", &cids[2]]);

    reader.ok(&["cache", "clear"]);
    reader.fails(&["--offline", "cat", &cids[3]]);
    reader.ok(&["repo", "gc"]);
    assert!(cat(&reader, &cids[0]) == data[0] && cat(&reader, &cids[1]) == data[1]);
}

#[test]
fn the_files_tree_takes_its_blocks_out_of_the_cache() {
    let folder = tempfile::tempdir().unwrap();
    let source = start(&folder.path().join("source"), "");
    let reader = start(&folder.path().join("reader"), "cache.disk_size: 8MiB");
    reader.ok(&["connect", &source.address()]);

    // Each file has a root and three leaves.
    let data = [1, 2, 3, 4].map(|seed| content(seed, 600));
    let cids = data.each_ref().map(|data| add(&source, data, &[]));
    let copy = |node: &Daemon, cid: &str| {
        node.ok(&[
            "files",
            "cp",
            "--lazy",
            &format!("/ipfs/{cid}"),
            &format!("/{cid}"),
        ])
    };
    let stored_files = || stat(&reader, "disk", "bytes") / (600 * 1024);

    copy(&source, &cids[0]);
    let root = source.text(&["files", "stat", "--hash", "/"]);
    cat(&reader, &format!("{}/{}", root.trim(), cids[0]));
    assert_eq!(stored_files(), 0);
    reader.ok(&["files", "chroot", "--confirm", root.trim()]);
    assert_eq!(stored_files(), 1);

    cat(&reader, &cids[1]);
    copy(&reader, &cids[1]);
    assert_eq!(stored_files(), 2);

    // These two are read after their copy.
    copy(&reader, &cids[2]);
    cat(&reader, &cids[2]);
    let export = reader.json(&[
        "repo",
        "export",
        folder.path().join("export").to_str().unwrap(),
    ]);
    assert!(
        export["bytes"].as_u64().unwrap() > 3 * 600 * 1024,
        "{export}"
    );
    copy(&reader, &cids[3]);
    cat(&reader, &cids[3]);

    reader.ok(&["cache", "clear"]);
    reader.ok(&["repo", "gc"]);
    assert!(cids.map(|cid| reader.ok(&["--offline", "cat", &cid])) == data);
}

#[test]
fn the_settings_of_the_python_package_take_effect() {
    let folder = tempfile::tempdir().unwrap();
    let settings = "resources: {max_memory: 1GB, max_storage: 100GB}\ncache: {memory_size: 500MB, disk_size: 5GB}\n\
                    timeouts: {api: 60, gateway: 120, peer_connect: 30}";
    let daemon = start(&folder.path().join("repo"), settings);
    let limits = ["memory", "disk", "cache"].map(|tier| stat(&daemon, tier, "capacity"));
    assert_eq!(limits, [250_000_000, 100_000_000_000, 5_000_000_000]);

    let mut get = binary();
    let out = get
        .arg("--config")
        .arg(folder.path().join("repo.yaml"))
        .args(["config", "get", "gateway.timeout"])
        .output()
        .unwrap();
    assert_eq!((&out.stdout[..], &out.stderr[..]), (&b"2m\n"[..], &b""[..]));
}

/// Files that share blocks, on a disk that holds a few of them.
#[test]
#[ignore = "slow; .ci/run long runs it"]
fn pins_survive_any_order_of_moves_collections_and_kills() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start();
    let mut random = Random::new();
    let mut daemon = start(&folder.path().join("repo"), "storage.max: 2MiB");
    add_tier(&daemon, &server);

    let mut pinned = BTreeSet::new();
    for _ in 0..40 {
        let chosen: Option<(String, u64, u64)> = pinned
            .iter()
            .nth(random.below(pinned.len() as u64 + 1) as usize)
            .cloned();
        match (random.below(8), chosen) {
            (0 | 1, Some(pin)) => drop(daemon.ok(&["tier", "archive", &pin.0])),
            (2, Some(pin)) => {
                let printed =
                    String::from_utf8(daemon.run(&["tier", "restore", &pin.0]).stderr).unwrap();
                assert!(
                    printed.is_empty() || printed.contains("below the watermark"),
                    "{printed}"
                );
            }
            (3, Some(pin)) => {
                daemon.ok(&["pin", "rm", &pin.0]);
                daemon.ok(&["repo", "gc"]);
                pinned.remove(&pin);
            }
            (4, _) => daemon = start(&daemon.kill(), "storage.max: 2MiB"),
            _ => {
                let seed = random.below(8);
                let kib = 1 + random.below(700);
                let version = format!("--cid-version={}", seed % 2);
                let cid = add(
                    &daemon,
                    &content(seed, kib),
                    &["--chunker=size-32768", &version],
                );
                pinned.insert((cid, seed, kib));
            }
        }
    }

    daemon.ok(&["repo", "verify"]);
    for (cid, seed, kib) in pinned {
        assert!(daemon.ok(&["--offline", "cat", &cid]) == content(seed, kib));
        daemon.ok(&["pin", "rm", &cid]);
    }

    daemon.ok(&["repo", "gc"]);
    daemon.ok(&["tier", "rm", "cold"]);
    assert_eq!(Vec::from_iter(server.objects().keys()), [""; 0]);
}

#[test]
fn a_pack_outlasts_the_loss_of_its_stubs() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start();
    let daemon = start(&folder.path().join("repo"), "");
    add_tier(&daemon, &server);

    // A raw block: its loss does not stop a collection.
    let cid = add(&daemon, &content(1, 100), &["--cid-version=1"]);
    daemon.ok(&["tier", "archive", &cid]);

    let repo = daemon.stop();
    fs::remove_dir_all(repo.join("blocks")).unwrap();
    let daemon = start(&repo, "");
    daemon.ok(&["repo", "gc"]);
    daemon.fails(&["--offline", "cat", &cid]);

    daemon.ok(&["tier", "recover", "cold", "--from", &daemon.peer]);
    daemon.ok(&["repo", "gc"]);
    assert!(cat(&daemon, &cid) == content(1, 100));
}

#[test]
fn wrong_input_is_refused_with_its_remedy() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start();
    let daemon = start(&folder.path().join("repo"), "");
    let refuses = |line: &str, words: &str| {
        let error = daemon.fails(&Vec::from_iter(line.split(' ')));
        assert!(
            error.contains(words) && !error.contains("hunter2"),
            "{line}: {error}"
        );
    };
    let url = &server.url;
    let key = daemon.repo.with_extension("key");
    let access = format!("--endpoint {url} --credentials-file {}", key.display());

    refuses("tier archive --all", "has no tier");
    refuses(
        &format!("tier add cold s3://bucket {access}"),
        "cannot read",
    );
    fs::write(&key, "id:hunter2").unwrap();
    refuses(
        &format!("tier add cold s3://bucket {access}"),
        "needs the lines",
    );

    for wrong in [
        "bucket",
        "s3://",
        "s3://id:hunter2@bucket",
        "s3://bucket/../other",
    ] {
        refuses(&format!("tier add cold {wrong} {access}"), "s3://BUCKET");
    }
    refuses(
        &format!(
            "tier add cold s3://bucket --endpoint {}",
            url.replace("//", "//id:hunter2@")
        ),
        "without a user",
    );

    add_tier(&daemon, &server);
    daemon.ok(&["tier", "archive", &add(&daemon, b"text", &[])]);
    refuses("tier archive --all --tier warm", "no tier \"warm\"");
    refuses(
        &format!("tier archive {}", add(&daemon, b"absent", &["--only-hash"])),
        "this node lacks",
    );
    refuses("tier rm cold", "restore or unpin");
    refuses(
        &format!("tier add cold s3://bucket/moved {access}"),
        "its packs are not in",
    );
    refuses("tier recover cold", "--from");
}

#[test]
fn a_copied_repo_never_changes_the_objects_of_its_original() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start();
    let data = content(9, 64);
    let original = start(&folder.path().join("original"), "");
    let copied = folder.path().join("copy");
    add_tier(&original, &server);
    let cid = add(&original, &data, &[]);
    original.ok(&["tier", "archive", &cid]);

    assert!(
        std::process::Command::new("cp")
            .arg("-a")
            .arg(original.stop())
            .arg(&copied)
            .status()
            .unwrap()
            .success()
    );

    let before = server.objects().clone();
    let copy = start(&copied, "");
    assert!(cat(&copy, &cid) == data);
    copy.ok(&["pin", "rm", &cid]);
    copy.run(&["repo", "gc"]);
    assert!(
        *server.objects() == before,
        "the original's objects have changed"
    );
    assert!(
        copy.fails(&["tier", "archive", &add(&copy, b"new", &[])])
            .contains("repeat `ipfs-kit tier add`")
    );

    add_tier(&copy, &server);
    copy.ok(&["repo", "gc"]);
    copy.ok(&["tier", "archive", "--all"]);
    let after = server.objects().clone();
    assert!(
        before
            .iter()
            .all(|(name, data)| after.get(name) == Some(data)),
        "the original's objects have changed"
    );
    assert_eq!(packs(&server).len(), 2);
}

fn packs(server: &Server) -> Vec<String> {
    server
        .objects()
        .keys()
        .filter(|name| name.ends_with(".car"))
        .cloned()
        .collect()
}

/// Files that share blocks, in packs that are deleted or changed.
#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_check_names_exactly_the_unreadable_pins_and_adding_them_repairs() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start();
    let mut random = Random::new();
    let settings = "cache.memory_size: 0";
    let mut daemon = start(&folder.path().join("repo"), settings);
    add_tier(&daemon, &server);

    let mut pinned = BTreeMap::new();
    for _ in 0..5 {
        for _ in 0..2 {
            let data = content(random.below(3), 1 + random.below(60));
            pinned.insert(add(&daemon, &data, &["--chunker=size-8192"]), data);
        }
        daemon.ok(&["tier", "archive", "--all"]);

        // While the daemon is down, so that its own repairs delete no pack meanwhile.
        let repo = daemon.kill();
        let names = packs(&server);
        let name = &names[random.below(names.len() as u64) as usize];
        let mut car = server.objects().remove(name).unwrap().to_vec();
        if random.below(2) == 0 {
            let at = random.below(car.len() as u64) as usize;
            car[at] ^= 1;
            server.objects().insert(name.clone(), car.into());
        }
        daemon = start(&repo, settings);

        let checked = daemon.run(&["tier", "check", "--read-data", "100"]);
        let report = String::from_utf8(checked.stdout).unwrap();
        let mut lost = pinned.clone();
        lost.retain(|cid, data| daemon.run(&["--offline", "cat", cid]).stdout != *data);
        let named: BTreeSet<&str> = report
            .lines()
            .filter_map(|line| line.strip_prefix("affected "))
            .collect();
        assert_eq!(named, lost.keys().map(String::as_str).collect(), "{report}");
        assert_eq!(checked.status.success(), lost.is_empty(), "{report}");

        daemon = start(&daemon.kill(), settings);
        assert_eq!(
            daemon.json(&["tier", "status"])["lost_blocks"] == 0,
            lost.is_empty()
        );
        for data in lost.values() {
            add(&daemon, data, &["--chunker=size-8192"]);
        }
        daemon.ok(&["pin", "verify"]);
        daemon.ok(&["tier", "check"]);
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_node_that_recovers_private_content_becomes_private() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start();
    let lost = start(&folder.path().join("lost"), "cluster: {private: true}");
    add_tier(&lost, &server);
    let cid = add(&lost, &content(1, 100), &[]);
    lost.ok(&["tier", "archive", &cid]);
    lost.stop();

    let new = start(&folder.path().join("new"), "");
    add_tier(&new, &server);
    new.ok(&["tier", "recover", "cold"]);
    assert!(cat(&new, &cid) == content(1, 100));

    let outsider = start(&folder.path().join("outsider"), "");
    outsider.ok(&["connect", &new.address()]);
    outsider.fails(&["cat", &cid, "--timeout", "2s"]);
}
