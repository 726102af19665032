//! The command line: a folder for each [`Subject`], and in it a module for each command.
//!
//! Invariants: results go to standard output and everything else to standard error; the exit code
//! is 0 only when everything is done; with `--format json` a command prints one object whose keys
//! do not change. The struct that a command gives to [`output::Context::show`] is its JSON, YAML
//! and table, and lists its keys in `ipfs-kit help COMMAND` ([`schema`]). Commands call a node through
//! `http::client`; without a daemon, those that need no network open the repo in this process
//! ([`reach`]). Start with [`main`].

mod args;
mod cluster;
mod content;
mod flat_names;
mod help;
mod missing_repo;
mod names;
mod network;
mod node;
mod output;
mod reach;
mod runtime;
mod schema;
mod several;
mod tasks;
mod upload;
mod vocabulary;

use std::{process::ExitCode, time::Duration};

use clap::Subcommand;
use tracing_subscriber::EnvFilter;

use args::Cli;

use ipfs_kit_base::platform;
use ipfs_kit_config::variables;
use ipfs_kit_server::http::access::redact;
// Nearly every command imports these, from here.
use self::{
    output::{Context, Failure, Item, Listing},
    reach::Need,
    schema::json_help,
};

/// The table of commands, for tests that cover all of them.
pub fn commands() -> clap::Command {
    <args::Cli as clap::CommandFactory>::command()
}

// A command has its module, its variant and its line of `run` in the folder of its subject.
#[derive(Subcommand, Debug)]
enum Subject {
    #[command(flatten)]
    Node(Box<node::Command>),
    #[command(flatten)]
    Content(Box<content::Command>),
    #[command(flatten)]
    Names(Box<names::Command>),
    #[command(flatten)]
    Network(Box<network::Command>),
    #[command(flatten)]
    Tasks(Box<tasks::Command>),
    /// Create a cluster, and manage its members, pins and settings
    Cluster(Box<cluster::ClusterArgs>),
}

impl Subject {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Subject::Node(command) => node::run(*command, context).await,
            Subject::Content(command) => content::run(*command, context).await,
            Subject::Names(command) => names::run(*command, context).await,
            Subject::Network(command) => network::run(*command, context).await,
            Subject::Tasks(command) => tasks::run(*command, context).await,
            Subject::Cluster(command) => cluster::run(*command, context).await,
        }
    }
}

/// Time limit for an interrupted command to remove incomplete files.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    if let Some(code) = ipfs_kit_worker::run_supervisor() {
        return code;
    }

    let words: Vec<_> = std::env::args_os().collect();
    for word in words.iter().filter_map(|word| word.to_str()) {
        if redact(word) != word {
            hide_secret(word);
        }
    }

    let mut cli = Cli::read(&words);
    if let Subject::Content(command) = &cli.command
        && let content::Command::Ipfs(args) = &**command
    {
        cli = Cli::read(&content::ipfs::split_commas(words, &args.rest));
    }

    // The demo builds its own, single-threaded runtime.
    if let Subject::Node(command) = &cli.command
        && let node::Command::Demo(demo) = &**command
    {
        return node::demo::run(demo.clone(), &cli.common);
    }

    let runtime = match runtime::build() {
        Ok(runtime) => runtime,
        Err(error) => {
            output::write_stderr(&format!(
                "error: failed to start the async runtime: {error}\n"
            ));
            return ExitCode::FAILURE;
        }
    };

    let context = Context::new(cli.common);
    start_log(&cli.command, &context);
    for name in variables::unknown() {
        context.note(&format!("warning: {}", variables::describe_unknown(&name)));
    }

    let outcome = runtime.block_on(cli.command.run(&context));
    match &outcome {
        Err(Failure::Stopped) => runtime.shutdown_timeout(CLEANUP_TIMEOUT),
        _ => runtime.shutdown_background(),
    }

    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if let Some(text) = failure.text() {
                output::write_stderr(&format!("error: {text}\n"));
            }
            failure.code()
        }
    }
}

/// Hides an argument from the accounts that list this machine's processes.
fn hide_secret(argument: &str) {
    if let Err(error) = platform::hide_argument(argument) {
        output::warn(&format!(
            "failed to hide a secret of this command line from `ps`: {error}; pass it in a file"
        ));
    }
}

/// Logs warnings to standard error, and debug messages too with `--verbose`. The daemon sets up its
/// own log from its settings.
fn start_log(command: &Subject, context: &Context) {
    if let Subject::Node(command) = command
        && matches!(**command, node::Command::Daemon(_) | node::Command::Role(_))
    {
        return;
    }

    output::log(if context.common.verbose {
        EnvFilter::new("warn,ipfs_kit=debug")
    } else {
        output::filter_of_environment()
            .unwrap_or_else(|| EnvFilter::new(content::mount::LOG_FILTER))
    });
}
