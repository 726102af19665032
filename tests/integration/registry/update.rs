//! `pull --update`. `tests/rigs/mount.py` has the full disk.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs::{self, File, Permissions},
    os::unix::{
        ffi::OsStrExt,
        fs::{MetadataExt, PermissionsExt, symlink},
    },
    path::{Path, PathBuf},
    process::{Command, Output},
};

use serde_json::{Value, json};

use crate::common::{Daemon, binary, binary_path, loudly, program};

/// A daemon with the dataset `d`, which is pushed from `source` and pulled into `out`.
struct Setup {
    daemon: Daemon,
    source: PathBuf,
    out: PathBuf,
    scratch: tempfile::TempDir,
}

impl Setup {
    fn new() -> Setup {
        let scratch = tempfile::tempdir().unwrap();
        let daemon = super::alone(scratch.path(), "repo");
        Setup {
            daemon,
            source: scratch.path().join("source"),
            out: scratch.path().join("out"),
            scratch,
        }
    }

    /// Pushes a version of entries such as `file=text`, `link>target` and `folder`.
    fn version(&self, entries: &str) -> Tree {
        let _ = fs::remove_dir_all(&self.source);
        for entry in entries.split(' ') {
            let path = self.source.join(entry.split(['=', '>']).next().unwrap());
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            match (entry.split_once('='), entry.split_once('>')) {
                (Some((_, text)), _) => fs::write(path, text).unwrap(),
                (_, Some((_, target))) => symlink(target, path).unwrap(),
                _ => fs::create_dir(path).unwrap(),
            }
        }

        self.push(&[]);
        tree(&self.source)
    }

    /// Pushes the source by its CID, since a push of the folder would follow links.
    fn push(&self, options: &[&str]) {
        let added = self.daemon.json(
            &[
                &["add", "-r", "--pin=false", self.source.to_str().unwrap()],
                options,
            ]
            .concat(),
        );
        self.daemon
            .ok(&["dataset", "push", "d", added["cid"].as_str().unwrap()]);
    }

    fn run(&self, mut command: Command, args: &[&str]) -> Output {
        command.env("XDG_CACHE_HOME", self.scratch.path().join("cache"));
        command.args([
            "--api-url",
            &self.daemon.api,
            "--format",
            "json",
            "dataset",
            "pull",
            "-o",
        ]);
        command.arg(&self.out).args(args).output().unwrap()
    }

    fn update(&self, reference: &str) -> Value {
        let output = self.run(binary(), &[reference, "--update"]);
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn assert_refused(&self, reference: &str, why: &str) {
        let before = tree(&self.out);
        let output = self.run(binary(), &[reference, "--update"]);
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(why),
            "{why}: {output:?}"
        );
        assert_eq!(tree(&self.out), before);
    }
}

type Tree = BTreeMap<PathBuf, String>;

fn tree(folder: &Path) -> Tree {
    let mut all = Tree::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let name = PathBuf::from(entry.file_name());
        let path = entry.path();
        if path.is_symlink() {
            all.insert(name, format!(">{}", fs::read_link(path).unwrap().display()));
        } else if path.is_dir() {
            all.extend(
                tree(&path)
                    .into_iter()
                    .map(|(below, what)| (name.join(below), what)),
            );
            all.insert(name, "/".into());
        } else {
            all.insert(name, fs::read_to_string(path).unwrap());
        }
    }
    all
}

fn counts(pulled: &Value) -> [u64; 3] {
    ["written", "removed", "fetched"].map(|key| pulled[key].as_u64().unwrap())
}

#[test]
fn only_differences_are_fetched_and_written() {
    let setup = Setup::new();
    let large: String = (0..150_000).map(|n| n.to_string()).collect();
    setup.version(&format!(
        "same/a=1 same.txt=2 gone/deep/b=3 old=moved edit=4 large={large}"
    ));
    assert!(setup.run(binary(), &["d"]).status.success());
    let inode = || fs::metadata(setup.out.join("same/a")).unwrap().ino();
    let before = inode();

    let large = large.replacen("7000070001", "xxxxxxxxxx", 1);
    let second = setup.version(&format!(
        "same/a=1 same.txt=2 new/%41ä=moved edit=55 empty large={large}"
    ));
    setup.daemon.ok(&["dataset", "rm", "d@1"]);
    setup.daemon.ok(&["repo", "gc"]);

    // Neither a touched file nor the loss of its version is a local change.
    File::open(setup.out.join("large"))
        .unwrap()
        .set_modified(std::time::UNIX_EPOCH)
        .unwrap();
    let pulled = setup.update("d");
    assert_eq!(
        (counts(&pulled), &pulled["warnings"]),
        ([3, 2, 262_144 + 2], &json!([]))
    );
    assert!(tree(&setup.out) == second);
    assert_eq!(inode(), before);
    assert_eq!(counts(&setup.update("d")), [0, 0, 0]);

    let pushed = setup.daemon.json(&[
        "dataset",
        "push",
        "again",
        "--hidden",
        setup.out.to_str().unwrap(),
    ]);
    assert_eq!(pushed["cid"], pulled["cid"]);
}

#[test]
fn local_changes_stop_it_and_other_files_stay() {
    let setup = Setup::new();
    setup.version("edit=1 same=1 gone/a=1 becomes/a=1");
    let second = setup.version("edit=2 same=1 becomes=2 new=2");
    setup.update("d@1");

    for name in ["edit", "gone/a"] {
        let path = setup.out.join(name);
        let time = path.metadata().unwrap().modified().unwrap();
        fs::write(&path, "x").unwrap();
        File::open(&path).unwrap().set_modified(time).unwrap();
        setup.assert_refused("d@2", &format!("local changes: {name};"));
        fs::write(&path, "1").unwrap();
    }
    for (name, conflict) in [("new", "new"), ("becomes/mine", "becomes")] {
        fs::write(setup.out.join(name), "x").unwrap();
        setup.assert_refused("d@2", &format!("local changes: {conflict};"));
        fs::remove_file(setup.out.join(name)).unwrap();
    }

    fs::write(setup.out.join("gone/mine"), "x").unwrap();
    fs::remove_file(setup.out.join("same")).unwrap();
    fs::remove_file(setup.out.join("edit")).unwrap();
    let warnings = setup.update("d@2")["warnings"].to_string();
    for part in ["gone/mine", "discards: same", "deleted files: edit"] {
        assert!(warnings.contains(part), "{warnings}");
    }
    assert!(
        setup
            .run(binary(), &["d@2", "--update", "--force"])
            .status
            .success()
    );
    fs::remove_file(setup.out.join("gone/mine")).unwrap();
    fs::remove_dir(setup.out.join("gone")).unwrap();
    assert_eq!(tree(&setup.out), second);

    let lock = File::open(&setup.out).unwrap();
    lock.lock().unwrap();
    setup.assert_refused("d@1", "another pull");
}

#[test]
fn without_a_record_equal_files_are_used() {
    let setup = Setup::new();
    setup.version("edit=2");
    fs::write(setup.source.join("edit"), "1").unwrap();
    fs::write(setup.source.join("mine"), "several chunks").unwrap();
    setup.push(&["--chunker", "size-4"]);
    fs::rename(&setup.source, &setup.out).unwrap();

    setup.assert_refused("d@1", "no earlier pull into it is recorded");
    assert_eq!(counts(&setup.update("d@2")), [0, 0, 0]);
    assert_eq!(counts(&setup.update("d@1")), [1, 1, 1]);
}

const TYPES: [&str; 3] = [
    "a=1 b/x=1 c>../outside f=1",
    "a/x=2 b>../outside c=2 f=2",
    "a>../outside b=3 c/x=3 f=3",
];

#[test]
fn types_change_and_no_link_is_followed() {
    let setup = Setup::new();
    let outside = setup.scratch.path().join("outside");
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("x"), "1").unwrap();
    let before = tree(&outside);

    let versions = TYPES.map(|entries| setup.version(entries));
    for number in [1, 2, 3, 1, 3, 2, 1] {
        setup.update(&format!("d@{number}"));
        assert_eq!(tree(&setup.out), versions[number - 1]);
    }

    symlink(&outside, setup.out.join(".ipfs-kit-update.part")).unwrap();
    setup.update("d@1");
    fs::remove_dir_all(setup.out.join("b")).unwrap();
    symlink(&outside, setup.out.join("b")).unwrap();
    setup.update("d@1");
    setup.assert_refused("d@3", "local changes: b;");
    assert_eq!(tree(&outside), before);
}

#[test]
fn shards_modes_times_and_names_that_are_not_utf8_are_updated() {
    let setup = Setup::new();
    let set_mode =
        |path: &Path, mode| fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    let odd = Path::new("locked").join(OsStr::from_bytes(b"\xff"));
    setup.version("locked/a=1 locked/b=2 locked/c=3");
    fs::write(setup.source.join(&odd), "").unwrap();
    set_mode(&setup.source.join("locked"), 0o555);

    for (text, mode, written) in [("one", 0o600, 4), ("two", 0o751, 1)] {
        fs::write(setup.source.join(&odd), text).unwrap();
        set_mode(&setup.source.join(&odd), mode);
        setup.push(&[
            "--preserve-mode",
            "--preserve-mtime",
            "--max-directory-links",
            "2",
        ]);

        assert_eq!(setup.update("d")["written"], written);
        assert_eq!(tree(&setup.out), tree(&setup.source));
        for path in odd.ancestors() {
            let [ours, theirs] =
                [&setup.out, &setup.source].map(|root| root.join(path).metadata().unwrap());
            assert_eq!(
                (ours.mode(), ours.modified().unwrap()),
                (theirs.mode(), theirs.modified().unwrap()),
                "{path:?}"
            );
        }
    }
    for root in [&setup.out, &setup.source] {
        set_mode(&root.join("locked"), 0o755);
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn an_update_that_is_killed_at_any_step_continues_to_another_version() {
    if !Command::new("strace")
        .arg("true")
        .output()
        .is_ok_and(|output| output.status.success())
    {
        return loudly("SKIPPED: strace does not work here");
    }

    let setup = Setup::new();
    let versions = TYPES.map(|entries| setup.version(entries));

    for calls in ["write", "unlinkat", "/^rename"] {
        for number in 1.. {
            setup.update("d@1");
            let mut strace = program("strace");
            strace.args([
                "-e",
                &format!("trace={calls}"),
                "-e",
                &format!("inject={calls}:signal=KILL:when={number}"),
            ]);
            strace.arg(binary_path());

            let output = setup.run(strace, &["d@2", "--update"]);
            if !String::from_utf8_lossy(&output.stderr).contains("killed by SIGKILL") {
                assert!(
                    output.status.success() && number > 2,
                    "{calls} {number}: {output:?}"
                );
                break;
            }

            setup.update(&format!("d@{}", number % 3 + 1));
            assert_eq!(tree(&setup.out), versions[number % 3], "{calls} {number}");
        }
    }
}
