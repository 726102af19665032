//! The subcommands of `cluster` for the loss of masters: `backup`, `recover` and `restore`.

use std::{
    io::Write,
    path::{Path, PathBuf},
};

use clap::Subcommand;
use schemars::JsonSchema;
use serde::Serialize;

use super::TimingName;
use crate::{
    cli::{
        Context, Failure, Need, json_help,
        output::{
            self,
            part_file::{PRIVATE, PartFile},
        },
        reach,
    },
    cluster::{Cluster, ClusterError, Recovery, Timing},
    store::Repo,
};

/// Recovery from the loss of masters.
#[derive(Subcommand, Debug)]
pub enum RecoveryCommand {
    /// Write the cluster's state and key into a new file; needs a master's daemon
    #[command(after_help = json_help::<BackupOutput>("\
Keep the file secret: it lets any node join as a master. It contains members, settings, tokens,
pins, pin requests, tasks, jobs, and the versions and aliases of datasets and models. To back up
content and metadata records, run `repo export` on the members.

Examples:
  ipfs-kit cluster backup monday.cluster"))]
    Backup {
        /// File to create
        file: PathBuf,
    },
    /// Continue with this master alone, after permanently losing the majority of the masters
    #[command(after_help = json_help::<RecoveryOutput>("\
Stop this master's daemon first. Afterwards start it again, and let other masters join. Changes that
only the lost masters had are gone. Never start the lost masters together again: they would continue
as the old cluster.

Examples:
  ipfs-kit cluster recover --confirm
  ipfs-kit cluster recover --confirm --timing wan     also change to longer timeouts"))]
    Recover {
        /// Confirm that the other masters are permanently lost
        #[arg(long)]
        confirm: bool,
        /// New Raft timeouts [default: unchanged]
        #[arg(long, value_enum)]
        timing: Option<TimingName>,
    },
    /// Make this node the first master of the cluster in a backup, after all masters were lost
    #[command(after_help = json_help::<RecoveryOutput>("\
The repo must not belong to a cluster, and its daemon must be stopped. Workers find the new master
when they are started with `daemon --join ADDR` and a new token.

Examples:
  ipfs-kit cluster restore monday.cluster"))]
    Restore {
        /// File written by `cluster backup`
        file: PathBuf,
    },
}

#[derive(Serialize, JsonSchema)]
struct BackupOutput {
    /// Path of the backup
    file: String,
    /// Size of the backup in bytes
    size: u64,
}

#[derive(Serialize, JsonSchema)]
struct RecoveryOutput {
    /// ID of the cluster
    cluster: String,
    /// The cluster's new epoch, which is the first part of the node IDs of members that join from
    /// now on
    epoch: u16,
    /// Peer ID of a master that was removed
    removed: Vec<String>,
}

pub async fn run(command: RecoveryCommand, context: &Context) -> Result<(), Failure> {
    match command {
        RecoveryCommand::Backup { file } => backup(&file, context).await,
        RecoveryCommand::Recover { confirm: false, .. } => Err(Failure::new(
            "recovery removes all other masters from the cluster; if they are permanently lost, \
             run the command again with `--confirm`",
        )),
        RecoveryCommand::Recover {
            confirm: true,
            timing,
        } => {
            reach::require_repo(&context.repo()?)?;
            let repo = open(context).await?;
            let recovered = match timing {
                None => Cluster::recover(&repo).await,
                Some(TimingName::Lan) => Cluster::recover_with(&repo, Timing::LAN).await,
                Some(TimingName::Wan) => Cluster::recover_with(&repo, Timing::WAN).await,
            };
            finish(repo, recovered, context).await
        }
        RecoveryCommand::Restore { file } => {
            let repo = open(context).await?;
            let restored = Cluster::restore(&repo, &file).await;
            finish(repo, restored, context).await?;

            context.note(
                "a backup has no content or metadata records; restore those of lost members with \
                 `ipfs-kit repo import`",
            );
            context.note(
                "members, tokens and privacy are as at the time of the backup; repeat later \
                 removals and revocations, and check `ipfs-kit cluster status`",
            );
            Ok(())
        }
    }
}

async fn backup(file: &Path, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Daemon).await?;
    let failed =
        |e: std::io::Error| Failure::new(format!("failed to write {}: {e}", file.display()));
    if file.exists() {
        return Err(Failure::new(format!(
            "{} exists; choose another name",
            file.display()
        )));
    }
    let part = PartFile::new(file, PRIVATE).map_err(failed)?;

    // The master writes a snapshot before it sends the first byte.
    let client = node.client().clone().with_timeout(context.timeout_or(None));
    let mut reply = client.get_bytes("/api/v1/cluster/backup").await?;
    let mut size = 0;
    while let Some(piece) = reply.next().await? {
        part.file().write_all(&piece).map_err(failed)?;
        size += piece.len() as u64;
    }
    part.commit(false).map_err(failed)?;

    let output = BackupOutput {
        file: file.display().to_string(),
        size,
    };
    context.show(&output, || {
        format!("{}: {}", output.file, output::bytes(output.size))
    })?;
    context.note(
        "not in this backup: content, metadata records and names; run `ipfs-kit repo export` on \
         each member",
    );
    Ok(())
}

/// Opens the repo, which no daemon may use.
async fn open(context: &Context) -> Result<Repo, Failure> {
    let config = context.config()?;
    let opening = crate::base::spawn_blocking(move || Repo::open(&config.repo, config.store));
    Ok(opening.await.map_err(|e| Failure::new(e.to_string()))??)
}

/// Closes the repo, and prints the result of a recovery or restore.
async fn finish(
    repo: Repo,
    result: Result<Recovery, ClusterError>,
    context: &Context,
) -> Result<(), Failure> {
    repo.close().await;
    let Recovery {
        cluster,
        epoch,
        removed,
    } = result?;

    let removed = removed.iter().map(ToString::to_string).collect();
    let output = RecoveryOutput {
        cluster: cluster.to_string(),
        epoch,
        removed,
    };
    context.show(&output, || {
        let removed = output
            .removed
            .iter()
            .map(|peer| format!("\nremoved {peer}"))
            .collect::<String>();
        format!(
            "this node is the only master of cluster {} now; start its daemon{removed}",
            output.cluster
        )
    })
}
