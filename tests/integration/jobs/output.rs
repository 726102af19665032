//! In the folder of `-o`, a job deletes and overwrites only the unchanged results of earlier runs.

use std::{fs, os::unix::fs::symlink};

use super::world::{World, detach};
use crate::common::{Daemon, Start, binary};

/// Copies the folder `over` to `out`, and returns the notes.
fn copy(world: &World, daemon: &Daemon, over: &str) -> String {
    let out = binary()
        .current_dir(world.path(""))
        .env("XDG_CACHE_HOME", world.path("cache"))
        .env("IPFS_KIT_PATH", &daemon.repo)
        .args(["job", "run", "copy", "--over", over, "-o", "out"])
        .output()
        .unwrap();
    assert!(out.status.success(), "{out:?}");
    String::from_utf8(out.stderr).unwrap()
}

#[test]
fn only_unchanged_earlier_results_are_deleted() {
    let world = World::new();
    let daemon = world.start("alone", Start::default());
    for name in ["edited", "equal", "linked/a", "old/a", "saved", "src/a"] {
        world.write(&format!("first/{name}"), "result\n");
    }
    world.write("out/thesis.tex", "mine");
    world.write("out/src/main.c", "mine");
    world.write("out/equal", "result\n");
    copy(&world, &daemon, "./first");

    world.write("out/edited", "RESULT\n");
    world.write("out/saved", "result\n");
    fs::rename(world.path("out/linked"), world.path("moved")).unwrap();
    symlink("../moved", world.path("out/linked")).unwrap();
    world.write("second/old", "now a file\n");
    let notes = copy(&world, &daemon, "./second");

    for name in ["thesis.tex", "src/main.c", "edited", "equal", "linked/a"] {
        assert_ne!(world.read(&format!("out/{name}")), "", "{name} is deleted");
    }
    assert_eq!(world.read("out/saved") + &world.read("out/src/a"), "");
    assert_eq!(world.read("out/old"), "now a file\n");
    for words in [
        "deleted earlier results from out: saved, src/a, old/a, old\n",
        "as results: edited, equal, linked, src/main.c, thesis.tex\n",
    ] {
        assert!(notes.contains(words), "{notes}");
    }
}

#[test]
fn a_result_replaces_no_other_file_without_a_backup() {
    let world = World::new();
    let daemon = world.start("alone", Start::default());
    let run = |text: &str| {
        world.write("in/deep/a", text);
        let notes = copy(&world, &daemon, "./in");
        assert_eq!(world.read("out/deep/a"), text);

        let (_, rest) = notes.split_once("deep/a; the former files are in ")?;
        Some(world.read(&format!("{}/deep/a", rest.lines().next()?)))
    };

    world.write("out/deep/a", "mine");
    assert_eq!(run("one").as_deref(), Some("mine"));
    assert_eq!(run("two"), None);
    world.write("out/deep/a", "TWO");
    world.write("in/b", "old");
    assert_eq!(run("three").as_deref(), Some("TWO"));

    // Without a record, as in a folder that an earlier release has filled.
    fs::remove_dir_all(world.path("cache")).unwrap();
    world.write("cache", "no folder");
    fs::remove_file(world.path("in/b")).unwrap();
    assert_eq!(run("four").as_deref(), Some("three"));
    assert_eq!(world.read("out/b"), "old");
    assert!(copy(&world, &daemon, "./in").contains("treat these results as your own files"));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn waiting_for_a_detached_job_deletes_only_earlier_results() {
    let world = World::new();
    let master = world.master();
    world.write("out/thesis.tex", "mine");

    for name in ["first", "second"] {
        world.write(&format!("{name}/{name}"), name);
        let job = detach(&master, &["copy", "--over", &world.path(name)]);
        master.ok(&["job", "wait", &job, "-o", &world.path("out"), "--delete"]);
    }
    assert_eq!(
        ["out/thesis.tex", "out/first", "out/second"].map(|name| world.read(name)),
        ["mine", "", "second"]
    );
}
