//! Measures the time from submitting a no-op task to its verified outcome, over a running daemon's
//! API.
//!
//! `task_latency API_URL COUNT direct|gossip` submits one task after another and prints p50, p99
//! and the maximum in milliseconds. Driven by `benches/tasks.sh`.

use std::time::{Duration, Instant};

use ipfs_kit_client::Client;
use ipfs_kit_server::http::model::TaskRequest;

use crate::Fail;

/// The first tasks, which are not measured.
const WARM_UP_TASKS: usize = 10;

#[tokio::main]
pub async fn run(arguments: &[&str]) -> Result<(), Fail> {
    let usage = "usage: task_latency API_URL COUNT direct|gossip";
    let [url, count, via] = arguments else {
        return Err(usage.into());
    };
    let client = Client::connect(url)?.with_timeout(Some(Duration::from_secs(30)));
    let count: usize = count.parse()?;

    let mut accepted = Vec::with_capacity(count);
    let mut ended = Vec::with_capacity(count);
    for round in 0..count + WARM_UP_TASKS {
        let request = TaskRequest {
            kind: "noop".into(),
            input: None,
            params: Default::default(),
            direct: *via == "direct",
            timeout_ms: None,
        };

        let begin = Instant::now();
        let task = client.task_submit(&request).await?;
        let receipt = begin.elapsed();
        let outcome = client.task_wait(&task.id).await?;
        let total = begin.elapsed();

        if outcome.state != "completed" {
            return Err(format!(
                "task {} ended as {}: {:?}",
                task.id, outcome.state, outcome.error
            )
            .into());
        }
        if round >= WARM_UP_TASKS {
            accepted.push(receipt);
            ended.push(total);
        }
    }

    for (what, mut times) in [("accepted", accepted), ("outcome", ended)] {
        times.sort();
        let quantile_ms = |part: f64| {
            times[((times.len() - 1) as f64 * part).round() as usize].as_secs_f64() * 1000.0
        };
        println!(
            "{via} {what} p50 {:.2} p99 {:.2} max {:.2} n {}",
            quantile_ms(0.5),
            quantile_ms(0.99),
            quantile_ms(1.0),
            times.len()
        );
    }
    Ok(())
}
