//! Compatibility tests: repos of released builds open completely, and the masters of the previous
//! release work together with current ones.
//!
//! `tests/fixtures/released/COMMIT.tar.xz` has the repos of a peer, three masters and a worker,
//! written by that release; `COMMIT.json` has its output for them. From 25a2ea12 on it also has a
//! backup with content. Masters of two builds in one cluster need the old binary, which
//! `tests/rigs/released.sh` builds.

mod backups;
mod upgrade;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use ipfs_kit_cluster::state::{FEATURE_LEVEL, KvTables, StateReader};
use ipfs_kit_store::{Repo, StoreOptions};

use crate::batches;
use crate::common::{
    Daemon, JSON, Start, binary, eventually, http, loudly, program, released_binary, with_role,
};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

const RELEASES: [&str; 5] = ["7db4378", "da14d0b", "761b6a5", "cc6e131", "25a2ea12"];

/// The ports in the members' stored addresses.
const PORTS: [(&str, u16); 4] = [("m1", 24101), ("m2", 24102), ("m3", 24103), ("w1", 24104)];

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/fixtures/released")
        .join(name)
}

/// Unpacks directories of the archive; `None` without `xz`.
fn unpacked(release: &str, folders: &[&str]) -> Option<(tempfile::TempDir, Value)> {
    if !Command::new("xz")
        .arg("--version")
        .output()
        .is_ok_and(|out| out.status.success())
    {
        loudly("SKIPPED: there is no xz to unpack the repos of released builds");
        return None;
    }

    let dir = tempfile::tempdir().unwrap();
    let archive = fixture(&format!("{release}.tar.xz"));
    let status = Command::new("tar")
        .arg("-xJf")
        .arg(archive)
        .arg("-C")
        .arg(dir.path())
        .args(folders)
        .status()
        .unwrap();
    assert!(status.success());

    let expected = std::fs::read(fixture(&format!("{release}.json"))).unwrap();
    Some((dir, serde_json::from_slice(&expected).unwrap()))
}

/// Runs a command on a repo without a daemon, with the repo's settings.
fn run(repo: &Path, args: &[&str]) -> Vec<u8> {
    let mut command = binary();
    command
        .env_remove("IPFS_KIT_CONFIG")
        .env("HOME", repo.parent().unwrap())
        .arg("--repo")
        .arg(repo)
        .args(args);
    let out = command.output().unwrap();
    assert!(
        out.status.success(),
        "{args:?}: {}",
        String::from_utf8_lossy(&out.stderr)
    );
    out.stdout
}

#[test]
fn a_released_peer_repo_opens_completely() {
    RELEASES.into_iter().for_each(open_peer);
}

fn open_peer(release: &str) {
    let Some((dir, expected)) = unpacked(release, &["peer"]) else {
        return;
    };

    let repo = dir.path().join("peer");
    let expected = &expected["peer"];
    let json = |args: &[&str]| -> Value {
        serde_json::from_slice(&run(&repo, &[args, &["--format", "json"]].concat())).unwrap()
    };
    let recorded = |key: &str| expected[key].as_str().unwrap();

    assert_eq!(json(&["id"])["id"], expected["id"]);
    let pins = String::from_utf8(run(&repo, &["pin", "ls"])).unwrap();
    let pins: BTreeSet<&str> = pins.lines().collect();
    let listed: BTreeSet<&str> = expected["pins"]
        .as_array()
        .unwrap()
        .iter()
        .map(|pin| pin.as_str().unwrap())
        .collect();
    assert_eq!(pins, listed);

    run(&repo, &["pin", "verify"]);
    run(&repo, &["repo", "verify"]);
    assert_eq!(json(&["files", "stat", "/"])["cid"], expected["tree"]);
    assert_eq!(
        run(&repo, &["files", "read", "/work/2026/note"]),
        recorded("note").as_bytes()
    );

    let large = run(&repo, &["cat", &format!("{}/large.bin", recorded("root"))]);
    assert_eq!(
        data_encoding::HEXLOWER.encode(&Sha256::digest(large)),
        recorded("large_sha256")
    );
    assert_eq!(
        json(&["dag", "get", recorded("value")])["to"],
        json!({ "/": recorded("direct") })
    );

    let stat = json(&["repo", "stat"]);
    assert_eq!(
        (&stat["num_objects"], &stat["storage_max"]),
        (&expected["blocks"], &json!(5_000_000_000u64))
    );
}

/// Whether a response contains everything expected; later builds may add fields.
fn includes(answer: &Value, expected: &Value) -> bool {
    match (answer, expected) {
        (Value::Object(answer), Value::Object(expected)) => expected
            .iter()
            .all(|(key, value)| answer.get(key).is_some_and(|found| includes(found, value))),
        (Value::Array(answer), Value::Array(expected)) => {
            answer.len() == expected.len()
                && answer
                    .iter()
                    .zip(expected)
                    .all(|(found, value)| includes(found, value))
        }
        _ => answer == expected,
    }
}

/// Repeats a command until its JSON contains everything expected: members report copies and
/// exchange records later.
fn eventually_includes(what: &str, expected: &Value, run: impl Fn() -> Output) -> Value {
    let mut previous = None;
    eventually(&format!("{what} says {expected}"), || {
        let out = run();
        let answer: Value = serde_json::from_slice(&out.stdout).unwrap_or_default();
        if out.status.success() && includes(&answer, expected) {
            return Some(answer);
        }

        if previous.as_ref() != Some(&out) {
            println!(
                "{what} still says {answer} {}",
                String::from_utf8_lossy(&out.stderr)
            );
            previous = Some(out);
        }
        None
    })
}

fn index(status: &Value, key: &str) -> u64 {
    status[key].as_u64().unwrap()
}

/// Submits a task and waits until it is done.
fn work(daemon: &Daemon) {
    // A client needs a daemon of its own release or a later one.
    let output = program(&format!("/proc/{}/exe", daemon.child.id()))
        .args(["--api-url", &daemon.api, "--format", "json"])
        .args(["task", "submit", "noop", "--wait"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");

    let done: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(done["state"], "completed", "{done}");
}

/// Runs a task, then batches, each in one request, which only current builds take.
fn work_in_one_request(daemon: &Daemon) {
    let order = json!({"kind": "noop", "wait_ms": 20_000}).to_string();
    let (.., body) = http(daemon, "POST /api/v1/tasks", &[JSON], order);
    assert_eq!(
        serde_json::from_str::<Value>(&body).unwrap()["state"],
        "completed",
        "{body}"
    );

    for direct in [true, false] {
        let tasks = batches::submit(
            daemon,
            &json!({"tasks": batches::noops(5), "direct": direct, "wait_ms": 20_000}),
        );
        assert_eq!(
            batches::column(&tasks, "state"),
            ["completed"; 5],
            "{tasks:?}"
        );
    }
}

/// Submits a task on a master whose tasks are paused.
fn is_refused_as_busy(master: &Daemon) {
    let order = json!({"tasks": batches::noops(1), "direct": true});
    let tasks = batches::submit(master, &order);
    assert_eq!(batches::column(&tasks, "error_kind"), ["busy"], "{tasks:?}");
}

fn has_current_level(status: &Value) -> bool {
    status["feature_level"] == FEATURE_LEVEL
}

/// What a stopped master has stored.
struct StoredState {
    /// Raft's record of the last applied entry.
    applied: Vec<u8>,
    level: u32,
    hash: [u8; 32],
}

fn state_of(repo: &Path) -> StoredState {
    let repo = Repo::open(repo, StoreOptions::default()).unwrap();
    let tables = repo.open_kv("cluster").unwrap();
    let applied = tables.get("raft", b"applied").unwrap().unwrap();
    let state = StateReader::new(KvTables(tables));
    let found = StoredState {
        applied,
        level: state.level().unwrap(),
        hash: state.state_hash().unwrap(),
    };

    drop(state);
    tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(repo.close());
    found
}

/// The variable that sets a daemon's clock back to a minute after `repo` was written. Later its
/// certificate has expired and its tasks are pruned.
fn clock_of(repo: &Path) -> (&'static str, String) {
    let age = repo
        .metadata()
        .unwrap()
        .modified()
        .unwrap()
        .elapsed()
        .unwrap_or_default();

    let library = repo.with_extension("so");
    let back = format!("-DBACK_SECONDS={}", age.as_secs().saturating_sub(60));
    let built = Command::new("cc")
        .args(["-shared", "-fPIC", &back, "-o"])
        .arg(&library)
        .arg(fixture("clock.c"))
        .status();
    assert!(built.unwrap().success());
    ("LD_PRELOAD", library.display().to_string())
}

#[test]
fn released_cluster_repos_open_completely() {
    open_cluster(RELEASES.last().unwrap());
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn older_released_cluster_repos_open_completely() {
    let (_, older) = RELEASES.split_last().unwrap();
    older.iter().copied().for_each(open_cluster);
}

fn open_cluster(release: &str) {
    let Some((dir, expected)) = unpacked(release, &["m1", "m2", "m3", "w1"]) else {
        return;
    };

    let answers = &expected["answers"];
    let expected = &expected["cluster"];
    let (variable, clock) = clock_of(&dir.path().join("m1"));
    let daemons = PORTS.map(|(name, port)| {
        // Another checkout may run this test at the same time.
        eventually("the port is free", || {
            TcpListener::bind(("127.0.0.1", port)).ok()
        });
        let swarm = format!("/ip4/127.0.0.1/tcp/{port}");
        let env = vec![(variable, clock.as_str())];
        Daemon::start(
            &dir.path().join(name),
            &Start {
                namespace: "released",
                swarm: &swarm,
                env,
                ..Start::default()
            },
        )
    });

    let [first, .., worker] = &daemons;
    let members = &expected["status"]["members"];
    let status = first.status_when("all are alive", |s| {
        s["leader"].is_string() && includes(&s["members"], members)
    });
    assert_eq!(status["cluster"], expected["status"]["cluster"]);
    assert!(index(&status, "applied") >= index(&expected["status"], "applied"));
    assert_ne!(status["privacy"], "private", "a cluster keeps its mode");

    for daemon in &daemons {
        for task in ["counted", "last"] {
            let id = expected[task]["id"].as_str().unwrap();
            let answer = daemon.json(&["task", "status", id]);
            assert!(
                includes(&answer, &expected[task]),
                "{answer} is not {}",
                expected[task]
            );
        }
    }

    let counted = expected["counted"]["id"].as_str().unwrap();
    assert_eq!(
        first.ok(&["task", "result", counted]),
        expected["result"].as_str().unwrap().as_bytes()
    );

    work(worker);
    work_in_one_request(worker);

    // All masters run the current build.
    worker.status_when("the feature level rises", has_current_level);

    // Each key is a member's name and a command.
    for (asked, expected) in answers.as_object().into_iter().flatten() {
        let words: Vec<&str> = asked.split(' ').collect();
        let daemon = &daemons[PORTS
            .iter()
            .position(|(name, _)| *name == words[0])
            .unwrap()];
        let args = [&words[1..], &["--format", "json"]].concat();
        eventually_includes(&format!("{release}: {asked}"), expected, || {
            let mut out = daemon.run(&args);
            if asked.ends_with("cluster pin ls") {
                keep_first_pins(&mut out);
            }
            out
        });
    }

    for pin in answers["m1 cluster pin ls"]["pins"]
        .as_array()
        .into_iter()
        .flatten()
    {
        outlasts_an_owner(first, pin);
        // The export fails if a block is lost.
        first.ok(&["dag", "export", pin["cid"].as_str().unwrap()]);
    }

    if let Some(log) = answers.get("m1 dataset log weather") {
        dataset_continues(worker, log);
    }
    if let Some(listed) = answers.get("w1 key list") {
        name_moves(
            worker,
            &listed["keys"][1],
            expected["counted"]["result"].as_str().unwrap(),
        );
    }

    for daemon in daemons {
        daemon.stop();
    }
}

/// Reduces a list of all pins to the first of each CID, which is what the releases listed.
fn keep_first_pins(listed: &mut Output) {
    let mut answer: Value = serde_json::from_slice(&listed.stdout).unwrap_or_default();
    if let Some(Value::Array(pins)) = answer.get_mut("pins") {
        pins.dedup_by(|later, first| later["cid"] == first["cid"]);
        listed.stdout = answer.to_string().into_bytes();
    }
}

/// A released pin has its copies, and is the same after another owner has come and gone.
fn outlasts_an_owner(master: &Daemon, released: &Value) {
    let cid = released["cid"].as_str().unwrap();
    let pinned = || {
        eventually("it has its copies", || {
            let listed = master.json(&["cluster", "pin", "ls", "--state", "pinned"]);
            listed["pins"]
                .as_array()?
                .iter()
                .find(|pin| pin["cid"] == cid)
                .cloned()
        })
    };

    // Each is null for a release that did not have it.
    let details = json!({
        "name": released["name"],
        "expires_ms": released["expires_ms"],
        "owner": released["owner"],
    });
    let before = pinned();
    assert!(includes(&before, &details), "{before}");

    for command in ["add", "rm"] {
        master.json(&["cluster", "pin", command, cid, "--owner", "job"]);
    }
    let after = pinned();
    assert!(includes(&after, &details), "{after}");
    assert!(
        ["created_ms", "target", "labels"]
            .iter()
            .all(|key| before[key] == after[key]),
        "{before} became {after}"
    );
}

/// A released alias leads to the files of its version, and the next push gets the next number.
fn dataset_continues(member: &Daemon, log: &Value) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_str().unwrap();
    member.ok(&["dataset", "pull", "weather@checked", "-o", path]);

    let pushed = member.json(&["dataset", "push", "weather", path, "--force"]);
    assert!(
        includes(
            &pushed,
            &json!({"version": 3, "cid": log["versions"][1]["cid"]})
        ),
        "{pushed}"
    );
}

/// A released key signs a record that replaces the released one.
fn name_moves(member: &Daemon, key: &Value, cid: &str) {
    member.ok(&[
        "name",
        "publish",
        "--key",
        key["name"].as_str().unwrap(),
        cid,
    ]);
    assert_eq!(
        member.json(&["name", "resolve", key["id"].as_str().unwrap()])["path"],
        format!("/ipfs/{cid}")
    );
}

/// A cluster of both builds; `IPFS_KIT_RELEASED` names the old binary.
struct Mixed {
    dir: tempfile::TempDir,
    released: String,
    /// Environment variables of every node.
    settings: Vec<(&'static str, &'static str)>,
    /// The first listen address of each node: after a restart of all, they dial each other there.
    swarm: RefCell<BTreeMap<String, String>>,
}

impl Mixed {
    fn new() -> Mixed {
        Mixed {
            dir: tempfile::tempdir().unwrap(),
            released: released_binary(),
            settings: Vec::new(),
            swarm: RefCell::default(),
        }
    }

    /// Starts a node of the old or the current build; it joins with `join` unless it is a member.
    fn start(&self, name: &str, old: bool, join: Option<(&Daemon, &str)>) -> Daemon {
        self.try_start(name, old, join)
            .unwrap_or_else(|printed| panic!("{name} did not start: {printed}"))
    }

    fn try_start(
        &self,
        name: &str,
        old: bool,
        join: Option<(&Daemon, &str)>,
    ) -> Result<Daemon, String> {
        let program = if old { &self.released } else { "" };
        let swarm = self.swarm.borrow().get(name).cloned().unwrap_or_default();
        let plain = Start {
            namespace: "mixed",
            program,
            env: self.settings.clone(),
            swarm: &swarm,
            ..Start::default()
        };
        let daemon = self.try_start_as(name, plain, join)?;
        let address = daemon.swarm[0].split("/p2p/").next().unwrap().to_owned();
        self.swarm.borrow_mut().insert(name.to_owned(), address);
        Ok(daemon)
    }

    fn try_start_as(
        &self,
        name: &str,
        plain: Start,
        join: Option<(&Daemon, &str)>,
    ) -> Result<Daemon, String> {
        let repo = self.dir.path().join(name);
        let Some((by, role)) = join else {
            return Daemon::try_start(&repo, &plain);
        };

        let token = by.join_token(role);
        let address = by.address();
        let join = Some((address.as_str(), token.as_str(), role));
        Daemon::try_start(&repo, &Start { join, ..plain })
    }
}

fn voters(count: usize) -> impl Fn(&Value) -> bool {
    move |s| {
        with_role(s, "master")
            .iter()
            .filter(|m| m["voter"] == true && m["state"] == "alive")
            .count()
            == count
    }
}

/// A master of either build.
struct Master {
    name: &'static str,
    is_old: bool,
    daemon: Daemon,
}

/// Restarts leaders until a master of the `wanted` build leads.
fn lead_by(mixed: &Mixed, masters: &mut [Master], wanted: bool) {
    for _ in 0..20 {
        let status = masters[0]
            .daemon
            .status_when("all vote and one leads", |s| {
                s["leader"].is_string() && voters(3)(s)
            });
        let at = masters
            .iter()
            .position(|master| status["leader"] == master.daemon.peer.as_str())
            .unwrap();
        let name = masters[at].name;
        let old = masters[at].is_old;
        if old == wanted {
            return;
        }

        stop(&mut masters[at].daemon);
        // A leader that restarts at once may stay the leader.
        let former_leader = status["leader"].clone();
        let other = &masters[(at + 1) % masters.len()].daemon;
        other.status_when("another leads", |s| {
            s["leader"].is_string() && s["leader"] != former_leader
        });
        masters[at].daemon = mixed.start(name, old, None);
    }
    panic!("no master of the wanted build was ever elected");
}

/// Stops a daemon before its replacement starts.
fn stop(daemon: &mut Daemon) {
    daemon.signal(rustix::process::Signal::TERM);
    assert!(daemon.child.wait().unwrap().success());
}

/// The states of an old and of the current master after the same log entry. Masters that stop in
/// turn may have applied different entries, so they restart until two have applied the same.
fn states_at_one_entry(mixed: &Mixed, masters: &mut [Master]) -> (StoredState, StoredState) {
    for _ in 0..20 {
        for master in masters.iter_mut() {
            stop(&mut master.daemon);
        }

        let mut old_states = Vec::new();
        let mut new_state = None;
        for master in masters.iter() {
            let state = state_of(&mixed.dir.path().join(master.name));
            if master.is_old {
                old_states.push(state);
            } else {
                new_state = Some(state);
            }
        }

        for master in masters.iter_mut() {
            master.daemon = mixed.start(master.name, master.is_old, None);
        }

        let new_state = new_state.unwrap();
        old_states.retain(|state| state.applied == new_state.applied);
        if let Some(old_state) = old_states.pop() {
            return (old_state, new_state);
        }

        println!("the masters stopped at different entries");
        lead_by(mixed, masters, true);
    }
    panic!("the builds never stopped at the same entry");
}

#[test]
#[ignore = "needs a release's binary; tests/rigs/released.sh runs it"]
fn a_cluster_of_two_builds_works_during_a_rolling_upgrade() {
    let mixed = Mixed::new();
    // A current master joins the cluster of an old one, and admits another old one.
    let first = mixed.start("a", true, None);
    first.json(&["cluster", "init"]);
    let second = mixed.start("b", false, Some((&first, "master")));
    let third = mixed.start("c", true, Some((&second, "master")));
    let old_worker = mixed.start("old-worker", true, Some((&second, "worker")));
    let new_worker = mixed.start("new-worker", false, Some((&first, "worker")));
    let mut masters = [("a", true, first), ("b", false, second), ("c", true, third)].map(
        |(name, is_old, daemon)| Master {
            name,
            is_old,
            daemon,
        },
    );

    for leader_is_old in [true, false, true] {
        lead_by(&mixed, &mut masters, leader_is_old);
        if !leader_is_old {
            is_refused_as_busy(&masters[1].daemon);
            continue;
        }
        for asked in masters
            .iter()
            .map(|master| &master.daemon)
            .chain([&old_worker, &new_worker])
        {
            work(asked);
        }
        work_in_one_request(&masters[1].daemon);
        work_in_one_request(&new_worker);
    }

    let status = masters[0].daemon.json(&["cluster", "status"]);
    let old_level = status["feature_level"].as_u64().unwrap();
    assert!(old_level <= FEATURE_LEVEL.into());
    assert_eq!(
        masters[1].daemon.json(&["cluster", "status"])["feature_level"],
        old_level
    );

    let (old_state, new_state) = states_at_one_entry(&mixed, &mut masters);
    assert_eq!(u64::from(old_state.level), old_level);
    assert_eq!(
        new_state.hash, old_state.hash,
        "the builds store different states"
    );

    // A rolling upgrade; the feature level rises after the last master.
    for at in [0, 2] {
        masters[at].daemon.status_when("all vote", |s| {
            s["leader"].is_string() && voters(3)(s) && s["feature_level"] == old_level
        });
        stop(&mut masters[at].daemon);
        masters[at].is_old = false;
        masters[at].daemon = mixed.start(masters[at].name, false, None);
    }

    for master in &masters {
        master
            .daemon
            .status_when("the feature level rises by itself", has_current_level);
    }
    work(&old_worker);
    work(&new_worker);
    work_in_one_request(&new_worker);
    work(&mixed.start("old-leecher", true, Some((&masters[0].daemon, "leecher"))));

    // A release of today's feature level may still be a master.
    if old_level == u64::from(FEATURE_LEVEL) {
        return loudly(
            "SKIPPED: the refusal of an old master, because the release has today's feature level",
        );
    }

    // Now the old build is rejected, as a new master and on an upgraded repo.
    let error = mixed
        .try_start("late", true, Some((&masters[0].daemon, "master")))
        .err()
        .expect("it was let in");
    assert!(
        error.contains(&format!("feature level {FEATURE_LEVEL}")) && error.contains("upgrade it"),
        "{error}"
    );

    stop(&mut masters[2].daemon);
    let error = mixed.try_start("c", true, None).err().expect("it started");
    assert!(
        error.contains("use a newer ipfs-kit") || error.contains("upgrade it"),
        "{error}"
    );

    masters[2].daemon = mixed.start("c", false, None);
    masters[0].daemon.status_when("all vote again", voters(3));
    work(&masters[2].daemon);
}
