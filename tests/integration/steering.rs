//! What a cluster decides for its members: values of their own settings, and which machine runs a task.

use serde_json::Value;

use crate::common::{Daemon, Start, binary, eventually};

/// Value and origin of a setting, by the member's repo.
fn setting(member: &Daemon, name: &str) -> (String, String) {
    let repo = member.repo.to_str().unwrap();
    let out = binary().args(["--repo", repo, "config", "get", name, "--format", "json"]).output().unwrap();
    let shown: Value = serde_json::from_slice(&out.stdout).unwrap();
    (shown["value"].as_str().map_or_else(|| shown["value"].to_string(), str::to_owned), shown["origin"].to_string())
}

#[test]
fn members_adopt_settings_and_run_the_tasks_that_fit_their_machines() {
    let folder = tempfile::tempdir().unwrap();
    let namespace = "steering";
    let master = Daemon::start(&folder.path().join("master"), &Start { namespace, ..Start::default() });
    master.json(&["cluster", "init"]);
    let token = master.json(&["cluster", "token", "create", "--role", "worker"]);
    let (address, token) = (master.address(), token["token"].as_str().unwrap().to_owned());
    let worker = |name: &str, settings: &str| {
        let file = folder.path().join(format!("{name}.yaml"));
        std::fs::write(&file, settings).unwrap();
        let extra = vec!["--config", file.to_str().unwrap()];
        let start = Start { namespace, join: Some((&address, &token, "worker")), extra, ..Start::default() };
        Daemon::start(&folder.path().join(name), &start)
    };
    let (plain, own) = (worker("plain", ""), worker("own", "storage: {max: 70MiB}\ntasks: {labels: [gpu]}\n"));
    let most = |member: &Daemon| member.json(&["repo", "stat"])["storage_max"].as_u64().unwrap();
    let adopted = |member: &Daemon, is: &dyn Fn(u64) -> bool| {
        eventually("the member adopts the cluster's limit", || is(most(member)).then_some(()));
    };

    let set = master.ok(&["cluster", "config", "set", "storage.max", "64MiB"]);
    assert!(String::from_utf8(set).unwrap().starts_with("storage.max 64MiB (revision 1, guarded): limit"));
    adopted(&plain, &|bytes| bytes == 64 << 20);
    adopted(&master, &|bytes| bytes == 64 << 20);
    assert_eq!(setting(&plain, "storage.max"), ("64MiB".into(), "\"cluster revision 1\"".into()));
    assert_eq!(most(&own), 70 << 20, "its own file goes first");
    let ticket = master.json(&["cluster", "token", "create", "--role", "leecher"]);
    let join = Some((address.as_str(), ticket["token"].as_str().unwrap(), "leecher"));
    let leecher = Daemon::start(&folder.path().join("leecher"), &Start { namespace, join, ..Start::default() });
    adopted(&leecher, &|bytes| bytes == 64 << 20);
    let wrong = master.fails(&["cluster", "config", "set", "storage.gc_watermark", "7"]);
    assert!(wrong.contains("allowed: 10 to 100"), "{wrong}");
    let wrong = master.fails(&["cluster", "config", "set", "api.address", "127.0.0.1:1"]);
    assert!(wrong.contains("no setting of the cluster"), "{wrong}");
    // The next start knows it before it reaches a master.
    let repo = plain.stop();
    let start = |repo| Daemon::start(repo, &Start { namespace, ..Start::default() });
    let plain = start(&repo);
    assert_eq!(most(&plain), 64 << 20);
    master.json(&["cluster", "config", "set", "storage.max", "default"]);
    adopted(&plain, &|bytes| bytes > 70 << 20);
    assert_eq!(setting(&plain, "storage.max").1, "\"default\"");

    assert_eq!(master.json(&["cluster", "config", "set", "swarm.connections", "500"])["guarded"], true);
    let proposed = master.json(&["cluster", "config", "propose", "swarm.connections", "default"]);
    assert!(proposed["state"] == "accepted" && proposed["value"].is_null(), "{proposed}");

    let done = master.json(&["task", "submit", "noop", "--needs", "gpu", "--needs", "memory=1MiB", "--wait"]);
    assert_eq!(done["worker"].as_str(), Some(own.peer.as_str()));
    let waiting = master.json(&["task", "submit", "noop", "--needs", "gpu=2"]);
    let why = master.json(&["task", "explain", waiting["id"].as_str().unwrap()]);
    assert!(why["reason"].as_str().unwrap().contains("has gpu=2; a worker that has names it"), "{why}");
    let members = why["members"].as_array().unwrap();
    assert!(members.iter().any(|member| member["note"] == "has no gpu=2"), "{why}");
    assert!(master.fails(&["task", "submit", "noop", "--needs", "GPU"]).contains("NAME=NUMBER"));
}
