//! Tests of commands with several arguments (add, cat, ls, get, stat, pin), archives, and Kubo's
//! flags.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    time::{Duration, SystemTime},
};

use crate::common::{ABSENT, Daemon, Start, binary, run_with_input, text_at, until};
use serde_json::{Value, json};

struct Sandbox {
    folder: tempfile::TempDir,
}

impl Sandbox {
    fn new() -> Sandbox {
        let sandbox = Sandbox {
            folder: tempfile::tempdir().unwrap(),
        };
        sandbox.ok(&["init"]);
        sandbox
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Writes a file, adds it and returns its CID.
    fn added(&self, name: &str, bytes: impl AsRef<[u8]>) -> String {
        fs::write(self.path(name), bytes).unwrap();
        self.ok(&["add", "--quiet", name]).trim_end().to_owned()
    }

    /// Runs a command in the sandbox.
    fn run(&self, args: &[&str]) -> Output {
        binary()
            .current_dir(&self.folder)
            .args(["--repo", "repo"])
            .args(args)
            .output()
            .unwrap()
    }

    fn ok(&self, args: &[&str]) -> String {
        let out = self.run(args);
        assert!(
            out.status.success(),
            "{args:?}: {}",
            String::from_utf8_lossy(&out.stderr)
        );
        String::from_utf8(out.stdout).unwrap()
    }

    fn json(&self, args: &[&str]) -> Value {
        let text = self.ok(&[args, &["--format", "json"]].concat());
        assert_eq!(text.lines().count(), 1, "one object a command: {text}");
        serde_json::from_str(&text).unwrap()
    }

    /// Expects exit code 1; returns standard output and standard error.
    fn fails(&self, args: &[&str]) -> (String, String) {
        let out = self.run(args);
        assert_eq!(
            out.status.code(),
            Some(1),
            "{args:?}: {}",
            String::from_utf8_lossy(&out.stdout)
        );
        (
            String::from_utf8(out.stdout).unwrap(),
            String::from_utf8(out.stderr).unwrap(),
        )
    }
}

fn tool(name: &str, args: &[&str], at: &Path) -> Vec<u8> {
    let out = Command::new(name)
        .args(args)
        .current_dir(at)
        .output()
        .unwrap_or_else(|e| panic!("{name}: {e}"));
    assert!(
        out.status.success(),
        "{name} {args:?}: {}",
        String::from_utf8_lossy(&out.stderr)
    );
    out.stdout
}

#[test]
fn add_takes_several_paths_and_reports_each_error() {
    let sandbox = Sandbox::new();
    let names: Vec<String> = (0..10).map(|n| format!("file-{n}")).collect();
    for (n, name) in names.iter().enumerate() {
        fs::write(sandbox.path(name), format!("this is {n}")).unwrap();
    }

    let args: Vec<&str> = ["add", "--parallel"]
        .into_iter()
        .chain(names.iter().map(String::as_str))
        .collect();
    let all = sandbox.json(&args);
    let reported: Vec<&str> = all["roots"]
        .as_array()
        .unwrap()
        .iter()
        .map(|r| r["name"].as_str().unwrap())
        .collect();
    assert_eq!(reported, names, "in the order they were named");
    assert_eq!(all["cid"], all["roots"][9]["cid"]);
    for (n, root) in all["roots"].as_array().unwrap().iter().enumerate() {
        assert_eq!(
            sandbox.ok(&["cat", root["cid"].as_str().unwrap()]),
            format!("this is {n}")
        );
    }

    let (out, err) = sandbox.fails(&["add", "--quiet", "file-3", "gone-1", "file-1", "gone-2"]);
    assert_eq!(
        out.lines().collect::<Vec<_>>(),
        [&all["roots"][3]["cid"], &all["roots"][1]["cid"]]
    );
    let errors: Vec<&str> = err.lines().collect();
    assert_eq!(errors.len(), 3, "{err}");
    assert!(
        errors[0].contains("gone-1")
            && errors[1].contains("gone-2")
            && errors[2].contains("2 of 4"),
        "{err}"
    );

    let (out, err) = sandbox.fails(&["add", "gone-1"]);
    assert!(out.is_empty() && err.lines().count() == 1, "{out}{err}");
}

/// The first of two inputs never ends, and the second completes meanwhile.
#[test]
fn several_arguments_are_processed_concurrently() {
    let sandbox = Sandbox::new();
    let cid = sandbox.added("a", "first");
    sandbox.ok(&["unpin", &cid]);
    let daemon = Daemon::start(&sandbox.path("repo"), &Start::default());

    let pinned = || {
        daemon.json(&["list-pins"])["pins"]
            .to_string()
            .contains(&cid)
    };
    let got = sandbox.path("all").join(&cid);
    let file = sandbox.path("a");
    let out = sandbox.path("all");
    let file = file.to_str().unwrap();
    let out = out.to_str().unwrap();
    let commands: [(&[&str], &dyn Fn() -> bool); 3] = [
        (&["add", "-", file], &pinned),
        (&["get", ABSENT, &cid, "--output-dir", out], &|| {
            got.exists()
        }),
        (&["pin", ABSENT, &cid], &pinned),
    ];

    for (args, done) in commands {
        assert!(!done());
        let mut child = binary();
        child
            .args(["--api-url", &daemon.api, "--timeout", "0"])
            .args(args)
            .stdin(Stdio::piped());
        let mut child = child
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        until(&format!("{args:?}: the second is done"), done);
        assert!(
            child.try_wait().unwrap().is_none(),
            "{args:?}: the first is still under way"
        );

        child.kill().unwrap();
        child.wait().unwrap();
        daemon.run(&["unpin", &cid]);
    }
}

#[test]
fn cat_concatenates_files() {
    let sandbox = Sandbox::new();
    let a = sandbox.added("a", "abcde");
    let b = sandbox.added("b", "");
    let c = sandbox.added("c", "0123456789".repeat(100_000));

    assert_eq!(sandbox.ok(&["cat", &a, &b, &a]), "abcdeabcde");
    let whole = format!("abcde{}abcde", "0123456789".repeat(100_000));
    assert_eq!(sandbox.ok(&["cat", &a, &c, &a]), whole);
    for (offset, length) in [
        (0, 3),
        (3, 4),
        (5, 5),
        (4, 999_999),
        (500_000, 600_000),
        (1_000_004, 9),
        (1_000_010, 1),
    ] {
        let from = offset.to_string();
        let count = length.to_string();
        let end = whole.len().min(offset + length);
        let part = sandbox.ok(&["cat", &a, &b, &c, &a, "--offset", &from, "--length", &count]);
        assert!(part == whole[offset.min(end)..end], "{offset} {length}");
    }

    assert_eq!(
        sandbox.ok(&[&["cat"], vec![a.as_str(); 256].as_slice()].concat()),
        "abcde".repeat(256)
    );
    let (out, err) = sandbox.fails(&[&["cat"], vec![a.as_str(); 257].as_slice()].concat());
    assert!(
        out.is_empty() && err.contains("257") && err.contains("256"),
        "{out}{err}"
    );

    let (out, err) = sandbox.fails(&["cat", &a, ABSENT]);
    assert!(
        out.is_empty() && err.contains(ABSENT),
        "nothing, rather than a part: {out}{err}"
    );

    let folder = sandbox.ok(&["add", "--quiet", "-w", "a"]);
    let (out, err) = sandbox.fails(&["cat", &a, folder.trim_end()]);
    assert!(out.is_empty() && err.contains("directory"), "{out}{err}");
}

#[test]
fn get_writes_several_paths_under_their_names() {
    let sandbox = Sandbox::new();
    fs::create_dir(sandbox.path("photos")).unwrap();
    fs::write(sandbox.path("photos/one.jpg"), "one").unwrap();
    let a = sandbox.added("a", "first");
    let b = sandbox.added("b", "second");
    let photos = text_at(&sandbox.json(&["add", "-r", "photos"]), "cid");
    let one = format!("/ipfs/{photos}/one.jpg");

    let got = sandbox.json(&["get", "--parallel", &a, &photos, &one, &b, "-o", "all"]);
    let read = |name: &str| fs::read_to_string(sandbox.path(name)).unwrap();
    assert_eq!(read(&format!("all/{a}")), "first");
    assert_eq!(read(&format!("all/{b}")), "second");
    assert_eq!(read(&format!("all/{photos}/one.jpg")), "one");
    assert_eq!(read("all/one.jpg"), "one");
    let cids: Vec<&Value> = got["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|item| &item["cid"])
        .collect();
    assert_eq!(cids, [&json!(a), &json!(photos), &json!(one), &json!(b)]);
    assert_eq!(
        (&got["cid"], &got["size"], &got["files"]),
        (&json!(b), &json!(6), &json!(1))
    );

    // Without -o they are written to the working directory, named by the last segment of their
    // paths.
    sandbox.ok(&["get", &one]);
    assert_eq!(read("one.jpg"), "one");
    sandbox.ok(&["get", &a, &b]);
    assert_eq!((read(&a), read(&b)), ("first".into(), "second".into()));
    sandbox.ok(&["get", &a, "--output-dir", "deep/down"]);
    assert_eq!(read(&format!("deep/down/{a}")), "first");

    let (out, err) = sandbox.fails(&["get", ABSENT, &a, "--output-dir", "some"]);
    assert_eq!(read(&format!("some/{a}")), "first");
    assert!(
        out.contains(&a) && err.contains(ABSENT) && err.contains("1 of 2"),
        "{out}{err}"
    );
    assert_eq!(
        fs::read_dir(sandbox.path("some")).unwrap().count(),
        1,
        "nothing is left of what failed"
    );

    let (out, err) = sandbox.fails(&["get", &one, &one, "-o", "twice"]);
    assert!(
        out.is_empty() && err.contains("twice/one.jpg") && !sandbox.path("twice").exists(),
        "{out}{err}"
    );
}

#[test]
fn get_restores_stored_modes_and_times() {
    let sandbox = Sandbox::new();
    fs::create_dir(sandbox.path("tools")).unwrap();
    fs::write(sandbox.path("tools/run"), "#!/bin/sh").unwrap();
    let then = SystemTime::UNIX_EPOCH + Duration::new(1_000_000_000, 500_000_001);
    let mode = 0o751;
    fs::set_permissions(sandbox.path("tools/run"), fs::Permissions::from_mode(mode)).unwrap();
    fs::File::open(sandbox.path("tools/run"))
        .unwrap()
        .set_modified(then)
        .unwrap();

    let get = |add: &[&str], out: &str| {
        let cid = sandbox.ok(&[&["add", "--quieter", "-r", "tools"], add].concat());
        sandbox.ok(&["get", cid.trim_end(), "-o", out]);
        let meta = fs::metadata(sandbox.path(out).join("run")).unwrap();
        (meta.permissions().mode() & 0o777, meta.modified().unwrap())
    };
    assert_eq!(
        get(&["--preserve-mode", "--preserve-mtime"], "kept"),
        (mode, then)
    );
    let (usual, now) = get(&[], "usual");
    assert!(usual & 0o111 == 0 && now > then, "{usual:o} {now:?}");
}

#[test]
fn get_archives_match_the_extracted_files() {
    let sandbox = Sandbox::new();
    fs::create_dir_all(sandbox.path("photos/2026")).unwrap();
    let large = "0123456789".repeat(100_000);
    fs::write(sandbox.path("photos/large"), &large).unwrap();
    fs::write(sandbox.path("photos/2026/one.jpg"), "one").unwrap();
    let photos = text_at(&sandbox.json(&["add", "-r", "photos"]), "cid");

    let unpacked = |archive: &str, how: &str| {
        let to = sandbox.path("unpacked");
        fs::create_dir(&to).unwrap();
        tool("tar", &[how, &format!("../{archive}")], &to);
        let got = fs::read_to_string(to.join(&photos).join("2026/one.jpg")).unwrap();
        assert_eq!(
            (
                got.as_str(),
                fs::read_to_string(to.join(&photos).join("large")).unwrap()
            ),
            ("one", large.clone())
        );
        fs::remove_dir_all(to).unwrap();
        fs::metadata(sandbox.path(archive)).unwrap().len()
    };
    // File names as in Kubo.
    let got = sandbox.json(&["get", "-a", &photos]);
    assert_eq!(
        (&got["path"], &got["files"]),
        (&json!(format!("{photos}.tar")), &Value::Null)
    );
    let plain = unpacked(&format!("{photos}.tar"), "xf");
    assert_eq!(got["size"], plain);
    sandbox.ok(&["get", "--archive", &photos, "-o", "photos.tar"]);
    assert_eq!(unpacked("photos.tar", "xf"), plain);

    sandbox.ok(&["get", "-a", "-C", &photos]);
    let packed = unpacked(&format!("{photos}.tar.gz"), "xzf");
    assert!(packed * 10 < plain, "{packed} of {plain}");
    sandbox.ok(&[
        "get",
        "-aC",
        "--compression-level",
        "1",
        &photos,
        "-o",
        "fast.tar.gz",
    ]);
    assert!(
        unpacked("fast.tar.gz", "xzf") > packed,
        "harder work makes it smaller"
    );

    let file = format!("{photos}/large");
    sandbox.ok(&["get", "-C", "-l", "9", &file]);
    assert_eq!(
        tool("gzip", &["-dc", "large.gz"], sandbox.folder.path()),
        large.as_bytes()
    );

    let (out, err) = sandbox.fails(&["get", "-C", &photos]);
    assert!(
        out.is_empty() && err.contains("directory"),
        "a folder needs an archive: {out}{err}"
    );
    assert!(!sandbox.path(&format!("{photos}.gz")).exists());
    assert_eq!(
        sandbox.run(&["get", "-C", "-l", "10", &file]).status.code(),
        Some(2)
    );

    sandbox.fails(&["get", "-a", ABSENT]);
    let left = fs::read_dir(sandbox.folder.path())
        .unwrap()
        .map(|e| e.unwrap().file_name().into_string().unwrap());
    assert_eq!(
        left.filter(|name| name.contains("ipfs-kit") || name.contains(ABSENT))
            .count(),
        0
    );
}

#[test]
fn stat_describes_cids() {
    let sandbox = Sandbox::new();
    fs::create_dir(sandbox.path("photos")).unwrap();
    fs::write(sandbox.path("photos/one.jpg"), "one").unwrap();
    let photos = text_at(&sandbox.json(&["add", "-r", "photos"]), "cid");

    let stat = sandbox.json(&["stat", &photos]);
    let block = sandbox.json(&["block", "stat", &photos])["size"]
        .as_u64()
        .unwrap();
    let below = sandbox.json(&["block", "stat", &format!("{photos}/one.jpg")])["size"]
        .as_u64()
        .unwrap();
    let expected = json!({
        "cid": photos,
        "type": "directory",
        "codec": "dag-pb",
        "block_size": block,
        "links": 1,
        "size": null,
        "cumulative_size": block + below,
    });
    assert_eq!(stat["stats"], json!([expected]));
    assert_eq!(stat["cumulative_size"], expected["cumulative_size"]);

    let large = sandbox.added("large", "x".repeat(1_000_000));
    let raw = sandbox.ok(&["add", "-Q", "--cid-version", "1", "photos/one.jpg"]);
    fs::write(
        sandbox.path("value.json"),
        format!("{{\"a\": {{\"/\": \"{large}\"}}, \"b\": 1}}"),
    )
    .unwrap();
    let value = sandbox.ok(&["dag", "put", "value.json"]);
    let stats = sandbox.json(&[
        "stat",
        &large,
        raw.trim_end(),
        value.trim_end(),
        &format!("{photos}/one.jpg"),
    ]);

    let shown: Vec<_> = stats["stats"]
        .as_array()
        .unwrap()
        .iter()
        .map(|s| (&s["type"], &s["links"], &s["size"]))
        .collect();
    assert_eq!(
        shown[0],
        (&json!("file"), &json!(4), &json!(1_000_000)),
        "four chunks"
    );
    assert_eq!(shown[1], (&json!("file"), &json!(0), &json!(3)));
    assert_eq!(shown[2], (&json!("unknown"), &json!(1), &Value::Null));
    assert_eq!(
        stats["stats"][2]["cumulative_size"],
        Value::Null,
        "DAG-CBOR does not say it"
    );
    assert_eq!(stats["stats"][3]["cumulative_size"], below);
    let measured = sandbox.json(&["dag", "stat", &photos])["unique_bytes"]
        .as_u64()
        .unwrap();
    assert_eq!(expected["cumulative_size"], measured);

    let (out, err) = sandbox.fails(&["stat", ABSENT, &photos]);
    assert!(
        out.starts_with(&photos) && err.contains(ABSENT),
        "{out}{err}"
    );
    let (out, err) = sandbox.fails(&["stat", ABSENT]);
    assert!(out.is_empty() && err.contains(ABSENT), "{out}{err}");
}

#[test]
fn ls_streams_entries() {
    let sandbox = Sandbox::new();
    fs::create_dir_all(sandbox.path("photos/2026")).unwrap();
    fs::write(sandbox.path("photos/b.jpg"), "two").unwrap();
    fs::write(sandbox.path("photos/a\tb"), "a tab").unwrap();
    std::os::unix::fs::symlink("b.jpg", sandbox.path("photos/link")).unwrap();
    let add = [
        "add",
        "-r",
        "--mode",
        "0640",
        "--mtime",
        "1709210096",
        "photos",
    ];
    let photos = text_at(&sandbox.json(&add), "cid");

    let listed = sandbox.json(&["ls", &photos]);
    let entries: Vec<_> = listed["entries"].as_array().unwrap().iter().collect();
    let shown: Vec<_> = entries
        .iter()
        .map(|e| (&e["name"], &e["type"], &e["size"], &e["target"]))
        .collect();
    let none = Value::Null;
    let file = json!("file");
    let expected = [
        (&json!("2026"), &json!("directory"), &none, &none),
        (&json!("a\tb"), &file, &json!(5), &none),
        (&json!("b.jpg"), &file, &json!(3), &none),
        (
            &json!("link"),
            &json!("symlink"),
            &json!(5),
            &json!("b.jpg"),
        ),
    ];
    assert_eq!(shown, expected);
    assert_eq!(
        (&entries[2]["mode"], &entries[2]["mtime"]),
        (&json!("0640"), &json!("2024-02-29T12:34:56Z"))
    );
    assert_eq!(entries[2]["path"], photos.as_str());

    let cid = |n: usize| entries[n]["cid"].as_str().unwrap();
    let lines = [
        format!("{}\t-\t2026/", cid(0)),
        format!("{}\t5\ta\\tb", cid(1)),
        format!("{}\t3\tb.jpg", cid(2)),
        format!("{}\t5\tlink", cid(3)),
    ];
    assert_eq!(
        sandbox.ok(&["ls", &photos]).lines().collect::<Vec<_>>(),
        lines
    );

    let long = sandbox.ok(&["ls", "-l", "--headers", &photos]);
    assert!(
        long.starts_with("CID\tSize\tMode\tModified\tName\n"),
        "{long}"
    );
    assert!(
        long.contains(&format!(
            "{}\t3\t-rw-r-----\t2024-02-29T12:34:56Z\tb.jpg\n",
            cid(2)
        )),
        "{long}"
    );

    let bare = sandbox.ok(&["ls", "--size=false", "--resolve-type=false", &photos]);
    assert!(bare.contains(&format!("{}\tb.jpg\n", cid(2))), "{bare}");
    assert_eq!(
        sandbox
            .ok(&["ls", "--quiet", &photos])
            .lines()
            .collect::<Vec<_>>(),
        [cid(0), cid(1), cid(2), cid(3)]
    );

    // A complete sharded directory, and several directories of which one is missing.
    fs::create_dir(sandbox.path("large")).unwrap();
    for n in 0..600 {
        fs::write(sandbox.path(&format!("large/entry-{n:04}")), n.to_string()).unwrap();
    }
    let large = sandbox.ok(&[
        "add",
        "-q",
        "-r",
        "--max-directory-links",
        "64",
        "--max-hamt-fanout",
        "16",
        "large",
    ]);
    let large = large.trim_end();

    let listed = sandbox.json(&["ls", large]);
    let mut names: Vec<_> = listed["entries"]
        .as_array()
        .unwrap()
        .iter()
        .map(|e| e["name"].as_str().unwrap())
        .collect();
    assert!(!names.is_sorted(), "it is sharded");
    names.sort();
    assert_eq!(
        names,
        (0..600)
            .map(|n| format!("entry-{n:04}"))
            .collect::<Vec<_>>()
    );

    let (out, err) = sandbox.fails(&["ls", &photos, ABSENT, large]);
    assert!(
        out.starts_with(&format!("{photos}:\n")) && out.contains(&format!("\n\n{large}:\n")),
        "{out}"
    );
    assert!(err.contains(ABSENT) && err.contains("1 of 3"), "{err}");
    assert_eq!(out.lines().count(), 4 + 600 + 3);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn all_output_formats_agree() {
    let sandbox = Sandbox::new();
    let a = sandbox.added("a", "first");
    let b = sandbox.added("b", "second");
    let folder = sandbox
        .ok(&["add", "-Q", "-w", "a", "b"])
        .trim_end()
        .to_owned();

    let commands: [&[&str]; 10] = [
        &["id"],
        &["version"],
        &["add", "a", "b"],
        &["pin", "ls"],
        &["ls", &folder],
        &["stat", &a, &folder],
        &["config", "show"],
        &["refs", &folder],
        &["files", "stat", "/"],
        &["dag", "stat", &a, &b],
    ];
    for subcommand in commands {
        let format = |format: &str| sandbox.ok(&[subcommand, &["--format", format]].concat());
        let json: Value = serde_json::from_str(&format("json")).unwrap();
        let yaml: Value = serde_saphyr::from_str(&format("yaml"))
            .unwrap_or_else(|e| panic!("{subcommand:?}: {e}"));
        assert_eq!(yaml, json, "{subcommand:?}");
        assert!(
            !format("yaml").starts_with('{'),
            "{subcommand:?}: for people"
        );
        let table = format("table");
        assert!(
            table.lines().count() > 1 && !table.contains('\t'),
            "{subcommand:?}: {table}"
        );
    }

    let table = sandbox.ok(&["ls", &folder, "--format", "table"]);
    let lines: Vec<&str> = table.lines().collect();
    assert_eq!(
        lines[0].split_whitespace().collect::<Vec<_>>(),
        [
            "CID", "MODE", "MTIME", "NAME", "PATH", "SIZE", "TARGET", "TYPE"
        ]
    );
    let at = lines[0].find("NAME").unwrap();
    assert_eq!(
        (&lines[1][at..=at], &lines[2][at..=at], lines.len()),
        ("a", "b", 3),
        "{table}"
    );

    assert_eq!(
        sandbox.ok(&[
            "ls",
            sandbox.ok(&["files", "stat", "--hash", "/"]).trim_end(),
            "--format",
            "yaml"
        ]),
        "entries: []\n"
    );
}

/// Runs a command in the sandbox with `input` as standard input.
fn piped(sandbox: &Sandbox, args: &[&str], input: &str) -> Vec<u8> {
    let mut child = binary();
    child
        .current_dir(&sandbox.folder)
        .args(["--repo", "repo"])
        .args(args);
    let out = run_with_input(&mut child, input.as_bytes());
    assert!(out.status.success() && !out.stdout.is_empty(), "{args:?}");
    out.stdout
}

#[test]
fn missing_arguments_are_read_from_standard_input() {
    let sandbox = Sandbox::new();
    let text =
        |args: &[&str], input: &str| String::from_utf8(piped(&sandbox, args, input)).unwrap();
    let cid = text(&["add", "-Q"], "hello\n");
    assert_eq!(sandbox.ok(&["cat", cid.trim_end()]), "hello\n");

    let named = [("a", "first"), ("b", "second")].map(|(name, text)| sandbox.added(name, text));
    let folder = sandbox.ok(&["add", "-Q", "-w", "a", "b"]);
    let both = format!("{cid}\n{folder}");
    assert_eq!(text(&["refs"], &both).lines().collect::<Vec<_>>(), named);
    assert!(text(&["dag", "stat"], &both).contains("Unique Blocks: 4"));

    for subcommand in [
        &["resolve"][..],
        &["block", "get"],
        &["block", "stat"],
        &["dag", "get"],
        &["dag", "resolve"],
        &["dag", "export"],
        &["cid", "inspect"],
    ] {
        let named = sandbox
            .run(&[subcommand, &[cid.trim_end()]].concat())
            .stdout;
        assert!(piped(&sandbox, subcommand, &cid) == named, "{subcommand:?}");
    }
}

/// Their CIDs exceed the length limit of a request's URL.
#[test]
fn thousands_of_arguments_fit_one_command() {
    let sandbox = Sandbox::new();
    let cid = sandbox.added("a", "first");
    let many = |subcommand: &[&str]| {
        sandbox.ok(&[subcommand, vec![cid.as_str(); 2000].as_slice()].concat())
    };
    assert!(many(&["dag", "stat"]).contains("Unique Blocks: 1"));
    assert_eq!(many(&["refs"]), "");
    sandbox.ok(&["unpin", &cid]);
    assert!(many(&["block", "rm", "--force"]).starts_with(&format!("removed {cid}\n")));
}

#[test]
fn kubo_flags_are_accepted() {
    let sandbox = Sandbox::new();
    let cid = sandbox.added("a", "first");
    let plain = sandbox.ok(&["add", "-Q", "-w", "a"]);

    for flags in [
        &["-w=true"][..],
        &["--wrap-with-directory=true"],
        &["-w", "--only-hash=false", "--fast-provide-root=false"],
    ] {
        assert_eq!(
            sandbox.ok(&[&["add", "-Q"], flags, &["a"]].concat()),
            plain,
            "{flags:?}"
        );
    }
    assert_eq!(sandbox.ok(&["add", "-Q", "-rw=false", "a"]).trim_end(), cid);
    assert_eq!(
        sandbox.run(&["add", "-w=perhaps", "a"]).status.code(),
        Some(2)
    );

    let folder = plain.trim_end();
    assert_eq!(
        sandbox
            .ok(&["refs", "-r", "--max-depth=-1", folder])
            .trim_end(),
        cid
    );
    assert_eq!(
        sandbox
            .ok(&["resolve", "-r", &format!("{folder}/a")])
            .trim_end(),
        format!("/ipfs/{cid}")
    );

    assert_eq!(
        sandbox.ok(&["version", "-n"]).trim_end(),
        env!("CARGO_PKG_VERSION")
    );
    let id = sandbox.json(&["id"]);
    assert_eq!(
        sandbox.ok(&["id", "-f", "<id>\\n<aver>"]),
        format!(
            "{}\n{}\n",
            id["id"].as_str().unwrap(),
            id["agent_version"].as_str().unwrap()
        )
    );

    fs::write(
        sandbox.path("a.car"),
        sandbox.run(&["dag", "export", &cid]).stdout,
    )
    .unwrap();
    assert!(
        sandbox
            .ok(&["dag", "import", "--pin-roots", "a.car"])
            .contains(&cid)
    );
}

#[test]
fn a_repeated_path_is_added_once() {
    let sandbox = Sandbox::new();
    sandbox.added("a", "first");
    std::os::unix::fs::symlink("a", sandbox.path("link")).unwrap();
    let once = sandbox.ok(&["add", "-Q", "-w", "a"]);
    assert_eq!(sandbox.ok(&["add", "-Q", "-w", "a", "./a"]), once);
    for flag in ["--dereference-args", "--dereference-symlinks"] {
        assert_eq!(
            sandbox.ok(&["add", "-Q", "-w", flag, "a", "link"]),
            once,
            "{flag}"
        );
    }
    assert_ne!(sandbox.ok(&["add", "-Q", "-w", "a", "link"]), once);
}

#[test]
fn verbose_output_names_results() {
    let sandbox = Sandbox::new();
    let stderr = |args: &[&str]| String::from_utf8(sandbox.run(args).stderr).unwrap();
    assert_eq!(stderr(&["id"]), "");
    let verbose = stderr(&["id", "--verbose"]);
    assert!(
        verbose.contains("opening the repo in this process") && verbose.contains("/api/v0/id"),
        "{verbose}"
    );
}

#[test]
fn comma_separated_options_work() {
    let sandbox = Sandbox::new();
    let a = sandbox.added("a", "first");
    let b = sandbox.added("b", "second");

    assert_eq!(
        sandbox.ok(&["ipfs", "add", "-q", "a,b", "--parallel"]),
        format!("{a}\n{b}\n")
    );
    sandbox.ok(&[
        "ipfs",
        "get",
        &format!("{a},{b}"),
        "--parallel",
        "--output-dir",
        "downloads",
    ]);
    assert_eq!(
        fs::read_to_string(sandbox.path(&format!("downloads/{b}"))).unwrap(),
        "second"
    );

    sandbox.ok(&["unpin", &a, &b]);
    assert_eq!(sandbox.json(&["list-pins"])["pins"], json!([]));
    let pinned = sandbox.json(&[
        "ipfs",
        "pin",
        &format!("{a},{b}"),
        "--parallel",
        "--pin-action",
        "add",
    ]);
    assert_eq!(pinned["pins"].as_array().unwrap().len(), 2);
    sandbox.ok(&["ipfs", "pin", "--pin-action=rm", &format!("{a},{b}")]);
    assert_eq!(sandbox.json(&["list-pins"])["pins"], json!([]));

    let out = sandbox.run(&["ipfs", "no-such-subcommand"]);
    assert_eq!(out.status.code(), Some(2));

    // Options before the command, and a surplus argument.
    assert_eq!(
        sandbox.ok(&["ipfs", "--quiet", "add", "a"]),
        format!("{a}\n")
    );
    assert_eq!(
        sandbox.run(&["ipfs", "ipfs", "add", "a"]).status.code(),
        Some(1)
    );
}

#[test]
fn big_blocks_are_stored_and_exchanged_on_request() {
    let sandbox = Sandbox::new();
    let start = |repo: &str| Daemon::start(&sandbox.path(repo), &Start::in_namespace("blocks"));
    let here = start("repo");
    let there = start("other");
    fs::write(sandbox.path("large"), vec![3; 3 << 20]).unwrap();
    fs::write(sandbox.path("too-large"), vec![3; (4 << 20) + 1]).unwrap();

    let (_, text) = sandbox.fails(&["block", "put", "large"]);
    assert!(
        text.contains("3145728 bytes") && text.contains("--allow-big-block"),
        "{text}"
    );
    let cid = sandbox
        .ok(&["block", "put", "--allow-big-block", "large"])
        .trim()
        .to_owned();
    let (_, text) = sandbox.fails(&["block", "put", "--allow-big-block", "too-large"]);
    assert!(text.contains("over the limit of 4194304 bytes"), "{text}");

    // CAR archives too.
    let archive = here.ok(&["dag", "export", &cid]);
    fs::write(sandbox.path("large.car"), archive).unwrap();
    let (_, text) = sandbox.fails(&["dag", "import", "large.car"]);
    assert!(text.contains("--allow-big-block"), "{text}");
    sandbox.ok(&["dag", "import", "--allow-big-block", "large.car"]);

    // Twice as much as a peer may send unasked.
    there.ok(&["connect", &here.address()]);
    assert_eq!(there.ok(&["cat", &cid]), vec![3; 3 << 20]);

    let more: Vec<String> = (4..8u8)
        .map(|n| {
            fs::write(sandbox.path("large"), vec![n; 3 << 20]).unwrap();
            sandbox
                .ok(&["block", "put", "--allow-big-block", "large"])
                .trim()
                .to_owned()
        })
        .collect();
    for cid in &more {
        assert_eq!(there.ok(&["block", "get", cid]).len(), 3 << 20);
    }

    here.stop();
    there.stop();
}

#[test]
fn get_replaces_links_and_puts_archives_into_folders() {
    let sandbox = Sandbox::new();
    fs::create_dir(sandbox.path("site")).unwrap();
    for target in ["v1", "v2"] {
        let _ = fs::remove_file(sandbox.path("site/latest"));
        std::os::unix::fs::symlink(target, sandbox.path("site/latest")).unwrap();
        let cid = sandbox
            .ok(&["add", "-r", "--quieter", "site"])
            .trim_end()
            .to_owned();
        sandbox.ok(&["get", &cid, "-o", "out"]);
        assert_eq!(
            fs::read_link(sandbox.path("out/latest")).unwrap(),
            Path::new(target)
        );

        for folder in ["out/", "."] {
            sandbox.ok(&["get", "--archive", &cid, "-o", folder]);
            assert!(
                sandbox.path(folder).join(format!("{cid}.tar")).is_file(),
                "{folder}"
            );
        }
    }
}

#[test]
fn a_link_to_a_pipe_of_the_shell_is_not_added_in_place_of_its_content() {
    let sandbox = Sandbox::new();
    let mut add = binary();
    add.current_dir(&sandbox.folder)
        .args(["--repo", "repo", "add", "/dev/stdin"])
        .stdin(Stdio::piped());
    let printed = String::from_utf8(add.output().unwrap().stderr).unwrap();
    assert!(printed.contains("pass `-`"), "{printed}");
}

#[test]
fn dag_put_reads_bytes_with_padding() {
    let sandbox = Sandbox::new();
    fs::write(sandbox.path("padded"), r#"{"/":{"bytes":"aGk="}}"#).unwrap();
    let kubos = "bafyreibfdiacbdyuduorwqv4nmv6khh4lvzus2ypopx7hk3hre7j6poofa";
    assert_eq!(sandbox.ok(&["dag", "put", "padded"]).trim_end(), kubos);
}
