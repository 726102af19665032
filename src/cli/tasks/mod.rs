//! The commands that run work on a cluster.

pub(super) mod job;
mod short_id;
pub(super) mod task;

use clap::Subcommand;

use super::output::{Context, Failure};

#[derive(Subcommand, Debug)]
pub(super) enum Command {
    /// Submit tasks and read their results
    Task(task::TaskArgs),
    /// Run a program or task kind over many inputs
    Job(job::JobArgs),
}

pub(super) async fn run(command: Command, context: &Context) -> Result<(), Failure> {
    match command {
        Command::Task(args) => task::run(args, context).await,
        Command::Job(args) => job::run(args, context).await,
    }
}
