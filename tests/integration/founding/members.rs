//! Names of members, and the roles that are presets.

use serde_json::json;

use super::*;

/// Thresholds of the role `auto` that any test machine meets.
const NEEDS: [(&str, &str); 3] = [
    ("IPFS_KIT_NODE_AUTO_WINDOW", "1s"),
    ("IPFS_KIT_NODE_AUTO_MEMORY", "1MiB"),
    ("IPFS_KIT_NODE_AUTO_DISK", "100MiB"),
];

#[test]
fn names_are_shown_and_accepted_and_the_status_fits_in_100_columns() {
    let site = Site::new(1);
    let long = "w".repeat(63);
    let named = |n, name: &str| {
        Process::spawn(
            site.command(n, "worker", &["worker"])
                .env("IPFS_KIT_NODE_NAME", name)
                .env("IPFS_KIT_TASKS_LABELS", "gpu,gpus=2"),
        )
    };

    let mut all = vec![site.start(0, "master"), named(1, &long), named(2, "twin")];
    one_cluster(&all);
    until("the check passes", || {
        all[0]
            .run(&["cluster", "status", "--check"])
            .status
            .success()
    });

    all.push(named(3, "twin"));
    all[0].warns("2 members are called twin");

    let master = &all[0];
    let peer = all[1].status(|_| true)["me"]["peer"]
        .as_str()
        .unwrap()
        .to_owned();
    for command in [
        "cluster drain",
        "cluster undrain",
        "id",
        "ping -n 1",
        "bitswap ledger --format=json",
        "swarm unban",
    ] {
        let args: Vec<_> = command.split(' ').chain([long.as_str()]).collect();
        assert!(stdout_of(master.run(&args)).contains(&peer), "{command}");
    }

    assert!(
        stderr_of(master.run(&["cluster", "drain", "twin"])).contains("2 members are called twin")
    );
    assert!(stderr_of(master.run(&["cluster", "drain", "nobody"])).contains("is called nobody"));
    assert!(stdout_of(all[2].run(&["cluster", "peers"])).contains(&long));
    all[2].until(&["cluster", "resources"], |found| {
        members(found)
            .iter()
            .any(|one| one["name"] == long && one["labels"] == json!(["gpu", "gpus=2"]))
    });

    for bad in ["two words", "1.7", "\u{1b}[2J", &peer, &"w".repeat(64)] {
        assert!(
            stderr_of(
                site.command(4, "worker", &["worker"])
                    .env("IPFS_KIT_NODE_NAME", bad)
                    .output()
                    .unwrap()
            )
            .contains("is not a valid name")
        );
    }

    all.truncate(1);
    let failed = eventually("the check fails", || {
        Some(all[0].run(&["cluster", "status", "--check"])).filter(|out| !out.status.success())
    });
    let text = String::from_utf8(failed.stdout).unwrap();
    assert!(
        text.contains("needs attention") && text.contains("  node-0 "),
        "{text}"
    );
    assert!(text.lines().all(|line| line.len() <= 100), "{text}");
    stdout_of(all[0].run(&["cluster", "status"]));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_host_name_replaces_no_member() {
    let site = Site::new(1);
    let unnamed = |n| {
        Process::spawn(
            site.command(n, "worker", &["worker"])
                .env_remove("IPFS_KIT_NODE_NAME"),
        )
    };
    let master = site.start(0, "master");
    let mut first = unnamed(1);

    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    assert_eq!(
        first.status(|status| status["me"]["name"].is_string())["me"]["name"],
        host
    );

    let wiped = first.peer();
    first.wipe();
    let second = unnamed(2);
    assert_eq!(
        members(&second.status(|status| status["me"]["name"].is_string())).len(),
        3
    );

    // Another machine of the same image would look the same.
    let third = unnamed(1);
    third.peer();
    assert_eq!(members(&master.status(|_| true)).len(), 4);
    master.warns(&format!("2 members are called {host}"));

    stdout_of(master.run(&["cluster", "remove", &wiped, "--force"]));
    one_cluster(&[master, second, third]);
}

#[test]
fn gateways_and_observers_are_leechers_with_other_defaults() {
    let site = Site::new(1);
    let master = site.start(0, "master");
    let start = |n, role, at| {
        Process::spawn(
            site.command(n, "worker", &["daemon", "--role", role])
                .env("IPFS_KIT_GATEWAY_ADDRESS", at),
        )
    };
    let gateway = start(1, "gateway", "127.0.0.1:0");
    let observer = start(2, "observer", "");

    for one in [&gateway, &observer] {
        assert_eq!(
            one.status(|status| status["me"]["name"].is_string())["me"]["role"],
            "leecher"
        );
    }
    assert!(
        gateway
            .log()
            .contains("Gateway server listening on http://127.0.0.1:"),
        "its own setting wins"
    );
    assert!(!observer.log().contains("Gateway server"));
    assert!(
        stdout_of(observer.run(&["repo", "stat", "--format", "json"]))
            .contains(&(1 << 30).to_string())
    );

    assert!(
        stdout_of(master.run(&["cluster", "remove", "node-2"]))
            .contains("leecher removed (node-2)")
    );
    assert!(
        stdout_of(master.run(&["cluster", "set-role", "node-1", "worker"]))
            .contains("worker alive")
    );
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn auto_follows_its_resources_within_its_secret_and_keeps_copies_until_others_have_them() {
    let site = Site::new(1);
    let start = |n, secret| {
        Process::spawn(
            site.command(n, secret, &["daemon", "--role", "auto"])
                .envs(NEEDS),
        )
    };
    let master = site.start(0, "master");
    let mut auto = start(1, "worker");

    assert_eq!(
        start(2, "leecher")
            .logs("should be a worker, but")
            .status(|_| true)["me"]["role"],
        "leecher"
    );
    assert_eq!(auto.status(|_| true)["me"]["role"], "worker");

    fs::write(site.path("file"), "content").unwrap();
    let cid = stdout_of(auto.run(&["add", "-q", site.path("file").to_str().unwrap()]))
        .trim()
        .to_owned();
    stdout_of(master.run(&["cluster", "pin", "add", &cid, "--wait"]));
    let copies = |pin: &Value| {
        pin["copies"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|copy| copy["state"] == "pinned")
            .count()
    };
    master.until(&["cluster", "pin", "status", &cid], |pin| copies(pin) == 2);

    stdout_of(master.run(&["cluster", "config", "set", "storage.max", "50MiB"]));
    assert_eq!(
        auto.logs("only 1 other member can").status(|_| true)["me"]["role"],
        "worker"
    );

    let other = site.start(3, "worker");
    auto.status(|status| status["me"]["role"] == "leecher");
    assert!(!master.log().contains("connection limit"));
    for holder in [&other, &master] {
        assert_eq!(
            stdout_of(holder.run(&["cat", "--offline", &cid])),
            "content"
        );
    }

    stdout_of(master.run(&["cluster", "config", "set", "storage.max", "default"]));

    // A running leecher learns of settings within a minute.
    auto.kill();
    auto = start(1, "worker");
    auto.status(|status| {
        status["me"]["role"] == "worker"
            && members(status).iter().all(|one| one["state"] == "alive")
    });
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn auto_rises_only_as_far_as_a_valid_token_allows() {
    let site = Site::new(1);
    let master = site.start(0, "master");
    let token = |role| {
        stdout_of(
            master
                .ready()
                .run(&["cluster", "token", "create", "--role", role]),
        )
    };

    fs::write(site.path("token"), token("leecher")).unwrap();
    let mut command = site.command(1, "", &["daemon", "--role", "auto"]);
    command
        .env_remove("IPFS_KIT_CLUSTER_SECRET_FILE")
        .env("IPFS_KIT_CLUSTER_TOKEN_FILE", site.path("token"));
    let auto = Process::spawn(command.envs(NEEDS));
    auto.logs("should be a worker, but");

    let revoked = token("worker");
    stdout_of(master.run(&["cluster", "token", "revoke", revoked.trim()]));
    fs::write(site.path("token"), revoked).unwrap();
    assert_eq!(
        auto.logs("was revoked").status(|_| true)["me"]["role"],
        "leecher"
    );

    fs::write(site.path("token"), token("master")).unwrap();
    auto.status(|status| status["me"]["role"] == "worker");
}
