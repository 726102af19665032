//! Every member restarts, one at a time as docs/guides/upgrading.md says for an upgrade, and
//! clients notice no failure.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use ipfs_kit_base::time;
use ipfs_kit_client::Client;

use crate::common::{Cluster, Daemon, Start, until};
use rustix::process::Signal;
use serde_json::{Value, json};

/// How many tasks end between two steps.
const TASKS_BETWEEN: usize = 20;

/// Runs one task after another; returns the longest time that one took.
async fn client(api: String, done: Arc<AtomicUsize>, stop: Arc<AtomicBool>) -> Duration {
    let client = Client::connect(&api).unwrap();
    let order = json!({"kind": "noop", "direct": true, "wait_ms": 20_000});
    let mut longest = Duration::ZERO;
    while !stop.load(Ordering::Relaxed) {
        let begun = time::now();
        let task: Value = client.post_json("/api/v1/tasks", &order).await.unwrap();
        assert_eq!(task["state"], "completed", "{task}");
        longest = longest.max(time::now() - begun);
        done.fetch_add(1, Ordering::Relaxed);
    }
    longest
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_rolling_restart_fails_no_request() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut cluster = Cluster::start(3, 2);

    let done = Arc::new(AtomicUsize::new(0));
    let stop = Arc::new(AtomicBool::new(false));
    let clients = [(); 4].map(|()| {
        runtime.spawn(client(
            cluster.leecher.api.clone(),
            done.clone(),
            stop.clone(),
        ))
    });
    let await_progress = || {
        let before = done.load(Ordering::Relaxed);
        until("tasks end", || {
            done.load(Ordering::Relaxed) >= before + TASKS_BETWEEN
        });
    };

    let leader = cluster.leecher.json(&["cluster", "status"])["leader"].clone();
    let mut members: Vec<_> = cluster
        .workers
        .iter_mut()
        .chain(&mut cluster.masters)
        .collect();
    members.sort_by_key(|member| leader == member.peer.as_str());
    for member in members {
        await_progress();
        member.signal(Signal::TERM);
        assert!(member.child.wait().unwrap().success());
        await_progress();

        let start = Start {
            namespace: &cluster.namespace,
            swarm: &member.swarm[0],
            ..Start::default()
        };
        *member = Daemon::start(&member.repo, &start);
        member.status_when("all are alive", |status| {
            status["members"]
                .as_array()
                .unwrap()
                .iter()
                .all(|member| member["state"] == "alive")
        });
    }

    await_progress();
    stop.store(true, Ordering::Relaxed);
    let longest = clients.map(|client| runtime.block_on(client).unwrap());
    println!(
        "{} tasks ended; the slowest of each client after {longest:?}",
        done.load(Ordering::Relaxed)
    );
}
