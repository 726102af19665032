//! Names, labels, expiry, owners, updates and followed names.

use serde_json::json;

use super::*;
use crate::common::{ABSENT, JSON, http, until};

#[test]
fn pins_are_found_by_name_and_label_in_pages_after_a_crash() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let cids = [0, 1, 2, 3].map(inline);
    for (cid, options) in cids.iter().zip([
        "--name a --label k=1",
        "--name a/b --label k=12 --label x=y",
        "--name b",
        "",
    ]) {
        master.json_line(&format!("cluster pin add {cid} {options}"));
    }

    let master = lone(&master.kill(), &[]);
    for (options, expected) in [
        ("--name a", 0..1),
        ("--name a*", 0..2),
        ("--label k=1", 0..1),
        ("--label k=* --label x=y", 1..2),
        ("--name c", 0..0),
    ] {
        assert_eq!(listed(&master, options), cids[expected], "{options}");
    }

    for options in ["--name *", ""] {
        let line = format!("cluster pin ls --limit 2 {options}");
        let note =
            String::from_utf8(master.run(&Vec::from_iter(line.split_whitespace())).stderr).unwrap();
        let rest = listed(
            &master,
            &format!("{options} {}", note.split_once(": ").unwrap().1),
        );
        assert_eq!(
            [listed(&master, &format!("{options} --limit 2")), rest].concat(),
            listed(&master, options)
        );
    }

    master.json_line(&format!("cluster pin update {} --copies 1", cids[1]));
    master.json_line(&format!(
        "cluster pin update {} --label x= --label z=\u{1b}[2J --wait",
        cids[1]
    ));
    assert_eq!(listed(&master, "--name a* --state pinned"), cids[1..2]);
    assert_eq!(
        master.ok(&["cluster", "pin", "ls"]),
        format!("{}\n", listed(&master, "").join("\n")).as_bytes()
    );
    let line = master.text(&["cluster", "pin", "ls", "--long", "--name", "a/b"]);
    assert_eq!(line, format!("{}  a/b  k=12  z=\\u{{1b}}[2J\n", cids[1]));

    master.json_line(&format!("cluster pin rm {}", cids[1]));
    assert_eq!(
        (listed(&master, "--name *").len(), listed(&master, "").len()),
        (2, 3)
    );

    let long = format!("--name {}", "x".repeat(256));
    for (options, why) in [
        (&*long, "255"),
        ("--expire-in 0", "more than 0"),
        ("--follow", "/ipns/"),
        ("--owner follow", "owner"),
    ] {
        assert!(
            master
                .fails_line(&format!("cluster pin add {ABSENT} {options}"))
                .contains(why),
            "{options}"
        );
    }

    let mistyped = json!({"cids": [ABSENT], "expires_in": "1d"}).to_string();
    assert_eq!(
        http(&master, "POST /api/v2/cluster/pins", &[JSON], mistyped).0,
        400
    );
}

#[test]
fn content_stays_until_its_last_pin_is_removed_or_expires() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let cid = add(&master, "wanted by three");
    for options in [
        "--wait",
        "--owner brief --expire-in 1ms",
        "--owner long --expire-in 1h",
    ] {
        master.json_line(&format!("cluster pin add {cid} {options}"));
    }

    until("one expires", || {
        listed(&master, "--owner brief").is_empty()
    });
    assert_eq!(
        ["1m", "2h"].map(|time| listed(&master, &format!("--expires-within {time}")).len()),
        [0, 1]
    );

    master.json_line(&format!("cluster pin rm {cid}"));
    assert!(
        master
            .fails_line(&format!("cluster pin rm {cid}"))
            .contains("--owner long")
    );
    assert!(survives_gc(&master, &cid));

    master.json_line(&format!("cluster pin add {cid}"));
    master.json_line("cluster pin rm --owner long --all");
    assert_eq!(
        (
            listed(&master, "--owner long").len(),
            listed(&master, "").len()
        ),
        (0, 1)
    );

    master.json_line(&format!("cluster pin update {cid} --expire-in 1ms"));
    until("the content goes", || !survives_gc(&master, &cid));
}

#[test]
fn an_update_keeps_the_old_content_until_the_new_is_copied() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let old = add(&master, "old");
    master.json_line(&format!(
        "cluster pin add {old} --name site --label k=v --copies 1 --wait"
    ));

    master.json_line(&format!("cluster pin update {old} {ABSENT}"));
    assert_eq!(
        [listed(&master, ""), listed(&master, "--name site")],
        [[ABSENT]; 2]
    );
    assert!(survives_gc(&master, &old));

    let new = add(&master, "new");
    assert!(
        master
            .fails_line(&format!("cluster pin update {old} {new}"))
            .contains("no such pin")
    );
    let pin = &master.json_line(&format!("cluster pin update {ABSENT} {new} --wait"))["pins"][0];
    assert_eq!(
        [&pin["target"], &pin["entries"][0]["labels"]],
        [&json!(1), &json!({"k": "v"})]
    );
    until("the old content goes", || !survives_gc(&master, &old));
    assert!(survives_gc(&master, &new));
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_pin_follows_its_name_and_a_later_leader_keeps_the_record_alive() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let publisher = lone(&folder.path().join("publisher"), &[]);
    publisher.ok(&["connect", &master.address()]);
    let name = format!("/ipns/{}", publisher.peer);
    let publish = |content: &str| {
        let cid = add(&publisher, content);
        until("it is published", || {
            publisher
                .run(&["name", "publish", "--ttl", "1s", &cid])
                .status
                .success()
        });
        cid
    };

    let first = publish("first");
    until("it is followed", || {
        master
            .run(&["cluster", "pin", "add", &name, "--follow", "--wait"])
            .status
            .success()
    });
    assert_eq!(listed(&master, ""), [first.as_str()]);

    let second = publish("second");
    until("the pin moves", || {
        !master
            .run(&["cluster", "pin", "status", &first])
            .status
            .success()
    });
    publisher.kill();

    // No DHT server has the record any more.
    let repo = master.stop();
    std::fs::remove_dir_all(repo.join("soft")).unwrap();
    let master = lone(&repo, &[]);
    let reader = lone(&folder.path().join("reader"), &[]);
    reader.ok(&["connect", &master.address()]);
    until("the name resolves", || {
        reader.run(&["cat", &name]).stdout == b"second"
    });
    assert_eq!(listed(&master, ""), [second]);

    master.json_line(&format!("cluster pin rm {name}"));
    assert!(listed(&master, "").is_empty());
}
