//! Plugins: calls, events, tokens, and processes that crash, hang or break the protocol.

use std::{fs, path::Path};

use serde_json::{Value, json};

use crate::common::{
    Daemon, JSON, Start, binary, eventually, http, require, until, with_rising_limit,
};

/// A daemon in `folder` with the plugin `Greeter`, whose entry has `more` keys.
pub fn start(folder: &Path, more: &str) -> Daemon {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/plugin.sh");
    let file = folder.join("plugins.yaml");
    fs::write(
        &file,
        format!("plugins:\n  - {{name: Greeter, command: [sh, '{script}'], {more}}}\n"),
    )
    .unwrap();
    Daemon::start(
        &folder.join("host"),
        &Start {
            extra: vec!["--config", file.to_str().unwrap()],
            ..Start::default()
        },
    )
}

fn about(daemon: &Daemon) -> Value {
    daemon.json(&["plugin", "call", "Greeter.about"])["result"].take()
}

/// Waits until the plugin runs, with this count of failures.
fn runs_after(daemon: &Daemon, failures: usize) {
    until("the plugin runs again", || {
        let status = daemon.json(&["plugin", "list"])["plugins"][0].take();
        status["state"] == "running" && status["failures"] == failures
    });
}

/// Waits until a process has ended.
fn ends(pid: &str) {
    let stat = format!("/proc/{}/stat", pid.trim());
    until("the process ends", || {
        fs::read_to_string(&stat)
            .ok()
            .is_none_or(|stat| stat.contains(") Z"))
    });
}

fn status_with(daemon: &Daemon, token: &Value, request: &str, body: &str) -> u16 {
    let bearer = format!("Bearer {}", token.as_str().unwrap());
    http(daemon, request, &[("Authorization", &bearer), JSON], body).0
}

#[test]
fn a_plugin_gets_its_settings_calls_and_a_token_that_ends_with_it() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(
        folder.path(),
        "scopes: [read], config: {every: 60, code: '60', deep: [on, 0.5, 007]}",
    );

    let about = about(&daemon);
    assert_eq!(
        about["sent"]["start"]["config"],
        json!({"every": 60, "code": "60", "deep": [true, 0.5, "007"]})
    );

    let echoed = daemon.json(&[
        "plugin",
        "call",
        "Greeter.greet",
        "a\nb",
        "-2",
        "--arg",
        "to=[1]",
    ]);
    assert_eq!(
        echoed["result"]["call"],
        json!({"method": "greet", "args": ["a\nb", -2], "kwargs": {"to": [1]}})
    );

    for (method, why) in [
        ("Greeter.fail", "not with (token)"),
        ("Greeter.x", "no method"),
        ("X.greet", "no plugin"),
    ] {
        let error = daemon.fails(&["plugin", "call", method]);
        assert!(error.contains(why), "{error}");
    }

    assert_eq!(
        status_with(&daemon, &about["token"], "POST /api/v0/pin/ls", ""),
        200
    );
    assert_eq!(
        status_with(
            &daemon,
            &about["token"],
            "POST /api/v0/pin/add?arg=bafkqaaa",
            ""
        ),
        403
    );

    for (name, scopes, status) in [("less", "write", 403), ("all", "read,write", 200)] {
        let token = &daemon.json(&["auth", "create", name, "--scope", scopes])["token"];
        let call = r#"{"name": "Greeter", "method": "greet"}"#;
        assert_eq!(
            status_with(&daemon, token, "POST /api/v2/plugins/call", call),
            status
        );
    }

    assert_eq!(
        daemon.json(&["plugin", "disable", "Greeter"])["state"],
        "disabled"
    );
    ends(&about["pid"].to_string());
    assert_eq!(
        status_with(&daemon, &about["token"], "POST /api/v0/pin/ls", ""),
        401
    );
    assert!(
        daemon
            .fails(&["plugin", "call", "Greeter.greet"])
            .contains("is disabled")
    );

    assert_eq!(
        daemon.json(&["plugin", "enable", "Greeter"])["state"],
        "running"
    );
    runs_after(&daemon, 0);
}

#[test]
fn a_plugin_that_fails_is_started_again() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path(), "");
    let faults = [
        ("crash", "exit status: 3"),
        ("chatter", "on one line"),
        ("flood", "4194304 bytes"),
    ];
    for (before, (method, why)) in faults.into_iter().enumerate() {
        runs_after(&daemon, before);
        let error = daemon.fails(&["plugin", "call", &format!("Greeter.{method}")]);
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn events_continue_after_one_that_ended_the_plugin() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path(), "");
    runs_after(&daemon, 0);

    for name in ["poison", "harmless"] {
        let file = folder.path().join(name);
        fs::write(&file, name).unwrap();
        daemon.ok(&["add", "--pin-name", name, file.to_str().unwrap()]);
    }
    eventually("the event", || {
        fs::read_to_string(folder.path().join("events"))
            .ok()?
            .find("harmless")
    });
    runs_after(&daemon, 1);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_late_plugin_is_killed_with_its_children() {
    with_rising_limit(2, |seconds| {
        let folder = tempfile::tempdir().unwrap();
        let daemon = start(folder.path(), &format!("timeout: {seconds}s"));
        runs_after(&daemon, 0);

        let error = daemon.fails(&["plugin", "call", "Greeter.hang"]);
        assert!(error.contains("did not answer in time"), "{error}");

        let child = fs::read_to_string(folder.path().join("hanging")).unwrap_or_default();
        require(!child.is_empty(), "the plugin has started no child")?;

        ends(&child);
        runs_after(&daemon, 1);
        Ok(())
    });
}

#[test]
fn a_hanging_plugin_holds_up_neither_requests_nor_the_end_of_the_daemon() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path(), "timeout: 1h");

    let mut caller = binary()
        .args(["--api-url", &daemon.api, "plugin", "call", "Greeter.hang"])
        .spawn()
        .unwrap();
    let file = folder.path().join("hanging");
    let child = eventually("it hangs", || {
        fs::read_to_string(&file).ok().filter(|pid| !pid.is_empty())
    });

    daemon.ok(&["add", file.to_str().unwrap()]);
    caller.kill().unwrap();
    caller.wait().unwrap();
    daemon.stop();
    ends(&child);
}

#[test]
fn wrong_entries_are_named_and_right_ones_are_saved() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("given.yaml");
    let entries = [
        "{name: A, command: [./absent]}",
        "{name: A, path: b}",
        "{name: a.b, path: b}",
        "{name: C, pth: b}",
    ];
    fs::write(
        &file,
        format!("plugins:\r\n- {}\r\n", entries.join("\r\n- ")),
    )
    .unwrap();
    let config = || {
        let mut command = binary();
        command
            .arg("--config")
            .arg(&file)
            .arg("--repo")
            .arg(folder.path().join("repo"))
            .arg("config");
        command
    };

    let notes = String::from_utf8(config().arg("check").output().unwrap().stderr).unwrap();
    for words in [
        "given.yaml:3:3",
        "earlier plugin has the same name",
        "`name` must be",
        "unknown field `pth`",
    ] {
        assert!(notes.contains(words), "{notes}");
    }

    for name in ["saved.yaml", "saved.json"] {
        let saved = folder.path().join(name);
        assert!(
            config()
                .arg("save")
                .arg(&saved)
                .output()
                .unwrap()
                .status
                .success()
        );
        let start = Start {
            extra: vec!["--config", saved.to_str().unwrap()],
            ..Start::default()
        };
        let error =
            Daemon::start(&folder.path().join("repo"), &start).fails(&["plugin", "enable", "A"]);
        assert!(error.contains("failed to start: ./absent"), "{error}");
    }
}
