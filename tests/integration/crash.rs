//! Crash tests with SIGKILL and damaged repos: nothing acknowledged is lost, damaged caches are
//! rebuilt, and a master with a damaged log never votes.

#[path = "../rigs/content.rs"]
mod content;

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    fs,
    io::{BufRead, BufReader},
    path::Path,
    process::{Command, Output, Stdio},
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ipfs_kit_client::Client;

use crate::common::{
    Cluster, Daemon, Random, Start, binary, eventually, files_below, loudly, noise, text_at, until,
    voter_count, with_role,
};
use rustix::process::Signal;
use serde_json::Value;

/// Kills during writes.
const KILLS: usize = 6;
/// Rounds of killing masters while tasks are submitted.
const MASTER_KILLS: u64 = 4;
/// Concurrent clients.
const CLIENTS: u64 = 4;

/// The bytes of a test file, distinct for every number.
fn file(number: u64) -> Vec<u8> {
    // One block, several, or enough for the kill to hit the middle of an import.
    let len = [300, 70_000, 900_000, 3_000_000][(number % 4) as usize];
    noise(number, len)
}

/// The acknowledged state of a file's pin. During a change either state is valid.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Pinned {
    Yes,
    No,
    Either,
}

/// The state that the writers share: what the daemon has acknowledged to them.
#[derive(Default)]
struct Acknowledged {
    /// The number of each file and the state of its pin, by CID.
    files: Mutex<BTreeMap<String, (u64, Pinned)>>,
    stop: AtomicBool,
    /// Whether garbage is collected during the test, so that unpinned files may be missing.
    collected: bool,
}

impl Acknowledged {
    fn note(&self, cid: &str, number: u64, pinned: Pinned) {
        self.files
            .lock()
            .unwrap()
            .insert(cid.to_owned(), (number, pinned));
    }
}

/// Stops the writers, also when the test panics.
struct StopOnDrop<'a>(&'a Acknowledged);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.stop.store(true, Ordering::Relaxed);
    }
}

/// Adds files, unpins and pins some, until the daemon dies; records every change before the request
/// and after the acknowledgement.
fn write(api: &str, folder: &Path, numbers: std::ops::Range<u64>, acknowledged: &Acknowledged) {
    let run = |args: &[&str]| -> Output {
        binary()
            .args(["--api-url", api])
            .args(args)
            .output()
            .unwrap()
    };

    let mut added_files: Vec<(String, u64)> = Vec::new();
    for number in numbers {
        if acknowledged.stop.load(Ordering::Relaxed) {
            return;
        }

        let path = folder.join(number.to_string());
        fs::write(&path, file(number)).unwrap();
        let out = run(&["add", path.to_str().unwrap(), "--format", "json"]);
        fs::remove_file(&path).unwrap();
        if out.status.success() {
            let added: Value = serde_json::from_slice(&out.stdout).unwrap();
            let cid = added["cid"].as_str().unwrap().to_owned();
            acknowledged.note(&cid, number, Pinned::Yes);
            added_files.push((cid, number));
        }

        if number % 3 != 0 {
            continue;
        }
        let Some((cid, number)) = added_files.get(added_files.len() / 2) else {
            continue;
        };
        for (subcommand, after) in [("unpin", Pinned::No), ("pin", Pinned::Yes)] {
            if subcommand == "pin" && acknowledged.collected {
                break;
            }
            acknowledged.note(cid, *number, Pinned::Either);
            if !run(&[subcommand, cid]).status.success() {
                break;
            }
            acknowledged.note(cid, *number, after);
        }
    }
}

/// Checks that all acknowledged files are readable and pinned as acknowledged.
fn check(daemon: &Daemon, acknowledged: &Acknowledged) {
    let pins = daemon.json(&["list-pins"]);
    let pins: Vec<&str> = pins["pins"]
        .as_array()
        .unwrap()
        .iter()
        .map(|p| p["cid"].as_str().unwrap())
        .collect();

    let mut files = acknowledged.files.lock().unwrap();
    for (cid, (number, pinned)) in files.iter_mut() {
        let is_pinned = pins.contains(&cid.as_str());
        match *pinned {
            Pinned::Either => *pinned = if is_pinned { Pinned::Yes } else { Pinned::No },
            expected => assert_eq!(
                is_pinned,
                expected == Pinned::Yes,
                "the pin of {cid} (file {number})"
            ),
        }
        if *pinned == Pinned::Yes || !acknowledged.collected {
            assert_eq!(
                daemon.ok(&["cat", cid]),
                file(*number),
                "{cid} is file {number}"
            );
        }
    }
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn killing_a_daemon_loses_nothing_acknowledged() {
    killed_while_writing(false);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn killing_a_daemon_during_gc_loses_nothing_pinned() {
    killed_while_writing(true);
}

/// Collects garbage until the daemon dies.
fn collect(api: &str, acknowledged: &Acknowledged) {
    while !acknowledged.stop.load(Ordering::Relaxed) {
        binary()
            .args(["--api-url", api, "repo", "gc", "--silent"])
            .output()
            .unwrap();
    }
}

fn killed_while_writing(collected: bool) {
    let mut random = Random::new();
    let folder = tempfile::tempdir().unwrap();
    let repo = folder.path().join("repo");
    let scratch = folder.path();
    let acknowledged = Acknowledged {
        collected,
        ..Acknowledged::default()
    };
    // Small segments are compacted all the time.
    let settings = folder.path().join("settings.yaml");
    fs::write(&settings, "storage: {segment_size: 4MiB}\n").unwrap();
    let extra = if collected {
        vec!["--config", settings.to_str().unwrap()]
    } else {
        Vec::new()
    };
    let start = Start {
        extra,
        ..Start::default()
    };

    let mut next = 1;
    for round in 0..KILLS {
        let daemon = Daemon::start(&repo, &start);
        check(&daemon, &acknowledged);

        let before = acknowledged.files.lock().unwrap().len();
        // Waits for further acknowledgements first: a kill before any would test nothing.
        let enough = 1 + random.below(8) as usize;
        let kill_delay = Duration::from_micros(random.below(150_000));
        acknowledged.stop.store(false, Ordering::Relaxed);
        let api = daemon.api.clone();

        std::thread::scope(|scope| {
            let _stop = StopOnDrop(&acknowledged);
            for client in 0..CLIENTS {
                let api = &api;
                let acknowledged = &acknowledged;
                let from = next + client * 1000;
                scope.spawn(move || write(api, scratch, from..from + 1000, acknowledged));
            }
            if collected {
                scope.spawn(|| collect(&api, &acknowledged));
            }

            until("files are acknowledged", || {
                acknowledged.files.lock().unwrap().len() >= before + enough
            });
            // No event to wait on: the kill is to come at any moment.
            #[allow(clippy::disallowed_methods)]
            std::thread::sleep(kill_delay);
            daemon.kill();
        });

        next += CLIENTS * 1000;
        println!(
            "kill {round}: {} files acknowledged",
            acknowledged.files.lock().unwrap().len()
        );
        // After a crash the repo can be opened by a command as well as by the next daemon.
        let out = binary()
            .arg("--repo")
            .arg(&repo)
            .args(["list-pins", "--format", "json"])
            .output()
            .unwrap();
        assert!(
            out.status.success(),
            "{}",
            String::from_utf8_lossy(&out.stderr)
        );
    }

    let daemon = Daemon::start(&repo, &start);
    check(&daemon, &acknowledged);
    if collected {
        daemon.ok(&["repo", "gc", "--silent"]);
        check(&daemon, &acknowledged);
    }

    let repo = daemon.stop();
    // Verifies the hash of every block.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let repo =
            ipfs_kit_store::Repo::open(&repo, ipfs_kit_store::StoreOptions::default()).unwrap();
        assert!(
            repo.blocks().damage().is_empty(),
            "{:?}",
            repo.blocks().damage()
        );
        let report = repo.blocks().verify().await.unwrap();
        assert!(report.damaged.is_empty() && report.blocks > 0, "{report:?}");
    });
}

/// Submits tasks to the masters in turn until `stop` is set; adds the acknowledged ones to
/// `accepted`.
fn submit(apis: &[String], client: u64, accepted: &Mutex<BTreeSet<String>>, stop: &AtomicBool) {
    for turn in client.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }

        let api = &apis[turn as usize % apis.len()];
        let mut task = binary();
        task.args([
            "--api-url",
            api,
            "task",
            "submit",
            "noop",
            "--direct",
            "--timeout",
            "3s",
            "--format",
            "json",
        ]);
        let out = task.output().unwrap();
        if out.status.success() {
            let task: Value = serde_json::from_slice(&out.stdout).unwrap();
            accepted
                .lock()
                .unwrap()
                .insert(task["id"].as_str().unwrap().to_owned());
        }
    }
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn killing_masters_loses_no_accepted_task_and_no_term() {
    let mut random = Random::new();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut cluster = Cluster::start(3, 1);
    let swarm_addresses: Vec<String> = cluster.masters.iter().map(|m| m.swarm[0].clone()).collect();
    let accepted: Mutex<BTreeSet<String>> = Mutex::default();
    let count = || accepted.lock().unwrap().len();
    let mut terms = vec![0; 3];

    for round in 0..MASTER_KILLS {
        // One master, and in every other round two or all.
        let victims = if round % 2 == 0 {
            1
        } else {
            2 + random.below(2) as usize
        };
        let first = random.below(3) as usize;
        let victims: Vec<usize> = (0..victims).map(|n| (first + n) % 3).collect();
        let enough = count() + 4 + random.below(8) as usize;
        let kill_delay = Duration::from_micros(random.below(150_000));
        let apis = cluster
            .masters
            .iter()
            .map(|m| m.api.clone())
            .collect::<Vec<_>>();
        let stop = AtomicBool::new(false);

        for (master, term) in cluster.masters.iter().zip(&mut terms) {
            *term = master.json(&["cluster", "status"])["term"]
                .as_u64()
                .unwrap();
        }

        std::thread::scope(|scope| {
            for client in 0..CLIENTS {
                let apis = &apis;
                let accepted = &accepted;
                let stop = &stop;
                scope.spawn(move || submit(apis, client, accepted, stop));
            }

            until("tasks are accepted", || count() >= enough);
            // No event to wait on: the kill is to come at any moment.
            #[allow(clippy::disallowed_methods)]
            std::thread::sleep(kill_delay);
            for at in &victims {
                cluster.masters[*at].signal(Signal::KILL);
            }

            let killed_at = count();
            // A majority continues; a minority accepts nothing.
            if victims.len() == 1 {
                until("the survivors accept more", || {
                    count() > killed_at + CLIENTS as usize
                });
            }
            stop.store(true, Ordering::Relaxed);
        });
        println!(
            "round {round}: masters {victims:?} killed, {} tasks accepted so far",
            count()
        );
        // Restarts them in any order.
        for at in &victims {
            let start = Start {
                namespace: &cluster.namespace,
                swarm: &swarm_addresses[*at],
                ..Start::default()
            };
            let repo = cluster.masters[*at].repo.clone();
            cluster.masters[*at].child.wait().unwrap();
            cluster.masters[*at] = Daemon::start(&repo, &start);
        }

        for (master, term) in cluster.masters.iter().zip(&terms) {
            let status = master.status_when("a leader, and every master alive", |s| {
                s["leader"].is_string()
                    && with_role(s, "master").iter().all(|m| m["state"] == "alive")
            });
            assert!(
                status["term"].as_u64().unwrap() >= *term,
                "term {term} before the kill: {status}"
            );

            let client = Client::connect(&master.api).unwrap();
            for id in accepted.lock().unwrap().iter() {
                let task = runtime.block_on(client.task_status(id));
                assert_eq!(
                    task.map(|task| task.id).ok().as_ref(),
                    Some(id),
                    "round {round}: acknowledged before"
                );
            }
        }
    }
}

/// With a slow disk, the leader's followers store entries that it has only in memory. After a kill
/// and an immediate restart, it must not reuse their log indexes.
#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_leader_killed_during_a_log_sync_reuses_no_log_index() {
    let folder = tempfile::tempdir().unwrap();
    let plain = Start::in_namespace("stalled-syncs");
    let first = Daemon::start(&folder.path().join("0"), &plain);
    // With these timers the followers wait over six seconds before an election.
    first.json(&["cluster", "init", "--timing", "wan"]);

    let token = first.join_token("master");
    let address = first.address();
    let join = Start {
        join: Some((&address, &token, "master")),
        ..plain.clone()
    };
    let others = ["1", "2"].map(|name| Daemon::start(&folder.path().join(name), &join));
    let status = first.status_when("three masters vote", |s| voter_count(s) == 3);
    assert_eq!(status["leader"], first.peer.as_str());

    let wals = files_below(&first.repo.join("raft/cluster"))
        .into_iter()
        .find(|f| f.extension().is_some_and(|e| e == "wal"));
    let mut tracer = match first.delay_syncs(
        Duration::from_secs(60),
        Some(&wals.expect("a master has a log")),
        Path::new("/dev/null"),
    ) {
        Ok(tracer) => tracer,
        Err(why) => {
            return loudly(&format!(
                "SKIPPED: no sync can be stalled on this machine: {why}"
            ));
        }
    };

    let committed = || {
        first.json(&["cluster", "status"])["committed"]
            .as_u64()
            .unwrap()
    };
    let before = committed();
    until("the others have stored some entries", || {
        first.fails(&["task", "submit", "noop", "--direct", "--timeout", "300ms"]);
        committed() >= before + 2
    });

    let swarm = first.swarm[0].clone();
    first.signal(Signal::KILL);

    // A traced process is reaped only after its tracer has seen its death, and this tracer sleeps
    // for a minute.
    tracer.kill().unwrap();
    tracer.wait().unwrap();
    let repo = first.kill();

    let back = Daemon::start(
        &repo,
        &Start {
            swarm: &swarm,
            ..plain.clone()
        },
    );
    let task = back.json(&["task", "submit", "noop", "--direct", "--timeout", "60s"]);
    let id = task["id"].as_str().unwrap();

    back.kill();
    for other in &others {
        until("a survivor knows what was acknowledged", || {
            other.run(&["task", "status", id]).status.success()
        });
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_deleted_or_damaged_cache_directory_is_rebuilt() {
    let folder = tempfile::tempdir().unwrap();
    let repo = folder.path().join("repo");
    let daemon = Daemon::start(&repo, &Start::default());
    let path = folder.path().join("file");
    fs::write(&path, file(2)).unwrap();
    let cid = text_at(&daemon.json(&["add", path.to_str().unwrap()]), "cid");

    let peer = daemon.peer.clone();
    daemon.stop();

    let soft = repo.join("soft");
    let each = |change: &dyn Fn(&Path)| {
        let files = files_below(&soft);
        assert!(!files.is_empty());
        for file in &files {
            change(file);
        }
    };
    let damages: [(&str, &dyn Fn()); 5] = [
        ("deleted", &|| fs::remove_dir_all(&soft).unwrap()),
        ("overwritten", &|| {
            each(&|file| {
                fs::write(file, vec![0xa5; fs::metadata(file).unwrap().len() as usize]).unwrap()
            })
        }),
        ("cut in half", &|| {
            each(&|file| {
                let half = fs::metadata(file).unwrap().len() / 2;
                fs::OpenOptions::new()
                    .write(true)
                    .open(file)
                    .unwrap()
                    .set_len(half)
                    .unwrap();
            })
        }),
        ("a file", &|| {
            fs::remove_dir_all(&soft).unwrap();
            fs::write(&soft, "no folder").unwrap();
        }),
        // The state after a process crashed while opening it.
        ("unopenable", &|| {
            fs::write(repo.join("soft.opening"), "").unwrap()
        }),
    ];

    for (damage, run) in damages {
        run();
        println!("soft folder: {damage}");
        let daemon = Daemon::start(&repo, &Start::default());
        assert_eq!(daemon.peer, peer, "{damage}");
        assert_eq!(daemon.ok(&["cat", &cid]), file(2), "{damage}");
        assert_eq!(
            daemon.json(&["list-pins"])["pins"][0]["cid"],
            cid.as_str(),
            "{damage}"
        );
        daemon.json(&["add", path.to_str().unwrap()]);
        daemon.stop();
        assert!(soft.is_dir(), "{damage}");
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_master_with_a_damaged_log_refuses_to_start() {
    let folder = tempfile::tempdir().unwrap();
    let repo = folder.path().join("repo");
    let start = Start::in_namespace("damaged-log");
    let daemon = Daemon::found(&repo, &start);
    daemon.status_when("it leads itself", |s| s["leader"] == daemon.peer.as_str());

    let submit = |_| text_at(&daemon.json(&["task", "submit", "noop", "--direct"]), "id");
    let acknowledged: Vec<String> = (0..8).map(submit).collect();
    daemon.kill();

    let wals = || {
        files_below(&repo.join("raft/cluster"))
            .into_iter()
            .filter(|f| f.extension().is_some_and(|e| e == "wal"))
    };
    let log = wals().next().expect("a master has a log");
    assert_eq!(wals().count(), 1);
    let good = fs::read(&log).unwrap();
    let used = good.iter().rposition(|&byte| byte != 0).unwrap();

    for at in [used / 2, used / 3, 40] {
        let mut bad = good.clone();
        bad[at] ^= 0x10;
        fs::write(&log, &bad).unwrap();

        let error = Daemon::try_start(&repo, &start)
            .err()
            .unwrap_or_else(|| panic!("byte {at} of {used}: it started"));
        assert!(error.contains("damaged"), "byte {at}: {error}");
        assert!(
            error.contains(log.file_name().unwrap().to_str().unwrap()),
            "the file is named: {error}"
        );
        assert!(error.contains("join again"), "what to do is said: {error}");
        assert_eq!(
            fs::read(&log).unwrap(),
            bad,
            "a damaged log is left as it is"
        );
    }

    // With the original log it is a member again.
    fs::write(&log, &good).unwrap();
    let daemon = Daemon::start(&repo, &start);
    daemon.status_when("it leads itself again", |s| {
        s["leader"] == daemon.peer.as_str()
    });
    for id in &acknowledged {
        assert_eq!(
            daemon.json(&["task", "status", id])["id"],
            id.as_str(),
            "acknowledged before the kill"
        );
    }
}

/// The environment variable with the repo of the writer process, which the test kills.
const WRITER: &str = "CRASH_WRITER_REPO";

/// The process that [`adds_pins_files_and_compaction_survive_kills`] kills.
#[test]
#[ignore = "it writes until it is killed"]
fn writer() {
    let repo = std::env::var(WRITER).expect("the test that kills it names a repo");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let repo = content::open(Path::new(&repo)).unwrap();
    let run = std::env::var("CRASH_WRITER_RUN").unwrap();
    let ended = runtime.block_on(content::write(repo, run.parse().unwrap()));
    panic!("it is to continue until it is killed: {ended:?}");
}

/// Starts a daemon, by `wrapper` if it has words, without reading its output; returns it and its
/// API address.
fn spawn_unread(
    wrapper: &[&str],
    repo: &Path,
    out: fn() -> Stdio,
) -> (std::process::Child, String) {
    let plain = binary();
    let mut words = wrapper.iter().map(OsStr::new).chain([plain.get_program()]);
    let mut command = Command::new(words.next().unwrap());
    command.args(words);
    for (name, value) in plain.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }

    command.arg("--repo").arg(repo).args([
        "daemon",
        "--api",
        "127.0.0.1:0",
        "--swarm",
        "/ip4/127.0.0.1/tcp/0",
    ]);
    let mut child = command
        .stdin(Stdio::null())
        .stdout(out())
        .stderr(out())
        .spawn()
        .unwrap();
    // The read ends of the pipes are closed before it writes.
    drop((child.stdout.take(), child.stderr.take()));

    let api = eventually("the daemon has an address", || {
        assert_eq!(child.try_wait().unwrap(), None, "it ended");
        fs::read_to_string(repo.join("api")).ok()
    });
    (child, api)
}

fn responds(api: &str) -> bool {
    binary()
        .args(["--api-url", api, "id"])
        .output()
        .unwrap()
        .status
        .success()
}

#[test]
fn sighup_stops_a_daemon_unless_ignored() {
    let folder = tempfile::tempdir().unwrap();
    // These tests may run under nohup themselves.
    for (wrapper, ignored) in [
        (&["nohup"][..], true),
        (&["env", "--default-signal=HUP"], false),
    ] {
        let (mut child, api) = spawn_unread(wrapper, &folder.path().join("repo"), Stdio::null);
        let pid = rustix::process::Pid::from_child(&child);
        let hang_up = || rustix::process::kill_process(pid, Signal::HUP).unwrap();

        hang_up();
        if ignored {
            let status = fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
            let caught = status
                .lines()
                .find_map(|line| line.strip_prefix("SigCgt:"))
                .unwrap()
                .trim();
            assert_eq!(
                u64::from_str_radix(caught, 16).unwrap() & 1,
                0,
                "it listens for hangups"
            );
            assert!(responds(&api));
            rustix::process::kill_process(pid, Signal::TERM).unwrap();
        }

        assert!(child.wait().unwrap().success(), "{wrapper:?}");
    }
}

#[test]
fn a_daemon_survives_closed_output_pipes() {
    let folder = tempfile::tempdir().unwrap();
    let (mut child, api) = spawn_unread(&[], &folder.path().join("repo"), Stdio::piped);
    assert!(responds(&api));
    rustix::process::kill_process(rustix::process::Pid::from_child(&child), Signal::TERM).unwrap();
    assert!(child.wait().unwrap().success());
}

/// Kills a process with concurrent adds, pin updates, changes of the files tree and compaction:
/// everything acknowledged survives, and the tree is in its state before or after the last change.
#[test]
fn adds_pins_files_and_compaction_survive_kills() {
    let mut random = Random::new();
    let folder = tempfile::tempdir().unwrap();
    let repo = folder.path().join("repo");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut known = content::Known::default();

    for run in 1..=KILLS as u64 {
        let mut writer = Command::new(std::env::current_exe().unwrap())
            .args(["--ignored", "--exact", "crash::writer", "--nocapture"])
            .env(WRITER, &repo)
            .env("CRASH_WRITER_RUN", run.to_string())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();

        let enough = 10 + random.below(60);
        let kill_delay = Duration::from_micros(random.below(100_000));
        let mut lines = BufReader::new(writer.stdout.take().unwrap()).lines();
        let mut acknowledged = 0;
        for line in lines.by_ref().map_while(Result::ok) {
            acknowledged += u64::from(known.read(&line.split_whitespace().collect::<Vec<_>>()));
            if acknowledged >= enough {
                break;
            }
        }
        assert!(
            acknowledged >= enough,
            "run {run}: the writer ended by itself"
        );
        // No event to wait on: the kill is to come at any moment.
        #[allow(clippy::disallowed_methods)]
        std::thread::sleep(kill_delay);
        writer.kill().unwrap();
        writer.wait().unwrap();
        for line in lines.map_while(Result::ok) {
            known.read(&line.split_whitespace().collect::<Vec<_>>());
        }

        let lost = runtime.block_on(async {
            let repo = content::open(&repo).unwrap();
            let lost = known.lost(&repo).await.unwrap();
            repo.close().await;
            lost
        });
        println!("kill {run}: {}", known.summary());
        assert!(lost.is_empty(), "kill {run}: {lost:#?}");
    }
}
