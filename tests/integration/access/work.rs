//! Tasks and jobs do no more for a caller than it may do itself.

use std::{fs, path::Path};

use serde_json::{Value, json};

use super::{call, cluster::join, local, remote, start, token};
use crate::common::Daemon;

const SECRET: &str = "salaries";

/// A cluster of one master, and the CID of an unpinned file with one line.
fn cluster(folder: &Path) -> (Daemon, String) {
    let master = start(folder, &[]);
    master.ok(&["cluster", "init"]);
    master.status_when("the cluster has tables", |status| {
        status["feature_level"].as_u64() >= Some(5)
    });

    let file = folder.join("file");
    fs::write(&file, SECRET).unwrap();
    let cid = local(
        &master.repo,
        &format!("add -q --pin=false {}", file.display()),
    )
    .unwrap();
    (master, cid)
}

fn output(daemon: &Daemon, token: &str, line: &str) -> Value {
    serde_json::from_str(&remote(&daemon.api, token, &format!("{line} --format json")).unwrap())
        .unwrap()
}

fn id(daemon: &Daemon, token: &str, line: &str) -> String {
    output(daemon, token, line)["id"]
        .as_str()
        .unwrap()
        .to_owned()
}

fn assert_needs(scope: &str, daemon: &Daemon, token: &str, request: &str, body: &str) {
    let (status, _, reply) = call(daemon, token, request, body);
    assert!(
        status == 403 && reply.contains(&format!("needs the scope {scope}")),
        "{request} {body}: {reply}"
    );
}

fn pins(daemon: &Daemon) -> String {
    local(&daemon.repo, "pin ls -q --type recursive").unwrap()
}

#[test]
fn a_task_needs_the_scope_of_the_direct_call() {
    let folder = tempfile::tempdir().unwrap();
    let (master, cid) = cluster(folder.path());
    let tasks = token(&master, "tasks");

    for route in ["POST /api/v1/tasks", "POST /api/v2/tasks/run"] {
        for kind in ["fetch", "car-export", "hash", "a-handler"] {
            assert_needs(
                "read",
                &master,
                &tasks,
                route,
                &json!({"kind": kind, "input": cid}).to_string(),
            );
        }
        let sent = json!({"kind": "ipfs-kit.program", "params": {"ipfs-kit.program": cid}});
        assert_needs("read", &master, &tasks, route, &sent.to_string());
        assert_needs(
            "write",
            &master,
            &tasks,
            route,
            &json!({"kind": "pin", "input": cid}).to_string(),
        );
    }

    for (kind, scope) in [("fetch", "read"), ("pin", "write")] {
        let batch = json!({"tasks": [{"kind": "noop"}, {"kind": kind, "input": cid}]});
        assert_needs(
            scope,
            &master,
            &tasks,
            "POST /api/v2/tasks/batch",
            &batch.to_string(),
        );

        let stream = json!({"tasks": [{"kind": kind, "input": cid}]}).to_string();
        let (.., line) = call(&master, &tasks, "POST /api/v2/tasks/stream", &stream);
        assert!(line.contains(&format!("needs the scope {scope}")), "{line}");
    }

    assert_eq!(
        output(&master, &tasks, "task list --state all")["tasks"],
        json!([])
    );
    assert_eq!(pins(&master), "");

    let [fetched, _] = [("fetch", "read"), ("pin", "write")].map(|(kind, scope)| {
        let allowed = local(
            &master.repo,
            &format!("auth create {kind} --scope tasks,{scope}"),
        )
        .unwrap();
        let id = id(
            &master,
            &allowed,
            &format!("task submit {kind} {cid} --wait"),
        );
        assert_needs(
            scope,
            &master,
            &tasks,
            "POST /api/v2/tasks/retry",
            &json!({"id": id}).to_string(),
        );
        id
    });

    for route in ["result", "output"] {
        assert_needs(
            "read",
            &master,
            &tasks,
            &format!("GET /api/v2/tasks/{route}?id={fetched}"),
            "",
        );
    }
    assert_eq!(
        call(
            &master,
            &token(&master, "read"),
            &format!("GET /api/v2/tasks/result?id={fetched}"),
            ""
        )
        .2,
        SECRET
    );

    let counted = id(
        &master,
        &tasks,
        &format!("task submit word-count {cid} --wait"),
    );
    assert!(
        call(
            &master,
            &tasks,
            &format!("GET /api/v2/tasks/result?id={counted}"),
            ""
        )
        .2
        .contains(r#""words":1"#)
    );
    assert_ne!(
        id(&master, &tasks, &format!("task retry {counted}")),
        counted
    );
    assert_eq!(
        call(
            &master,
            &tasks,
            "POST /api/v2/tasks",
            r#"{"kind": "a-handler"}"#
        )
        .0,
        200
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_job_needs_the_scopes_of_all_its_stages() {
    let folder = tempfile::tempdir().unwrap();
    let (master, cid) = cluster(folder.path());
    let tasks = token(&master, "tasks");

    for (scope, mut job) in [
        ("read", json!({"kind": "fetch"})),
        ("read", json!({"program": cid})),
        ("read", json!({"kind": "noop", "reduce": "hash"})),
        (
            "read",
            json!({"kind": "noop", "with": {"model": "model:clip"}}),
        ),
        ("write", json!({"kind": "noop", "push": "dataset:counts"})),
        ("write", json!({"kind": "noop", "then": ["pin"]})),
        (
            "write",
            json!({"stages": [{"kind": "noop"}, {"kind": "pin", "over": "input"}]}),
        ),
    ] {
        job["over"] = json!(cid);
        for route in ["POST /api/v2/jobs", "POST /api/v2/jobs/submit"] {
            assert_needs(scope, &master, &tasks, route, &job.to_string());
        }
    }

    // The file is a list, so its line is the name of an entry.
    let admin = token(&master, "admin");
    let job = id(
        &master,
        &admin,
        &format!("job run hash --detach --over {cid}"),
    );
    output(&master, &tasks, &format!("job wait {job}"));

    let shows_line = |token| {
        call(
            &master,
            token,
            &format!("GET /api/v2/jobs/tasks?id={job}"),
            "",
        )
        .2
        .contains(SECRET)
    };
    assert_eq!([shows_line(&admin), shows_line(&tasks)], [true, false]);

    // Without `write`, a token could not retry another caller's job at all.
    let writer = local(&master.repo, "auth create writer --scope tasks,write").unwrap();
    for route in ["POST /api/v2/jobs/retry", "GET /api/v2/jobs/logs"] {
        assert_needs("read", &master, &writer, &format!("{route}?id={job}"), "");
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn retrying_a_job_that_pushes_needs_the_scope_write() {
    let folder = tempfile::tempdir().unwrap();
    let (master, cid) = cluster(folder.path());
    master.status_when("jobs can push", |status| {
        status["feature_level"].as_u64() >= Some(6)
    });

    let line = format!("job run noop --detach --over {cid} --push dataset:counts");
    let job = id(&master, &token(&master, "admin"), &line);

    let retry = format!("POST /api/v2/jobs/retry?id={job}");
    assert_needs("write", &master, &token(&master, "tasks"), &retry, "");
}

#[test]
fn a_job_pins_its_results_only_with_the_scope_write() {
    let folder = tempfile::tempdir().unwrap();
    let (master, cid) = cluster(folder.path());

    let job = output(
        &master,
        &token(&master, "tasks"),
        &format!("job run word-count --over {cid}"),
    );
    assert_eq!(pins(&master), "");
    assert!(job["notes"].to_string().contains("not pinned"), "{job}");

    master.ok(&["repo", "gc"]);
    master.ok(&["ls", "--offline", job["cid"].as_str().unwrap()]);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_leecher_cannot_pin_by_a_task() {
    let folder = tempfile::tempdir().unwrap();
    let (master, cid) = cluster(folder.path());
    let leecher = join(&master, "leecher", &[]);

    for (route, body) in [
        ("tasks", json!({"kind": "pin", "input": cid})),
        (
            "tasks",
            json!({"kind": "pin", "input": cid, "direct": true}),
        ),
        (
            "tasks",
            json!({"kind": "pin", "input": cid, "wait_ms": 9000}),
        ),
        ("jobs/submit", json!({"kind": "pin", "over": cid})),
    ] {
        let (status, _, reply) = call(
            &leecher,
            "",
            &format!("POST /api/v2/{route}"),
            &body.to_string(),
        );
        assert!(
            status == 403 && reply.contains("leechers cannot pin"),
            "{body}: {reply}"
        );
    }

    assert!(
        leecher
            .fails(&["job", "run", "pin", "--over", &cid])
            .contains("leechers cannot pin")
    );

    leecher.ok(&["task", "submit", "fetch", &cid, "--wait"]);
    assert_eq!(pins(&master), "");
}
