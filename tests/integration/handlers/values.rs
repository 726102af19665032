//! The arguments and values that travel with a task.

use std::fs;

use serde_json::{Value, json};

use super::{Site, assert_fails};
use crate::common::{Daemon, Start, http, ok_on, text_at};

const ECHO: &str = "cp args.json value.json";

fn handlers() -> Value {
    json!({"handlers": ["script=sh DIR/script"]})
}

#[test]
fn a_value_is_kept_exactly_and_outlives_its_worker() {
    let master = Site::master(&json!({}), "");
    let worker = master.admit("worker", &handlers(), ECHO);
    let leecher = master.admit("leecher", &json!({}), "");
    let daemon = &leecher.daemon;

    let exact = r#"{"z":1.0,"a":[123456789012345678901234567890,"é\n"]}"#;
    let largest = json!("x".repeat(16 * 1024 - 2)).to_string();
    let mut ids = Vec::new();
    for (args, way) in [
        (exact, "--param=a=b"),
        (&largest, "--direct"),
        (&largest, "--priority=1"),
    ] {
        let printed = daemon.text(&["task", "submit", "script", "--args", args, way, "--wait"]);
        assert!(
            printed.contains(&format!("\nvalue      {args}")),
            "{printed}"
        );
        ids.push(printed.split_whitespace().nth(1).unwrap().to_owned());
    }
    worker.daemon.kill();

    let status = daemon.text(&["task", "status", &ids[0]]);
    let lines = format!("params     {{\"a\":\"b\"}}\nargs       {exact}\n");
    assert!(
        status.contains(&lines) && status.contains(&format!("value      {exact}")),
        "{status}"
    );
    let yaml = daemon.text(&["task", "status", &ids[0], "--format", "yaml"]);
    assert!(yaml.contains("value:\n  z: 1.0\n"), "{yaml}");
    for format in ["yaml", "table"] {
        let shown = daemon.text(&["task", "status", &ids[0], "--format", format]);
        assert!(shown.contains("123456789012345678901234567890"), "{shown}");
    }

    assert_eq!(daemon.text(&["task", "result", &ids[0]]).trim(), exact);
    let (.., body) = http(
        daemon,
        &format!("GET /api/v2/tasks/result?id={}", ids[1]),
        &[],
        "",
    );
    assert_eq!(body.trim(), largest);
    let saved = leecher.path("saved.json");
    daemon.ok(&["task", "result", &ids[2], "-o", saved.to_str().unwrap()]);
    assert_eq!(fs::read_to_string(saved).unwrap().trim(), largest);
}

#[test]
fn a_restored_state_has_the_arguments_and_the_value() {
    let site = Site::master(&handlers(), ECHO);
    let task = site
        .daemon
        .json(&["task", "submit", "script", "--args", "[1,2]", "--wait"]);

    let (backup, repo) = (site.path("backup"), site.path("restored"));
    let backup = backup.to_str().unwrap();
    site.daemon.ok(&["cluster", "backup", backup]);
    site.daemon.stop();
    ok_on(&repo, &["cluster", "restore", backup]);

    let restored = Daemon::start(&repo, &Start::default());
    restored.status_when("it leads", |status| status["leader"].is_string());
    let status = restored.json(&["task", "status", &text_at(&task, "id")]);
    assert_eq!([&status["args"], &status["value"]], [&json!([1, 2]); 2]);
}

#[test]
fn each_task_of_a_file_gets_its_own_value() {
    let site = Site::master(&handlers(), ECHO);
    // Together they exceed every message on their way.
    let args = Vec::from_iter((0..24).map(|number| json!([number, "x".repeat(15_000)])));
    let line = |args: &Value| json!({"kind": "script", "args": args}).to_string();
    site.write("tasks", &Vec::from_iter(args.iter().map(line)).join("\n"));

    let file = site.path("tasks");
    let batch = site
        .daemon
        .json(&["task", "batch", file.to_str().unwrap(), "--wait"]);
    let tasks = batch["tasks"].as_array().unwrap();
    assert!(tasks.iter().map(|task| &task["value"]).eq(&args));

    let again = site
        .daemon
        .json(&["task", "retry", &text_at(&tasks[3], "id"), "--wait"]);
    assert_eq!(again["value"], args[3]);
}

#[test]
fn a_value_that_is_no_small_file_of_json_fails_its_task() {
    let script = r#"case $(cat args.json) in
        1) echo '{"a":' >value.json ;;
        2) head -c 20000 /dev/zero | tr '\0' 1 >value.json ;;
        3) ln -s DIR/settings.yaml value.json ;;
        4) mkfifo value.json ;;
        5) printf '\357\273\277[1,\r\n 2]\r\n' >value.json; echo out >output/file ;;
    esac"#;
    let tasks =
        json!({"handlers": {"script": {"command": ["sh", "DIR/script"], "sandbox": false}}});
    let site = Site::alone(&tasks, script);
    let run = |case: u8| site.run(json!({"kind": "script", "args": case}));

    for (case, cause) in [
        (1, "EOF"),
        (2, "16 KiB"),
        (3, "regular file"),
        (4, "regular file"),
    ] {
        let task = run(case);
        assert_fails(&task, "invalid value.json");
        assert_fails(&task, cause);
    }

    let both = run(5);
    assert_eq!(
        (site.result(&both, "file").trim(), &both["value"]),
        ("out", &json!([1, 2]))
    );
    assert_eq!(run(6)["value"], Value::Null);
}

#[test]
fn a_value_cannot_steer_the_terminal() {
    let site = Site::master(&handlers(), ECHO);
    let args = "\"\u{9b}31m\u{202e}\"";
    let printed = site
        .daemon
        .text(&["task", "submit", "script", "--args", args, "--wait"]);
    assert!(
        printed.contains(r#"value      "\u009b31m\u202e""#),
        "{printed}"
    );
}
