//! Tests of repo export, import and migration with the real binary: from Kubo's repo and from a
//! running API, with interruptions, and with repos of earlier layouts.

use std::{
    collections::BTreeMap,
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use crate::common::{
    Daemon, Random, Start, binary, files_below, noise, ok_on, run_on, stderr_of, text_at, timed,
};
use rustix::fs::{FlockOperation, fcntl_lock};
use serde_json::{Value, json};

fn json(repo: &Path, args: &[&str]) -> Value {
    serde_json::from_str(&ok_on(repo, &[args, &["--format", "json"]].concat())).unwrap()
}

fn fails(repo: &Path, args: &[&str]) -> String {
    stderr_of(run_on(repo, args))
}

/// The content that a transfer must preserve: pins with kinds and names, the root of the files
/// tree, all blocks.
#[derive(Debug, PartialEq)]
struct RepoContent {
    pins: Vec<String>,
    files: String,
    blocks: Vec<String>,
}

fn content(mut ask: impl FnMut(&[&str]) -> String) -> RepoContent {
    let mut lines = |args: &[&str]| {
        let mut lines: Vec<_> = ask(args).lines().map(str::to_owned).collect();
        lines.sort();
        lines
    };

    let mut pins = lines(&["pin", "ls", "--names", "--type", "recursive"]);
    pins.extend(lines(&["pin", "ls", "--names", "--type", "direct"]));
    let files = lines(&["files", "stat", "--hash", "/"]).remove(0);
    let blocks = lines(&["refs", "local"]);
    RepoContent {
        pins,
        files,
        blocks,
    }
}

fn content_of(repo: &Path) -> RepoContent {
    content(|args| ok_on(repo, args))
}

fn write_all(path: &Path, bytes: &[u8]) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::File::create(path).unwrap().write_all(bytes).unwrap();
}

/// A repo with directories, named and direct pins, unpinned blocks, and a files tree.
fn filled(dir: &Path, megabytes: usize) -> PathBuf {
    let repo = dir.join("from");
    let tree = dir.join("tree");
    for n in 0..megabytes * 2 {
        write_all(
            &tree.join(format!("{}/{n}", n % 7)),
            &noise(n as u64, 500_000),
        );
    }
    write_all(&tree.join("hello"), b"hello world");
    write_all(&dir.join("loose"), b"nothing keeps this");
    write_all(&dir.join("direct"), b"kept alone");

    ok_on(&repo, &["init"]);
    let root = text_at(&json(&repo, &["add", "-r", tree.to_str().unwrap()]), "cid");
    ok_on(&repo, &["pin", "add", &root, "--name", "the tree"]);
    ok_on(
        &repo,
        &["add", "--pin=false", dir.join("loose").to_str().unwrap()],
    );
    let direct = json(
        &repo,
        &["add", "--pin=false", dir.join("direct").to_str().unwrap()],
    );
    ok_on(
        &repo,
        &[
            "pin",
            "add",
            "--direct",
            direct["cid"].as_str().unwrap(),
            "--name",
            "näme",
        ],
    );
    ok_on(
        &repo,
        &["files", "cp", &format!("/ipfs/{root}/hello"), "/greeting"],
    );
    repo
}

#[test]
fn a_repo_export_round_trips() {
    let dir = tempfile::tempdir().unwrap();
    let from = filled(dir.path(), 2);
    let one = dir.path().join("one");
    let two = dir.path().join("two");
    let all = content_of(&from);

    let done = json(&from, &["repo", "export", one.to_str().unwrap()]);
    assert_eq!(
        (done["blocks"].as_u64().unwrap(), &done["pins"]),
        (all.blocks.len() as u64, &json!(2))
    );
    assert_eq!(done["files_root"].as_str().unwrap(), all.files);
    assert!(fails(&from, &["repo", "export", one.to_str().unwrap()]).contains("already exists"));

    // Each pack is a regular archive.
    let to = dir.path().join("to");
    ok_on(&to, &["init"]);
    for pack in fs::read_dir(one.join("packs")).unwrap() {
        let pack = pack.unwrap().path();
        ok_on(&to, &["dag", "import", pack.to_str().unwrap()]);
    }
    let imported = json(&to, &["repo", "import", one.to_str().unwrap()]);
    assert_eq!(
        (&imported["blocks"], &imported["pins_brought"]),
        (&json!(0), &json!(2))
    );
    assert_eq!(content_of(&to), all);

    // The same with daemons on both repos, with keys and identity, and a second time.
    let daemon = Daemon::start(&from, &Start::default());
    let local = |args: &[&str]| ok_on(&from, args);
    local(&["repo", "export", "--with-keys", two.to_str().unwrap()]);
    let remote = daemon.fails(&[
        "repo",
        "export",
        "--with-keys",
        dir.path().join("three").to_str().unwrap(),
    ]);
    assert!(remote.contains("keys cannot be transferred"), "{remote}");
    let id = daemon.peer.clone();
    daemon.stop();

    let same = dir.path().join("same");
    ok_on(
        &same,
        &[
            "repo",
            "import",
            "--with-keys",
            "--with-identity",
            two.to_str().unwrap(),
        ],
    );
    assert_eq!(json(&same, &["id"])["id"], id.as_str());

    let refused = fails(
        &to,
        &["repo", "import", "--with-identity", two.to_str().unwrap()],
    );
    assert!(
        refused.contains("already has an identity") && refused.contains("--repo"),
        "{refused}"
    );

    let daemon = Daemon::start(&same, &Start::default());
    let imported = daemon.json(&["repo", "import", two.to_str().unwrap()]);
    assert_eq!(
        (&imported["blocks"], &imported["pins_here"]),
        (&json!(0), &json!(2))
    );
    assert_eq!(content(|args| daemon.text(args)), all);

    // A different files tree is not replaced.
    daemon.ok(&["files", "mkdir", "/mine"]);
    assert!(
        daemon
            .fails(&["repo", "import", two.to_str().unwrap()])
            .contains("--without-files")
    );
    daemon.ok(&[
        "repo",
        "import",
        "--files-to",
        "/theirs",
        two.to_str().unwrap(),
    ]);
    assert_eq!(
        daemon.text(&["files", "read", "/theirs/greeting"]),
        "hello world"
    );
    daemon.ok(&["files", "stat", "/mine"]);
}

/// The time until the next kill. The first comes before even a fast machine can finish. It grows by
/// half, so that a slow machine needs few more attempts.
fn kill_delay(kills: i32) -> Duration {
    Duration::from_millis(2).mul_f64(1.5_f64.powi(kills))
}

/// Runs a command and kills it after `after`; returns whether it had succeeded by then.
fn ends_before_kill(repo: &Path, args: &[&str], after: Duration) -> bool {
    let mut child = binary()
        .arg("--repo")
        .arg(repo)
        .args(args)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();

    #[allow(clippy::disallowed_methods)]
    std::thread::sleep(after);
    child.kill().unwrap();
    child.wait().unwrap().success()
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn an_interrupted_transfer_leaves_no_partial_repo_and_resumes() {
    let dir = tempfile::tempdir().unwrap();
    let from = filled(dir.path(), 24);
    let all = content_of(&from);
    let out = dir.path().join("out");
    let export = ["repo", "export", out.to_str().unwrap()];

    let mut kills = 0;
    while !ends_before_kill(&from, &export, kill_delay(kills)) {
        kills += 1;
        // The kill may have come after its last line.
        if out.exists() {
            break;
        }
    }
    assert!(kills > 0, "the first kill came too late");

    let to = dir.path().join("to");
    ok_on(&to, &["init"]);
    let import = ["repo", "import", out.to_str().unwrap()];
    let mut kills = 0;
    let mut had = 0;
    while !ends_before_kill(&to, &import, kill_delay(kills)) {
        kills += 1;
        ok_on(&to, &["pin", "verify"]);
        // Imported content stays.
        let blocks = ok_on(&to, &["refs", "local"]).lines().count();
        assert!(blocks >= had, "{blocks} after {had}");
        had = blocks;
    }
    assert!(kills > 0, "the first kill came too late");

    let again = json(&to, &import);
    assert_eq!(
        (&again["blocks"], &again["pins_here"]),
        (&json!(0), &json!(2))
    );
    assert_eq!(content_of(&to), all);
    ok_on(&to, &["pin", "verify"]);
}

#[test]
fn a_running_node_can_be_imported() {
    let dir = tempfile::tempdir().unwrap();
    let from = filled(dir.path(), 2);
    let daemon = Daemon::start(&from, &Start::default());
    let to = dir.path().join("to");
    ok_on(&to, &["init"]);

    let imported = json(&to, &["repo", "import", "--from-kubo", &daemon.api]);
    let mut all = content_of_daemon(&daemon);
    let moved = content_of(&to);
    // Unpinned blocks are not imported.
    assert_eq!(
        imported["blocks"].as_u64().unwrap() + 1,
        all.blocks.len() as u64
    );
    all.blocks.retain(|cid| moved.blocks.contains(cid));
    assert_eq!(moved, all);
    ok_on(&to, &["pin", "verify"]);

    let api = daemon.api.clone();
    daemon.stop();
    let error = fails(&to, &["repo", "import", "--from-kubo", &api]);
    assert!(error.contains("run the import again"), "{error}");
}

fn content_of_daemon(daemon: &Daemon) -> RepoContent {
    content(|args| daemon.text(args))
}

pub fn unpack(name: &str, to: &Path) {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/fixtures")
        .join(name);
    fs::create_dir_all(to).unwrap();
    let status = Command::new("tar")
        .arg("-xzf")
        .arg(archive)
        .arg("-C")
        .arg(to)
        .status()
        .unwrap();
    assert!(status.success());
}

/// All files below a directory with their bytes.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let with_bytes = |path: PathBuf| {
        let bytes = fs::read(&path).unwrap();
        (path, bytes)
    };
    files_below(dir).into_iter().map(with_bytes).collect()
}

/// The output of `ipfs pin ls` and `ipfs files stat` for the Kubo repo in the fixture, created by
/// Kubo 0.44.
const KUBO_PINS: [&str; 5] = [
    "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn recursive",
    "QmXyi4ndDeBTnN4kRmKFqM3y2A96Ca7EBAr8ge2d5V8EcQ direct näme",
    "QmezWANk5sR6s5YYxBJPknZTmrn5XFtQs3LHkpNHEb3wPW recursive the tree",
    "bafkreibmrmenuxhgaomod4m26ds5ztdujxzhjobgvpsyl2v2ndcskq2iay recursive last of all",
    "bafyreihbwawyybg7dmzutgl2br4nlar7nerzn75a7k4tq5kkt3clxf53lm recursive",
];
pub const KUBO_TREE: &str = "QmezWANk5sR6s5YYxBJPknZTmrn5XFtQs3LHkpNHEb3wPW";
const KUBO_FILES: &str = "QmZZULKb3CA3czYqzFyU875TmSoyxDip2mAUxfmmrBk4dn";
const KUBO_ID: &str = "12D3KooWRkdQ86bx6K6FQusWe5srW6XBH94VBBj6vYkWGMZQ99wT";

fn sorted_pins(repo: &Path) -> Vec<String> {
    let mut pins = content_of(repo).pins;
    pins.sort();
    pins
}

#[test]
fn a_kubo_repo_is_imported_and_left_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    unpack("kubo-repo.tar.gz", dir.path());
    let kubo = dir.path().join("kubo");
    let to = dir.path().join("to");
    let from = kubo.to_str().unwrap();
    let before = files(&kubo);

    let args = [
        "repo",
        "import",
        "--from-kubo",
        from,
        "--with-keys",
        "--with-identity",
    ];
    let imported = json(&to, &args);
    assert_eq!(
        (&imported["pins_brought"], &imported["files_missing"]),
        (&json!(5), &json!(0))
    );
    assert_eq!(
        (imported["keys"].clone(), &imported["left_behind"]),
        (json!(["old-key", "site"]), &json!([]))
    );
    assert_eq!(files(&kubo), before);
    assert_eq!(sorted_pins(&to), KUBO_PINS);
    assert_eq!(content_of(&to).files, KUBO_FILES);
    assert_eq!(json(&to, &["id"])["id"], KUBO_ID);
    ok_on(&to, &["pin", "verify"]);

    // A sharded directory and a large file are equal.
    ok_on(
        &to,
        &[
            "get",
            KUBO_TREE,
            "-o",
            dir.path().join("tree").to_str().unwrap(),
        ],
    );
    let tree = files(&dir.path().join("tree"));
    assert_eq!(tree.len(), 26);
    for n in 1..=24 {
        assert_eq!(
            tree[&dir.path().join(format!("tree/deep/{n}.txt"))],
            format!("file {n}\n").as_bytes()
        );
    }
    assert_eq!(tree[&dir.path().join("tree/large")], vec![b'x'; 300_000]);
    assert_eq!(
        ok_on(&to, &["files", "read", "/kept/note"]),
        "in the files tree\n"
    );

    let again = json(&to, &args);
    assert_eq!(
        (&again["blocks"], &again["pins_here"]),
        (&json!(0), &json!(5))
    );

    // No temporary files remain.
    ok_on(&to, &["id"]);
    assert!(
        !to.join("scratch")
            .read_dir()
            .is_ok_and(|mut left| left.next().is_some())
    );

    // Without the flag keys are listed as skipped, which is no failure.
    let plain = dir.path().join("plain");
    ok_on(&plain, &["init"]);
    let imported = json(&plain, &["repo", "import", "--from-kubo", from]);
    let left: Vec<_> = imported["left_behind"]
        .as_array()
        .unwrap()
        .iter()
        .map(|left| &left["name"])
        .collect();
    assert_eq!(left, ["old-key", "site"]);
    assert!(!plain.join("keys").exists());
}

#[test]
fn a_locked_or_damaged_kubo_repo_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    unpack("kubo-repo.tar.gz", dir.path());
    let kubo = dir.path().join("kubo");
    let to = dir.path().join("to");
    let args = ["repo", "import", "--from-kubo", kubo.to_str().unwrap()];
    ok_on(&to, &["init"]);

    // Kubo removes the file when it stops.
    let lock = fs::File::create(kubo.join("repo.lock")).unwrap();
    fcntl_lock(&lock, FlockOperation::LockExclusive).unwrap();
    let error = fails(&to, &args);
    assert!(
        error.contains("Kubo is running on") && error.contains("ipfs shutdown"),
        "{error}"
    );

    // A refused import takes no keys either.
    let new = dir.path().join("new");
    fails(
        &new,
        &[&args[..], &["--with-keys", "--with-identity"]].concat(),
    );
    assert!(!new.join("identity.key").exists());
    drop(lock);

    // With one damaged block, the DAGs that contain it are skipped, and the rest is imported.
    let large = files(&kubo.join("blocks"))
        .into_iter()
        .find(|(_, bytes)| bytes.len() > 200_000)
        .unwrap()
        .0;
    let mut damaged = fs::read(&large).unwrap();
    damaged[1000] ^= 1;
    fs::write(&large, damaged).unwrap();

    let error = fails(&to, &args);
    assert!(
        error.contains(&format!("skipped pin {KUBO_TREE}")),
        "{error}"
    );
    assert_eq!(sorted_pins(&to).len(), 3);
    ok_on(&to, &["pin", "verify"]);

    fs::write(
        kubo.join("datastore_spec"),
        r#"{"type":"pebbleds","path":"pebbleds"}"#,
    )
    .unwrap();
    assert!(fails(&to, &args).contains("--from-kubo ADDRESS"));
    fs::remove_file(kubo.join("datastore_spec")).unwrap();
    assert!(fails(&to, &args).contains("~/.ipfs"));
    assert!(
        fails(&to, &["repo", "import", "--from-kubo", "nowhere at all"])
            .contains("expected an existing folder")
    );
}

/// Replaces a block by a filestore reference to `len` bytes at `offset` of a file or URL, as
/// `ipfs add --nocopy` does.
fn refer(kubo: &Path, key: &str, to: &str, offset: u8, len: u8) {
    let mut record = vec![0x0a, to.len() as u8];
    record.extend_from_slice(to.as_bytes());
    record.extend([0x10, offset, 0x18, len]);
    let mut datastore =
        rusty_leveldb::DB::open(kubo.join("datastore"), rusty_leveldb::Options::default()).unwrap();
    datastore
        .put(format!("/filestore/{key}").as_bytes(), &record)
        .unwrap();
    datastore.close().unwrap();
}

#[test]
fn filestore_references_of_kubo_are_read_or_reported() {
    let dir = tempfile::tempdir().unwrap();
    unpack("kubo-repo.tar.gz", dir.path());
    let kubo = dir.path().join("kubo");
    // The single blocks of a file in the files tree and of a pinned file.
    let mut taken = Vec::new();
    for text in ["in the files tree", "file 7\n"] {
        let blocks = files(&kubo.join("blocks"));
        let has = |bytes: &[u8]| {
            bytes.len() < 100
                && bytes
                    .windows(text.len())
                    .any(|part| part == text.as_bytes())
        };
        let (path, bytes) = blocks.into_iter().find(|(_, bytes)| has(bytes)).unwrap();
        fs::remove_file(&path).unwrap();
        taken.push((
            path.file_stem().unwrap().to_str().unwrap().to_owned(),
            bytes,
        ));
    }
    let [(in_tree, tree_bytes), (pinned, pinned_bytes)] = &taken[..] else {
        panic!("two")
    };

    let beside = dir.path().join("my files/both");
    write_all(&beside, &[b"head ", &tree_bytes[..], pinned_bytes].concat());
    let len = |bytes: &Vec<u8>| bytes.len() as u8;
    refer(&kubo, in_tree, "my files/both", 5, len(tree_bytes));
    refer(
        &kubo,
        pinned,
        "my files/both",
        5 + len(tree_bytes),
        len(pinned_bytes),
    );

    // Named by a link, as ~/.ipfs often is one: the files lie beside that.
    let moved = dir.path().join("elsewhere/kubo");
    fs::create_dir_all(moved.parent().unwrap()).unwrap();
    fs::rename(&kubo, &moved).unwrap();
    std::os::unix::fs::symlink(&moved, &kubo).unwrap();
    let import = |name: &str| {
        (
            dir.path().join(name),
            ["repo", "import", "--from-kubo", kubo.to_str().unwrap()],
        )
    };

    let (whole, args) = import("whole");
    ok_on(&whole, &["init"]);
    let imported = json(&whole, &args);
    assert_eq!(
        (&imported["pins_brought"], &imported["files_missing"]),
        (&json!(5), &json!(0))
    );
    assert_eq!(
        ok_on(&whole, &["files", "read", "/kept/note"]),
        "in the files tree\n"
    );
    ok_on(&whole, &["pin", "verify"]);

    // Modified and missing files are reported, and no URL is requested.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let url = format!("http://{}/note", listener.local_addr().unwrap());
    refer(&moved, in_tree, &url, 0, len(tree_bytes));
    let mut bytes = fs::read(&beside).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&beside, bytes).unwrap();

    let (changed, args) = import("changed");
    ok_on(&changed, &["init"]);
    let error = fails(&changed, &args);
    assert!(
        error.contains(&format!("skipped pin {KUBO_TREE}")) && error.contains("my files/both"),
        "{error}"
    );
    assert!(
        error.contains("has changed") && error.contains("skipped block ") && error.contains(&url),
        "{error}"
    );
    assert_eq!(
        listener.accept().unwrap_err().kind(),
        std::io::ErrorKind::WouldBlock
    );

    fs::remove_file(&beside).unwrap();
    let error = fails(&changed, &args);
    assert!(
        error.contains("which is missing") && error.contains("my files/both"),
        "{error}"
    );
}

/// The repo in the fixture, created by commit 8a426bf (layout 1), and the output of that build.
const FIRST_ID: &str = "12D3KooWCSjaZrfWV96ChzGUKmiwuaAAPPVxbGZHsseRnaZMHp8x";
const FIRST_TREE: &str = "Qmee2ZyKeZBUwz9nKgdqqHeYC1Xi6Cv93JqQAW1xTmwuJg";
const FIRST_LOOSE: &str = "Qmf32jcjzuB6DJmYykhQbdLM9qb2eWqHFTk2YUGaicyKkG";
const FIRST_PINS: [&str; 3] = [
    "QmQJNMUFMN2TFGrTuHfHsPTYEmwG75QMxDnv1VcHP1go2n direct näme",
    "Qmee2ZyKeZBUwz9nKgdqqHeYC1Xi6Cv93JqQAW1xTmwuJg recursive the tree",
    "bafybeiaz6ztzjnzcgcjx4ous4y3ud5lz5xxquarla7gzx2a6hmrdfx6kv4 recursive",
];

/// The first opening migrates the repo to the current layout. A kill at any time during it loses no
/// content.
#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn an_interrupted_migration_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut random = Random::new();
    let unpacked = |name: &str| {
        unpack("first-repo.tar.gz", &dir.path().join(name));
        dir.path().join(name).join("first")
    };

    let whole = unpacked("whole");
    let (_, took) = timed(|| ok_on(&whole, &["id"]));
    let all = content_of(&whole);
    assert_eq!(sorted_pins(&whole), FIRST_PINS);

    let mut kills = 0;
    for round in 0..12 {
        let repo = unpacked(&round.to_string());
        let version = || fs::read_to_string(repo.join("version")).unwrap();
        // At random times, and right after the layout number changes, when the journal is created.
        let mut opening = binary()
            .arg("--repo")
            .arg(&repo)
            .arg("id")
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        while round % 3 > 0 && version() == "1" && opening.try_wait().unwrap().is_none() {}
        let within = if round % 3 > 0 {
            Duration::from_millis(20)
        } else {
            took
        };
        let after = within.mul_f64(random.below(1000) as f64 / 1000.0);
        #[allow(clippy::disallowed_methods)]
        std::thread::sleep(after);
        opening.kill().unwrap();
        kills += u32::from(!opening.wait().unwrap().success());
        println!(
            "round {round}: {after:?}, layout {}, journal {}",
            version(),
            repo.join("repo.journal").exists()
        );
        // Opens the interrupted repo, and kills that process too.
        ends_before_kill(
            &repo,
            &["id"],
            took.mul_f64(random.below(1000) as f64 / 1000.0),
        );
        assert_eq!(content_of(&repo), all, "round {round}");
        ok_on(&repo, &["pin", "verify"]);
    }

    assert!(kills > 0, "every kill came too late");
}

/// A layout 2 repo of a killed daemon: pins and files tree are only in the journal, and no
/// checkpoint covers the blocks.
#[test]
fn a_layout_2_repo_opens_after_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    unpack("killed-repo.tar.gz", dir.path());
    let repo = dir.path().join("killed");
    assert!(
        fs::read(repo.join("repo.journal"))
            .unwrap()
            .starts_with(b"JNL1")
    );

    let pins = [
        "QmVre46roypkom8vSPA7uMYo4jn3ic3LQWSZpeseMk4VUp recursive",
        "bafkreiaxdxchf32dxiglxmhs2wnwijkfme3x76wvtu4cvw4kymikvouzvq direct näme",
    ];
    assert_eq!(sorted_pins(&repo), pins);
    ok_on(&repo, &["pin", "verify"]);
    assert_eq!(ok_on(&repo, &["files", "read", "/note"]), "a note");
    assert_eq!(
        ok_on(&repo, &["files", "read", "/kept/deep/5.txt"]),
        "file 5\n"
    );
    assert_eq!(
        ok_on(&repo, &["files", "read", "/kept/large"]),
        "x".repeat(300_000)
    );
    ok_on(&repo, &["repo", "verify"]);
}

#[test]
fn a_layout_1_repo_opens() {
    let dir = tempfile::tempdir().unwrap();
    unpack("first-repo.tar.gz", dir.path());
    let repo = dir.path().join("first");
    let tree = dir.path().join("tree");

    unpack("first-repo.tar.gz", &dir.path().join("again"));
    let again = json(&dir.path().join("again/first"), &["repo", "migrate"]);
    assert_eq!((&again["from"], &again["to"]), (&1.into(), &2.into()));
    assert_eq!(fs::read(repo.join("version")).unwrap(), b"1");

    assert_eq!(json(&repo, &["id"])["id"], FIRST_ID);
    assert_eq!(sorted_pins(&repo), FIRST_PINS);
    ok_on(&repo, &["pin", "verify"]);
    assert_eq!(
        ok_on(&repo, &["cat", FIRST_PINS[0].split(' ').next().unwrap()]),
        "kept alone"
    );
    assert_eq!(ok_on(&repo, &["cat", FIRST_LOOSE]), "nobody keeps this");

    // A file of several blocks, an empty one, a directory and a sharded one.
    let mut expected: BTreeMap<PathBuf, Vec<u8>> = BTreeMap::new();
    expected.insert(tree.join("hello"), b"hello world".to_vec());
    expected.insert(tree.join("empty"), Vec::new());
    expected.insert(tree.join("large"), vec![b'x'; 700_000]);
    expected.extend((1..=12).map(|n| {
        (
            tree.join(format!("deep/{n}.txt")),
            format!("file {n}\n").into_bytes(),
        )
    }));
    let pad = "n".repeat(180);
    expected.extend((1..=1250).map(|n| (tree.join(format!("many/{pad}{n:04}")), b"x".to_vec())));
    ok_on(&repo, &["get", FIRST_TREE, "-o", tree.to_str().unwrap()]);
    assert!(files(&tree) == expected);

    // Adding the same files returns the same CIDs, and new content can be added.
    assert_eq!(json(&repo, &["repo", "version"])["version"], "2");
    let before = content_of(&repo);
    let new = dir.path().join("new");
    assert_eq!(
        json(&repo, &["add", "-r", "--pin=false", tree.to_str().unwrap()])["cid"],
        FIRST_TREE
    );
    assert_eq!(content_of(&repo), before);

    fs::write(&new, "added today").unwrap();
    let added = text_at(&json(&repo, &["add", new.to_str().unwrap()]), "cid");
    ok_on(
        &repo,
        &["files", "cp", &format!("/ipfs/{FIRST_TREE}"), "/first"],
    );
    assert_eq!(
        ok_on(&repo, &["files", "read", "/first/hello"]),
        "hello world"
    );
    ok_on(
        &repo,
        &["pin", "rm", FIRST_PINS[2].split(' ').next().unwrap()],
    );
    ok_on(&repo, &["pin", "verify"]);
    assert_eq!(ok_on(&repo, &["cat", &added]), "added today");

    // The repo can be exported.
    let out = dir.path().join("out");
    let to = dir.path().join("to");
    ok_on(&repo, &["repo", "export", out.to_str().unwrap()]);
    ok_on(&to, &["init"]);
    ok_on(&to, &["repo", "import", out.to_str().unwrap()]);
    assert_eq!(content_of(&to), content_of(&repo));
}
