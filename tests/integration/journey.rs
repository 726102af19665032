//! End-to-end tests of clusters, with real processes on loopback.

use std::{collections::BTreeMap, path::Path, process::Command, time::Duration};

use crate::common::{
    Cluster, Daemon, Start, eventually, retry_loudly, text_at, timed, until, with_role,
};
use rustix::process::Signal;
use serde_json::Value;

/// The sums of `wc` over all files below a path.
pub fn wc(path: &Path) -> BTreeMap<&'static str, u64> {
    let mut find = Command::new("find");
    let out = find
        .env("LC_ALL", "C")
        .arg(path)
        .args(["-type", "f", "-exec", "wc", "-lwc", "{}", ";"])
        .output()
        .unwrap();

    let mut sum = BTreeMap::from([("lines", 0), ("words", 0), ("bytes", 0), ("files", 0)]);
    for line in String::from_utf8(out.stdout).unwrap().lines() {
        for (key, number) in ["lines", "words", "bytes"]
            .into_iter()
            .zip(line.split_whitespace())
        {
            *sum.entry(key).or_default() += number.parse::<u64>().unwrap();
        }
        *sum.entry("files").or_default() += 1;
    }
    sum
}

/// The counts in the result of a `word-count` task.
fn counted(daemon: &Daemon, task: &Value) -> BTreeMap<&'static str, u64> {
    numbers(
        &serde_json::from_slice(&daemon.ok(&["task", "result", task["id"].as_str().unwrap()]))
            .unwrap(),
    )
}

fn numbers(result: &Value) -> BTreeMap<&'static str, u64> {
    ["lines", "words", "bytes", "files"]
        .into_iter()
        .map(|k| (k, result[k].as_u64().unwrap()))
        .collect()
}

pub fn folder_of_text(at: &Path, seed: u64) {
    std::fs::create_dir_all(at.join("inner")).unwrap();
    for n in 0..8 {
        let words: String = (0..200)
            .map(|w| {
                format!(
                    "word{} \t{}\n",
                    w * n + seed,
                    if w % 7 == 0 { "\n" } else { "" }
                )
            })
            .collect();
        std::fs::write(at.join(format!("file-{n}.txt")), &words).unwrap();
        std::fs::write(
            at.join("inner").join(format!("no-newline-at-the-end-{n}")),
            words.trim_end(),
        )
        .unwrap();
    }
    std::fs::write(at.join("empty"), b"").unwrap();
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn tasks_fail_over_and_killed_members_return() {
    let mut cluster = Cluster::start(3, 2);
    let texts = tempfile::tempdir().unwrap();
    folder_of_text(texts.path(), 1);
    let worker = &cluster.workers[0];
    let added = worker.json(&["add", "-r", texts.path().to_str().unwrap()]);
    let cid = added["cid"].as_str().unwrap().to_owned();

    // Found on the DHT: the leecher has no connection to the worker before.
    let peers = cluster.leecher.json(&["peers"]);
    assert!(
        !peers["peers"]
            .as_array()
            .unwrap()
            .iter()
            .any(|p| p["id"] == worker.peer.as_str()),
        "{peers}"
    );

    let fetched = tempfile::tempdir().unwrap();
    let out = fetched.path().join("out");
    cluster
        .leecher
        .ok(&["get", &cid, "-o", out.to_str().unwrap()]);
    let same = Command::new("diff")
        .arg("-r")
        .arg(texts.path())
        .arg(&out)
        .status()
        .unwrap();
    assert!(
        same.success(),
        "what was fetched differs from what was added"
    );

    let task = cluster
        .leecher
        .json(&["task", "submit", "word-count", &cid, "--wait"]);
    assert_eq!(task["state"], "completed", "{task}");
    assert_eq!(
        task["worker"],
        worker.peer.as_str(),
        "the task must run where its input lies: {task}"
    );
    assert_eq!(counted(&cluster.leecher, &task), wc(texts.path()));

    // After the leader is killed, the others continue to run tasks.
    let leader =
        cluster.masters[1].status_when("a leader", |s| s["leader"].is_string())["leader"].clone();
    let at = cluster
        .masters
        .iter()
        .position(|m| leader == m.peer.as_str())
        .unwrap();
    let dead_peer = cluster.masters[at].peer.clone();
    let repo = cluster.masters.remove(at).kill();
    cluster.masters[0].status_when("a new leader", |s| {
        s["leader"].is_string() && s["leader"] != leader
    });

    let task = cluster
        .leecher
        .json(&["task", "submit", "word-count", &cid, "--wait"]);
    assert_eq!(task["state"], "completed", "{task}");

    // Restarted on its repo, the killed master is the same member, and the others learn its new
    // port.
    let back = cluster.restart(&repo);
    assert_eq!(back.peer, dead_peer);
    let port = back.address();
    let port = port
        .split("/tcp/")
        .nth(1)
        .unwrap()
        .split('/')
        .next()
        .unwrap()
        .to_owned();
    cluster.masters[0].status_when("the returned master is alive at its new address", |s| {
        with_role(s, "master").iter().any(|m| {
            m["peer"] == dead_peer.as_str()
                && m["state"] == "alive"
                && m["voter"] == true
                && m["addresses"].to_string().contains(&format!("/tcp/{port}"))
        })
    });
    cluster.masters.push(back);

    // The same for a worker killed right after its result was reported; garbage collection keeps
    // the result.
    let fresh = tempfile::tempdir().unwrap();
    folder_of_text(fresh.path(), 2);
    let worker = cluster.workers.remove(0);
    let peer = worker.peer.clone();
    let input = text_at(
        &worker.json(&["add", "-r", fresh.path().to_str().unwrap()]),
        "cid",
    );

    let task = cluster
        .leecher
        .json(&["task", "submit", "word-count", &input, "--wait"]);
    let repo = worker.kill();
    assert_eq!(
        (&task["state"], &task["worker"]),
        (&"completed".into(), &Value::from(peer.clone())),
        "{task}"
    );

    let back = cluster.restart(&repo);
    back.ok(&["repo", "gc", "--silent"]);
    let result = back.ok(&["--offline", "cat", task["result"].as_str().unwrap()]);
    assert_eq!(
        numbers(&serde_json::from_slice(&result).unwrap()),
        wc(fresh.path())
    );

    cluster.masters[0].status_when("the returned worker is alive", |s| {
        with_role(s, "worker")
            .iter()
            .any(|m| m["peer"] == peer.as_str() && m["state"] == "alive")
    });
    let task = cluster
        .leecher
        .json(&["task", "submit", "word-count", &cid, "--wait"]);
    assert_eq!(
        (&task["state"], &task["worker"]),
        (&"completed".into(), &Value::from(peer)),
        "{task}"
    );
    drop(back);
}

#[test]
fn tasks_run_on_workers_that_store_their_input() {
    let cluster = Cluster::start(1, 2);
    let texts = tempfile::tempdir().unwrap();

    // The leader gives a holder one second to answer. After a stall, all tasks get new inputs.
    let mut round = 0;
    retry_loudly("20 tasks in a row run on their holders", || {
        round += 1;
        let inputs: Vec<(String, &Daemon)> = (0..20)
            .map(|n| {
                let path = texts.path().join(format!("text-{n}"));
                std::fs::write(&path, format!("input {round} {n}\n").repeat(n + 1)).unwrap();

                let worker = &cluster.workers[n % 2];
                let added = worker.json(&["add", path.to_str().unwrap()]);
                (text_at(&added, "cid"), worker)
            })
            .collect();

        inputs.into_iter().all(|(cid, holder)| {
            let task = cluster
                .leecher
                .json(&["task", "submit", "word-count", &cid, "--wait"]);
            assert_eq!(task["state"], "completed", "{task}");
            task["worker"] == holder.peer.as_str()
        })
    });

    // A failed task is reported, also by the exit code.
    let out = cluster
        .leecher
        .run(&["task", "submit", "word-count", "--wait", "--format", "json"]);
    let task: Value = serde_json::from_slice(&out.stdout).unwrap();
    assert_eq!(
        (out.status.code(), &task["state"]),
        (Some(1), &"failed".into()),
        "{task}"
    );
    assert!(
        task["error"].as_str().unwrap().contains("CID") && task["result"].is_null(),
        "{task}"
    );
    let id = task["id"].as_str().unwrap();
    assert_eq!(
        cluster.leecher.json(&["task", "status", id])["state"],
        "failed"
    );

    // So is a kind that no worker supports; the error lists the supported ones.
    let out = cluster
        .leecher
        .run(&["task", "submit", "word-cuont", "--wait", "--format", "json"]);
    let task: Value = serde_json::from_slice(&out.stdout).unwrap();
    assert_eq!(
        (out.status.code(), &task["state"]),
        (Some(1), &"failed".into()),
        "{task}"
    );
    let error = task["error"].as_str().unwrap();
    assert!(
        ["word-cuont", "noop", "word-count"]
            .iter()
            .all(|kind| error.contains(kind)),
        "{error}"
    );
    assert!(
        cluster
            .leecher
            .fails(&["task", "result", id])
            .contains("failed")
    );
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn tasks_of_a_stopped_worker_are_reassigned() {
    let cluster = Cluster::start(1, 2);
    let stopped = &cluster.workers[0];
    stopped.signal(Signal::STOP);

    let ids: Vec<String> = (0..6)
        .map(|_| text_at(&cluster.leecher.json(&["task", "submit", "noop"]), "id"))
        .collect();

    let ended = |id: &String| {
        eventually("every task ends", || {
            let task = cluster.masters[0].json(&["task", "status", id]);
            (task["state"] == "completed").then_some(task)
        })
    };
    let before: Vec<Value> = ids.iter().map(ended).collect();
    for task in &before {
        assert_eq!(
            task["worker"],
            cluster.workers[1].peer.as_str(),
            "a stopped worker completed a task: {task}"
        );
    }
    assert!(
        before.iter().any(|t| t["attempts"].as_u64() > Some(1)),
        "it never had one: {before:?}"
    );

    cluster.masters[0].status_when("the stopped worker is lost, and still listed", |s| {
        with_role(s, "worker")
            .iter()
            .any(|m| m["peer"] == stopped.peer.as_str() && m["state"] == "lost")
    });

    // The late report of the resumed worker changes nothing.
    stopped.signal(Signal::CONT);
    cluster.masters[0].status_when("the woken worker is alive again", |s| {
        with_role(s, "worker").iter().all(|m| m["state"] == "alive")
    });
    let task = cluster.leecher.json(&["task", "submit", "noop", "--wait"]);
    assert_eq!(task["state"], "completed", "{task}");
    assert_eq!(ids.iter().map(ended).collect::<Vec<_>>(), before);
}

/// The value of a daemon's counter; 0 while it is absent.
fn counter(daemon: &Daemon, name: &str) -> u64 {
    daemon.metric(name).unwrap_or(0)
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_late_outcome_of_a_stopped_worker_is_refused() {
    let cluster = Cluster::start(1, 2);
    let master = &cluster.masters[0];
    let texts = tempfile::tempdir().unwrap();
    // A directory with a hundred links to one file: little data to transfer, much to count.
    let line = "five words in one line\n";
    let text = texts.path().join("text");
    std::fs::write(&text, line.repeat(150_000)).unwrap();
    let first = &cluster.workers[0];
    let cid = text_at(&first.json(&["add", text.to_str().unwrap()]), "cid");
    first.json(&["files", "mkdir", "/ten"]);
    first.json(&["files", "mkdir", "/hundred"]);
    for n in 0..10 {
        first.json(&["files", "cp", &format!("/ipfs/{cid}"), &format!("/ten/{n}")]);
    }
    for n in 0..10 {
        first.json(&["files", "cp", "/ten", &format!("/hundred/{n}")]);
    }
    let input = text_at(&first.json(&["files", "stat", "/hundred"]), "cid");
    // Both workers store the input.
    for worker in &cluster.workers {
        worker.json(&["pin", &input]);
    }

    let task = text_at(
        &cluster
            .leecher
            .json(&["task", "submit", "word-count", &input]),
        "id",
    );
    let task_status = || master.json(&["task", "status", &task]);
    let stopped = eventually("an attempt runs", || {
        let running = |worker: &&Daemon| counter(worker, "cluster_attempts") == 1;
        cluster.workers.iter().find(running)
    });
    stopped.signal(Signal::STOP);

    let before = task_status();
    assert_eq!(
        (&before["state"], &before["worker"]),
        (&"assigned".into(), &stopped.peer.as_str().into()),
        "{before}"
    );
    let fence = |task: &Value| {
        task["fence"]
            .as_str()
            .unwrap()
            .split_once('.')
            .unwrap()
            .1
            .parse::<u64>()
            .unwrap()
    };

    let after = eventually("the other worker does it", || {
        Some(task_status()).filter(|task| task["state"] == "completed")
    });
    assert_ne!(after["worker"], stopped.peer.as_str(), "{after}");
    assert_eq!(after["attempts"].as_u64(), Some(2), "{after}");
    assert!(fence(&after) > fence(&before), "{before} {after}");

    let counted: Value =
        serde_json::from_slice(&cluster.leecher.ok(&["task", "result", &task])).unwrap();
    let files = 100;
    let bytes = 100 * 150_000 * line.len();
    assert_eq!(
        counted,
        serde_json::json!({"files": files, "bytes": bytes, "lines": 15_000_000, "words": 75_000_000})
    );

    // The late outcome of the resumed worker is refused and changes nothing.
    let stale = r#"cluster_outcomes_total{verdict="stale"}"#;
    assert_eq!(counter(master, stale), 0);
    stopped.signal(Signal::CONT);
    until("a late outcome was told and refused", || {
        counter(master, stale) > 0
    });
    assert_eq!(task_status(), after);
    assert_eq!(
        counter(master, r#"cluster_outcomes_total{verdict="accepted"}"#),
        1
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_failed_join_reports_the_reason() {
    let folder = tempfile::tempdir().unwrap();
    let first = Daemon::found(
        &folder.path().join("first"),
        &Start::in_namespace("refusals"),
    );

    let token = |role: &str, ttl: &str| {
        let token = first.json(&["cluster", "token", "create", "--role", role, "--ttl", ttl]);
        token["token"].as_str().unwrap().to_owned()
    };
    let worker = token("worker", "1h");
    let address = first.address();
    let refused = |name: &str, address: &str, token: &str, role: &str| {
        let extra = vec!["--timeout", "1s"];
        let start = Start {
            join: Some((address, token, role)),
            namespace: "refusals",
            extra,
            ..Start::default()
        };

        let mut text = String::new();
        retry_loudly(&format!("join {name} fails within 10 s"), || {
            let scratch = tempfile::tempdir().unwrap();
            let (refused, took) =
                timed(|| Daemon::try_start(&scratch.path().join(name), &start).err());
            text = refused.expect("the join must be refused");
            took < Duration::from_secs(10)
        });
        text
    };

    let text = refused("a", &address, &worker, "master");
    assert!(text.contains("worker"), "the token's role is named: {text}");
    let text = refused("b", "/ip4/127.0.0.1/tcp/1", &worker, "worker");
    assert!(text.contains("/tcp/1"), "the address is named: {text}");

    let mut forged = worker.clone().into_bytes();
    let at = forged.len() - 10;
    forged[at] = if forged[at] == b'A' { b'B' } else { b'A' };
    refused("c", &address, &String::from_utf8(forged).unwrap(), "worker");

    // A server that accepts the connection and never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let text = refused(
        "f",
        &silent.local_addr().unwrap().to_string(),
        &worker,
        "worker",
    );
    assert!(text.contains("cannot join"), "{text}");

    let text = refused("d", &address, "not-a-token", "worker");
    assert!(text.contains("token"), "{text}");

    // The token of another cluster is detected by its cluster id.
    let other = Daemon::found(
        &folder.path().join("other"),
        &Start::in_namespace("refusals"),
    );
    let text = refused("e", &address, &other.join_token("worker"), "worker");
    assert!(text.contains("cluster"), "{text}");
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_cluster_recovers_when_all_masters_are_killed() {
    let mut cluster = Cluster::start(3, 1);
    let done = cluster.leecher.json(&["task", "submit", "noop", "--wait"]);
    assert_eq!(done["state"], "completed", "{done}");
    let done = cluster.masters[0].json(&["task", "status", done["id"].as_str().unwrap()]);
    let before = cluster.masters[0].json(&["cluster", "status"]);
    // No worker is running, so the task is accepted and waits.
    let worker = cluster.workers.remove(0).kill();
    let waiting = text_at(&cluster.leecher.json(&["task", "submit", "noop"]), "id");

    let swarm_addresses: Vec<String> = cluster.masters.iter().map(|m| m.swarm[0].clone()).collect();
    for master in &cluster.masters {
        master.signal(Signal::KILL);
    }
    let repos: Vec<_> = cluster.masters.drain(..).map(Daemon::kill).collect();
    // A member that starts without a quorum keeps trying.
    cluster.workers.push(cluster.restart(&worker));
    for (repo, swarm_address) in repos.iter().zip(&swarm_addresses) {
        let start = Start {
            namespace: &cluster.namespace,
            swarm: swarm_address,
            ..Start::default()
        };
        cluster.masters.push(Daemon::start(repo, &start));
    }

    let ids = |s: &Value, role: &str| -> std::collections::BTreeSet<String> {
        with_role(s, role)
            .iter()
            .map(|m| format!("{} {} {}", m["peer"], m["node"], m["voter"]))
            .collect()
    };
    for master in &cluster.masters {
        let after = master.status_when("a leader, and every master alive", |s| {
            s["leader"].is_string() && with_role(s, "master").iter().all(|m| m["state"] == "alive")
        });
        assert_eq!(
            (ids(&after, "master"), ids(&after, "worker")),
            (ids(&before, "master"), ids(&before, "worker"))
        );
        assert!(after["term"].as_u64() >= before["term"].as_u64(), "{after}");
        assert_eq!(
            master.json(&["task", "status", done["id"].as_str().unwrap()]),
            done
        );
        assert_eq!(
            master.json(&["task", "status", &waiting])["id"],
            waiting.as_str()
        );
    }

    // The worker and the leecher reconnect, and the waiting task completes.
    until("the task that waited is done", || {
        let task = cluster.masters[0].json(&["task", "status", &waiting]);
        task["state"] == "completed"
    });
    let task = cluster.leecher.json(&["task", "submit", "noop", "--wait"]);
    assert_eq!(task["state"], "completed", "{task}");

    // A restarted leecher is still a DHT client.
    let serves_dht = |daemon: &Daemon| {
        daemon.json(&["id"])["protocols"]
            .to_string()
            .contains("/kad/")
    };
    assert!(
        cluster.masters.iter().all(serves_dht)
            && serves_dht(&cluster.workers[0])
            && !serves_dht(&cluster.leecher)
    );

    let leecher = cluster.leecher.stop();
    let leecher = Daemon::start(&leecher, &Start::in_namespace(&cluster.namespace));
    assert!(!serves_dht(&leecher));
    assert_eq!(
        leecher.json(&["cluster", "status"])["me"]["role"],
        "leecher"
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn content_is_found_at_the_new_address_of_a_restarted_daemon() {
    let folder = tempfile::tempdir().unwrap();
    let start = Start::in_namespace("roots");
    let between = Daemon::start(&folder.path().join("c"), &start);
    let holder = Daemon::start(&folder.path().join("a"), &start);
    // The first announcement reaches no peer: the provider has no connection.
    let text = folder.path().join("text");
    std::fs::write(&text, "announced again\n".repeat(40_000)).unwrap();
    let cid = text_at(&holder.json(&["add", text.to_str().unwrap()]), "cid");
    let peer = holder.peer.clone();
    let old = holder.swarm[0].clone();
    let repo = holder.stop();

    let seeker = Daemon::start(&folder.path().join("b"), &start);
    seeker.json(&["connect", &between.address()]);
    let holder = Daemon::start(&repo, &start);
    assert!(holder.peer == peer && holder.swarm[0] != old);
    holder.json(&["connect", &between.address()]);

    let find_provider = |daemon: &Daemon| -> Option<Value> {
        let out = daemon.run(&[
            "routing",
            "findprovs",
            &cid,
            "-n",
            "1",
            "--timeout",
            "3s",
            "--format",
            "json",
        ]);
        let found: Value = serde_json::from_slice(&out.stdout).ok()?;
        Some(found["providers"][0].clone())
    };
    // The node between received the record and returns it from its store.
    let record = eventually("the record was announced", || {
        find_provider(&between).filter(|r| r["from"] == between.peer.as_str())
    });
    assert_eq!(record["id"], peer.as_str(), "{record}");

    let record = eventually("the record is found", || {
        find_provider(&seeker).filter(|r| r["id"] == peer.as_str())
    });
    assert!(
        record["addresses"].to_string().contains(&holder.swarm[0]),
        "{record}"
    );
    assert_eq!(seeker.ok(&["cat", &cid]), std::fs::read(&text).unwrap());

    // Restarted without other peers, the node between still returns the provider.
    holder.stop();
    seeker.stop();
    let between = Daemon::start(&between.stop(), &start);
    let record = eventually("the record was kept over the restart", || {
        find_provider(&between)
    });
    assert_eq!(
        (&record["id"], &record["from"]),
        (&peer.into(), &between.peer.as_str().into()),
        "{record}"
    );
}

#[test]
fn dht_namespaces_are_separate() {
    let folder = tempfile::tempdir().unwrap();
    let start = |name: &str, namespace| {
        Daemon::start(&folder.path().join(name), &Start::in_namespace(namespace))
    };
    let one = start("one", "here");
    let near = start("near", "here");
    let far = start("far", "elsewhere");

    let speaks =
        |daemon: &Daemon, name: &str| daemon.json(&["id"])["protocols"].to_string().contains(name);
    assert!(speaks(&one, "/ipfs-kit/here/kad/1.0.0") && !speaks(&one, "/ipfs/lan/kad/1.0.0"));
    assert!(
        speaks(&far, "/ipfs-kit/elsewhere/kad/1.0.0") && !speaks(&far, "/ipfs-kit/here/kad/1.0.0")
    );

    for other in [&near, &far] {
        other.json(&["connect", &one.address()]);
    }
    let text = folder.path().join("text");
    std::fs::write(&text, "in one DHT only\n").unwrap();
    let cid = text_at(&one.json(&["add", text.to_str().unwrap()]), "cid");

    let find = ["routing", "findprovs", &cid, "-n", "1", "--timeout", "5s"];
    until("the same DHT knows the provider", || {
        near.run(&find).status.success()
    });
    assert!(far.fails(&find).contains("no peer"));

    // Bitswap needs a connection only, not the DHT.
    assert_eq!(far.ok(&["cat", &cid]), b"in one DHT only\n");
}
