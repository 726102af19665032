//! `/settled` and `cluster ok-to-stop`.

use std::{os::unix::fs::FileExt, time::Duration};

use super::{
    space::{data, pin, worker},
    *,
};
use crate::common::{ABSENT, until, within};

fn succeeds(daemon: &Daemon, line: &str) -> bool {
    daemon
        .run(&Vec::from_iter(line.split_whitespace()))
        .status
        .success()
}

/// Waits until the member is ready, and has this reason for not being settled.
fn await_reason(member: &Daemon, reason: &str) {
    until(reason, || {
        member.fails_line("status --settled").contains(reason)
    });
}

fn restart(member: Daemon) -> Daemon {
    let repo = member.repo.clone();
    member.stop();
    lone(&repo, &[])
}

/// The reasons why `cluster ok-to-stop` refuses.
fn objections(daemon: &Daemon, arguments: &str) -> String {
    let output = daemon.run(&Vec::from_iter(
        format!("cluster ok-to-stop {arguments}").split_whitespace(),
    ));
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_replacement_settles_when_the_copies_are_back() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let staying = worker(&master, "staying", &[]);
    let replaced = worker(&master, "replaced", &[]);
    let cid = add(&staying, "two copies");
    master.json_line(&format!("cluster pin add {cid} {ABSENT}"));
    until("both workers have a copy", || {
        master.json_line(&format!("cluster pin status {cid}"))["complete"] == 2
    });
    until("a pin that no one has is not awaited", || {
        succeeds(&staying, "status --settled")
    });

    // The leader still has the report of the killed worker.
    let stopped_peer = replaced.peer.clone();
    drop(replaced);
    let new = member(&master, "new", "worker", &[]);
    await_reason(&new, "pins lack copies");

    // A restart changes neither answer.
    let new = restart(new);
    await_reason(&new, "pins lack copies");
    let staying = restart(staying);
    until("a member with its disk is not held", || {
        succeeds(&staying, "status --settled")
    });

    until("the old worker is removed", || {
        succeeds(&master, &format!("cluster remove {stopped_peer} --force"))
    });
    until("the new one settles", || succeeds(&new, "status --settled"));
    let holders = [&master, &staying, &new]
        .into_iter()
        .filter(|node| succeeds(node, &format!("--offline cat {cid}")));
    assert!(holders.count() >= 2);
}

#[test]
fn a_new_master_settles_when_all_voters_answer() {
    let folder = tempfile::tempdir().unwrap();
    let first = founder(&folder.path().join("first"), &[]);
    let second = member(&first, "second", "master", &[]);
    until("a spare master needs no vote", || {
        succeeds(&second, "status --settled")
    });
    let third = member(&first, "third", "master", &[]);
    until("one of three can stop", || {
        succeeds(&second, &format!("cluster ok-to-stop {}", first.peer))
    });

    let stopped_peer = third.peer.clone();
    until("the last one votes", || {
        succeeds(&third, "status --settled")
    });
    drop(third);
    assert!(objections(&first, &second.peer).contains("of 3 voting masters"));
    let new = member(&first, "new", "master", &[]);
    await_reason(&new, "no vote yet");

    until("the old master is removed", || {
        succeeds(&first, &format!("cluster remove {stopped_peer}"))
    });
    until("the new one settles", || succeeds(&new, "status --settled"));
    until("another can stop", || {
        succeeds(&first, &format!("cluster ok-to-stop {}", second.peer))
    });
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn stopping_needs_one_copy_elsewhere_and_destroying_needs_all() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let first = worker(&master, "first", &[]);
    let second = worker(&master, "second", &[]);
    let cid = add(&first, "two copies");
    pin(&first, &cid, 2);

    until("one worker can stop", || {
        succeeds(&second, &format!("cluster ok-to-stop {}", first.peer))
    });
    assert!(objections(&master, &format!("{} {}", first.peer, second.peer)).contains(&cid));
    assert!(objections(&master, &format!("{} --destroy", first.peer)).contains(&cid));
    assert!(objections(&first, &master.peer).contains("0 of 1 voting masters"));
    assert!(
        master
            .fails_line("cluster ok-to-stop nobody")
            .contains("no member is called nobody")
    );

    master.json_line(&format!("cluster drain {}", first.peer));
    until("its copy has moved", || {
        succeeds(
            &master,
            &format!("cluster ok-to-stop {} --destroy", first.peer),
        )
    });
    assert!(succeeds(&master, &format!("--offline cat {cid}")));

    // A crash counts before the leader has missed a heartbeat.
    let stopped_peer = second.peer.clone();
    drop(second);
    assert!(objections(&master, &format!("{} {}", master.peer, first.peer)).contains(&cid));
    assert!(objections(&master, &format!("{stopped_peer} --destroy")).contains(&cid));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn removed_masters_can_be_switched_off_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let first = founder(&folder.path().join("first"), &[]);
    let others = ["second", "third"].map(|name| member(&first, name, "master", &[]));
    first.status_when("all vote", |status| {
        status["members"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|member| member["voter"] == true)
            .count()
            == 3
    });

    for other in others {
        first.json_line(&format!("cluster remove {}", other.peer));
        drop(other);
    }
    first.json_line("cluster config set tasks.per_author 77");
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn the_source_of_a_pin_is_not_removed_before_the_first_copy() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let source = worker(&master, "source", &[]);
    master.json_line(&format!("cluster drain {}", source.peer));
    master.json_line("cluster config set pins.copy_rate 64KiB");
    let cid = add(&source, data(1, 16));
    source.json_line(&format!("cluster pin add {cid}"));

    assert!(
        master
            .fails_line(&format!("cluster remove {}", source.peer))
            .contains(&cid)
    );
    assert!(objections(&master, &format!("{} --destroy", source.peer)).contains("cluster pin rm"));

    master.json_line(&format!("cluster pin rm {cid} --all"));
    master.json_line(&format!("cluster remove {}", source.peer));
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_damaged_copy_that_is_the_only_one_keeps_its_member() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let holder = worker(
        &master,
        "holder",
        &[("IPFS_KIT_STORAGE_SCRUB_INTERVAL", "1s")],
    );
    let cid = add(
        &holder,
        Vec::from_iter((0..150_000u32).flat_map(u32::to_be_bytes)),
    );
    let status = || master.json_line(&format!("cluster pin status {cid}"));
    holder.json_line(&format!("cluster pin add {cid} --copies 1"));
    until("the worker has the copy", || status()["complete"] == 1);

    let segment = std::fs::File::options()
        .write(true)
        .open(holder.repo.join("blocks/00000001.seg"))
        .unwrap();
    segment.write_all_at(b"damage", 100_000).unwrap();
    within(Duration::from_secs(300), "the repair has failed", || {
        status()
            .to_string()
            .contains("keeps the rest")
            .then_some(())
    });

    assert!(objections(&master, &format!("{} --destroy", holder.peer)).contains(&cid));
    assert!(
        master
            .fails_line(&format!("cluster remove {}", holder.peer))
            .contains(&cid)
    );
}
