//! The subcommands of `cluster` for the loss of machines: `backup`, `recover` and `restore`.

use std::{
    io::Write,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{Args, Subcommand};
use schemars::JsonSchema;
use serde::Serialize;
use tempfile::NamedTempFile;
use tokio_util::sync::CancellationToken;

use ipfs_kit_backup::Destination;
use ipfs_kit_base::{Role, units::plural};
use ipfs_kit_client::{
    Client,
    backup::{self, Backup, Restored, Saved},
    routes,
};
use ipfs_kit_cluster::{ClusterError, Recovery, Timing};
use ipfs_kit_member::Cluster;
use ipfs_kit_store::Repo;

use super::{
    TimingName,
    backups::{self, AccessArgs, BackupsCommand, Screen, is_bucket, labelled},
};
use crate::cli::{
    Context, Failure, Need, json_help,
    node::daemon::Stop,
    output::{
        self,
        part_file::{PRIVATE, PartFile},
        progress::ProgressArg,
    },
    reach,
};

/// How long an interrupted backup may take to give up its lock and its holds.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Recovery from the loss of masters.
#[derive(Subcommand, Debug)]
pub(crate) enum RecoveryCommand {
    /// Back up the cluster, with or without its content; needs a master's daemon
    #[command(after_help = json_help::<BackupOutput>("\
Every backup has the cluster's state and key, so keep it secret: it lets any node join as a master.
With --with-content, it also has the metadata records and all content of one moment. Only blocks
that the destination lacks are read, also after an interruption. The exit code is 1 if content is
missing, also from an older backup. The access key of a bucket comes from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a web
identity, a container's role, or AWS_PROFILE.

Examples:
  ipfs-kit cluster backup --with-content backups
  ipfs-kit cluster backup monday.cluster              only the state"))]
    Backup(BackupArgs),
    /// List, verify and prune backups with content; needs no daemon
    #[command(after_help = "Examples:
  ipfs-kit cluster backups ls /backup/cluster")]
    Backups {
        #[command(subcommand)]
        command: BackupsCommand,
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
    /// Restore a backup's content into a running cluster, or its state as a new first master
    #[command(after_help = json_help::<RestoreOutput>("\
With --with-content or --only, it needs a master's daemon. It adds what the cluster lacks, removes
nothing, and can be repeated. The exit code is 1 if anything is missing.

Otherwise it makes this node the first master of the saved cluster, after all masters were lost. The
repo must not belong to a cluster, and its daemon must be stopped. Workers find the new master when
they are started with `daemon --join ADDR` and a new token. While the saved cluster runs, try this
only with --rehearse.

Examples:
  ipfs-kit cluster restore --with-content /backup/cluster
  ipfs-kit cluster restore --only model:net@3 /backup/cluster
  ipfs-kit cluster restore monday.cluster"))]
    Restore(RestoreArgs),
}

#[derive(Args, Debug)]
pub(crate) struct BackupArgs {
    /// File to create; with --with-content, a folder or s3://BUCKET/PREFIX to add the backup to
    #[arg(value_name = "DEST")]
    file: PathBuf,
    /// Save the content and the metadata records too
    #[arg(long)]
    with_content: bool,
    /// Write to a bucket without --key-file; whoever reads it can join as a master
    #[arg(long, requires = "with_content", conflicts_with = "key_file")]
    unencrypted: bool,
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    progress: ProgressArg,
}

#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// The file, folder or s3://BUCKET/PREFIX that `cluster backup` has written
    #[arg(value_name = "SOURCE")]
    file: PathBuf,
    /// Restore pins, versions, metadata, settings and API tokens into the running cluster
    #[arg(long)]
    with_content: bool,
    /// Restore only this: a pin's CID or name, `dataset:NAME[@VERSION]` or `model:NAME[@VERSION]`
    #[arg(long, value_name = "WHAT")]
    only: Vec<String>,
    /// Give the restored cluster a new key and ID, so that it cannot affect the saved one
    #[arg(long, conflicts_with_all = ["with_content", "only"])]
    rehearse: bool,
    /// The ID or number of a backup with content [default: the newest]
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    progress: ProgressArg,
}

#[derive(Serialize, JsonSchema)]
struct BackupOutput {
    /// Path or URL of the backup
    file: String,
    /// Bytes that were written
    size: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    content: Option<Saved>,
}

#[derive(Serialize, JsonSchema)]
struct RestoreOutput {
    /// ID of the cluster
    cluster: String,
    /// Peer ID of a master that was removed
    removed: Vec<String>,
    /// The cluster's new epoch, which is the first part of the node IDs of members that join from
    /// now on; absent when content is restored
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u16")]
    epoch: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content: Option<Restored>,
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

pub(super) async fn run(command: RecoveryCommand, context: &Context) -> Result<(), Failure> {
    match command {
        RecoveryCommand::Backup(args) if args.with_content => {
            Box::pin(backup_content(args, context)).await
        }
        RecoveryCommand::Backup(args) => backup_state(args, context).await,
        RecoveryCommand::Backups { command } => Box::pin(backups::run(command, context)).await,
        RecoveryCommand::Recover { confirm: false, .. } => Err(Failure::new(
            "recovery removes all other masters from the cluster; if they are permanently lost, \
             run the command again with `--confirm`",
        )),
        RecoveryCommand::Recover {
            confirm: true,
            timing,
        } => {
            crate::cli::missing_repo::refuse(&context.repo()?)?;
            let repo = open(context).await?;
            let recovered = match timing {
                None => Cluster::recover(&repo).await,
                Some(TimingName::Lan) => Cluster::recover_with(&repo, Timing::LAN).await,
                Some(TimingName::Wan) => Cluster::recover_with(&repo, Timing::WAN).await,
            };
            finish(repo, recovered, context).await
        }
        RecoveryCommand::Restore(args) if args.with_content || !args.only.is_empty() => {
            Box::pin(restore_content(args, context)).await
        }
        RecoveryCommand::Restore(args) => Box::pin(restore_state(args, context)).await,
    }
}

/// The name of a destination, which is text.
fn name_of(path: &Path) -> Result<&str, Failure> {
    let invalid = || Failure::new("invalid destination: expected a name in UTF-8");
    path.to_str().ok_or_else(invalid)
}

async fn backup_content(args: BackupArgs, context: &Context) -> Result<(), Failure> {
    let name = name_of(&args.file)?;
    if is_bucket(name) && args.access.key_file.is_none() && !args.unencrypted {
        return Err(Failure::new(
            "a backup has the cluster's key, with which any node can join as a master. Encrypt it \
             with `--key-file FILE`, which `age-keygen -o FILE` makes, or pass `--unencrypted`",
        ));
    }

    let destination = args.access.destination(name, context)?;
    let node = reach::node(context, Need::Daemon).await?;
    let client = node.client().clone().with_timeout(context.timeout_or(None));
    if client.cluster_status().await?.me.role != Role::Master {
        return Err(Failure::new(
            "only a master makes backups; run the command on one",
        ));
    }
    let destination = backup::open_or_create(destination).await?;

    let screen = Screen::new(context, args.progress, "saved");
    let saved = save_until_signal(&client, &destination, &screen).await?;
    drop(screen);

    let text = format!(
        "backup {} in {name}: {}, {} and {}, {} in all\nread {}, wrote {}{}{}{}",
        saved.backup,
        plural(saved.pins, "pin"),
        plural(saved.versions, "version"),
        plural(saved.records, "metadata record"),
        output::bytes(saved.bytes),
        output::bytes(saved.read_bytes),
        output::bytes(saved.written_bytes),
        labelled("left out", &saved.left_out),
        labelled("incomplete", &saved.incomplete),
        labelled("damaged older backup", &saved.damaged),
    );
    let is_complete = saved.incomplete.is_empty();
    // A known loss must not fail every backup, and so stop the prunes that follow them.
    let has_found_loss = saved.has_found_damage && !saved.damaged.is_empty();
    let output = BackupOutput {
        file: name.into(),
        size: saved.written_bytes,
        content: Some(saved),
    };
    context.show(&output, || text)?;

    if !is_complete {
        return Err(Failure::new(
            "the backup is incomplete, because no member has sent some blocks; everything else is \
             saved. See `ipfs-kit cluster status`, and run the command again",
        ));
    }
    if has_found_loss {
        return Err(Failure::new(
            "the new backup is complete, but older ones have lost content that the cluster no \
             longer has; `ipfs-kit cluster backups verify` lists it",
        ));
    }
    Ok(())
}

async fn save_until_signal(
    client: &Client,
    destination: &Destination,
    screen: &Screen<'_>,
) -> Result<Saved, Failure> {
    let mut signals = Stop::listen()?;
    let stop = CancellationToken::new();
    let is_overdue = async {
        signals.wait().await;
        stop.cancel();
        let _ = tokio::time::timeout(CLEANUP_TIMEOUT, signals.wait()).await;
    };

    tokio::select! {
        saved = backup::save(client, destination, screen, stop.cancelled()) => Ok(saved?),
        () = is_overdue => Err(Failure::new(
            "the backup was interrupted; the cluster holds its pins for up to an hour",
        )),
    }
}

async fn restore_content(args: RestoreArgs, context: &Context) -> Result<(), Failure> {
    if args.file.is_file() {
        return Err(Failure::new(
            "a backup in one file has no content; leave out `--with-content` and `--only`",
        ));
    }
    let destination = args.access.destination(name_of(&args.file)?, context)?;
    let destination = backup::open(destination).await?;
    let node = reach::node(context, Need::Daemon).await?;
    let client = node.client().clone().with_timeout(context.timeout_or(None));

    let screen = Screen::new(context, args.progress, "restored");
    let wanted = args.backup.as_deref();
    let restored = backup::restore(&client, &destination, wanted, &args.only, &screen).await?;
    drop(screen);

    let text = format!(
        "restored {}, {} and {} from backup {}; sent {}{}{}{}{}",
        plural(restored.pins, "pin"),
        plural(restored.versions, "version"),
        plural(restored.records, "metadata record"),
        restored.backup,
        output::bytes(restored.sent_bytes),
        labelled("setting", &restored.settings),
        labelled("API token", &restored.tokens),
        labelled("warning", &restored.warnings),
        labelled("missing", &restored.missing),
    );
    if !restored.tokens.is_empty() {
        context.note("API tokens are as at the time of the backup; repeat later revocations");
    }

    let missing = restored.missing.len();
    let output = RestoreOutput {
        cluster: restored.cluster.clone(),
        removed: Vec::new(),
        epoch: None,
        content: Some(restored),
    };
    context.show(&output, || text)?;

    if missing == 0 {
        return Ok(());
    }
    Err(Failure::new(format!(
        "failed to restore {}; everything else is restored",
        plural(missing, "item")
    )))
}

async fn restore_state(args: RestoreArgs, context: &Context) -> Result<(), Failure> {
    let name = args.file.to_string_lossy();
    let has_content = is_bucket(&name) || args.file.is_dir();
    if !has_content && args.backup.is_some() {
        return Err(Failure::new(
            "`--backup` chooses among backups with content, and this is a file",
        ));
    }

    let mut state = None;
    let mut source = None;
    if has_content {
        let destination = args.access.destination(name_of(&args.file)?, context)?;
        let destination = backup::open(destination).await?;
        let backup = Backup::find(&destination, args.backup.as_deref()).await?;
        state = Some(backup.state_file(&destination).await?);
        source = Some((backup, destination));
    }

    let repo = open(context)
        .await
        .map_err(|failure| match failure.text() {
            Some(text) if has_content => Failure::new(format!(
                "{text}. To restore into a running cluster, pass `--with-content`"
            )),
            _ => failure,
        })?;
    let unpacked = state.map(|state| unpack(&repo, &state)).transpose()?;
    let file = unpacked.as_ref().map_or(&*args.file, |file| file.path());

    let restored = if args.rehearse {
        Cluster::rehearse(&repo, file).await
    } else {
        Cluster::restore(&repo, file).await
    };
    drop(unpacked);

    // At once: the next backup of this cluster would lack them, and become the one to restore.
    let mut imported = Ok(());
    if let (Ok(_), Some((backup, destination))) = (&restored, &source) {
        imported = backup.import_records(destination, &repo).await;
    }
    finish(repo, restored, context).await?;

    imported.map_err(|error| {
        Failure::new(format!(
            "the state is restored, but not the metadata records: {error}. Start the daemon, and \
             repeat this command with `--with-content` before the next backup"
        ))
    })?;

    context.note(if has_content {
        "if workers are lost too, remove them, join new ones, and repeat this command with \
         `--with-content`"
    } else {
        "a backup has no content or metadata records; restore those of lost members with \
         `ipfs-kit repo import`"
    });
    context.note(
        "members, tokens and privacy are as at the time of the backup; repeat later removals and \
         revocations, and check `ipfs-kit cluster status`",
    );
    Ok(())
}

/// Writes a cluster's state into the repo's folder for temporary files, as it has the key.
fn unpack(repo: &Repo, state: &[u8]) -> Result<NamedTempFile, Failure> {
    let failed = |error| Failure::new(format!("failed to unpack the cluster's state: {error}"));
    let mut file = NamedTempFile::new_in(repo.scratch()?).map_err(failed)?;
    file.write_all(state).map_err(failed)?;
    Ok(file)
}

async fn backup_state(args: BackupArgs, context: &Context) -> Result<(), Failure> {
    let file = &args.file;
    if args.access.key_file.is_some() || is_bucket(&file.to_string_lossy()) {
        return Err(Failure::new(
            "only a backup with `--with-content` can be encrypted, or written to a bucket",
        ));
    }

    let node = reach::node(context, Need::Daemon).await?;
    let failed =
        |e: std::io::Error| Failure::new(format!("failed to write {}: {e}", file.display()));
    if file.is_dir() {
        return Err(Failure::new(format!(
            "{} exists; to add a backup to this folder, pass `--with-content`",
            file.display()
        )));
    }
    if file.exists() {
        return Err(Failure::new(format!(
            "{} exists; choose another name",
            file.display()
        )));
    }
    let part = PartFile::new(file, PRIVATE).map_err(failed)?;

    // The master writes a snapshot before it sends the first byte.
    let client = node.client().clone().with_timeout(context.timeout_or(None));
    let mut reply = client.call(routes::CLUSTER_BACKUP, &[]).await?;
    let mut size = 0;
    while let Some(piece) = reply.next().await? {
        part.file().write_all(&piece).map_err(failed)?;
        size += piece.len() as u64;
    }
    part.commit(false).map_err(failed)?;

    let output = BackupOutput {
        file: file.display().to_string(),
        size,
        content: None,
    };
    context.show(&output, || {
        format!("{}: {}", output.file, output::bytes(output.size))
    })?;
    context.note(
        "not in this backup: content, metadata records and names; pass `--with-content`, or run \
         `ipfs-kit repo export` on each member",
    );
    Ok(())
}

/// Opens the repo, which no daemon may use.
async fn open(context: &Context) -> Result<Repo, Failure> {
    let config = context.config()?;
    let opening = ipfs_kit_base::spawn_blocking(move || Repo::open(&config.repo, config.store));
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
