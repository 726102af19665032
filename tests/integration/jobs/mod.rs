//! Jobs on a cluster of processes: tasks run next to their entries, and outlive the leader and
//! workers.

mod alone;
mod bundles;
mod cache;
mod chunks;
mod detached;
mod failures;
mod files;
mod foreground;
mod inputs;
mod joint;
mod output;
mod pubsub;
mod recovery;
mod retention;
mod reuse;
mod trees;
mod versions;
mod world;

use std::{
    fs,
    io::{BufRead, BufReader},
    process::Stdio,
};

use crate::common::{Cluster, Daemon, Start, binary, eventually, http, text_at, until};

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn the_tasks_of_a_job_run_where_their_entries_are() {
    let cluster = Cluster::start(1, 2);
    let folder = tempfile::tempdir().unwrap();
    let master = &cluster.masters[0];

    let mut files = Vec::new();
    master.ok(&["files", "mkdir", "/all"]);
    for number in 0..12 {
        let path = folder.path().join(number.to_string());
        let holder = usize::from(number % 3 == 0);
        fs::write(&path, format!("file {number}")).unwrap();
        let cid = text_at(
            &cluster.workers[holder].json(&["add", path.to_str().unwrap()]),
            "cid",
        );
        master.ok(&[
            "files",
            "cp",
            &format!("/ipfs/{cid}"),
            &format!("/all/{number}"),
        ]);
        files.push((cid, holder));
    }
    let all = master.text(&["files", "stat", "--hash", "/all"]);

    // One task at a time, since a task leaves a holder that stays full for a quarter of a second.
    let run = |kind: &str| {
        master.json_line(&format!(
            "job run {kind} --over {} --chunk 1 --parallel 1",
            all.trim()
        ))
    };
    let verified = run("verify");
    let report = master.ok(&["cat", &format!("{}/1", verified["cid"].as_str().unwrap())]);
    assert_eq!(
        String::from_utf8(report).unwrap(),
        "{\"bad\":[],\"ok\":true}\n"
    );

    assert_eq!(run("hash")["tasks"], 12);
    for (cid, holder) in files {
        let request = format!("POST /api/v0/block/stat?offline=true&arg={cid}");
        let stores = [holder, 1 - holder]
            .map(|worker| http(&cluster.workers[worker], &request, &[], "").0 == 200);
        assert_eq!(stores, [true, false], "{cid}");
    }
}

#[test]
fn a_job_on_one_machine_refuses_an_unknown_kind_before_its_first_task() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(&folder.path().join("repo"), &Start::default());
    daemon.ok(&["files", "mkdir", "-p", "/all/one"]);
    let over = daemon.text(&["files", "stat", "--hash", "/all"]);

    for kinds in [&["hsah"][..], &["hash", "--then", "hsah"]] {
        let error = daemon.fails(
            &[
                &["job", "run", "--over", over.trim(), "--parallel", "0"],
                kinds,
            ]
            .concat(),
        );
        assert!(
            error.contains("no handler for tasks of kind `hsah`") && error.lines().count() == 1,
            "{error}"
        );
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_job_says_what_its_tasks_wait_for() {
    let cluster = Cluster::start(1, 0);
    let folder = tempfile::tempdir().unwrap();
    let master = &cluster.masters[0];
    fs::write(folder.path().join("one"), "one").unwrap();
    let over = text_at(
        &master.json(&["add", "-r", folder.path().to_str().unwrap()]),
        "cid",
    );

    let run = [
        "--api-url",
        &master.api,
        "--timeout",
        "60s",
        "job",
        "run",
        "hash",
        "--over",
        &over,
        "--needs",
        "gpu",
    ];
    let mut job = binary().args(run).stderr(Stdio::piped()).spawn().unwrap();
    let printed = BufReader::new(job.stderr.take().unwrap()).lines().next();
    job.kill().unwrap();
    job.wait().unwrap();

    let printed = printed.unwrap().unwrap();
    assert!(
        printed.contains("no member that runs tasks of kind 'hash' has gpu"),
        "{printed}"
    );
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_job_outlives_its_leader_and_a_worker() {
    const TASKS: usize = 600;
    let mut cluster = Cluster::start(3, 2);
    let folder = tempfile::tempdir().unwrap();
    for number in 0..TASKS {
        fs::write(folder.path().join(number.to_string()), number.to_string()).unwrap();
    }

    let doomed = cluster.workers.remove(0);
    let author = cluster.workers.remove(0);
    let over = text_at(
        &author.json(&["add", "-r", folder.path().to_str().unwrap()]),
        "cid",
    );
    doomed.ok(&["pin", "add", &over]);

    let completed = || {
        author.json(&["task", "list", "--state", "completed"])["tasks"]
            .as_array()
            .unwrap()
            .len()
    };
    let run = [
        "--api-url",
        &author.api,
        "--format",
        "json",
        "job",
        "run",
        "noop",
        "--over",
        &over,
        "--chunk",
        "1",
    ];
    let job = binary().args(run).stdout(Stdio::piped()).spawn().unwrap();
    until("the job runs", || completed() > 0);

    let status = author.status_when("a leader", |status| status["leader"].is_string());
    let leader = cluster
        .masters
        .iter()
        .position(|master| status["leader"] == master.peer.as_str())
        .unwrap();
    cluster.masters.remove(leader).kill();
    doomed.kill();

    let job: serde_json::Value =
        serde_json::from_slice(&job.wait_with_output().unwrap().stdout).unwrap();
    assert!(
        job["tasks"] == TASKS && job["failed"] == serde_json::json!([]),
        "{job}"
    );
    until("each task has completed once", || completed() == TASKS);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_task_runs_again_when_its_result_is_lost_with_its_worker() {
    let mut cluster = Cluster::start(1, 1);
    let folder = tempfile::tempdir().unwrap();
    // The worker is too slow to pass on its result.
    let repo = cluster.workers.remove(0).stop();
    let settings = repo.join("slow.yaml");
    fs::write(&settings, "network: {upload: 4KiB}\n").unwrap();
    let extra = vec!["--config", settings.to_str().unwrap()];
    let doomed = Daemon::start(
        &repo,
        &Start {
            namespace: &cluster.namespace,
            extra,
            ..Start::default()
        },
    );
    let master = &cluster.masters[0];
    let takes_tasks =
        || master.json(&["task", "submit", "noop", "--wait"])["worker"] == doomed.peer;
    until("the worker is back", takes_tasks);

    fs::write(
        folder.path().join("file"),
        (0..200_000).map(|n| n.to_string()).collect::<String>(),
    )
    .unwrap();
    let over = text_at(
        &master.json(&["add", "-r", folder.path().to_str().unwrap()]),
        "cid",
    );

    let completed = || {
        let mut tasks = master.json(&["task", "list", "--state", "completed"])["tasks"]
            .as_array()
            .unwrap()
            .clone();
        tasks.retain(|task| task["kind"] == "car-export");
        tasks
    };

    let run = ["job", "run", "car-export", "--over", &over];
    let mut job = binary();
    let job = job
        .args(["--api-url", &master.api, "--format", "json"])
        .args(run)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    assert_eq!(
        eventually("the task completes", || completed().pop())["worker"],
        doomed.peer
    );

    let peer = doomed.peer.clone();
    doomed.kill();
    master.ok(&["cluster", "remove", &peer]);

    let job: serde_json::Value =
        serde_json::from_slice(&job.wait_with_output().unwrap().stdout).unwrap();
    assert_eq!(job, master.json(&[&run[..], &["--parallel", "0"]].concat()));
    assert_eq!(completed().len(), 2);
}

/// An announcement takes some forty requests in a large cluster, and a job's author knows where its
/// results are.
#[test]
#[ignore = "slow; .ci/run long runs it"]
fn the_results_of_a_job_are_not_announced_but_can_be_read() {
    let cluster = Cluster::start(1, 1);
    let folder = tempfile::tempdir().unwrap();
    let master = &cluster.masters[0];
    let worker = &cluster.workers[0];
    for number in 0..5 {
        fs::write(
            folder.path().join(number.to_string()),
            format!("file {number}"),
        )
        .unwrap();
    }
    let over = text_at(
        &master.json(&["add", "-r", folder.path().to_str().unwrap()]),
        "cid",
    );

    assert_eq!(
        master.json(&["job", "run", "hash", "--over", &over, "--chunk", "1"])["tasks"],
        5
    );
    let task = master.json(&["task", "list", "--state", "completed"])["tasks"][0]["id"]
        .as_str()
        .unwrap()
        .to_owned();
    assert_eq!(
        cluster.leecher.ok(&["task", "result", &task]).len(),
        64 + "  0\n".len()
    );

    let is_announced = |record: &serde_json::Value| {
        let found = master.run(&["routing", "findprovs", &text_at(record, "result")]);
        String::from_utf8_lossy(&found.stdout).contains(&worker.peer)
    };
    let single = master.json(&["task", "submit", "hash", &over, "--wait"]);
    until("the task's result is announced", || is_announced(&single));
    assert!(!is_announced(&master.json(&["task", "status", &task])));
}
