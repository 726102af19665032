//! What the audit log keeps, and what its lines name.

use std::{fs, io::Write};

use serde_json::{Value, json};

use super::{call, start, token};
use crate::common::{ABSENT, Daemon, FORM, form, http};

/// The last line so far. Lines of `admin` routes are written before their replies, with all earlier
/// ones.
fn last_line(daemon: &Daemon) -> String {
    call(daemon, "", "POST /api/v2/cache/clear", "");
    let log = fs::read_to_string(daemon.repo.join("audit.log")).unwrap();
    format!("{}\n", log.lines().nth_back(1).unwrap())
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_flood_displaces_only_the_lines_of_its_own_token() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path(), &[]);
    let [admin, write] = ["admin", "write"].map(|scope| token(&daemon, scope));
    call(
        &daemon,
        &admin,
        "POST /api/v0/files/mkdir?arg=/evidence",
        "",
    );

    let args = format!("arg=/{}&", "x".repeat(199)).repeat(16);
    let mut flood = String::new();
    for (route, status) in [("files/rm?force=true&", 200), ("bootstrap/rm?", 403)] {
        assert_eq!(
            call(&daemon, &write, &format!("POST /api/v0/{route}{args}"), "").0,
            status
        );
        flood += &last_line(&daemon);
    }

    // Copies of these lines stand for 30,000 more requests. Each round rotates the log.
    let flood = flood.repeat((16 << 20) / flood.len() + 1);
    for _ in 0..6 {
        let mut log = fs::OpenOptions::new()
            .append(true)
            .open(daemon.repo.join("audit.log"))
            .unwrap();
        log.write_all(flood.as_bytes()).unwrap();
        call(&daemon, "", "POST /api/v2/cache/clear", "");
    }

    let kept = daemon.repo.join("audit");
    let count = |file: &str, word: &str| {
        fs::read_to_string(kept.join(file))
            .unwrap()
            .matches(word)
            .count()
    };
    assert_eq!(
        [
            count("token-admin.log", "/evidence"),
            count("no-token.log", "/auth/tokens")
        ],
        [1, 2]
    );

    let bytes: u64 = fs::read_dir(&kept)
        .unwrap()
        .map(|file| file.unwrap().metadata().unwrap().len())
        .sum();
    assert!((4 << 20..9 << 20).contains(&bytes), "{bytes}");
    assert!(daemon.repo.join("audit.log.4").exists() && !daemon.repo.join("audit.log.5").exists());
}

#[test]
fn lines_name_their_subjects() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path(), &[]);
    let admin = token(&daemon, "admin");
    let last = || serde_json::from_str::<Value>(&last_line(&daemon)).unwrap();

    let subject = |path: &str, body: &str| {
        call(&daemon, &admin, &format!("POST {path}"), body);
        last()["subject"].take()
    };

    for (path, body) in [
        (
            "/api/v2/cluster/pins/rm",
            json!({"cids": [], "all": true, "owner": "pinning:ann"}),
        ),
        (
            "/api/v2/cluster/pins/update",
            json!({"from": "a", "to": "b"}),
        ),
        (
            "/api/v2/cluster/pins/import",
            json!({"pins": [{"cid": ABSENT}]}),
        ),
        (
            "/api/v2/registry/push",
            json!({"kind": "model", "content": "a", "version": {"name": "net"}}),
        ),
        (
            "/api/v2/registry/rm",
            json!({"kind": "model", "reference": "net@1"}),
        ),
        (
            "/api/v2/jobs/submit",
            json!({"over": "a", "stages": [{"program": "b"}]}),
        ),
        ("/pinning/pins", json!({"cid": ABSENT})),
    ] {
        assert_eq!(subject(path, &body.to_string()), body);
    }

    let records = json!({"records": [{"cid": ABSENT, "title": "Salaries"}]});
    assert_eq!(
        subject("/api/v2/meta", &records.to_string()),
        json!({"records": [{"cid": ABSENT}]})
    );
    assert_eq!(
        subject("/api/v0/name/publish?arg=a&k=site", ""),
        json!({"arg": ["a"], "key": "site"})
    );
    assert_eq!(
        subject("/api/v0/pin/remote/rm?service=s&cid=a&cid=b", ""),
        json!({"service": "s", "cid": ["a", "b"]})
    );

    http(
        &daemon,
        "POST /api/v0/pin/rm?arg=a",
        &[FORM],
        form("stdin", b"b\n"),
    );
    assert_eq!(last()["subject"], json!({"arg": ["a", "b"]}));

    call(
        &daemon,
        &admin,
        &format!("DELETE /pinning/pins/{}", "x".repeat(5_000)),
        "",
    );
    assert_eq!(last()["path"].as_str().unwrap().len(), 200);
}
