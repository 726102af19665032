//! Measures how many operations a daemon completes in a second for concurrent clients.
//!
//! `load API_URL tasks|pins|churn CLIENTS SECONDS` prints the rate and the p99 in milliseconds. An operation is a no-op task from
//! its submission to its outcome, a new pin of the cluster, or in turns a new pin and its removal. Driven by
//! `benches/throughput.sh`, `etcd.sh` and `steady.sh`.

use std::time::{Duration, Instant};

use ipfs_kit::{
    base::{Block, Codec, Hash, random},
    http::{client::Client, model::TaskReply},
};
use serde_json::{Value, json};

use crate::Fail;

async fn task(client: &Client) -> Result<(), Fail> {
    let task: TaskReply = client.post_json("/api/v1/tasks", &json!({"kind": "noop", "direct": true})).await?;
    let ended = client.task_wait(&task.id).await?;
    if ended.state == "completed" { Ok(()) } else { Err(format!("{ended:?}").into()) }
}

async fn change_pin(client: &Client, route: &'static str, number: u64) -> Result<(), Fail> {
    let block = Block::new(Codec::Raw, Hash::Sha2_256, number.to_be_bytes().to_vec())?;
    client.post_json::<Value>(route, &json!({"cids": [block.cid().to_string()]})).await?;
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
pub async fn run(arguments: &[&str]) -> Result<(), Fail> {
    let [url, what @ ("tasks" | "pins" | "churn"), clients, seconds] = *arguments else {
        return Err("usage: load API_URL tasks|pins|churn CLIENTS SECONDS".into());
    };
    let (length, began) = (Duration::from_secs(seconds.parse()?), Instant::now());
    let one_client = async |_| {
        let (client, mut times) = (Client::connect(url)?.with_timeout(Some(Duration::from_secs(60))), Vec::new());
        let mut number = 0;
        while began.elapsed() < length {
            let start = Instant::now();
            match what {
                "tasks" => task(&client).await?,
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
