//! The inputs and results of tasks, and the content that only one member has.

use super::*;
use crate::common::write_file;

fn add(site: &Site, daemon: &Daemon, text: &str, pin: &str) -> String {
    let file = write_file(&site.path(text), text);
    text_at(&daemon.json(&["add", pin, &file]), "cid")
}

fn has(daemon: &Daemon, cid: &str) -> bool {
    daemon.run(&["--offline", "cat", cid]).status.success()
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_result_outlives_a_worker_that_may_be_stopped() {
    let site = Site::new("echo done >output/x");
    let master = site.master(None);
    let worker = site.member(&master, "worker", "worker", Some("5s"));
    let leecher = site.member(&master, "leecher", "leecher", None);
    let result = text_at(&ended(&master, &submit(&leecher, "")), "result");

    until("it may stop", || {
        objections(&master, &worker, false).is_empty()
    });
    worker.kill();
    let path = format!("{result}/x");
    assert!(has(&master, &path));
    assert_eq!(leecher.ok(&["cat", &path]), b"done\n");
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_disk_may_be_destroyed_when_nothing_exists_only_there() {
    let site = Site::new("echo done >output/x");
    let master = site.master(None);
    let worker = site.member(&master, "worker", "worker", Some("5s"));
    let task = submit(&master, "");
    let result = text_at(&ended(&master, &task), "result");
    assert!(objections(&master, &worker, true).contains(&task));

    let pinned = add(&site, &worker, "pinned", "--pin=true");
    worker.json_line("files mkdir /folder");
    let tree = worker.text(&["files", "stat", "--hash", "/"]);
    let tree = tree.trim();
    worker.json_line("key gen website");
    worker.json_line(&format!("name publish --allow-offline /ipfs/{pinned}"));

    let other = site.member(&master, "other", "worker", None);
    master.json(&["cluster", "drain", &worker.peer]);
    // Neither of these keeps the local pin's content for good.
    master.json_line(&format!("cluster pin add {pinned} --expire-in 1h"));
    master.json_line(&format!("job run noop --detach --over {pinned}"));
    for (objection, remedy) in [
        (&*pinned, format!("cluster pin add {pinned}")),
        (tree, format!("cluster pin add {tree}")),
        ("website", "key rm website".into()),
        (
            "own key",
            "name publish --allow-offline /ipfs/bafkqaaa".into(),
        ),
    ] {
        let reasons = objections(&master, &worker, true);
        assert!(reasons.contains(objection), "{objection}: {reasons}");
        assert!(
            worker
                .run(&Vec::from_iter(remedy.split(' ')))
                .status
                .success()
        );
    }

    master.json(&["cluster", "ok-to-stop", &worker.peer, "--destroy", "--wait"]);
    master.json(&["cluster", "rm", &worker.peer]);
    worker.kill();
    for path in [pinned, format!("{result}/x")] {
        assert!(has(&master, &path) && has(&other, &path), "{path}");
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_task_holds_its_input_until_it_ends() {
    let site = Site::new("cp input output/x");
    let master = site.master(None);
    let leecher = site.member(&master, "leecher", "leecher", None);
    let inputs = ["single", "awaited", "batch"].map(|it| add(&site, &leecher, it, "--pin=false"));

    let [single, awaited, batch] = inputs.each_ref();
    let post = |route, order: Value| http_json(&leecher, route, &order.to_string());
    let tasks = [
        post(
            "POST /api/v2/tasks",
            json!({"kind": "script", "input": single}),
        ),
        post(
            "POST /api/v2/tasks",
            json!({"kind": "script", "input": awaited, "wait_ms": 1}),
        ),
        post(
            "POST /api/v2/tasks/batch",
            json!({"tasks": [{"kind": "script", "input": batch}]}),
        )["tasks"][0]
            .clone(),
    ];

    leecher.kill();
    let leecher = site.restart("leecher");
    leecher.ok(&["repo", "gc"]);
    assert!(inputs.iter().all(|input| has(&leecher, input)));

    site.configure("master", Some("5s"));
    for task in tasks {
        assert_completes_at_first_attempt(&master, &text_at(&task, "id"));
    }
    leecher.ok(&["repo", "gc"]);
    assert!(!inputs.iter().any(|input| has(&leecher, input)));
}
