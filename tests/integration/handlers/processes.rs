//! How a task's processes start and end.

use rustix::{
    process::{Pid, Signal, kill_process},
    thread::{CapabilitySet, remove_capability_from_bounding_set},
};

use super::*;
use crate::common::{has_sandbox, loudly, require, with_rising_limit};

const TRAPS: &str = "trap 'sleep 0.2; touch DIR/marks/saved' TERM; touch DIR/marks/runs; \
    while :; do sleep 0.1; done";

/// Fails if the program is killed before its trap has ended.
fn cancel_after_a_trap(tasks: &Value) -> Result<(), String> {
    let site = Site::master(tasks, TRAPS);
    fs::create_dir(site.path("marks")).unwrap();
    let task = site.submit(json!({"kind": "script"}));
    site.appears("marks/runs");

    site.daemon.ok(&["task", "cancel", &task]);
    until("the attempt's folder is gone", || {
        let mut folders = fs::read_dir(site.path("repo/scratch")).unwrap();
        folders.all(|folder| {
            !folder
                .unwrap()
                .file_name()
                .to_string_lossy()
                .starts_with(&task[..8])
        })
    });
    require(site.path("marks/saved").exists(), "the trap saved nothing")
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_program_gets_sigterm_and_then_sigkill() {
    cancel_after_a_trap(&plain(1)).unwrap();
}

#[test]
fn a_sandboxed_program_gets_sigterm_too() {
    if has_sandbox() {
        with_rising_limit(3, |seconds| {
            let table = json!({
                "command": ["sh", "DIR/script"],
                "write": ["DIR/marks"],
                "grace": format!("{seconds}s"),
            });
            cancel_after_a_trap(&json!({"handlers": {"script": table}}))
        });
    }
}

#[test]
fn a_program_has_huge_pages_and_dies_first_without_memory() {
    let site = Site::alone(
        &plain(1),
        "(cat /proc/self/oom_score_adj; grep THP_enabled /proc/self/status) >output/seen; :",
    );
    let own = fs::read_to_string("/proc/self/status").unwrap();
    let huge = own
        .lines()
        .find(|line| *line == "THP_enabled:\t1")
        .unwrap_or_default();

    let seen = site.result(&site.run(json!({"kind": "script"})), "seen");
    assert!(seen.starts_with(&format!("1000\n{huge}")), "{seen}");
}

#[test]
fn doctor_compares_the_limits_with_the_memory() {
    let site = Site::alone(&json!({"memory": "8TiB", "handlers": ["a=true"]}), "");
    assert!(site.doctor().contains("Lower `tasks.memory`"));
}

#[test]
#[ignore = "needs root; .ci/run long runs it"]
fn a_process_of_another_user_does_not_defeat_the_time_limit() {
    // The daemon inherits this from the test's thread.
    if remove_capability_from_bounding_set(CapabilitySet::KILL).is_err() {
        return loudly("SKIPPED: only root can start a process of another user");
    }

    let mut tasks = plain(1);
    tasks["time_limit"] = "2s".into();
    let site = Site::alone(
        &tasks,
        "echo $$ >DIR/pid; exec setpriv --reuid 65534 sleep 30",
    );

    let task = site.run(json!({"kind": "script"}));
    let pid = fs::read_to_string(site.path("pid"))
        .unwrap()
        .trim()
        .parse()
        .unwrap();
    assert_fails(
        &task,
        &format!("timed out after 2 s; its process {pid} belongs to another user"),
    );
    kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
}
