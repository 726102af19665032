//! Start orders, kills, wiped disks and too many candidates never make two clusters.

use std::time::Duration;

use super::*;
use crate::common::WAIT_TIMEOUT;

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_wiped_founder_waits_for_its_cluster_and_replaces_its_old_entry() {
    let site = Site::new(3);
    let worker = site.start(3, "worker");
    let mut all = site.start_masters();
    all.push(worker);
    let cluster = one_cluster(&all);
    stdout_of(all[0].run(&["cluster", "config", "set", "pins.repair_delay", "77"]));
    let founder = all
        .iter()
        .position(|one| one.log().contains("founds the cluster"))
        .unwrap();

    all.iter_mut().for_each(Process::kill);
    all[founder].wipe();
    all[founder] = site.start(founder, "master");
    all[founder].waits("1 of 3 masters");
    assert!(stderr_of(all[founder].run(&["cluster", "init"])).contains("a second one"));

    // All come back at other addresses.
    all[founder].kill();
    let site = Site {
        network: Site::new(0).network,
        ..site
    };
    let mut all = site.start_masters();
    all.push(site.start(3, "worker"));
    assert_eq!(one_cluster(&all), cluster);
    all[founder].until(&["cluster", "config", "history"], |history| {
        history["changes"][0]["settings"][0]["after"] == 77
    });
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn five_candidates_found_one_cluster_and_six_found_none() {
    let five = Site::new(5);
    one_cluster(&five.start_masters());

    let six = Site::new(6);
    for candidate in &[0, 1, 2].map(|n| six.start(n, "master")) {
        candidate
            .logs("set `cluster.expect` to at least 4")
            .waits("could found two clusters");
    }
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn masters_start_in_any_order() {
    for order in [
        [0, 1, 2],
        [0, 2, 1],
        [1, 0, 2],
        [1, 2, 0],
        [2, 0, 1],
        [2, 1, 0],
    ] {
        let site = Site::new(3);
        let mut all: Vec<Process> = Vec::new();
        for n in order {
            for process in &all {
                process.waits(&format!("{} of 3 masters", all.len()));
            }
            all.push(site.start(n, "master"));
        }
        one_cluster(&all);
    }
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
#[allow(clippy::disallowed_methods)] // A step lasts milliseconds, and other processes send no events.
fn a_master_may_be_killed_at_each_step() {
    // A file of the repo or a line of the log, and how many masters have reached it before the one
    // that is killed.
    let steps = [
        ("cluster/founding.cbor", 0),
        ("cluster/founding.cbor", 1),
        ("cluster/founding.cbor", 2),
        ("founds the cluster", 0),
        ("cluster/key", 0),
        ("cluster/member.cbor", 0),
        ("cluster/log", 0),
        ("admitted to the cluster", 0),
        ("cluster/key", 1),
        ("cluster/member.cbor", 2),
        ("as a Raft learner", 0),
        ("changing the voters", 0),
    ];

    for (step, before) in steps {
        println!("{step} after {before}");
        let site = Site::new(3);
        let mut all = site.start_masters();

        let mut reached = Vec::new();
        let victim = (0..WAIT_TIMEOUT.as_millis()).find_map(|_| {
            std::thread::sleep(Duration::from_millis(1));
            for (n, one) in all.iter().enumerate() {
                if !reached.contains(&n)
                    && (one.repo.join(step).exists() || one.log().contains(step))
                {
                    reached.push(n);
                }
            }
            reached.get(before).copied()
        });
        let victim = victim.expect(step);

        all[victim].kill();
        all[victim] = site.start(victim, "master");
        one_cluster(&all);
    }
}
