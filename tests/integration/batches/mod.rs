//! Batches of tasks over HTTP and the command line; `wire` has those of a libp2p client.

mod connection;
mod stream;
mod wire;

use std::{
    collections::BTreeSet,
    fs,
    io::{BufRead, BufReader},
    process::Stdio,
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use ipfs_kit_base::{cbor, time};
use ipfs_kit_client::Client;
use ipfs_kit_cluster::{ClusterId, Receipt, state::FEATURE_LEVEL};

use crate::common::{Cluster, Daemon, JSON, eventually, http, retry_loudly, until};

const PROOF_TAG: &[u8] = b"ipfs-kit proof v1\0";

fn post(daemon: &Daemon, order: &Value) -> (u16, Value) {
    let (status, _, body) = http(
        daemon,
        "POST /api/v2/tasks/batch",
        &[JSON],
        order.to_string(),
    );
    (status, serde_json::from_str(&body).unwrap())
}

pub fn submit(daemon: &Daemon, order: &Value) -> Vec<Value> {
    let (status, reply) = post(daemon, order);
    assert_eq!(status, 200, "{reply}");

    let tasks = reply["tasks"].as_array().unwrap().clone();
    assert_eq!(
        reply["accepted"],
        tasks
            .iter()
            .filter(|task| task["accepted_index"].is_u64())
            .count()
    );
    tasks
}

pub fn noops(count: usize) -> Vec<Value> {
    vec![json!({"kind": "noop"}); count]
}

/// A task that stays pending.
fn stuck() -> Value {
    json!({"kind": "noop", "params": {"ipfs-kit.needs": "absent"}})
}

pub fn column<'a>(tasks: &'a [Value], key: &str) -> Vec<&'a str> {
    tasks
        .iter()
        .map(|task| task[key].as_str().unwrap_or_default())
        .collect()
}

fn receipt(task: &Value) -> Receipt {
    let bytes = data_encoding::BASE64
        .decode(task["receipt"].as_str().unwrap().as_bytes())
        .unwrap();
    cbor::from_slice(&bytes, 8 << 10).unwrap()
}

/// A cluster whose leecher knows that the masters take batches.
fn cluster(masters: usize) -> Cluster {
    let cluster = Cluster::start(masters, 0);
    cluster
        .leecher
        .status_when("the feature level rises", |status| {
            status["feature_level"] == FEATURE_LEVEL
        });

    for direct in [true, false] {
        let order = json!({"tasks": noops(1), "direct": direct, "receipts": true});
        let has_proof = || {
            receipt(&submit(&cluster.leecher, &order)[0])
                .signature
                .starts_with(PROOF_TAG)
        };
        until("a receipt with a proof", has_proof);
    }
    cluster
}

/// The number of RPC calls of a kind that a master has served.
fn calls(master: &Daemon, kind: &str) -> u64 {
    let (.., metrics) = http(master, "GET /metrics", &[], "");
    let name = format!("cluster_calls_total{{kind=\"{kind}\"}} ");
    metrics
        .lines()
        .find_map(|line| line.split_once(&name))
        .map_or(0, |(_, count)| count.parse().unwrap())
}

#[test]
fn every_task_of_a_batch_has_a_receipt_that_verifies_alone() {
    let cluster = cluster(1);
    let id: ClusterId = cluster.leecher.json(&["cluster", "status"])["cluster"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap();
    let is_valid = |receipt: &Receipt| receipt.verify(&id, time::unix_ms()).is_ok();

    for member in [&cluster.leecher, &cluster.masters[0]] {
        for direct in [true, false] {
            let order =
                json!({"tasks": noops(67), "direct": direct, "receipts": true, "wait_ms": 20_000});
            let tasks = submit(member, &order);
            assert_eq!(column(&tasks, "state"), ["completed"; 67]);

            assert_eq!(
                BTreeSet::from_iter(column(&tasks, "id")).len(),
                67,
                "equal tasks are not one task"
            );
            for task in &tasks {
                let receipt = receipt(task);
                assert!(
                    is_valid(&receipt) && task["id"] == receipt.body.task().to_string(),
                    "{task}"
                );
            }
        }
    }

    let tasks = submit(
        &cluster.masters[0],
        &json!({"tasks": noops(5), "direct": true, "receipts": true}),
    );
    let receipts: Vec<Receipt> = tasks.iter().map(receipt).collect();
    let signatures: BTreeSet<_> = receipts
        .iter()
        .map(|receipt| receipt.signature.last_chunk::<64>())
        .collect();
    assert!(signatures.len() == 1 && receipts.iter().all(is_valid));

    let good = &receipts[0];
    assert!(!is_valid(&Receipt {
        body: receipts[1].body.clone(),
        ..good.clone()
    }));
    for at in 0..good.signature.len() {
        let mut forged = good.clone();
        forged.signature[at] ^= 1;
        assert!(!is_valid(&forged), "byte {at} is changed");
        forged.signature.truncate(at);
        assert!(!is_valid(&forged), "it ends at byte {at}");
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn tasks_are_refused_one_by_one_and_a_quota_ends_inside_a_batch() {
    let cluster = cluster(1);
    let master = &cluster.masters[0];

    for direct in [true, false] {
        let mixed =
            json!([{"kind": "pin"}, {"kind": "noop"}, {"kind": "No Kind"}, {"kind": "word-count"}]);
        let tasks = submit(
            &cluster.leecher,
            &json!({"tasks": mixed, "direct": direct, "wait_ms": 20_000}),
        );
        assert_eq!(
            column(&tasks, "state"),
            ["refused", "completed", "refused", "failed"]
        );
        assert_eq!(column(&tasks, "error_kind"), ["denied", "", "invalid", ""]);
    }

    let malformed = vec![
        json!({"kind": "noop"}),
        json!({"kind": "noop", "input": "x"}),
    ];
    for (tasks, why) in [
        (noops(0), "1 to 1000"),
        (noops(1_001), "1 to 1000"),
        (malformed, "task 2 of"),
    ] {
        let (status, reply) = post(master, &json!({"tasks": tasks}));
        assert!(status == 400 && reply.to_string().contains(why), "{reply}");
    }

    master.ok(&["cluster", "config", "set", "tasks.per_author", "3"]);
    let tasks = eventually("the leader knows the quota", || {
        let tasks = submit(
            master,
            &json!({"tasks": noops(8), "direct": true, "wait_ms": 20_000}),
        );
        (column(&tasks, "state")[..4] == ["completed", "completed", "completed", "refused"])
            .then_some(tasks)
    });
    assert!(
        column(&tasks, "error")[3].contains("tasks.per_author"),
        "{tasks:?}"
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn concurrent_submissions_share_calls_and_do_not_wait_for_each_other() {
    let cluster = cluster(1);
    let master = &cluster.masters[0];
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let start = |order: Value| {
        let client = Client::connect(&cluster.leecher.api).unwrap();
        runtime.spawn(async move {
            client
                .post_json::<Value>("/api/v1/tasks", &order)
                .await
                .unwrap()
        })
    };

    retry_loudly("fewer calls than tasks", || {
        let count = || calls(master, "batch") + calls(master, "submit");
        let before = count();
        for request in [(); 50].map(|()| start(json!({"kind": "noop", "direct": true}))) {
            assert_eq!(
                runtime.block_on(request).unwrap()["accepted_by"],
                master.peer
            );
        }
        (1..50).contains(&(count() - before))
    });

    let mut orders = noops(20);
    orders.insert(10, stuck());
    for order in &mut orders {
        order["wait_ms"] = 20_000.into();
    }
    let mut requests: Vec<_> = orders.into_iter().map(start).collect();
    let slow = requests.remove(10);
    for request in requests {
        assert_eq!(runtime.block_on(request).unwrap()["state"], "completed");
    }

    let pending = eventually("only the slow task is left", || {
        let listed = master.json(&["task", "list", "--state", "pending"]);
        let tasks = listed["tasks"].as_array()?;
        (tasks.len() == 1).then(|| tasks.clone())
    });
    master.ok(&["task", "cancel", column(&pending, "id")[0]]);
    assert_eq!(runtime.block_on(slow).unwrap()["state"], "cancelled");
}

#[test]
fn the_command_fails_unless_every_task_succeeds() {
    let cluster = cluster(1);
    let file = tempfile::NamedTempFile::new().unwrap();
    let args = ["task", "batch", file.path().to_str().unwrap(), "--wait"];

    // They need several requests, and several messages for each.
    let large = json!({"kind": "noop", "params": {"text": "x".repeat(8_000)}});
    fs::write(&file, format!("{large}\n\n").repeat(40)).unwrap();
    for args in [args.to_vec(), [&args[..], &["--direct"]].concat()] {
        let reply = cluster.leecher.json(&args);
        assert_eq!(
            column(reply["tasks"].as_array().unwrap(), "state"),
            ["completed"; 40]
        );
    }

    for (second, why) in [
        (r#"{"kind": "pin"}"#, "only 1 of 2 tasks"),
        (r#"{"knd": "noop"}"#, "invalid task on line 2"),
    ] {
        fs::write(&file, format!("{}\n{second}", noops(1)[0])).unwrap();
        let output = cluster.leecher.run(&args);
        assert!(
            output.status.code() == Some(1)
                && String::from_utf8_lossy(&output.stderr).contains(why),
            "{output:?}"
        );
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn the_command_checks_all_lines_first_and_shows_current_states_after_a_timeout() {
    let cluster = cluster(1);
    let master = &cluster.masters[0];
    let file = tempfile::NamedTempFile::new().unwrap();
    let args = [
        "task",
        "batch",
        file.path().to_str().unwrap(),
        "--wait",
        "--timeout",
        "3s",
    ];

    let huge = json!({"kind": "noop", "params": {"text": "x".repeat(300_000)}});
    fs::write(&file, format!("{}\n{huge}", noops(1)[0])).unwrap();
    assert!(master.fails(&args).contains("invalid task on line 2"));
    assert_eq!(master.json(&["task", "list"])["tasks"], json!([]));

    fs::write(
        &file,
        format!(
            "{}\n{}",
            json!({"kind": "noop", "needs": ["tpu"]}),
            noops(1)[0]
        ),
    )
    .unwrap();
    retry_loudly(
        "the task behind the waiting one is shown as completed",
        || {
            let output = master.run(&args);
            assert_eq!(output.status.code(), Some(1));
            let printed = String::from_utf8(output.stdout).unwrap();
            printed
                .lines()
                .map(|line| line.split_whitespace().nth(1).unwrap())
                .eq(["pending", "completed"])
        },
    );
}

#[test]
fn the_interrupted_command_shows_the_ends_behind_a_waiting_task() {
    let cluster = cluster(1);
    let master = &cluster.masters[0];
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, format!("{}\n{}", stuck(), noops(1)[0])).unwrap();

    retry_loudly("the second task is shown as completed", || {
        let mut command = master.command();
        command.args(["task", "batch", "--wait"]).arg(file.path());
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();

        let mut notes = BufReader::new(child.stderr.take().unwrap()).lines();
        assert!(notes.any(|note| note.unwrap().contains("the task is waiting")));
        kill_process(Pid::from_child(&child), Signal::INT).unwrap();

        let printed = String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap();
        let states = printed
            .lines()
            .map(|line| line.split_whitespace().nth(1).unwrap());
        states.eq(["pending", "completed"])
    });
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn accepted_tasks_keep_their_specs_through_a_crash() {
    let mut cluster = cluster(1);
    let mut tasks = submit(
        &cluster.leecher,
        &json!({"tasks": noops(2), "direct": true, "wait_ms": 20_000}),
    );
    for direct in [true, false] {
        tasks.extend(submit(
            &cluster.leecher,
            &json!({"tasks": [stuck(), stuck()], "direct": direct, "wait_ms": 1}),
        ));
    }
    assert_eq!(
        column(&tasks, "state"),
        [
            "completed",
            "completed",
            "pending",
            "pending",
            "pending",
            "pending"
        ]
    );

    let records = |master: &Daemon| {
        let mut records: Vec<_> = column(&tasks, "id")
            .iter()
            .map(|id| master.json(&["task", "status", id]))
            .collect();
        for record in &mut records {
            record["waiting"] = Value::Null;
        }
        records
    };
    let before = records(&cluster.masters[0]);

    // The first start replays the log, and the second reads the stored rows.
    let mut repo = cluster.masters.remove(0).kill();

    for _ in 0..2 {
        let master = cluster.restart(&repo);
        master.status_when("it leads", |status| status["leader"].is_string());
        assert_eq!(records(&master), before);
        repo = master.stop();
    }
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn batches_pass_through_followers_and_outlast_the_leader() {
    let mut cluster = cluster(3);
    let run = |member: &Daemon, direct: bool| {
        let tasks = submit(
            member,
            &json!({"tasks": noops(70), "direct": direct, "wait_ms": 20_000}),
        );
        assert_eq!(column(&tasks, "state"), ["completed"; 70], "{tasks:?}");
    };
    for master in &cluster.masters {
        run(master, true);
        run(master, false);
    }

    let status = cluster
        .leecher
        .status_when("a leader", |status| status["leader"].is_string());
    let leader = cluster
        .masters
        .iter()
        .position(|master| status["leader"] == master.peer)
        .unwrap();
    let leader = cluster.masters.remove(leader);
    let accepted = submit(&cluster.leecher, &json!({"tasks": noops(200)}));

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let under_way = [true, false].map(|direct| {
        let client = Client::connect(&cluster.leecher.api).unwrap();
        let order = json!({"tasks": noops(70), "direct": direct});
        runtime.spawn(async move {
            client
                .post_json::<Value>("/api/v1/tasks/batch", &order)
                .await
                .unwrap()
        })
    });
    leader.kill();

    let replies = under_way.map(|request| runtime.block_on(request).unwrap());
    let later = replies
        .iter()
        .flat_map(|reply| reply["tasks"].as_array().unwrap());
    for task in accepted.iter().chain(later) {
        assert_eq!(task["state"], "pending", "{task}");
        let request = format!(
            "GET /api/v2/tasks/status?id={}",
            task["id"].as_str().unwrap()
        );
        until("it completes", || {
            http(&cluster.leecher, &request, &[], "")
                .2
                .contains("completed")
        });
    }
}
