//! `job run`: runs a job, or hands it to the cluster.

use std::{num::NonZeroUsize, path::PathBuf};

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::watch;

use ipfs_kit_client::{Client, routes};
use ipfs_kit_jobs::{JobState, JobStatus};
use ipfs_kit_member::Cluster;
use ipfs_kit_node::{Job, JobOutput, JobProgress};
use ipfs_kit_server::http::{access::owner::OwnerProof, model::JobEvent};

use super::{
    failure::{self, LocalPaths},
    files,
    output::OutputArgs,
    program::{Packer, ProgramArgs},
    report::{self, Reporter},
};
use crate::cli::{
    Context, Failure, Need, json_help,
    node::daemon::Stop,
    reach,
    tasks::task::{Line, need, pair, with_needs},
    upload,
};

#[derive(Args, Debug)]
#[command(after_help = json_help::<RunOutput>(
    "Each task gets a folder with some of the entries as its input. If `--over` is a text file,
each task gets some of its lines in a file named `list`. Symbolic links are followed.

The results are merged into one folder, which is pinned. A result that is a file is named after
its task's only entry (see `--chunk`), or else result-N. Two files with the same name are an
error. If a task fails, the exit code is 1, and the results of the other tasks are kept.

Without a cluster, the job runs on this machine and needs no daemon.
With `--timeout`, the job is cancelled if no task ends for that long.

Examples:
  ipfs-kit job run word-count --over ./photos -o counts
  ipfs-kit job run thumbnail --over CID --glob '*.jpg' --param size=200 --reuse --detach
  ipfs-kit job run --program ./shout.sh --each --over ./texts -o shouted
  ipfs-kit job run render --over CID --with layout=CID2
  ipfs-kit job run hash --over CID --reduce word-count
  ipfs-kit job run thumbnail --over dataset:photos@3 --push dataset:thumbs
  ipfs-kit job run --file job.yaml"))]
// `job pack` shares these options, and has the space to show them.
#[command(mut_args = |arg| match arg.get_id().as_str() {
    "entry" | "args" | "env" | "requirements" => arg.hide_short_help(true),
    _ => arg,
})]
pub(super) struct RunArgs {
    /// The kind of task
    #[arg(required_unless_present_any = ["program", "file"], conflicts_with_all = ["program", "file"])]
    kind: Option<String>,
    /// Send this program with the job; workers run it in a sandbox if their `tasks.program_authors`
    /// setting allows it
    #[arg(long, value_name = "FILE|DIR", conflicts_with = "file")]
    program: Option<String>,
    #[command(flatten)]
    program_options: ProgramArgs,
    /// Read the job from a YAML or JSON file; flags override its job-level settings
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// A folder or a list: a local path, a CID, `dataset:NAME[@VERSION]` or `model:NAME[@VERSION]`,
    /// or a path below one
    #[arg(long, value_name = "PATH|CID", required_unless_present = "file")]
    over: Option<String>,
    /// Include local files whose names begin with a dot; Zarr metadata is always included
    #[arg(short = 'H', long, hide_short_help = true)]
    hidden: bool,
    /// Read all local files, even those that appear unchanged since the last run
    #[arg(long, hide_short_help = true)]
    rehash: bool,
    #[command(flatten)]
    output: OutputArgs,
    /// If every task completes, push the results as a new version of `dataset:NAME` or `model:NAME`
    #[arg(long, value_name = "KIND:NAME")]
    push: Option<String>,
    /// Run the job in the background on the cluster, and print its ID once it no longer needs this
    /// node
    #[arg(long, alias = "no-wait", conflicts_with = "output")]
    detach: bool,
    /// Name of the job in `job ls` and `pin ls` [default: its script's]; also the message of a
    /// pushed version
    #[arg(long)]
    name: Option<String>,
    /// Reuse earlier results with the same handler, parameters and input [default: if the handler
    /// is deterministic]
    #[arg(
        long,
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    #[arg(hide_short_help = true)]
    reuse: Option<bool>,
    /// Run every task again, and replace the results cached for `--reuse`
    #[arg(long, hide_short_help = true)]
    refresh: bool,
    /// Only process files, at any depth, that match a pattern such as '*.jpg' or '2026/**'; may be
    /// repeated
    #[arg(long, value_name = "PATTERN")]
    glob: Vec<String>,
    /// Only run the first stage's task with this entry: a path in the input, or a line of a list
    #[arg(
        long,
        value_name = "ENTRY",
        conflicts_with = "detach",
        hide_short_help = true
    )]
    only: Option<String>,
    /// Run the first stage's program once for each file, with its standard output as the result
    #[arg(long)]
    each: bool,
    /// Add a file or folder to the input of every task; may be repeated
    #[arg(long, value_name = "NAME=PATH|CID", value_parser = pair, hide_short_help = true)]
    with: Vec<(String, String)>,
    /// Number of entries per task; subfolders are not split [default: enough for about 100 tasks,
    /// fewer if entries are large]
    #[arg(long, value_name = "N", hide_short_help = true)]
    chunk: Option<NonZeroUsize>,
    /// Maximum number of concurrent tasks; 0 runs them on this node, without the cluster [default:
    /// 256, more while tasks are short]
    #[arg(long, value_name = "N", hide_short_help = true)]
    parallel: Option<usize>,
    /// Add a stage that runs a task kind, or a program such as ./next.sh, in parallel over the
    /// previous results; may be repeated
    #[arg(long, value_name = "KIND|PATH", hide_short_help = true)]
    then: Vec<String>,
    /// Add a final stage that runs a task kind, or a program such as ./sum.sh, once over all
    /// results
    #[arg(long, value_name = "KIND|PATH")]
    reduce: Option<String>,
    /// Number of times to retry a failed task [default: 0]
    #[arg(long, value_name = "N", hide_short_help = true)]
    retries: Option<u32>,
    /// A parameter of every task; may be repeated
    #[arg(long = "param", value_name = "KEY=VALUE", value_parser = pair)]
    params: Vec<(String, String)>,
    /// Requirement for the workers: a label, cores=N or memory=SIZE; may be repeated
    #[arg(long, value_name = "NEED", value_parser = need, hide_short_help = true)]
    needs: Vec<String>,
    /// Priority of the job's tasks, as in `task submit` [default: 0]
    #[arg(long, value_name = "0..255", hide_short_help = true)]
    priority: Option<u8>,
}

#[derive(Serialize, JsonSchema)]
struct RunOutput {
    #[serde(flatten)]
    #[schemars(required)]
    outcome: Option<JobOutput>,
    /// Job ID; only with --detach, and then the only key
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
}

impl RunArgs {
    /// Builds and validates the job. Flags take precedence over the job file.
    async fn job(self) -> Result<Job, Failure> {
        let mut names = std::collections::BTreeSet::new();
        if let Some((name, _)) = self.with.iter().find(|(name, _)| !names.insert(name)) {
            return Err(Failure::new(format!(
                "`--with` names `{name}` twice; give each entry a different name"
            )));
        }

        let mut job = match &self.file {
            Some(path) => files::read(path)?,
            None => Job::default(),
        };

        job.kind = self.kind.unwrap_or(job.kind);
        job.over = self.over.unwrap_or(job.over);
        job.with.extend(self.with);
        job.chunk = self.chunk.or(job.chunk);
        job.parallel = self.parallel.or(job.parallel);
        job.then.extend(self.then);
        job.params.extend(with_needs(self.params, &self.needs));
        job.priority = self.priority.unwrap_or(job.priority);
        job.name = self.name.or(job.name);
        job.program = self.program.or(job.program);
        job.reduce = self.reduce.or(job.reduce);
        if !self.glob.is_empty() {
            job.glob = self.glob;
        }
        job.only = self.only.or(job.only);
        job.each |= self.each;
        job.reuse = self.reuse.or(job.reuse);
        job.retries = self.retries.unwrap_or(job.retries);
        job.refresh |= self.refresh;
        job.push = self.push.or(job.push);
        job.is_unpinned = false;

        let checked = match job.expand_programs() {
            Ok(()) => job.check().await,
            error => error,
        };
        match (checked, self.file) {
            (Err(error), Some(file)) => Err(Failure::new(format!("{}: {error}", file.display()))),
            (checked, _) => Ok(checked.map(|()| job)?),
        }
    }
}

/// Whether the repo is not a cluster member's.
pub(super) fn is_standalone(context: &Context) -> bool {
    let repo = context.repo();
    repo.is_ok_and(|repo| matches!(Cluster::role_on_disk(&repo), Ok(None)))
}

/// The kind of node that a job needs. A cluster member's jobs are meant for its cluster, so they do
/// not run locally just because its daemon is down.
fn node_needed(job: &Job, detach: bool, context: &Context) -> Need {
    if !detach && (is_standalone(context) || job.parallel == Some(0)) {
        Need::Handlers
    } else {
        Need::Daemon
    }
}

pub(super) async fn run(args: RunArgs, context: &Context) -> Result<(), Failure> {
    let RunArgs { detach, hidden, .. } = args;
    let incremental = upload::incremental(context, args.rehash, Default::default());
    let folder = args.output.clone();
    let program_options = args.program_options.clone();
    let config_files = [
        args.file.clone(),
        program_options.requirements.clone(),
        context.settings()?.file.clone(),
    ];
    let mut job = args.job().await?;

    let mut local = files::survey(&mut job, hidden).await?;
    local.all.extend(
        config_files
            .iter()
            .flatten()
            .flat_map(std::fs::canonicalize),
    );
    folder.check(&local.over)?;
    for note in &local.notes {
        context.note(&format!("note: {note}"));
    }

    let need = node_needed(&job, detach, context);
    let node = reach::node(context, need).await.inspect_err(|_| {
        if need == Need::Daemon && !detach && reach::named_api(context).is_none() {
            context.note("note: with `--parallel 0`, a member runs a job without its daemon");
        }
    })?;
    let client = node
        .client()
        .clone()
        .with_timeout(context.timeout_or(None))
        .without_cid_base();
    let mut stop = Stop::listen()?;
    let line = Line::new(context, "reading the input".to_owned());

    let programs = files::program_options(&job, &program_options);
    let running = async {
        Packer {
            client: &client,
            context,
            line: &line,
        }
        .pack_job(&mut job, &program_options)
        .await?;
        let paths = LocalPaths {
            inputs: files::add(&client, &mut job, local.scans, hidden, &incremental).await?,
            programs,
            has_hidden: hidden,
        };

        if detach {
            line.set("copying the input to the cluster".into());
            let id = submit_detached(&client, &job).await?;
            return Ok(RunOutput {
                outcome: None,
                id: Some(id),
            });
        }

        let mut outcome = foreground(&client, &job, context, &line).await?;
        for task in &mut outcome.failed {
            paths.apply(task, &outcome.stages);
        }

        let is_whole = outcome.failed.is_empty() && job.only.is_none();
        outcome.notes.extend(
            folder
                .write(&client, &outcome.cid, &local.all, is_whole)
                .await?,
        );
        for note in &outcome.notes {
            line.note(context, &format!("note: {note}"));
        }

        outcome.notes.extend(local.notes);
        context.rebase(&mut outcome.cid)?;
        Ok(RunOutput {
            outcome: Some(outcome),
            id: None,
        })
    };

    let output = tokio::select! {
        output = running => output,
        never = line.draw() => never,
        () = stop.wait() => Err(Failure::Stopped),
    };
    drop(line);
    node.close().await;

    // Equal runs of a foreground job print equal output, so that has no ID.
    let mut output = output?;
    let id = output
        .outcome
        .as_mut()
        .and_then(|outcome| outcome.id.take());
    let Some(outcome) = &output.outcome else {
        return context.show(&output, || output.id.clone().unwrap_or_default());
    };
    context.show(&output, || report::outcome(outcome))?;
    failure::explain(context, id.as_deref(), &outcome.failed);
    match outcome.failed.len() {
        0 => Ok(()),
        count => Err(Failure::new(format!(
            "{count} of {} tasks did not complete",
            outcome.tasks
        ))),
    }
}

/// Submits a detached job, and returns its ID.
async fn submit_detached(client: &Client, job: &Job) -> Result<String, Failure> {
    let status: JobStatus = client.post(routes::JOBS_SUBMIT, job).await?;
    if status.state == JobState::Failed && status.tasks == 0 {
        return Err(Failure::new(format!(
            "job {} failed to start: {}",
            status.id,
            status.error.unwrap_or_default()
        )));
    }
    Ok(status.id)
}

/// Runs a job to its end and shows its progress. With `--timeout`, cancels it when it stalls.
async fn foreground(
    client: &Client,
    job: &Job,
    context: &Context,
    line: &Line,
) -> Result<JobOutput, Failure> {
    // Without a proof, the setting `tasks.program_authors` decides.
    let repo = context
        .repo()
        .ok()
        .filter(|_| reach::named_api(context).is_none());
    let proof = repo.and_then(|repo| OwnerProof::create(&repo).ok());
    let mut client = client.clone().with_timeout(None);
    if let Some(proof) = &proof {
        client = client.for_owner(&proof.secret);
    }

    // The stage and its task counts. Any change restarts the timeout.
    let progress = watch::Sender::new((1, 0));
    let stalled = async {
        let mut progress = progress.subscribe();
        let Some(limit) = context.timeout_or(None) else {
            return std::future::pending().await;
        };
        while tokio::time::timeout(limit, progress.changed())
            .await
            .is_ok()
        {}

        let hint = "run it without `--timeout`, and use `ipfs-kit task ls` and \
         `ipfs-kit task explain ID` to see whether tasks are slow or waiting";
        Failure::new(format!(
            "no task has ended for {limit:?}, so the job is cancelled; {hint}"
        ))
    };

    let running = async {
        let mut events = client.post(routes::JOBS_RUN, job).await?;
        let mut reporter = Reporter::default();
        loop {
            match events.next().await? {
                Some(JobEvent::Progress(JobProgress { tasks: 0, .. })) => {}
                Some(JobEvent::Progress(now)) => {
                    // Splitting a task raises `tasks`, and counts as progress too.
                    let reached = (now.stage, now.ended + now.tasks);
                    progress
                        .send_if_modified(|before| std::mem::replace(before, reached) != reached);
                    reporter.show(context, line, now);
                }
                Some(JobEvent::Done(output)) => return Ok(output),
                Some(_) => {}
                None => {
                    return Err(Failure::new(
                        "the daemon closed the connection before the job finished; see its log",
                    ));
                }
            }
        }
    };

    tokio::select! {
        output = running => output,
        failure = stalled => Err(failure),
    }
}
