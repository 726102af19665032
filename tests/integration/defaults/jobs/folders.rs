//! The local folders of a job: its input, its program and its results.

use std::{fs, os::unix::fs::PermissionsExt};

use super::Folder;
use crate::common::{binary_path, has_sandbox, loudly, program, text_at};

const HASH: &str = "job run hash --over ./in --glob * -o out";

#[test]
fn the_results_of_deleted_inputs_go_and_the_users_files_stay() {
    let folder = Folder::with(&[("out/mine", "mine")]);
    let names = [
        "deep/gone",
        "edited",
        "gone",
        "kept",
        ".gone",
        ".tool/a",
        ".tool/b",
        ".old/a",
    ];
    for name in names {
        folder.write(&format!("in/{name}"), name);
    }
    folder.ok(&format!("{HASH} --hidden"));

    fs::remove_dir_all(folder.path("in")).unwrap();
    folder.write("in/kept", "kept");
    folder.write("out/edited", "mine");
    folder.write("out/.tool/b", "mine");
    let printed = folder.ok(HASH);

    assert_eq!(
        folder.files("out"),
        [".tool/a", ".tool/b", "edited", "kept", "mine"]
    );
    assert!(!folder.path("out/deep").exists());
    assert!(printed.contains("deleted earlier results"), "{printed}");
}

#[test]
fn a_part_of_a_job_and_a_job_over_earlier_results_delete_none_of_them() {
    let folder = Folder::with(&[("in/deep/a", "a"), ("in/deep/b", "b")]);
    folder.ok(HASH);

    folder.ok(&format!("{HASH} --only deep/a"));
    let jobs = folder.json("job ls");
    folder.ok(&format!(
        "job wait {} -o out",
        text_at(&jobs["jobs"][0], "id")
    ));
    assert_eq!(folder.files("out"), ["deep/a", "deep/b"]);

    folder.ok("job run hash --over out/deep -o out");
    assert_eq!(folder.files("out"), ["a", "b", "deep/a", "deep/b"]);

    // They are still known as results.
    fs::remove_file(folder.path("in/deep/b")).unwrap();
    folder.ok(HASH);
    assert_eq!(folder.files("out"), ["deep/a"]);
}

#[test]
fn results_are_synced_before_they_are_placed_and_recorded() {
    let strace = program("strace").arg("true").output();
    if !strace.is_ok_and(|output| output.status.success()) {
        return loudly("SKIPPED: strace does not work here");
    }

    for files in [2, 40] {
        let folder = Folder::with(&[]);
        for number in 0..files {
            folder.write(&format!("in/{number}"), &number.to_string());
        }

        let mut strace = program("strace");
        strace.args(["-fy", "--seccomp-bpf", "-o", "calls"]);
        strace.args(["-e", "trace=fsync,fdatasync,syncfs,/^rename"]);
        strace.arg(binary_path());
        let output = folder.prepare(strace, HASH).output().unwrap();
        assert!(output.status.success(), "{output:?}");

        let calls = folder.read("calls");
        let position = |call: &str, words: &str| {
            let is_it = |line: &str| line.contains(call) && line.contains(words);
            let found = calls.lines().position(is_it);
            found.unwrap_or_else(|| panic!("no {call} with {words}: {calls}"))
        };
        let steps = [
            match files {
                2 => position("fsync(", ".part/1>"),
                _ => position("syncfs(", ".part"),
            },
            position("rename", "/out/0\""),
            position("fsync(", "/out>"),
            position("fdatasync(", "/ipfs_kit/results/"),
            position("rename", "/ipfs_kit/results/"),
        ];
        assert!(steps.is_sorted(), "{calls}");
    }
}

#[test]
fn a_job_sends_nothing_that_an_ignore_file_names() {
    if !has_sandbox() {
        return;
    }

    let folder = Folder::with(&[
        ("in/.ipfsignore", "secrets.yaml\n"),
        ("in/secrets.yaml", ""),
        ("in/sub/.ipfsignore", "key.pem\n"),
        ("in/sub/key.pem", ""),
        ("in/sub/data", ""),
        ("model/.ipfsignore", "*.key\n"),
        ("model/a.key", ""),
        ("model/weights", ""),
        (
            "p/main",
            "#!/bin/sh\nfind -L input program/ -type f | sort >output/seen\n",
        ),
        ("p/.gitignore", "*.bin\ntoken\n"),
        ("p/.ipfsignore", "!needed.bin\nnotes\n"),
        ("p/needed.bin", ""),
        ("p/other.bin", ""),
        ("p/notes", ""),
        ("p/lib/token", ""),
        ("p/lib/.gitignore", "/local\n"),
        ("p/lib/local", ""),
        ("p/lib/code", ""),
    ]);
    let line = "job run --program ./p --over ./in --with model=./model --chunk 9 -o out";

    let printed = folder.ok(line);
    assert_eq!(
        Vec::from_iter(folder.read("out/seen").lines()),
        [
            "input/model/weights",
            "input/sub/data",
            "program/lib/code",
            "program/main",
            "program/needed.bin"
        ]
    );
    for names in [
        "secrets.yaml, sub/key.pem",
        "a.key",
        "lib/local, lib/token, notes, other.bin",
    ] {
        assert!(printed.contains(names), "{printed}");
    }

    folder.write("p/.gitignore", "main\n");
    let printed = folder.ends_with(1, line);
    assert!(printed.contains("`!/main`"), "{printed}");
}

#[test]
fn a_result_stays_private_when_it_is_replaced() {
    let folder = Folder::with(&[("in/key", "first")]);
    folder.ok(HASH);
    let (result, first) = (folder.path("out/key"), folder.read("out/key"));
    fs::set_permissions(&result, fs::Permissions::from_mode(0o600)).unwrap();

    folder.write("in/key", "second");
    folder.ok(HASH);
    assert_ne!(folder.read("out/key"), first);
    assert_eq!(
        result.metadata().unwrap().permissions().mode() & 0o777,
        0o600
    );
}
