//! What ordinary programs need in the sandbox: signals, pools, shared memory and devices.

use super::*;
use crate::common::{PYTHON, has_python, has_sandbox};

/// A site whose kind `script` runs a function of `programs.py`, with these paths to write.
fn site(landlock: &str, write: &[&str]) -> Option<Site> {
    let table = json!({"command": [PYTHON, "DIR/script"], "write": write});
    let tasks = json!({"parallel": 4, "handlers": {"script": table}});
    if !has_sandbox() || !has_python() {
        return None;
    }
    Some(Site::with_landlock(
        landlock,
        &tasks,
        include_str!("programs.py"),
    ))
}

fn order(function: &str) -> Value {
    json!({"kind": "script", "params": {"function": function}})
}

#[track_caller]
fn assert_passes(site: &Site, function: &str) {
    assert_eq!(site.result(&site.run(order(function)), "passed"), function);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn signals_and_pools_work_with_the_oldest_and_the_newest_landlock() {
    for landlock in ["1", "6"] {
        let Some(site) = site(landlock, &[]) else {
            return;
        };
        for function in ["signals", "pools", "shared_memory", "sockets", "touch"] {
            assert_passes(&site, function);
        }
    }
}

#[test]
fn the_oldest_landlock_is_stricter() {
    let Some(site) = site("1", &[]) else { return };
    assert_fails(&site.run(order("rename")), "copy the file");
    assert_passes(&site, "no_owner_of_signals");
}

#[test]
fn attempts_share_no_memory_signals_or_sockets() {
    let Some(site) = site("2", &["DIR/marks"]) else {
        return;
    };
    fs::create_dir(site.path("marks")).unwrap();
    site.daemon.json(&["cluster", "init"]);

    let first = site.submit(order("first_attempt"));
    site.appears("marks/first");
    assert_passes(&site, "second_attempt");
    assert_eq!(site.result(&site.ended(&first), "passed"), "first_attempt");
}

/// The device that makes pseudoterminals stands in for a GPU: it is opened for writing, and driven
/// by ioctls.
#[test]
fn a_device_works_once_it_is_granted() {
    for landlock in ["2", "6"] {
        let Some(site) = site(landlock, &["/dev/ptmx"]) else {
            return;
        };
        assert_passes(&site, "device");

        site.configure(&json!({
            "handlers": {"script": {"command": [PYTHON, "DIR/script"], "read": ["/dev/ptmx"]}},
        }));
        let why = if landlock == "2" {
            "cannot keep /dev/ptmx read-only"
        } else {
            "the sandbox"
        };
        assert_fails(&site.run(order("device")), why);
    }
}

#[test]
fn windows_line_ends_are_named_also_after_env() {
    if has_sandbox() {
        let site = Site::alone(&json!({"program_authors": ["self"]}), "");
        assert_fails(
            &site.send("#!/usr/bin/env sh\r\ntrue\r\n"),
            "the script has Windows line endings",
        );
    }
}
