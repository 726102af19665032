//! The commands for IPNS names and their keys.

pub(super) mod key;
pub(super) mod name;

use clap::Subcommand;

use super::output::{Context, Failure};

#[derive(Subcommand, Debug)]
pub(super) enum Command {
    /// Publish and resolve IPNS names, whose content can change
    Name(name::NameArgs),
    /// Create and manage the keys that sign names
    Key(key::KeyArgs),
}

pub(super) async fn run(command: Command, context: &Context) -> Result<(), Failure> {
    match command {
        Command::Name(args) => name::run(args, context).await,
        Command::Key(args) => key::run(args, context).await,
    }
}
