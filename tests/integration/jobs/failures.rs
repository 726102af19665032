//! A failed job explains itself: the input, the end of its log, and a command that repeats it.

use std::{path::Path, process::Output};

use serde_json::Value;

use super::world::{World, detach, failed};
use crate::common::{Daemon, Start, binary_path, has_sandbox, program, text_at, until};

/// Draws a coloured progress bar, and fails for a file with the word `bad`.
const SCRIPT: &str = r#"#!/bin/sh
printf '\r\033[32m10%%\033[0m\r\033[32m100%%\033[0m\n' >&2
if grep -q bad; then no-such-command; fi
"#;
const ODD_NAME: &str = "sub/it's $(a) *.txt";

fn world() -> World {
    let world = World::new();
    world.files("in", 3);
    world.write(&format!("in/{ODD_NAME}"), "bad\n");
    world.write("check.sh", SCRIPT);
    world
}

/// Runs a line as a user pastes it, in the world's folder.
fn shell(world: &World, line: &str) -> Output {
    let binary = binary_path();
    let folder = Path::new(&binary).parent().unwrap().display();
    program("sh")
        .current_dir(world.path(""))
        .args(["-c", &format!("PATH='{folder}':$PATH; {line}")])
        .output()
        .unwrap()
}

fn printed(out: &Output) -> String {
    (String::from_utf8_lossy(&out.stdout) + String::from_utf8_lossy(&out.stderr)).into_owned()
}

/// The line of `text` that is a command with `words`.
fn command_in<'a>(text: &'a str, words: &str) -> &'a str {
    let is_wanted = |line: &&str| line.starts_with("  ipfs-kit ") && line.contains(words);
    text.lines().find(is_wanted).expect(text)
}

/// Runs a failed task's command on the daemon's node, and returns the job's output.
fn repeat(world: &World, daemon: &Daemon, task: &Value) -> Value {
    let options = format!("ipfs-kit --api-url {} --format json ", daemon.api);
    let out = shell(
        world,
        &text_at(task, "repeat").replacen("ipfs-kit ", &options, 1),
    );
    serde_json::from_slice(&out.stdout).unwrap_or_else(|_| panic!("{out:?}"))
}

#[test]
fn the_printed_command_repeats_the_failed_file_with_the_edited_script() {
    if !has_sandbox() {
        return;
    }

    let world = world();
    let line =
        "ipfs-kit --repo 'my repo' job run --program ./check.sh --each --over in --param 'a=b c'";
    let text = printed(&shell(&world, line));
    let log = format!("The log of '{ODD_NAME}' ends with:\n  100%\n  check.sh: ");
    assert!(text.contains(&log) && !text.contains("./program"), "{text}");

    let logs = printed(&shell(&world, command_in(&text, "job logs")));
    assert!(
        logs.starts_with(&format!("program {ODD_NAME}: 100%\n")),
        "{logs}"
    );
    assert!(
        logs.contains("check.sh: ") && !logs.contains("32m"),
        "{logs}"
    );

    // The command reads the local files, so it needs nothing that the repo has kept.
    assert!(
        shell(&world, "ipfs-kit --repo 'my repo' repo gc")
            .status
            .success()
    );
    let command = command_in(&text, "job run");
    let again = printed(&shell(&world, command));
    assert!(
        again.contains(&log) && again.contains("0 of 1 tasks"),
        "{again}"
    );

    world.write("check.sh", "#!/bin/sh\ncat params.json\n");
    let fixed = shell(&world, &format!("{command} -o out"));
    assert!(fixed.status.success(), "{fixed:?}");
    assert!(world.read(&format!("out/{ODD_NAME}")).contains("b c"));
}

#[test]
fn the_command_of_a_status_keeps_the_options_for_a_script_in_place_of_its_bundle() {
    if !has_sandbox() {
        return;
    }

    let world = world();
    world.write("check.sh", "#!/bin/sh\n[ \"$MODE $1\" != 'a b --fast' ]\n");
    let start = Start {
        env: vec![("IPFS_KIT_TASKS_PROGRAM_AUTHORS", "self")],
        ..Start::default()
    };
    let daemon = world.start("repo", start);
    let token = daemon.json(&["auth", "create", "me", "--scope", "admin"]);
    world.write("token", text_at(&token, "token"));
    let node = format!("ipfs-kit --api-url {} --api-token-file token", daemon.api);
    let options = "--arg=--fast --env 'MODE=a b'";
    let run = format!("{node} job run --program ./check.sh --each --over in {options}");

    let text = printed(&shell(&world, &run));
    let command = command_in(&text, "job run");
    assert!(command.contains(&node), "{command}");
    assert!(
        command.ends_with(&format!("0 --program ./check.sh {options}")),
        "{command}"
    );

    let id = text_at(&daemon.json(&["job", "ls"])["jobs"][0], "id");
    let text = printed(&shell(&world, &format!("{node} job status {id}")));
    let command = command_in(&text, "job run");
    let (_, after) = command.split_once("--program ").unwrap();
    let (bundle, _) = after.split_once(' ').unwrap();
    for line in [command.to_owned(), command.replace(bundle, "./check.sh")] {
        let again = printed(&shell(&world, &line));
        assert!(again.contains("0 of 1 tasks"), "{line}: {again}");
    }

    let changed = printed(&shell(&world, &command.replace("--fast", "--slow")));
    assert!(changed.contains("cannot be changed"), "{changed}");
}

#[test]
fn a_script_does_not_get_the_python_of_an_activated_venv_that_the_sandbox_hides() {
    if !has_sandbox() {
        return;
    }

    let world = world();
    world.write("venv/pyvenv.cfg", "home = /usr/bin\n");
    world.write("venv/bin/activate", "");
    world.write("check.sh", "#!/bin/sh\necho \"$PATH\"\n");
    let run = "ipfs-kit --repo repo job run --program ./check.sh --each --over in -o out";
    let out = shell(&world, &format!("PATH=$PWD/venv/bin:/other:$PATH {run}"));
    assert!(out.status.success(), "{out:?}");
    assert!(world.read("out/000").starts_with("/other:"));
}

#[test]
fn a_worker_without_space_names_itself() {
    let world = World::new();
    world.files("in", 1);
    world.write("program.sh", "head -c 30000000 /dev/urandom >output/large");
    let start = Start {
        env: vec![("IPFS_KIT_STORAGE_MAX", "20MB")],
        ..Start::default()
    };
    let daemon = world.start("repo", start);
    daemon.ok(&["cluster", "init"]);

    let task = failed(&daemon, &["task", "submit", "copy", "--wait"]);
    let expected = format!("on the worker {}: storage is full", daemon.peer);
    assert!(text_at(&task, "error").contains(&expected), "{task}");
}

#[test]
fn the_command_repeats_a_chunk_a_line_and_a_later_stage() {
    let world = World::new();
    world.files("in", 6);
    world.write("in/003", "bad\n");
    world.write("extra", "shared\n");
    world.write("list", "fine\nbad -line\nfine too\n");
    let daemon = world.start("repo", Start::default());
    let over = world.add(&daemon);
    let with = format!("extra={}", world.path("extra"));

    for (args, entries) in [
        (&["copy", "--over", &over][..], &["003"][..]),
        (
            &["copy", "--over", &over, "--chunk", "2", "--with", &with],
            &["002", "003"],
        ),
        (
            &["copy", "--over", &world.path("list"), "--chunk", "1"],
            &["bad -line"],
        ),
    ] {
        let job = failed(&daemon, &[&["job", "run"], args].concat());
        let again = repeat(&world, &daemon, &job["failed"][0]);
        assert_eq!(again["tasks"], 1, "{again}");
        assert_eq!(again["failed"][0]["entries"], serde_json::json!(entries));
        assert_eq!(again["failed"][0]["log"], job["failed"][0]["log"]);
    }

    // Only the second stage fails, over the results of the first.
    world.write(
        "program.sh",
        "[ $1 = copy ] && cp -r input/. output && exit; ls input; exit 1",
    );
    let job = failed(
        &daemon,
        &["job", "run", "copy", "--over", &over, "--reduce", "total"],
    );
    let again = repeat(&world, &daemon, &job["failed"][0]);
    assert_eq!(again["failed"][0]["log"], "000\n001\n002\n003\n004\n005");

    let only = ["job", "run", "copy", "--over", &over, "--only"];
    let error = daemon.fails(&[&only[..], &["007"]].concat());
    assert!(error.contains("has no entry `007`"), "{error}");
    let error = daemon.fails(&[&only[..], &["001", "--push", "dataset:part"]].concat());
    assert!(error.contains("would lack the other results"), "{error}");
}

#[test]
fn the_end_of_a_long_log_explains_a_detached_job_after_its_worker_is_gone() {
    let world = World::new();
    world.files("in", 1);
    world.write(
        "program.sh",
        "seq 100000; printf '\\033[31mthe end\\033[0m'; exit 1",
    );
    let master = world.master();
    let worker = world.join(&master, "worker", "worker");
    master.ok(&["cluster", "config", "set", "pins.target_copies", "2"]);
    until("the worker runs tasks", || {
        master.json(&["task", "submit", "noop", "--wait"])["worker"] == worker.peer
    });

    let id = detach(&master, &["copy", "--over", &world.add(&master)]);
    let job = failed(&master, &["job", "wait", &id]);
    let task = &job["failed"][0];
    assert!(text_at(task, "error").ends_with(": the end"), "{task}");
    let log = text_at(task, "log");
    assert!(
        log.starts_with("99962\n") && log.ends_with("100000\nthe end"),
        "{log}"
    );

    // A member's page lists its tasks and its copies.
    let get = |route: String| -> Value {
        let (status, _, body) =
            crate::common::http(&master, &format!("GET /api/v2/{route}"), &[], "");
        assert_eq!(status, 200, "{body}");
        serde_json::from_str(&body).unwrap()
    };
    let tasks = get(format!("tasks?worker={}", worker.peer));
    assert_eq!(tasks["tasks"][0]["id"], task["id"]);
    assert_eq!(tasks["tasks"][1]["kind"], "noop");
    let copies = get(format!("cluster/pins?member={}", worker.peer));
    assert!(text_at(&copies["pins"][0], "owner").starts_with("job:"));
    assert_eq!(
        get("cluster/pins?without_jobs=true".into())["cids"],
        serde_json::json!([])
    );

    worker.kill();
    let status = master.run(&["job", "status", &id]);
    assert!(
        printed(&status).contains("  100000\n  the end\n"),
        "{status:?}"
    );
    let logs = master.run(&["job", "logs", &id, "--failed"]);
    let [stdout, stderr] = [&logs.stdout, &logs.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert_eq!(logs.status.code(), Some(1), "{logs:?}");
    assert!(stderr.contains("the job's status has the end"), "{stderr}");
    assert!(!stdout.contains("failed to read"), "{stdout}");
    assert_eq!(repeat(&world, &master, task)["failed"][0]["log"], log);

    // The log and the command show the input, which needs the scope `read`.
    let token = master.json(&["auth", "create", "blind", "--scope", "tasks"]);
    world.write("token", text_at(&token, "token"));
    let hidden = master.json(&[
        "job",
        "status",
        &id,
        "--api-token-file",
        &world.path("token"),
    ]);
    let task = &hidden["failed"][0];
    assert!(task["error"].is_string() && task["log"].is_null() && task["repeat"].is_null());
}

#[test]
fn the_error_of_psutil_names_the_sandbox() {
    if !has_sandbox() {
        return;
    }

    let world = world();
    world.write(
        "check.sh",
        "#!/bin/sh\necho 'psutil.AccessDenied: (pid=7)'; exit 1\n",
    );
    let line = "ipfs-kit --repo repo job run --program ./check.sh --over in --only 000";
    let text = printed(&shell(&world, line));
    assert!(
        text.contains("the sandbox hides processes in /proc"),
        "{text}"
    );
}
