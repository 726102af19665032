//! `job list`, `status`, `wait`, `logs`, `cancel`, `retry` and `rm`: follow and control detached
//! jobs.

use std::time::Duration;

use clap::{Subcommand, builder::PossibleValuesParser};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    output::OutputArgs,
    report::{self, Reporter},
};
use crate::{
    base::Kind,
    cli::{
        Context, Failure, Need, json_help,
        output::{self, printable::printable},
        reach,
        tasks::task::Line,
    },
    http::{Client, ClientError},
    jobs::{JobList, JobLog, JobState, JobStatus},
    node::JobProgress,
};

const STATUS: &str = "/api/v1/jobs/status";
/// The pause before the daemon is asked again while it reaches no leader.
const RETRY: Duration = Duration::from_secs(1);

#[derive(Subcommand, Debug)]
pub enum ControlCommand {
    /// List the detached jobs, the newest first
    #[command(visible_alias = "ls", after_help = json_help::<ListOutput>("Examples:
  ipfs-kit job list
  ipfs-kit job list --state failed"))]
    List {
        /// Only those in this state
        #[arg(long, value_parser = PossibleValuesParser::new(JobState::OF_JOBS))]
        state: Option<String>,
    },
    /// Show how far a job is
    #[command(after_help = json_help::<JobStatus>("Examples:
  ipfs-kit job status JOB"))]
    Status {
        /// Job ID, as 'job run --detach' printed it
        id: String,
    },
    /// Wait for a job's end
    #[command(after_help = json_help::<JobStatus>(
        "The exit code is 1 unless the job has completed. Ctrl-C and --timeout end the wait, not the job.

Examples:
  ipfs-kit job wait JOB -o results"))]
    Wait {
        /// Job ID, as 'job run --detach' printed it
        id: String,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Print what a job's programs have printed, each line after its stage and its task's first
    /// entry
    #[command(after_help = "Examples:
  ipfs-kit job logs JOB --follow
  ipfs-kit job logs JOB --failed")]
    Logs {
        /// Job ID, as 'job run --detach' printed it
        id: String,
        /// Keep printing until the job ends
        #[arg(short, long)]
        follow: bool,
        /// Only failed tasks
        #[arg(long)]
        failed: bool,
    },
    /// End a job and its tasks; its results so far are kept for 'job retry'
    #[command(after_help = json_help::<Changed>("Examples:
  ipfs-kit job cancel JOB"))]
    Cancel {
        /// Job ID, as 'job run --detach' printed it
        id: String,
    },
    /// Run what is missing of a failed or cancelled job
    #[command(after_help = json_help::<Changed>("Examples:
  ipfs-kit job retry JOB"))]
    Retry {
        /// Job ID, as 'job run --detach' printed it
        id: String,
        /// Discard its results so far, and run everything again; for a job whose checkpoint is lost
        #[arg(long)]
        from_scratch: bool,
    },
    /// Remove ended jobs, and release their inputs and results
    #[command(after_help = json_help::<RmOutput>(
        "To keep a result, pin it first with 'ipfs-kit cluster pin add CID'.

Examples:
  ipfs-kit job rm JOB"))]
    Rm {
        /// Job IDs, as 'job list' prints them
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
}

#[derive(Serialize, JsonSchema)]
struct RmOutput {
    /// IDs of the removed jobs
    removed: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct ListOutput {
    /// The jobs
    jobs: Vec<JobStatus>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Changed {
    /// Job ID
    id: String,
    /// Its state now
    state: JobState,
}

pub async fn run(command: ControlCommand, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let client = node.client();
    match command {
        ControlCommand::List { state } => list(client, context, &state.unwrap_or_default()).await,
        ControlCommand::Status { id } => {
            show(context, &mut client.get_json(STATUS, &[("id", &id)]).await?)
        }
        ControlCommand::Wait { id, output } => {
            output.check(&[], &[])?;
            let mut job = wait(client, context, &id).await?;
            if let Some(cid) = &job.cid {
                job.notes.extend(
                    output
                        .write(client, cid, &[], job.state == JobState::Completed)
                        .await?,
                );
            }
            show(context, &mut job)?;
            let why = printable(job.error.as_deref().unwrap_or("the job was cancelled"));
            match job.state {
                JobState::Completed => Ok(()),
                _ => Err(Failure::new(format!(
                    "{why}; 'ipfs-kit job retry {id}' runs what is missing"
                ))),
            }
        }
        ControlCommand::Logs { id, follow, failed } => {
            let mut logs = client.job_logs(&id, follow, failed).await?;
            while let Some(JobLog {
                stage, first, text, ..
            }) = logs.next().await?
            {
                for line in text.lines() {
                    output::write(
                        (printable(&format!("{stage} {first}: {}", line.replace('\t', " ")))
                            + "\n")
                            .as_bytes(),
                    )?;
                }
                output::flush()?;
            }
            Ok(())
        }
        ControlCommand::Cancel { id } => {
            change(client, context, "/api/v1/jobs/cancel", &[("id", &id)]).await
        }
        ControlCommand::Retry { id, from_scratch } => {
            let mut query = vec![("id", id.as_str())];
            query.extend(from_scratch.then_some(("from_scratch", "true")));
            change(client, context, "/api/v1/jobs/retry", &query).await
        }
        ControlCommand::Rm { ids } => remove(client, context, ids).await,
    }
}

/// Stops at the first job that cannot be removed, and shows those before it.
async fn remove(client: &Client, context: &Context, ids: Vec<String>) -> Result<(), Failure> {
    let mut output = RmOutput {
        removed: Vec::new(),
    };
    let mut outcome = Ok(());
    for id in ids {
        outcome = client
            .call_kubo("/api/v1/jobs/rm", &[("id", &id)])
            .await
            .map(drop);
        if outcome.is_err() {
            break;
        }
        output.removed.push(id);
    }

    if !output.removed.is_empty() {
        let lines: Vec<_> = output
            .removed
            .iter()
            .map(|id| format!("removed job {id}"))
            .collect();
        context.show(&output, || lines.join("\n"))?;
    }
    Ok(outcome?)
}

fn show(context: &Context, job: &mut JobStatus) -> Result<(), Failure> {
    job.cid.iter_mut().try_for_each(|cid| context.rebase(cid))?;
    context.show(&*job, || report::status(job))
}

async fn change(
    client: &Client,
    context: &Context,
    route: &'static str,
    query: &[(&'static str, &str)],
) -> Result<(), Failure> {
    let job: Changed = client.call_kubo(route, query).await?.json().await?;
    context.show(&job, || format!("job {} is {}", job.id, job.state.name()))
}

async fn list(client: &Client, context: &Context, state: &str) -> Result<(), Failure> {
    let mut output = ListOutput { jobs: Vec::new() };
    let mut next = Some(String::new());
    while let Some(after) = next {
        let page: JobList = client
            .get_json("/api/v1/jobs", &[("state", state), ("after", &after)])
            .await?;
        output.jobs.extend(page.jobs);
        next = page.next;
    }
    context.show(&output, || {
        output
            .jobs
            .iter()
            .map(report::row)
            .collect::<Vec<_>>()
            .join("\n")
    })
}

async fn wait(client: &Client, context: &Context, id: &str) -> Result<JobStatus, Failure> {
    let line = Line::new(context, "waiting for the job's end".into());
    let mut reporter = Reporter::default();
    let waiting = async {
        let client = client.clone().with_timeout(None);
        loop {
            match client
                .get_json::<JobStatus>(STATUS, &[("id", id), ("wait_ms", "1000")])
                .await
            {
                Ok(job) if job.state.has_ended() => return Ok(job),
                Ok(JobStatus {
                    stages, waiting, ..
                }) => {
                    reporter.show(
                        context,
                        &line,
                        JobProgress {
                            waiting,
                            ..JobProgress::of(&stages).unwrap_or_default()
                        },
                    );
                }
                // The job outlives its leader, and so does the wait.
                Err(
                    error @ ClientError::Refused {
                        kind: Kind::Offline | Kind::Timeout | Kind::Busy,
                        ..
                    },
                ) => {
                    reporter.show(
                        context,
                        &line,
                        JobProgress {
                            waiting: Some(error.to_string()),
                            ..JobProgress::default()
                        },
                    );
                    tokio::time::sleep(RETRY).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    };
    let limit = context.timeout_or(None).unwrap_or(Duration::MAX);
    tokio::select! {
        ended = tokio::time::timeout(limit, waiting) => {
            ended.map_err(|_| Failure::new(format!("job {id} has not ended within {limit:?}; it continues")))?
        }
        never = line.draw() => never,
    }
}
