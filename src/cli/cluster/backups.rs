//! `cluster backups`: lists, checks and deletes backups with content. Also the options by which
//! `cluster backup` and `cluster restore` reach them.

use std::{num::NonZeroUsize, path::PathBuf, sync::Arc};

use clap::{Args, Subcommand};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_backup::{Destination, SecretKey, Storage};
use ipfs_kit_base::{time, units::plural};
use ipfs_kit_client::backup::{self, Backup, Backups, HoldLine, Observer, Pruned, Verified};
use ipfs_kit_ipfs::content::repo_transfer::PackedExport;
use ipfs_kit_tier::{BucketAddress, BucketFolder};

use crate::cli::{
    Context, Failure, json_help,
    output::{
        self, bytes,
        printable::printable,
        progress::{Progress, ProgressArg},
    },
};

const NOT_CHECKED: &str =
    "this is what was written; `ipfs-kit cluster backups verify` checks that it is still there";

/// How to read and write a destination.
#[derive(Args, Debug)]
pub(super) struct AccessArgs {
    /// The age key with which the destination is encrypted, as `age-keygen -o FILE` writes it
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// URL of the S3 server [default: AWS_ENDPOINT_URL, the profile's, or Amazon S3]
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// The bucket's region [default: AWS_REGION, the profile's, or us-east-1]
    #[arg(long)]
    region: Option<String>,
}

pub(super) fn is_bucket(name: &str) -> bool {
    name.starts_with("s3://")
}

impl AccessArgs {
    /// The destination of this name, which is not opened yet.
    pub(super) fn destination(
        &self,
        name: &str,
        context: &Context,
    ) -> Result<Destination, Failure> {
        let storage = if is_bucket(name) {
            let address = BucketAddress {
                url: name.into(),
                endpoint: self.endpoint.clone(),
                region: self.region.clone(),
            };
            let options = context.settings()?.tiers(&context.config()?);
            Storage::Bucket(Arc::new(BucketFolder::new(address, &options)?))
        } else if name.is_empty() || name.contains("://") {
            return Err(Failure::new(
                "invalid destination: expected a folder, s3://BUCKET or s3://BUCKET/PREFIX",
            ));
        } else {
            Storage::Folder(name.into())
        };

        let key = self.key_file.as_deref().map(SecretKey::read).transpose()?;
        Ok(Destination::new(storage, key, name.into()))
    }
}

#[derive(Args, Debug)]
pub(crate) struct DestinationArgs {
    /// A folder or s3://BUCKET/PREFIX that `cluster backup --with-content` has written to
    #[arg(value_name = "DEST")]
    name: String,
    #[command(flatten)]
    access: AccessArgs,
}

impl DestinationArgs {
    async fn open(&self, context: &Context) -> Result<Destination, Failure> {
        Ok(backup::open(self.access.destination(&self.name, context)?).await?)
    }
}

#[derive(Subcommand, Debug)]
pub(crate) enum BackupsCommand {
    /// List the backups, oldest first
    #[command(after_help = json_help::<ListOutput>("Examples:
  ipfs-kit cluster backups ls /backup/cluster"))]
    Ls(DestinationArgs),
    /// List the pins and versions in a backup
    #[command(after_help = json_help::<ShowOutput>("Examples:
  ipfs-kit cluster backups show /backup/cluster"))]
    Show {
        #[command(flatten)]
        destination: DestinationArgs,
        /// The backup's ID or number [default: the newest]
        #[arg(long, value_name = "ID")]
        backup: Option<String>,
    },
    /// Read all backups, or an export, and name what is missing or damaged
    #[command(after_help = json_help::<Verified>("\
The next backup saves the lost blocks again, as far as the cluster has them. The exit code is 1 if
damage was found, or a backup is incomplete. DEST may also be a folder of `repo export`.

Examples:
  ipfs-kit cluster backups verify /backup/cluster
  ipfs-kit cluster backups verify monday"))]
    Verify {
        #[command(flatten)]
        destination: DestinationArgs,
        #[command(flatten)]
        progress: ProgressArg,
    },
    /// Delete old backups, and the blocks that only they need
    #[command(after_help = json_help::<Pruned>("\
It waits for running backups and restores, and can be interrupted at any time.

Examples:
  ipfs-kit cluster backups prune /backup/cluster --keep 14"))]
    Prune {
        #[command(flatten)]
        destination: DestinationArgs,
        /// Keep the last N backups of each cluster; its last complete one stays too
        #[arg(long, value_name = "N", value_parser = count)]
        keep: NonZeroUsize,
        #[command(flatten)]
        progress: ProgressArg,
    },
}

fn count(text: &str) -> Result<NonZeroUsize, &'static str> {
    text.parse().map_err(|_| "expected a number from 1 on")
}

#[derive(Serialize, JsonSchema)]
struct ListOutput {
    backups: Vec<ListedBackup>,
}

#[derive(Serialize, JsonSchema)]
struct ListedBackup {
    /// ID of the backup, which begins with its number
    id: String,
    /// ID of the cluster
    cluster: String,
    /// The moment that it has saved, in milliseconds since 1970
    time_ms: u64,
    /// Size of its distinct blocks, which it may share with other backups
    bytes: u64,
    /// Whether the cluster has sent every block; `verify` finds later damage
    complete: bool,
}

#[derive(Serialize, JsonSchema)]
struct ShowOutput {
    /// ID of the backup
    backup: String,
    holds: Vec<HoldLine>,
}

/// Shows the notes and the progress of a command on a destination.
pub(super) struct Screen<'a> {
    context: &'a Context,
    progress: Progress,
}

impl<'a> Screen<'a> {
    pub(super) fn new(context: &'a Context, flag: ProgressArg, verb: &'static str) -> Self {
        let progress = Progress::new(context, flag, verb, 1);
        Screen { context, progress }
    }
}

impl Observer for Screen<'_> {
    fn note(&self, text: &str) {
        self.context.note(text);
    }

    fn progress(&self, blocks: u64, bytes: u64) {
        output::waiting::data_arrived();
        self.progress.blocks(blocks, bytes);
    }
}

/// A line for each item, after a line break. Items may have users' text.
pub(super) fn labelled<'a>(label: &str, items: impl IntoIterator<Item = &'a String>) -> String {
    let line = |item: &String| format!("\n{label}: {}", printable(item));
    items.into_iter().map(line).collect()
}

pub(super) async fn run(command: BackupsCommand, context: &Context) -> Result<(), Failure> {
    match command {
        BackupsCommand::Ls(destination) => list(&destination.open(context).await?, context).await,
        BackupsCommand::Show {
            destination,
            backup,
        } => {
            show(
                &destination.open(context).await?,
                backup.as_deref(),
                context,
            )
            .await
        }
        BackupsCommand::Verify {
            destination,
            progress,
        } => verify(&destination, progress, context).await,
        BackupsCommand::Prune {
            destination,
            keep,
            progress,
        } => prune(&destination.open(context).await?, keep, progress, context).await,
    }
}

async fn list(destination: &Destination, context: &Context) -> Result<(), Failure> {
    let backups = Backups::of(destination).await?;
    let listed = |Backup { id, manifest }| ListedBackup {
        id,
        cluster: manifest.cluster,
        time_ms: manifest.time_ms,
        bytes: manifest.bytes,
        complete: manifest.incomplete.is_empty(),
    };
    let output = ListOutput {
        backups: backups.readable.into_iter().map(listed).collect(),
    };

    context.show(&output, || {
        output::lines(&output.backups, |backup| {
            format!(
                "{}  {}  {}  cluster {}{}",
                backup.id,
                time::utc(backup.time_ms),
                bytes(backup.bytes),
                printable(&backup.cluster),
                if backup.complete { "" } else { "  incomplete" }
            )
        })
    })?;

    if backups.unreadable.is_empty() {
        context.note(if output.backups.is_empty() {
            "no backup has finished here"
        } else {
            NOT_CHECKED
        });
        return Ok(());
    }
    Err(Failure::new(format!(
        "these backups are unreadable, as their manifests are damaged: {}",
        backups.unreadable.join(", ")
    )))
}

async fn show(
    destination: &Destination,
    wanted: Option<&str>,
    context: &Context,
) -> Result<(), Failure> {
    let backup = Backup::find(destination, wanted).await?;
    let contents = backup.contents(destination).await?;
    let output = ShowOutput {
        holds: contents.lines(&backup.manifest.incomplete),
        backup: backup.id,
    };
    context.show(&output, || {
        output::lines(&output.holds, |hold| printable(&hold.text()))
    })?;
    context.note(NOT_CHECKED);
    Ok(())
}

async fn verify(
    args: &DestinationArgs,
    progress: ProgressArg,
    context: &Context,
) -> Result<(), Failure> {
    let destination = args.access.destination(&args.name, context)?;
    let export = PackedExport::open(destination.clone()).await?;

    let screen = Screen::new(context, progress, "read");
    let verified = match &export {
        Some(export) => backup::verify_export(export, &screen).await?,
        None => backup::verify(&backup::open(destination).await?, &screen).await?,
    };
    drop(screen);
    let is_intact = verified.damaged.is_empty() && verified.incomplete.is_empty();

    context.show(&verified, || {
        format!(
            "read {} and {} of packs{}{}{}",
            plural(verified.backups, "backup"),
            bytes(verified.bytes),
            if is_intact { "; all is intact" } else { "" },
            labelled("found", &verified.damaged),
            labelled("incomplete", &verified.incomplete),
        )
    })?;

    match (is_intact, verified.incomplete.is_empty()) {
        (true, _) => Ok(()),
        (false, true) if export.is_some() => Err(Failure::new(
            "the export has damaged files, but an import would lack nothing; check its disk",
        )),
        (false, true) => Err(Failure::new(
            "the destination has damaged objects, but every backup can be restored; check its disk",
        )),
        (false, false) if export.is_some() => Err(Failure::new(
            "the export is incomplete, and an import takes the rest; export the repo again",
        )),
        (false, false) => Err(Failure::new(
            "backups are incomplete; the next backup saves again what the cluster still has",
        )),
    }
}

async fn prune(
    destination: &Destination,
    keep: NonZeroUsize,
    progress: ProgressArg,
    context: &Context,
) -> Result<(), Failure> {
    let pruned = backup::prune(destination, keep, &Screen::new(context, progress, "moved")).await?;
    if pruned.retained_bytes > 0 {
        context.note(&format!(
            "the bucket has versioning, so it keeps the {} that were deleted until a lifecycle \
             rule expires noncurrent versions",
            bytes(pruned.retained_bytes)
        ));
    }
    context.show(&pruned, || {
        format!(
            "deleted {}, kept {}, and freed {}",
            plural(pruned.deleted.len(), "backup"),
            pruned.kept.len(),
            bytes(pruned.freed_bytes)
        )
    })
}
