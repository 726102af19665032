//! Uploads that read and send only what has changed. Those through a small node are in
//! `pinning/streaming.rs`.
#![cfg(target_os = "linux")]

mod edits;
pub mod observe;
mod writers;

use std::{fs, path::PathBuf, process::Command};

use serde_json::{Value, json};

use self::observe::{Proxy, Reads, settle};
use crate::common::{Daemon, JSON, Start, binary, folder_on_disk, http};

/// A daemon, a folder of files, and a cache of its own.
struct Site {
    daemon: Daemon,
    files: PathBuf,
    cache: PathBuf,
    folder: tempfile::TempDir,
}

impl Site {
    fn new() -> Site {
        let folder = folder_on_disk();
        let files = folder.path().join("files");
        fs::create_dir(&files).unwrap();
        for (name, seed, length) in [("a", 1, 600_000), ("b", 2, 600_000), ("c", 3, 100)] {
            fs::write(files.join(name), noise(seed, length)).unwrap();
        }

        let daemon = Daemon::start(&folder.path().join("repo"), &Start::default());
        settle(&files);
        Site {
            daemon,
            files,
            cache: folder.path().join("cache"),
            folder,
        }
    }

    /// A command for the daemon at `api`, or else for that of the repo.
    fn command(&self, api: Option<&str>, line: &str) -> Command {
        let mut command = binary();
        match api {
            Some(api) => command.args(["--api-url", api]),
            None => command.arg("--repo").arg(&self.daemon.repo),
        };
        command
            .args(line.split_whitespace())
            .args(["--format", "json"]);
        command
            .env("XDG_CACHE_HOME", &self.cache)
            .current_dir(self.folder.path());
        command
    }

    fn run(&self, api: Option<&str>, line: &str) -> Value {
        let out = self.command(api, line).output().unwrap();
        assert!(
            out.status.success(),
            "{line}: {}",
            String::from_utf8_lossy(&out.stderr)
        );
        serde_json::from_slice(&out.stdout).unwrap()
    }

    /// The files that a command opens, separated by spaces.
    fn opened_by(&self, api: Option<&str>, line: &str) -> String {
        let reads = Reads::watch(&self.files);
        self.run(api, line);
        reads.names()
    }

    /// Checks that the daemon has every block of a fresh add, and returns its result.
    fn assert_stored(&self, options: &str) -> Value {
        let fresh = self.run(None, &format!("add -rn {options} files"));
        self.daemon
            .ok(&["--offline", "dag", "export", fresh["cid"].as_str().unwrap()]);
        fresh
    }

    fn cache_files(&self) -> Vec<PathBuf> {
        self.cache
            .join("ipfs_kit/files")
            .read_dir()
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .collect()
    }
}

/// Bytes in which no chunk repeats.
pub fn noise(seed: u64, length: usize) -> Vec<u8> {
    let pieces = (0..length.div_ceil(512) as u64)
        .map(|at| [seed.to_le_bytes(), at.to_le_bytes()].concat().repeat(32));
    let mut bytes = pieces.collect::<Vec<_>>().concat();
    bytes.truncate(length);
    bytes
}

#[test]
fn only_changed_files_are_read() {
    let site = Site::new();
    assert_eq!(site.opened_by(None, "dataset push pets files"), "a b c");

    let lines = [
        "dataset push pets files",
        "model push net files",
        "add -r --incremental files",
        "job run hash --over files",
    ];
    for (seed, line) in (10..).zip(lines) {
        fs::write(site.files.join("b"), noise(seed, 600_000)).unwrap();
        settle(&site.files);

        assert_eq!(site.opened_by(None, line), "b", "{line}");
        site.assert_stored("");
        assert_eq!(site.opened_by(None, line), "", "{line}");
        assert_eq!(
            site.opened_by(None, &format!("{line} --rehash")),
            "a b c",
            "{line}"
        );
    }
}

#[test]
fn a_remote_node_gets_only_what_it_lacks_also_after_a_collection() {
    let site = Site::new();
    let proxy = Proxy::start(&site.daemon);
    let line = "add -r --incremental --no-pin files";

    // Without a cache too.
    site.run(None, "add files/a");
    site.run(Some(&proxy.api), line);
    assert!((600_000..650_000).contains(&proxy.take_sent()));

    fs::write(site.files.join("b"), noise(2, 600_001)).unwrap();
    settle(&site.files);
    assert_eq!(site.opened_by(Some(&proxy.api), line), "b");
    assert!(proxy.take_sent() < 100_000);

    // One leaf is missing below a root that is there.
    let root = site.assert_stored("");
    let leaves = site
        .daemon
        .ok(&["refs", &format!("{}/b", root["cid"].as_str().unwrap())]);
    site.daemon.ok(&[
        "block",
        "rm",
        str::from_utf8(&leaves).unwrap().lines().next().unwrap(),
    ]);
    assert_eq!(site.opened_by(Some(&proxy.api), line), "b");
    site.assert_stored("");

    site.daemon.ok(&["repo", "gc"]);
    assert_eq!(site.opened_by(Some(&proxy.api), line), "b c");
    site.assert_stored("");
}

#[test]
fn a_collection_during_an_upload_leaves_what_it_reuses() {
    let site = Site::new();
    let proxy = Proxy::start(&site.daemon);
    site.run(None, "add --no-pin files/a");

    let line = "add -r --incremental --pin-name kept --to-files /copy files";
    let upload = proxy.pause_after(100_000, site.command(Some(&proxy.api), line));
    site.daemon.ok(&["repo", "gc"]);
    proxy.resume();
    assert!(upload.wait_with_output().unwrap().status.success());

    assert_eq!(
        site.daemon.ok(&["--offline", "files", "read", "/copy/c"]),
        noise(3, 100)
    );
    site.daemon.ok(&["files", "rm", "-r", "/copy"]);
    site.daemon.ok(&["repo", "gc"]);
    site.assert_stored("");
}

#[test]
fn a_file_that_changes_during_the_upload_is_an_error() {
    let site = Site::new();
    let proxy = Proxy::start(&site.daemon);
    fs::write(site.files.join("c"), noise(3, 200_000)).unwrap();

    // The leaves of `b` are asked for after `c`.
    let upload = proxy.pause_after(
        100_000,
        site.command(Some(&proxy.api), "dataset push pets files"),
    );
    fs::write(site.files.join("b"), noise(9, 600_000)).unwrap();
    proxy.resume();

    let out = upload.wait_with_output().unwrap();
    let printed = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
    assert!(
        !out.status.success()
            && printed.contains("files/b: the file has changed during the upload"),
        "{printed}"
    );
    assert_eq!(site.run(None, "dataset ls")["versions"], json!([]));
}

#[test]
fn a_bad_cache_only_costs_time_and_a_full_one_is_trimmed() {
    let site = Site::new();
    let line = "add -r --incremental files";
    let first = site.run(None, line);

    let file = site.cache_files().remove(0);
    let mut damaged = fs::read(&file).unwrap();
    damaged[120] ^= 1;
    for bytes in [&damaged[..], &damaged[..50], &[]] {
        fs::write(&file, bytes).unwrap();
        assert_eq!(site.opened_by(None, line), "a b c");
        assert_eq!(site.run(None, line), first);
    }

    for number in 0..300 {
        fs::write(file.with_file_name(format!("{number:032}")), "old").unwrap();
    }
    site.run(None, line);
    assert_eq!(site.cache_files().len(), 256);
    assert_eq!(site.opened_by(None, line), "");

    fs::remove_dir_all(&site.cache).unwrap();
    fs::write(&site.cache, "no folder").unwrap();
    assert_eq!(site.run(None, line), first);
}

#[test]
fn an_upload_takes_no_other_block_for_a_wanted_one() {
    let site = Site::new();
    let root = site.run(None, "add -n files/c")["cid"]
        .as_str()
        .unwrap()
        .to_owned();
    let other = site.run(None, "add --no-pin files/a");
    let car = site
        .daemon
        .ok(&["dag", "export", other["cid"].as_str().unwrap()]);

    let begin = format!("POST /api/v1/uploads?arg={root}");
    let (.., reply) = http(&site.daemon, &begin, &[JSON], "{}");
    let reply: Value = serde_json::from_str(&reply).unwrap();
    assert_eq!(reply["wanted"], json!([root]));

    let request = format!(
        "POST /api/v1/uploads/blocks?id={}",
        reply["id"].as_str().unwrap()
    );
    assert!(
        http(&site.daemon, &request, &[], car)
            .2
            .contains("lacks the wanted block")
    );
    assert!(
        http(&site.daemon, &request, &[], "")
            .2
            .contains("has ended")
    );
    assert!(!site.run(None, "pin ls").to_string().contains(&root));
}
