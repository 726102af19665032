//! The small chunks of a quick program share tasks, and are still reused one by one.

use super::world::{World, failed, failed_entries};

const FILES: u64 = 1_700;
/// Copies a line. It fails on `bad`, and leaves a second file for `more`.
const SCRIPT: &str = r#"read -r line
case $line in bad) exit 3 ;; more) echo more >output/more ;; esac
echo "$line""#;

fn world() -> World {
    let world = World::new();
    world.files("in", 850);
    world.files("in/deep/er", 850);
    world.write("line.sh", SCRIPT);
    let handler = format!(
        "{{command: [/bin/sh, {}], sandbox: false}}",
        world.path("line.sh")
    );
    world.write(
        "settings.yaml",
        format!("tasks: {{parallel: 2, handlers: {{line: {handler}}}}}"),
    );
    world
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn chunks_share_tasks_and_another_member_reuses_each() {
    let world = world();
    let master = world.master();
    let run = [
        "job",
        "run",
        "line",
        "--each",
        "--reuse",
        "--over",
        &world.path("in"),
    ];
    let first = master.json(&run);
    assert_eq!(first["cid"], world.add(&master));

    let chunks = first["tasks"].as_u64().unwrap();
    let tasks = master.json(&["task", "list", "--state", "all"])["tasks"]
        .as_array()
        .unwrap()
        .len() as u64;
    assert!(
        (1..chunks / 2).contains(&tasks),
        "{tasks} tasks for {chunks} chunks"
    );

    world.write("in/500", "changed\n");
    let second = world.join(&master, "leecher", "leecher").json(&run);
    assert!(
        (FILES - 16..FILES).contains(&second["reused"].as_u64().unwrap()),
        "{second}"
    );
    assert_eq!(second["cid"], world.add(&master));
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_failure_or_a_further_output_ends_as_without_joint_tasks() {
    let world = world();
    world.write("in/300", "more\n");
    world.write("in/700", "bad\n");
    let daemon = world.start("alone", Default::default());
    let run = [
        "job",
        "run",
        "line",
        "--each",
        "--reuse",
        "--over",
        &world.path("in"),
    ];
    assert_eq!(failed_entries(&failed(&daemon, &run)), ["700"]);

    world.write("in/700", "repaired\n");
    let second = daemon.json(&run);
    assert!(
        (FILES - 16..FILES).contains(&second["reused"].as_u64().unwrap()),
        "{second}"
    );
    world.write("in/more", "more\n");
    assert_eq!(second["cid"], world.add(&daemon));
}
