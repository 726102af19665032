//! `job`: runs a kind of task over the entries of a folder.

use std::num::NonZeroUsize;

use clap::{Args, Subcommand};
use tokio::sync::watch;

use super::task::{Line, need, pair, with_needs};
use crate::{
    cli::{Context, Failure, Need, json_help, node::daemon::Stop, reach},
    dag::dir::printable,
    http::model::JobEvent,
    node::{Job, JobOutput, JobProgress},
};

/// Runs a kind of task over many inputs
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit job run word-count --over CID")]
pub struct JobArgs {
    #[command(subcommand)]
    command: JobCommand,
}

#[derive(Subcommand, Debug)]
enum JobCommand {
    /// Run a kind of task over the entries of a folder, and put the results into one folder
    #[command(after_help = json_help::<JobOutput>(
        "Each task gets a folder with some of the entries as its input. If --over is a text file instead, each task gets some of its lines,
in a file called 'list'. The files of all results are merged into one folder, which is pinned; a result that is a file gets
the name of its task's only entry (see --chunk), or else result-N. Two different files of the same name are an error.
The exit code is 1 if a task has failed; the results of the others are there all the same.
With --timeout the job is cancelled when no task has ended for that long.

Examples:
  ipfs-kit job run word-count --over CID
  ipfs-kit job run thumbnail --over CID --chunk 20 --param size=200
  ipfs-kit job run render --over CID --with layout=CID2
  ipfs-kit job run hash --over CID --then word-count"))]
    Run {
        /// The kind of task
        kind: String,
        /// CID of a folder or a list, or a path to one
        #[arg(long, value_name = "CID")]
        over: String,
        /// Something that every task needs, as a further entry of its input; may be repeated
        #[arg(long, value_name = "NAME=CID", value_parser = pair)]
        with: Vec<(String, String)>,
        /// Entries for each task [default: as many as make 100 tasks, fewer if they are large]
        #[arg(long, value_name = "N")]
        chunk: Option<NonZeroUsize>,
        /// Most tasks at a time; 0 runs them on this node alone, without a cluster [default: 256, more while tasks are short]
        #[arg(long, value_name = "N")]
        parallel: Option<usize>,
        /// Run this kind over the results then; may be repeated
        #[arg(long, value_name = "KIND")]
        then: Vec<String>,
        /// A parameter of every task; may be repeated
        #[arg(long = "param", value_name = "KEY=VALUE", value_parser = pair)]
        params: Vec<(String, String)>,
        /// A requirement for the machines that run its tasks: a label, cores=N or memory=SIZE; may be repeated
        #[arg(long, value_name = "NEED", value_parser = need)]
        needs: Vec<String>,
        /// Priority of its tasks, as in `task submit`
        #[arg(long, value_name = "0..255", default_value_t = 0)]
        priority: u8,
    },
}

impl JobOutput {
    fn text(&self) -> String {
        let failed = self.failed.iter().map(|task| {
            let first = task.entries.first().map(|name| printable(name.as_bytes())).unwrap_or_default();
            let id = task.id.as_deref().unwrap_or("no task");
            format!("failed: {id}, with {} entries from '{first}' on: {}\n", task.entries.len(), task.error)
        });
        let failed: String = failed.collect();
        let done = self.tasks - self.failed.len();
        format!("{failed}{done} of {} tasks completed, over {} entries\n{}", self.tasks, self.entries, self.cid)
    }
}

pub async fn run(args: JobArgs, context: &Context) -> Result<(), Failure> {
    let JobCommand::Run { kind, over, with, chunk, parallel, then, params, needs, priority } = args.command;
    let mut names = std::collections::BTreeSet::new();
    if let Some((name, _)) = with.iter().find(|(name, _)| !names.insert(name)) {
        return Err(Failure::new(format!("--with names '{name}' twice; give each entry a name of its own")));
    }
    let node = reach::node(context, Need::Daemon).await?;
    let (with, params) = (with.into_iter().collect(), with_needs(params, &needs));
    let job = Job { kind, over, with, chunk, parallel, then, params, priority };
    let mut stop = Stop::listen()?;
    let line = Line::new(context, "reading the input".to_owned());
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
        let mut events = node.client().clone().with_timeout(None).post_lines("/api/v1/jobs", &job).await?;
        let mut printed = None;
        loop {
            match events.next().await? {
                Some(JobEvent::Progress(JobProgress { tasks: 0, .. })) => {}
                Some(JobEvent::Progress(JobProgress { stage, over, tasks, ended, seconds_left, waiting })) => {
                    if stage > progress.borrow().0 {
                        line.note(context, &format!("stage {stage} runs over {over}, the results of the one before"));
                    }
                    if let Some(why) = waiting.filter(|why| printed.as_ref() != Some(why)) {
                        line.note(context, &format!("a task of the job waits: {why}"));
                        printed = Some(why);
                    }
                    progress.send_if_modified(|before| std::mem::replace(before, (stage, ended)) != (stage, ended));
                    let left = seconds_left.map(|seconds| format!(", about {seconds} s left")).unwrap_or_default();
                    line.set(format!("{ended} of {tasks} tasks have ended{left}"));
                }
                Some(JobEvent::Done(output)) => return Ok(output),
                None => return Err(Failure::new("the daemon ended the job before it was done; see its log")),
            }
        }
    };
    let mut output = tokio::select! {
        output = running => output,
        failure = stalled => Err(failure),
        never = line.draw() => never,
        () = stop.wait() => Err(Failure::Stopped),
    }?;
    drop(line);
    context.rebase(&mut output.cid)?;
    context.show(&output, || output.text())?;
    match output.failed.len() {
        0 => Ok(()),
        count => Err(Failure::new(format!("{count} of {} tasks did not complete", output.tasks))),
    }
}
