//! Cluster pins of several users, and the removal of members.

use std::{
    io::Write,
    net::TcpStream,
    path::Path,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use ipfs_kit_base::time;

use crate::common::{
    ABSENT, Daemon, JSON, Start, http, http_json, noise, sample_until, text, until, write_file,
};

/// A master and its workers, all alive.
fn cluster<const WORKERS: usize>(folder: &Path) -> (Daemon, [Daemon; WORKERS]) {
    let master = Daemon::found(&folder.join("master"), &Start::default());
    let workers = std::array::from_fn(|n| {
        let repo = folder.join(format!("worker-{n}"));
        master.admit(&repo, "worker", Start::default())
    });
    master.status_when("all members are alive", |status| {
        let members = status["members"].as_array().unwrap();
        members.iter().filter(|it| it["state"] == "alive").count() == WORKERS + 1
    });
    (master, workers)
}

/// Stores content on a member, without a pin.
fn store(member: &Daemon, content: impl AsRef<[u8]>) -> String {
    let file = write_file(&member.repo.with_file_name("file"), content);
    text(&member.json(&["add", "--no-pin", &file])["cid"])
}

/// Runs `cluster pin LINE`, and returns what it prints on both streams.
#[track_caller]
fn pin(member: &Daemon, line: &str) -> String {
    let line = format!("cluster pin {line}");
    let output = member.run(&Vec::from_iter(line.split_whitespace()));
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

fn status(member: &Daemon, cid: &str) -> Value {
    member.json(&["cluster", "pin", "status", cid])
}

/// The pins of a CID in the whole list.
fn pins(member: &Daemon, cid: &str) -> Vec<Value> {
    let listed = member.json(&["cluster", "pin", "ls"]);
    let all = listed["pins"].as_array().unwrap().iter();
    all.filter(|pin| pin["cid"] == cid).cloned().collect()
}

/// The sorted names of a CID's pins; empty for a pin without one.
fn names(member: &Daemon, cid: &str) -> Vec<String> {
    let name = |pin: &Value| pin["name"].as_str().unwrap_or_default().to_owned();
    let mut names = Vec::from_iter(pins(member, cid).iter().map(name));
    names.sort();
    names
}

fn post(member: &Daemon, route: &str, body: Value) -> u16 {
    http(member, &format!("POST {route}"), &[JSON], body.to_string()).0
}

#[test]
fn a_pin_outlasts_whatever_a_colleague_does_with_another() {
    let folder = tempfile::tempdir().unwrap();
    let (ann, [bob]) = cluster(folder.path());
    let [renamed, removed, expired, weakened] = ["a", "b", "c", "d"].map(|it| store(&ann, it));

    pin(&ann, &format!("add {renamed} --name contracts"));
    pin(&bob, &format!("add {renamed} --name scratch"));
    pin(&bob, &format!("rm {renamed} --name scratch"));
    assert_eq!(names(&ann, &renamed), ["contracts"]);

    let file = write_file(&folder.path().join("equal"), "a");
    bob.json(&["add", "--cluster", "--name", "upload", &file]);
    assert_eq!(names(&ann, &renamed), ["contracts", "upload"]);

    pin(&ann, &format!("add {removed} --name legal"));
    pin(&bob, &format!("add {removed}"));
    pin(&bob, &format!("rm {removed}"));
    assert_eq!(names(&ann, &removed), ["legal"]);

    pin(&ann, &format!("add {expired}"));
    pin(&bob, &format!("add {expired} --expire-in 1ms"));
    until("the short pin has expired", || {
        let pins = pins(&ann, &expired);
        pins.iter().all(|pin| pin["expires_ms"].is_null())
    });
    assert_eq!(names(&ann, &expired), [""]);

    pin(&ann, &format!("add {weakened} --copies 3"));
    pin(&bob, &format!("add {weakened}"));
    assert_eq!(status(&ann, &weakened)["target"], 3);
}

#[test]
fn the_pin_of_another_member_or_token_is_removed_only_by_name_or_with_all() {
    let folder = tempfile::tempdir().unwrap();
    let (ann, [bob]) = cluster(folder.path());
    let cid = store(&ann, "evidence");
    pin(&ann, &format!("add {cid} --name legal --wait"));

    let refusal = bob.fails_line(&format!("cluster pin rm {cid}"));
    for command in [
        format!("rm {cid} --name legal`"),
        format!("rm {cid} --all`"),
    ] {
        assert!(refusal.contains(&command), "{refusal}");
    }
    bob.fails_line(&format!("cluster pin update {cid} {ABSENT}"));
    let kubo_style = format!("POST /api/v0/cluster/pin/rm?arg={cid}");
    assert_ne!(http(&bob, &kubo_style, &[], "").0, 200);

    // A token is an author of its own, even on the member that made the pin.
    let token = text(&ann.json_line("auth create ci --scope write")["token"]);
    let bearer = format!("Bearer {token}");
    let as_token = |route: &str| {
        let headers = [JSON, ("authorization", bearer.as_str())];
        let body = json!({"cids": [cid]}).to_string();
        http(&ann, &format!("POST {route}"), &headers, body).0
    };
    assert_eq!(as_token("/api/v2/cluster/pins/rm"), 409);
    assert_eq!(as_token("/api/v2/cluster/pins"), 200);
    assert_eq!(names(&ann, &cid), ["", "legal"]);

    pin(&bob, &format!("rm {cid} --name legal"));
    assert_eq!(names(&ann, &cid), [""]);
    pin(&bob, &format!("rm {cid} --all"));
    assert!(pins(&ann, &cid).is_empty());

    // The last removal is the token's pin, but that is not the one that Ann misses.
    pin(&ann, &format!("restore {cid}"));
    let restored = pins(&ann, &cid);
    let legal = restored.iter().find(|pin| pin["name"] == "legal").unwrap();
    assert_eq!(legal["author"], format!("member:{}", ann.peer));
}

#[test]
fn only_an_update_renames_shortens_or_weakens_ones_own_pin() {
    let folder = tempfile::tempdir().unwrap();
    let (master, []) = cluster(folder.path());
    let cid = store(&master, "report");
    pin(&master, &format!("add {cid} --name report --copies 3"));

    let line = format!("add {cid} --name report --copies 1 --expire-in 1h");
    let note = pin(&master, &line);
    assert_eq!(status(&master, &cid)["target"], 3);
    assert!(pins(&master, &cid)[0]["expires_ms"].is_null());
    assert!(note.contains(&format!("pin update {cid}")), "{note}");

    let line = format!("update {cid} --rename draft --copies 1 --expire-in 1h --label k=v");
    pin(&master, &line);
    let [updated] = <[Value; 1]>::try_from(pins(&master, &cid)).unwrap();
    assert_eq!(
        [&updated["name"], &updated["target"], &updated["labels"]],
        [&json!("draft"), &json!(1), &json!({"k": "v"})]
    );
    assert!(updated["expires_ms"].is_u64());

    let line = format!("update {cid} --default-copies --expire-in never");
    pin(&master, &line);
    let updated = &pins(&master, &cid)[0];
    assert_eq!(updated["target"], 2);
    assert!(updated["expires_ms"].is_null() && updated["name"] == "draft");
}

#[test]
fn a_removal_takes_one_pin_and_only_as_it_was_listed() {
    let folder = tempfile::tempdir().unwrap();
    let (master, []) = cluster(folder.path());
    let cid = store(&master, "shared");
    pin(&master, &format!("add {cid} --name keep"));
    pin(&master, &format!("add {cid} --name share --expire-in 1h"));

    let refusal = master.fails_line(&format!("cluster pin rm {cid}"));
    assert!(refusal.contains("has 2 pins"), "{refusal}");
    assert_eq!(master.text(&["cluster", "pin", "ls"]), format!("{cid}\n"));

    let removal = || {
        let listed = pins(&master, &cid);
        let share = listed.iter().find(|pin| pin["name"] == "share").unwrap();
        json!({"cids": [cid], "revision": share["revision"]})
    };
    let outdated = removal();
    pin(&master, &format!("add {cid} --name share"));
    assert_eq!(post(&master, "/api/v2/cluster/pins/rm", outdated), 409);
    assert_eq!(post(&master, "/api/v2/cluster/pins/rm", removal()), 200);
    assert_eq!(names(&master, &cid), ["keep"]);
}

#[test]
fn an_import_refuses_unknown_keys_and_takes_every_listed_pin() {
    let folder = tempfile::tempdir().unwrap();
    let (master, []) = cluster(folder.path());
    let cid = store(&master, "imported");
    let import = |pins: Value| {
        let file = write_file(&folder.path().join("pins.json"), pins.to_string());
        format!("cluster pin import {file}")
    };

    for key in ["Name", "expires"] {
        let refusal = master.fails_line(&import(json!({"cid": cid, key: "x"})));
        assert!(refusal.contains(&format!("key `{key}`")), "{refusal}");
    }
    assert!(pins(&master, &cid).is_empty());

    pin(&master, &format!("add {cid} --name brief --expire-in 1h"));
    pin(&master, &format!("add {cid} --name lasting"));
    let exported = master.json(&["cluster", "pin", "ls"]);
    pin(&master, &format!("rm {cid} --all"));
    master.json_line(&import(exported));
    assert_eq!(names(&master, &cid), ["brief", "lasting"]);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn content_survives_its_sender_once_the_command_has_returned() {
    for uses_add in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let (master, [sender]) = cluster(folder.path());
        let content = noise(7, 30 << 20);

        let cid = if uses_add {
            let file = write_file(&folder.path().join("file"), &content);
            text(&sender.json(&["add", "--cluster", &file])["cid"])
        } else {
            let cid = store(&sender, &content);
            pin(&sender, &format!("add {cid} --wait"));
            cid
        };
        sender.kill();
        assert!(master.ok(&["--offline", "cat", &cid]) == content);
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_wait_has_a_live_member_stand_in_for_a_holder_that_is_down() {
    let folder = tempfile::tempdir().unwrap();
    let (master, [sender, down]) = cluster(folder.path());
    let cid = store(&sender, "first");
    pin(&sender, &format!("add {cid} --wait"));
    down.kill();

    let cid = store(&sender, "second");
    let printed = pin(&sender, &format!("add {cid} --wait"));
    assert!(printed.contains("2 of 2 copies"), "{printed}");
    assert_eq!(names(&master, &cid), [""]);

    // With one live member, one copy is all that a wait can get.
    sender.kill();
    assert_eq!(master.ok(&["--offline", "cat", &cid]), b"second");
    let cid = store(&master, "third");
    let printed = pin(&master, &format!("add {cid} --wait"));
    assert!(printed.contains("has only 1 of 2 copies"), "{printed}");
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn the_lease_of_a_wait_would_keep_a_removed_pin_only_briefly() {
    let folder = tempfile::tempdir().unwrap();
    let (master, [_worker, down]) = cluster(folder.path());
    let cid = store(&master, "content");
    pin(&master, &format!("add {cid} --copies 3 --wait"));
    down.kill();
    let cid = store(&master, "other content");
    pin(&master, &format!("add {cid} --copies 3"));

    // Each wait has its lease for some seconds, and is abandoned when the next one begins.
    let route = format!("GET /api/v2/cluster/pins/status?cid={cid}");
    let mut waiting: Option<(Instant, TcpStream)> = None;
    let mut lease = None;
    sample_until("a wait asks for a substitute", || {
        waiting.take_if(|(began, _)| began.elapsed() > Duration::from_secs(10));
        waiting.get_or_insert_with(|| {
            let mut stream = master.connect();
            let head = format!("{route}&wait_ms=20000 HTTP/1.1\r\nHost: localhost\r\n\r\n");
            stream.write_all(head.as_bytes()).unwrap();
            (time::now(), stream)
        });

        let entries = http_json(&master, &route, "")["entries"].take();
        let mut entries = entries.as_array().unwrap().iter();
        lease = entries.find(|it| it["owner"].is_string()).cloned();
        lease.is_some()
    });

    let lease = lease.unwrap();
    let time = |key: &str| lease[key].as_u64().unwrap();
    assert!(time("expires_ms") - time("created_ms") < 120_000, "{lease}");
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_lost_member_with_the_only_copy_is_removed_only_by_force() {
    let folder = tempfile::tempdir().unwrap();
    let (master, [worker]) = cluster(folder.path());
    let cid = store(&worker, "only here");
    pin(&worker, &format!("add {cid} --copies 1 --wait"));

    let peer = worker.peer.clone();
    worker.kill();
    master.status_when("the worker is lost", |status| {
        let mut members = status["members"].as_array().unwrap().iter();
        members.any(|member| member["state"] == "lost")
    });

    let refusal = master.fails(&["cluster", "rm", &peer]);
    assert!(refusal.contains(&cid), "{refusal}");
    master.json(&["cluster", "rm", "--force", &peer]);
}

#[test]
fn a_member_cannot_be_banned_and_a_stopped_leecher_is_removed_without_force() {
    let folder = tempfile::tempdir().unwrap();
    let (master, [worker]) = cluster(folder.path());
    let repo = folder.path().join("leecher");
    let leecher = master.admit(&repo, "leecher", Start::default());
    let peer = leecher.peer.clone();
    until("the leecher is listed", || {
        let listed = http(&master, "GET /api/v2/cluster/leechers", &[], "").2;
        listed.contains(&peer)
    });

    leecher.stop();
    master.json(&["cluster", "rm", &peer]);

    for (at, other) in [(&master, &worker), (&worker, &master)] {
        let refusal = at.fails(&["swarm", "ban", &other.peer]);
        assert!(refusal.contains("is a member"), "{refusal}");
    }
    master.json(&["swarm", "ban", &peer]);
}

#[test]
fn a_repeated_removal_spares_a_colleagues_pin_of_the_same_name() {
    let folder = tempfile::tempdir().unwrap();
    let (ann, [bob]) = cluster(folder.path());
    let cid = store(&ann, "build");
    for member in [&ann, &bob] {
        pin(member, &format!("add {cid} --name nightly"));
    }

    pin(&bob, &format!("rm {cid} --name nightly"));
    let refusal = bob.fails_line(&format!("cluster pin rm {cid} --name nightly"));
    assert!(refusal.contains("--name nightly --all`"), "{refusal}");
    assert_eq!(names(&ann, &cid), ["nightly"]);

    pin(&bob, &format!("rm {cid} --name nightly --all"));
    assert!(pins(&ann, &cid).is_empty());
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_removal_of_several_log_entries_is_undone_whole() {
    const PINS: usize = 120;

    let folder = tempfile::tempdir().unwrap();
    let (master, []) = cluster(folder.path());
    let files = folder.path().join("files");
    for number in 0..PINS {
        write_file(&files.join(number.to_string()), number.to_string());
    }
    let root = master.text(&["add", "-rQ", files.to_str().unwrap()]);
    let cids = master.text(&["refs", root.trim()]).replace('\n', " ");
    let cids = cids.trim();

    pin(&master, &format!("add --name set {cids}"));
    // Two commands stand for the entries of a removal that is too large for one.
    let (first, second) = cids.split_at(cids.len() / 2);
    pin(&master, &format!("rm {}", first.trim()));
    pin(&master, &format!("rm {}", second.trim()));

    pin(&master, "restore set");
    let listed = master.json_line("cluster pin ls");
    assert_eq!(listed["pins"].as_array().unwrap().len(), PINS);
}
