//! Handlers in table form: their settings, reloads and versions, and runs for each file.

use super::*;
use crate::common::binary;

#[test]
fn handlers_change_without_a_restart_and_survive_a_wrong_file() {
    let site = Site::master(&plain(2), r#"echo "$1, $WORD" >output/said"#);
    assert!(site.doctor().contains("`script` runs without a sandbox"));

    let table =
        "command: [sh, DIR/script, two words]\n      env: {WORD: new}\n      sandbox: false";
    site.write(
        "settings.yaml",
        &format!("tasks:\n  handlers:\n    say:\n      {table}\n"),
    );
    let say = || site.run(json!({"kind": "say"}));
    until("the reload", || say()["state"] == "completed");
    assert_eq!(
        site.result(&site.ended(&site.submit(json!({"kind": "say"}))), "said"),
        "two words, new\n"
    );
    assert_fails(&site.run(json!({"kind": "script"})), "no handler");

    site.write(
        "settings.yaml",
        "tasks: {handlers: {say: {comand: [true]}}}",
    );
    assert!(site.doctor().contains("Failed to reload the handlers"));
    assert_eq!(say()["state"], "completed");
}

#[test]
fn tables_are_checked_and_saved_and_show_no_secrets() {
    let folder = tempfile::tempdir().unwrap();
    let config = |file: &str, args: &[&str]| {
        let mut command = binary();
        let out = command
            .current_dir(&folder)
            .args(["--repo", "repo", "--config", file, "config"])
            .args(args)
            .output()
            .unwrap();
        String::from_utf8([out.stdout, out.stderr].concat()).unwrap()
    };

    for (table, why) in [
        (
            "{command: sh -c}",
            "a.yaml:4:11: tasks.handlers has an invalid handler 'k': `command` is not a list",
        ),
        ("{command: [sh], sandbx: no}", "`sandbx` is unknown"),
        ("{command: [sh], read: [data]}", "not an absolute path"),
        ("{command: [sh], memory: 1}", "allowed: 1MiB"),
        ("{command: [sh, {}]}", "need quotes"),
        ("{slots: 1}", "names no program"),
        (
            "{command: [sh, 'a, b'], env: {TOKEN: secret}}",
            "no errors found",
        ),
    ] {
        fs::write(
            folder.path().join("a.yaml"),
            format!("tasks:\n  handlers:\n    - old=sh\n    - k: {table}\n"),
        )
        .unwrap();
        let printed = config("a.yaml", &["check"]);
        assert!(printed.contains(why), "{table}: {printed}");
    }

    config("a.yaml", &["save", "b.yaml"]);
    let [shown, saved] = ["a.yaml", "b.yaml"].map(|file| config(file, &["get", "tasks.handlers"]));
    assert!(
        shown == saved && shown.contains("TOKEN") && !shown.contains("secret"),
        "{shown} {saved}"
    );
    assert!(
        fs::read_to_string(folder.path().join("b.yaml"))
            .unwrap()
            .contains("secret")
    );
}

#[test]
fn a_task_does_not_run_by_another_version_than_it_names() {
    let site = Site::master(&plain(2), "touch DIR/ran");
    let order = json!({"kind": "script", "params": {"ipfs-kit.needs": "ipfs-kit.version.00"}});
    assert_fails(&site.run(order.clone()), "the handler has changed");
    assert_fails(&site.ended(&site.submit(order)), "the handler has changed");
    assert!(!site.path("ran").exists());
}

#[test]
fn a_program_runs_once_for_each_file() {
    if !crate::common::has_sandbox() {
        return;
    }
    let tasks = json!({"handlers": ["script=sh DIR/script", "first=cat {} input/shared"]});
    let site = Site::alone(
        &tasks,
        r#"grep -q bad "$1" && exit 3; echo "$1"; tr a-z A-Z"#,
    );
    for (name, content) in [("-a b", "one"), ("deep/c", "two"), ("shared", "bad")] {
        site.write(&format!("data/{name}"), content);
    }
    let input = site.add("data");
    let run = |kind: &str, skip: &str| {
        site.run(json!({"kind": kind, "input": input, "params": {"ipfs-kit.each": skip}}))
    };

    let task = run("script", "shared");
    assert_eq!(
        ["-a b", "deep/c"].map(|file| site.result(&task, file)),
        ["input/-a b\nONE", "input/deep/c\nTWO"]
    );
    assert_eq!(site.result(&run("first", "shared"), "deep/c"), "twobad");
    assert_fails(&run("script", ""), "on shared ended with exit status 3");
    assert_fails(&run("hash", ""), "is not a program");
}

#[test]
fn standard_output_never_mixes_with_the_files_that_a_run_writes() {
    // Each input file is the script of its run.
    let site = Site::master(&plain(2), r#". "./$1""#);
    let run = |a: &str, b: &str| {
        site.write("data/a", a);
        site.write("data/b", b);
        let input = site.add("data");
        let order = json!({"kind": "script", "input": input, "params": {"ipfs-kit.each": ""}});
        site.ended(&site.submit(order))
    };
    let log_of = |task: &serde_json::Value| {
        let id = task["id"].as_str().unwrap();
        site.daemon.text(&["task", "logs", id])
    };

    let task = run("echo the-whole-result >output/a; echo done", "echo printed");
    assert_eq!(
        ["a", "b"].map(|file| site.result(&task, file)),
        ["the-whole-result\n", "printed\n"]
    );
    let log = log_of(&task);
    assert!(log.contains("only logged:\ndone\n"), "{log}");

    assert_fails(&run("echo a >output/b", "echo b"), "on b has two results");
    assert_fails(&run("echo a", "echo b >output/a"), "on a has two results");
}

#[test]
fn an_edit_of_any_part_of_a_workers_program_is_a_new_version_at_once() {
    let master = Site::master(&json!({"parallel": 1}), "");
    let table = json!({
        "command": ["sh", "DIR/script"],
        "files": ["DIR/lib"],
        "sandbox": false,
        "deterministic": true,
    });
    let worker = master.admit(
        "worker",
        &json!({"handlers": {"a": table}}),
        "cat DIR/lib/word",
    );
    master.write("data/file", "");
    let over = master.add("data");
    let run = |expected: &str, reused: u64| {
        let job = master
            .daemon
            .json(&["job", "run", "a", "--each", "--over", &over]);
        assert_eq!(
            master
                .daemon
                .ok(&["cat", &format!("{}/file", text(&job["cid"]))]),
            expected.as_bytes()
        );
        assert_eq!(job["reused"], reused, "{job}");
    };

    worker.write("lib/word", "one");
    run("one", 0);
    run("one", 1);
    worker.write("lib/word", "two");
    run("two", 0);
    worker.write("script", "printf three");
    run("three", 0);
}
