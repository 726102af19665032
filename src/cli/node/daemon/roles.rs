//! `master`, `worker` and `leecher`: `daemon` with a role.

use clap::Subcommand;

use ipfs_kit_base::Role;
use ipfs_kit_config::{RoleChoice, value::Value};

use super::{DaemonArgs, ready::ReadyOutput};
use crate::cli::{Context, Failure, json_help};

#[derive(Subcommand, Debug)]
pub(crate) enum RoleCommand {
    /// Run this node as a master of a cluster
    #[command(after_help = json_help::<ReadyOutput>("Masters with the same cluster.secret_file, \
cluster.join and cluster.expect found one cluster.
A master with nothing to join founds its own.

Examples:
  ipfs-kit master"))]
    Master(Box<DaemonArgs>),
    /// Run this node as a worker, which stores copies and runs tasks
    #[command(after_help = json_help::<ReadyOutput>("With the setting cluster.secret_file it \
needs no token.

Examples:
  ipfs-kit worker --join 192.168.1.7:4001 --token ipk1_..."))]
    Worker(Box<DaemonArgs>),
    /// Run this node as a leecher, which reads content and submits tasks
    #[command(after_help = json_help::<ReadyOutput>("With the setting cluster.secret_file it \
needs no token. Without a master it is a plain peer.

Examples:
  ipfs-kit leecher --join 192.168.1.7:4001 --token ipk1_..."))]
    Leecher(Box<DaemonArgs>),
}

pub(crate) async fn run(command: RoleCommand, context: &Context) -> Result<(), Failure> {
    let (role, args) = match command {
        RoleCommand::Master(args) => (Role::Master, args),
        RoleCommand::Worker(args) => (Role::Worker, args),
        RoleCommand::Leecher(args) => (Role::Leecher, args),
    };
    if let Some(other) = context.common.role.filter(|other| other.role() != role) {
        return Err(Failure::new(format!(
            "`ipfs-kit {role}` cannot be used with `--role {other}`; use \
             `ipfs-kit daemon --role {other}`"
        )));
    }

    let mut settings = context.settings()?.clone();
    // Keep a configured preset if it is based on this role.
    if settings
        .get("role")
        .to_string()
        .parse()
        .map(RoleChoice::role)
        != Ok(role)
    {
        settings.read_flag("role", "--role", role.as_str())?;
    }

    // A master with nothing to join founds a cluster of its own.
    let is_alone = ["cluster.join", "cluster.expect", "cluster.token_file"]
        .iter()
        .all(|name| settings.get(name) == Value::Unset);
    if role == Role::Master && is_alone && args.join.is_empty() && args.token.is_none() {
        settings.read_flag("cluster.expect", "master", "1")?;
    }

    Box::pin(super::run(*args, &context.with_settings(settings))).await
}
