//! `cache`: shows cache statistics, and empties the disk cache.

use clap::{Args, Subcommand};

use ipfs_kit_client::{Client, routes};
use ipfs_kit_server::http::rest::tier::{BlockTotal, CacheStats};

use crate::cli::{Context, Failure, Need, json_help, output::bytes, reach};

/// Shows the hits of each storage tier, and empties the disk cache.
#[derive(Args, Debug)]
#[command(after_help = "The setting cache.disk_size turns the disk cache on.

Examples:
  ipfs-kit cache stat")]
pub(crate) struct CacheArgs {
    #[command(subcommand)]
    command: CacheCommand,
}

#[derive(Subcommand, Debug)]
enum CacheCommand {
    /// Show the hits of memory, disk, disk cache, S3 and network since the daemon's start
    #[command(name = "stat", after_help = json_help::<CacheStats>("Examples:
  ipfs-kit cache stat"))]
    Stats,
    /// Empty the disk cache; pinned and added content stays
    #[command(after_help = json_help::<BlockTotal>("Examples:
  ipfs-kit cache clear"))]
    Clear,
}

pub(super) async fn run(args: CacheArgs, context: &Context) -> Result<(), Failure> {
    let need = match args.command {
        CacheCommand::Stats => Need::Read,
        CacheCommand::Clear => Need::Repo,
    };
    let node = reach::node(context, need).await?;
    let result = call(args.command, node.client(), context).await;
    node.close().await;
    result
}

async fn call(command: CacheCommand, client: &Client, context: &Context) -> Result<(), Failure> {
    match command {
        CacheCommand::Stats => {
            let stats: CacheStats = client.call(routes::CACHE_STATS, &[]).await?;
            context.show(&stats, || table(&stats))
        }
        CacheCommand::Clear => {
            let removed: BlockTotal = client.call(routes::CACHE_CLEAR, &[]).await?;
            context.show(&removed, || {
                format!(
                    "removed {} blocks, {}",
                    removed.blocks,
                    bytes(removed.bytes)
                )
            })
        }
    }
}

fn table(stats: &CacheStats) -> String {
    let total_hits = stats.tiers.iter().map(|row| row.hits).sum::<u64>().max(1);
    let mut text = format!(
        "{:8}{:>12}{:>7}{:>12}{:>12}{:>12}\n",
        "tier", "hits", "share", "blocks", "size", "limit"
    );

    for row in &stats.tiers {
        let share = row.hits * 100 / total_hits;
        let size = bytes(row.bytes);
        let limit = row.capacity.map_or("-".into(), bytes);
        text += &format!(
            "{:8}{:>12}{share:>5} %{:>12}{size:>12}{limit:>12}\n",
            row.tier, row.hits, row.blocks
        );
    }
    text + &format!("{} blocks were evicted from the cache", stats.evictions)
}
