//! A worker's cache of programs and `--with` inputs.

use std::{collections::BTreeSet, fs, path::PathBuf};

use super::{
    bundles::{run, start},
    world::{World, failed},
};
use crate::common::{Start, binary, eventually, until};

/// The cached files of this name.
fn cached(world: &World, name: &str) -> Vec<PathBuf> {
    let trees = fs::read_dir(world.path("node/scratch/cache"))
        .into_iter()
        .flatten();
    trees
        .map(|tree| tree.unwrap().path().join("files").join(name))
        .filter(|file| file.exists())
        .collect()
}

#[test]
fn concurrent_tasks_and_later_jobs_share_one_copy() {
    let Some((world, daemon)) = start("") else {
        return;
    };
    world.files("in", 8);
    world.write("model/deep/weights", "1".repeat(1 << 20));
    world.write(
        "look",
        "#!/bin/sh\nfind input -type f -name weights -printf '%p %s %i %T@'\n",
    );
    let with = format!("model={}", world.path("model"));

    let mut seen = BTreeSet::new();
    for _ in 0..2 {
        run(
            &world,
            &daemon,
            &world.path("look"),
            &["--each", "--chunk=1", "--with", &with],
        );
        seen.extend((0..8).map(|number| world.read(&format!("out/{number:03}"))));
    }
    assert!(
        seen.len() == 1
            && seen
                .first()
                .unwrap()
                .starts_with("input/model/deep/weights 1048576 "),
        "{seen:?}"
    );
    assert_eq!(cached(&world, "deep/weights").len(), 1);
}

#[test]
fn a_program_cannot_change_what_later_tasks_get() {
    let Some((world, daemon)) = start("") else {
        return;
    };
    world.write("model/data", "model");
    world.write("p/data", "program");
    world.write(
        "p/main.py",
        r#"
import contextlib, os
for folder in "input/model", "program":
    path = folder + "/data"
    print(open(path).read(), sorted(os.listdir(folder)), oct(os.stat(path).st_mode))
    for change in (
        lambda: os.chmod(path, 0o666),
        lambda: os.fchmod(os.open(path, os.O_RDONLY), 0o666),
        lambda: open(path, "a").write("more"),
        lambda: os.truncate(path, 1),
        lambda: os.open(path, os.O_RDONLY | os.O_TRUNC),
        lambda: os.link(path, "tmp/link"),
        lambda: open("tmp/link", "w"),
        lambda: os.remove("tmp/link"),
        lambda: open(folder + "/new", "w"),
        lambda: os.rename(path, folder + "/moved"),
        lambda: os.remove(path),
    ):
        with contextlib.suppress(OSError):
            change()
"#,
    );

    daemon.kill();
    for landlock in ["1", "2", "6"] {
        let daemon = world.start(
            "node",
            Start {
                env: vec![("IPFS_KIT_TEST_LANDLOCK", landlock)],
                ..Start::default()
            },
        );
        for _ in 0..2 {
            run(
                &world,
                &daemon,
                &world.path("p"),
                &[
                    "--each",
                    "--with",
                    &format!("model={}", world.path("model")),
                ],
            );
            assert_eq!(
                world.read("out/a"),
                "model ['data'] 0o100444\nprogram ['data', 'main.py'] 0o100555\n"
            );
        }
    }
}

#[test]
fn unused_entries_are_evicted_and_those_in_use_stay() {
    let Some((world, daemon)) = start("cache: 3MiB, disk: 2MiB") else {
        return;
    };
    world.write("p/oldest", "0".repeat(1 << 20));

    // It also ends when the test has failed.
    let wait = format!(
        "for _ in $(seq 1200); do [ -e {} ] && break; sleep 0.1; done",
        world.path("open")
    );
    world.write(
        "p/main",
        format!("#!/bin/sh\n{wait}\nwc -c <program/oldest\n"),
    );

    std::thread::scope(|scope| {
        let mut waiting = binary();
        waiting.args([
            "--api-url",
            &daemon.api,
            "job",
            "run",
            "--parallel=0",
            "--each",
            "--program",
            &world.path("p"),
        ]);
        waiting.args(["--over", &world.path("in"), "-o", &world.path("waited")]);
        scope.spawn(move || waiting.output().unwrap());
        eventually("the program is unpacked", || cached(&world, "oldest").pop());

        for name in ["first", "second"] {
            world.write(&format!("{name}/{name}"), name[..1].repeat(1 << 20));
            run(
                &world,
                &daemon,
                &world.path("true"),
                &["--with", &format!("model={}", world.path(name))],
            );
        }
        assert_eq!(
            ["oldest", "first", "second"].map(|name| cached(&world, name).len()),
            [1, 0, 1]
        );
        world.write("open", "");
    });
    assert_eq!(world.read("waited/a"), "1048576\n");

    world.write("large", "0".repeat(4 << 20));
    let job = [
        "job",
        "run",
        "--parallel=0",
        "--program",
        &world.path("true"),
        "--over",
        &world.path("in"),
    ];
    let outcome = failed(
        &daemon,
        &[
            &job[..],
            &["--with", &format!("model={}", world.path("large"))],
        ]
        .concat(),
    );
    assert!(
        outcome
            .to_string()
            .contains("more than 3.0 MiB; raise `tasks.cache`"),
        "{outcome}"
    );

    world.write("settings.yaml", "tasks: {cache: 1MiB}");
    let is_empty = || {
        fs::read_dir(world.path("node/scratch/cache"))
            .unwrap()
            .next()
            .is_none()
    };
    until("a lower limit is in force", is_empty);
}

#[test]
fn files_that_a_crash_or_an_operator_has_taken_are_unpacked_again() {
    let Some((world, daemon)) = start("") else {
        return;
    };
    world.write("model/weights", "weights");
    world.write("show", "#!/bin/sh\ncat input/model/weights\n");
    let options = [
        "--each",
        "--with",
        &format!("model={}", world.path("model")),
    ];
    run(&world, &daemon, &world.path("show"), &options);

    // A power cut leaves empty files.
    daemon.kill();
    let weights = cached(&world, "weights").pop().unwrap();
    fs::remove_file(&weights).unwrap();
    fs::write(&weights, "").unwrap();

    let daemon = world.start("node", Start::default());
    for _ in 0..2 {
        run(&world, &daemon, &world.path("show"), &options);
        assert_eq!(world.read("out/a"), "weights");
        assert_eq!(cached(&world, "weights").len(), 1);
        fs::remove_dir_all(world.path("node/scratch/cache")).unwrap();
    }
}
