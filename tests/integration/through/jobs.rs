//! Jobs whose input and results are larger than the node that runs them.

use super::*;

/// Writes the folder `in`, and what the kind `head` makes of it as `expected`: 18 MiB, more than
/// the master stores.
fn write_files(rig: &Rig, bytes: u64) {
    for number in 0..96 {
        let name = format!("{}/{number}", number % 2);
        rig.write(&format!("in/{name}"), number, bytes);
        rig.write(&format!("expected/{name}"), number, 200_000);
    }
}

/// Six workers that are two thirds full, and the CID of their pin.
fn filled(init_flags: &str) -> (Rig, String) {
    let rig = Rig::start(6, init_flags);
    write_files(&rig, MIB);
    let root = rig.spread();
    (rig, root)
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_small_node_runs_tasks_at_their_parts_and_leaves_large_results_to_the_cluster() {
    let (rig, root) = filled("");
    let fetched = || rig.members().map(received).sum::<u64>();

    // Copies that still move to even out the load would count as fetched too.
    rig.master
        .json_line("cluster config set pins.copy_rate 64KiB");

    // One at a time, so that no task goes elsewhere because its holders are busy.
    let before = fetched();
    rig.master
        .json_line(&format!("job run hash --over {root} --parallel 1"));
    assert!(
        fetched() - before < 32 * MIB,
        "workers at random would fetch 64 MiB"
    );
    rig.master.json_line("cluster config set pins.copy_rate 0");

    let job = rig.master.json_line(&format!(
        "job run head --each --over {root} -o {}",
        rig.path("out")
    ));
    let result = text(&job["cid"]);
    assert!(
        job["notes"].to_string().contains("the cluster pins it"),
        "{job}"
    );
    rig.assert_same("expected", "out");

    until("its lease ends", || {
        rig.master.json_line("cluster pin ls --owner job:*")["pins"] == serde_json::json!([])
    });
    until("its pin keeps it", || rig.is_spread(&result));
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_small_leader_pushes_results_that_it_never_fetches() {
    let (mut rig, root) = filled("--private");

    let id = text(
        &rig.master.json_line(&format!(
            "job run head --each --over {root} --detach --push dataset:heads"
        ))["id"],
    );
    assert_eq!(
        rig.master.json_line(&format!("job wait {id}"))["state"],
        "completed"
    );
    assert!(received(&rig.master) < 2 * MIB, "{}", received(&rig.master));

    // "Completed" says that the result has its copies.
    rig.workers.pop();
    rig.master
        .ok(&["dataset", "pull", "heads", "-o", &rig.path("out")]);
    rig.assert_same("expected", "out");
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn tasks_run_again_if_their_worker_is_lost_before_the_results_are_copied() {
    let mut rig = Rig::start(4, "");
    write_files(&rig, MIB / 4);
    rig.write("in/wait", 100, 100);
    rig.write("expected/wait", 100, 100);
    let root = rig.spread();

    let id = text(
        &rig.master
            .json_line(&format!("job run head --each --over {root} --detach"))["id"],
    );
    until("all tasks but one have ended", || {
        rig.master.json_line(&format!("job status {id}"))["stages"][0]["ended"] == 96
    });
    rig.workers.sort_by_cached_key(blocks);
    rig.workers.pop();
    fs::write(rig.path("open"), "").unwrap();

    let job = rig
        .master
        .json_line(&format!("job wait {id} -o {}", rig.path("out")));
    assert!(job["notes"].to_string().contains("ran again"), "{job}");
    rig.assert_same("expected", "out");
    assert!(fs::read_to_string(rig.path("log")).unwrap().lines().count() < 2 * 96);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn results_that_stay_on_workers_count_towards_the_quota() {
    let rig = Rig::start(3, "");
    write_files(&rig, MIB / 4);
    let root = rig.spread();
    let leecher = rig.join("leecher", "leecher", 8);

    rig.master
        .ok(&["cluster", "config", "set", "jobs.quota", "8MiB"]);
    let id = text(&leecher.json_line(&format!("job run head --each --over {root} --detach"))["id"]);
    assert!(leecher.fails(&["job", "wait", &id]).contains("quota"));

    // The retry begins with a checkpoint that the leader does not store either.
    rig.master
        .ok(&["cluster", "config", "set", "jobs.quota", "20MiB"]);
    leecher.json_line(&format!("job retry {id}"));
    leecher.json_line(&format!("job wait {id} -o {}", rig.path("out")));
    rig.assert_same("expected", "out");
}
