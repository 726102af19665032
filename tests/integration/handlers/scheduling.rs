//! Crashes, suspensions, reservations, and inputs that are elsewhere.

use super::*;

/// Runs until the test lets it end.
const WAITS: &str = "touch DIR/$IPFS_KIT_TASK; until [ -e DIR/end ]; do sleep 0.1; done";

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn inputs_that_crash_a_program_fail_soon_and_suspend_nothing() {
    let site = Site::master(
        &plain(4),
        "if grep -q crash params.json; then kill -SEGV $$; fi",
    );
    let bad = [(); 8].map(|()| site.submit(json!({"kind": "script", "params": {"crash": ""}})));

    for task in bad {
        let task = eventually("the task fails", || {
            let task = site.status(&task);
            assert!(!text(&task["waiting"]).contains("suspended"), "{task}");
            (task["state"] == "failed").then_some(task)
        });
        assert_fails(&task, "SIGSEGV");
        assert_eq!(task["attempts"], 2);
    }

    assert_eq!(
        site.ended(&site.submit(json!({"kind": "script"})))["state"],
        "completed"
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_suspension_is_an_alert_until_the_handler_is_repaired() {
    let site = Site::master(&json!({"handlers": ["a=DIR/absent"]}), "");
    let tasks = [(); 6].map(|()| site.submit(json!({"kind": "a"})));
    let alerts = || site.call("GET /api/v1/cluster/alerts", "").to_string();
    until("the alert", || alerts().contains("kind-suspended"));

    site.write("settings.yaml", "tasks: {handlers: [a=true]}");
    assert_eq!(site.ended(&tasks[5])["state"], "completed");
    until("its end", || !alerts().contains("kind-suspended"));
}

/// Checks that the second of two such tasks waits for the first.
fn one_at_a_time(tasks: &Value, needs: &str, reason: &str) {
    let site = Site::master(tasks, WAITS);
    let submit = || site.submit(json!({"kind": "script", "params": {"ipfs-kit.needs": needs}}));
    site.appears(&submit());

    let second = submit();
    let status = site.status(&second);
    assert!(
        status["state"] == "pending" && text(&status["waiting"]).contains(reason),
        "{status}"
    );
    let row = &site.call("GET /api/v1/tasks?state=pending", "")["tasks"][0];
    assert!(
        row["needs"] == json!([needs]) && row["accepted_ms"].is_u64(),
        "{row}"
    );

    site.write("end", "");
    assert_eq!(site.ended(&second)["attempts"], 1);
}

#[test]
fn a_task_reserves_what_it_needs() {
    let cores = std::thread::available_parallelism().unwrap();
    one_at_a_time(&plain(8), &format!("cores={cores}"), "reserved their cores");
}

#[test]
fn a_handler_runs_no_more_tasks_than_it_has_slots() {
    let table = json!({"command": ["sh", "DIR/script"], "sandbox": false, "slots": 1});
    one_at_a_time(
        &json!({"parallel": 8, "handlers": {"script": table}}),
        "cores",
        "slots for this kind",
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_master_uses_all_its_slots_until_others_vote() {
    let site = Site::master(&plain(4), WAITS);
    let submit = || site.submit(json!({"kind": "script"}));
    let tasks = [(); 4].map(|()| submit());
    for task in tasks.iter() {
        site.appears(task);
    }

    // The others lack the kind.
    let _others = [(); 2].map(|()| site.admit("master", &json!({}), ""));
    site.write("end", "");
    for task in tasks.iter() {
        assert_eq!(site.ended(task)["state"], "completed");
    }

    until("a third task waits for two others", || {
        fs::remove_file(site.path("end")).unwrap();
        let running = [(); 2].map(|()| submit());
        for task in running.iter() {
            site.appears(task);
        }
        let third = submit();
        let waits = eventually("it starts, or has a reason to wait", || {
            let waits = text(&site.status(&third)["waiting"]).contains("no worker has a free slot");
            (waits || site.path(&third).exists()).then_some(waits)
        });

        site.write("end", "");
        for task in running.iter().chain([&third]) {
            site.ended(task);
        }
        waits
    });
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_small_input_moves_to_an_idle_worker_before_a_large_one() {
    let master = Site::master(&json!({"parallel": 1}), "");
    let [holder, idle] = [(); 2].map(|()| master.admit("worker", &plain(1), WAITS));
    holder.write("data", "small");
    let input = holder.add("data");

    holder.appears(&holder.submit(json!({"kind": "script", "input": input})));
    let large = holder.submit(
        json!({"kind": "script", "input": input, "params": {"ipfs-kit.bytes": "9000000000"}}),
    );
    let small = holder.submit(json!({"kind": "script", "input": input}));

    let moved = eventually("a task moves", || {
        [&large, &small]
            .into_iter()
            .find(|task| idle.path(task).exists())
    });
    assert_eq!(*moved, small);
}

#[test]
fn a_task_that_has_fetched_its_input_waits_for_nothing() {
    let master = Site::master(&json!({"parallel": 1}), "");
    let worker = master.admit("worker", &plain(1), WAITS);
    master.write("data", "elsewhere");
    let task = master.submit(json!({"kind": "script", "input": master.add("data")}));
    worker.appears(&task);
    until("no reason to wait", || {
        master.status(&task)["waiting"].is_null()
    });
}
