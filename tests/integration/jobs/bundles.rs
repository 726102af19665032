//! Programs with folders, arguments and libraries. `tests/rigs/libraries.py` has what needs uv.

use serde_json::{Value, json};

use ipfs_kit_cluster::state::FEATURE_LEVEL;

use super::world::{World, detach, failed};
use crate::common::{Daemon, JSON, has_python, has_sandbox, http, text_at, until};

/// Runs a program over the folder `in` on this node, into `out`.
pub fn run(world: &World, daemon: &Daemon, program: &str, more: &[&str]) -> Value {
    let over = world.path("in");
    let out = world.path("out");
    daemon.json(
        &[
            &[
                "job",
                "run",
                "--parallel=0",
                "--program",
                program,
                "--over",
                &over,
                "-o",
                &out,
            ],
            more,
        ]
        .concat(),
    )
}

/// A node that runs sent programs, with these further settings of tasks; `None`, with a notice, if
/// this machine cannot run them.
pub fn start(settings: &str) -> Option<(World, Daemon)> {
    if !has_sandbox() || !has_python() {
        return None;
    }

    let world = World::new();
    let settings = settings.replace("DIR/", &world.path(""));
    world.write(
        "settings.yaml",
        format!("tasks: {{program_authors: [any], parallel: 4, {settings}}}"),
    );
    world.write("in/a", "a\n");
    world.write("true", "#!/bin/sh\n");

    let daemon = world.start("node", Default::default());
    Some((world, daemon))
}

#[test]
fn a_folder_runs_with_its_modules_arguments_and_variables() {
    let Some((world, daemon)) = start("") else {
        return;
    };

    world.write(
        "p/cli/go.py",
        "import os, sys, helper\nprint(helper.WORD, os.environ['MODE'], sys.argv[1:])\n",
    );
    world.write("p/helper.py", "WORD = 'old'\n");
    let reused = |mode: &str| {
        let options = [
            "--each",
            "--reuse",
            "--entry",
            "cli/go.py",
            "--arg",
            "--size",
            "--arg",
            "a b",
            "--env",
            mode,
        ];
        run(&world, &daemon, &world.path("p"), &options)["reused"] == 1
    };

    assert!(!reused("MODE=x=y"));
    assert_eq!(
        world.read("out/a"),
        "old x=y ['--size', 'a b', 'input/a']\n"
    );

    // These are no part of the program.
    for name in ["p/__pycache__/helper.pyc", "p/.env", "p/venv/pyvenv.cfg"] {
        world.write(name, "local");
    }
    assert!(reused("MODE=x=y"));
    let printed = daemon.run(&["job", "pack", &world.path("p"), "--entry", "cli/go.py"]);
    assert!(
        String::from_utf8_lossy(&printed.stderr).contains("not sent: .env, venv"),
        "{printed:?}"
    );

    assert!(!reused("MODE=z"));
    world.write("p/helper.py", "WORD = 'new'\n");
    assert!(!reused("MODE=z"));
    assert_eq!(world.read("out/a"), "new z ['--size', 'a b', 'input/a']\n");
}

#[test]
fn an_argument_opens_no_file_outside_the_sandbox() {
    let Some((world, daemon)) = start("") else {
        return;
    };
    world.write("outside", "text");
    world.write("show", "#!/bin/sh\ncat \"$1\"\n");

    let job = [
        "job",
        "run",
        "--parallel=0",
        "--program",
        &world.path("show"),
        "--over",
        &world.path("in"),
    ];
    let outcome = failed(
        &daemon,
        &[&job[..], &["--arg", &world.path("outside")]].concat(),
    );
    let error = text_at(&outcome["failed"][0], "error");
    assert!(
        error.starts_with("show ") && error.contains("Permission denied"),
        "{error}"
    );
}

#[test]
fn a_result_cannot_link_into_the_cache() {
    let Some((world, daemon)) = start("") else {
        return;
    };
    world.write("p/main", "#!/bin/sh\nln -s ../program/main output/link\n");

    let outcome = failed(
        &daemon,
        &[
            "job",
            "run",
            "--program",
            &world.path("p"),
            "--over",
            &world.path("in"),
        ],
    );
    assert!(
        outcome.to_string().contains("left output/link, a link"),
        "{outcome}"
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_worker_takes_the_environment_of_its_python_and_compiles_it() {
    let Some((world, daemon)) = start("") else {
        return;
    };

    let pythons: Value =
        serde_json::from_str(&http(&daemon, "GET /api/v1/jobs/pythons", &[], "").2).unwrap();
    let own = pythons["pythons"]
        .as_object()
        .unwrap()
        .keys()
        .next()
        .unwrap()
        .as_str();
    daemon.ok(&["cluster", "init"]);

    world.write(
        "p/main.py",
        "import os, library\nprint(library.NAME, os.path.exists(library.__spec__.cached))\n",
    );
    world.write("own/library.py", "from deep import NAME\n");
    world.write("own/more.pth", "more\n");
    world.write("own/more/deep.py", "NAME = 'own'\n");
    world.write("other/library.py", "NAME = 'other'\n");
    let add = |name: &str| text_at(&daemon.json(&["add", "-r", &world.path(name)]), "cid");
    let pack = |environments: Value| {
        let manifest = json!({"entry": "main.py", "python": true});
        let parts = json!({"manifest": manifest, "files": add("p"), "environments": environments});
        let (_, _, reply) = http(
            &daemon,
            "POST /api/v1/jobs/pack",
            &[JSON],
            parts.to_string(),
        );
        text_at(&serde_json::from_str(&reply).unwrap(), "cid")
    };

    let other = "python-3.1-aarch64-manylinux_2_17";
    let both = pack(json!({other: add("other"), own: add("own")}));
    daemon.ok(&["repo", "gc"]);
    daemon.ok(&[
        "job",
        "run",
        "--program",
        &both,
        "--each",
        "--over",
        &world.path("in"),
        "-o",
        &world.path("out"),
    ]);
    assert_eq!(world.read("out/a"), "own True\n");

    let foreign = pack(json!({other: add("other")}));
    let outcome = failed(
        &daemon,
        &[
            "job",
            "run",
            "--parallel=0",
            "--program",
            &foreign,
            "--over",
            &world.path("in"),
        ],
    );
    assert!(
        outcome
            .to_string()
            .contains("no libraries for this worker's Python 3."),
        "{outcome}"
    );

    daemon.status_when("jobs can be detached", |status| {
        status["feature_level"] == FEATURE_LEVEL
    });
    let id = detach(
        &daemon,
        &["--program", &foreign, "--over", &world.path("in")],
    );
    let status = || daemon.json(&["job", "status", &id]).to_string();
    until("the job says why it waits", || {
        status().contains("packed for other workers")
    });
}

#[test]
fn mistakes_in_a_program_are_named_before_any_task() {
    let Some((world, daemon)) = start("") else {
        return;
    };
    let script =
        |versions: &str| format!("# /// script\n# requires-python = \"{versions}\"\n# ///\n");
    world.write("p/go.py", "");
    world.write("p/.hidden.py", "");
    world.write("open.py", "# /// script\n# dependencies = []\nprint()\n");
    world.write("future.py", script(">=3.5, ~=3.99"));
    world.write("past.py", script("!=3.*"));
    world.write("vague.py", script("new"));

    let long = "x".repeat(70_000);
    for (program, options, expected) in [
        (
            world.path("p"),
            &[][..],
            "name the file to run with `--entry`",
        ),
        (
            world.path("p"),
            &["--entry", "../true"],
            "not a path inside",
        ),
        (world.path("p"), &["--entry", "none"], "not a file"),
        (world.path("p"), &["--entry", ".hidden.py"], "not sent"),
        (
            world.path("true"),
            &["--entry", "true"],
            "the program is a file",
        ),
        (
            world.path("true"),
            &["--env", "HOME=/"],
            "set by the worker",
        ),
        (
            world.path("true"),
            &["--env", "=1"],
            "invalid variable name",
        ),
        (world.path("true"), &["--arg", &long], "exceed 64 KiB"),
        (
            world.path("true"),
            &["--requirements", "none.txt"],
            "none.txt: No such file",
        ),
        (world.path("open.py"), &[], "is not closed"),
        (
            world.path("future.py"),
            &[],
            "requires Python >=3.5, ~=3.99",
        ),
        (world.path("past.py"), &[], "requires Python !=3.*"),
        (
            world.path("vague.py"),
            &[],
            "invalid `requires-python` \"new\"",
        ),
        (world.add(&daemon), &[], "is not a bundle"),
        (
            world.add(&daemon),
            &["--arg", "1"],
            "require a `--program` that is an existing file",
        ),
    ] {
        let job = [
            "job",
            "run",
            "--parallel=0",
            "--program",
            &program,
            "--over",
            &world.path("in"),
        ];
        let error = daemon.fails(&[&job[..], options].concat());
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn a_handler_imports_the_files_beside_its_script() {
    let table = "handlers: {greet: {command: [/usr/bin/python3, DIR/h/greet.py], files: \
        [DIR/h/helper.py]}}";
    let Some((world, daemon)) = start(table) else {
        return;
    };
    world.write("h/greet.py", "import helper\n");
    world.write("h/helper.py", "print('hello')\n");

    daemon.ok(&[
        "job",
        "run",
        "greet",
        "--parallel=0",
        "--each",
        "--over",
        &world.path("in"),
        "-o",
        &world.path("out"),
    ]);
    assert_eq!(world.read("out/a"), "hello\n");
}
