//! Jobs over local folders, with sent programs, and from job files.

use super::world::{World, failed};
use crate::common::{binary, has_sandbox, text_at};

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_sent_program_runs_once_for_each_matching_file() {
    if !has_sandbox() {
        return;
    }

    let world = World::new();
    world.write("settings.yaml", "tasks: {program_authors: [self]}");
    for name in ["a.txt", "b.jpg", "x/y/c d.txt"] {
        world.write(&format!("in/{name}"), name);
    }
    world.write("shout", "#!/bin/sh\ntr a-z A-Z\n");
    let master = world.master();

    let out = world.path("out");
    let run = [
        "job",
        "run",
        "--program",
        &world.path("shout"),
        "--each",
        "--glob",
        "*.txt",
        "--over",
        &world.path("in"),
    ];
    let first = master.run(&[&run[..], &["-o", &out, "--reuse"]].concat());
    assert_eq!(
        ["a.txt", "b.jpg", "x/y/c d.txt"].map(|name| world.read(&format!("out/{name}"))),
        ["A.TXT", "", "X/Y/C D.TXT"],
        "{first:?}"
    );

    world.write("shout", "#!/bin/sh\nwc -c\n");
    let detach = [&run[..], &["--detach", "--reuse"]].concat();
    master.ok(&[
        "job",
        "wait",
        &text_at(&master.json(&detach), "id"),
        "-o",
        &out,
    ]);
    assert_eq!(world.read("out/a.txt"), "5\n");

    // The leader, which may send programs, does not lend its right.
    let error = world.join(&master, "leecher", "leecher").fails(&detach);
    assert!(error.contains("tasks.program_authors"), "{error}");
}

const JOB: &str = "over: in
params: {size: 200, tone: light}
stages:
  - {kind: copy, retries: '1', retry_delay: 10ms}
  - {name: count, kind: total, over: input, reduce: 'true'}
  - kind: params
    over: copy
    with: {sum: count/total, script: program.sh}
    params: {tone: dark}
    reduce: true
";

#[test]
fn stages_of_a_job_file_have_their_own_inputs_parameters_and_retries() {
    let world = World::new();
    world.write("in/a", "once only\n");
    let windows = format!("\u{feff}{}", JOB.replace('\n', "\r\n"));
    world.write(
        "job.yaml",
        windows
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect::<Vec<_>>(),
    );
    let master = world.master();

    let run = [
        "job",
        "run",
        "--file",
        &world.path("job.yaml"),
        "-o",
        &world.path("out"),
    ];
    master.ok(&run);
    assert_eq!(
        world.read("out/params.json"),
        r#"{"size":"200","tone":"dark"}"#
    );
    assert_eq!(world.read("out/names"), "a\nscript\nsum\n");

    world.write("in/b", "bad file\n");
    let job = failed(&master, &run);
    assert_eq!(
        [0, 1, 2].map(|at| text_at(&job["stages"][at], "state")),
        ["failed", "completed", "pending"]
    );
}

#[test]
fn mistakes_in_a_job_file_are_named_without_a_daemon() {
    let world = World::new();
    for (right, wrong, error) in [
        ("retries", "retrys", "line 4"),
        ("10ms", "soon", "stage 1 (`copy`): invalid `retry_delay`"),
        (
            "over: input",
            "over: params",
            "`params` is not an earlier stage",
        ),
        (
            "over: input",
            "after: [cpy]",
            "`cpy` is not an earlier stage",
        ),
        ("name: count", "name: copy", "the name is taken"),
        (
            "kind: total",
            "chunk: 1",
            "exactly one of `kind` and `program`",
        ),
        ("over: input", "glob: ['[']", "glob '"),
        ("over: in\n", "", "needs an input"),
        ("kind: total", "kind: Total", "lower-case"),
        ("sum:", "a/b:", "invalid `with`"),
    ] {
        world.write("job.yaml", JOB.replace(right, wrong));
        let out = binary()
            .args([
                "--repo",
                &world.path("repo"),
                "job",
                "run",
                "--file",
                &world.path("job.yaml"),
            ])
            .output()
            .unwrap();

        let printed = String::from_utf8_lossy(&out.stderr);
        assert!(
            !out.status.success() && printed.contains("job.yaml: ") && printed.contains(error),
            "{wrong}: {printed}"
        );
    }
}
