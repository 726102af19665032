//! Work whose handler, parameters and input are unchanged does not run again.

use super::world::{PROGRAM, World};
use crate::common::until;

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn changed_and_added_files_are_processed_with_few_others_also_for_another_member() {
    let world = World::new();
    world.files("in/deep", 199);
    let master = world.master();
    let run = [
        "job",
        "run",
        "copy",
        "--over",
        &world.path("in"),
        "--glob",
        "*",
        "--reuse",
    ];

    assert_eq!(
        (
            master.json(&run)["reused"].as_u64(),
            world.processed().len()
        ),
        (Some(0), 199)
    );
    let summary = master.text(&run);
    assert!(
        summary.contains("199 of them reused") && world.processed().is_empty(),
        "{summary}"
    );

    world.write("in/deep/0", "the new first\n");
    world.write("in/deep/100", "changed\n");
    let job = world.join(&master, "leecher", "leecher").json(&run);
    let again = world.processed();
    assert!(
        (2..=8).contains(&again.len()) && job["reused"] == 200 - again.len(),
        "{again:?} {job}"
    );
    assert_eq!(job["cid"], world.add(&master));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn another_program_parameter_or_shared_entry_is_other_work() {
    for place in ["0", "8"] {
        let world = World::new();
        world.files("in", 3);
        let master = world.master();
        let run = [
            "job",
            "run",
            "copy",
            "--over",
            &world.path("in"),
            "--parallel",
            place,
        ];
        let reused = |more: &[&str]| {
            master.json(&[&run[..], more].concat())["reused"]
                .as_u64()
                .unwrap()
        };

        let with = format!("more={}", world.path("in/000"));
        for more in [
            &["--reuse"][..],
            &["--reuse", "--param", "a=1"],
            &["--reuse", "--with", &with],
        ] {
            assert_eq!([reused(more), reused(more)], [0, 3], "{more:?}");
        }
        assert_eq!(reused(&[]), 0);

        world.write("program.sh", format!("{PROGRAM}# edited\n"));
        assert_eq!([reused(&["--reuse"]), reused(&["--reuse"])], [0, 3]);
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn an_interrupted_job_keeps_its_completed_work() {
    let world = World::new();
    world.files("in", 5);
    world.write("in/last", "wait here\n");
    let master = world.master();
    // Results are cached only once the new cluster has tables.
    master.status_when("the cluster has tables", |status| {
        status["feature_level"].as_u64() >= Some(5)
    });
    let run = [
        "job",
        "run",
        "copy",
        "--over",
        &world.path("in"),
        "--reuse",
        "--parallel",
        "1",
    ];

    let mut job = master.command().args(run).spawn().unwrap();
    let count = |state| {
        master.json(&["task", "list", "--state", state])["tasks"]
            .as_array()
            .unwrap()
            .len()
    };
    until("the last task runs", || {
        count("completed") == 5 && count("assigned") == 1
    });

    job.kill().unwrap();
    job.wait().unwrap();
    until("it is cancelled", || count("cancelled") == 1);

    world.write("open", "");
    assert_eq!(master.json(&run)["reused"], 5);
}

#[test]
fn a_deterministic_handler_needs_no_flag_and_a_collected_result_is_a_miss() {
    let world = World::new();
    world.files("in", 3);
    world.write(
        "settings.yaml",
        "tasks: {handlers: {count: {command: [wc, -c], deterministic: true, sandbox: false}}}",
    );
    let run = [
        "job",
        "run",
        "count",
        "--each",
        "--over",
        &world.path("in"),
        "--parallel",
        "0",
    ];

    let daemon = world.start("alone", Default::default());
    let first = daemon.json(&run);
    daemon.stop();
    let daemon = world.start("alone", Default::default());
    assert_eq!(daemon.json(&run)["reused"], 3);

    daemon.ok(&["pin", "rm", first["cid"].as_str().unwrap()]);
    daemon.ok(&["repo", "gc"]);
    assert_eq!(daemon.json(&run), first);
    assert_eq!(daemon.json(&[&run[..], &["--reuse=false"]].concat()), first);
}
