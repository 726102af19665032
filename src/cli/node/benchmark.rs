//! `benchmark`: measures the node's machine.

use std::time::Duration;

use clap::Args;

use ipfs_kit_client::routes;
use ipfs_kit_config::duration;
use ipfs_kit_node::diagnostics::{Benchmark, BenchmarkOptions};

use crate::cli::{Context, Failure, Need, json_help, output, reach};

/// Measures how fast the node's machine hashes, adds, fetches and reads small files.
#[derive(Args, Debug)]
#[command(after_help = json_help::<Benchmark>("Uses two temporary repos on the repo's disk, about \
1 GiB at most, and removes them afterwards.

Examples:
  ipfs-kit benchmark --duration 2 --workers 8"))]
pub(crate) struct BenchmarkArgs {
    /// Time for all operations together: seconds, or 500ms, 2m
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration::parse)]
    duration: Duration,
    /// Concurrent operations; 0 = one for each core
    #[arg(long, value_name = "N", default_value_t = 0)]
    workers: usize,
}

pub(crate) async fn run(args: BenchmarkArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Repo).await?;
    let timeout = context
        .timeout()
        .map(|limit| limit.saturating_add(args.duration));
    let client = node.client().clone().with_timeout(timeout);

    context.note(&format!("measuring for {}", duration::human(args.duration)));
    let options = BenchmarkOptions {
        duration: args.duration.as_secs_f64(),
        workers: args.workers,
    };
    let measured = client.post(routes::BENCHMARK, &options).await;
    node.close().await;

    let measured: Benchmark = measured?;
    context.show(&measured, || text(&measured))
}

fn text(benchmark: &Benchmark) -> String {
    let mut text = format!(
        "files of {}, {} at a time\nOPERATION   FILES/S     MB/S  MEDIAN MS   P99 MS\n",
        output::bytes(benchmark.file_bytes),
        benchmark.workers
    );

    for result in &benchmark.results {
        let rate = result.operations_per_second;
        let megabytes = rate * benchmark.file_bytes as f64 / 1e6;
        text += &format!(
            "{:9} {rate:>9.0} {megabytes:>8.1} {:>10.2} {:>8.2}\n",
            result.operation, result.p50_ms, result.p99_ms
        );
    }
    text
}
