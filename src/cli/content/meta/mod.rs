//! `meta`: writes, reads and searches metadata records about CIDs.

mod export;
mod import;
#[cfg(feature = "parquet")]
mod parquet_file;
mod show;
mod write;

use clap::{Args, Subcommand};

use ipfs_kit_base::units::plural;
use ipfs_kit_client::{Client, routes};
use ipfs_kit_metadata::query::MAX_LIMIT;
use ipfs_kit_server::http::model::{
    MetaFound, MetaImported, MetaLocations, MetaRecord, MetaRecords, MetaStats, MetaSynced,
};

pub(crate) use self::write::extend;
use self::{
    show::{details, line, rebase},
    write::{PutArgs, RemoveOutput},
};
use crate::cli::{
    Context, Failure, Need, json_help,
    output::{lines, printable::printable, warn},
    reach,
};

/// The number of records that `meta query` returns without `--limit`.
const DEFAULT_QUERY_LIMIT: u32 = 100;

/// Writes and searches metadata records about CIDs. The members of a cluster share them.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit meta put CID --title \"Annual report\" --tag report
  ipfs-kit meta query 'tag=report time>7d'")]
pub(crate) struct MetaArgs {
    #[command(subcommand)]
    command: MetaCommand,
}

#[derive(Subcommand, Debug)]
enum MetaCommand {
    /// Set the given fields in this node's record about a CID
    #[command(after_help = json_help::<MetaRecord>("The type and size are detected if this node \
has the content.

Examples:
  ipfs-kit meta put CID --title \"Annual report\" --tag report --tag finance
  ipfs-kit meta put CID --name report.pdf --property pages=12"))]
    Put(Box<PutArgs>),
    /// Show the records of all nodes about a CID
    #[command(after_help = json_help::<MetaRecords>("Examples:
  ipfs-kit meta get CID"))]
    Get {
        /// The content that the records describe
        #[arg(value_name = "CID")]
        cid: String,
    },
    /// Remove this node's records about CIDs
    #[command(after_help = json_help::<RemoveOutput>("Examples:
  ipfs-kit meta rm CID"))]
    Rm {
        /// The content that the records describe
        #[arg(value_name = "CID", required = true)]
        cids: Vec<String>,
    },
    /// Search for CIDs by their metadata
    #[command(after_help = json_help::<MetaFound>("A condition is FIELD=VALUE; other operators \
are != < <= > >= and ~, which matches words. A bare word is searched for in name, title, \
description, creator and tags.
Fields: name, title, description, creator, type, size, tag, time, author, cid, and properties by \
their names. A * in a value stands for any text.
Combine conditions with `and` (the default), `or`, `not` and parentheses.

Examples:
  ipfs-kit meta query report
  ipfs-kit meta query 'type=application/pdf time>7d (tag=report or title~annual)'
  ipfs-kit meta query 'size>10MiB not type=video/*' --order largest --limit 20"))]
    #[command(aliases = ["ls", "list"])]
    Query {
        /// The conditions; without any, all records match
        #[arg(value_name = "CONDITION")]
        conditions: Vec<String>,
        /// Sort order: newest, oldest, name or largest
        #[arg(long, default_value = "newest")]
        order: String,
        /// Maximum number of records, up to 10000
        #[arg(long, default_value_t = DEFAULT_QUERY_LIMIT)]
        #[arg(value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
        /// Show which index was used and how many records were compared
        #[arg(long)]
        explain: bool,
    },
    /// Count the records
    #[command(after_help = json_help::<MetaStats>("Examples:
  ipfs-kit meta stat"))]
    #[command(name = "stat")]
    Stats,
    /// Show which nodes have copies of a CID; needs the daemon
    #[command(after_help = json_help::<MetaLocations>("Examples:
  ipfs-kit meta locations CID"))]
    Locations {
        /// The content to find
        #[arg(value_name = "CID")]
        cid: String,
    },
    /// Synchronize the records with other members immediately; needs the daemon
    #[command(after_help = json_help::<MetaSynced>("Examples:
  ipfs-kit meta sync"))]
    Sync,
    /// Write all records to standard output, as JSON Lines or as a table
    #[command(after_help = "Examples:
  ipfs-kit meta export > records.jsonl
  ipfs-kit meta export --csv > records.csv")]
    Export(export::ExportArgs),
    /// Import records from JSON or a table, as this node's own
    #[command(after_help = json_help::<MetaImported>("Reads JSON lines, a JSON array, or a table \
with commas, semicolons or tabs between its cells. Only `cid` is required; unknown columns become \
properties. A record keeps the fields that its row lacks or leaves empty. Rows about the same CID \
are merged. Notes on standard error say what was assumed.

Examples:
  ipfs-kit meta export | ipfs-kit --api-url OTHER meta import"))]
    Import(import::ImportArgs),
}

/// Warns if a query has stopped at a limit that the user may not have chosen.
fn warn_if_truncated(found: usize, limit: u32) {
    let remedy = if found == MAX_LIMIT {
        "add a condition, or use `ipfs-kit meta export`"
    } else if limit == DEFAULT_QUERY_LIMIT && found == limit as usize {
        "raise `--limit`"
    } else {
        return;
    };
    warn(&format!(
        "stopped at {found} records, and more may match; {remedy}"
    ));
}

pub(crate) async fn run(args: MetaArgs, context: &Context) -> Result<(), Failure> {
    let need = match args.command {
        MetaCommand::Locations { .. } | MetaCommand::Sync => Need::Daemon,
        MetaCommand::Put(_) | MetaCommand::Import(_) => Need::Write,
        MetaCommand::Rm { .. } => Need::Repo,
        MetaCommand::Get { .. }
        | MetaCommand::Query { .. }
        | MetaCommand::Stats
        | MetaCommand::Export(_) => Need::Read,
    };
    let node = reach::node(context, need).await?;
    let result = run_on(args.command, node.client(), context).await;
    node.close().await;
    result
}

async fn run_on(command: MetaCommand, client: &Client, context: &Context) -> Result<(), Failure> {
    match command {
        MetaCommand::Put(args) => write::put(*args, client, context).await,
        MetaCommand::Get { cid } => {
            let mut output: MetaRecords = client.call(routes::META, &[("arg", &cid)]).await?;
            rebase(&mut output.records, context)?;
            if output.records.is_empty() {
                return Err(Failure::new(format!(
                    "this node has no record about {cid}; create one with `ipfs-kit meta put`"
                )));
            }
            context.show(&output, || lines(&output.records, details))
        }
        MetaCommand::Rm { cids } => write::rm(cids, client, context).await,
        MetaCommand::Query {
            conditions,
            order,
            limit,
            explain,
        } => {
            let text = conditions.join(" ");
            let count = limit.to_string();
            let query = [("q", text.as_str()), ("order", &order), ("limit", &count)];
            let mut output: MetaFound = client.call(routes::META_QUERY, &query).await?;
            rebase(&mut output.records, context)?;

            warn_if_truncated(output.records.len(), limit);
            for hint in &output.hints {
                context.note(&format!("hint: {}", printable(hint)));
            }
            if explain {
                context.note(&format!(
                    "index: {}; {} records compared",
                    output.index, output.compared
                ));
            }

            context.show(&output, || {
                if context.common.quiet {
                    lines(&output.records, |record| record.cid.clone())
                } else {
                    lines(&output.records, line)
                }
            })
        }
        MetaCommand::Stats => {
            let output: MetaStats = client.call(routes::META_STATS, &[]).await?;
            context.show(&output, || {
                format!(
                    "{} records, {} removed; digest {}",
                    output.records, output.removed, output.digest
                )
            })
        }
        MetaCommand::Locations { cid } => {
            let output: MetaLocations = client
                .call(routes::META_LOCATIONS, &[("arg", &cid)])
                .await?;
            if output.locations.is_empty() {
                return Err(Failure::new(format!("no known node has a copy of {cid}")));
            }

            context.show(&output, || {
                lines(&output.locations, |location| {
                    format!("{} ({})", printable(&location.peer), location.source)
                })
            })
        }
        MetaCommand::Sync => {
            // The node replies only after it has received all records.
            let client = client.clone().with_timeout(context.timeout_or(None));
            let output: MetaSynced = client.call(routes::META_SYNC, &[]).await?;
            context.show(&output, || {
                format!(
                    "{} from {}",
                    plural(output.new, "new record"),
                    plural(output.members, "member")
                )
            })
        }
        MetaCommand::Export(args) => export::run(args, client).await,
        MetaCommand::Import(args) => import::run(args, client, context).await,
    }
}
