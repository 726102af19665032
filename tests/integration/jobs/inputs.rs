//! Every input of a job is processed or named, and the folder of `-o` has its results or says what
//! else.

use std::{fs, os::unix::fs::symlink, path::Path};

use serde_json::json;

use super::world::{World, failed};
use crate::common::{Daemon, Start, text_at};

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn links_are_followed_or_named() {
    let world = World::new();
    world.write("in/a", "inner\n");
    world.write("blobs/b", "outer\n");
    symlink("../blobs/b", world.path("in/b")).unwrap();
    symlink("a", world.path("in/c")).unwrap();
    let daemon = world.start("alone", Start::default());
    let run = ["job", "run", "--parallel", "0", "--over"];

    let input = world.path("in");
    daemon.ok(&[
        &run[..],
        &[
            &input,
            "copy",
            "--with",
            &format!("model={input}"),
            "-o",
            &world.path("out"),
        ],
    ]
    .concat());
    assert_eq!(
        ["out/b", "out/c", "out/model/b"].map(|name| world.read(name)),
        ["outer\n", "inner\n", "outer\n"]
    );

    for (link, target) in [("d", "nothing"), ("e", "."), ("f", "f")] {
        let path = world.path(&format!("in/{link}"));
        symlink(target, &path).unwrap();
        let error = daemon.fails(&[&run[..], &[&input, "copy"]].concat());
        assert!(
            error.contains(&format!("{path}: this symbolic link cannot be followed")),
            "{error}"
        );

        let stored = world.add(&daemon);
        let run = [&run[..], &[stored.as_str(), "hash"]].concat();
        for more in [&[][..], &["--glob", "*"]] {
            let error = daemon.fails(&[&run[..], more].concat());
            assert!(error.contains(&format!(": b, {link};")), "{error}");
        }

        let job = daemon.json(&[&run[..], &["--glob", "[ac]"]].concat());
        let note = job["notes"][0].as_str().unwrap();
        assert!(
            job["entries"] == 2 && note.ends_with(&format!(": b, {link}")),
            "{job}"
        );
        let result = daemon.ok(&["cat", &format!("{}/c", text_at(&job, "cid"))]);
        assert!(result.ends_with(b"  c\n"));
        fs::remove_file(path).unwrap();
    }

    let job = daemon.json(
        &[
            &run[..],
            &[
                &input,
                "hash",
                "--with",
                &format!("model={}", world.add(&daemon)),
            ],
        ]
        .concat(),
    );
    assert!(
        job["notes"]
            .to_string()
            .contains("`--with` entry `model` has symbolic links"),
        "{job}"
    );
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_job_says_when_it_searches_only_a_part_of_a_remote_input() {
    let world = World::new();
    for number in 0..150 {
        world.write(
            &format!("in/all/{number}"),
            format!("{number:04}").repeat(64_000),
        );
    }
    let master = world.master();
    let over = world.add(&master);

    let job = world
        .join(&master, "leecher", "leecher")
        .json(&["job", "run", "total", "--over", &over]);
    let notes = job["notes"].to_string();
    assert!(
        notes.contains("were not searched for symbolic links")
            && notes.contains("one task got `all`"),
        "{notes}"
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn reuse_gives_each_task_the_same_entries() {
    let world = World::new();
    world.files("in", 210);
    world.files("in/sample", 2);
    let daemon = world.start("alone", Start::default());
    let over = world.add(&daemon);

    for chunk in [&[][..], &["--chunk", "50"]] {
        // Its results list the files of each task.
        let run = [
            &["job", "run", "hash", "--parallel", "0", "--over", &over],
            chunk,
        ]
        .concat();
        assert_eq!(
            daemon.json(&[&run[..], &["--reuse"]].concat()),
            daemon.json(&run)
        );
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn refresh_replaces_the_results_that_are_reused() {
    let world = World::new();
    world.files("in", 1);
    world.write("program.sh", "cp ${0%/*}/library output");
    let master = world.master();

    for place in ["0", "8"] {
        let result = |flag: &str| {
            master.ok(&[
                "job",
                "run",
                "copy",
                "--over",
                &world.path("in"),
                "--parallel",
                place,
                flag,
                "-o",
                &world.path("out"),
            ]);
            world.read("out/library")
        };

        world.write("library", "old");
        assert_eq!(result("--reuse"), "old");
        world.write("library", "new");
        assert_eq!(
            ["--reuse", "--refresh", "--reuse"].map(result),
            ["old", "new", "new"]
        );
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn old_outputs_are_deleted_once_the_job_completes() {
    let world = World::new();
    world.files("in/deep", 2);
    let daemon = world.start("alone", Start::default());
    let run = [
        "job",
        "run",
        "copy",
        "--parallel",
        "0",
        "--over",
        &world.path("in"),
        "-o",
        &world.path("out"),
    ];
    assert_eq!(daemon.json(&run)["notes"], json!([]));

    fs::remove_file(world.path("in/deep/001")).unwrap();
    world.write("in/new", "bad file\n");
    let notes = failed(&daemon, &run)["notes"].to_string();
    assert!(
        notes.contains("until the whole job completes: deep/001"),
        "{notes}"
    );
    assert_eq!(world.read("out/deep/001"), "file 1\n");

    world.write("fixed", "");
    world.write("out/new/in the way", "");
    assert!(daemon.fails(&run).contains("new conflicts with a result"));

    world.write("out/.git/HEAD", "kept");
    assert!(daemon.fails(&run).contains("move new away"));
    fs::remove_dir_all(world.path("out/new")).unwrap();
    daemon.ok(&run);
    assert_eq!(
        text_at(&daemon.json(&["add", "-r", &world.path("out")]), "cid"),
        world.add(&daemon)
    );
    assert_eq!(world.read("out/.git/HEAD"), "kept");
}

#[test]
fn results_never_replace_inputs() {
    let world = World::new();
    world.write("work/in/in", "input\n");
    symlink("work/in", world.path("alias")).unwrap();
    let daemon = world.start("alone", Start::default());
    let run = [
        "job",
        "run",
        "hash",
        "--parallel",
        "0",
        "--over",
        &world.path("work/in"),
        "-o",
    ];

    for (out, error) in [
        ("work/in", "would mix with the input"),
        ("alias/new/small", "would mix with the input"),
        ("work", "would change an input"),
    ] {
        let message = daemon.fails(&[&run[..], &[world.path(out).as_str()]].concat());
        assert!(message.contains(error), "{message}");
    }
    assert!(
        world.read("work/in/in") == "input\n" && !Path::new(&world.path("work/in/new")).exists()
    );
}

#[test]
fn a_job_pins_only_its_result_and_names_that_pin() {
    let world = World::new();
    world.files("in", 1);
    let daemon = world.start("alone", Start::default());
    let run = [
        "job",
        "run",
        "hash",
        "--parallel",
        "0",
        "--over",
        &world.path("in"),
        "--name",
        "sums",
    ];
    let pins = || daemon.text(&["pin", "ls", "--type", "recursive", "--names"]);

    let cid = text_at(&daemon.json(&run), "cid");
    assert_eq!(pins(), format!("{cid} recursive job result: sums\n"));

    daemon.ok(&["pin", "add", &cid, "--name", "mine"]);
    daemon.ok(&run);
    assert_eq!(pins(), format!("{cid} recursive mine\n"));
}

#[test]
fn deleting_spares_repos_and_job_files_and_needs_results() {
    let world = World::new();
    world.files("in", 1);
    world.write("earlier/old", "kept");
    let daemon = world.start("alone", Start::default());
    let neighbour = Daemon::start(world.path("out/repo").as_ref(), &Start::default());
    let input = world.path("in");
    let out = world.path("out");
    daemon.ok(&[
        "job",
        "run",
        "copy",
        "--over",
        &world.path("earlier"),
        "-o",
        &out,
    ]);

    assert!(
        daemon
            .fails(&["job", "run", "noop", "--over", &input, "-o", &out])
            .contains("no results")
    );
    assert!(
        daemon
            .fails(&[
                "job",
                "run",
                "noop",
                "--over",
                &input,
                "--push",
                "dataset:a"
            ])
            .contains("nothing was pushed")
    );

    assert_eq!(world.read("out/old"), "kept");

    world.write("out/job.yaml", "kind: copy\nover: ../in\n");
    daemon.ok(&[
        "job",
        "run",
        "--file",
        &world.path("out/job.yaml"),
        "-o",
        &out,
    ]);
    assert_ne!(world.read("out/job.yaml"), "");
    assert!(neighbour.repo.join("version").exists());
    assert!(!fs::exists(world.path("out/old")).unwrap());
}
