//! Clocks that jump: no pin expires early, and pushes keep working.

use std::{fs, os::unix::fs::FileExt, path::PathBuf, process::Command};

use ipfs_kit_base::time;

use super::*;
use crate::common::{eventually, until, write_file};

const HOUR: i64 = 3_600;
const DAY: i64 = 24 * HOUR;

/// The wall clock of the daemons that start with its `env`.
struct Clock {
    offset: fs::File,
    library: PathBuf,
}

impl Clock {
    fn new(folder: &Path) -> Clock {
        let path = folder.join("offset");
        let clock = Clock {
            offset: fs::File::create(&path).unwrap(),
            library: folder.join("clock.so"),
        };
        clock.set_ahead(0);

        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/clock_offset.c");
        let built = Command::new("cc")
            .args(["-shared", "-fPIC", source, "-o"])
            .arg(&clock.library)
            .arg(format!("-DOFFSET_FILE={path:?}"))
            .status();
        assert!(built.unwrap().success());
        clock
    }

    fn env(&self) -> [(&str, &str); 1] {
        [("LD_PRELOAD", self.library.to_str().unwrap())]
    }

    fn set_ahead(&self, seconds: i64) {
        self.offset.write_all_at(&seconds.to_ne_bytes(), 0).unwrap();
    }
}

fn pin_for(daemon: &Daemon, number: u16, span: &str) -> String {
    let cid = inline(number);
    daemon.ok(&["cluster", "pin", "add", &cid, "--expire-in", span]);
    cid
}

/// Waits for a round of expiry, and returns the pins that are left, sorted.
fn pins_after_expiry(daemon: &Daemon) -> Vec<String> {
    let brief = pin_for(daemon, 999, "1s");
    let mut pins = eventually("a brief pin expires", || {
        Some(listed(daemon, "")).filter(|pins| !pins.contains(&brief))
    });
    pins.sort();
    pins
}

fn clock_alert(daemon: &Daemon) -> Option<String> {
    let printed = daemon.run(&["cluster", "alerts", "--format", "json"]);
    let reply: Value = serde_json::from_slice(&printed.stdout).ok()?;
    let alerts = reply["alerts"].as_array()?;
    let alert = alerts
        .iter()
        .find(|alert| alert["name"] == "clock-jumped")?;
    Some(text(&alert["message"]))
}

fn push(daemon: &Daemon) {
    let folder = daemon.repo.with_file_name("dataset");
    fs::create_dir(&folder).unwrap();
    write_file(&folder.join("file"), "content");
    daemon.ok(&["dataset", "push", "data", folder.to_str().unwrap()]);
}

#[test]
fn jumps_of_the_only_masters_clock_end_no_pin() {
    let folder = tempfile::tempdir().unwrap();
    let clock = Clock::new(folder.path());
    let master = founder(&folder.path().join("master"), &clock.env());
    let mut pins = vec![pin_for(&master, 0, "90d")];

    for (number, days, direction) in [(1, 400, "ahead of"), (2, -400, "behind")] {
        clock.set_ahead(days * DAY);
        pins.push(pin_for(&master, number, "1h"));
        pins.sort();
        assert_eq!(pins_after_expiry(&master), pins);

        let expected = format!("400 days 0 h {direction}");
        until("an alert names the jump", || {
            clock_alert(&master).is_some_and(|alert| alert.contains(&expected))
        });
    }

    clock.set_ahead(0);
    assert_eq!(pins_after_expiry(&master), pins);
    until("the alert closes", || clock_alert(&master).is_none());
    push(&master);
}

#[test]
fn a_restart_with_a_clock_far_ahead_ends_no_pin_and_leaves_no_trace() {
    let folder = tempfile::tempdir().unwrap();
    let clock = Clock::new(folder.path());
    let master = founder(&folder.path().join("master"), &clock.env());
    let pin = pin_for(&master, 0, "90d");
    master.json_line("auth create reader --scope read --ttl 90d --cluster");

    until("the time is saved", || {
        master.repo.join("cluster/time").exists()
    });

    // The master cannot tell this from a long downtime. A write to any table deletes expired rows.
    let repo = master.stop();
    clock.set_ahead(400 * DAY);
    let master = lone(&repo, &clock.env());
    master.json_line("cluster config set pins.repair_delay 1");
    assert_eq!(listed(&master, ""), [pin.as_str()]);
    let alert = eventually("an alert opens", || clock_alert(&master));
    assert!(alert.contains("are kept for another"), "{alert}");

    clock.set_ahead(0);
    assert_eq!(pins_after_expiry(&master), [pin]);
    assert!(master.text(&["auth", "ls"]).contains("reader"));
    push(&master);

    // The log's time is right again.
    let task = master.json_line("task submit noop --wait");
    let record = master.json(&["task", "status", &text(&task["id"])]);
    let deadline_ms = record["expires_ms"].as_u64().unwrap();
    assert!(deadline_ms < time::unix_ms() + 2_000 * DAY as u64);
    master.status_when("no warning is left", |status| {
        status["warnings"].as_array().is_some_and(Vec::is_empty)
    });

    let log = master.stop_for_log();
    assert!(log.contains("last confirmed time"), "{log}");
}

#[test]
fn a_worker_that_starts_with_a_clock_behind_sets_no_early_expiry() {
    let folder = tempfile::tempdir().unwrap();
    let clock = Clock::new(folder.path());
    let master = founder(&folder.path().join("master"), &[]);
    let repo = member(&master, "worker", "worker", &[]).stop();

    // The worker cannot learn the time before it is asked to pin.
    master.signal(rustix::process::Signal::STOP);
    clock.set_ahead(-DAY);
    let worker = lone(&repo, &clock.env());
    let pin = std::thread::scope(|scope| {
        let pinning = scope.spawn(|| pin_for(&worker, 0, "1h"));
        worker.ok(&["id"]);
        master.signal(rustix::process::Signal::CONT);
        pinning.join().unwrap()
    });

    assert_eq!(pins_after_expiry(&master), [pin]);
}
