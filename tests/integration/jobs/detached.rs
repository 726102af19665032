//! Detached jobs: followed and controlled from any member, and continued after kills.

use std::{
    io::{BufRead, BufReader},
    process::Stdio,
};

use serde_json::json;

use super::world::{World, failed, failed_entries};
use crate::common::{
    Daemon, Start, binary, files_below, http, http_json, require, text_at, until, voter_count,
    with_rising_limit,
};

fn detach(world: &World, daemon: &Daemon) -> String {
    text_at(
        &daemon.json(&[
            "job",
            "run",
            "copy",
            "--then",
            "again",
            "--over",
            &world.path("in"),
            "--detach",
        ]),
        "id",
    )
}

fn until_ended(daemon: &Daemon, id: &str, tasks: u64) {
    until("tasks end", || {
        daemon.json(&["job", "status", id])["ended"].as_u64() >= Some(tasks)
    });
}

#[test]
fn a_job_outlives_its_submitter_and_a_restart_of_everything() {
    let world = World::new();
    world.files("in", 5);
    world.write("in/last", "wait here\n");
    let master = world.master();
    let leecher = world.join(&master, "leecher", "leecher");

    let id = detach(&world, &leecher);
    leecher.kill();
    until_ended(&master, &id, 5);
    master.kill();
    assert_eq!(world.processed().len(), 5);

    let master = world.start("master", Start::default());
    master.ok(&["repo", "gc"]);
    world.write("open", "");
    let job = master.json(&["job", "wait", &id, "--timeout", "120s"]);
    assert!(job["cid"] == job["over"] && job["tasks"] == 12, "{job}");
    assert_eq!(world.processed(), ["last"]);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_retry_runs_only_what_failed_and_input_and_result_are_cluster_pins() {
    let world = World::new();
    world.files("in", 102);
    world.write("in/050", "bad file\n");
    let master = world.master();

    let id = text_at(
        &master.json(&[
            "job",
            "run",
            "copy",
            "--reduce",
            "total",
            "--over",
            &world.path("in"),
            "--detach",
        ]),
        "id",
    );
    assert_eq!(
        failed_entries(&failed(&master, &["job", "wait", &id])),
        ["050"]
    );

    let logs = master.text(&["job", "logs", &id, "--failed"]);
    assert!(
        logs.starts_with("copy 050: 050 is bad\ncopy 050: [failed: ") && logs.lines().count() == 2,
        "{logs}"
    );
    assert_eq!(world.processed().len(), 101);

    master.stop();
    let master = world.start("master", Start::default());
    master.ok(&["repo", "gc"]);
    world.write("fixed", "");
    master.ok(&["job", "retry", &id]);
    let job = master.json(&["job", "wait", &id, "-o", &world.path("out")]);
    assert_eq!(
        (world.processed(), world.read("out/total")),
        (vec!["050".into()], "102\n".into())
    );

    let pins = master.text(&["cluster", "pin", "ls", "--long"]);
    assert!(
        pins.contains(&text_at(&job, "over")) && pins.contains(&text_at(&job, "cid")),
        "{pins}"
    );
    let checkpoint = pins
        .lines()
        .find(|line| line.contains("checkpoint"))
        .unwrap()
        .split(' ')
        .next()
        .unwrap();
    assert_eq!(
        master
            .ok(&["ls", checkpoint])
            .lines()
            .filter(|line| line.as_ref().unwrap().contains("stage-"))
            .count(),
        0
    );

    assert!(
        master
            .fails(&["job", "retry", &id])
            .contains("nothing is left")
    );
    assert!(master.ok(&["job", "logs", &id, "--failed"]).is_empty());
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn another_member_follows_a_job_whose_tasks_end_when_it_is_cancelled() {
    let world = World::new();
    world.files("in", 2);
    world.write("in/last", "wait here\n");
    let master = world.master();
    let leecher = world.join(&master, "leecher", "leecher");
    let id = detach(&world, &master);

    let mut logs = binary()
        .args(["--api-url", &leecher.api, "job", "logs", &id, "-f"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(logs.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "copy last: last waits");

    until_ended(&leecher, &id, 2);
    let running = &http_json(
        &leecher,
        &format!("GET /api/v1/jobs/tasks?id={id}&state=running"),
        "",
    )["tasks"][0];
    assert!(
        running["worker"] == master.peer
            && running["started_ms"].is_u64()
            && running["first"] == "last",
        "{running}"
    );

    with_rising_limit(1, |seconds| {
        let error = leecher.fails_line(&format!("job wait {id} --timeout {seconds}s"));
        require(error.contains("it continues"), &error)
    });
    assert!(
        leecher
            .fails(&["job", "cancel", &id])
            .contains("only its own")
    );

    // Its first line, about the events before, shows that it listens.
    let events = ["--api-url", &leecher.api, "events", "jobs", "--after", "0"];
    let mut reader = binary()
        .args(events)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut events = BufReader::new(reader.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    events.next().unwrap();

    assert_eq!(master.json(&["job", "cancel", &id])["state"], "cancelled");
    assert!(events.any(|event| event.contains("job.cancelled") && event.contains(&id)));
    reader.kill().unwrap();
    reader.wait().unwrap();
    assert!(logs.wait().unwrap().success());

    let task = text_at(running, "id");
    until("its task ends", || {
        master.json(&["task", "status", &task])["state"] == "cancelled"
    });
    assert_eq!(world.processed().len(), 2);

    master.ok(&["job", "retry", &id]);
    world.write("open", "");
    assert_eq!(leecher.json(&["job", "wait", &id])["reused"], 2);
}

#[test]
fn a_key_names_one_job_and_the_list_has_pages() {
    let world = World::new();
    world.files("in", 1);
    let master = world.master();
    let job = json!({"kind": "hash", "over": world.add(&master)}).to_string();

    let [a, b, again, c] = ["a", "b", "a", "c"].map(|key| {
        text_at(
            &http_json(
                &master,
                &format!("POST /api/v1/jobs/submit?key={key}"),
                &job,
            ),
            "id",
        )
    });
    assert_eq!(a, again);

    let first = http_json(&master, "GET /api/v1/jobs?limit=2", "");
    let second = http_json(
        &master,
        &format!("GET /api/v1/jobs?limit=2&after={}", text_at(&first, "next")),
        "",
    );
    assert_eq!(
        [&first["jobs"][0], &first["jobs"][1], &second["jobs"][0]].map(|job| text_at(job, "id")),
        [c, b, a]
    );
    assert!(second["next"].is_null());
    assert_eq!(
        http(&master, "GET /api/v2/jobs/status?id=none", &[], "").0,
        404
    );
}

/// The job's input is the source of this project.
#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn two_stages_over_a_thousand_files_outlive_submitter_leader_and_a_worker() {
    let world = World::new();
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    let files = ["src", "docs", "tests/integration"]
        .map(|folder| files_below(&root.join(folder)))
        .concat();

    for (number, file) in files.iter().cycle().take(999).enumerate() {
        world.write(
            &format!("in/{number:03}-{}", file.file_name().unwrap().display()),
            std::fs::read(file).unwrap(),
        );
    }
    world.write("in/last", "wait here\n");

    let first = world.master();
    let [submitter, doomed, worker] =
        ["a", "b", "c"].map(|name| world.join(&first, name, "worker"));
    let mut masters = vec![
        world.join(&first, "second", "master"),
        world.join(&first, "third", "master"),
        first,
    ];
    worker.status_when("all vote", |now| voter_count(now) == 3);

    let run = [
        "job",
        "run",
        "copy",
        "--then",
        "hash",
        "--over",
        &world.path("in"),
    ];
    let id = text_at(&submitter.json(&[&run[..], &["--detach"]].concat()), "id");
    submitter.kill();
    until_ended(&worker, &id, 20);

    // The submitter and the doomed worker may be the two holders of the input.
    worker.ok(&[
        "pin",
        "add",
        &text_at(&worker.json(&["job", "status", &id]), "over"),
    ]);

    let status = worker.status_when("a leader", |status| status["leader"].is_string());
    let leader = masters
        .iter()
        .position(|master| status["leader"] == master.peer)
        .unwrap();
    masters.remove(leader).kill();
    doomed.kill();

    world.write("open", "");
    let alone = world
        .start("alone", Start::default())
        .json(&[&run[..], &["--parallel", "0"]].concat());
    let job = worker.json(&["job", "wait", &id, "--timeout", "300s"]);
    assert!(
        job["entries"] == 2_000 && job["cid"] == alone["cid"],
        "{job} {alone}"
    );
}
