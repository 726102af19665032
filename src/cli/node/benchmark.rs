//! `benchmark`: measures the node's machine.

use std::time::Duration;

use clap::Args;

use crate::{
    cli::{Context, Failure, Need, json_help, output, reach},
    config::duration,
    node::diagnostics::{Benchmark, BenchmarkOptions, Measurement},
};

/// Measures how fast the node's machine hashes, adds, fetches and reads small files.
#[derive(Args, Debug)]
#[command(after_help = json_help::<Benchmark>("It works in two temporary repos on the repo's disk, about 1 GiB at most, and leaves nothing behind.

Examples:
  ipfs-kit benchmark --duration 2 --workers 8"))]
pub struct BenchmarkArgs {
    /// Time for all operations together: seconds, or 500ms, 2m
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration::parse)]
    duration: Duration,
    /// Concurrent operations; 0 = one for each core
    #[arg(long, value_name = "N", default_value_t = 0)]
    workers: usize,
}

pub async fn run(args: BenchmarkArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Repo).await?;
    let client = node.client().clone().with_timeout(
        context
            .timeout()
            .map(|limit| limit.saturating_add(args.duration)),
    );
    context.note(&format!("measuring for {}", duration::human(args.duration)));
    let options = BenchmarkOptions {
        duration: args.duration.as_secs_f64(),
        workers: args.workers,
    };
    let measured = client.post_json("/api/benchmark", &options).await;
    node.close().await;
    let measured: Benchmark = measured?;
    context.show(&measured, || text(&measured))
}

fn text(
    Benchmark {
        workers,
        file_bytes,
        results,
    }: &Benchmark,
) -> String {
    let row = |Measurement {
                   operation,
                   operations_per_second: rate,
                   p50_ms,
                   p99_ms,
                   ..
               }: &Measurement| {
        format!(
            "{operation:9} {rate:>9.0} {:>8.1} {p50_ms:>10.2} {p99_ms:>8.2}\n",
            rate * *file_bytes as f64 / 1e6
        )
    };
    let rows: String = results.iter().map(row).collect();
    format!(
        "files of {}, {workers} at a time\nOPERATION   FILES/S     MB/S  MEDIAN MS   P99 MS\n{rows}",
        output::bytes(*file_bytes)
    )
}
