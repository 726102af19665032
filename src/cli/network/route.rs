//! `route`: the sources of content, ranked by their reputation.

use clap::{Args, Subcommand};

use ipfs_kit_client::routes;
use ipfs_kit_node::diagnostics::{ContentRoute, RouteStats, Source};
use ipfs_kit_server::http::rest::diagnostics::RoutesReply;

use crate::cli::{Context, Failure, Need, json_help, output, reach};

/// Maximum number of CIDs in one request.
const BATCH_SIZE: usize = 64;

/// Ranks the sources of content by their reputation, and says why.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit route optimize CID
  ipfs-kit route stat")]
pub(crate) struct RouteArgs {
    #[command(subcommand)]
    command: RouteCommand,
}

#[derive(Subcommand, Debug)]
enum RouteCommand {
    /// Find the sources of CIDs and list the best first, without fetching the content
    #[command(after_help = json_help::<RoutesReply>("Examples:
  ipfs-kit route optimize CID,CID2"))]
    Optimize {
        /// CIDs, separated by spaces or commas
        #[arg(value_name = "CID", required = true, value_delimiter = ',')]
        cids: Vec<String>,
    },
    /// List all observed sources, the best first
    #[command(after_help = json_help::<RouteStats>("Examples:
  ipfs-kit route stat"))]
    #[command(name = "stat")]
    Stats,
}

pub(crate) async fn run(args: RouteArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    match args.command {
        RouteCommand::Optimize { cids } => {
            let mut output = RoutesReply { routes: Vec::new() };
            for batch in cids.chunks(BATCH_SIZE) {
                let reply: RoutesReply = node
                    .client()
                    .call(routes::ROUTES_OPTIMIZE, &[("cids", &batch.join(","))])
                    .await?;
                output.routes.extend(reply.routes);
            }

            for route in &mut output.routes {
                context.rebase(&mut route.cid)?;
            }
            context.show(&output, || output.routes.iter().map(route_text).collect())
        }
        RouteCommand::Stats => {
            let stats: RouteStats = node.client().call(routes::ROUTES_STATS, &[]).await?;
            context.show(&stats, || stats_text(&stats))
        }
    }
}

fn route_text(route: &ContentRoute) -> String {
    let mut heading = route.cid.clone();
    if route.local {
        heading += ": stored here";
    } else if route.sources.is_empty() {
        heading += ": no source was found";
    }
    if !route.complete {
        heading += " (the search timed out)";
    }

    format!("{heading}\n{}", sources_text(&route.sources))
}

fn stats_text(stats: &RouteStats) -> String {
    let RouteStats {
        peers,
        dht_servers,
        blocks_received,
        bytes_received,
        duplicate_blocks,
        sources,
    } = stats;
    format!(
        "peers connected: {peers}; DHT servers: {dht_servers}; \
         blocks received: {blocks_received} ({}), duplicates: {duplicate_blocks}\n{}",
        output::bytes(*bytes_received),
        sources_text(sources)
    )
}

fn sources_text(sources: &[Source]) -> String {
    sources
        .iter()
        .map(|source| {
            format!(
                "  {:.2}  {}  {}\n",
                source.score,
                source.id,
                source.reasons.join("; ")
            )
        })
        .collect()
}
