//! `job`: runs programs over the entries of a folder, and follows jobs.

mod control;
mod failure;
mod files;
mod output;
mod program;
mod report;
mod run;

use clap::{Args, Subcommand};

use crate::cli::{Context, Failure};

/// Runs a program or task kind over many inputs
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit job run word-count --over CID")]
pub(crate) struct JobArgs {
    #[command(subcommand)]
    command: JobCommand,
}

#[derive(Subcommand, Debug)]
enum JobCommand {
    /// Run a program or task kind over the entries of a folder, and merge the results
    Run(Box<run::RunArgs>),
    /// Bundle a program with its arguments and libraries, and print the CID for `--program`
    Pack(program::PackArgs),
    #[command(flatten)]
    Control(control::ControlCommand),
}

pub(crate) async fn run(args: JobArgs, context: &Context) -> Result<(), Failure> {
    match args.command {
        JobCommand::Run(args) => Box::pin(run::run(*args, context)).await,
        JobCommand::Pack(args) => Box::pin(program::run(args, context)).await,
        JobCommand::Control(command) => Box::pin(control::run(command, context)).await,
    }
}
