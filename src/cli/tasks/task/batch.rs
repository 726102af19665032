//! `task batch`: submits the tasks of a file.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use clap::Args;

use ipfs_kit_base::{
    Kind, cid,
    retry::{self, Retry},
    spawn_blocking, text_file,
};
use ipfs_kit_client::{Client, ClientError};
use ipfs_kit_cluster::TaskState;
use ipfs_kit_server::http::{
    model::TaskReport,
    rest::task_batches::{BatchEntry, BatchReply, BatchTask, MAX_TASKS},
};

use super::{
    batch_file::{self, FileTask},
    calls::{self, Answer, Calls},
    need, printable, state_of, wait_for_end, with_end, with_needs, with_waiting_line,
};
use crate::cli::{Context, Failure, content::resolve::cid_of, json_help, node::daemon::Stop};

const MAX_FILE_BYTES: u64 = 64 << 20;
/// The maximum size of the tasks in one request, well below the API's limit of 256 KiB.
const REQUEST_BYTES: usize = 192 << 10;
/// The number of retries for a rate-limited request. Together they take about a minute.
const RATE_RETRIES: u32 = 40;

#[derive(Args, Debug)]
#[command(after_help = json_help::<BatchReply>(
    r#"Each line needs a kind, and may have an input, params, args, needs and a priority, such as
{"kind": "hash", "input": "CID"}

Tasks are accepted or refused individually, and run in any order. They are listed in the order of
the lines; a task that was not accepted has the state `refused` or `unknown`.
The exit code is 1 unless all tasks are accepted and, with `--wait`, completed.

Examples:
  ipfs-kit task batch tasks.jsonl --wait"#))]
pub(crate) struct BatchArgs {
    /// File with one task per line or a JSON array, up to 64 MiB; `-` reads standard input
    file: PathBuf,
    /// Wait for the tasks to end, for each up to `--timeout`; one that takes longer goes on
    #[arg(long)]
    wait: bool,
    /// Send the tasks to a master instead of publishing them
    #[arg(long)]
    direct: bool,
}

pub(super) async fn run(
    args: BatchArgs,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    context.note_stdin(std::slice::from_ref(&args.file));
    let file = args.file.clone();
    let text = spawn_blocking(move || read(&file))
        .await
        .map_err(io::Error::other)
        .flatten();
    let text = text.map_err(|error| {
        Failure::new(format!("failed to read {}: {error}", args.file.display()))
    })?;
    let requests = parse(&text, client, context).await?;

    // The tasks that were submitted are shown after a failure or an interruption too.
    let mut stop = Stop::listen()?;
    let mut batch = BatchReply::default();
    let mut calls = Calls::open(client, context, args.direct).await?;
    let mut result = submit(
        requests, args.wait, &mut batch, &mut calls, &mut stop, context,
    )
    .await;
    if args.wait && result.is_ok() {
        result = tokio::select! {
            waited = wait(&mut batch, &mut calls, client, context) => waited,
            () = stop.wait() => Err(Failure::new(
                "interrupted; the tasks continue, and their states may have changed",
            )),
        };
    }

    for entry in &mut batch.tasks {
        if let Some(ended) = calls.take_ended(&entry.task.id) {
            update(entry, ended);
        }
        let task = &mut entry.task;
        for cid in task.input.iter_mut().chain(&mut task.result) {
            context.rebase(cid)?;
        }
    }
    if !batch.tasks.is_empty() {
        context.show(&batch, || {
            batch.tasks.iter().map(line).collect::<Vec<_>>().join("\n")
        })?;
    }
    result?;

    let completed = batch
        .tasks
        .iter()
        .filter(|entry| state_of(&entry.task) == Some(TaskState::Completed))
        .count();
    let (count, verb) = if args.wait {
        (completed, "completed")
    } else {
        (batch.accepted, "accepted")
    };
    if count < batch.tasks.len() {
        return Err(Failure::new(format!(
            "only {count} of {} tasks were {verb}",
            batch.tasks.len()
        )));
    }
    Ok(())
}

fn read(path: &Path) -> io::Result<String> {
    let source: Box<dyn Read> = if path == Path::new("-") {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(path)?)
    };

    text_file::read(source, MAX_FILE_BYTES)
}

/// The tasks of a file, divided into requests.
async fn parse(
    text: &str,
    client: &Client,
    context: &Context,
) -> Result<Vec<Vec<BatchTask>>, Failure> {
    let mut requests: Vec<Vec<BatchTask>> = Vec::new();
    let mut bytes = 0;

    for (place, line) in batch_file::items(text).map_err(Failure::new)? {
        let invalid = |reason: String| {
            Failure::new(format!(
                "invalid task {place}, so nothing was submitted: {reason}"
            ))
        };
        let task = task_of(line, client, context).await.map_err(invalid)?;

        let size = serde_json::to_vec(&task).map_or(line.len(), |json| json.len());
        if size > REQUEST_BYTES {
            return Err(invalid(format!(
                "the task is larger than {} KiB",
                REQUEST_BYTES >> 10
            )));
        }

        bytes += size;
        match requests.last_mut() {
            Some(request) if request.len() < MAX_TASKS && bytes <= REQUEST_BYTES => {
                request.push(task)
            }
            _ => {
                requests.push(vec![task]);
                bytes = size;
            }
        }
    }

    if requests.is_empty() {
        return Err(Failure::new(
            r#"the file has no tasks; write one per line, such as {"kind": "noop"}"#,
        ));
    }
    Ok(requests)
}

async fn task_of(line: &str, client: &Client, context: &Context) -> Result<BatchTask, String> {
    let FileTask {
        kind,
        mut input,
        params,
        args,
        needs,
        priority,
    } = batch_file::parse(line)?;
    let needs = needs
        .iter()
        .map(|text| need(text))
        .collect::<Result<Vec<_>, _>>()?;

    if let Some(input) = &mut input {
        let resolved = retry_while_busy(|| cid_of(client, context, input.clone())).await;
        *input = resolved.map_err(|error| error.to_string())?;
        cid::parse(input).map_err(|error| error.to_string())?;
    }

    Ok(BatchTask {
        kind,
        input,
        params: with_needs(params.into_iter().collect(), &needs),
        args,
        priority,
    })
}

/// Retries a request while it is refused as busy. Such a refusal comes before the request has any
/// effect.
pub(super) async fn retry_while_busy<T, F>(request: impl Fn() -> F) -> Result<T, ClientError>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let mut retry = Retry::new(retry::SERVICE);
    for _ in 0..RATE_RETRIES {
        match request().await {
            Err(ClientError::Refused {
                kind: Kind::Busy, ..
            }) => retry.wait().await,
            answer => return answer,
        }
    }
    request().await
}

/// Sends the requests in order, and collects the answers in `batch`.
async fn submit(
    requests: Vec<Vec<BatchTask>>,
    follows: bool,
    batch: &mut BatchReply,
    calls: &mut Calls,
    stop: &mut Stop,
    context: &Context,
) -> Result<(), Failure> {
    for tasks in requests {
        if batch.tasks.last().is_some_and(BatchEntry::is_in_doubt) {
            return Err(Failure::new(format!(
                "the cluster stopped accepting tasks; only the first {} tasks were sent",
                batch.tasks.len()
            )));
        }

        let in_doubt = |cause: &str| {
            let first = batch.tasks.len() + 1;
            let last = batch.tasks.len() + tasks.len();
            Failure::new(format!(
                "{cause}\ntasks {first} to {last} of the file may have been accepted, and no \
                 later one was sent; check `ipfs-kit task ls` before you submit them again"
            ))
        };

        let submitting = submit_request(&tasks, calls);
        let submitting = with_waiting_line(context, "a master to accept the tasks", submitting);
        let answers = tokio::select! {
            answers = submitting => answers,
            () = stop.wait() => return Err(in_doubt("interrupted")),
        };
        let answers = answers.map_err(|error| match error {
            ClientError::Refused { .. } => error.into(),
            _ => in_doubt(&error.to_string()),
        })?;

        for (task, answer) in tasks.into_iter().zip(answers) {
            let mut entry = answer.map_or_else(BatchEntry::from, BatchEntry::from);
            entry.task.kind = Some(task.kind);
            entry.task.input = task.input;

            let is_accepted = entry.error_kind.is_none();
            if is_accepted && follows {
                calls.follow(entry.task.id.clone());
            }
            batch.accepted += usize::from(is_accepted);
            batch.tasks.push(entry);
        }
    }
    Ok(())
}

/// Submits the tasks of one request. If the node refuses all of them before they get an ID, that is
/// one error; as `busy` it is retried.
async fn submit_request(
    tasks: &[BatchTask],
    calls: &mut Calls,
) -> Result<Vec<Answer>, ClientError> {
    let mut retry = Retry::new(retry::SERVICE);
    let mut retries = 0..RATE_RETRIES;
    loop {
        let mut answers = calls.submit(tasks, false).await?;
        let has_id = |answer: &Answer| answer.as_ref().err().is_none_or(|error| error.id.is_some());
        if answers.iter().any(has_id) {
            return Ok(answers);
        }

        match answers.swap_remove(0).expect_err("it has no ID") {
            error if error.kind == Kind::Busy && retries.next().is_some() => retry.wait().await,
            error => return Err(calls::refusal(error)),
        }
    }
}

/// Waits for each accepted task. Once a wait has failed, only reads the current states of the
/// remaining tasks.
async fn wait(
    batch: &mut BatchReply,
    calls: &mut Calls,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let mut failure = None;

    for entry in batch
        .tasks
        .iter_mut()
        .filter(|entry| entry.error_kind.is_none())
    {
        let task = &entry.task;
        let mut latest = calls.take_ended(&task.id);
        if latest.is_none() && failure.is_none() {
            tokio::select! {
                biased;
                ended = calls.end_of(&task.id) => latest = Some(ended),
                // It keeps to `--timeout`, and says why the task is waiting.
                ended = wait_for_end(client, context, &task.id) => match ended {
                    Ok(ended) => latest = Some(ended),
                    Err(error) => failure = Some(error),
                },
            }
        }
        if latest.is_none() {
            latest = retry_while_busy(|| client.task_report(&task.id)).await.ok();
        }

        let Some(latest) = latest else {
            context.note(&format!(
                "failed to refresh the states of task {} and those after it",
                task.id
            ));
            break;
        };
        update(entry, latest);
    }

    failure.map_or(Ok(()), Err)
}

fn update(entry: &mut BatchEntry, mut latest: TaskReport) {
    // Of some tasks only the receipt is known, and all are listed alike.
    if latest.task.outcome_index.is_some() {
        (latest.task.attempts, latest.task.fence) = (None, None);
    }
    entry.task = with_end(std::mem::take(&mut entry.task), latest.task);
    entry.value = latest.value;
}

fn line(BatchEntry { task, value, .. }: &BatchEntry) -> String {
    let id = if task.id.is_empty() { "-" } else { &task.id };
    let value = value.as_ref().map(|value| printable(value.as_str()));
    match task
        .result
        .as_ref()
        .or(value.as_ref())
        .or(task.error.as_ref())
    {
        Some(detail) => format!("{id}  {}  {}", task.state, detail.replace('\n', " ")),
        None => format!("{id}  {}", task.state),
    }
}
