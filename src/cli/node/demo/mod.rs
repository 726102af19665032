//! `demo`: runs a whole cluster on this machine, step by step.
//!
//! It starts six daemons as processes of this binary, with temporary repos, free loopback ports and a DHT of their own.
//! Invariant: however the demo ends (Ctrl-C, SIGTERM and a crash included), the daemons end, too, and their folders are
//! removed. Start with `steps.rs`.

mod daemons;
mod reporter;
mod steps;

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use self::{
    daemons::Daemons,
    reporter::{DemoOutput, Reporter},
};
use super::daemon::Stop;
use crate::cli::{Context, args::Common, json_help};

/// Time limit for the steps; the rest of the 45 seconds is for stopping the daemons.
const STEPS_LIMIT: Duration = Duration::from_secs(38);

/// Runs a demo cluster on this machine and prints every step.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = json_help::<DemoOutput>("Examples:
  ipfs-kit demo                 start the cluster, show every step, keep it running until Ctrl-C
  ipfs-kit demo ~/notes         count the words of another folder
  ipfs-kit demo --exit          end after the last step; the exit code says whether all went well"))]
pub struct DemoArgs {
    /// The folder or file whose words are counted [default: docs, or a small text if there is no such folder]
    pub path: Option<PathBuf>,
    /// End after the last step, within 45 seconds, with a verdict and an exit code
    #[arg(long)]
    pub exit: bool,
}

/// Runs the demo; the exit code is 0 only when every step went well.
pub fn run(args: DemoArgs, common: &Common) -> ExitCode {
    // One thread: a daemon ends with the thread that started it, and this one lasts as long as the process.
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(e) => {
            eprintln!("demo: cannot start: {e}");
            return ExitCode::FAILURE;
        }
    };
    let code = runtime.block_on(run_demo(args, common));
    runtime.shutdown_timeout(Duration::from_secs(1));
    code
}

async fn run_demo(args: DemoArgs, common: &Common) -> ExitCode {
    // Before anything is created, so that a signal leaves nothing behind.
    let begin = Stop::listen().map_err(|e| e.text().unwrap_or_default().to_owned());
    let (mut stop, files) = match begin.and_then(|stop| Ok((stop, DemoFiles::create(args.path)?))) {
        Ok(begun) => begun,
        Err(e) => {
            eprintln!("demo: {e}");
            return ExitCode::FAILURE;
        }
    };
    let reporter = Reporter::new(common.format);
    reporter.line(&format!(
        "A cluster of six processes on this machine. Their repos are in {};\n\
         all of it is removed at the end. Ctrl-C ends the demo at any time.",
        files.folder.display()
    ));
    let mut daemons = Daemons::new(files.folder.clone(), reporter.clone());
    let limit = common.timeout.filter(|limit| !limit.is_zero()).map_or(STEPS_LIMIT, |limit| limit.min(STEPS_LIMIT));
    let outcome = tokio::select! {
        outcome = tokio::time::timeout(limit, steps::run(&mut daemons, &files.input)) => match outcome {
            Ok(outcome) => outcome,
            Err(_) => Err(format!("the demo did not end within {} seconds", limit.as_secs())),
        },
        () = stop.wait() => {
            reporter.line("\nInterrupted. Removing the cluster …");
            clean_up(&mut daemons, &files).await;
            return ExitCode::FAILURE;
        }
    };
    reporter.verdict(&outcome, &Context::new(common.clone()));
    let code = match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => {
            daemons.print_logs();
            ExitCode::FAILURE
        }
    };
    if code == ExitCode::SUCCESS && !args.exit {
        steps::suggest_commands(&daemons);
        stop.wait().await;
        reporter.line("\nRemoving the cluster …");
    }
    clean_up(&mut daemons, &files).await;
    code
}

/// Stops every daemon and removes the folder.
async fn clean_up(daemons: &mut Daemons, files: &DemoFiles) {
    daemons.end().await;
    let remove = || std::fs::remove_dir_all(&files.folder);
    // A daemon that was killed during its start may have written into its folder until now.
    if let Err(e) = remove().or_else(|_| remove())
        && e.kind() != std::io::ErrorKind::NotFound
    {
        eprintln!("demo: could not remove {}: {e}", files.folder.display());
    }
}

/// The temporary folder, and the content that the demo adds.
struct DemoFiles {
    folder: PathBuf,
    input: PathBuf,
}

impl DemoFiles {
    fn create(path: Option<PathBuf>) -> Result<DemoFiles, String> {
        if let Some(path) = &path
            && !path.exists()
        {
            return Err(format!("{} does not exist; give a file or folder to count the words of", path.display()));
        }
        let name = format!("ipfs-kit-demo-{}", data_encoding::HEXLOWER.encode(&crate::base::random::bytes::<4>()));
        let folder = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&folder).map_err(|e| format!("cannot make {}: {e}", folder.display()))?;
        let input = match path {
            Some(path) => path,
            None if Path::new("docs").is_dir() => PathBuf::from("docs"),
            None => {
                let input = folder.join("text");
                std::fs::create_dir_all(&input)
                    .and_then(|()| std::fs::write(input.join("about.txt"), include_str!("about.txt")))
                    .map_err(|e| format!("cannot write {}: {e}", input.display()))?;
                input
            }
        };
        let input = input.canonicalize().map_err(|e| format!("cannot read {}: {e}", input.display()))?;
        Ok(DemoFiles { folder, input })
    }
}
