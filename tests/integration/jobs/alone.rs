//! Sent programs on one machine: without a repo, a daemon or a cluster.

use std::process::Output;

use super::world::World;
use crate::common::{JSON, Start, binary, has_sandbox, http};

const LINE: &str = "job run --program ./shout.sh --each --over ./in --reuse -o out";

fn world() -> World {
    let world = World::new();
    world.files("in", 2);
    world.write("shout.sh", "#!/bin/sh\ntr a-z A-Z\n");
    world
}

fn run(world: &World, line: &str) -> Output {
    binary()
        .current_dir(world.path(""))
        .args(["--repo", "repo"])
        .args(line.split(' '))
        .output()
        .unwrap()
}

fn assert_says(out: &Output, succeeds: bool, words: &str) {
    let printed = String::from_utf8_lossy(&out.stdout) + String::from_utf8_lossy(&out.stderr);
    assert!(
        out.status.success() == succeeds && printed.contains(words),
        "{printed}"
    );
}

#[test]
fn a_job_needs_neither_a_daemon_nor_a_repo() {
    if !has_sandbox() {
        return;
    }

    let world = world();
    let first = run(&world, LINE);
    assert_says(&first, true, "creating the repo");
    assert_eq!(world.read("out/001"), "FILE 1\n");
    assert_says(&run(&world, LINE), true, "2 of them reused");

    world.write("sum.sh", "#!/bin/sh\ncat input/* >output/sum\n");
    assert_says(
        &run(
            &world,
            &format!("{LINE} --reduce ./sum.sh --push dataset:sums"),
        ),
        true,
        "pushed dataset:sums@1",
    );
    assert_eq!(world.read("out/sum"), "FILE 0\nFILE 1\n");

    world.write(
        "shout.sh",
        format!("#!/bin/sh\ncat {}\n", world.path("sum.sh")),
    );
    assert_says(&run(&world, LINE), false, "Permission denied");
    assert_says(
        &run(&world, "job run hash --over ./in --detach"),
        false,
        "no daemon is running",
    );
}

#[test]
fn a_lone_daemon_runs_programs_only_for_the_owner_of_its_repo() {
    if !has_sandbox() {
        return;
    }

    let world = world();
    let daemon = world.start("repo", Start::default());
    let first = run(&world, LINE);
    assert_says(&first, true, "2 of 2 tasks completed");

    let remote = format!("{LINE} --api-url {}", daemon.api);
    assert_says(&run(&world, &remote), false, "tasks.program_authors");
    world.write(
        "token",
        daemon.json(&["auth", "create", "ci", "--scope", "admin"])["token"]
            .as_str()
            .unwrap(),
    );
    assert_says(
        &run(&world, &format!("{remote} --api-token-file token")),
        false,
        "tasks.program_authors",
    );

    let cid = world.add(&daemon);
    let job = format!(r#"{{"program": "{cid}/000", "over": "{cid}"}}"#);
    let request = format!("POST /api/v1/jobs?owner={}", "0".repeat(32));
    let reply = http(&daemon, &request, &[JSON], job);
    assert!(
        format!("{reply:?}").contains("tasks.program_authors"),
        "{reply:?}"
    );

    // Founding a cluster takes nothing from the owner, and gives nothing to others.
    daemon.ok(&["cluster", "init"]);
    daemon.ok(&["task", "submit", "noop", "--wait"]);
    let leecher = world.join(&daemon, "leecher", "leecher");
    assert_says(&run(&world, LINE), true, "2 of them reused");
    let bundled = format!("{LINE} --env A=b");
    assert_says(&run(&world, &bundled), true, "2 of 2 tasks completed");
    for other in [
        format!("{remote} --api-token-file token"),
        format!("{LINE} --repo {}", leecher.repo.display()),
    ] {
        assert_says(&run(&world, &other), false, "tasks.program_authors");
    }

    // Once there are workers, they decide.
    let _worker = world.join(&daemon, "worker", "worker");
    daemon.ok(&["task", "submit", "noop", "--wait"]);
    let remedy = format!("config set tasks.program_authors {}", daemon.peer);
    assert_says(&run(&world, LINE), false, &remedy);

    daemon.stop();
    assert_says(&run(&world, LINE), false, "no daemon is running");
    assert_says(&run(&world, LINE), false, "--parallel 0");
    assert_says(
        &run(&world, &format!("{LINE} --parallel 0")),
        true,
        "2 of them reused",
    );
}
