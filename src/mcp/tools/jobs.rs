//! Tools for jobs.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use ipfs_kit_client::routes;
use ipfs_kit_jobs::{Job, JobLog};
use ipfs_kit_worker::plain_text;

use super::{
    Answer, Effect, Server, Tool,
    page::{Page, Paging},
    schema::Keys,
};
use crate::mcp::location;

const MAX_WAIT_SECONDS: u64 = 20;
/// How much of the end of each task's log an answer has.
const LOG_BYTES: usize = 8 * 1024;
/// The keys of an answer that describes one job.
const JOB: Keys = &[
    ("id", "string"),
    ("state", "string"),
    ("cid", "string?"),
    ("error", "string?"),
    ("stages", "array"),
    ("failed", "array"),
    ("notes", "array"),
];

pub(super) fn tools() -> Vec<Tool> {
    vec![
        Tool::new(
            "list_jobs",
            Effect::Reads,
            list,
            "List the cluster's jobs and this node's foreground jobs with their progress, the \
             newest first.",
        )
        .with_output(&[("jobs", "array"), ("next", "string?")]),
        Tool::new(
            "job_status",
            Effect::Reads,
            status,
            "Show a job: its state, the progress of each stage, and why entries failed. Once it \
             is completed, `cid` is its result, for list_folder.",
        )
        .with_output(JOB),
        Tool::new(
            "job_logs",
            Effect::Reads,
            logs,
            "Read what a job's tasks have printed, such as a traceback: the last 8 KiB of each \
             task's log, with the name of its input.",
        )
        .with_output(&[("logs", "array"), ("next", "string?")]),
        Tool::new(
            "run_job",
            Effect::Adds,
            run,
            "Run a kind of task over the entries of a folder, on the cluster's workers. Returns \
             the job's `id` before the job ends: follow it with job_status.",
        )
        .with_output(JOB),
        Tool::new(
            "cancel_job",
            Effect::Removes,
            cancel,
            "Stop a job that has not ended, with its running tasks.",
        )
        .with_output(JOB),
    ]
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct List {
    /// Only jobs in this state: pending, running, completed, failed or cancelled
    state: Option<String>,
    #[serde(flatten)]
    paging: Paging,
}

async fn list(Server { client, .. }: Server, args: List) -> Answer {
    let limit = args.paging.limit().to_string();
    let filters = [
        ("state", args.state.as_deref()),
        ("foreground", Some("true")),
    ];
    let query = args.paging.query(&limit, &filters);
    Ok(client.call(routes::JOBS.read_as::<Value>(), &query).await?)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Status {
    /// The job's `id`
    id: String,
    /// Seconds to wait for the job to end; at most 20
    #[serde(default)]
    wait_seconds: u64,
}

async fn status(Server { client, .. }: Server, args: Status) -> Answer {
    let wait_ms = (args.wait_seconds.min(MAX_WAIT_SECONDS) * 1000).to_string();
    Ok(client
        .call(
            routes::JOBS_STATUS.read_as::<Value>(),
            &[("id", &args.id), ("wait_ms", &wait_ms)],
        )
        .await?)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Logs {
    /// The job's `id`
    id: String,
    /// Only the logs of failed tasks
    #[serde(default)]
    failed: bool,
    #[serde(flatten)]
    paging: Paging,
}

async fn logs(Server { client, .. }: Server, args: Logs) -> Answer {
    let mut page = Page::new(&args.paging)?;
    let mut logs = client.job_logs(&args.id, false, args.failed).await?;

    while let Some(log) = logs.next::<JobLog>().await? {
        let text = plain_text(&log.text);
        let skipped = text.ceil_char_boundary(text.len().saturating_sub(LOG_BYTES));
        let item = json!({
            "task": log.task,
            "stage": log.stage,
            "input": log.first,
            "skipped_bytes": skipped,
            "text": text[skipped..],
        });
        if !page.push(item) {
            break;
        }
    }
    Ok(page.answer("logs"))
}

#[derive(Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Run {
    /// The kind of task to run; the error for an unknown kind lists the available ones
    kind: String,
    /// The input folder: a CID, a path, or dataset:NAME@VERSION
    over: String,
    /// Further inputs that every task gets, by name, such as model: model:NAME@VERSION
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    with: BTreeMap<String, String>,
    /// Push the result as the next version of dataset:NAME or model:NAME, if every task completes
    #[serde(skip_serializing_if = "Option::is_none")]
    push: Option<String>,
    /// Parameters of each task
    #[serde(default)]
    params: BTreeMap<String, String>,
    /// Only files that match one of these patterns, such as `*.csv`, at any depth
    #[serde(default)]
    glob: Vec<String>,
    /// Run once for each file, with standard output as its result
    #[serde(default)]
    each: bool,
    /// Skip work that an earlier job has done
    #[serde(default)]
    reuse: bool,
    /// A kind that combines all outputs in one last task
    #[serde(skip_serializing_if = "Option::is_none")]
    reduce: Option<String>,
}

async fn run(Server { client, .. }: Server, args: Run) -> Answer {
    let mut job = Job::new(args.kind, location::normalize(&args.over));
    job.with = args.with;
    for input in job.with.values_mut() {
        *input = location::normalize(input);
    }
    job.push = args.push;
    job.params = args.params;
    job.glob = args.glob;
    job.each = args.each;
    job.reuse = Some(args.reuse);
    job.reduce = args.reduce;

    Ok(client
        .post(routes::JOBS_SUBMIT.read_as::<Value>(), &job)
        .await?)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Cancel {
    /// The job's `id`
    id: String,
}

async fn cancel(Server { client, .. }: Server, args: Cancel) -> Answer {
    Ok(client
        .call(routes::JOBS_CANCEL.read_as::<Value>(), &[("id", &args.id)])
        .await?)
}
