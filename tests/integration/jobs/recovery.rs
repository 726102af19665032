//! Jobs meet garbage collection, a checkpoint that cannot be read, a killed leader and an upgrade.

use std::{process::Stdio, sync::mpsc, time::Duration};

use serde_json::Value;

use super::world::{World, detach, failed, holds, is_collected};
use crate::common::{Daemon, Start, binary, eventually, http, text_at, until, with_role, within};

fn count_tasks(daemon: &Daemon, state: &str) -> usize {
    daemon.json(&["task", "list", "--state", state])["tasks"]
        .as_array()
        .unwrap()
        .len()
}

fn until_waiting(daemon: &Daemon, id: &str, words: &str) {
    within(Duration::from_secs(120), words, || {
        let job = daemon.json(&["job", "status", id]);
        assert_eq!(job["state"], "pending", "{job}");
        job["waiting"].as_str()?.contains(words).then_some(())
    });
}

fn checkpoint(daemon: &Daemon, id: &str) -> Value {
    holds(daemon, id)
        .into_iter()
        .find(|hold| text_at(hold, "owner").contains("checkpoint"))
        .unwrap()
}

/// Runs a job in which one of three files fails, and then removes the cause.
fn failed_job(world: &World, master: &Daemon) -> String {
    world.files("in", 2);
    world.write("in/last", "bad file\n");
    let id = detach(master, &["copy", "--over", &world.add(master)]);
    failed(master, &["job", "wait", &id]);

    assert_eq!(world.processed().len(), 2);
    world.write("fixed", "");
    id
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn garbage_is_collected_while_jobs_wait() {
    let world = World::new();
    world.write("in/a", "wait here\n");
    let master = world.master();
    let input = world.add(&master);

    let id = detach(&master, &["copy", "--over", &input]);
    detach(&master, &["hash", "--over", &input, "--needs", "gpu"]);
    let run = [
        "--api-url",
        &master.api,
        "job",
        "run",
        "copy",
        "--over",
        &input,
    ];
    let mut foreground = binary().args(run).stdout(Stdio::null()).spawn().unwrap();
    until("two tasks run", || count_tasks(&master, "assigned") == 2);

    world.write("garbage", "of no job");
    let garbage = text_at(
        &master.json(&["add", "--pin=false", &world.path("garbage")]),
        "cid",
    );
    until("the garbage is collected", || {
        is_collected(&master, &garbage)
    });

    world.write("open", "");
    assert!(foreground.wait().unwrap().success());
    assert_eq!(master.json(&["job", "wait", &id])["cid"], input);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn jobs_survive_continuous_garbage_collection() {
    let world = World::new();
    world.files("in/one", 6);
    world.files("in/two", 6);
    world.write("list", "a\nb\nc\n");
    let master = world.master();
    let leecher = world.join(&master, "leecher", "leecher");

    let apis = [master.api.clone(), leecher.api.clone()];
    std::thread::scope(|scope| {
        // Also a panic drops the sender.
        let (_running, ended) = mpsc::sync_channel::<()>(0);
        scope.spawn(move || {
            for api in apis
                .iter()
                .cycle()
                .take_while(|_| ended.try_recv() == Err(mpsc::TryRecvError::Empty))
            {
                let output = binary()
                    .args(["--api-url", api, "repo", "gc"])
                    .output()
                    .unwrap();
                assert!(output.status.success(), "{output:?}");
            }
        });

        for over in [
            &["--over", &world.path("in"), "--glob", "*"][..],
            &["--over", &world.path("list")],
        ] {
            let job = [&["hash", "--then", "copy"], over].concat();
            let id = detach(&leecher, &job);
            let detached = leecher.json(&["job", "wait", &id]);

            for (daemon, parallel) in [(&leecher, "8"), (&master, "0")] {
                let output =
                    daemon.json(&[&["job", "run", "--parallel", parallel], &job[..]].concat());
                assert_eq!(output["cid"], detached["cid"]);
            }
        }
    });
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_checkpoint_outlasts_the_absence_of_its_holder() {
    let world = World::new();
    let master = world.master();
    master.ok(&["cluster", "config", "set", "pins.target_copies", "1"]);
    let worker = world.join(&master, "worker", "worker");
    master.status_when("the worker is alive", |now| {
        with_role(now, "worker")
            .iter()
            .any(|m| m["state"] == "alive")
    });

    let id = failed_job(&world, &master);
    let root = text_at(&checkpoint(&master, &id), "cid");
    until("only the worker has the checkpoint", || {
        is_collected(&master, &root)
    });
    worker.kill();

    master.ok(&["job", "retry", &id]);
    until_waiting(&master, &id, "The last attempt failed");
    master.ok(&["job", "cancel", &id]);
    eventually("the job is cleaned up", || {
        checkpoint(&master, &id)["expires_ms"].as_u64()
    });
    assert_eq!(checkpoint(&master, &id)["cid"], root);

    master.ok(&["job", "retry", &id]);
    let _worker = world.start("worker", Start::default());
    master.ok(&["job", "wait", &id, "--timeout", "120s"]);
    assert_eq!(world.processed(), ["last"]);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_job_whose_checkpoint_is_lost_waits_until_it_is_retried_from_scratch() {
    let world = World::new();
    let master = world.master();
    let id = failed_job(&world, &master);
    eventually("the job is cleaned up", || {
        checkpoint(&master, &id)["expires_ms"].as_u64()
    });

    let hold = checkpoint(&master, &id);
    master.ok(&[
        "cluster",
        "pin",
        "rm",
        "--owner",
        &text_at(&hold, "owner"),
        "--all",
    ]);
    until("the checkpoint is lost", || {
        is_collected(&master, &text_at(&hold, "cid"))
    });

    master.ok(&["job", "retry", &id]);
    until_waiting(&master, &id, "--from-scratch");
    assert!(
        master
            .fails(&["job", "retry", &id, "--from-scratch"])
            .contains("job cancel")
    );

    master.ok(&["job", "cancel", &id]);
    master.ok(&["job", "retry", &id, "--from-scratch"]);
    master.ok(&["job", "wait", &id, "--timeout", "60s"]);
    assert_eq!(world.processed().len(), 3);
}

#[test]
fn the_next_leader_finishes_a_cancel() {
    let world = World::new();
    world.files("in", 200);
    let master = world.master();
    let id = detach(
        &master,
        &[
            "hash",
            "--over",
            &world.add(&master),
            "--chunk",
            "1",
            "--needs",
            "gpu",
        ],
    );
    until("all tasks are submitted", || {
        let (_, _, last) = http(
            &master,
            &format!("GET /api/v2/jobs/tasks?id={id}&after=199"),
            &[],
            "",
        );
        last.contains("pending")
    });

    assert_eq!(
        http(
            &master,
            &format!("POST /api/v2/jobs/cancel?id={id}"),
            &[],
            ""
        )
        .0,
        200
    );
    master.kill();

    let master = world.start("master", Start::default());
    assert_eq!(master.json(&["job", "status", &id])["state"], "cancelled");
    until("its tasks end", || count_tasks(&master, "pending") == 0);
}

#[test]
#[ignore = "needs a release's binary; tests/rigs/released.sh runs it"]
fn jobs_of_a_released_build_continue_and_never_expire() {
    let released = crate::common::released_binary();
    let world = World::new();
    world.write("in/a", "wait here\n");
    let old = world.start(
        "master",
        Start {
            program: &released,
            ..Start::default()
        },
    );
    old.ok(&["cluster", "init"]);
    let input = world.add(&old);

    let ended = detach(&old, &["hash", "--over", &input]);
    old.ok(&["job", "wait", &ended]);
    let running = detach(&old, &["copy", "--over", &input]);
    old.stop();

    let master = world.start("master", Start::default());
    master.ok(&["cluster", "config", "set", "jobs.retention", "1s"]);
    world.write("open", "");
    master.ok(&["job", "wait", &running, "--timeout", "120s"]);
    let new = detach(&master, &["hash", "--over", &input]);
    until("a new job expires", || holds(&master, &new).is_empty());

    for id in [ended, running] {
        let job = master.json(&["job", "status", &id]);
        let kept = holds(&master, &id);
        assert!(
            kept.iter().any(|hold| hold["cid"] == job["cid"]),
            "{kept:?}"
        );
        assert!(
            kept.iter()
                .chain([&job])
                .all(|item| item["expires_ms"].is_null()),
            "{kept:?} {job}"
        );

        master.ok(&["job", "rm", &id]);
        assert!(holds(&master, &id).is_empty());
    }
}
