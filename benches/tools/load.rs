//! Measures how many operations a daemon completes in a second for concurrent clients.
//!
//! `load API_URL WORK CLIENTS SECONDS` prints the rate and the p99 in milliseconds. The kinds of
//! work:
//! - `tasks`, `receipts`: no-op tasks from submission to outcome, in one request, or in two with
//!   signed receipts;
//! - `pubsub`: as `receipts`, but the daemon publishes them;
//! - `batches`, `pubsub-batches`: as `tasks` and `pubsub`, with as many tasks at a time, but 32 in
//!   each request;
//! - `stream`, `pubsub-stream`: the same through the route that answers for each task as it ends;
//! - `pins`, `churn`: new pins of the cluster, or in turns a new pin and its removal;
//! - `ipfs-cluster`: new pins at the REST API of IPFS Cluster.

use std::time::{Duration, Instant};

use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;

use ipfs_kit_base::{Block, Codec, Hash, random};
use ipfs_kit_client::{Client, routes};
use ipfs_kit_server::http::model::TaskReply;

use crate::Fail;

const WORK: [&str; 10] = [
    "tasks",
    "receipts",
    "pubsub",
    "batches",
    "pubsub-batches",
    "stream",
    "pubsub-stream",
    "pins",
    "churn",
    "ipfs-cluster",
];
const BATCH_TASKS: usize = 32;

#[derive(Deserialize)]
struct BatchReply {
    tasks: Vec<TaskReply>,
}

async fn batch(client: &Client, direct: bool, size: usize) -> Result<(), Fail> {
    let request =
        json!({"tasks": vec![json!({"kind": "noop"}); size], "direct": direct, "wait_ms": 20_000});
    let reply: BatchReply = client.post_json("/api/v2/tasks/batch", &request).await?;
    match reply.tasks.iter().find(|task| task.state != "completed") {
        Some(task) => Err(format!("{task:?}").into()),
        None => Ok(()),
    }
}

#[derive(Deserialize)]
struct StreamLine {
    ended: Option<TaskReply>,
}

async fn stream(client: &Client, direct: bool, size: usize) -> Result<(), Fail> {
    let request =
        json!({"tasks": vec![json!({"kind": "noop"}); size], "direct": direct, "wait": true});
    let mut lines = client.post_lines("/api/v2/tasks/stream", &request).await?;

    let mut completed = 0;
    while let Some(StreamLine { ended }) = lines.next().await? {
        completed += usize::from(ended.is_some_and(|task| task.state == "completed"));
    }
    if completed < size {
        return Err(format!("only {completed} of {size} tasks have completed").into());
    }
    Ok(())
}

async fn task(client: &Client, direct: bool, wait_ms: Option<u64>) -> Result<(), Fail> {
    let request = json!({"kind": "noop", "direct": direct, "wait_ms": wait_ms});
    let order = serde_json::from_value(request)?;
    let mut task = client.post(routes::TASKS_SUBMIT, &order).await?;
    if task.outcome_index.is_none() {
        task = client.task_wait(&task.id).await?;
    }

    if task.state == "completed" {
        Ok(())
    } else {
        Err(format!("{task:?}").into())
    }
}

fn cid(number: u64) -> Result<String, Fail> {
    Ok(
        Block::new(Codec::Raw, Hash::Sha2_256, number.to_be_bytes().to_vec())?
            .cid()
            .to_string(),
    )
}

async fn change_pin(client: &Client, route: &'static str, number: u64) -> Result<(), Fail> {
    client
        .post_json::<IgnoredAny>(route, &json!({"cids": [cid(number)?]}))
        .await?;
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
pub async fn run(arguments: &[&str]) -> Result<(), Fail> {
    let (url, work, clients, seconds) = match *arguments {
        [url, work, clients, seconds] if WORK.contains(&work) => {
            (url, work, clients.parse::<usize>()?, seconds)
        }
        _ => return Err(format!("usage: load API_URL {} CLIENTS SECONDS", WORK.join("|")).into()),
    };
    let size = if work.ends_with("batches") || work.ends_with("stream") {
        clients.clamp(1, BATCH_TASKS)
    } else {
        1
    };

    let duration = Duration::from_secs(seconds.parse()?);
    let began = Instant::now();
    let one_client = async |_| {
        let client = Client::connect(url)?.with_timeout(Some(Duration::from_secs(60)));
        let mut times = Vec::new();
        let mut number = 0;

        while began.elapsed() < duration {
            let start = Instant::now();
            match work {
                "tasks" => task(&client, true, Some(5_000)).await?,
                "receipts" => task(&client, true, None).await?,
                "pubsub" => task(&client, false, None).await?,
                "batches" => batch(&client, true, size).await?,
                "pubsub-batches" => batch(&client, false, size).await?,
                "stream" => stream(&client, true, size).await?,
                "pubsub-stream" => stream(&client, false, size).await?,
                "ipfs-cluster" => {
                    // The client takes static routes, and this process ends in seconds.
                    client
                        .post_json::<IgnoredAny>(
                            format!("/pins/{}", cid(random::u64())?).leak(),
                            &(),
                        )
                        .await?;
                }
                "churn" if times.len() % 2 == 1 => {
                    change_pin(&client, "/api/v2/cluster/pins/rm", number).await?
                }
                _ => {
                    number = random::u64();
                    change_pin(&client, "/api/v2/cluster/pins", number).await?;
                }
            }
            times.push(start.elapsed());
        }
        Ok::<_, Fail>(times)
    };

    let mut times = futures::future::try_join_all((0..clients / size).map(one_client))
        .await?
        .concat();
    let rate = (times.len() * size) as f64 / began.elapsed().as_secs_f64();
    times.sort();
    println!(
        "{rate:.0} {:.1}",
        times[times.len() * 99 / 100].as_secs_f64() * 1000.0
    );
    Ok(())
}
