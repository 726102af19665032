//! Measures how many operations a daemon completes in a second for concurrent clients.
//!
//! `load API_URL WORK CLIENTS SECONDS` prints the rate and the p99 in milliseconds. The kinds of
//! work:
//! - `pubsub`, `direct`: no-op tasks from submission to outcome, each a call of its own on one
//!   connection; the daemon publishes them, or calls a master;
//! - `requests`: as `direct`, with an HTTP request for each;
//! - `pins`, `churn`: new pins of the cluster, or in turns a new pin and its removal;
//! - `ipfs-cluster`: new pins at the REST API of IPFS Cluster.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use serde::de::IgnoredAny;
use serde_json::json;

use ipfs_kit_base::{Block, Codec, Hash, random};
use ipfs_kit_client::{Client, routes};
use ipfs_kit_server::http::rest::{task_batches::BatchTask, task_connection::TaskCall};

use crate::Fail;

const WORK: [&str; 6] = [
    "pubsub",
    "direct",
    "requests",
    "pins",
    "churn",
    "ipfs-cluster",
];

/// Keeps `calls` tasks open on one connection, and returns the time of each.
async fn over_connection(
    client: &Client,
    direct: bool,
    calls: usize,
    end: Instant,
) -> Result<Vec<Duration>, Fail> {
    let mut connection = client.task_connection().await?;
    let mut started = HashMap::new();
    let mut times = Vec::new();

    loop {
        while started.len() < calls && Instant::now() < end {
            let index = started.len() + times.len();
            connection.call(&TaskCall {
                index,
                submit: Some(BatchTask {
                    kind: "noop".into(),
                    ..BatchTask::default()
                }),
                wait: true,
                direct,
                ..TaskCall::default()
            });
            started.insert(index, Instant::now());
        }
        if started.is_empty() {
            return Ok(times);
        }

        for line in connection.lines().await? {
            match (line.ended, line.error) {
                (Some(ended), _) if ended.task.state == "completed" => {
                    times.push(started.remove(&line.index).ok_or("a second end")?.elapsed());
                }
                (Some(ended), _) => return Err(format!("{ended:?}").into()),
                (_, Some(error)) => return Err(error.message.into()),
                (None, None) => {}
            }
        }
    }
}

async fn request(client: &Client) -> Result<(), Fail> {
    let order = serde_json::from_value(json!({"kind": "noop", "wait_ms": 20_000}))?;
    let task = client.post(routes::TASKS_SUBMIT, &order).await?.task;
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

    let duration = Duration::from_secs(seconds.parse()?);
    let began = Instant::now();
    let one_client = async |_| {
        let client = Client::connect(url)?.with_timeout(Some(Duration::from_secs(60)));
        let mut times = Vec::new();
        let mut number = 0;

        while began.elapsed() < duration {
            let start = Instant::now();
            match work {
                "requests" => request(&client).await?,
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

    let mut times = if matches!(work, "pubsub" | "direct") {
        let client = Client::connect(url)?;
        over_connection(&client, work == "direct", clients, began + duration).await?
    } else {
        futures::future::try_join_all((0..clients).map(one_client))
            .await?
            .concat()
    };
    let rate = times.len() as f64 / began.elapsed().as_secs_f64();
    times.sort();
    println!(
        "{rate:.0} {:.1}",
        times[times.len() * 99 / 100].as_secs_f64() * 1000.0
    );
    Ok(())
}
