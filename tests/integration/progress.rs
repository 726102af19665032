//! Tests of progress output: on a terminal, in a pipe, as JSON events.

use std::{
    fs,
    io::{BufRead, BufReader},
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Output, Stdio},
};

use crate::common::{
    ABSENT, Daemon, Screen, Start, binary, eventually, http_json, run_on_screen, run_on_terminal,
    text_at, until,
};
use serde_json::{Value, json};

const SIZE: usize = 48 << 20;

struct Sandbox {
    folder: tempfile::TempDir,
}

impl Sandbox {
    fn new() -> Sandbox {
        let sandbox = Sandbox {
            folder: tempfile::tempdir().unwrap(),
        };
        assert!(sandbox.piped(&["init"]).status.success());
        fs::write(sandbox.path("large"), vec![7; SIZE]).unwrap();
        sandbox
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn command(&self, args: &[&str]) -> std::process::Command {
        let mut command = binary();
        command
            .current_dir(&self.folder)
            .args(["--repo", "repo"])
            .args(args)
            .env("TERM", "xterm");
        command
    }

    fn piped(&self, args: &[&str]) -> Output {
        self.command(args).output().unwrap()
    }

    /// Runs a command with a terminal as standard error; returns its output there.
    fn seen(&self, args: &[&str]) -> String {
        let (out, seen) = self.watched(args);
        assert!(out.status.success(), "{args:?}: {seen}");
        seen
    }

    /// Runs a command with a terminal as standard error; returns the result and its output there.
    fn watched(&self, args: &[&str]) -> (Output, String) {
        run_on_terminal(self.command(args))
    }

    /// The JSON events of a command, its only output on standard error.
    fn events(&self, args: &[&str]) -> Vec<Value> {
        let out = self.piped(args);
        let text = String::from_utf8(out.stderr).unwrap();
        text.lines()
            .map(|line| {
                serde_json::from_str(line).unwrap_or_else(|e| panic!("{args:?}: {e}: {line}"))
            })
            .collect()
    }
}

fn cid(sandbox: &Sandbox) -> String {
    let out = sandbox.piped(&["add", "--quiet", "large"]);
    String::from_utf8(out.stdout).unwrap().trim_end().to_owned()
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn progress_is_shown_on_a_terminal_and_not_in_a_pipe() {
    let sandbox = Sandbox::new();
    let seen = sandbox.seen(&["add", "large"]);
    for word in ["added", "of 48.00 MiB", "B/s", " left"] {
        assert!(seen.contains(word), "{word}: {seen:?}");
    }

    let cid = cid(&sandbox);
    let archive = sandbox.piped(&["dag", "export", &cid]).stdout;
    fs::write(sandbox.path("large.car"), archive).unwrap();
    let commands = [
        (vec!["cat", &cid], "written"),
        (vec!["get", &cid, "-o", "got"], "written"),
        (vec!["dag", "export", &cid], "exported"),
        (vec!["dag", "import", "large.car"], "read"),
    ];

    for (args, word) in &commands {
        let seen = sandbox.seen(args);
        // A quick command ends before its line is drawn a second time; the last line in a pipe has
        // all its bytes.
        assert!(
            seen.contains(word) && seen.contains("B/s"),
            "{args:?}: {seen:?}"
        );

        let lines = String::from_utf8(
            sandbox
                .piped(&[args.as_slice(), &["--progress"]].concat())
                .stderr,
        )
        .unwrap();
        let (done, _rate) = lines.lines().last().unwrap().split_once(',').unwrap();
        let size = if args[0] == "dag" {
            "265.3 KiB"
        } else {
            "48.0 MiB"
        };
        assert!(
            done.starts_with(&format!("{word} {size}")),
            "{args:?}: {lines}"
        );

        let silent = sandbox.piped(args);
        assert!(
            silent.status.success() && silent.stderr.is_empty(),
            "{args:?}: {silent:?}"
        );
        let quiet = sandbox.seen(&[args.as_slice(), &["--quiet"]].concat());
        assert!(quiet.is_empty(), "{args:?}: {quiet:?}");
        let none = sandbox.seen(&[args.as_slice(), &["--progress=false"]].concat());
        assert!(none.is_empty(), "{args:?}: {none:?}");
    }

    assert_eq!(
        fs::metadata(sandbox.path("got")).unwrap().len(),
        SIZE as u64
    );

    // With --progress a pipe gets it too, as separate lines.
    let lines = String::from_utf8(sandbox.piped(&["cat", &cid, "--progress"]).stderr).unwrap();
    assert!(
        lines
            .lines()
            .last()
            .unwrap()
            .starts_with("written 48.0 MiB of 48.0 MiB, "),
        "{lines}"
    );
}

#[test]
fn progress_events_count_results_and_failures() {
    let sandbox = Sandbox::new();
    fs::write(sandbox.path("small"), "small").unwrap();
    let events = sandbox.events(&["add", "large", "--progress=json"]);
    let last = events.last().unwrap();
    let expected = json!({
        "what": "added",
        "total": 1,
        "completed": 1,
        "failed": 0,
        "success_rate": 1.0,
        "bytes": SIZE,
        "total_bytes": SIZE,
        "blocks": null,
        "eta": 0.0,
        "elapsed": last["elapsed"],
    });
    assert_eq!(last, &expected);
    assert!(last["elapsed"].as_f64().unwrap() > 0.0);
    let bytes: Vec<u64> = events
        .iter()
        .map(|event| event["bytes"].as_u64().unwrap())
        .collect();
    assert!(bytes.is_sorted(), "{bytes:?}");

    let cid = cid(&sandbox);
    let absent = "QmYwAPJzv5CZsnA625s3Xf2nemtYgPpHdWEz79ojWnPbdG";
    let out = sandbox.piped(&[
        "get",
        &cid,
        absent,
        "--output-dir",
        "got",
        "--progress=json",
    ]);
    assert_eq!(out.status.code(), Some(1));
    let text = String::from_utf8(out.stderr).unwrap();
    let last = text.lines().rfind(|line| line.starts_with('{')).unwrap();
    let last: Value = serde_json::from_str(last).unwrap();
    let counted = (
        &last["total"],
        &last["completed"],
        &last["failed"],
        &last["success_rate"],
    );
    assert_eq!(counted, (&json!(2), &json!(2), &json!(1), &json!(0.5)));

    let last = sandbox
        .events(&["pin", "add", &cid, "--progress=json"])
        .pop()
        .unwrap();
    assert_eq!(
        (&last["what"], &last["completed"], &last["failed"]),
        (&json!("fetched"), &json!(1), &json!(0))
    );

    let last = sandbox
        .events(&["cat", &cid, "--progress=json"])
        .pop()
        .unwrap();
    assert_eq!(
        (&last["bytes"], &last["completed"]),
        (&json!(SIZE), &json!(1))
    );
    assert!(Path::new(&sandbox.path("got")).join(&cid).exists());
}

fn start(sandbox: &Sandbox, repo: &str) -> Daemon {
    Daemon::start(&sandbox.path(repo), &Start::in_namespace("waiting"))
}

/// The final text on the terminal: the output after the last control sequence, which cleared the
/// progress lines.
fn final_text(seen: &str) -> &str {
    let Some((_, last)) = seen.rsplit_once("\x1b[") else {
        return seen;
    };
    last.trim_start_matches(|c: char| c.is_ascii_digit())
        .get(1..)
        .unwrap_or_default()
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn waiting_commands_report_missing_peers_at_once() {
    let sandbox = Sandbox::new();
    let daemon = start(&sandbox, "repo");
    let below = format!("{ABSENT}/x");
    let ipfs = format!("/ipfs/{ABSENT}");
    let commands: [&[&str]; 13] = [
        &["cat", ABSENT],
        &["get", ABSENT, "-o", "got"],
        &["ls", ABSENT],
        &["stat", ABSENT],
        &["pin", "add", ABSENT],
        &["refs", ABSENT],
        &["resolve", &below],
        &["dag", "get", ABSENT],
        &["dag", "export", ABSENT],
        &["dag", "stat", ABSENT],
        &["block", "get", ABSENT],
        &["files", "cp", &ipfs, "/copy"],
        &["files", "stat", &ipfs],
    ];

    std::thread::scope(|scope| {
        for args in commands {
            let sandbox = &sandbox;
            scope.spawn(move || {
                // A command that ends within two seconds.
                let args = [args, &["--timeout", "1500ms"]].concat();
                let (out, seen) = sandbox.watched(&args);
                assert!(
                    out.status.code() == Some(1) && out.stdout.is_empty(),
                    "{args:?}: {out:?} {seen:?}"
                );
                for expected in [
                    &format!("waiting for {ABSENT}"),
                    "no peer is connected",
                    "ipfs-kit swarm connect ADDR",
                    "--timeout",
                ] {
                    assert!(seen.contains(expected), "{args:?}: {expected}: {seen:?}");
                }
                assert!(
                    final_text(&seen).starts_with("error: "),
                    "{args:?}: {seen:?}"
                );
            });
        }
    });

    let piped = sandbox.piped(&["cat", ABSENT, "--timeout", "1s"]);
    let text = String::from_utf8(piped.stderr).unwrap();
    assert!(
        text.starts_with("error: ") && text.lines().count() == 1,
        "{text}"
    );

    let quiet = sandbox
        .watched(&["cat", ABSENT, "--timeout", "1s", "--quiet"])
        .1;
    assert!(quiet.starts_with("error: "), "{quiet:?}");
    daemon.stop();
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn waiting_commands_report_the_queried_peers() {
    let sandbox = Sandbox::new();
    let daemon = start(&sandbox, "repo");
    let other = start(&sandbox, "other");
    daemon.ok(&["connect", &other.address()]);
    fs::write(sandbox.path("late"), "it comes late").unwrap();
    let late = sandbox.path("late");
    let cid = daemon.text(&["add", "--only-hash", "--quiet", late.to_str().unwrap()]);
    let cid = cid.trim();

    let waits = || http_json(&daemon, "GET /api/v1/waits", "");
    assert_eq!(waits(), json!({"peers": 1, "waits": []}));

    let screen = Screen::default();
    std::thread::scope(|scope| {
        let reading = scope.spawn(|| run_on_screen(sandbox.command(&["cat", cid]), &screen));
        let peers = "1 peer connected, 1 asked (1 without it), 0 providers found";
        until("the terminal shows the peer's answer", || {
            screen.text().contains(peers)
        });

        let wait = eventually("it to be waited for", || {
            let wait = waits()["waits"][0].clone();
            (wait["waited_ms"].as_u64()? >= 3000).then_some(wait)
        });
        let counts = ["blocks", "asked", "refused", "providers", "coming"]
            .map(|key| wait[key].as_u64().unwrap());
        assert_eq!(
            (&wait["cid"], &wait["root"], counts),
            (&json!(cid), &json!(cid), [1, 1, 1, 0, 0])
        );

        other.ok(&["add", late.to_str().unwrap()]);
        let out = reading.join().unwrap();
        let seen = screen.text();
        assert!(
            out.status.success() && out.stdout == b"it comes late",
            "{out:?}"
        );
        assert!(seen.contains(&format!("waiting for {cid}")), "{seen:?}");
        assert!(final_text(&seen).trim().is_empty(), "{seen:?}");
    });

    assert_eq!(waits()["waits"], json!([]));
    daemon.stop();
    other.stop();
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn dag_stat_outlasts_its_timeout_while_blocks_arrive() {
    let folder = tempfile::tempdir().unwrap();
    let settings = folder.path().join("settings.yaml");
    let file = folder.path().join("file");
    // The file takes eight seconds.
    fs::write(&settings, "network: {upload: 2MiB}").unwrap();
    fs::write(
        &file,
        (0..4u32 << 20)
            .flat_map(u32::to_be_bytes)
            .collect::<Vec<u8>>(),
    )
    .unwrap();

    let start = Start::in_namespace("outlasts");
    let limited = Start {
        extra: vec!["--config", settings.to_str().unwrap()],
        ..start.clone()
    };
    let holder = Daemon::start(&folder.path().join("holder"), &limited);
    let reader = Daemon::start(&folder.path().join("reader"), &start);
    let cid = text_at(&holder.json(&["add", file.to_str().unwrap()]), "cid");

    reader.json(&["connect", &holder.address()]);
    assert_eq!(
        reader.json(&["dag", "stat", &cid, "--timeout", "3s"])["unique_blocks"],
        65
    );
}

#[test]
fn commands_that_work_in_silence_have_no_time_limit_by_default() {
    for command in [["pin", "verify"], ["repo", "gc"], ["meta", "sync"]] {
        let api = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = api.local_addr().unwrap().to_string();
        let mut child = binary()
            .args(["--api-url", &address])
            .args(command)
            .stderr(Stdio::null())
            .spawn()
            .unwrap();

        let mut request = String::new();
        BufReader::new(api.accept().unwrap().0)
            .read_line(&mut request)
            .unwrap();
        drop(api);
        child.wait().unwrap();
        assert!(
            request.contains(&command.join("/")) && !request.contains("timeout=60000ms"),
            "{request}"
        );
    }
}
