//! What the members say, and what an operator can do, after most or all masters have lost their
//! disks.

use super::*;

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn workers_of_wiped_masters_are_reported_and_bring_their_copies_into_the_new_cluster() {
    let site = Site::new(3);
    let mut all = site.start_masters();
    all.extend([3, 4, 5].map(|n| site.start(n, "worker")));
    let earlier = one_cluster(&all);
    let cid = all[3].pin("content", 3);

    let mut workers = all.split_off(3);
    all.iter_mut().for_each(Process::wipe);
    all = site.start_masters();

    all[0].warns(&format!(
        "earlier cluster {earlier} are trying to reach their masters here (3,"
    ));
    stderr_of(all[0].run(&["cluster", "status", "--check"]));
    workers[0]
        .logs("lead to another cluster")
        .waits("cluster leave --force");
    workers[0].until(&["doctor"], |found| {
        found.to_string().contains("lead to another cluster")
    });

    // One leaves through its daemon, one without, and one loses the files of its membership.
    workers[1..].iter_mut().for_each(Process::kill);
    for worker in &workers[..2] {
        let left = stdout_of(worker.run(&["cluster", "leave", "--force", "--format", "json"]));
        assert!(
            left.contains(&earlier) && left.contains("no master has confirmed"),
            "{left}"
        );
        assert_eq!(worker.own_pins().trim(), cid);
    }
    fs::remove_dir_all(workers[2].repo.join("cluster")).unwrap();

    drop(workers);
    all.extend([3, 4, 5].map(|n| site.start(n, "worker")));
    assert_ne!(one_cluster(&all), earlier);

    for worker in &all[3..] {
        stdout_of(worker.run(&["repo", "gc"]));
        assert_eq!(
            stdout_of(worker.run(&["cat", "--offline", &cid])),
            "content"
        );
        fs::write(site.path("pins"), worker.own_pins()).unwrap();
        stdout_of(worker.run(&[
            "cluster",
            "pin",
            "import",
            site.path("pins").to_str().unwrap(),
        ]));
    }
    all[0].has_copies(&cid, 2);

    for worker in &all[3..] {
        stdout_of(worker.run(&["pin", "rm", &cid]));
        stdout_of(worker.run(&["repo", "gc"]));
    }
    assert_eq!(stdout_of(all[0].run(&["cat", &cid])), "content");
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn only_a_workers_secret_opens_the_alert_about_an_earlier_cluster() {
    let site = Site::new(1);
    let mut master = site.start(0, "master");
    fs::copy(site.path("worker"), site.path("other")).unwrap();
    let stranger = Process::spawn(
        site.command(1, "other", &["worker"])
            .env("IPFS_KIT_LOG", "debug"),
    );
    let leecher = Process::spawn(&mut site.command(2, "leecher", &["daemon"]));
    let mut worker = site.start(3, "worker");
    let [.., peer] = [&stranger, &leecher, &worker].map(Process::peer);

    site.secret("other", &[]);
    worker.kill();
    master.wipe();
    master = site.start(0, "master");
    leecher.logs("lead to another cluster");
    stranger.logs("failed to report this member to the other cluster");

    let _worker = site.start(3, "worker");
    let status = master.warns("trying to reach their masters");
    assert!(
        status["warnings"]
            .to_string()
            .contains(&format!("(1, such as {peer})")),
        "{status}"
    );
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn the_status_names_a_wiped_majority_and_its_advice_works() {
    let site = Site::new(3);
    let mut all = site.start_masters();
    all.push(site.start(3, "worker"));
    let cluster = one_cluster(&all);

    all[1..3].iter_mut().for_each(Process::wipe);
    for n in [1, 2] {
        all[n] = site.start(n, "master");
    }

    for asked in [&all[0], &all[3]] {
        let warnings = asked.warns("empty repos (node-1, node-2)")["warnings"].to_string();
        assert!(
            warnings.contains("recover --confirm") && !warnings.contains("that are down"),
            "{warnings}"
        );
    }

    all[0].kill();
    assert!(stderr_of(all[0].run(&["cluster", "leave", "--force"])).contains("recover --confirm"));
    stdout_of(all[0].run(&["cluster", "recover", "--confirm"]));
    all[0] = site.start(0, "master");
    assert_eq!(one_cluster(&all), cluster);
}
