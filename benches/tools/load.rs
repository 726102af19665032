//! Measures how many operations a daemon completes in a second for concurrent clients.
//!
//! `load API_URL WORK CLIENTS SECONDS` prints the rate and the p99 in milliseconds. The kinds of work:
//! - `tasks`, `receipts`: no-op tasks from submission to outcome, in one request, or in two with signed receipts;
//! - `pubsub`: as `receipts`, but the daemon publishes them;
//! - `pins`, `churn`: new pins of the cluster, or in turns a new pin and its removal;
//! - `ipfs-cluster`: new pins at the REST API of IPFS Cluster.

use std::time::{Duration, Instant};

use ipfs_kit::{
    base::{Block, Codec, Hash, random},
    http::{client::Client, model::TaskReply},
};
use serde::de::IgnoredAny;
use serde_json::json;

use crate::Fail;

async fn task(client: &Client, direct: bool, wait_ms: Option<u64>) -> Result<(), Fail> {
    let order = json!({"kind": "noop", "direct": direct, "wait_ms": wait_ms});
    let mut task: TaskReply = client.post_json("/api/v1/tasks", &order).await?;
    if task.outcome_index.is_none() {
        task = client.task_wait(&task.id).await?;
    }
    if task.state == "completed" { Ok(()) } else { Err(format!("{task:?}").into()) }
}

fn cid(number: u64) -> Result<String, Fail> {
    Ok(Block::new(Codec::Raw, Hash::Sha2_256, number.to_be_bytes().to_vec())?.cid().to_string())
}

async fn change_pin(client: &Client, route: &'static str, number: u64) -> Result<(), Fail> {
    client.post_json::<IgnoredAny>(route, &json!({"cids": [cid(number)?]})).await?;
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
pub async fn run(arguments: &[&str]) -> Result<(), Fail> {
    let [url, what @ ("tasks" | "receipts" | "pubsub" | "pins" | "churn" | "ipfs-cluster"), clients, seconds] =
        *arguments
    else {
        return Err("usage: load API_URL tasks|receipts|pubsub|pins|churn|ipfs-cluster CLIENTS SECONDS".into());
    };
    let (length, began) = (Duration::from_secs(seconds.parse()?), Instant::now());
    let one_client = async |_| {
        let (client, mut times) = (Client::connect(url)?.with_timeout(Some(Duration::from_secs(60))), Vec::new());
        let mut number = 0;
        while began.elapsed() < length {
            let start = Instant::now();
            match what {
                "tasks" => task(&client, true, Some(5_000)).await?,
                "receipts" => task(&client, true, None).await?,
                "pubsub" => task(&client, false, None).await?,
                "ipfs-cluster" => {
                    // The client takes static routes, and this process ends in seconds.
                    client.post_json::<IgnoredAny>(format!("/pins/{}", cid(random::u64())?).leak(), &()).await?;
                }
                "churn" if times.len() % 2 == 1 => change_pin(&client, "/api/v1/cluster/pins/rm", number).await?,
                _ => {
                    number = random::u64();
                    change_pin(&client, "/api/v1/cluster/pins", number).await?;
                }
            }
            times.push(start.elapsed());
        }
        Ok::<_, Fail>(times)
    };
    let mut times = futures::future::try_join_all((0..clients.parse::<usize>()?).map(one_client)).await?.concat();
    let rate = times.len() as f64 / began.elapsed().as_secs_f64();
    times.sort();
    println!("{rate:.0} {:.1}", times[times.len() * 99 / 100].as_secs_f64() * 1000.0);
    Ok(())
}
