//! `events`: follows what happens on the node and in its cluster.

use std::time::Duration;

use clap::Args;
use serde_json::Value;

use crate::{
    cli::{
        Context, Failure, Need, json_help,
        output::{
            follow::{self, FollowArgs},
            printable::printable,
        },
        reach,
    },
    events::{Event, Topic},
    http::client::Lines,
};

/// How late a heartbeat may be before the daemon counts as gone.
const GRACE: Duration = Duration::from_secs(30);

/// Prints events as they happen.
#[derive(Args, Debug)]
#[command(after_help = json_help::<Event<Value>>("Runs until Ctrl-C, or for the time of --timeout. In JSON each event is an object on a line.

Examples:
  ipfs-kit events --timeout 1s
  ipfs-kit events tasks alerts --format json --timeout 1s"))]
pub struct EventsArgs {
    /// Only events of these [default: all]
    #[arg(value_name = "TOPIC", value_parser = Topic::NAMES, value_delimiter = ',')]
    topics: Vec<String>,
    /// Resume after the event with this id
    #[arg(long, value_name = "ID")]
    after: Option<u64>,
    #[command(flatten)]
    until: FollowArgs,
}

pub async fn run(args: EventsArgs, context: &Context) -> Result<(), Failure> {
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
    let mut heartbeat = Duration::ZERO;
    let mut last = args.after;
    let print_next = async |lines: &mut Lines| loop {
        let ended = move |why: &str| {
            Failure::new(last.map_or_else(
                || why.to_owned(),
                |id| format!("{why}; resume with --after {id}"),
            ))
        };
        let event: Event<Value> = match tokio::time::timeout(heartbeat + GRACE, lines.next()).await
        {
            Ok(Ok(Some(event))) => event,
            Ok(Ok(None)) => return Err(ended("the daemon has ended the stream")),
            Ok(Err(error)) => return Err(ended(&error.to_string())),
            Err(_) => return Err(ended("the daemon sends no heartbeats any more")),
        };
        last = Some(event.id);
        if event.kind != "heartbeat" {
            return follow::show(context, &event, || {
                printable(&format!("{} {} {}", event.time, event.kind, event.message))
            });
        }
        heartbeat = Duration::from_millis(event.data["interval_ms"].as_u64().unwrap_or_default());
    };
    args.until.follow(context, open, print_next).await
}
