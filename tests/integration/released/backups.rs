//! What a release has saved by `cluster backup` and `repo export` comes back in today's build.

use std::{fs, process::Output};

use serde_json::{Value, json};

use super::{Mixed, eventually_includes, unpacked};
use crate::common::{Daemon, Start, binary_path, program, text_at};

/// The command line of one build, on a repo in the test's folder.
struct Shell<'a> {
    mixed: &'a Mixed,
    program: &'a str,
    repo: &'a str,
}

impl Shell<'_> {
    fn run(&self, line: &str) -> Output {
        program(self.program)
            .current_dir(self.mixed.dir.path())
            .args(["--repo", self.repo, "--format", "json"])
            .args(line.split(' '))
            .output()
            .unwrap()
    }

    fn has(&self, command: &str) -> bool {
        self.run(&format!("{command} --help")).status.success()
    }

    fn ok(&self, line: &str) -> Vec<u8> {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        output.stdout
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_slice(&self.ok(line)).unwrap()
    }

    /// Adds a file that contains its own name.
    fn add(&self, name: &str, is_pinned: bool) -> String {
        fs::write(self.mixed.dir.path().join(name), name).unwrap();
        text_at(&self.json(&format!("add --pin={is_pinned} {name}")), "cid")
    }
}

#[test]
#[ignore = "needs a release's binary; tests/rigs/released.sh runs it"]
fn backups_of_a_released_build_restore() {
    let mixed = Mixed::new();
    let old = Shell {
        mixed: &mixed,
        program: &mixed.released,
        repo: "old",
    };
    let has_backup = old.has("cluster backup");
    let has_datasets = old.has("dataset");

    let daemon = mixed.start(old.repo, true, None);
    let mut files = vec![("own", old.add("own", true))];
    let mut pins = Vec::new();
    if has_backup {
        old.ok("cluster init");
        let cid = old.add("of-the-cluster", false);
        old.ok(&format!("cluster pin add {cid} --wait"));
        pins.push(cid.clone());
        files.push(("of-the-cluster", cid));
    }

    let mut versions = Vec::new();
    if has_datasets {
        for name in ["first", "second"] {
            let cid = old.add(name, false);
            let pushed = old.json(&format!("dataset push weather {cid} --alias {name}"));
            let version =
                json!({"version": pushed["version"], "id": pushed["id"], "aliases": [name]});
            versions.insert(0, version);
            files.push((name, cid));
        }
    }

    if has_backup {
        old.ok("cluster backup monday.cluster");
    }
    old.ok("repo export monday.export");
    fs::remove_dir_all(daemon.kill()).unwrap();

    let new = Shell {
        mixed: &mixed,
        program: &binary_path(),
        repo: "new",
    };
    if has_backup {
        new.ok("cluster restore monday.cluster");
    }
    let _daemon = mixed.start(new.repo, false, None);
    new.ok("repo import monday.export");

    let shows = |line: &str, expected: Value| {
        eventually_includes(line, &expected, || new.run(line));
    };
    for cid in &pins {
        shows(&format!("cluster pin status {cid}"), json!({"complete": 1}));
    }
    // The exports of 761b6a5 have the files of versions, but not their records.
    if mixed.dir.path().join("monday.export/state.bin").exists() {
        shows("dataset log weather", json!({"versions": versions}));
    }

    new.ok("repo gc");
    for (content, cid) in &files {
        assert_eq!(new.ok(&format!("--offline cat {cid}")), content.as_bytes());
    }
}

#[test]
fn a_released_backup_with_content_verifies_and_restores() {
    let Some((dir, expected)) = unpacked("25a2ea12", &["backup"]) else {
        return;
    };
    let answers = &expected["answers"];
    let backup = dir.path().join("backup").display().to_string();
    let master = Daemon::found(&dir.path().join("new"), &Start::in_namespace("restored"));

    assert_eq!(
        master.json(&["cluster", "backups", "verify", &backup]),
        json!({"backups": 1, "bytes": 130_735, "damaged": [], "incomplete": []})
    );
    let restored = master.json(&["cluster", "restore", "--with-content", &backup]);
    assert_eq!(restored["content"]["missing"], json!([]));
    assert_eq!(restored["content"]["tokens"], json!(["app"]));

    for (member, line) in [("m1", "dataset log weather"), ("m3", "model log forecast")] {
        let args: Vec<_> = line.split(' ').chain(["--format", "json"]).collect();
        let expected = &answers[format!("{member} {line}")];
        eventually_includes(line, expected, || master.run(&args));
    }

    // In another cluster, the restoring master becomes the author of the records.
    let mut found = answers["m1 meta query tag=report"].clone();
    found["records"][0]["author"] = master.peer.as_str().into();
    eventually_includes("the record", &found, || {
        master.run(&["meta", "query", "tag=report", "--format", "json"])
    });

    // The other pins belong to a job, and have expired by now.
    let released = answers["m1 cluster pin ls"]["pins"].as_array().unwrap();
    let lasting = released.iter().filter(|pin| pin["expires_ms"].is_null());
    let listed = master.json(&["cluster", "pin", "ls"]);
    master.ok(&["repo", "gc"]);
    for pin in lasting {
        let keys = ["cid", "name", "labels", "owner"];
        let is_same = |found: &Value| keys.iter().all(|key| found[key] == pin[key]);
        assert!(
            listed["pins"].as_array().unwrap().iter().any(is_same),
            "{pin}"
        );
        master.ok(&["--offline", "dag", "export", &text_at(pin, "cid")]);
    }
}
