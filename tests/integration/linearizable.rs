//! Masters that are killed and paused still act as one: the history of a setting, written and read
//! by several clients at a time, is that of a single copy.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use ipfs_kit_base::time;
use ipfs_kit_client::Client;

use crate::common::{Cluster, Daemon, Start, eventually, until};
use rustix::process::Signal;
use serde_json::{Value, json};

const KEY: &str = "pins.repair_delay";
const CONFIG: &str = "/api/v1/cluster/config";
const CLIENTS: usize = 6;
/// An operation without an answer by then may or may not have happened.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// An acknowledged write or read.
#[derive(Debug)]
struct Operation {
    begun: Instant,
    ended: Instant,
    write: bool,
    value: u64,
    revision: u64,
}

/// Writes and reads at one master, and at the next after a while or a failure.
async fn client(
    number: usize,
    apis: Arc<Mutex<Vec<String>>>,
    next: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    history: Arc<Mutex<Vec<Operation>>>,
) {
    let mut at = number;
    for turn in 1.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }

        let api = apis.lock().unwrap()[at % 3].clone();
        let write = turn % 5 < 2;
        let new = next.fetch_add(1, Ordering::Relaxed);
        let begun = time::now();
        let request = async {
            let client = Client::connect(&api).ok()?;
            let setting = if write {
                let change = json!({"key": KEY, "value": new.to_string()});
                client.post_json::<Value>(CONFIG, &change).await.ok()?
            } else {
                let all: Value = client.get_json(CONFIG, &[]).await.ok()?;
                all["settings"]
                    .as_array()?
                    .iter()
                    .find(|setting| setting["key"] == KEY)?
                    .clone()
            };
            Some((
                setting["value"].as_u64()?,
                setting["revision"].as_u64().unwrap_or(0),
            ))
        };

        if let Ok(Some((value, revision))) = tokio::time::timeout(RESPONSE_TIMEOUT, request).await {
            history.lock().unwrap().push(Operation {
                begun,
                ended: time::now(),
                write,
                value,
                revision,
            });
            at += usize::from(turn % 16 == 0);
        } else {
            at += 1;
        }
    }
}

/// Revisions give the only order that the writes can have had; it must agree with the clock and
/// with what was read.
fn check(mut history: Vec<Operation>) {
    let mut values = BTreeMap::new();
    let mut written = BTreeMap::new();
    for operation in &history {
        let value = *values.entry(operation.revision).or_insert(operation.value);
        assert_eq!(
            value, operation.value,
            "one value for each revision: {operation:?}"
        );
        if operation.write {
            assert_eq!(
                written.insert(operation.revision, operation.value),
                None,
                "{operation:?}"
            );
        }
    }

    let mut ended: Vec<(Instant, u64)> = history
        .iter()
        .map(|operation| (operation.ended, operation.revision))
        .collect();
    ended.sort_unstable();
    history.sort_by_key(|operation| operation.begun);

    let mut ended = ended.into_iter().peekable();
    let mut newest = None;
    for operation in &history {
        while let Some((_, revision)) = ended.next_if(|(at, _)| *at < operation.begun) {
            newest = newest.max(Some(revision));
        }
        let stale = newest.is_some_and(|newest| {
            operation.revision < newest || operation.write && operation.revision == newest
        });
        assert!(
            !stale,
            "revision {newest:?} was known before {operation:?} began"
        );
    }
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn killed_and_paused_masters_keep_one_history() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut cluster = Cluster::start(3, 0);
    let swarms: Vec<String> = cluster
        .masters
        .iter()
        .map(|master| master.swarm[0].clone())
        .collect();
    let apis = Arc::new(Mutex::new(
        cluster
            .masters
            .iter()
            .map(|master| master.api.clone())
            .collect::<Vec<_>>(),
    ));

    let next = Arc::new(AtomicU64::new(1_000));
    let stop = Arc::new(AtomicBool::new(false));
    let history = Arc::new(Mutex::new(Vec::<Operation>::new()));
    let clients: Vec<_> = (0..CLIENTS)
        .map(|n| {
            runtime.spawn(client(
                n,
                apis.clone(),
                next.clone(),
                stop.clone(),
                history.clone(),
            ))
        })
        .collect();

    let acknowledged = |write| {
        history
            .lock()
            .unwrap()
            .iter()
            .filter(|operation| operation.write == write)
            .count()
    };
    let leader = |masters: &[Daemon]| {
        eventually("a leader", || {
            let found = masters[0].json(&["cluster", "status"])["leader"].clone();
            masters
                .iter()
                .position(|master| found == master.peer.as_str())
        })
    };

    for round in 0..4 {
        let at = leader(&cluster.masters);
        let other = &cluster.masters[(at + 1) % 3];
        let changed = || {
            let writes = acknowledged(true);
            let reads = acknowledged(false);
            other.status_when("another leader", |status| {
                status["leader"].is_string()
                    && status["leader"] != cluster.masters[at].peer.as_str()
            });
            until("the others continue", || {
                acknowledged(true) > writes + 25 && acknowledged(false) > reads + 50
            });
        };

        if round % 2 == 0 {
            // It believes that it leads when it wakes up.
            cluster.masters[at].signal(Signal::STOP);
            changed();
            cluster.masters[at].signal(Signal::CONT);
        } else {
            cluster.masters[at].signal(Signal::KILL);
            changed();
            let start = Start {
                namespace: &cluster.namespace,
                swarm: &swarms[at],
                ..Start::default()
            };
            let repo = cluster.masters[at].repo.clone();
            cluster.masters[at].child.wait().unwrap();
            cluster.masters[at] = Daemon::start(&repo, &start);
            apis.lock().unwrap()[at] = cluster.masters[at].api.clone();
        }
    }

    stop.store(true, Ordering::Relaxed);
    for client in clients {
        runtime.block_on(client).unwrap();
    }

    println!(
        "{} writes and {} reads were acknowledged",
        acknowledged(true),
        acknowledged(false)
    );
    check(std::mem::take(&mut history.lock().unwrap()));
}
