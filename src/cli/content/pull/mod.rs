//! `dataset pull` and `model pull` (ADR 56).
//!
//! Every pull leaves a [`record`] of what it wrote. An update reads the version's [`listing`],
//! makes a [`plan`] from both and the disk, gets the changed [`files`] into a staging folder, and
//! only then changes the [`folder`].

mod files;
mod folder;
mod listing;
mod plan;
pub mod record;
mod update;

use std::{
    fs::Metadata,
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::Args;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;

use self::record::{Item, Items, MAX_ITEMS, Record};
use super::registry::warn;
use crate::{
    base::spawn_blocking,
    cli::{
        Context, Failure, json_help,
        node::daemon::Stop,
        output::{
            bytes,
            progress::{Progress, ProgressArg},
        },
    },
    dag::unixfs::Attributes,
    http::{Client, client::survey::is_missing_or_empty},
    registry::{Collection, Version},
};

/// Maximum number of concurrent requests to the node.
const CONCURRENT_REQUESTS: usize = 16;

#[derive(Args, Debug)]
#[command(after_help = json_help::<Pulled>("An update stops at local changes, and removes only \
what a pull wrote.

Examples:
  ipfs-kit dataset pull pets@1
  ipfs-kit model pull classifier@production -o serving --update"))]
pub struct PullArgs {
    /// The version
    #[arg(value_name = "NAME[@VERSION]")]
    reference: String,
    /// Target folder; must be new or empty unless --update is given. The default is NAME@NUMBER
    #[arg(short, long, value_name = "PATH")]
    output: Option<PathBuf>,
    /// Update the folder to this version by writing only the differences
    #[arg(long, requires = "output")]
    update: bool,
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
    /// Whether the leader was unreachable, so that the reference may now point to another version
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

/// The parts of [`Pulled`] that depend on the folder.
struct Outcome {
    size: u64,
    written: u64,
    removed: u64,
    fetched: u64,
    warnings: Vec<String>,
}

pub async fn run(
    kind: Collection,
    args: PullArgs,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let query = [("kind", kind.name()), ("arg", args.reference.as_str())];
    let version: Version = client.get_json("/api/v1/registry/version", &query).await?;
    warn(context, &version.warnings);

    let name = version.name.rsplit('/').next().unwrap_or_default();
    let out = args
        .output
        .unwrap_or_else(|| format!("{name}@{}", version.version).into());
    let path = out.display().to_string();
    if !args.update && !is_missing_or_empty(&out) {
        return Err(Failure::new(format!(
            "{path} exists and is not empty; pass `--update`, or choose another folder with `-o`"
        )));
    }

    let mut stop = Stop::listen()?;
    let progress = Progress::new(context, args.progress, "written", 1);
    let outcome = if args.update && out.exists() {
        update::run(client, &version.cid, &out, &progress, &mut stop).await?
    } else {
        until_stopped(&mut stop, write_all(client, &version, &out, &progress)).await?
    };
    drop(progress);

    let Outcome {
        size,
        written,
        removed,
        fetched,
        warnings,
    } = outcome;
    let Version {
        reference,
        cid,
        stale,
        ..
    } = version;
    warn(context, &warnings);

    let mut text = format!("{path}: {reference}, {}", bytes(size));
    if args.update {
        text += &format!(
            "; {written} written, {removed} removed, {} fetched",
            bytes(fetched)
        );
    }
    context.show(
        &Pulled {
            reference,
            cid,
            path,
            size,
            stale,
            written,
            removed,
            fetched,
            warnings,
        },
        || text,
    )
}

/// Writes a version into a new or empty folder, in one stream as `get` does.
async fn write_all(
    client: &Client,
    version: &Version,
    out: &Path,
    progress: &Progress,
) -> Result<Outcome, Failure> {
    let files = Arc::new(Mutex::new(Items::new()));
    let observed_files = files.clone();
    let on_file = move |path: &[Vec<u8>], attributes: Attributes, metadata: &Metadata| {
        let mut files = observed_files.lock();
        if files.len() <= MAX_ITEMS {
            files.insert(
                path.join(&b'/').into(),
                Item::streamed(attributes, metadata),
            );
        }
    };

    let getting = client.get_observed(&version.cid, out, progress.of(0), Some(Box::new(on_file)));
    let totals = progress
        .while_counting(getting, std::future::ready(version.size))
        .await?;
    let files = std::mem::take(&mut *files.lock());

    let mut warnings = Vec::new();
    if totals.directories > 0
        && let Err(failure) = save_record(client, &version.cid, out, files).await
    {
        let reason = failure.text().unwrap_or_default();
        warnings.push(format!(
            "the files are complete, but `--update` will not know that a pull wrote them: {reason}"
        ));
    }
    Ok(Outcome {
        size: totals.bytes,
        written: totals.files + totals.symlinks,
        removed: 0,
        fetched: totals.bytes,
        warnings,
    })
}

async fn save_record(client: &Client, root: &str, out: &Path, files: Items) -> Result<(), Failure> {
    let mut record = Record::new(out)?;
    record.items = listing::read(client, root, &files).await?;
    for (path, item) in &mut record.items {
        item.stamp = files.get(path).and_then(|file| file.stamp);
        item.is_written = true;
    }

    record.finish().await
}

async fn until_stopped<T>(
    stop: &mut Stop,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::select! {
        done = Box::pin(work) => done,
        () = stop.wait() => Err(Failure::Stopped),
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    spawn_blocking(work)
        .await
        .map_err(|error| Failure::new(error.to_string()))?
}
