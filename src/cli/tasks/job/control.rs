//! `job ls`, `status`, `wait`, `logs`, `cancel`, `retry` and `rm`: follow and control jobs.

use std::time::Duration;

use clap::{Subcommand, builder::PossibleValuesParser};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::units::plural;
use ipfs_kit_client::{Client, routes};
use ipfs_kit_jobs::{JobList, JobLog, JobState, JobStatus};
use ipfs_kit_worker::plain_text;

use super::{
    failure,
    output::OutputArgs,
    report::{self, Reporter},
    run::is_standalone,
};
use crate::cli::{
    Context, Failure, Need, json_help, missing_repo,
    output::{self, printable::printable},
    reach,
    tasks::{short_id::JOBS, task::Line},
};

#[derive(Subcommand, Debug)]
pub(super) enum ControlCommand {
    /// List the cluster's detached jobs and this node's foreground jobs, newest first
    #[command(name = "ls", after_help = json_help::<ListOutput>("Examples:
  ipfs-kit job ls
  ipfs-kit job ls --state failed"))]
    List {
        /// Only list jobs in this state
        #[arg(long, value_parser = PossibleValuesParser::new(JobState::OF_JOBS))]
        state: Option<String>,
    },
    /// Show the state and progress of a job
    #[command(after_help = json_help::<JobStatus>("Examples:
  ipfs-kit job status JOB"))]
    Status {
        /// Job ID, or a unique prefix of it
        id: String,
    },
    /// Wait for a job to end
    #[command(after_help = json_help::<JobStatus>(
        "The exit code is 1 unless the job completes.
Ctrl-C and `--timeout` stop the wait, not the job.

Examples:
  ipfs-kit job wait JOB -o results"))]
    #[command(alias = "watch")]
    Wait {
        /// Job ID, or a unique prefix of it
        id: String,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Print the logs of a job's tasks, each line prefixed with the stage and the task's first
    /// entry
    #[command(
        after_help = "The exit code is 1 if a log cannot be read, as when its worker is gone.

Examples:
  ipfs-kit job logs JOB --follow
  ipfs-kit job logs JOB --failed"
    )]
    Logs {
        /// Job ID, or a unique prefix of it
        id: String,
        /// Keep printing until the job ends
        #[arg(short, long)]
        follow: bool,
        /// Only print the logs of failed tasks
        #[arg(long)]
        failed: bool,
    },
    /// Cancel a job and its tasks; the results so far are kept for `job retry`
    #[command(after_help = json_help::<Changed>("Examples:
  ipfs-kit job cancel JOB"))]
    Cancel {
        /// Job ID, or a unique prefix of it
        id: String,
    },
    /// Run the remaining tasks of a failed or cancelled job
    #[command(after_help = json_help::<Changed>("Examples:
  ipfs-kit job retry JOB"))]
    Retry {
        /// Job ID, or a unique prefix of it
        id: String,
        /// Discard the results so far and run everything again; use it if the job's checkpoint is
        /// lost
        #[arg(long)]
        from_scratch: bool,
        /// Wait for the job to end; the exit code is 1 unless it completes
        #[arg(long)]
        wait: bool,
    },
    /// Remove ended jobs, and release their inputs and results
    #[command(after_help = json_help::<RmOutput>(
        "To keep a result, pin it first with `ipfs-kit cluster pin add CID`.

Examples:
  ipfs-kit job rm JOB"))]
    Rm {
        /// Job IDs, or unique prefixes of them
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
}

impl ControlCommand {
    fn id_mut(&mut self) -> Option<&mut String> {
        match self {
            ControlCommand::Status { id }
            | ControlCommand::Wait { id, .. }
            | ControlCommand::Logs { id, .. }
            | ControlCommand::Cancel { id }
            | ControlCommand::Retry { id, .. } => Some(id),
            // `rm` expands its IDs in turn, so that an unknown one stops only those after it.
            ControlCommand::List { .. } | ControlCommand::Rm { .. } => None,
        }
    }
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
    /// New state of the job
    state: JobState,
}

impl Changed {
    fn text(&self) -> String {
        format!("job {} is {}", self.id, self.state.name())
    }
}

pub(super) async fn run(command: ControlCommand, context: &Context) -> Result<(), Failure> {
    // Outside a cluster, the repo has all that is known about its jobs.
    let is_missing = context
        .repo()
        .is_ok_and(|repo| missing_repo::is_missing(&repo));
    let need = if is_missing {
        Need::Read
    } else if is_standalone(context) {
        Need::Handlers
    } else {
        Need::Daemon
    };

    let node = reach::node(context, need).await?;
    let outcome = Box::pin(control(command, node.client(), context)).await;
    node.close().await;
    outcome
}

async fn control(
    mut command: ControlCommand,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    if let Some(id) = command.id_mut() {
        *id = JOBS.expand(client, id).await?;
    }

    match command {
        ControlCommand::List { state } => list(client, context, &state.unwrap_or_default()).await,
        ControlCommand::Status { id } => show(
            context,
            &mut client.call(routes::JOBS_STATUS, &[("id", &id)]).await?,
        ),
        ControlCommand::Wait { id, output } => {
            output.check(&[])?;
            let mut job = wait(client, context, &id).await?;

            let is_completed = job.state == JobState::Completed;
            if let Some(cid) = &job.cid {
                let is_whole = is_completed && job.only.is_none();
                job.notes
                    .extend(output.write(client, cid, &[], is_whole).await?);
            } else if is_completed && output.is_set() {
                return Err(Failure::new(format!(
                    "failed to write the results of job {id}: that needs a token with the scope read"
                )));
            }
            show(context, &mut job)?;
            require_completed(&job)
        }
        ControlCommand::Logs { id, follow, failed } => logs(client, &id, follow, failed).await,
        ControlCommand::Cancel { id } => {
            let job = client
                .call(routes::JOBS_CANCEL.read_as::<Changed>(), &[("id", &id)])
                .await?;
            context.show(&job, || job.text())
        }
        ControlCommand::Retry {
            id,
            from_scratch,
            wait: waits,
        } => {
            let mut query = vec![("id", id.as_str())];
            if from_scratch {
                query.push(("from_scratch", "true"));
            }
            let mut job = client
                .call(routes::JOBS_RETRY.read_as::<Changed>(), &query)
                .await?;
            if !waits {
                return context.show(&job, || job.text());
            }

            let ended = wait(client, context, &id).await?;
            job.state = ended.state;
            context.show(&job, || job.text())?;
            failure::explain(context, Some(&id), &ended.failed);
            require_completed(&ended)
        }
        ControlCommand::Rm { ids } => remove(client, context, ids).await,
    }
}

/// Prints the logs that can be read, and then fails if others cannot.
async fn logs(client: &Client, id: &str, follow: bool, failed: bool) -> Result<(), Failure> {
    let mut logs = client.job_logs(id, follow, failed).await?;
    let mut first_error = None;
    let mut unread = 0;

    while let Some(JobLog {
        stage,
        first,
        text,
        error,
        ..
    }) = logs.next().await?
    {
        if let Some(error) = error {
            first_error.get_or_insert(format!("{stage} {first}: {error}"));
            unread += 1;
            continue;
        }

        for line in plain_text(&text).lines() {
            let line = format!("{stage} {first}: {}", line.replace('\t', " "));
            output::write((printable(&line) + "\n").as_bytes())?;
        }
        output::flush()?;
    }

    match first_error {
        Some(error) => Err(Failure::new(format!(
            "failed to read {}; {}",
            plural(unread, "log"),
            printable(&error)
        ))),
        None => Ok(()),
    }
}

/// Removes jobs in order. Stops at the first failure, and still reports the jobs removed before it.
async fn remove(client: &Client, context: &Context, ids: Vec<String>) -> Result<(), Failure> {
    let mut output = RmOutput {
        removed: Vec::new(),
    };
    let mut outcome = Ok(());
    for id in ids {
        match remove_one(client, context, &id).await {
            Ok(id) => output.removed.push(id),
            Err(failure) => {
                outcome = Err(failure);
                break;
            }
        }
    }

    if !output.removed.is_empty() {
        let lines: Vec<_> = output
            .removed
            .iter()
            .map(|id| format!("removed job {id}"))
            .collect();
        context.show(&output, || lines.join("\n"))?;
    }
    outcome
}

/// Returns the job's whole ID.
async fn remove_one(client: &Client, context: &Context, id: &str) -> Result<String, Failure> {
    let id = JOBS.expand(client, id).await?;
    let reply = client.call(routes::JOBS_RM, &[("id", &id)]).await?;
    if reply.foreground {
        context.note(&format!(
            "note: job {id} ran in the foreground, so only its record is removed; `ipfs-kit pin ls` \
             shows the pin on its result, if it has one"
        ));
    }
    Ok(id)
}

/// Fails unless an ended job is completed.
fn require_completed(job: &JobStatus) -> Result<(), Failure> {
    let reason = printable(job.error.as_deref().unwrap_or("the job was cancelled"));
    match job.state {
        JobState::Completed => Ok(()),
        _ if job.foreground => Err(Failure::new(reason)),
        _ => Err(Failure::new(format!(
            "{reason}; run `ipfs-kit job retry {}` to resume it",
            job.id
        ))),
    }
}

fn show(context: &Context, job: &mut JobStatus) -> Result<(), Failure> {
    if let Some(cid) = &mut job.cid {
        context.rebase(cid)?;
    }
    context.show(&*job, || report::status(job))?;
    failure::explain(context, Some(&job.id), &job.failed);
    Ok(())
}

async fn list(client: &Client, context: &Context, state: &str) -> Result<(), Failure> {
    let mut output = ListOutput { jobs: Vec::new() };
    let mut next = Some(String::new());
    while let Some(after) = next {
        let query = [("state", state), ("after", &after), ("foreground", "true")];
        let page: JobList = client.call(routes::JOBS, &query).await?;
        output.jobs.extend(page.jobs);
        next = page.next;
    }

    context.show(&output, || {
        let heading = context.shows_headings().then(report::heading);
        let rows = output.jobs.iter().map(report::row);
        Vec::from_iter(heading.into_iter().chain(rows)).join("\n")
    })
}

async fn wait(client: &Client, context: &Context, id: &str) -> Result<JobStatus, Failure> {
    let line = Line::new(context, "waiting for the job to end".into());
    let mut reporter = Reporter::default();
    let waiting = client.wait_for_job(id, |progress| reporter.show(context, &line, progress));

    let limit = context.timeout_or(None).unwrap_or(Duration::MAX);
    tokio::select! {
        ended = tokio::time::timeout(limit, waiting) => {
            let timed_out = format!("timed out after {limit:?} waiting for job {id}; it continues");
            Ok(ended.map_err(|_| Failure::new(timed_out))??)
        }
        never = line.draw() => never,
    }
}
