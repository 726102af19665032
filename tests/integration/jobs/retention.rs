//! What the cluster keeps for detached jobs: for how long, how much, and who removes it.

use serde_json::json;

use super::world::{World, detach, failed, holds};
use crate::common::{Daemon, Start, text_at, until};

fn set(master: &Daemon, name: &str, value: &str) {
    master.ok(&["cluster", "config", "set", name, value]);
}

fn completed(daemon: &Daemon, args: &[&str]) -> String {
    let id = detach(daemon, args);
    daemon.ok(&["job", "wait", &id, "--timeout", "60s"]);
    id
}

fn refusal(daemon: &Daemon, args: &[&str]) -> String {
    daemon.fails(&[&["job", "run", "--detach"], args].concat())
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_job_and_its_holds_expire_together_and_not_while_it_runs() {
    let world = World::new();
    world.write("in/a", "wait here\n");
    let master = world.master();
    let id = detach(&master, &["copy", "--over", &world.add(&master)]);
    assert!(master.fails(&["job", "rm", &id]).contains("job cancel"));

    master.ok(&["job", "cancel", &id]);
    let job = master.json(&["job", "status", &id]);
    let days =
        (job["expires_ms"].as_u64().unwrap() - job["created_ms"].as_u64().unwrap()) / 86_400_000;
    assert_eq!(days, 30);
    until("input and checkpoint have that date", || {
        let dated = holds(&master, &id)
            .into_iter()
            .filter(|hold| hold["expires_ms"] == job["expires_ms"]);
        dated.count() == 2
    });

    master.ok(&["job", "retry", &id]);
    assert!(
        holds(&master, &id)
            .iter()
            .all(|hold| hold["expires_ms"].is_null())
    );

    set(&master, "jobs.retention", "1s");
    world.write("open", "");
    until("the job expires", || holds(&master, &id).is_empty());
    assert_eq!(master.json(&["job", "list"])["jobs"], json!([]));
}

#[test]
fn the_result_of_a_foreground_job_expires_unless_the_user_pins_it() {
    let world = World::new();
    let master = world.master();
    let run = |files: usize| {
        world.files("in", files);
        let job = master.json(&["job", "run", "hash", "--over", &world.path("in")]);
        text_at(&job, "cid")
    };

    let pinned = run(1);
    master.ok(&["pin", "add", &pinned]);
    set(&master, "jobs.retention", "1s");
    assert_eq!(run(1), pinned);
    let expiring = run(2);

    let pins = || master.text(&["pin", "ls", "--type", "recursive"]);
    until("the result is unpinned", || !pins().contains(&expiring));
    assert!(pins().contains(&pinned));
}

#[test]
fn a_job_is_removed_by_its_submitter_or_a_master() {
    let world = World::new();
    world.files("in", 1);
    let master = world.master();
    let leecher = world.join(&master, "leecher", "leecher");
    let input = world.add(&master);
    let [ann, bob] = ["ann", "bob"].map(|name| world.tasks_token(&master, name));
    let of_ann = completed(
        &master,
        &["hash", "--over", &input, "--api-token-file", &ann],
    );
    let [first, second] =
        ["hash", "copy"].map(|kind| completed(&leecher, &[kind, "--over", &input]));

    let result = text_at(&master.json(&["job", "status", &first]), "cid");
    let shown = master.text(&["job", "status", &first]);
    assert!(
        shown.contains(&format!("cluster pin add {result}")),
        "{shown}"
    );
    master.ok(&["cluster", "pin", "add", &result]);

    assert!(
        leecher
            .fails(&["job", "rm", &of_ann])
            .contains("only that node or a master")
    );
    assert!(
        master
            .fails(&["job", "rm", &of_ann, "--api-token-file", &bob])
            .contains("did not submit")
    );
    let namesake = world.tasks_token(&leecher, "ann");
    assert!(
        leecher
            .fails(&["job", "rm", &of_ann, "--api-token-file", &namesake])
            .contains("did not submit")
    );

    // As an earlier release leaves it behind when it deletes a record.
    let orphan = "abcdefghijklmnop";
    master.ok(&[
        "cluster",
        "pin",
        "add",
        &input,
        "--owner",
        &format!("job:{orphan}"),
    ]);

    master.ok(&["job", "rm", &of_ann, "--api-token-file", &ann]);
    leecher.ok(&["job", "rm", &first]);
    assert_eq!(
        master.json(&["job", "rm", &second, orphan])["removed"],
        json!([second, orphan])
    );
    assert!(master.fails(&["job", "rm", &second]).contains("no job"));
    assert!(holds(&master, "").is_empty());
    master.ok(&["cluster", "pin", "status", &result]);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn the_blocks_of_a_removed_job_are_reclaimed() {
    let world = World::new();
    world.files("in", 2);
    let env = vec![("IPFS_KIT_STORAGE_RECLAIM_AFTER", "1s")];
    let master = world.start(
        "master",
        Start {
            env,
            ..Start::default()
        },
    );
    master.ok(&["cluster", "init"]);
    let leecher = world.join(&master, "leecher", "leecher");
    let id = completed(&leecher, &["hash", "--over", &world.path("in")]);

    let roots: Vec<_> = holds(&master, &id)
        .iter()
        .map(|hold| text_at(hold, "cid"))
        .collect();
    let is_stored = |root: &String| {
        master
            .run(&["block", "stat", "--offline", root])
            .status
            .success()
    };
    assert!(
        roots.len() == 3 && roots.iter().all(is_stored),
        "input, result and checkpoint: {roots:?}"
    );

    leecher.ok(&["job", "rm", &id]);
    until("they are reclaimed", || !roots.iter().any(is_stored));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_leechers_quota_counts_real_bytes_of_inputs() {
    let world = World::new();
    world.write("large", "x".repeat(200_000));
    let master = world.master();
    set(&master, "jobs.quota", "100KB");
    let leecher = world.join(&master, "leecher", "leecher");

    // A folder that declares one byte for its file.
    let large = text_at(&leecher.json(&["add", &world.path("large")]), "cid");
    let folder = json!({
        "Data": {"/": {"bytes": "CAE"}},
        "Links": [{"Hash": {"/": large}, "Name": "a", "Tsize": 1}],
    });
    world.write("folder.json", folder.to_string());
    let stored = leecher.json(&[
        "dag",
        "put",
        "--store-codec",
        "dag-pb",
        &world.path("folder.json"),
    ]);
    let input = stored["cids"][0].as_str().unwrap().to_owned();
    assert!(refusal(&leecher, &["hash", "--over", &input]).contains("jobs.quota"));
    assert!(holds(&master, "").is_empty());

    // An input that the cluster pins anyway costs nothing, and the job does not prolong its life.
    master.ok(&["cluster", "pin", "add", &input, "--wait"]);
    let id = completed(&leecher, &["hash", "--over", &input]);
    until("the input is released", || {
        holds(&master, &id).iter().all(|hold| hold["cid"] != input)
    });
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_tokens_quota_counts_results_and_outlasts_the_leader() {
    let world = World::new();
    world.write("in/a", "x".repeat(40_000));
    let master = world.master();
    set(&master, "jobs.quota", "150KB");
    let input = world.add(&master);
    let token = world.tasks_token(&master, "ci");
    let job = ["car-export", "--over", &input, "--api-token-file", &token];
    let first = completed(&master, &job);

    master.kill();
    let master = world.start("master", Start::default());
    let second = detach(&master, &job);
    assert!(
        text_at(&failed(&master, &["job", "wait", &second]), "error").contains("the token `ci`")
    );
    assert!(refusal(&master, &job).contains("jobs.quota"));
    completed(&master, &["car-export", "--over", &input]);

    master.ok(&["job", "rm", &first]);
    master.ok(&["job", "retry", &second]);
    master.ok(&["job", "wait", &second]);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn an_archived_job_outlasts_the_leader_and_can_be_retried() {
    let world = World::new();
    world.files("in", 1);
    world.write("in/last", "bad file\n");
    let master = world.master();
    let input = world.add(&master);
    let id = detach(&master, &["copy", "--over", &input]);
    let job = failed(&master, &["job", "wait", &id]);

    // Both are archived before the later one expires.
    set(&master, "jobs.retention", "20s");
    let later = completed(&master, &["hash", "--over", &input]);
    until("the later job expires", || {
        holds(&master, &later).is_empty()
    });

    master.kill();
    let master = world.start("master", Start::default());
    assert_eq!(master.json(&["job", "status", &id]), job);

    // A list leaves the explanation out.
    let mut listed = job;
    let task = listed["failed"][0].as_object_mut().unwrap();
    assert!(task.remove("log").is_some() && task.remove("repeat").is_some());
    assert_eq!(master.json(&["job", "list"])["jobs"], json!([listed]));

    world.write("fixed", "");
    master.ok(&["job", "retry", &id]);
    assert_eq!(master.json(&["job", "wait", &id])["reused"], 1);
}
