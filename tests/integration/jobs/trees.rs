//! A property over random trees with links, dot files and odd names: a job equals a plain local
//! loop.
//!
//! `CRASH_SEED` repeats a run.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs,
    os::unix::{ffi::OsStrExt, fs::symlink},
    path::{Path, PathBuf},
    process::Command,
};

use super::world::{World, detach};
use crate::common::{Daemon, Random, text_at};

const NAMES: [&[u8]; 16] = [
    b"a",
    b"a.b",
    b"A",
    b".env",
    b".zarray",
    b"..x",
    b"two words ",
    b"-n",
    b"*",
    b"line\nbreak",
    b"caf\xe8",
    b"caf\xe9",
    "日本".as_bytes(),
    b"%2F+\\\"'",
    b"input",
    b"{}",
];

/// Prints a file's path and content.
const EACH: &str = "printf '%s\\n' \"$1\"; cat";
/// Copies each entry, and counts its files: that needs a subfolder in one task.
const WHOLE: &str = r#"for entry in input/* input/.[!.]* input/..?*; do
    [ -e "$entry" ] || continue
    result=output/${entry#input/}
    mkdir "$result"
    cp -RL "$entry" "$result/copy"
    find -L "$entry" -type f -printf . >"$result/.count"
done"#;
/// What `--each` stands for.
const LOOP: &str = r#"find -L input -type f -exec sh -c 'for file; do
    result=output/${file#input/}
    mkdir -p "${result%/*}"
    sh ../each "$file" <"$file" >"$result"
done' sh {} +"#;

/// Fills a folder. Links lead to items that are `complete`, so they form no circle.
fn grow(root: &Path, below: &Path, complete: &mut Vec<PathBuf>, random: &mut Random) {
    fs::create_dir_all(root.join(below)).unwrap();
    let depth = below.components().count();
    let count = if depth == 0 { 7 } else { random.below(4) };

    let mut names = NAMES.to_vec();
    for _ in 0..count {
        let path = below.join(OsStr::from_bytes(
            names.swap_remove(random.below(names.len() as u64) as usize),
        ));
        match random.below(3) {
            0 if depth < 3 => grow(root, &path, complete, random),
            1 => {
                let target = &complete[random.below(complete.len() as u64) as usize];
                symlink(
                    Path::new(&"../".repeat(depth)).join(target),
                    root.join(&path),
                )
                .unwrap();
            }
            _ => fs::write(root.join(&path), "text\n".repeat(random.below(4) as usize)).unwrap(),
        }
        complete.push(path);
    }
}

/// Everything below a folder; subfolders have no content.
fn read(folder: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let name = PathBuf::from(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            found.extend(
                read(&entry.path())
                    .into_iter()
                    .map(|(path, content)| (name.join(path), content)),
            );
        }
        found.insert(name, fs::read(entry.path()).ok());
    }
    found
}

/// The output of `script` over a plain copy of `tree`.
fn local_loop(
    world: &World,
    tree: &str,
    script: &str,
    with_hidden: bool,
) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let folder = tempfile::tempdir_in(world.path("")).unwrap();
    let prune = if with_hidden {
        ""
    } else {
        "find input -name '.*' ! -name .zarray -prune -exec rm -r {} +"
    };
    let script = format!("mkdir output\ncp -RL '{tree}' input\n{prune}\n{script}");

    let status = Command::new("sh")
        .args(["-ec", &script])
        .env("LC_ALL", "C")
        .current_dir(&folder)
        .status()
        .unwrap();
    assert!(status.success());
    read(&folder.path().join("output"))
}

fn check_tree(world: &World, master: &Daemon, round: usize, random: &mut Random) {
    let tree = world.path(&format!("tree-{round}"));
    world.write(&format!("tree-{round}/first"), round.to_string());
    grow(
        Path::new(&tree),
        Path::new(""),
        &mut vec!["first".into()],
        random,
    );
    let stored = text_at(&master.json(&["add", "-r", "-H", &tree]), "cid");

    for (kind, script) in [(&["each", "--each"][..], LOOP), (&["whole"], WHOLE)] {
        let all = local_loop(world, &tree, script, true);
        let visible = local_loop(world, &tree, script, false);
        let mut inputs = [
            (vec![stored.as_str()], &all),
            (vec![&tree, "-H"], &all),
            (vec![&tree], &visible),
        ];
        inputs.rotate_left(random.below(3) as usize);

        let modes = [(false, false), (true, false), (true, true), (false, true)];
        for ((reuses, detaches), (over, expected)) in modes.into_iter().zip(inputs.iter().cycle()) {
            let reuse = format!("--reuse={reuses}");
            let args = [kind, &[reuse.as_str(), "--over"], &over[..]].concat();
            let folder = tempfile::tempdir().unwrap();
            let out = folder.path().to_str().unwrap();

            if detaches {
                master.ok(&["job", "wait", &detach(master, &args), "-o", out]);
            } else {
                let job = master.json(&[&["job", "run", "-o", out], &args[..]].concat());
                assert!(
                    **expected == all || job["notes"].to_string().contains("left out hidden"),
                    "{job}"
                );
            }
            assert_eq!(
                read(folder.path()),
                **expected,
                "{args:?}, detached: {detaches}"
            );
        }
    }
}

fn check_trees(count: usize) {
    let world = World::new();
    world.write("each", EACH);
    world.write("whole", WHOLE);
    let handlers = ["each", "whole"]
        .map(|kind| {
            format!(
                "{kind}: {{command: [/bin/sh, {}], sandbox: false}}",
                world.path(kind)
            )
        })
        .join(", ");
    world.write(
        "settings.yaml",
        format!("tasks: {{parallel: 8, handlers: {{{handlers}}}}}"),
    );

    let master = world.master();
    let mut random = Random::new();
    for round in 0..count {
        check_tree(&world, &master, round, &mut random);
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_job_over_a_random_tree_equals_a_local_loop() {
    check_trees(1);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn jobs_over_more_random_trees_equal_a_local_loop() {
    check_trees(5);
}
