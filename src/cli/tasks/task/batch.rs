//! `task batch`: submits the tasks of a file.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;

use super::{ended, with_waiting_line};
use crate::{
    base::{cid, spawn_blocking},
    cli::{Context, Failure, json_help},
    http::{
        client::Client,
        model::TaskReply,
        rest::task_batches::{BatchEntry, BatchOrder, BatchReply, BatchTask, MAX_TASKS},
    },
};

const MAX_FILE_BYTES: u64 = 64 << 20;
/// A request is closed when its lines have this size, which leaves room for default values in the API's 256 KiB.
const REQUEST_BYTES: usize = 192 << 10;
/// The time for the reply after `--timeout`: it says which tasks were accepted.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args, Debug)]
#[command(after_help = json_help::<BatchReply>(
    r#"A line has a kind, and may have an input, params and a priority: {"kind": "hash", "input": "CID"}
Each task is accepted or refused on its own, and they run in any order. The exit code is 1 unless all are accepted, and
with --wait completed.

Examples:
  ipfs-kit task batch tasks.jsonl --wait"#))]
pub struct BatchArgs {
    /// The file, of at most 64 MiB; - is standard input
    file: PathBuf,
    /// Wait for the outcomes, for each at most as long as --timeout says
    #[arg(long)]
    wait: bool,
    /// Send the tasks to a master instead of publishing them
    #[arg(long)]
    direct: bool,
}

pub(super) async fn run(args: BatchArgs, client: &Client, context: &Context) -> Result<(), Failure> {
    context.note_stdin(std::slice::from_ref(&args.file));
    let file = args.file.clone();
    let text = spawn_blocking(move || read(&file)).await.map_err(io::Error::other).flatten();
    let text = text.map_err(|error| Failure::new(format!("cannot read {}: {error}", args.file.display())))?;
    let requests = parse(&text)?;

    // The tasks that were submitted are shown after a failure too.
    let mut all = BatchReply::default();
    let mut result = submit(requests, args.direct, &mut all, client, context).await;
    if result.is_ok() && args.wait {
        result = wait(&mut all, client, context).await;
    }

    for BatchEntry { task, .. } in &mut all.tasks {
        task.input.iter_mut().chain(&mut task.result).try_for_each(|cid| context.rebase(cid))?;
    }
    if !all.tasks.is_empty() {
        context.show(&all, || all.tasks.iter().map(line).collect::<Vec<_>>().join("\n"))?;
    }
    result?;

    let completed = all.tasks.iter().filter(|entry| entry.task.state == "completed").count();
    let (count, verb) = if args.wait { (completed, "completed") } else { (all.accepted, "accepted") };
    if count < all.tasks.len() {
        return Err(Failure::new(format!("only {count} of {} tasks were {verb}", all.tasks.len())));
    }
    Ok(())
}

fn read(path: &Path) -> io::Result<String> {
    let source: Box<dyn Read> =
        if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let text = io::read_to_string(source.take(MAX_FILE_BYTES + 1))?;
    if text.len() as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other("it has more than 64 MiB; split it"));
    }
    Ok(text)
}

/// The tasks of a file, divided into requests.
fn parse(text: &str) -> Result<Vec<Vec<BatchTask>>, Failure> {
    let mut requests: Vec<Vec<BatchTask>> = Vec::new();
    let mut bytes = 0;
    for (at, line) in text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
        let invalid =
            |why: String| Failure::new(format!("line {} is not a task, so none was submitted: {why}", at + 1));
        let task: BatchTask =
            serde_json::from_str(line).map_err(|error| invalid(error.to_string().replace(" at line 1 ", " at ")))?;
        task.input.as_deref().map(cid::parse).transpose().map_err(|error| invalid(error.to_string()))?;

        bytes += line.len();
        match requests.last_mut() {
            Some(request) if request.len() < MAX_TASKS && bytes <= REQUEST_BYTES => request.push(task),
            _ => {
                requests.push(vec![task]);
                bytes = line.len();
            }
        }
    }

    if requests.is_empty() {
        return Err(Failure::new(r#"the file has no tasks; write one a line, such as {"kind": "noop"}"#));
    }
    Ok(requests)
}

async fn submit(
    requests: Vec<Vec<BatchTask>>,
    direct: bool,
    all: &mut BatchReply,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let timeout_ms = context.timeout().map(|limit| limit.as_millis() as u64);
    let client = client.clone().with_timeout(context.timeout().map(|limit| limit.saturating_add(REPLY_TIMEOUT)));

    for tasks in requests {
        if all.tasks.last().is_some_and(|entry| entry.task.state == "unknown") {
            return Err(Failure::new(format!(
                "the cluster accepts no more; only the first {} tasks were sent",
                all.tasks.len()
            )));
        }

        let order = BatchOrder { tasks, direct, timeout_ms, ..BatchOrder::default() };
        let submitting = client.post_json::<BatchReply>("/api/v1/tasks/batch", &order);
        let reply = with_waiting_line(context, "a master to accept the tasks", submitting).await?;
        all.accepted += reply.accepted;
        all.tasks.extend(reply.tasks);
    }
    Ok(())
}

async fn wait(all: &mut BatchReply, client: &Client, context: &Context) -> Result<(), Failure> {
    for BatchEntry { task, error_kind, .. } in &mut all.tasks {
        if error_kind.is_none() {
            let outcome = ended(client, context, &task.id).await?;
            let TaskReply { kind, input, accepted_index, accepted_by, .. } = std::mem::take(task);
            *task = TaskReply { kind, input, accepted_index, accepted_by, ..outcome };
        }
    }
    Ok(())
}

fn line(BatchEntry { task, .. }: &BatchEntry) -> String {
    match task.result.as_ref().or(task.error.as_ref()) {
        Some(detail) => format!("{}  {}  {}", task.id, task.state, detail.replace('\n', " ")),
        None => format!("{}  {}", task.id, task.state),
    }
}
