//! Programs whose worker stops, or whose task is cancelled.

use rustix::process::Signal;

use super::*;

/// Waits for `DIR/end`, and gives up when the test's folder is gone.
const AWAIT_END: &str = "while [ -e DIR/script ] && ! [ -e DIR/end ]; do sleep 0.1; done";

fn await_log(site: &Site, lines: &str) {
    until(lines, || site.read("log") == lines);
}

fn await_exit(mut daemon: Daemon) -> bool {
    eventually("the daemon's exit", || daemon.child.try_wait().unwrap()).success()
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_stopping_worker_finishes_its_task_and_hands_the_result_over() {
    let script = format!("trap '' TERM; echo start >>DIR/log; {AWAIT_END}; echo done >output/x");
    let site = Site::new(&script);
    let master = site.master(None);
    let worker = site.member(&master, "worker", "worker", Some("60s"));
    let task = submit(&master, "");
    await_log(&site, "start\n");
    assert!(objections(&master, &worker, false).contains(&task));

    let next = submit(&master, "");
    worker.signal(Signal::TERM);
    until("the leader knows of the stop", || {
        let explained = master.json(&["task", "explain", &next]);
        explained["members"].to_string().contains("is stopping")
    });
    site.touch("end");
    assert!(await_exit(worker));

    assert_completes_at_first_attempt(&master, &task);
    let result = text_at(&status(&master, &task), "result");
    let path = format!("{result}/x");
    assert_eq!(master.ok(&["--offline", "cat", &path]), b"done\n");
    assert_eq!(site.read("log"), "start\n");
    assert_eq!(status(&master, &next)["attempts"], 0);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_task_that_outlasts_the_grace_moves_once_its_program_has_ended() {
    let site = Site::new(&format!(
        "trap 'echo part >output/x; sleep 1; echo stopped >>DIR/log; exit 0' TERM
        echo start >>DIR/log; {AWAIT_END}; echo whole >output/x"
    ));
    let master = site.master(None);
    let first = site.member(&master, "first", "worker", Some("4s"));
    let task = submit(&master, "");
    await_log(&site, "start\n");
    let _second = site.member(&master, "second", "worker", Some("4s"));

    first.stop();
    assert!(site.read("log").starts_with("start\nstopped\n"));
    await_log(&site, "start\nstopped\nstart\n");
    site.touch("end");

    assert_completes_at_first_attempt(&master, &task);
    let path = format!("{}/x", text_at(&status(&master, &task), "result"));
    assert_eq!(master.ok(&["cat", &path]), b"whole\n");
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_second_signal_kills_the_programs_and_uses_up_no_attempt() {
    let site = Site::new(&format!("trap '' TERM; echo $$ >DIR/pid; {AWAIT_END}"));
    let master = site.master(None);
    let worker = site.member(&master, "worker", "worker", Some("10m"));
    let task = submit(&master, "");
    until("it runs", || site.read("pid").ends_with('\n'));

    worker.signal(Signal::TERM);
    worker.signal(Signal::INT);
    await_exit(worker);
    assert!(!Path::new("/proc").join(site.read("pid").trim()).exists());

    until("it waits", || status(&master, &task)["state"] == "pending");
    assert_eq!(status(&master, &task)["attempts"], 0);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_cancelled_program_counts_as_running_until_it_has_ended() {
    let site = Site::new(&format!(
        "trap 'echo stopping >>DIR/log; {AWAIT_END}; echo part >output/x; exit 0' TERM
        echo start >>DIR/log; {AWAIT_END}"
    ));
    let master = site.master(None);
    let worker = site.member(&master, "worker", "worker", Some("60s"));
    let cancelled = submit(&master, "");
    await_log(&site, "start\n");

    master.json(&["task", "cancel", &cancelled]);
    let next = submit(&master, "");
    await_log(&site, "start\nstopping\n");
    assert!(objections(&master, &worker, false).contains(&cancelled));
    assert!(text_at(&status(&master, &cancelled), "waiting").contains("has not ended"));
    assert!(text_at(&status(&master, &next), "waiting").contains("no worker has a free slot"));

    site.touch("end");
    assert_completes_at_first_attempt(&master, &next);
    master.json(&["cluster", "drain", &worker.peer]);
    master.json(&["cluster", "ok-to-stop", &worker.peer, "--wait"]);
    let cancelled = status(&master, &cancelled);
    assert!(cancelled["result"].is_null() && cancelled["waiting"].is_null());
}

#[test]
fn a_cancelled_script_does_not_go_on_to_its_next_line() {
    let site = Site::new(
        "for n in $(seq 40); do (sleep 60; echo next >>DIR/log) & done; touch DIR/runs; wait",
    );
    let master = site.master(Some("60s"));
    let task = submit(&master, "");
    until("it runs", || site.path("runs").exists());

    master.json(&["task", "cancel", &task]);
    until("the attempt's folder is gone", || {
        let mut folders = fs::read_dir(master.repo.join("scratch")).unwrap().flatten();
        folders.all(|it| !it.file_name().to_string_lossy().starts_with(&task[..8]))
    });
    assert_eq!(site.read("log"), "");
}
