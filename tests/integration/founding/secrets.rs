//! What secrets admit, and their rotation.

use super::*;

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_master_with_a_wrong_secret_does_not_count_until_its_file_is_right() {
    let site = Site::new(3);
    let wrong = site.secret("other", &[]);
    let all = [
        site.start(0, "master"),
        site.start(1, "master"),
        Process::spawn(&mut site.command(2, "other", &["master"])),
    ];

    for one in all.iter() {
        one.waits("the node has another secret");
    }
    all[0].waits("2 of 3 masters");

    let right = site.secret("next", &["--role", "master", "--from", "master"]);
    fs::rename(site.path("next"), site.path("other")).unwrap();
    one_cluster(&all);
    assert!(
        all.iter()
            .all(|one| !one.log().contains(wrong.trim()) && !one.log().contains(right.trim()))
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn bad_settings_and_lesser_secrets_end_the_daemon() {
    let site = Site::new(3);
    fs::write(site.path("typed"), "hunter2\n").unwrap();

    for (secret, role, unset, why) in [
        ("worker", "master", "", "does not admit a master"),
        ("leecher", "worker", "", "does not admit a worker"),
        ("typed", "worker", "", "line 1 is not a cluster secret"),
        ("master", "master", "CLUSTER_JOIN", "needs cluster.join"),
        (
            "master",
            "master",
            "CLUSTER_SECRET_FILE",
            "needs cluster.secret_file",
        ),
    ] {
        let error = stderr_of(
            site.command(0, secret, &[role])
                .env_remove(format!("IPFS_KIT_{unset}"))
                .output()
                .unwrap(),
        );
        assert!(error.contains(why) && !error.contains("hunter2"), "{error}");
    }

    let raised = binary()
        .args(["cluster", "secret", "--role", "master", "--from"])
        .arg(site.path("worker"))
        .output();
    assert!(stderr_of(raised.unwrap()).contains("cannot be derived"));

    let mut alone = site.command(
        1,
        "worker",
        &["worker", "--master", &site.address(0), "--timeout", "200ms"],
    );
    assert!(stderr_of(alone.output().unwrap()).contains("gave up"));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn secrets_are_rotated_without_a_restart_and_members_stay() {
    let site = Site::new(1);
    let mut all = vec![Process::spawn(
        site.command(0, "master", &["master"])
            .env_remove("IPFS_KIT_CLUSTER_JOIN")
            .env_remove("IPFS_KIT_CLUSTER_EXPECT"),
    )];
    all[0].ready();

    // Its file is written after its start.
    all.push(Process::spawn(&mut site.command(
        1,
        "new-worker",
        &["daemon"],
    )));
    all[1].waits("cluster.secret_file");

    let old = fs::read_to_string(site.path("master")).unwrap();
    let new = site.secret("new", &[]);
    site.secret("new-worker", &["--role", "worker", "--from", "new"]);
    fs::write(site.path("master"), format!("{new}{old}")).unwrap();
    all.push(site.start(2, "worker"));
    one_cluster(&all);

    fs::write(site.path("master"), new).unwrap();
    site.start(3, "worker").waits("the node has another secret");
    all[2].kill();
    all[2] = site.start(2, "worker");
    one_cluster(&all);

    // One that was removed while it was off joins again.
    all[1].kill();
    stdout_of(all[0].run(&["cluster", "remove", "node-1", "--force"]));
    all[1] = Process::spawn(&mut site.command(1, "new-worker", &["daemon"]));
    one_cluster(&all);
}

#[test]
fn a_master_reports_a_damaged_file_and_takes_a_secret_appended_without_a_line_break() {
    let site = Site::new(1);
    let master = site.start(0, "master");
    master.ready();
    let old = fs::read_to_string(site.path("master")).unwrap();
    let new = site.secret("new", &[]);

    fs::write(site.path("joined"), format!("{}{new}", old.trim())).unwrap();
    assert_eq!(
        site.secret("split", &["--role", "master", "--from", "joined"]),
        format!("{old}{new}")
    );

    fs::write(site.path("master"), &old[..40]).unwrap();
    let worker = site.start(1, "worker");
    master.logs("line 1 is cut off");
    worker.waits("cannot read its secret file");

    fs::rename(site.path("joined"), site.path("master")).unwrap();
    worker.ready();
}

#[test]
fn a_master_that_has_not_joined_does_not_call_the_first_token_wrong() {
    let site = Site::new(3);
    let new_token = || stdout_of(binary().args(["auth", "secret"]).output().unwrap());
    let first = new_token();
    fs::write(site.path("api-token"), &first).unwrap();
    let mut command = site.command(0, "master", &["master"]);
    let master =
        Process::spawn(command.env("IPFS_KIT_API_FIRST_TOKEN_FILE", site.path("api-token")));
    let api = eventually("the API listens", || {
        fs::read_to_string(master.repo.join("api")).ok()
    });

    for (token, expected) in [
        (
            first,
            "503 - Service Unavailable: failed to verify the token: this node has not joined",
        ),
        (new_token(), "401"),
    ] {
        let error = stderr_of(
            binary()
                .env("IPFS_KIT_API_TOKEN", token)
                .args(["--api-url", &api, "id"])
                .output()
                .unwrap(),
        );
        assert!(error.contains(expected), "{error}");
    }
}
