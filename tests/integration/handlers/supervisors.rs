//! One supervisor serves attempt after attempt, and passes nothing from one to the next.

use std::collections::HashSet;

use rustix::process::{Pid, Signal, kill_process};

use super::*;
use crate::common::{PYTHON, has_python, has_sandbox};

/// Prints the IDs of its launcher and its supervisor, and that one's number of threads.
const ANCESTORS: &str = r#"read -r _ _ _ supervisor _ </proc/$PPID/stat
echo $PPID $supervisor $(ls /proc/$supervisor/task | wc -l)"#;

/// Settings with one slot and a sandbox that shows processes.
fn settings(interpreter: &str) -> Value {
    json!({
        "parallel": 1,
        "handlers": {"script": {"command": [interpreter, "DIR/script"], "read": ["/proc"]}},
    })
}

/// Runs the script for each of 24 files, in 8 chunks; returns what each run has printed.
fn run_chunks(site: &Site) -> Vec<String> {
    let names: Vec<_> = (0..24).map(|number| format!("{number:02}")).collect();
    for name in names.iter() {
        site.write(&format!("in/{name}"), name);
    }

    let out = site.path("out");
    let over = site.add("in");
    site.daemon.ok(&[
        "job",
        "run",
        "script",
        "--each",
        "--chunk=3",
        "--over",
        &over,
        "-o",
        out.to_str().unwrap(),
    ]);
    names
        .iter()
        .map(|name| fs::read_to_string(out.join(name)).unwrap())
        .collect()
}

fn column(lines: &[String], index: usize) -> HashSet<i32> {
    lines
        .iter()
        .map(|line| line.split_whitespace().nth(index).unwrap().parse().unwrap())
        .collect()
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn our_binary_starts_once_for_a_chunk_and_an_idle_supervisor_ends() {
    if !has_sandbox() {
        return;
    }

    let site = Site::alone(&settings("/bin/sh"), ANCESTORS);
    let lines = run_chunks(&site);
    let [launchers, supervisors, threads] = [0, 1, 2].map(|index| column(&lines, index));
    assert_eq!((launchers.len(), supervisors.len()), (8, 1), "{lines:?}");
    assert!(
        threads.iter().all(|count| *count < 8),
        "threads of earlier attempts are left: {lines:?}"
    );

    let exists = |id: &i32| fs::exists(format!("/proc/{id}")).unwrap();
    until("the supervisor ends", || !supervisors.iter().any(exists));
}

#[test]
fn a_supervisor_that_is_killed_while_idle_costs_no_attempt() {
    let site = Site::alone(&plain(1), "printf $PPID >output/id");
    let supervisor = || site.result(&site.run(json!({"kind": "script"})), "id");
    let first = supervisor();

    // On a slow machine it has expired already.
    let _ = kill_process(Pid::from_raw(first.parse().unwrap()).unwrap(), Signal::KILL);
    let is_dead = || {
        fs::read_to_string(format!("/proc/{first}/stat")).map_or(true, |stat| stat.contains(") Z "))
    };
    until("its end", is_dead);
    assert_ne!(supervisor(), first);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn shared_memory_and_variables_belong_to_one_attempt() {
    if !has_sandbox() || !has_python() {
        return;
    }

    let script = r#"import os
assert os.path.samefile(os.environ["HOME"], "tmp")
memory = os.open("/dev/shm/runs", os.O_CREAT | os.O_RDWR | os.O_APPEND | os.O_NOFOLLOW)
os.write(memory, b"x")
print(os.fstat(memory).st_size, end="")"#;

    for landlock in ["1", "6"] {
        let site = Site::with_landlock(landlock, &settings(PYTHON), script);
        assert_eq!(run_chunks(&site).concat(), "123".repeat(8));
    }
}
