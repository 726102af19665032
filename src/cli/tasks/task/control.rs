//! The subcommands of `task` that list, follow, explain, cancel and repeat tasks.

use clap::{Subcommand, builder::PossibleValuesParser};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::json;

use super::{completed, text, with_waiting_line};
use crate::{
    cli::{Context, Failure, Item, Listing, json_help, output},
    http::{
        Client,
        model::{ExplainReply, OutputReply, TaskReply, TaskReport, TasksReply},
    },
};

/// Longest wait of one request for a change of a task, in milliseconds.
const CHANGE_MS: u128 = 20_000;
/// Longest wait of one request for output: its end is noticed so late.
const OUTPUT_MS: &str = "1000";
const STATES: [&str; 7] = [
    "all",
    "pending",
    "assigned",
    "completed",
    "failed",
    "cancelled",
    "timed_out",
];

/// Lists, follows, explains, cancels and repeats tasks.
#[derive(Subcommand, Debug)]
pub enum ControlCommand {
    /// List tasks, those that have not ended first
    #[command(after_help = json_help::<Listing<TaskReply>>("Ended tasks are listed until an hour after they expire.
A busy cluster deletes completed tasks of jobs and of wait_ms sooner.

Examples:
  ipfs-kit task list
  ipfs-kit task list --state failed"))]
    List {
        /// Only tasks in this state, or all [default: those that have not ended]
        #[arg(long, value_parser = PossibleValuesParser::new(STATES), hide_possible_values = false)]
        state: Option<String>,
    },
    /// Show every change of a task's state until it ends
    #[command(after_help = json_help::<Listing<TaskChange>>("The exit code is 1 unless the task is completed.

Examples:
  ipfs-kit task watch ID"))]
    Watch {
        /// Task ID, as 'task submit' printed it
        id: String,
    },
    /// Write what a task's program has printed
    #[command(
        after_help = "It is the output of the last attempt. Workers keep its end, at least half a MiB. The built-in kinds print nothing.

Examples:
  ipfs-kit task logs ID
  ipfs-kit task logs ID --follow"
    )]
    Logs {
        /// Task ID, as 'task submit' printed it
        id: String,
        /// Keep printing until the task ends
        #[arg(short, long)]
        follow: bool,
    },
    /// Say why a task runs where it does, or why nowhere
    #[command(after_help = json_help::<ExplainReply>("Examples:
  ipfs-kit task explain ID"))]
    Explain {
        /// Task ID, as 'task submit' printed it
        id: String,
    },
    /// End a task that has not ended
    #[command(after_help = json_help::<TaskReport>("Only the node that submitted a task and masters can cancel it.

Examples:
  ipfs-kit task cancel ID"))]
    Cancel {
        /// Task ID, as 'task submit' printed it
        id: String,
    },
    /// Submit the work of an ended task again, as a new task
    #[command(after_help = json_help::<TaskReport>("It has as long to end as the old task had, or as --timeout says if that is longer.

Examples:
  ipfs-kit task retry ID"))]
    Retry {
        /// Task ID, as 'task submit' printed it
        id: String,
    },
}

impl Item for TaskReply {
    const LIST: &'static str = "tasks";
}

/// A change of a task's state.
#[derive(Serialize, JsonSchema)]
pub struct TaskChange {
    /// The new state, as in `task status`
    state: String,
    /// When it changed, in milliseconds since 1970
    time_ms: Option<u64>,
    /// Peer ID of the worker that runs it or ran it last
    worker: Option<String>,
    /// Why its last attempt failed, or what it waits for
    reason: Option<String>,
}

impl Item for TaskChange {
    const LIST: &'static str = "changes";
}

pub async fn run(
    command: ControlCommand,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let answer = "a master's answer";
    match command {
        ControlCommand::List { state } => list(client, context, state.as_deref()).await,
        ControlCommand::Watch { id } => watch(client, context, &id).await,
        ControlCommand::Logs { id, follow } => logs(client, context, &id, follow).await,
        ControlCommand::Explain { id } => {
            let query = [("id", id.as_str())];
            let asking = client.get_json::<ExplainReply>("/api/v1/tasks/explain", &query);
            let reply = with_waiting_line(context, answer, asking).await?;
            let names = crate::cli::cluster::names::Names::read(client).await;
            context.show(&reply, || {
                let members = reply
                    .members
                    .iter()
                    .map(|fit| format!("\n{} {} {}", fit.role, fit.peer, fit.note));
                let failures = reply.failures.iter().map(|failure| {
                    format!(
                        "\nfailed {} on {}: {}",
                        crate::base::time::utc(failure.ended_ms),
                        failure.worker,
                        failure.error
                    )
                });
                names.annotate(&format!(
                    "{}: {}{}",
                    reply.state,
                    reply.reason,
                    failures.chain(members).collect::<String>()
                ))
            })
        }
        ControlCommand::Cancel { id } => {
            let body = json!({"id": id});
            let cancelling = client.post_json::<TaskReport>("/api/v1/tasks/cancel", &body);
            let reply = with_waiting_line(context, answer, cancelling).await?;
            context.show(&reply, || text(&reply.task))
        }
        ControlCommand::Retry { id } => {
            let body = json!({"id": id});
            let submitting = client.post_json::<TaskReport>("/api/v1/tasks/retry", &body);
            let reply =
                with_waiting_line(context, "a master to accept the task", submitting).await?;
            context.show(&reply, || text(&reply.task))
        }
    }
}

async fn list(client: &Client, context: &Context, state: Option<&str>) -> Result<(), Failure> {
    let mut listing = Listing::new(context);
    let mut after = None::<String>;
    loop {
        let query = [("state", state), ("after", after.as_deref())];
        let query: Vec<_> = query
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?)))
            .collect();
        let page: TasksReply = client.get_json("/api/v1/tasks", &query).await?;
        for task in page.tasks {
            listing.item(&task, || {
                let kind = task.kind.as_deref().unwrap_or_default();
                format!(
                    "{} {:<9} {kind} {}",
                    task.id,
                    task.state,
                    task.error.as_deref().unwrap_or_default()
                )
                .trim_end()
                .into()
            })?;
        }
        match page.next {
            Some(next) => after = Some(next),
            None => return listing.end(),
        }
    }
}

async fn watch(client: &Client, context: &Context, id: &str) -> Result<(), Failure> {
    let mut listing = Listing::live(context);
    let mut seen = 0;
    // Each request has the time limit too.
    let wait_ms = context
        .timeout()
        .map_or(CHANGE_MS, |limit| CHANGE_MS.min(limit.as_millis() / 2))
        .to_string();
    loop {
        let after = seen.to_string();
        let query = [("id", id), ("after", &after), ("wait_ms", &wait_ms)];
        let report: TaskReport = client.get_json("/api/v1/tasks/status", &query).await?;
        let TaskReport {
            task,
            waiting,
            changed_index,
            changed_ms,
            ..
        } = report;
        if changed_index > Some(seen) {
            let change = TaskChange {
                state: task.state.clone(),
                time_ms: changed_ms,
                worker: task.worker.clone(),
                reason: task.error.clone().or(waiting),
            };
            listing.item(&change, || {
                let worker = change
                    .worker
                    .as_ref()
                    .map(|worker| format!(" {worker}"))
                    .unwrap_or_default();
                let reason = change
                    .reason
                    .as_ref()
                    .map(|reason| format!(": {reason}"))
                    .unwrap_or_default();
                format!("{}{worker}{reason}", change.state)
            })?;
        }
        seen = changed_index.unwrap_or(seen);
        if task.outcome_index.is_some() {
            listing.end()?;
            return completed(task);
        }
    }
}

async fn logs(client: &Client, context: &Context, id: &str, follow: bool) -> Result<(), Failure> {
    let mut attempt = None::<String>;
    let mut offset = 0;
    let mut until = None;
    loop {
        let from = offset.to_string();
        let mut query = vec![("id", id), ("offset", from.as_str())];
        query.extend(attempt.as_deref().map(|attempt| ("attempt", attempt)));
        query.extend(follow.then_some(("wait_ms", OUTPUT_MS)));
        let part: OutputReply = client.get_json("/api/v1/tasks/output", &query).await?;
        if attempt.is_some() && part.attempt != attempt {
            context.note(&format!(
                "another attempt begins on {}",
                part.worker.as_deref().unwrap_or("a worker")
            ));
            offset = 0;
        }
        if part.offset > offset {
            context.note(&format!(
                "[{} bytes of the log are no longer kept]",
                part.offset - offset
            ));
        }
        output::write(part.text.as_bytes())?;
        output::flush()?;
        let until = *until.get_or_insert(part.printed);
        let ended = match follow {
            true => !part.running && part.next >= part.printed,
            // A program that prints faster than this reads would have no end.
            false => part.next >= until,
        };
        if ended {
            return Ok(());
        }
        (attempt, offset) = (part.attempt, part.next);
    }
}
