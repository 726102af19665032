//! No hold weakens another; `why` and `cluster usage` show them.

use super::*;

fn target(daemon: &Daemon, cid: &str) -> Value {
    run(daemon, &format!("cluster pin status {cid}"))["target"].clone()
}

/// What a command that succeeds prints, on both streams.
fn said(daemon: &Daemon, line: &str) -> String {
    let output = daemon.run(&Vec::from_iter(line.split_whitespace()));
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn a_second_name_with_an_expiry_leaves_the_first_pin() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let cid = add(&master, "released");
    run(
        &master,
        &format!("cluster pin add {cid} --name release --wait"),
    );

    run(
        &master,
        &format!("cluster pin add {cid} --name preview --expire-in 1ms"),
    );
    until("the preview expires", || {
        listed(&master, "--name preview").is_empty()
    });
    assert_eq!(listed(&master, "--name release"), [cid.as_str()]);

    run(
        &master,
        &format!("cluster pin add {cid} --name preview --expire-in 1h"),
    );
    assert!(refusal(&master, &format!("cluster pin update {cid} {ABSENT}")).contains("--name"));
    assert!(
        said(&master, &format!("cluster pin rm {cid} --name preview"))
            .contains("other pins still keep")
    );
    assert!(survives_gc(&master, &cid));

    run(
        &master,
        &format!("cluster pin add {cid} --name preview --expire-in 1h"),
    );
    assert!(said(&master, &format!("cluster pin rm {cid}")).contains("release, preview"));
    assert!(listed(&master, "").is_empty());
}

#[test]
fn a_root_has_the_copies_of_its_strongest_hold() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let cid = add(&master, "evidence");
    run(
        &master,
        &format!("cluster pin add {cid} --owner legal --copies 3"),
    );

    for line in [
        format!("add {cid} --owner ci --copies 1"),
        format!("add {cid}"),
        format!("rm {cid}"),
        format!("add {cid}"),
    ] {
        run(&master, &format!("cluster pin {line}"));
        assert_eq!(target(&master, &cid), 3, "after {line}");
    }

    run(&master, "cluster config set pins.max_copies 5");
    run(&master, "cluster config set pins.target_copies 4");
    until("the plain pin is the strongest", || {
        target(&master, &cid) == 4
    });
    run(&master, "cluster config set pins.target_copies 2");
    until("legal's pin is the strongest again", || {
        target(&master, &cid) == 3
    });

    run(&master, &format!("cluster pin add {cid} --copies 5"));
    assert!(said(&master, &format!("cluster pin add {cid}")).contains("had 5 copies"));
    run(&master, &format!("cluster pin rm {cid} --owner legal"));
    assert_eq!(target(&master, &cid), 2);

    run(
        &master,
        &format!("cluster pin add {cid} --name release --copies 3"),
    );
    assert!(said(&master, &format!("cluster pin add {cid} --copies 1")).contains("'release'"));
    assert_eq!(target(&master, &cid), 3);
    assert!(refusal(&master, "cluster pin rm --owner * --all").contains("no pattern"));
}

#[test]
fn removing_an_update_that_was_not_copied_gives_the_old_pin_back() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let old = add(&master, "old");
    run(
        &master,
        &format!("cluster pin add {old} --name site --wait"),
    );

    run(&master, &format!("cluster pin update {old} {ABSENT}"));
    let note = said(&master, &format!("cluster pin rm {ABSENT}"));
    assert_eq!(listed(&master, "--name site"), [old.as_str()]);
    assert!(note.contains(&format!("{old} stays pinned")), "{note}");
    assert!(survives_gc(&master, &old));

    let new = add(&master, "new");
    run(&master, &format!("cluster pin update {old} {new} --wait"));
    run(&master, &format!("cluster pin rm {new}"));
    run(&master, &format!("cluster pin add {old} --owner ci"));
    run(
        &master,
        &format!("cluster pin update {old} {ABSENT} --owner ci"),
    );
    run(&master, "cluster pin rm --owner ci --all");
    assert!(listed(&master, "").is_empty());
}

#[test]
fn why_and_usage_name_owners_and_members() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let worker = member(&master, "worker", "worker", &[]);
    let leecher = member(&master, "leecher", "leecher", &[]);
    let file = add(&master, [7; 5_000]);
    assert!(said(&master, &format!("why {file}")).contains("found nothing"));

    run(&master, &format!("files cp /ipfs/{file} /file"));
    let root = said(&master, "files stat --hash /").trim().to_owned();
    run(
        &master,
        &format!("cluster pin add {root} --owner legal --copies 2 --min-copies 2 --wait"),
    );
    run(
        &master,
        &format!(
            "cluster pin add {file} --owner ci --copies 2 --min-copies 2 --expire-in 1h --wait"
        ),
    );

    let why = run(&leecher, &format!("why {file}"));
    assert_eq!(column(&why["cluster"][0]["holds"], "owner"), ["ci"]);
    assert!(why["cluster"][0]["holds"][0]["expires_ms"].is_u64());
    assert_eq!(column(&why["cluster"][1]["holds"], "owner"), ["legal"]);
    assert_eq!(why["cluster"][1]["inside"], root);
    assert!(column(&why["cluster"][1]["copies"], "peer").contains(&worker.peer.to_string()));

    let other_version = ipfs_kit::base::cid::parse(&root)
        .unwrap()
        .into_v1()
        .unwrap();
    let why = said(&master, &format!("why {other_version}"));
    assert!(
        why.contains("pin (legal), 2 copies, until it is removed") && why.contains("  files"),
        "{why}"
    );

    for block in said(&worker, "refs local").lines() {
        assert!(
            said(&worker, &format!("why {block}")).contains("cluster copy"),
            "{block}"
        );
    }

    let usage = run(&leecher, "cluster usage");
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
    assert!(refusal(&master, &format!("why {file}")).contains("did not say"));
}
