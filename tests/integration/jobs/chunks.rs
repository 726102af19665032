//! How a job divides its input, and what it says about failed tasks and missing results.

use super::world::{World, failed, failed_entries};
use crate::common::text_at;

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn only_the_bad_entries_of_a_chunk_fail() {
    let world = World::new();
    let bad = ["007", "008", "250", "499"];
    world.files("in", 500);
    for name in bad.iter() {
        world.write(&format!("in/{name}"), "bad file\n");
    }
    let master = world.master();

    let run = ["job", "run", "copy", "--over", &world.add(&master)];
    let job = failed(&master, &run);
    assert_eq!(failed_entries(&job), bad);

    // A size that the user has chosen may matter to the program.
    assert_eq!(
        failed_entries(&failed(&master, &[&run[..], &["--chunk", "100"]].concat())).len(),
        300
    );

    for name in bad.iter() {
        std::fs::remove_file(world.path(&format!("in/{name}"))).unwrap();
    }
    assert_eq!(job["cid"], world.add(&master));
}

#[test]
fn a_job_whose_inputs_crash_names_the_signal_and_the_next_one_runs() {
    let world = World::new();
    for number in 0..6 {
        world.write(&format!("in/{number}"), "crash now\n");
    }
    let master = world.master();

    let run = [
        "job",
        "run",
        "copy",
        "--over",
        &world.add(&master),
        "--timeout",
        "50s",
    ];
    let job = failed(&master, &run);
    assert!(
        text_at(&job["failed"][5], "error").contains("SIGSEGV"),
        "{job}"
    );

    world.write("fixed", "");
    master.ok(&run);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_job_whose_inputs_all_crash_names_the_signal_and_stops_splitting() {
    let world = World::new();
    world.write("list", "crash now\n".repeat(3_000));
    let master = world.master();
    let list = text_at(&master.json(&["add", &world.path("list")]), "cid");

    let job = failed(
        &master,
        &["job", "run", "copy", "--over", &list, "--parallel", "0"],
    );
    assert!(
        text_at(&job["failed"][0], "error").contains("SIGSEGV"),
        "{}",
        job["failed"][0]
    );
    assert!(
        job["tasks"].as_u64() < Some(400) && failed_entries(&job).len() == 3_000,
        "{}",
        job["tasks"]
    );
}

#[test]
fn missing_outputs_are_named_and_reduce_sees_all() {
    let world = World::new();
    world.files("in", 6);
    let master = world.master();
    let run = ["job", "run", "copy", "--over", &world.add(&master)];

    let printed = master.run(&[&run[..], &["--then", "noop"]].concat()).stderr;
    let printed = String::from_utf8(printed).unwrap();
    assert!(
        printed.contains("noop: no task produced any output"),
        "{printed}"
    );

    let job = master.json(&[&run[..], &["--reduce", "total", "-o", &world.path("out")]].concat());
    assert!(job["tasks"] == 7 && job["notes"][0].is_null(), "{job}");
    assert_eq!(world.read("out/total"), "6\n");
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_program_gets_subfolders_whole_unless_it_asks_for_files() {
    let world = World::new();
    world.files("in/year=2026", 40);
    world.files("in/small", 3);
    let master = world.master();
    let over = world.add(&master);

    let job = master.json(&["job", "run", "copy", "--over", &over]);
    assert!(job["tasks"] == 2 && job["cid"] == over, "{job}");
    let job = master.json(&["job", "run", "copy", "--over", &over, "--glob", "*"]);
    assert!(job["tasks"] == 43 && job["cid"] == over, "{job}");

    assert_eq!(
        master.json(&["job", "run", "hash", "--over", &over])["tasks"],
        41
    );
    assert_eq!(
        master.json(&["job", "run", "hash", "--over", &over, "--chunk", "1"])["tasks"],
        2
    );

    master.ok(&[
        "job",
        "run",
        "hash",
        "--over",
        &over,
        "--glob",
        "year*/007",
        "-o",
        &world.path("out"),
    ]);
    assert!(
        world
            .read("out/year=2026/007")
            .ends_with("  year=2026/007\n")
    );
}

#[test]
fn a_mistyped_later_kind_is_refused_before_the_first_task() {
    let world = World::new();
    world.files("in", 2);
    let master = world.master();
    master.ok(&["task", "submit", "noop", "--wait"]);

    let run = ["job", "run", "copy", "--over", &world.add(&master)];
    for more in [&["--then", "totl"][..], &["--reduce", "totl", "--detach"]] {
        let error = master.fails(&[&run[..], more].concat());
        assert!(
            error.contains("did you mean 'total'") && world.processed().is_empty(),
            "{error}"
        );
    }
}
