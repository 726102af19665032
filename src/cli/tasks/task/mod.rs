//! `task`: submits tasks to the cluster, follows them and reads their results.

mod batch;
mod batch_file;
mod calls;
mod control;

use std::{collections::BTreeMap, future::pending, io::Write, path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use indicatif::{ProgressBar, ProgressStyle};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::{CollectMap, HasKind, Kind};
use ipfs_kit_client::{Client, ClientError, routes};
use ipfs_kit_cluster::{
    TaskState, TaskValue,
    model::{
        needs::{Feature, NEEDS},
        spec::MAX_LIFE_MS,
    },
};
use ipfs_kit_config::value::read_size;
use ipfs_kit_server::http::{
    model::{TaskReply, TaskReport},
    rest::task_batches::BatchTask,
};

use super::short_id::TASKS;
use calls::Calls;
use control::ControlCommand;

use crate::cli::{
    Context, Failure, Need,
    args::Format,
    content::resolve::cid_of,
    json_help,
    output::{self, progress::SCREEN},
    reach,
};

/// Interval for polling a task and redrawing its status line.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Delay of the first poll; most tasks end before it.
const FIRST_POLL_DELAY: Duration = Duration::from_millis(300);

/// Submits tasks to the cluster, follows them and reads their results.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit task submit word-count CID --wait     prints the task's ID and its result's CID
  ipfs-kit task logs ID --follow                 prints the task's log
  ipfs-kit task result ID                        writes the result")]
pub(crate) struct TaskArgs {
    #[command(subcommand)]
    pub command: TaskCommand,
}

/// The subcommands of `task`.
#[derive(Subcommand, Debug)]
pub(crate) enum TaskCommand {
    /// Submit a task, and return once a master has accepted it
    #[command(after_help = json_help::<TaskReport>(
        "Built-in kinds:
  noop        does nothing
  word-count  counts files, bytes, lines and words, as wc does
  hash        lists the SHA-256 of every file
  verify      checks the blocks that the worker has
  dag-stat    counts the input's blocks
  car-export  writes the input into a CAR archive
  fetch       keeps a copy on a worker for a few hours
  pin         keeps a copy on a worker until it is unpinned

Workers can offer further kinds through the setting `tasks.handlers`.
With `--wait`, the exit code is 1 unless the task completes.
In JSON output, values that are not known yet are null.

Examples:
  ipfs-kit task submit word-count CID --wait
  ipfs-kit task submit noop --direct
  ipfs-kit task submit hash CID --needs cores=1 --needs memory=512MiB"))]
    Submit {
        /// Task kind: a built-in one (see below), or one configured on the workers
        kind: String,
        /// The input: a CID, or a path below one
        #[arg(value_name = "CID[/PATH]")]
        input: Option<String>,
        /// Wait for the task to end, for at most `--timeout`
        #[arg(long)]
        wait: bool,
        /// Send the task to a master instead of publishing it
        #[arg(long)]
        direct: bool,
        /// A parameter of the task; may be repeated
        #[arg(long = "param", value_name = "KEY=VALUE", value_parser = pair)]
        params: Vec<(String, String)>,
        /// The task's arguments: any JSON, up to 16 KiB
        #[arg(long, value_name = "JSON", allow_hyphen_values = true)]
        args: Option<String>,
        /// Requirement for the worker: a label, cores=N or memory=SIZE; may be repeated
        #[arg(long, value_name = "NEED", value_parser = need)]
        needs: Vec<String>,
        /// Priority; each level moves the task ahead of ten queued tasks of each node
        #[arg(long, value_name = "0..255", default_value_t = 0)]
        priority: u8,
    },
    /// Submit many tasks from a file with one JSON object per line
    Batch(batch::BatchArgs),
    /// Show the state of a task
    #[command(after_help = json_help::<TaskReport>("Examples:
  ipfs-kit task status ID"))]
    Status {
        /// Task ID, or a unique prefix of it
        id: String,
    },
    /// Print or save a task's result
    #[command(after_help = json_help::<ResultOutput>(
        "Without `-o`, the result's bytes go to standard output, regardless of `--format`.
For a task that has only a value, they are its JSON.

Examples:
  ipfs-kit task result ID
  ipfs-kit task result ID -o counted.json"))]
    Result {
        /// Task ID, or a unique prefix of it
        id: String,
        /// Write the result to this path [default: standard output]
        #[arg(short, long, value_name = "PATH")]
        output: Option<PathBuf>,
    },
    #[command(flatten)]
    Control(ControlCommand),
}

#[derive(Serialize, JsonSchema)]
struct ResultOutput {
    /// Task ID
    id: String,
    /// CID of the result; null for a value
    cid: Option<String>,
    /// Path that the result was written to with `-o`; without `-o` the command prints the result's
    /// bytes instead
    path: String,
    /// Size of the result in bytes
    size: u64,
}

impl ResultOutput {
    fn show(&self, context: &Context) -> Result<(), Failure> {
        context.show(self, || {
            format!("{}: {}", self.path, output::bytes(self.size))
        })
    }
}

/// Parses a requirement such as `gpu` or `memory=8GiB`.
pub(in crate::cli) fn need(text: &str) -> Result<String, String> {
    let need = match text.split_once('=') {
        Some((name, number)) => {
            let number = read_size(number).ok_or_else(|| {
                format!("invalid amount `{number}`: expected a number or a size such as 8GiB")
            })?;
            format!("{name}={number}")
        }
        None => text.to_owned(),
    };
    need.parse::<Feature>().map(|feature| feature.to_string())
}

/// The parameters of a task with its needs.
pub(super) fn with_needs(
    params: Vec<(String, String)>,
    needs: &[String],
) -> BTreeMap<String, String> {
    let needs = (!needs.is_empty()).then(|| (NEEDS.to_owned(), needs.join(" ")));
    params.into_iter().chain(needs).collect_map()
}

/// Parses a `KEY=VALUE` argument.
pub(super) fn pair(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Submits a task, and with `wait` waits for its end.
async fn submit(
    client: &Client,
    context: &Context,
    task: BatchTask,
    direct: bool,
    wait: bool,
) -> Result<TaskReport, Failure> {
    let accepting = async {
        let mut calls = Calls::open(client, context, direct).await?;
        let mut answers = calls.submit(&[task], wait).await.map_err(|error| {
            Failure::new(format!(
                "{error}\nthe task may have been accepted; check `ipfs-kit task ls --state all`"
            ))
        })?;
        answers
            .remove(0)
            .map_err(|error| Failure::from(calls::refusal(error)))
    };
    let report = with_waiting_line(context, "a master to accept the task", accepting).await?;
    if !wait || report.task.outcome_index.is_some() {
        return Ok(report);
    }

    let mut ended = wait_for_end(client, context, &report.task.id).await?;
    ended.task = with_end(report.task, ended.task);
    Ok(ended)
}

/// A task's end, with what only its submission has told.
fn with_end(accepted: TaskReply, ended: TaskReply) -> TaskReply {
    TaskReply {
        kind: accepted.kind,
        input: accepted.input,
        accepted_index: accepted.accepted_index,
        accepted_by: accepted.accepted_by,
        ..ended
    }
}

pub(crate) async fn run(args: TaskArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let client = node.client();

    match args.command {
        TaskCommand::Submit {
            kind,
            input,
            wait,
            direct,
            params,
            args,
            needs,
            priority,
        } => {
            let timeout_ms = context.timeout().map(|timeout| timeout.as_millis() as u64);
            if timeout_ms.is_some_and(|limit| limit > MAX_LIFE_MS) {
                context.note("a task times out after at most 24 hours, regardless of `--timeout`");
            }

            // Not by the parser of arguments, whose error would repeat all of them.
            let args = args.map(|json| json.parse()).transpose();
            let args = args.map_err(|why| Failure::new(format!("invalid `--args`: {why}")))?;
            let params = with_needs(params, &needs);
            let input = match input {
                Some(input) => Some(cid_of(client, context, input).await?),
                None => None,
            };
            let task = BatchTask {
                kind,
                input,
                params,
                args,
                priority,
            };

            let mut report = submit(client, context, task, direct, wait).await?;
            report.task = with_cid_base(report.task, context)?;
            context.show(&report, || text(&report))?;
            if wait {
                require_completed(report.task)
            } else {
                Ok(())
            }
        }
        TaskCommand::Batch(args) => batch::run(args, client, context).await,
        TaskCommand::Status { id } => {
            let id = TASKS.expand(client, &id).await?;
            let mut report =
                with_waiting_line(context, "a master's answer", client.task_report(&id)).await?;
            report.task = with_cid_base(report.task, context)?;

            let author = report
                .author
                .as_ref()
                .map(|author| format!("\nauthor     {author}"))
                .unwrap_or_default();
            let names = crate::cli::cluster::names::Names::read(client).await;
            context.show(&report, || names.annotate(&(text(&report) + &author)))?;

            if let (Some(reason), Format::Text) = (&report.waiting, context.common.format) {
                context.note(&format!("the task is waiting: {reason}"));
            }
            Ok(())
        }
        TaskCommand::Result { id, output } => {
            let id = TASKS.expand(client, &id).await?;
            result(client, &id, output, context).await
        }
        TaskCommand::Control(command) => control::run(command, client, context).await,
    }
}

/// Re-encodes the task's CIDs according to `--cid-base`.
fn with_cid_base(mut task: TaskReply, context: &Context) -> Result<TaskReply, Failure> {
    for cid in task.input.iter_mut().chain(&mut task.result) {
        context.rebase(cid)?;
    }
    Ok(task)
}

/// Parses a reply's state, which is text in the API. Returns `None` for a state that this build
/// does not know, or for a batch entry that was not accepted.
fn state_of(task: &TaskReply) -> Option<TaskState> {
    TaskState::ALL
        .into_iter()
        .find(|state| state.as_str() == task.state)
}

/// Fails unless an ended task is completed.
fn require_completed(task: TaskReply) -> Result<(), Failure> {
    if state_of(&task) == Some(TaskState::Completed) {
        return Ok(());
    }

    let reason = task.error.unwrap_or_else(|| "no reason was given".into());
    Err(Failure::new(format!(
        "the task did not complete ({}): {reason}",
        task.state
    )))
}

/// Awaits `work`; meanwhile a terminal shows what the command waits for, and for how long.
pub(in crate::cli) async fn with_waiting_line<T>(
    context: &Context,
    what: &str,
    work: impl Future<Output = T>,
) -> T {
    let line = Line::new(context, format!("waiting for {what}"));
    tokio::select! {
        done = work => done,
        never = line.draw() => never,
    }
}

/// A status line on the terminal; removed when dropped.
pub(super) struct Line(Option<ProgressBar>);

impl Line {
    pub(in crate::cli) fn new(context: &Context, text: String) -> Self {
        if !context.shows_progress() {
            return Line(None);
        }

        let style = ProgressStyle::with_template("{wide_msg}")
            .unwrap_or_else(|_| ProgressStyle::default_spinner());
        let bar = ProgressBar::new_spinner()
            .with_style(style)
            .with_prefix(text);
        Line(Some(SCREEN.add(bar)))
    }

    pub(in crate::cli) fn set(&self, text: String) {
        if let Some(bar) = &self.0 {
            bar.set_prefix(text);
        }
    }

    /// Prints a note above the line.
    pub(in crate::cli) fn note(&self, context: &Context, text: &str) {
        match &self.0 {
            Some(bar) => bar.suspend(|| context.note(text)),
            None => context.note(text),
        }
    }

    /// Redraws the line every second. Never returns.
    pub(super) async fn draw<T>(&self) -> T {
        let Some(bar) = &self.0 else {
            return pending().await;
        };
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            bar.set_message(format!("{}, {} s", bar.prefix(), bar.elapsed().as_secs()));
        }
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        if let Some(bar) = &self.0 {
            bar.finish_and_clear();
        }
    }
}

/// Waits for a task to end, and prints each new reason why it is waiting.
async fn wait_for_end(client: &Client, context: &Context, id: &str) -> Result<TaskReport, Failure> {
    let line = Line::new(context, "waiting for the task to end".into());

    let watching = async {
        let mut printed = None;
        tokio::time::sleep(FIRST_POLL_DELAY).await;
        loop {
            // Errors of the daemon are reported by the wait below.
            if let Ok(TaskReport { task, waiting, .. }) = client.task_report(id).await {
                line.set(match &task.worker {
                    Some(worker) if state_of(&task) == Some(TaskState::Assigned) => {
                        format!("{worker} runs the task")
                    }
                    _ => format!("the task is {}", task.state),
                });
                if let Some(reason) = waiting.filter(|reason| printed.as_ref() != Some(reason)) {
                    line.note(context, &format!("the task is waiting: {reason}"));
                    printed = Some(reason);
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };

    let waiting = async {
        let query = [("id", id)];
        loop {
            match batch::retry_while_busy(|| client.call(routes::TASKS_WAIT, &query)).await {
                Err(
                    error @ ClientError::Refused {
                        kind: Kind::Timeout,
                        ..
                    },
                ) => {
                    // Without `--timeout`, keep waiting for as long as the masters respond.
                    if context.timeout_or(None).is_some() || client.task_status(id).await.is_err() {
                        return Err(Failure::new(format!(
                            "{error}; the task continues: follow it with `ipfs-kit task watch {id}`"
                        )));
                    }
                }
                Err(error) if error.kind() == Kind::Offline => {
                    return Err(Failure::new(format!(
                        "{error}\nthe task continues: follow it with `ipfs-kit task watch {id}`"
                    )));
                }
                ended => return Ok(ended?),
            }
        }
    };

    tokio::select! {
        ended = waiting => ended,
        never = watching => never,
        never = line.draw() => never,
    }
}

async fn result(
    client: &Client,
    id: &str,
    output: Option<PathBuf>,
    context: &Context,
) -> Result<(), Failure> {
    let TaskReport { task, value, .. } =
        with_waiting_line(context, "a master's answer", client.task_report(id)).await?;
    if state_of(&task) != Some(TaskState::Completed) {
        let reason = task
            .error
            .map(|error| format!(" ({error})"))
            .unwrap_or_default();
        return Err(Failure::new(format!(
            "task {id} has no result: it is {}{reason}",
            task.state
        )));
    }
    let Some(cid) = task.result else {
        if let Some(value) = value {
            return write_value(id, &value, output, context);
        }

        // The status hides the result from a token that may not read it.
        let query = [("id", id)];
        let asked = client.call(routes::TASKS_RESULT, &query);
        if let Some(refusal) = asked
            .await
            .err()
            .filter(|error| error.kind() == Kind::Denied)
        {
            return Err(refusal.into());
        }

        return Err(Failure::new(format!(
            "task {id} completed without a result: its kind has none, or its program left no \
             output and no value"
        )));
    };

    let unreadable = |error: ClientError| match (error.kind(), &task.worker) {
        (Kind::NotFound | Kind::Timeout, Some(worker)) => Failure::new(format!(
            "{error}; the result is on worker {worker}: start that node, or run \
             `ipfs-kit task retry {id}`"
        )),
        (Kind::Invalid, _) if output.is_none() => Failure::new(format!(
            "the result {cid} is not a single file; save it with `-o PATH`"
        )),
        _ => error.into(),
    };

    match &output {
        None => {
            output::copy(
                &mut client.cat(&cid, 0, None).await.map_err(unreadable)?,
                |_| (),
            )
            .await
        }
        Some(path) => {
            let written = client.get(&cid, path, |_| {}).await.map_err(unreadable)?;
            let path = path.display().to_string();
            let output = ResultOutput {
                id: id.to_owned(),
                cid: Some(cid),
                path,
                size: written.bytes,
            };
            output.show(context)
        }
    }
}

/// Writes the value of a task that has no other result.
fn write_value(
    id: &str,
    value: &TaskValue,
    path: Option<PathBuf>,
    context: &Context,
) -> Result<(), Failure> {
    let json = format!("{value}\n");
    let Some(path) = path else {
        output::write(json.as_bytes())?;
        return output::flush();
    };

    std::fs::File::create_new(&path)
        .and_then(|mut file| file.write_all(json.as_bytes()))
        .map_err(|error| ClientError::file(&path, &error))?;
    let output = ResultOutput {
        id: id.to_owned(),
        cid: None,
        path: path.display().to_string(),
        size: json.len() as u64,
    };
    output.show(context)
}

/// The same JSON with escapes for the characters that would steer a terminal.
fn printable(json: &str) -> String {
    let mut shown = String::with_capacity(json.len());
    for character in json.chars() {
        match character {
            '\u{7f}'..='\u{9f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
                shown += &format!("\\u{:04x}", u32::from(character));
            }
            _ => shown.push(character),
        }
    }
    shown
}

/// Formats a task with one field per line.
fn text(report: &TaskReport) -> String {
    let task = &report.task;
    let mut out = format!("task       {}\nstate      {}", task.id, task.state);
    let mut line = |name: &str, value: Option<&str>| {
        if let Some(value) = value {
            out.push_str(&format!("\n{name:<10} {value}"));
        }
    };

    line("kind", task.kind.as_deref());
    line("input", task.input.as_deref());
    let params = (!report.params.is_empty()).then(|| serde_json::json!(report.params).to_string());
    let shown = |value: &Option<TaskValue>| value.as_ref().map(|value| printable(value.as_str()));
    line("params", params.as_deref().map(printable).as_deref());
    line("args", shown(&report.args).as_deref());
    line("worker", task.worker.as_deref());
    line("result", task.result.as_deref());
    line("value", shown(&report.value).as_deref());
    line("error", task.error.as_deref());
    out
}
