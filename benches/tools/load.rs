//! Measures how many operations a daemon completes in a second for concurrent clients.
//!
//! `load API_URL tasks|pins CLIENTS SECONDS` prints the rate and the p99 in milliseconds. An operation is a no-op task from
//! its submission to its outcome, or a new pin of the cluster. Driven by `benches/throughput.sh` and `benches/etcd.sh`.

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

async fn pin(client: &Client) -> Result<(), Fail> {
    let block = Block::new(Codec::Raw, Hash::Sha2_256, random::u64().to_be_bytes().to_vec())?;
    client.post_json::<Value>("/api/v1/cluster/pins", &json!({"cids": [block.cid().to_string()]})).await?;
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
pub async fn run(arguments: &[&str]) -> Result<(), Fail> {
    let [url, what @ ("tasks" | "pins"), clients, seconds] = *arguments else {
        return Err("usage: load API_URL tasks|pins CLIENTS SECONDS".into());
    };
    let (length, began) = (Duration::from_secs(seconds.parse()?), Instant::now());
    let one_client = async |_| {
        let (client, mut times) = (Client::connect(url)?.with_timeout(Some(Duration::from_secs(60))), Vec::new());
        while began.elapsed() < length {
            let start = Instant::now();
            if what == "tasks" { task(&client).await } else { pin(&client).await }?;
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
