//! The subcommands of `task` that list, follow, explain, cancel and repeat tasks.

use std::collections::HashSet;

use clap::{Subcommand, builder::PossibleValuesParser};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_client::{Client, routes};
use ipfs_kit_server::http::{
    model::{ExplainReply, OutputReply, TaskReply, TaskReport, TasksReply},
    rest::tasks::TaskIdRequest,
};

use super::{TASKS, require_completed, text, wait_for_end, with_waiting_line};
use crate::cli::{Context, Failure, Item, Listing, json_help, output};

/// The length of one long poll for a task's next change.
const CHANGE_POLL_MS: u128 = 20_000;
/// The length of one long poll for output. The end of the task is noticed at most this late.
const OUTPUT_POLL_MS: &str = "1000";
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
pub(crate) enum ControlCommand {
    /// List tasks, unfinished ones first
    #[command(after_help = json_help::<Listing<TaskReply>>(
        "Ended tasks are listed until an hour after they expire. A busy cluster deletes
completed tasks sooner.

Examples:
  ipfs-kit task ls
  ipfs-kit task ls --state failed"))]
    #[command(name = "ls")]
    List {
        /// Only list tasks in this state, or all tasks [default: unfinished tasks]
        #[arg(long, value_parser = PossibleValuesParser::new(STATES), hide_possible_values = false)]
        state: Option<String>,
    },
    /// Show every change of a task's state until it ends
    #[command(after_help = json_help::<Listing<TaskChange>>(
        "The exit code is 1 unless the task completes.

Examples:
  ipfs-kit task watch ID"))]
    #[command(alias = "wait")]
    Watch {
        /// Task ID, or a unique prefix of it
        id: String,
    },
    /// Print the log of a task's program
    #[command(
        after_help = "Shows the output of the last attempt. Workers keep at least its last 512 KiB.
The built-in kinds print nothing.

Examples:
  ipfs-kit task logs ID
  ipfs-kit task logs ID --follow"
    )]
    Logs {
        /// Task ID, or a unique prefix of it
        id: String,
        /// Keep printing until the task ends
        #[arg(short, long)]
        follow: bool,
    },
    /// Explain why a task runs on its worker, or why it is waiting
    #[command(after_help = json_help::<ExplainReply>("Examples:
  ipfs-kit task explain ID"))]
    Explain {
        /// Task ID, or a unique prefix of it
        id: String,
    },
    /// Cancel an unfinished task
    #[command(after_help = json_help::<TaskReport>(
        "Only a master or the node that submitted a task can cancel it.

Examples:
  ipfs-kit task cancel ID"))]
    Cancel {
        /// Task ID, or a unique prefix of it
        id: String,
    },
    /// Resubmit an ended task as a new task
    #[command(after_help = json_help::<TaskReport>(
        "The new task gets the same time limit as the old one, or `--timeout` if that is longer.

Examples:
  ipfs-kit task retry ID"))]
    Retry {
        /// Task ID, or a unique prefix of it
        id: String,
        /// Wait for the new task to end; the exit code is 1 unless it completes
        #[arg(long)]
        wait: bool,
    },
}

impl ControlCommand {
    fn id_mut(&mut self) -> Option<&mut String> {
        match self {
            ControlCommand::List { .. } => None,
            ControlCommand::Watch { id }
            | ControlCommand::Logs { id, .. }
            | ControlCommand::Explain { id }
            | ControlCommand::Cancel { id }
            | ControlCommand::Retry { id, .. } => Some(id),
        }
    }
}

impl Item for TaskReply {
    const LIST: &'static str = "tasks";
}

/// A change of a task's state.
#[derive(Serialize, JsonSchema)]
pub(super) struct TaskChange {
    /// The new state, as in `task status`
    state: String,
    /// Time of the change, in milliseconds since 1970
    time_ms: Option<u64>,
    /// Peer ID of the worker that runs the task or ran it last
    worker: Option<String>,
    /// Why the last attempt failed, or why the task is waiting
    reason: Option<String>,
}

impl Item for TaskChange {
    const LIST: &'static str = "changes";
}

pub(super) async fn run(
    mut command: ControlCommand,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let answer = "a master's answer";
    if let Some(id) = command.id_mut() {
        *id = TASKS.expand(client, id).await?;
    }

    match command {
        ControlCommand::List { state } => list(client, context, state.as_deref()).await,
        ControlCommand::Watch { id } => watch(client, context, &id).await,
        ControlCommand::Logs { id, follow } => logs(client, context, &id, follow).await,
        ControlCommand::Explain { id } => {
            let query = [("id", id.as_str())];
            let asking = client.call(routes::TASKS_EXPLAIN, &query);
            let reply = with_waiting_line(context, answer, asking).await?;
            let names = crate::cli::cluster::names::Names::read(client).await;
            context.show(&reply, || names.annotate(&explanation(&reply)))
        }
        ControlCommand::Cancel { id } => {
            let body = TaskIdRequest { id: id.clone() };
            let cancelling = client.post(routes::TASKS_CANCEL, &body);
            let reply = with_waiting_line(context, answer, cancelling).await?;
            context.show(&reply, || text(&reply))
        }
        ControlCommand::Retry { id, wait } => {
            let body = TaskIdRequest { id: id.clone() };
            let submitting = client.post(routes::TASKS_RETRY, &body);
            let reply =
                with_waiting_line(context, "a master to accept the task", submitting).await?;
            if !wait {
                return context.show(&reply, || text(&reply));
            }

            let ended = wait_for_end(client, context, &reply.task.id).await?;
            context.show(&ended, || text(&ended))?;
            require_completed(ended.task)
        }
    }
}

/// The text output of `task explain`.
fn explanation(reply: &ExplainReply) -> String {
    let mut text = format!("{}: {}", reply.state, reply.reason);
    for failure in &reply.failures {
        let time = ipfs_kit_base::time::utc(failure.ended_ms);
        text += &format!("\nfailed {time} on {}: {}", failure.worker, failure.error);
    }
    for member in &reply.members {
        text += &format!("\n{} {} {}", member.role, member.peer, member.note);
    }
    text
}

async fn list(client: &Client, context: &Context, state: Option<&str>) -> Result<(), Failure> {
    let mut listing = Listing::new(context);
    if context.shows_headings() {
        listing.remark(&format!("{:53} {:9} KIND\n", "ID", "STATE"));
    }
    let mut after = None::<String>;
    // The pages go through the states in turn, so a task that advances meanwhile comes again.
    let mut unfinished = HashSet::new();

    loop {
        let query = [("state", state), ("after", after.as_deref())];
        let query: Vec<_> = query
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?)))
            .collect();
        let page: TasksReply = client.call(routes::TASKS.read_as(), &query).await?;

        for task in page.tasks {
            if unfinished.contains(&task.id) {
                continue;
            }
            if matches!(task.state.as_str(), "pending" | "assigned" | "running") {
                unfinished.insert(task.id.clone());
            }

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
    // `--timeout` applies to each request, so a poll has to be shorter.
    let wait_ms = context
        .timeout()
        .map_or(CHANGE_POLL_MS, |limit| {
            CHANGE_POLL_MS.min(limit.as_millis() / 2)
        })
        .to_string();

    loop {
        let after = seen.to_string();
        let query = [("id", id), ("after", &after), ("wait_ms", &wait_ms)];
        let report: TaskReport = client.call(routes::TASKS_STATUS, &query).await?;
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
            return require_completed(task);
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
        if follow {
            query.push(("wait_ms", OUTPUT_POLL_MS));
        }
        let part: OutputReply = client.call(routes::TASKS_OUTPUT, &query).await?;

        if attempt.is_some() && part.attempt != attempt {
            context.note(&format!(
                "another attempt started on {}",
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
        let ended = if follow {
            !part.running && part.next >= part.printed
        } else {
            // Stop at the initial length: the program may print faster than this reads.
            part.next >= until
        };
        if ended {
            return Ok(());
        }
        attempt = part.attempt;
        offset = part.next;
    }
}
