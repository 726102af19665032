//! `job run`: runs a job, or hands it to the cluster.

use std::{num::NonZeroUsize, path::PathBuf};

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::watch;

use super::{
    files,
    report::{self, Reporter},
};
use crate::{
    cli::{
        Context, Failure, Need, json_help,
        node::daemon::Stop,
        reach,
        tasks::task::{Line, need, pair, with_needs},
    },
    http::{Client, model::JobEvent},
    jobs::{JobState, JobStatus},
    node::{Job, JobOutput, JobProgress},
};

#[derive(Args, Debug)]
#[command(after_help = json_help::<RunOutput>(
    "Each task gets a folder with some of the entries as its input. If --over is a text file instead, each task gets some of its lines,
in a file called 'list'. The files of all results are merged into one folder, which is pinned; a result that is a file gets
the name of its task's only entry (see --chunk), or else result-N. Two different files of the same name are an error.
The exit code is 1 if a task has failed; the results of the others are there all the same.
With --timeout the job is cancelled when no task has ended for that long.

Examples:
  ipfs-kit job run word-count --over ./photos -o counts
  ipfs-kit job run thumbnail --over CID --glob '*.jpg' --param size=200 --reuse --detach
  ipfs-kit job run --program ./shout.sh --each --over ./texts -o shouted
  ipfs-kit job run render --over CID --with layout=CID2
  ipfs-kit job run hash --over CID --reduce word-count
  ipfs-kit job run --file job.yaml"))]
pub struct RunArgs {
    /// The kind of task
    #[arg(required_unless_present_any = ["program", "file"], conflicts_with_all = ["program", "file"])]
    kind: Option<String>,
    /// Send this program with the job; workers run it in a sandbox if their setting tasks.program_authors allows it
    #[arg(long, value_name = "FILE", conflicts_with = "file")]
    program: Option<String>,
    /// Read the job from a file in YAML or JSON; options override its settings for the whole job
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// A folder or a list: a local path, a CID, or a path below a CID
    #[arg(long, value_name = "PATH|CID", required_unless_present = "file")]
    over: Option<String>,
    /// Write the results into this folder too
    #[arg(short, long, value_name = "DIR", conflicts_with = "detach")]
    output: Option<PathBuf>,
    /// Hand the job to the cluster, and print its ID once it no longer needs this node
    #[arg(long)]
    detach: bool,
    /// Its name in 'job list'
    #[arg(long)]
    name: Option<String>,
    /// Take earlier results of the same handler, parameters and input [default: if the handler is deterministic]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    reuse: Option<bool>,
    /// Only the files, at any depth, that match a pattern such as '*.jpg' or '2026/**'; may be repeated
    #[arg(long, value_name = "PATTERN")]
    glob: Vec<String>,
    /// Run the first stage's program once for each file, with its standard output as the result
    #[arg(long)]
    each: bool,
    /// Something that every task needs, as a further entry of its input; may be repeated
    #[arg(long, value_name = "NAME=PATH|CID", value_parser = pair)]
    with: Vec<(String, String)>,
    /// Entries for each task, with subfolders kept whole [default: as many as make 100 tasks, fewer if they are large]
    #[arg(long, value_name = "N")]
    chunk: Option<NonZeroUsize>,
    /// Most tasks at a time; 0 runs them on this node alone, without a cluster [default: 256, more while tasks are short]
    #[arg(long, value_name = "N")]
    parallel: Option<usize>,
    /// Run this kind over the results then, again in many tasks; may be repeated
    #[arg(long, value_name = "KIND")]
    then: Vec<String>,
    /// Run this kind last, in one task that gets all results
    #[arg(long, value_name = "KIND")]
    reduce: Option<String>,
    /// How often a failed task is repeated [default: 0]
    #[arg(long, value_name = "N")]
    retries: Option<u32>,
    /// A parameter of every task; may be repeated
    #[arg(long = "param", value_name = "KEY=VALUE", value_parser = pair)]
    params: Vec<(String, String)>,
    /// A requirement for the machines that run its tasks: a label, cores=N or memory=SIZE; may be repeated
    #[arg(long, value_name = "NEED", value_parser = need)]
    needs: Vec<String>,
    /// Priority of its tasks, as in `task submit` [default: 0]
    #[arg(long, value_name = "0..255")]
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
    fn job(self) -> Result<Job, Failure> {
        let mut names = std::collections::BTreeSet::new();
        if let Some((name, _)) = self.with.iter().find(|(name, _)| !names.insert(name)) {
            return Err(Failure::new(format!("--with names '{name}' twice; give each entry a name of its own")));
        }
        let file = self.file.as_deref().map(files::read).transpose()?.unwrap_or_default();
        let job = Job {
            kind: self.kind.unwrap_or(file.kind),
            over: self.over.unwrap_or(file.over),
            with: file.with.into_iter().chain(self.with).collect(),
            chunk: self.chunk.or(file.chunk),
            parallel: self.parallel.or(file.parallel),
            then: [file.then, self.then].concat(),
            params: file.params.into_iter().chain(with_needs(self.params, &self.needs)).collect(),
            priority: self.priority.unwrap_or(file.priority),
            name: self.name.or(file.name),
            program: self.program.or(file.program),
            reduce: self.reduce.or(file.reduce),
            glob: if self.glob.is_empty() { file.glob } else { self.glob },
            each: self.each || file.each,
            reuse: self.reuse.or(file.reuse),
            retries: self.retries.unwrap_or(file.retries),
            stages: file.stages,
            is_unpinned: false,
        };
        match (job.check(), self.file) {
            (Err(error), Some(file)) => Err(Failure::new(format!("{}: {error}", file.display()))),
            (checked, _) => Ok(checked.map(|()| job)?),
        }
    }
}

pub async fn run(args: RunArgs, context: &Context) -> Result<(), Failure> {
    let (detach, folder, mut job) = (args.detach, args.output.clone(), args.job()?);
    files::check_output(folder.as_deref())?;
    let node = reach::node(context, Need::Daemon).await?;
    let client = node.client().clone().with_timeout(context.timeout_or(None)).without_cid_base();
    let (mut stop, line) = (Stop::listen()?, Line::new(context, "reading the input".to_owned()));
    let running = async {
        files::add(&client, &mut job, detach).await?;
        if detach {
            line.set("members copy the input".into());
            let JobStatus { id, state, error, tasks, .. } = client.post_json("/api/v1/jobs/submit", &job).await?;
            if state == JobState::Failed && tasks == 0 {
                return Err(Failure::new(format!("job {id} cannot begin: {}", error.unwrap_or_default())));
            }
            return Ok(RunOutput { outcome: None, id: Some(id) });
        }
        let mut outcome = foreground(&client, &job, context, &line).await?;
        files::write(&client, &outcome.cid, folder.as_deref()).await?;
        context.rebase(&mut outcome.cid)?;
        Ok(RunOutput { outcome: Some(outcome), id: None })
    };
    let output = tokio::select! {
        output = running => output,
        never = line.draw() => never,
        () = stop.wait() => Err(Failure::Stopped),
    }?;
    drop(line);
    let Some(outcome) = &output.outcome else { return context.show(&output, || output.id.clone().unwrap_or_default()) };
    outcome.notes.iter().for_each(|note| context.note(&format!("note: {note}")));
    context.show(&output, || report::outcome(outcome))?;
    match outcome.failed.len() {
        0 => Ok(()),
        count => Err(Failure::new(format!("{count} of {} tasks did not complete", outcome.tasks))),
    }
}

async fn foreground(client: &Client, job: &Job, context: &Context, line: &Line) -> Result<JobOutput, Failure> {
    let progress = watch::Sender::new((1, 0));
    let stalled = async {
        let (Some(limit), mut progress) = (context.timeout_or(None), progress.subscribe()) else {
            return std::future::pending().await;
        };
        while tokio::time::timeout(limit, progress.changed()).await.is_ok() {}
        let hint = "without --timeout it waits, and 'ipfs-kit task list' and 'task explain ID' say for what";
        Failure::new(format!("no task has ended for {limit:?}, so the job is cancelled; {hint}"))
    };
    let running = async {
        let mut events = client.clone().with_timeout(None).post_lines("/api/v1/jobs", job).await?;
        let mut reporter = Reporter::default();
        loop {
            match events.next().await? {
                Some(JobEvent::Progress(JobProgress { tasks: 0, .. })) => {}
                Some(JobEvent::Progress(now)) => {
                    // A task that is split adds one.
                    let reached = (now.stage, now.ended + now.tasks);
                    progress.send_if_modified(|before| std::mem::replace(before, reached) != reached);
                    reporter.show(context, line, now);
                }
                Some(JobEvent::Done(output)) => return Ok(output),
                None => return Err(Failure::new("the daemon ended the job before it was done; see its log")),
            }
        }
    };
    tokio::select! {
        output = running => output,
        failure = stalled => Err(failure),
    }
}
