//! Tools for the cluster's detached jobs.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Answer, Effect, Server, Tool, content, page::Paging};

const MAX_WAIT_SECONDS: u64 = 20;

pub(super) fn tools() -> Vec<Tool> {
    vec![
        Tool::new("list_jobs", Effect::Reads, list, "List the cluster's jobs with their progress, the newest first."),
        Tool::new(
            "job_status",
            Effect::Reads,
            status,
            "Show a job: its state, the progress of each stage, and why entries failed. Once it is completed, `cid` is \
             its result, for list_folder.",
        ),
        Tool::new(
            "run_job",
            Effect::Adds,
            run,
            "Run a kind of task over the entries of a folder, on the cluster's workers. Gives the job's `id` before the \
             job ends: follow it with job_status.",
        ),
        Tool::new("cancel_job", Effect::Removes, cancel, "Stop a job that has not ended, with its running tasks."),
    ]
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct List {
    /// Only jobs that are pending, running, completed, failed or cancelled
    state: Option<String>,
    #[serde(flatten)]
    paging: Paging,
}

async fn list(Server { client, .. }: Server, args: List) -> Answer {
    let limit = args.paging.limit().to_string();
    Ok(client.get_json("/api/v1/jobs", &args.paging.query(&limit, &[("state", args.state.as_deref())])).await?)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Status {
    /// The job's `id`
    id: String,
    /// How long to wait for the job's end; at most 20
    #[serde(default)]
    wait_seconds: u64,
}

async fn status(Server { client, .. }: Server, args: Status) -> Answer {
    let wait_ms = (args.wait_seconds.min(MAX_WAIT_SECONDS) * 1000).to_string();
    Ok(client.get_json("/api/v1/jobs/status", &[("id", &args.id), ("wait_ms", &wait_ms)]).await?)
}

#[derive(Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Run {
    /// A kind that the workers run; the error for an unknown one names the known ones
    kind: String,
    /// CID or path of the input folder
    over: String,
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

async fn run(Server { client, .. }: Server, job: Run) -> Answer {
    Ok(client.post_json("/api/v1/jobs/submit", &Run { over: content::path(job.over), ..job }).await?)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Cancel {
    /// The job's `id`
    id: String,
}

async fn cancel(Server { client, .. }: Server, args: Cancel) -> Answer {
    Ok(client.call_kubo("/api/v1/jobs/cancel", &[("id", &args.id)]).await?.json().await?)
}
