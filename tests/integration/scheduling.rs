//! The scheduler of real masters with many simulated workers: what a task costs, where it runs, and
//! a change of leader.

#[path = "../../benches/tools/fleet/mod.rs"]
mod fleet;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use fleet::{Fleet, Options};
use futures::{StreamExt, stream};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use ipfs_kit_base::{Block, Cid, Codec, Hash, random};
use ipfs_kit_client::Client;
use ipfs_kit_server::http::model::TaskRequest;

use crate::common::{Cluster, Daemon, Start, eventually, http, http_json, until, within};

/// The limit of a wait for a thousand workers, or for thousands of tasks.
const LONG_TIMEOUT: Duration = Duration::from_secs(600);
/// Most workers that are asked for one input.
const MAX_ASKED: usize = 8;
/// The workers that have a result: the one that made it, and those that keep its copies.
const RESULT_HOLDERS: usize = 3;

/// Simulated workers, which end when this is dropped.
struct Workers {
    runtime: Runtime,
    fleet: Arc<Fleet>,
}

impl Workers {
    fn join(master: &Daemon, count: usize, options: Options) -> Self {
        let workers = Workers {
            runtime: Runtime::new().unwrap(),
            fleet: Fleet::new(options),
        };
        workers.grow(master, count);
        workers
    }

    fn grow(&self, master: &Daemon, count: usize) {
        let token = master.join_token("worker");
        self.runtime
            .block_on(self.fleet.grow(&master.address(), &token, count))
            .unwrap();

        within(LONG_TIMEOUT, "all sessions", || {
            (self.fleet.counts().open == count).then_some(())
        });
    }

    fn messages_about(&self, input: &Cid) -> usize {
        self.fleet.counts().by_input[input]
    }
}

fn sessions_only() -> Options {
    Options {
        sessions_only: true,
        ..Options::default()
    }
}

fn lone_master() -> (TempDir, Daemon) {
    let folder = tempfile::tempdir().unwrap();
    let namespace = format!("scheduling-{}", random::u64());
    let env = vec![("IPFS_KIT_SWARM_CONNECTIONS", "2048")];

    let master = Daemon::found_public(
        &folder.path().join("master"),
        &Start {
            namespace: &namespace,
            env,
            ..Start::default()
        },
    );
    (folder, master)
}

fn new_cid() -> Cid {
    *Block::new(
        Codec::Raw,
        Hash::Sha2_256,
        bytes::Bytes::copy_from_slice(&random::bytes::<16>()),
    )
    .unwrap()
    .cid()
}

fn submit(node: &Daemon, kind: &str, input: Option<Cid>, params: Value) -> String {
    let input = input.map(|cid| cid.to_string());
    let order = json!({
        "kind": kind,
        "input": input,
        "params": params,
        "direct": true,
        "timeout_ms": 3_600_000,
    });
    http_json(node, "POST /api/v2/tasks", &order.to_string())["id"]
        .as_str()
        .unwrap()
        .into()
}

fn status(node: &Daemon, task: &str) -> Value {
    http_json(node, &format!("GET /api/v2/tasks/status?id={task}"), "")
}

fn completed(node: &Daemon, task: &str) -> Value {
    assert_eq!(
        http_json(node, &format!("GET /api/v2/tasks/wait?id={task}"), "")["state"],
        "completed"
    );
    status(node, task)
}

fn run(node: &Daemon, input: Option<Cid>, params: Value) -> Value {
    completed(node, &submit(node, "simulated", input, params))
}

/// The result of a new task, and its worker.
fn new_result(node: &Daemon) -> (Cid, Value) {
    let result = new_cid();
    (
        result,
        run(node, None, json!({ "result": result.to_string() }))["worker"].clone(),
    )
}

/// The leader's most messages for a task, and its row reads. Their lower quartile leaves out the
/// tasks beside which timers ran.
fn cost(master: &Daemon, workers: &Workers, new_input: impl Fn() -> Cid) -> [usize; 2] {
    let rows_read = || {
        // The scheduler answers this after it has handled all earlier events.
        http(
            master,
            &format!(
                "GET /api/v2/tasks/explain?id={}",
                ipfs_kit_cluster::TaskId([0; 32])
            ),
            &[],
            "",
        );
        master
            .metric(r#"cluster_scheduler_rows_total{cause="event"}"#)
            .unwrap_or(0) as usize
    };

    let inputs = Vec::from_iter((0..21).map(|_| new_input()));
    let mut rows = Vec::new();
    for input in &inputs {
        let before = rows_read();
        run(master, Some(*input), json!({}));
        rows.push(rows_read() - before);
    }

    let messages = Vec::from_iter(inputs.iter().map(|input| workers.messages_about(input)));
    println!("messages {messages:?}, rows {rows:?}");
    [
        messages.into_iter().max().unwrap(),
        *rows.select_nth_unstable(inputs.len() / 4).1,
    ]
}

#[test]
#[ignore = "slow, and needs 1,100 open files; .ci/run daemons runs it"]
fn a_task_costs_the_same_messages_and_rows_at_10_and_1000_workers() {
    let (_folder, master) = lone_master();
    let workers = Workers::join(&master, 10, sessions_only());
    until("the feature level", || {
        let level = &master.json(&["cluster", "status"])["feature_level"];
        *level == ipfs_kit_cluster::state::FEATURE_LEVEL
    });
    let costs = || {
        [
            cost(&master, &workers, || new_result(&master).0),
            cost(&master, &workers, new_cid),
        ]
    };

    let of_few = costs();
    assert_eq!(
        of_few.map(|[messages, _]| messages),
        [RESULT_HOLDERS + 1, MAX_ASKED + 1],
        "queries and one assignment"
    );
    assert!(of_few.iter().all(|[_, rows]| *rows > 0));

    workers.grow(&master, 1_000);
    assert_eq!(costs(), of_few);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn among_many_workers_a_few_queries_find_the_holders() {
    let (_folder, master) = lone_master();
    let workers = Workers::join(&master, 3 * MAX_ASKED, Options::default());

    let pins = [(); 5].map(|()| new_cid());
    for pin in pins {
        master.ok(&["cluster", "pin", "add", "--wait", &pin.to_string()]);
        run(&master, Some(pin), json!({}));
        assert!(workers.messages_about(&pin) <= MAX_ASKED + 1);
    }
    assert_eq!(workers.fleet.counts().local, pins.len());

    // The worker that an idle cluster chooses is busy while another gets a result and fetches an
    // input.
    let long = submit(&master, "simulated", None, json!({ "ms": "3600000" }));
    let fetched = new_cid();
    run(&master, Some(fetched), json!({}));
    let (result, _) = new_result(&master);

    let first_choice = status(&master, &long)["worker"].clone();
    master.ok(&["task", "cancel", &long]);
    until("the cancelled task frees its worker", || {
        run(&master, None, json!({}))["worker"] == first_choice
    });

    for input in [result, fetched] {
        let before = workers.fleet.counts().local;
        run(&master, Some(input), json!({}));
        assert_eq!(workers.fleet.counts().local, before + 1);
    }
}

#[test]
fn a_task_whose_holder_has_answered_waits_for_no_silent_worker() {
    let (_folder, master) = lone_master();
    let workers = Workers::join(
        &master,
        2,
        Options {
            only_holders_answer: true,
            ..sessions_only()
        },
    );
    // This occupies the silent worker, so the holder gets all other tasks.
    submit(&master, "simulated", None, json!({ "ms": "3600000" }));
    let (input, holder) = new_result(&master);

    let task = submit(&master, "simulated", Some(input), json!({}));
    until("the holder's answer", || workers.fleet.counts().held > 0);

    // The outcome of the first follows the answer, and the second follows what the leader has made
    // of that.
    for _ in 0..2 {
        run(&master, None, json!({}));
    }
    assert_eq!(status(&master, &task)["worker"], holder);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn prefetched_tasks_do_not_starve_an_earlier_one_of_another_kind() {
    // It waits for any worker, or for a holder.
    for has_input in [false, true] {
        let (_folder, master) = lone_master();
        let workers = Workers::join(&master, 1, sessions_only());
        let input = has_input.then(|| new_result(&master).0);

        // The priority puts these first, and their ends open the window.
        workers.fleet.is_paused.send_replace(true);
        let earlier =
            json!({ "kind": "simulated", "params": { "ms": "10" }, "direct": true, "priority": 1 });
        for _ in 0..8 {
            http_json(&master, "POST /api/v2/tasks", &earlier.to_string());
        }
        let other = submit(&master, "noop", input, json!({}));
        let later = [(); 20].map(|()| submit(&master, "simulated", None, json!({ "ms": "10" })));
        workers.fleet.is_paused.send_replace(false);

        let ended = |task: &str| completed(&master, task)["changed_index"].as_u64().unwrap();
        assert!(ended(&other) <= ended(&later[15]));
    }
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn all_workers_reconnect_after_a_change_of_leader_with_a_full_queue() {
    const SIMULATED: usize = 30;
    const CLIENTS: usize = 64;
    /// More than the queue's 4,000 and the workers' slots.
    const TASKS: usize = 4_100;
    /// One of so many has an input.
    const INPUT_STEP: usize = 10;

    let mut cluster = Cluster::start_public(3, 2);
    let workers = Workers::join(&cluster.masters[0], SIMULATED, Options::default());
    workers.fleet.is_paused.send_replace(true);
    let client = Client::connect(&cluster.masters[0].api).unwrap();
    let submissions = stream::iter(0..TASKS).map(async |number| {
        let input = number
            .is_multiple_of(INPUT_STEP)
            .then(|| new_cid().to_string());
        let task = TaskRequest {
            kind: "simulated".into(),
            input,
            params: [].into(),
            direct: true,
            timeout_ms: Some(3_600_000),
        };
        client.task_submit(&task).await.unwrap().id
    });
    let tasks: BTreeSet<String> = workers
        .runtime
        .block_on(submissions.buffered(CLIENTS).collect());
    let last = submit(
        &cluster.masters[0],
        "simulated",
        None,
        json!({ "ipfs-kit.needs": "gpu" }),
    );
    until("full workers", || {
        workers.fleet.counts().attempts >= 2 * SIMULATED
    });

    let leads = |master: &Daemon| master.metric("cluster_raft_is_leader") == Some(1);
    let leader = eventually("a leader", || cluster.masters.iter().position(leads));
    cluster.masters.remove(leader).kill();
    workers.fleet.restart(SIMULATED / 10);

    within(
        LONG_TIMEOUT,
        "a session of every worker, the real ones too",
        || {
            let (_, _, reply) = http(
                &cluster.masters[0],
                &format!("GET /api/v2/tasks/explain?id={last}"),
                &[],
                "",
            );
            let explanation: Value = serde_json::from_str(&reply).ok()?;
            let is_back = |member: &&Value| {
                member["role"] == "worker" && !member["note"].to_string().contains("is away")
            };
            let back = explanation["members"]
                .as_array()?
                .iter()
                .filter(is_back)
                .count();
            (back == SIMULATED + cluster.workers.len() && workers.fleet.counts().open == SIMULATED)
                .then_some(())
        },
    );

    workers.fleet.is_paused.send_replace(false);
    let leader = within(LONG_TIMEOUT, "the end of the backlog", || {
        cluster
            .masters
            .iter()
            .find(|master| master.metric("cluster_tasks_open") == Some(1))
    });
    assert_eq!(all_completed(leader), tasks);
}

fn all_completed(node: &Daemon) -> BTreeSet<String> {
    let mut tasks = BTreeSet::new();
    let mut after = String::new();
    loop {
        let page = http_json(
            node,
            &format!("GET /api/v2/tasks?state=completed{after}"),
            "",
        );
        tasks.extend(
            page["tasks"]
                .as_array()
                .unwrap()
                .iter()
                .map(|task| task["id"].as_str().unwrap().to_owned()),
        );

        let Some(next) = page["next"].as_str() else {
            return tasks;
        };
        after = format!("&after={next}");
    }
}
