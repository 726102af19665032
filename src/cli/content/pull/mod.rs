//! `dataset pull` and `model pull` (ADR 56).
//!
//! Every pull and push leaves a [`record`] of the folder's files. An update reads the version's
//! [`listing`], makes a [`plan`] from both and the disk, gets the changed files into [`staging`],
//! and only then changes the [`folder`]. Requests go through the [`link`], which repeats them.

pub(super) mod compare;
mod files;
mod first;
mod folder;
mod link;
mod listing;
mod plan;
pub mod record;
mod staging;
pub(super) mod status;
mod update;

use std::{
    cell::Cell,
    ffi::OsStr,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use self::{folder::STAGING, link::Link, record::Item};
use super::registry::warn;
use crate::{
    base::{HasKind, Kind, spawn_blocking},
    cli::{
        Context, Failure, json_help,
        node::daemon::Stop,
        output::{
            bytes,
            printable::printable,
            progress::{Progress, ProgressArg},
        },
    },
    http::{
        Client, ClientError,
        client::{executables::Executables, origin::Base},
        rest::entries::{EntryReply, EntryType},
    },
    registry::{Collection, Location},
};

/// Maximum number of concurrent requests to the node.
const CONCURRENT_REQUESTS: usize = 16;

#[derive(Args, Debug)]
#[command(after_help = json_help::<Pulled>("An update keeps local changes, and stops if the \
version changes the same files. An interrupted pull continues when you repeat it.

Examples:
  ipfs-kit dataset pull pets@1
  ipfs-kit model pull classifier@production -o serving --update"))]
pub struct PullArgs {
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
    warnings: Vec<String>,
}

/// A pull in progress.
struct Pull<'a> {
    link: Link,
    base: Base,
    /// The file or folder that is pulled.
    top: EntryReply,
    executables: Executables,
    chunker: Option<String>,
    /// The size of the version's blocks, if all of it is pulled.
    size: Option<u64>,
    progress: &'a Progress,
    staged: Cell<u64>,
    fetched: Cell<u64>,
}

impl Pull<'_> {
    /// Counts staged bytes that were on this machine.
    fn count_reused(&self, bytes: u64) {
        self.staged.update(|staged| staged + bytes);
        self.progress.bytes(self.staged.get());
    }

    /// Counts staged bytes that came from the node.
    fn count_fetched(&self, bytes: u64) {
        self.count_streamed(bytes);
        self.count_reused(bytes);
    }

    /// Counts bytes from the node whose progress was shown already.
    fn count_streamed(&self, bytes: u64) {
        self.fetched.update(|fetched| fetched + bytes);
        self.link.data_arrived();
    }

    fn restart_progress(&self, total: u64) {
        self.staged.set(0);
        self.progress.expect(total);
    }

    /// Whether the staged files should stay for the next attempt. After a local error, such as a
    /// full disk, they should not.
    fn can_continue(&self, error: &Failure) -> bool {
        matches!(error, Failure::Stopped) || self.link.has_given_up()
    }

    /// The error of a pull whose files stay in `partial`.
    fn interrupted(&self, error: Failure, partial: &Path) -> Failure {
        let reason = match &error {
            Failure::Message(text) => text,
            _ => "stopped",
        };
        Failure::new(format!(
            "{reason}; nothing was changed. Repeat the command to continue with what has arrived, \
             which is in {}",
            printable(&partial.display().to_string())
        ))
    }
}

pub async fn run(
    kind: Collection,
    args: PullArgs,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let link = Link::new(client, context.timeout())?;
    let location = link.client.locate_version(kind, &args.reference).await?;
    warn(context, &location.version.warnings);

    let out = args.output.unwrap_or_else(|| default_output(&location));
    let path = out.display().to_string();
    let is_unused = first::is_unused(&out);
    if !args.update && !is_unused && !below(&out, STAGING).exists() {
        return Err(Failure::new(format!(
            "{path} exists and is not empty; pass `--update`, or choose another folder with `-o`"
        )));
    }

    let base = Base::of(&location);
    let root = base.address();
    let (top, executables) = futures::try_join!(
        link.call(async |client| describe_top(client, &root).await),
        link.call(async |client| client.executables(&base).await),
    )?;

    let mut stop = Stop::listen()?;
    let progress = Progress::new(context, args.progress, "written", 1);
    let version = location.version;
    let pull = Pull {
        link,
        base,
        top,
        executables,
        chunker: version.chunker,
        size: version.size.filter(|_| location.path.is_empty()),
        progress: &progress,
        staged: Cell::new(0),
        fetched: Cell::new(0),
    };
    let outcome = match pull.top.kind {
        EntryType::Directory if is_unused => first::run(&pull, &out, &mut stop).await?,
        EntryType::Directory => update::run(&pull, &out, args.force, &mut stop).await?,
        EntryType::File if is_unused => first::single_file(&pull, &out, &mut stop).await?,
        _ => {
            return Err(Failure::new(format!(
                "{}{} is not a folder; pull a single file to a new path, without `--update`",
                version.reference, location.path
            )));
        }
    };
    let fetched = pull.fetched.get();
    drop(progress);
    warn(context, &outcome.warnings);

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
            bytes(fetched)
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
        fetched,
        warnings: outcome.warnings,
    };
    context.show(&pulled, || text)
}

/// Describes what is to be pulled. A daemon of an earlier release cannot list entries, but it can
/// stream a folder, which is all that a first pull needs.
async fn describe_top(client: &Client, root: &str) -> Result<EntryReply, ClientError> {
    let missing = match client.entry(root).await {
        Err(error) if error.kind() == Kind::NotFound => error,
        described => return described,
    };

    match client.files_stat(&format!("/ipfs/{root}"), false).await {
        Ok(stat) if stat.kind == "directory" => Ok(EntryReply {
            name: String::new(),
            cid: stat.hash,
            kind: EntryType::Directory,
            size: 0,
            target: String::new(),
            mode: None,
            mtime: None,
        }),
        _ => Err(missing),
    }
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

fn below(folder: &Path, path: &[u8]) -> PathBuf {
    folder.join(OsStr::from_bytes(path))
}

fn file_bytes<'a>(items: impl Iterator<Item = &'a Item>) -> u64 {
    items
        .filter(|item| item.is_file())
        .map(|item| item.node.size)
        .fold(0, u64::saturating_add)
}

/// Whether the registry no longer has a folder's version.
async fn is_removed(link: &Link, base: &Base) -> Result<bool, Failure> {
    let (kind, name) = base.name().split_once(':').unwrap_or_default();
    let kind = kind.parse()?;
    let reference = format!("{name}@{}", base.id);

    let look_up = async |client: &Client| match client.locate_version(kind, &reference).await {
        Err(error) if error.kind() == Kind::NotFound => Ok(true),
        found => found.map(|_| false),
    };
    Ok(link.call(look_up).await?)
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
