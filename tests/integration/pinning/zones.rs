//! Copies that share a zone, because the other zone is full.

use super::{
    space::{data, worker},
    spread::await_capacities,
    *,
};
use crate::common::{until, until_copied, write_file};

const RISK: &str = "would not survive the loss of zone a";

/// Pushes a file while the only worker of zone b is full, then frees that worker's space.
fn push_while_a_zone_is_full(mebibytes: u64, is_spread: bool) {
    let folder = tempfile::tempdir().unwrap();
    let ballast_mebibytes = mebibytes + 4;
    let capacity = format!("{}MiB", ballast_mebibytes + 2);
    let env = |zone, max| [("IPFS_KIT_NODE_ZONE", zone), ("IPFS_KIT_STORAGE_MAX", max)];
    let master = founder(&folder.path().join("master"), &env("a", "64MiB"));
    let _others = ["a1", "a2", "a3"].map(|name| worker(&master, name, &env("a", "32MiB")));
    let full = worker(&master, "b1", &env("b", &capacity));
    await_capacities(&master);

    let ballast = write_file(&folder.path().join("ballast"), data(1, ballast_mebibytes));
    let ballast = text(&full.json(&["add", &ballast])["cid"]);

    let files = folder.path().join("files");
    std::fs::create_dir(&files).unwrap();
    write_file(&files.join("file"), data(2, mebibytes));
    let push = || {
        let pushed = master.run(&["dataset", "push", "data", files.to_str().unwrap()]);
        assert!(pushed.status.success(), "{pushed:?}");
        String::from_utf8(pushed.stderr).unwrap()
    };

    // A push may return before a substitute for the full worker is chosen.
    let notes = push();
    assert!(
        notes.contains(RISK) || notes.contains("only 1 of 2"),
        "{notes}"
    );

    let [pin] = &listed(&master, "--name data*")[..] else {
        panic!("not one pin");
    };
    let status = || master.text(&["cluster", "pin", "status", pin]);
    until_copied("there are two copies", || status().contains("2 of 2"));
    assert!(status().contains(RISK), "{}", status());
    assert!(push().contains(RISK));
    assert_eq!(status().contains(" parts"), is_spread, "{}", status());

    let has_alert = || {
        let printed = master.run(&["cluster", "status", "--check"]);
        let says_so = String::from_utf8_lossy(&printed.stdout).contains("the loss of a zone");
        says_so && !printed.status.success()
    };
    until("the cluster is not healthy", has_alert);

    full.ok(&["pin", "rm", &ballast]);
    full.ok(&["repo", "gc"]);
    until_copied("both zones have copies", || !status().contains(RISK));
    until("the cluster is healthy", || {
        master
            .run(&["cluster", "status", "--check"])
            .status
            .success()
    });
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_pin_in_one_zone_is_reported_until_its_copies_have_moved() {
    push_while_a_zone_is_full(4, false);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn parts_in_one_zone_are_reported_until_their_copies_have_moved() {
    push_while_a_zone_is_full(18, true);
}
