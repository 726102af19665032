//! `dataset pull` and `model pull`.

use std::path::PathBuf;

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use ipfs_kit_client::{
    Client,
    pull::{self, Existing, PullError, Source, Watcher},
};
use ipfs_kit_datasets::{Collection, Location};

use super::registry::warn;
use crate::cli::{
    Context, Failure, json_help,
    node::daemon::Stop,
    output::{
        bytes,
        progress::{Progress, ProgressArg},
    },
};

#[derive(Args, Debug)]
#[command(after_help = json_help::<Pulled>("An update keeps local changes, and stops if the \
version changes the same files. An interrupted pull continues when you repeat it.

Examples:
  ipfs-kit dataset pull pets@1
  ipfs-kit model pull classifier@production -o serving --update"))]
pub(crate) struct PullArgs {
    /// The version, or a file or folder of it
    #[arg(value_name = "NAME[@VERSION][/PATH]")]
    reference: String,
    /// Target folder; must be new or empty unless --update is given. The default is NAME@NUMBER
    #[arg(short, long, value_name = "PATH")]
    output: Option<PathBuf>,
    /// Update the folder to this version by writing only the differences
    #[arg(long, requires = "output")]
    update: bool,
    /// Discard local changes of the version's files
    #[arg(long, requires = "update")]
    force: bool,
    #[command(flatten)]
    progress: ProgressArg,
}

#[derive(Serialize, JsonSchema)]
struct Pulled {
    /// The version, as `model:NAME@3`
    reference: String,
    /// CID of the version's files
    cid: String,
    /// Output path
    path: String,
    /// Total size of the files in bytes
    size: u64,
    /// Whether the leader was unreachable, so that the version may be removed by now
    stale: bool,
    /// Number of files and links that were written
    written: u64,
    /// Number of files and links that were removed
    removed: u64,
    /// Bytes of the written files that came from the node
    fetched: u64,
    /// Warnings, such as about files in the folder that are not in the version
    warnings: Vec<String>,
}

impl Watcher for Progress {
    fn expect(&self, total_bytes: u64) {
        Progress::expect(self, total_bytes);
    }

    fn staged(&self, bytes: u64) {
        self.bytes(bytes);
    }
}

pub(crate) async fn run(
    kind: Collection,
    args: PullArgs,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let source = Source::find(client, kind, &args.reference, context.timeout()).await?;
    let location = source.location.clone();
    warn(context, &location.version.warnings);

    let out = args.output.unwrap_or_else(|| default_output(&location));
    let path = out.display().to_string();
    let existing = match (args.update, args.force) {
        (false, _) if !pull::can_fill(&out) => {
            return Err(Failure::new(format!(
                "{path} exists and is not empty; pass `--update`, or choose another folder with `-o`"
            )));
        }
        (_, false) => Existing::KeepChanges,
        (_, true) => Existing::DiscardChanges,
    };

    let mut signals = Stop::listen()?;
    let stop = CancellationToken::new();
    let progress = Progress::new(context, args.progress, "written", 1);
    let stopping = async {
        signals.wait().await;
        stop.cancel();
        std::future::pending().await
    };
    let outcome = tokio::select! {
        pulled = source.pull(&out, existing, &progress, &stop) => match pulled {
            Err(PullError::Stopped) => return Err(Failure::Stopped),
            pulled => pulled?,
        },
        never = stopping => never,
    };
    drop(progress);
    warn(context, &outcome.warnings);

    let version = location.version;
    let reference = version.reference;
    let mut text = format!(
        "{path}: {reference}{}, {}",
        location.path,
        bytes(outcome.size)
    );
    if args.update {
        text += &format!(
            "; {} written, {} removed, {} fetched",
            outcome.written,
            outcome.removed,
            bytes(outcome.fetched)
        );
    }
    let pulled = Pulled {
        reference,
        cid: version.cid,
        path,
        size: outcome.size,
        stale: version.stale,
        written: outcome.written,
        removed: outcome.removed,
        fetched: outcome.fetched,
        warnings: outcome.warnings,
    };
    context.show(&pulled, || text)
}

/// `NAME@NUMBER`, or the last name of the path within the version.
fn default_output(Location { version, path }: &Location) -> PathBuf {
    match path.rsplit_once('/') {
        Some((_, name)) => name.into(),
        None => {
            let name = version.name.rsplit('/').next().unwrap_or_default();
            format!("{name}@{}", version.version).into()
        }
    }
}
