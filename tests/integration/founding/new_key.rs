//! `cluster rekey` shuts out a removed master, which has kept the key and the secret.

use super::*;

fn ok(process: &Process, line: &str) -> String {
    let output = process.run(&Vec::from_iter(line.split(' ')));
    stdout_of(output).trim().to_owned()
}

fn json(process: &Process, line: &str) -> Value {
    serde_json::from_str(&ok(process, &format!("{line} --format json"))).unwrap()
}

fn token_of(master: &Process, role: &str) -> String {
    let created = json(master, &format!("cluster token create --role {role}"));
    created["token"].as_str().unwrap().to_owned()
}

/// The command for machine `n` that joins machine `master` by a token alone.
fn by_token(site: &Site, n: usize, master: usize, token: &str) -> Command {
    let address = site.address(master);
    let args = ["daemon", "--join", &address, "--token", token];

    let mut command = site.command(n, "none", &args);
    for setting in ["SECRET_FILE", "JOIN", "EXPECT"] {
        command.env_remove(format!("IPFS_KIT_CLUSTER_{setting}"));
    }
    command
}

/// Connects `reader` to all of `members`, and expects that none sends the content.
fn assert_unreadable(site: &Site, reader: &Process, members: &[usize], cid: &str) {
    for n in members {
        let address = site.address(*n).replace(':', "/tcp/");
        ok(reader, &format!("swarm connect /ip4/{address}"));
    }
    let output = reader.run(&["cat", cid, "--timeout", "3s"]);
    assert!(
        !output.status.success() && output.stdout.is_empty(),
        "{output:?}"
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn after_a_new_key_a_removed_masters_repo_reads_nothing_and_admits_no_one() {
    let site = Site::new(3);
    let start_master = |n| {
        let mut command = site.command(n, "master", &["master"]);
        Process::spawn(command.env("IPFS_KIT_CLUSTER_PRIVATE", "true"))
    };
    let mut masters = Vec::from_iter((0..3).map(start_master));
    let old_id = one_cluster(&masters);
    masters[0].status(|status| status["feature_level"].as_u64() >= Some(7));

    let old_token = token_of(&masters[0], "worker");
    let mut worker = Process::spawn(&mut by_token(&site, 3, 0, &old_token));
    worker.ready();
    let before = masters[0].pin("before", 2);
    ok(&masters[0], &format!("dataset push notes {before}"));
    let versions = json(&masters[0], "dataset log notes");

    let has_record = |member: &Process| {
        member.until(&["meta", "get", &before], |found| {
            found["records"].to_string().contains("Minutes")
        });
    };
    ok(&masters[2], &format!("meta put {before} --title Minutes"));
    has_record(&masters[0]);

    // It is off during its removal, so it keeps its files.
    let mut removed = masters.pop().unwrap();
    removed.kill();
    let removal = masters[0].until(&["cluster", "remove", "node-2", "--force"], |_| true);
    assert!(removal["warning"].to_string().contains("cluster rekey"));

    assert!(stderr_of(masters[0].run(&["cluster", "rekey"])).contains("--confirm"));
    let reply = json(&masters[0], "cluster rekey --confirm");
    assert_eq!(reply["switched"].as_array().unwrap().len(), 3, "{reply}");
    assert!(reply["cluster"] != old_id && reply["warnings"].to_string().contains("secret"));
    let after = masters[0].pin("after", 2);

    // A member's old command line still starts it.
    worker.kill();
    let worker = Process::spawn(&mut by_token(&site, 3, 0, &old_token));
    worker.status(|status| status["cluster"] == reply["cluster"]);
    assert_eq!(json(&worker, "dataset log notes"), versions);
    assert_eq!(ok(&worker, &format!("cat {after}")), "after");

    // A copy of the removed repo leads a cluster of its own, with the old key.
    let fork_repo = site.path("4");
    let copied = Command::new("cp")
        .arg("-a")
        .arg(&removed.repo)
        .arg(&fork_repo)
        .status();
    assert!(copied.unwrap().success());
    stdout_of(run_on(&fork_repo, &["cluster", "recover", "--confirm"]));
    let fork = site.start(4, "master");
    fork.status(|status| status["cluster"] == old_id && status["leader"].is_string());
    assert_unreadable(&site, &fork, &[0, 1, 3], &after);

    let forged = token_of(&fork, "leecher");
    let refusal = stderr_of(by_token(&site, 5, 0, &forged).output().unwrap());
    assert!(refusal.contains("token is for cluster"), "{refusal}");
    let guest = Process::spawn(&mut by_token(&site, 6, 4, &forged));
    assert_unreadable(&site, guest.ready(), &[0, 1, 3], &after);
    drop((fork, guest));

    // The repo itself learns of its removal, and its secret does not bring it back.
    let removed = start_master(2);
    removed.logs("has retired the secret");
    assert_unreadable(&site, &removed, &[0, 1, 3], &after);
    drop(removed);

    site.secret("master", &[]);
    let newcomer = site.start(7, "master");
    newcomer.status(|status| status["cluster"] == reply["cluster"]);
    has_record(&newcomer);
    assert_eq!(ok(&newcomer, &format!("cat {after}")), "after");
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_new_key_retires_the_secrets_of_every_master() {
    // A rotation has got halfway: only two masters have the second secret.
    let site = Site::new(3);
    let first = fs::read_to_string(site.path("master")).unwrap();
    fs::write(site.path("both"), first + &site.secret("second", &[])).unwrap();
    let start = |(n, secret)| Process::spawn(&mut site.command(n, secret, &["master"]));
    let mut masters = Vec::from_iter([(0, "master"), (1, "both"), (2, "both")].map(start));
    let old_id = one_cluster(&masters);
    masters[0].status(|status| status["feature_level"].as_u64() >= Some(7));
    masters[2].peer();

    masters.pop().unwrap().kill();
    let refusal = eventually("a refusal by a cluster that has a leader", || {
        let refusal = stderr_of(masters[0].run(&["cluster", "rekey", "--confirm"]));
        refusal.contains("the key is unchanged").then_some(refusal)
    });
    assert!(refusal.contains("secrets of node-2"), "{refusal}");
    assert_eq!(json(&masters[0], "cluster status")["cluster"], old_id);

    masters[0].until(&["cluster", "remove", "node-2", "--force"], |_| true);
    ok(&masters[0], "cluster rekey --confirm");

    let join_second_master = |n| {
        let mut command = site.command(n, "second", &["worker"]);
        command.env_remove("IPFS_KIT_CLUSTER_EXPECT");
        Process::spawn(command.env("IPFS_KIT_CLUSTER_JOIN", site.address(1)))
    };
    join_second_master(3).waits("has retired the secret");

    // That master does admit by a secret that is newer than the key.
    fs::write(site.path("both"), site.secret("second", &[])).unwrap();
    join_second_master(4).status(|status| status["leader"].is_string());
}

#[test]
fn a_call_about_jobs_right_after_a_new_key_is_answered() {
    let site = Site::new(1);
    let master = site.start(0, "master");
    master.status(|status| status["feature_level"].as_u64() >= Some(7));

    // The new services have no job engine for a moment.
    ok(&master, "cluster rekey --confirm");
    assert_eq!(json(&master, "job list")["jobs"], serde_json::json!([]));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn waiting_clients_delay_no_master_and_get_their_results() {
    let site = Site::new(3);
    let mut all = site.start_masters();
    all.push(site.start(3, "worker"));
    one_cluster(&all);
    all[0].status(|status| status["feature_level"].as_u64() >= Some(7));

    // No member has the label yet, so the tasks stay pending.
    fs::create_dir(site.path("texts")).unwrap();
    fs::write(site.path("texts/one"), "two words").unwrap();
    let texts = ok(
        &all[0],
        &format!("add -r -Q {}", site.path("texts").display()),
    );
    let task = "task submit noop --needs gpu --wait --timeout 5m";
    let job = format!("job run word-count --over {texts} --needs gpu --timeout 5m");

    let _with_label = std::thread::scope(|scope| {
        for member in &all {
            scope.spawn(|| ok(member, task));
        }
        for member in [&all[1], &all[3]] {
            scope.spawn(|| ok(member, &job));
        }
        all[0].until(&["task", "list", "--state", "pending"], |listed| {
            listed["tasks"].as_array().is_some_and(|it| it.len() == 6)
        });
        let rekeying = all[0].run(&["cluster", "rekey", "--confirm"]);

        site.secret("master", &[]);
        let mut command = site.command(4, "master", &["worker"]);
        let with_label = Process::spawn(command.env("IPFS_KIT_TASKS_LABELS", "gpu"));
        stdout_of(rekeying);
        with_label
    });
}
