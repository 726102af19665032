//! `log`: the log of the running daemon.

use clap::{Args, Subcommand};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_client::{Client, routes};
use ipfs_kit_server::http::{log::LogEntry, model::Strings};

use crate::cli::{Context, Failure, Need, json_help, reach};

/// Follows the daemon's log, and changes its levels until the daemon stops.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit log level dht debug
  ipfs-kit log tail")]
pub(crate) struct LogArgs {
    #[command(subcommand)]
    command: LogCommand,
}

#[derive(Subcommand, Debug)]
enum LogCommand {
    /// Show or change the level of a subsystem
    #[command(after_help = json_help::<LevelsOutput>("Examples:
  ipfs-kit log level all
  ipfs-kit log level bitswap debug
  ipfs-kit log level bitswap default"))]
    Level {
        /// A name from `log ls`, or `all` [default: show the default level]
        subsystem: Option<String>,
        /// error, warn, info, debug, trace or default
        level: Option<String>,
    },
    /// List the subsystems
    #[command(after_help = json_help::<SubsystemsOutput>("Examples:
  ipfs-kit log ls"))]
    Ls,
    /// Print entries as they are logged, until Ctrl-C; with JSON, one object per line
    #[command(after_help = json_help::<LogEntry>("Examples:
  ipfs-kit log tail --log-level warn"))]
    Tail {
        /// Hide entries below this level
        #[arg(long, value_name = "LEVEL")]
        log_level: Option<String>,
        /// Exit after this many entries
        #[arg(short = 'n', long, value_name = "N")]
        count: Option<u64>,
    },
}

#[derive(Serialize, JsonSchema)]
struct LevelsOutput {
    levels: Vec<SubsystemLevel>,
}

#[derive(Serialize, JsonSchema)]
struct SubsystemLevel {
    /// Name of the subsystem, or `(default)`
    subsystem: String,
    /// Current level of the subsystem
    level: String,
}

#[derive(Serialize, JsonSchema)]
struct SubsystemsOutput {
    /// Name of a subsystem
    subsystems: Vec<String>,
}

pub(crate) async fn run(args: LogArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    match args.command {
        LogCommand::Level { subsystem, level } => {
            levels(node.client(), subsystem, level, context).await
        }
        LogCommand::Ls => {
            let Strings { strings } = node.client().call(routes::LOG_LS, &[]).await?;
            let output = SubsystemsOutput {
                subsystems: strings,
            };
            context.show(&output, || output.subsystems.join("\n"))
        }
        LogCommand::Tail { log_level, count } => {
            let client = node.client().clone().with_timeout(context.timeout_or(None));
            // Stops the polling for missing blocks, whose requests would appear in the log.
            drop(node);

            let query = [("log-level", log_level.as_deref().unwrap_or_default())];
            let mut lines = client.call(routes::LOG_TAIL, &query).await?;
            for _ in 0..count.unwrap_or(u64::MAX) {
                let Some(entry) = lines.next().await? else {
                    break;
                };
                // A message may quote a peer, who must not control the terminal.
                let message = entry.msg.replace(char::is_control, " ");
                context.show(&entry, || {
                    format!("{} {:5} {}: {message}", entry.ts, entry.level, entry.logger)
                })?;
            }
            Ok(())
        }
    }
}

async fn levels(
    client: &Client,
    subsystem: Option<String>,
    level: Option<String>,
    context: &Context,
) -> Result<(), Failure> {
    let call = async |args: &[(&'static str, &str)]| client.call(routes::LOG_LEVEL, args).await;
    let args: Vec<_> = subsystem
        .iter()
        .chain(&level)
        .map(|arg| ("arg", arg.as_str()))
        .collect();

    let mut reply = call(&args).await?;
    if level.is_some() {
        reply.levels = call(&args[..1]).await?.levels;
    }

    let named = |(name, level): (String, String)| SubsystemLevel {
        subsystem: if name.is_empty() {
            "(default)".into()
        } else {
            name
        },
        level,
    };
    let output = LevelsOutput {
        levels: reply.levels.into_iter().map(named).collect(),
    };
    context.show(&output, || match &output.levels[..] {
        _ if level.is_some() => reply.message,
        [only] => only.level.clone(),
        all => all
            .iter()
            .map(|entry| format!("{}: {}\n", entry.subsystem, entry.level))
            .collect(),
    })
}
