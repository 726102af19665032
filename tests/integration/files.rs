//! Tests of the `files` commands (MFS), with and without a daemon, in JSON and text.

use std::{fs, path::Path, process::Output};

use crate::common::{Daemon, Start, binary, http, run_with_input, text_at};
use serde_json::{Value, json};

/// The CID of the empty directory.
const EMPTY: &str = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";

/// The command line, with the flags that select its repo or daemon.
struct Cli<'a> {
    to: &'a [&'a str],
}

impl Cli<'_> {
    fn run(&self, args: &[&str], input: &[u8]) -> Output {
        run_with_input(binary().args(self.to).args(args), input)
    }

    fn ok(&self, args: &[&str], input: &str) -> String {
        let out = self.run(args, input.as_bytes());
        assert!(
            out.status.success(),
            "{args:?}: {}",
            String::from_utf8_lossy(&out.stderr)
        );
        String::from_utf8(out.stdout).unwrap()
    }

    fn json(&self, args: &[&str]) -> Value {
        let mut all = args.to_vec();
        all.extend(["--format", "json"]);
        serde_json::from_str(&self.ok(&all, "")).unwrap()
    }

    fn fails(&self, args: &[&str]) -> String {
        let out = self.run(args, b"");
        assert_eq!(
            out.status.code(),
            Some(1),
            "{args:?}: {}",
            String::from_utf8_lossy(&out.stdout)
        );
        assert!(out.stdout.is_empty());
        String::from_utf8(out.stderr).unwrap()
    }
}

fn exercise(cli: &Cli, folder: &Path) {
    assert_eq!(cli.ok(&["files", "stat", "--hash", "/"], "").trim(), EMPTY);
    assert_eq!(cli.ok(&["files", "ls"], ""), "");

    cli.ok(&["files", "mkdir", "-p", "/a/b"], "");
    cli.ok(&["files", "write", "--create", "/a/b/f"], "hello");
    cli.ok(&["files", "write", "--offset", "5", "/a/b/f"], " world");
    assert_eq!(cli.ok(&["files", "read", "/a/b/f"], ""), "hello world");
    assert_eq!(
        cli.ok(&["files", "read", "-o", "6", "-n", "3", "/a/b/f"], ""),
        "wor"
    );

    let file = folder.join("file");
    fs::write(&file, "from a file").unwrap();
    cli.ok(
        &[
            "files",
            "write",
            "-e",
            "-p",
            "/x/y/z",
            file.to_str().unwrap(),
        ],
        "",
    );
    let added = text_at(
        &cli.json(&["add", "--pin=false", file.to_str().unwrap()]),
        "cid",
    );
    cli.ok(&["files", "cp", &format!("/ipfs/{added}"), "/a/"], "");

    let entries = cli.json(&["files", "ls", "-l", "/a"]);
    assert_eq!(
        entries["entries"][0],
        json!({"name": added, "type": "file", "size": 11, "cid": added})
    );
    assert_eq!(entries["entries"][1]["type"], "directory");
    cli.ok(&["files", "mv", &format!("/a/{added}"), "/a/named"], "");

    // `add --to-files`, to a path or into a directory: without a pin only the tree protects the
    // content.
    cli.ok(&["files", "mkdir", "/to"], "");
    let file = file.to_str().unwrap();
    cli.ok(
        &[
            "add",
            "--pin=false",
            "--to-files",
            "/to/",
            "--cid-version=1",
            file,
        ],
        "",
    );
    cli.ok(
        &[
            "add",
            "--pin=false",
            "--to-files",
            "/to/other",
            "--chunker=size-4",
            file,
        ],
        "",
    );
    cli.ok(&["repo", "gc"], "");
    assert_eq!(cli.ok(&["files", "ls", "/to"], ""), "file\nother\n");
    assert_eq!(cli.ok(&["files", "read", "/to/other"], ""), "from a file");

    assert!(
        cli.fails(&["add", "--to-files", "/to/", file])
            .contains("/to/file")
    );
    let text = cli.fails(&["add", "--to-files", "/none/", file]);
    assert!(
        text.contains(&format!("added file as {added}")) && text.contains("files mkdir"),
        "{text}"
    );
    assert_eq!(
        cli.run(&["add", "--only-hash", "--to-files", "/x", file], b"")
            .status
            .code(),
        Some(2)
    );
    assert!(
        cli.fails(&["add", "--to-files", "/x", "-"])
            .contains("--stdin-name")
    );

    cli.ok(&["files", "rm", "-r", "/to"], "");
    assert_eq!(cli.ok(&["files", "ls", "/a"], ""), "b\nnamed\n");
    cli.ok(&["files", "cp", "/a", "/copy"], "");
    cli.ok(&["files", "rm", "-r", "/a", "/x"], "");
    assert_eq!(cli.ok(&["files", "read", "/copy/b/f"], ""), "hello world");

    cli.ok(&["files", "chmod", "0640", "/copy/named"], "");
    cli.ok(
        &["files", "touch", "--mtime", "1630937926", "/copy/named"],
        "",
    );
    let shown = cli.ok(&["files", "stat", "/copy/named"], "");
    assert!(
        shown.contains("Mode: -rw-r----- (0640)\nMtime: 6 Sep 2021, 14:18:46 UTC\n"),
        "{shown}"
    );

    cli.ok(&["files", "chcid", "--cid-version", "1", "/copy"], "");
    let stat = cli.json(&["files", "stat", "--with-local", "/copy"]);
    assert!(
        stat["cid"].as_str().unwrap().starts_with("bafybei"),
        "{stat}"
    );
    assert_eq!(
        (&stat["type"], &stat["local"]),
        (&json!("directory"), &json!(true))
    );
    assert_eq!(stat["size_local"], stat["cumulative_size"]);

    assert!(
        cli.fails(&["files", "read", "/nothing"])
            .contains("file does not exist")
    );
    assert!(
        cli.fails(&["files", "mkdir", "/none/b"])
            .contains("/none; create it with `files mkdir -p`")
    );
    assert!(
        cli.fails(&["files", "write", "/none", file])
            .contains("/none; pass `--create` to create it")
    );
    assert!(
        cli.fails(&["files", "rm", "/copy"])
            .contains("use -r to remove directories")
    );

    // An IPFS path instead of a path of the tree.
    let content = format!("/ipfs/{added}");
    let content = content.as_str();
    let commands: [&[&str]; 5] = [
        &["mv", content, "/x"],
        &["ls", content],
        &["read", content],
        &["rm", content],
        &["cp", "/copy", content],
    ];
    for subcommand in commands {
        let text = cli.fails(&[&["files"], subcommand].concat());
        assert!(
            text.contains("copy it there with `files cp`"),
            "{subcommand:?}: {text}"
        );
    }

    assert!(cli.fails(&["files", "chroot"]).contains("--confirm"));
    let root = cli.ok(&["files", "flush"], "");
    let changed = cli.json(&["files", "chroot", "--confirm"]);
    assert_eq!(
        (changed["old"].as_str().unwrap(), &changed["new"]),
        (root.trim(), &json!(EMPTY))
    );
    cli.ok(&["files", "chroot", "--confirm", root.trim()], "");
    assert_eq!(cli.ok(&["files", "ls"], ""), "copy\n");
}

#[test]
fn the_files_tree_works_with_and_without_a_daemon() {
    let folder = tempfile::tempdir().unwrap();
    let alone = folder.path().join("alone");
    let repo = folder.path().join("served");
    let at = alone.to_str().unwrap();
    let offline = Cli {
        to: &["--repo", at],
    };
    offline.ok(&["init"], "");
    exercise(&offline, folder.path());

    let daemon = Daemon::start(&repo, &Start::default());
    let to = ["--api-url", daemon.api.as_str()];
    let cli = Cli { to: &to };
    exercise(&cli, folder.path());

    // A clean stop persists unflushed changes.
    cli.ok(&["files", "mkdir", "--flush=false", "/unflushed"], "");
    let repo = daemon.stop();
    let after = Cli {
        to: &["--repo", repo.to_str().unwrap()],
    };
    assert_eq!(after.ok(&["files", "ls"], ""), "copy\nunflushed\n");
}

/// kubo-rpc-client sends `parents`, which is not an option of Kubo.
#[test]
fn mv_creates_parents_on_request() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(&folder.path().join("repo"), &Start::default());
    let cli = Cli {
        to: &["--api-url", &daemon.api],
    };
    cli.ok(&["files", "write", "--create", "/a"], "moved");
    cli.ok(&["files", "write", "--create", "/b"], "stays");

    let request = |query: &str| http(&daemon, &format!("POST /api/v0/files/{query}"), &[], "");
    assert_eq!(request("mv?arg=/a&arg=/x/y/a").0, 500);
    assert_eq!(request("mv?arg=/a&arg=/x/y/a&parents=true").0, 200);
    assert_eq!(cli.ok(&["files", "read", "/x/y/a"], ""), "moved");
    assert_eq!(cli.ok(&["files", "ls"], ""), "b\nx\n");

    // With several sources, the second is not mistaken for the destination.
    for subcommand in ["mv", "cp"] {
        let (status, _, body) = request(&format!(
            "{subcommand}?arg=/x/y/a&arg=/b&arg=/x/&force=true"
        ));
        assert!(
            status == 500 && body.contains("3 paths"),
            "{status}: {body}"
        );
    }
    assert_eq!(cli.ok(&["files", "read", "/b"], ""), "stays");
}
