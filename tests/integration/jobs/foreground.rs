//! Foreground jobs are listed and controlled like detached ones, on the node that runs them.

use std::{
    io::{BufRead, BufReader},
    process::{Child, Stdio},
};

use serde_json::Value;

use super::world::{World, detach};
use crate::common::{Daemon, Start, eventually, http, ok_on, text_at};

fn page(daemon: &Daemon, query: &str) -> Value {
    let (status, _, body) = http(daemon, &format!("GET /api/v2/jobs?{query}"), &[], "");
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).unwrap()
}

/// Starts a job that waits, and returns its command and its ID once it has printed that.
fn start_waiting(daemon: &Daemon, over: &str) -> (Child, String) {
    let mut command = daemon.command();
    command.args(["job", "run", "copy", "--over", over]);
    let child = command.stderr(Stdio::piped()).spawn().unwrap();

    let id = eventually("the job's task has printed", || {
        let running = daemon.json(&["job", "list", "--state", "running"]);
        let id = running["jobs"][0]["id"].as_str()?;
        let logs = daemon.text(&["job", "logs", id]);
        logs.contains("slow waits").then(|| id.to_owned())
    });
    (child, id)
}

#[test]
fn a_foreground_job_is_followed_cancelled_and_remembered() {
    let world = World::new();
    world.write("in/slow", "wait\n");
    let daemon = world.start("repo", Start::default());
    let over = world.add(&daemon);

    let (command, cancelled) = start_waiting(&daemon, &over);
    assert!(
        daemon
            .fails(&["job", "rm", &cancelled])
            .contains("is running")
    );
    assert_eq!(
        daemon.json(&["job", "cancel", &cancelled])["state"],
        "cancelled"
    );
    let out = command.wait_with_output().unwrap();
    let error = String::from_utf8(out.stderr).unwrap();
    assert!(
        !out.status.success() && error.contains("was cancelled"),
        "{error}"
    );

    let (mut command, interrupted) = start_waiting(&daemon, &over);
    command.kill().unwrap();
    command.wait().unwrap();
    assert!(
        daemon
            .fails(&["job", "wait", &interrupted])
            .contains("cancelled")
    );

    let result = text_at(
        &daemon.json(&["job", "run", "hash", "--over", &over]),
        "cid",
    );
    let completed = text_at(&daemon.json(&["job", "list"])["jobs"][0], "id");
    assert!(
        daemon
            .fails(&["job", "retry", &completed])
            .contains("foreground")
    );
    assert!(
        daemon
            .fails(&["job", "status", "other"])
            .contains("there is no job")
    );

    // Without a daemon the repo answers. Removing a record leaves the result pinned.
    let repo = daemon.stop();
    let list = ok_on(&repo, &["job", "list"]);
    let rows = Vec::from_iter(list.lines().map(|row| &row[..row.find(" 2").unwrap()]));
    let expected = [
        format!("{completed} completed"),
        format!("{interrupted} cancelled"),
        format!("{cancelled} cancelled"),
    ];
    assert_eq!(rows, expected);
    assert!(ok_on(&repo, &["job", "logs", &cancelled]).contains("slow waits"));

    ok_on(&repo, &["job", "rm", &completed]);
    assert!(!ok_on(&repo, &["job", "list"]).contains(&completed));
    assert!(ok_on(&repo, &["pin", "ls"]).contains(&result));
}

#[test]
fn pages_merge_both_kinds_of_jobs_by_time() {
    let world = World::new();
    world.files("in", 1);
    let master = world.master();
    let over = world.add(&master);

    let names = ["d1", "f2", "f3", "d4", "d5", "d6", "f7"];
    for name in names {
        let args = ["noop", "--over", &over, "--name", name];
        if name.starts_with('d') {
            detach(&master, &args);
        } else {
            master.ok(&[&["job", "run"], &args[..]].concat());
        }
    }

    for limit in [1, 2, 3, 100] {
        let mut listed = Vec::new();
        let mut after = Some(String::new());
        while let Some(cursor) = after {
            let page = page(
                &master,
                &format!("foreground=true&limit={limit}&after={cursor}"),
            );
            let jobs = page["jobs"].as_array().unwrap();
            listed.extend(jobs.iter().map(|job| text_at(job, "name")));
            after = page["next"].as_str().map(str::to_owned);
        }
        listed.reverse();
        assert_eq!(listed, names, "pages of {limit}");
    }

    // Released clients retry or remove what they list, so they get only the detached jobs.
    assert_eq!(page(&master, "")["jobs"].as_array().unwrap().len(), 4);
}

#[test]
fn only_the_latest_foreground_jobs_are_kept() {
    let world = World::new();
    world.files("in", 1);
    let daemon = world.start("repo", Start::default());
    let over = world.add(&daemon);

    for number in 0..205 {
        let job = format!(r#"{{"kind": "noop", "over": "{over}", "name": "job {number}"}}"#);
        assert_eq!(
            http(&daemon, "POST /api/v2/jobs", &[crate::common::JSON], job).0,
            200
        );
    }

    let list = ok_on(&daemon.stop(), &["job", "list"]);
    assert!((200..=201).contains(&list.lines().count()), "{list}");
    assert!(
        list.contains("job 204 ") && !list.contains("job 3 "),
        "{list}"
    );
}

#[test]
fn followed_logs_fail_when_the_daemon_stops() {
    let world = World::new();
    world.write("in/slow", "wait\n");
    let master = world.master();
    let id = detach(&master, &["copy", "--over", &world.add(&master)]);

    let mut command = master.command();
    command.args(["job", "logs", &id, "--follow"]);
    let mut following = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(following.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "copy slow: slow waits");

    master.stop();
    assert!(!following.wait().unwrap().success());
}
