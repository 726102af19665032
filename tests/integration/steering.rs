//! What a cluster decides for its members: values of their own settings, and which machine runs a
//! task.

use rustix::process::Signal;
use serde_json::Value;

use crate::common::{Cluster, Daemon, Start, binary, eventually, http, until};

/// Value and origin of a setting, by the member's repo.
fn setting(member: &Daemon, name: &str) -> (String, String) {
    let repo = member.repo.to_str().unwrap();
    let out = binary()
        .args(["--repo", repo, "config", "get", name, "--format", "json"])
        .output()
        .unwrap();
    let shown: Value = serde_json::from_slice(&out.stdout).unwrap();
    (
        shown["value"]
            .as_str()
            .map_or_else(|| shown["value"].to_string(), str::to_owned),
        shown["origin"].to_string(),
    )
}

#[test]
fn members_adopt_settings_and_run_the_tasks_that_fit_their_machines() {
    let folder = tempfile::tempdir().unwrap();
    let namespace = "steering";
    let master = Daemon::found(
        &folder.path().join("master"),
        &Start::in_namespace(namespace),
    );
    let token = master.join_token("worker");
    let address = master.address();

    let worker = |name: &str, settings: &str| {
        let file = folder.path().join(format!("{name}.yaml"));
        std::fs::write(&file, settings).unwrap();
        let extra = vec!["--config", file.to_str().unwrap()];
        let start = Start {
            namespace,
            join: Some((&address, &token, "worker")),
            extra,
            ..Start::default()
        };
        Daemon::start(&folder.path().join(name), &start)
    };
    let plain = worker("plain", "");
    let own = worker("own", "storage: {max: 70MiB}\ntasks: {labels: [gpu]}\n");

    let storage_max = |member: &Daemon| {
        member.json(&["repo", "stat"])["storage_max"]
            .as_u64()
            .unwrap()
    };
    let adopted = |member: &Daemon, is: &dyn Fn(u64) -> bool| {
        until("the member adopts the cluster's limit", || {
            is(storage_max(member))
        });
    };

    let set = master.ok(&["cluster", "config", "set", "storage.max", "64MiB"]);
    assert!(
        String::from_utf8(set)
            .unwrap()
            .starts_with("storage.max 64MiB (revision 1, guarded): maximum")
    );
    adopted(&plain, &|bytes| bytes == 64 << 20);
    adopted(&master, &|bytes| bytes == 64 << 20);
    assert_eq!(
        setting(&plain, "storage.max"),
        ("64MiB".into(), "\"cluster revision 1\"".into())
    );
    assert_eq!(storage_max(&own), 70 << 20, "its own file goes first");

    let leecher = master.admit(
        &folder.path().join("leecher"),
        "leecher",
        Start::in_namespace(namespace),
    );
    adopted(&leecher, &|bytes| bytes == 64 << 20);

    let wrong = master.fails(&["cluster", "config", "set", "storage.gc_watermark", "7"]);
    assert!(wrong.contains("allowed: 10 to 100"), "{wrong}");
    let wrong = master.fails(&["cluster", "config", "set", "api.address", "127.0.0.1:1"]);
    assert!(wrong.contains("unknown cluster setting"), "{wrong}");

    // The next start knows it before it reaches a master.
    let repo = plain.stop();
    let start = |repo| Daemon::start(repo, &Start::in_namespace(namespace));
    let plain = start(&repo);
    assert_eq!(storage_max(&plain), 64 << 20);

    master.json(&["cluster", "config", "set", "storage.max", "default"]);
    adopted(&plain, &|bytes| bytes > 70 << 20);
    assert_eq!(setting(&plain, "storage.max").1, "\"default\"");

    assert_eq!(
        master.json(&["cluster", "config", "set", "swarm.connections", "500"])["guarded"],
        true
    );
    let proposed = master.json(&[
        "cluster",
        "config",
        "propose",
        "swarm.connections",
        "default",
    ]);
    assert!(
        proposed["state"] == "accepted" && proposed["value"].is_null(),
        "{proposed}"
    );

    let done = master.json(&[
        "task",
        "submit",
        "noop",
        "--needs",
        "gpu",
        "--needs",
        "memory=1MiB",
        "--wait",
    ]);
    assert_eq!(done["worker"].as_str(), Some(own.peer.as_str()));

    let waiting = master.json(&["task", "submit", "noop", "--needs", "gpu=2"]);
    let why = master.json(&["task", "explain", waiting["id"].as_str().unwrap()]);
    assert!(
        why["reason"]
            .as_str()
            .unwrap()
            .contains("has gpu=2; if a worker has it, declare it"),
        "{why}"
    );
    let members = why["members"].as_array().unwrap();
    assert!(
        members
            .iter()
            .any(|member| member["note"] == "has no gpu=2"),
        "{why}"
    );

    assert!(
        master
            .fails(&["task", "submit", "noop", "--needs", "GPU"])
            .contains("NAME=NUMBER")
    );
}

#[test]
fn a_guarded_setting_is_proposed_as_its_error_says_and_an_impossible_value_is_refused() {
    let cluster = Cluster::start_with_stable_leader(3, 0);
    let master = &cluster.masters[0];
    let error = master.fails(&["cluster", "config", "set", "swarm.idle_timeout", "30s"]);
    let advised: Vec<&str> = error
        .split_once("ipfs-kit ")
        .unwrap()
        .1
        .split('`')
        .next()
        .unwrap()
        .split_whitespace()
        .collect();
    assert_eq!(master.json(&advised)["value"], 30_000, "{error}");

    assert!(
        master
            .fails(&["cluster", "config", "propose", "pins.min_copies", "3"])
            .contains("ascending order")
    );

    let reset = master.text(&["cluster", "config", "set", "tasks.parallel", "default"]);
    assert!(
        reset.starts_with("tasks.parallel each member's own"),
        "{reset}"
    );
}

#[test]
fn a_new_member_warns_of_the_settings_that_need_its_restart() {
    let folder = tempfile::tempdir().unwrap();
    let namespace = "restart-only";
    let master = Daemon::found(
        &folder.path().join("master"),
        &Start::in_namespace(namespace),
    );
    master.json(&["cluster", "config", "set", "tasks.time_limit", "2s"]);
    master.json(&["cluster", "config", "set", "storage.gc_interval", "30m"]);

    let token = master.join_token("worker");
    let [token_file, log, settings] =
        ["token", "log", "worker.yaml"].map(|name| folder.path().join(name));
    std::fs::write(&token_file, token).unwrap();
    let text = format!("cluster: {{token_file: {token_file:?}}}\nlogging: {{file: {log:?}}}\n");
    std::fs::write(&settings, text).unwrap();
    let address = master.address();
    let extra = vec!["--config", settings.to_str().unwrap(), "--join", &address];
    let _worker = Daemon::start(
        &folder.path().join("worker"),
        &Start {
            namespace,
            extra,
            ..Start::default()
        },
    );

    let warning = eventually("the warning", || {
        std::fs::read_to_string(&log)
            .ok()?
            .lines()
            .find(|line| line.contains("restart"))
            .map(str::to_owned)
    });
    assert!(
        warning.contains("tasks.time_limit") && !warning.contains("gc_interval"),
        "{warning}"
    );
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_follower_switches_a_worker_to_a_leecher_and_back_at_once() {
    let cluster = Cluster::start(3, 1);
    for _ in 0..3 {
        for role in ["leecher", "worker"] {
            let member =
                cluster.masters[1].json(&["cluster", "set-role", &cluster.workers[0].peer, role]);
            assert_eq!(
                (&member["role"], &member["state"]),
                (&role.into(), &"alive".into())
            );
        }
    }
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn the_last_master_is_heard_while_the_others_are_frozen_and_lists_its_tokens_later() {
    let cluster = Cluster::start(3, 0);
    let (last, others) = cluster.masters.split_first().unwrap();
    let metrics = || http(last, "GET /metrics", &[], "").2;
    assert!(metrics().contains("cluster_alerts{name=\"no-leader\"} 0"));
    let scored = eventually("gossipsub's histogram", || {
        Some(metrics()).filter(|all| all.contains("per_mesh_bucket"))
    });
    assert!(
        !scored.contains("le=\"-"),
        "OpenMetrics forbids negative buckets beside a sum"
    );

    last.json(&["cluster", "transfer-leader", &others[0].peer]);
    cluster.leecher.status_when("the new leader", |status| {
        status["leader"] == others[0].peer.as_str()
    });
    let tokens = || {
        last.json(&["cluster", "token", "list"])["tokens"]
            .as_array()
            .unwrap()
            .len()
    };
    let before = tokens();

    for master in others.iter() {
        master.signal(Signal::STOP);
    }
    let (code, _, status) = http(&cluster.leecher, "GET /api/v1/cluster/status", &[], "");
    assert!(
        code == 200 && status.contains("\"leader\":null"),
        "{status}"
    );
    assert!(metrics().contains("cluster_alerts{name=\"no-leader\"} 1"));

    last.json(&["cluster", "token", "create", "--role", "worker"]);
    for master in others.iter() {
        master.signal(Signal::CONT);
    }
    last.status_when("a leader", |status| !status["leader"].is_null());
    until("the token is listed", || tokens() == before + 1);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn without_a_leader_the_alerts_say_so() {
    let mut cluster = Cluster::start(1, 0);
    cluster.masters.remove(0).stop();
    assert_eq!(
        cluster.leecher.json(&["cluster", "alerts"])["alerts"][0]["name"],
        "no-leader"
    );
}
