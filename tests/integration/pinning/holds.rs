//! No hold weakens another; `why` and `cluster usage` show them.

use super::*;
use crate::common::{ABSENT, until};

fn target(daemon: &Daemon, cid: &str) -> Value {
    daemon.json_line(&format!("cluster pin status {cid}"))["target"].clone()
}

/// What a command that succeeds prints, on both streams.
fn printed(daemon: &Daemon, line: &str) -> String {
    let output = daemon.run(&Vec::from_iter(line.split_whitespace()));
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_second_name_with_an_expiry_leaves_the_first_pin() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let cid = add(&master, "released");
    master.json_line(&format!("cluster pin add {cid} --name release --wait"));

    master.json_line(&format!(
        "cluster pin add {cid} --name preview --expire-in 1ms"
    ));
    until("the preview expires", || {
        listed(&master, "--name preview").is_empty()
    });
    assert_eq!(listed(&master, "--name release"), [cid.as_str()]);

    master.json_line(&format!(
        "cluster pin add {cid} --name preview --expire-in 1h"
    ));
    assert!(
        master
            .fails_line(&format!("cluster pin update {cid} {ABSENT}"))
            .contains("--name")
    );
    assert!(
        printed(&master, &format!("cluster pin rm {cid} --name preview"))
            .contains("other pins still keep")
    );
    assert!(survives_gc(&master, &cid));

    master.json_line(&format!(
        "cluster pin add {cid} --name preview --expire-in 1h"
    ));
    let note = printed(&master, &format!("cluster pin rm {cid} --all"));
    assert!(note.contains("removed 2 pins"), "{note}");
    assert!(listed(&master, "").is_empty());
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_root_has_the_copies_of_its_strongest_hold() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let cid = add(&master, "evidence");
    master.json_line(&format!("cluster pin add {cid} --owner legal --copies 3"));

    for line in [
        format!("add {cid} --owner ci --copies 1"),
        format!("add {cid}"),
        format!("rm {cid}"),
        format!("add {cid}"),
    ] {
        master.json_line(&format!("cluster pin {line}"));
        assert_eq!(target(&master, &cid), 3, "after {line}");
    }

    master.json_line("cluster config set pins.max_copies 5");
    master.json_line("cluster config set pins.target_copies 4");
    until("the plain pin is the strongest", || {
        target(&master, &cid) == 4
    });
    master.json_line("cluster config set pins.target_copies 2");
    until("legal's pin is the strongest again", || {
        target(&master, &cid) == 3
    });

    master.json_line(&format!("cluster pin add {cid} --copies 5"));
    assert!(printed(&master, &format!("cluster pin add {cid}")).contains("keeps its 5 copies"));
    master.json_line(&format!("cluster pin update {cid} --default-copies"));
    master.json_line(&format!("cluster pin rm {cid} --owner legal"));
    assert_eq!(target(&master, &cid), 2);

    master.json_line(&format!("cluster pin add {cid} --name release --copies 3"));
    master.json_line(&format!("cluster pin add {cid} --copies 1"));
    assert_eq!(target(&master, &cid), 3);
    assert!(
        master
            .fails_line("cluster pin rm --owner * --all")
            .contains("patterns cannot be used")
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn removing_an_update_that_was_not_copied_gives_the_old_pin_back() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let old = add(&master, "old");
    master.json_line(&format!("cluster pin add {old} --name site --wait"));

    master.json_line(&format!("cluster pin update {old} {ABSENT}"));
    let note = printed(&master, &format!("cluster pin rm {ABSENT}"));
    assert_eq!(listed(&master, "--name site"), [old.as_str()]);
    assert!(note.contains(&format!("{old} stays pinned")), "{note}");
    assert!(survives_gc(&master, &old));

    let new = add(&master, "new");
    master.json_line(&format!("cluster pin update {old} {new} --wait"));
    master.json_line(&format!("cluster pin rm {new}"));
    master.json_line(&format!("cluster pin add {old} --owner ci"));
    master.json_line(&format!("cluster pin update {old} {ABSENT} --owner ci"));
    master.json_line("cluster pin rm --owner ci --all");
    assert!(listed(&master, "").is_empty());
}

#[test]
fn why_and_usage_name_owners_and_members() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let worker = member(&master, "worker", "worker", &[]);
    let leecher = member(&master, "leecher", "leecher", &[]);
    let file = add(&master, [7; 5_000]);
    assert!(printed(&master, &format!("why {file}")).contains("found nothing"));

    master.json_line(&format!("files cp /ipfs/{file} /file"));
    let root = printed(&master, "files stat --hash /").trim().to_owned();
    master.json_line(&format!(
        "cluster pin add {root} --owner legal --copies 2 --min-copies 2 --wait"
    ));
    master.json_line(&format!(
        "cluster pin add {file} --owner ci --copies 2 --min-copies 2 --expire-in 1h --wait"
    ));

    let why = leecher.json_line(&format!("why {file}"));
    assert_eq!(column(&why["cluster"][0]["holds"], "owner"), ["ci"]);
    assert!(why["cluster"][0]["holds"][0]["expires_ms"].is_u64());
    assert_eq!(column(&why["cluster"][1]["holds"], "owner"), ["legal"]);
    assert_eq!(why["cluster"][1]["inside"], root);
    assert!(column(&why["cluster"][1]["copies"], "peer").contains(&worker.peer.to_string()));

    let other_version = ipfs_kit_base::cid::parse(&root).unwrap().into_v1().unwrap();
    let why = printed(&master, &format!("why {other_version}"));
    assert!(
        why.contains("pin (legal), 2 copies, until it is removed") && why.contains("  files"),
        "{why}"
    );

    for block in printed(&worker, "refs local").lines() {
        assert!(
            printed(&worker, &format!("why {block}")).contains("cluster copy"),
            "{block}"
        );
    }

    let usage = leecher.json_line("cluster usage");
    assert_eq!(column(&usage["owners"], "owner"), ["legal", "ci"]);
    assert_eq!(
        [
            &usage["owners"][1]["bytes"],
            &usage["owners"][1]["copied_bytes"]
        ],
        [5_000, 10_000]
    );
    assert_eq!(
        usage["members"][1]["bytes"],
        5_000 + usage["owners"][0]["bytes"].as_u64().unwrap()
    );

    worker.kill();
    assert!(
        master
            .fails_line(&format!("why {file}"))
            .contains("did not say")
    );
}
