//! Removed and forgotten pins and versions come back.

use super::{
    space::{await_reclaiming, data, has, pin, worker},
    spread::{await_capacities, write_folder},
    *,
};
use crate::common::{binary, eventually, until};

const QUICK_RECLAIM: (&str, &str) = ("IPFS_KIT_STORAGE_RECLAIM_AFTER", "1s");
/// Pins of more than 16 MiB are spread.
const SMALL: (&str, &str) = ("IPFS_KIT_STORAGE_MAX", "32MiB");

fn founder_with_undo(folder: &Path, env: &[(&str, &str)]) -> Daemon {
    let master = founder(&folder.join("master"), env);
    master.status_when("the cluster remembers removals", |status| {
        status["feature_level"].as_u64() >= Some(7)
    });
    master
}

/// Runs a command that succeeds, and returns its standard error.
fn notes_of(daemon: &Daemon, line: &str) -> String {
    let output = daemon.run(&Vec::from_iter(line.split(' ')));
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

fn restorable(daemon: &Daemon, options: &str) -> Vec<String> {
    let reply = daemon.json_line(&format!("cluster pin restore --list{options}"));
    let mut cids = column(&reply["pins"], "cid");
    cids.sort();
    cids
}

fn forgotten_alert(master: &Daemon) -> Option<String> {
    let alerts = master.json_line("cluster alerts");
    let mut alerts = alerts["alerts"].as_array().unwrap().iter();
    let alert = alerts.find(|alert| alert["name"] == "pins-forgotten")?;
    Some(text(&alert["message"]))
}

/// Replaces the master by one that is restored from `backup`, and restarts the workers.
fn restore_master(
    lost: Daemon,
    backup: &Path,
    workers: Vec<Daemon>,
    env: &[(&str, &str)],
) -> (Daemon, Vec<Daemon>) {
    let repos = Vec::from_iter(workers.into_iter().map(Daemon::kill));
    let swarm = lost.swarm[0].clone();
    let token = lost.join_token("worker");
    let repo = lost.kill().with_file_name("restored");

    let mut command = binary();
    command.arg("--repo").arg(&repo);
    let restored = command.args(["cluster", "restore"]).arg(backup).output();
    assert!(restored.unwrap().status.success());

    let start = Start {
        swarm: &swarm,
        ..Start::default()
    };
    let master = Daemon::start(&repo, &start);

    let start = Start {
        join: Some((&swarm, &token, "worker")),
        env: env.to_vec(),
        ..Start::default()
    };
    let workers = Vec::from_iter(repos.iter().map(|repo| Daemon::start(repo, &start)));
    until("the workers are back", || {
        let listing = master.run(&["cluster", "pin", "restore", "--forgotten", "--list"]);
        listing.status.success()
    });
    (master, workers)
}

#[test]
fn a_removed_pin_comes_back_with_its_details_until_its_content_is_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder_with_undo(folder.path(), &[]);
    let worker = worker(&master, "worker", &[]);

    let [plain, named] = ["plain", "named"].map(|content| add(&master, content));
    pin(&master, &plain, 1);
    master.json_line(&format!(
        "cluster pin add {named} --name report --label team=a --owner ci --expire-in 1h --copies 2 \
         --wait"
    ));
    let details = || {
        [&plain, &named].map(|cid| {
            let status = master.json_line(&format!("cluster pin status {cid}"));
            let entry = &status["entries"][0];
            let keys = ["name", "labels", "owner", "expires_ms"];
            let details = keys.map(|key| entry[key].clone());
            (status["target"].clone(), (cid == &named).then_some(details))
        })
    };
    let before = details();

    for _ in 0..2 {
        let notes = notes_of(&worker, &format!("cluster pin rm {plain} --all"));
        assert!(notes.contains(&format!("pin restore {plain}")), "{notes}");
        master.json_line("cluster pin rm --owner ci --all");
        assert_eq!(restorable(&worker, "").len(), 2);

        let reply = worker.json_line(&format!("cluster pin restore {plain} report"));
        assert_eq!(reply["restored"], serde_json::json!([plain, named]));
        assert_eq!(details(), before);
        assert!(restorable(&master, "").is_empty());
    }
    let unknown = master.fails_line("cluster pin restore report");
    assert!(unknown.contains("no removed pin"), "{unknown}");

    master.json_line(&format!("cluster pin rm {plain}"));
    until("the content is collected", || {
        master.json_line("cluster gc");
        !has(&master, &plain) && !has(&worker, &plain)
    });
    let gone = master.fails_line(&format!("cluster pin restore {plain}"));
    assert!(gone.contains("is deleted"), "{gone}");
    assert_eq!(listed(&master, ""), [named]);
}

#[test]
fn a_dry_run_deletes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let cid = add(&master, data(1, 1));

    let garbage = &master.json_line("cluster gc --dry-run")["garbage"][0];
    assert!(garbage["user_bytes"].as_u64() >= Some(1 << 20), "{garbage}");
    assert!(has(&master, &cid));
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_removed_spread_version_comes_back() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder_with_undo(folder.path(), &[SMALL]);
    let workers = [0, 1, 2, 3].map(|number| worker(&master, &format!("w{number}"), &[SMALL]));
    await_capacities(&master);

    let files = folder.path().join("files");
    let names = write_folder(&files);
    let push = format!("dataset push pets {} --alias best", files.display());
    let mut version = workers[0].json_line(&push);
    master.json_line("dataset rm pets --all --force");

    let mut restored = workers[1].json_line("dataset restore pets")["restored"][0].clone();
    restored["warnings"].take();
    version["warnings"].take();
    assert_eq!(restored, version);

    master.json_line("cluster gc");
    let pulled = folder.path().join("pulled");
    master.json_line(&format!("dataset pull pets@best -o {}", pulled.display()));
    for name in names {
        let read = |folder: &Path| std::fs::read(folder.join(&name)).unwrap();
        assert!(read(&pulled) == read(&files), "{name}");
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_forgotten_pin_is_named_and_kept_until_the_operator_deletes_it() {
    let folder = tempfile::tempdir().unwrap();
    let lost = founder_with_undo(folder.path(), &[]);
    let workers = vec![worker(&lost, "worker", &[QUICK_RECLAIM])];

    let [known, forgotten] = [1, 2].map(|seed| add(&lost, data(seed, 1)));
    let backup = folder.path().join("backup");
    pin(&lost, &known, 2);
    lost.ok(&["cluster", "backup", backup.to_str().unwrap()]);
    pin(&lost, &forgotten, 2);

    let (master, workers) = restore_master(lost, &backup, workers, &[QUICK_RECLAIM]);
    let worker = &workers[0];
    let alert = eventually("an alert opens", || forgotten_alert(&master));
    assert!(
        alert.contains(&forgotten) && !alert.contains(&known),
        "{alert}"
    );
    assert!(
        !master
            .run(&["cluster", "status", "--check"])
            .status
            .success()
    );
    assert_eq!(restorable(&master, " --forgotten"), [forgotten.as_str()]);

    await_reclaiming(worker);
    worker.ok(&["repo", "gc"]);
    assert!(notes_of(&master, "cluster gc").contains("forgot"));
    let plan = master.json_line("cluster gc --forgotten --dry-run");
    assert!(plan["garbage"].to_string().contains(&worker.peer));
    assert!(has(worker, &forgotten));

    master.json_line("cluster gc --forgotten");
    assert!(!has(worker, &forgotten) && has(worker, &known));
    until("the alert closes", || forgotten_alert(&master).is_none());
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn forgotten_pins_are_adopted_by_their_roots_also_if_spread() {
    let folder = tempfile::tempdir().unwrap();
    let env = [SMALL, QUICK_RECLAIM];
    let lost = founder_with_undo(folder.path(), &[QUICK_RECLAIM]);
    let workers = Vec::from_iter((0..5).map(|number| worker(&lost, &format!("w{number}"), &env)));
    await_capacities(&lost);
    let backup = folder.path().join("backup");
    lost.ok(&["cluster", "backup", backup.to_str().unwrap()]);

    let files = folder.path().join("files");
    let names = write_folder(&files);
    let spread = text(&lost.json_line(&format!("add -rQ --pin=false {}", files.display()))["cid"]);
    let small = add(&lost, "small");
    pin(&lost, &spread, 2);
    pin(&lost, &small, 2);
    assert!(lost.json_line(&format!("cluster pin status {spread}"))["parts"].is_object());

    let (master, _workers) = restore_master(lost, &backup, workers, &env);
    let mut pins = [spread.clone(), small];
    pins.sort();
    assert_eq!(restorable(&master, " --forgotten"), pins);

    master.json_line("cluster pin restore --forgotten");
    let mut pinned = listed(&master, "");
    pinned.sort();
    assert_eq!(pinned, pins);
    assert!(restorable(&master, " --forgotten").is_empty());
    until("the alert closes", || forgotten_alert(&master).is_none());

    master.json_line("cluster gc");
    for name in names {
        let read = master.ok(&["cat", &format!("{spread}/{name}")]);
        assert!(read == std::fs::read(files.join(&name)).unwrap(), "{name}");
    }
}
