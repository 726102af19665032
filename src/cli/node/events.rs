//! `events`: follows what happens on the node and in its cluster.

use std::time::Duration;

use clap::Args;
use serde_json::Value;

use ipfs_kit_client::Lines;
use ipfs_kit_node::events::{Event, Topic};

use crate::cli::{
    Context, Failure, Need, json_help,
    output::{
        follow::{self, FollowArgs},
        printable::printable,
    },
    reach,
};

/// How late a heartbeat may be before the connection counts as lost.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(30);

/// Prints events as they happen.
#[derive(Args, Debug)]
#[command(after_help = json_help::<Event<Value>>("Runs until Ctrl-C, or until --timeout elapses. \
JSON output has one object per line.

Examples:
  ipfs-kit events --timeout 1s
  ipfs-kit events tasks alerts --format json --timeout 1s"))]
pub(crate) struct EventsArgs {
    /// Show only events of these topics [default: all]
    #[arg(value_name = "TOPIC", value_parser = Topic::NAMES, value_delimiter = ',')]
    topics: Vec<String>,
    /// Resume after the event with this ID
    #[arg(long, value_name = "ID")]
    after: Option<u64>,
    #[command(flatten)]
    until: FollowArgs,
}

pub(crate) async fn run(args: EventsArgs, context: &Context) -> Result<(), Failure> {
    let client = reach::node(context, Need::Daemon)
        .await?
        .client()
        .clone()
        .with_timeout(None);
    let open = async {
        let lines = client.events(&args.topics, args.after).await?;
        context.note("waiting for events");
        Ok(lines)
    };

    let mut heartbeat_interval = Duration::ZERO;
    let mut last_id = args.after;
    let print_next =
        async |lines: &mut Lines| loop {
            let failure = move |reason: &str| match last_id {
                Some(id) => Failure::new(format!("{reason}; resume with `--after {id}`")),
                None => Failure::new(reason),
            };
            let event: Event<Value> =
                match tokio::time::timeout(heartbeat_interval + HEARTBEAT_TIMEOUT, lines.next())
                    .await
                {
                    Ok(Ok(Some(event))) => event,
                    Ok(Ok(None)) => return Err(failure("the daemon closed the stream")),
                    Ok(Err(error)) => return Err(failure(&error.to_string())),
                    Err(_) => return Err(failure("the daemon stopped sending heartbeats")),
                };

            last_id = Some(event.id);
            if !event.is_heartbeat() {
                return follow::show(context, &event, || {
                    printable(&format!("{} {} {}", event.time, event.kind, event.message))
                });
            }
            heartbeat_interval =
                Duration::from_millis(event.data["interval_ms"].as_u64().unwrap_or_default());
        };

    args.until.follow(context, open, print_next).await
}
