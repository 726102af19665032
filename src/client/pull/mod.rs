//! Writes the files of a version to a folder, for the command and the library (ADR 56).
//!
//! Every pull and push leaves a [`record`] of the folder's files. An update reads the version's
//! [`listing`], makes a [`plan`] from both and the disk, gets the changed files into [`staging`],
//! and only then changes the [`folder`]. Requests go through the [`link`], which repeats them.

pub mod compare;
mod error;
mod files;
mod first;
mod folder;
mod link;
mod listing;
mod plan;
pub mod record;
mod staging;
mod status;
mod update;

use std::{
    cell::Cell,
    ffi::OsStr,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    sync::LazyLock,
    time::Duration,
};

use rustix::fs::Mode;
use tokio_util::sync::CancellationToken;

use crate::{Client, ClientError, origin::Base};
use ipfs_kit_base::{HasKind, Kind, printable, spawn_blocking};
use ipfs_kit_datasets::{Collection, Location, Modes};
use ipfs_kit_server::http::rest::entries::{EntryReply, EntryType};

pub use self::{error::PullError, status::FolderStatus};
use self::{folder::STAGING, link::Link, record::Item};

/// Maximum number of concurrent requests to the node.
const CONCURRENT_REQUESTS: usize = 16;

/// Is told how far a pull has come.
pub trait Watcher: Sync {
    /// The bytes that are to be staged. A pull that continues in another way calls it again.
    fn expect(&self, _total_bytes: u64) {}

    fn staged(&self, _bytes: u64) {}
}

impl Watcher for () {}

/// What an update does about local changes of files that the version changes too.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Existing {
    /// It stops, and changes nothing.
    KeepChanges,
    DiscardChanges,
}

/// What a pull has done.
#[derive(Default)]
pub struct Outcome {
    /// The total size of the files.
    pub size: u64,
    /// The number of files and links that were written.
    pub written: u64,
    pub removed: u64,
    /// The bytes of the written files that came from the node.
    pub fetched: u64,
    pub warnings: Vec<String>,
}

/// A version, or a file or folder of one, that can be pulled.
pub struct Source {
    link: Link,
    pub location: Location,
}

/// A pull in progress.
struct Pull<'a> {
    link: Link,
    base: Base,
    /// The file or folder that is pulled.
    top: EntryReply,
    modes: Modes,
    chunker: Option<String>,
    /// The size of the version's blocks, if all of it is pulled.
    size: Option<u64>,
    progress: &'a dyn Watcher,
    staged: Cell<u64>,
    fetched: Cell<u64>,
}

impl Pull<'_> {
    /// Counts staged bytes that were on this machine.
    fn count_reused(&self, bytes: u64) {
        self.staged.update(|staged| staged + bytes);
        self.progress.staged(self.staged.get());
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
    fn can_continue(&self, error: &PullError) -> bool {
        matches!(error, PullError::Stopped) || self.link.has_given_up()
    }

    /// The error of a pull whose files stay in `partial`.
    fn interrupted(&self, error: PullError, partial: &Path) -> PullError {
        error.with_note(&format!(
            "nothing was changed. Repeat the pull to continue with what has arrived, which is in {}",
            printable(&partial.display().to_string())
        ))
    }
}

impl Source {
    /// Looks up `NAME[@VERSION][/PATH]`. `patience` is how long the node may be out of reach during
    /// the pull.
    pub async fn find(
        client: &Client,
        kind: Collection,
        reference: &str,
        patience: Option<Duration>,
    ) -> Result<Source, ClientError> {
        let link = Link::new(client, patience)?;
        let location = link.client.locate_version(kind, reference).await?;
        Ok(Source { link, location })
    }

    /// Fills `out`, or updates it if it has files. The future blocks on the disk, and is not `Send`.
    pub async fn pull(
        self,
        out: &Path,
        existing: Existing,
        progress: &dyn Watcher,
        stop: &CancellationToken,
    ) -> Result<Outcome, PullError> {
        let Source { link, location } = self;
        let is_unused = first::is_unused(out);
        let force = existing == Existing::DiscardChanges;
        let base = Base::of(&location);
        let root = base.address();
        let (top, modes) = futures::try_join!(
            link.call(async |client| client.entry(&root).await),
            link.call(async |client| client.modes(&base).await),
        )?;

        let version = location.version;
        let pull = Pull {
            link,
            base,
            top,
            modes,
            chunker: version.chunker,
            size: version.size.filter(|_| location.path.is_empty()),
            progress,
            staged: Cell::new(0),
            fetched: Cell::new(0),
        };
        let outcome = match pull.top.kind {
            EntryType::Directory if is_unused => first::run(&pull, out, stop).await?,
            EntryType::Directory => update::run(&pull, out, force, stop).await?,
            EntryType::File if is_unused => first::single_file(&pull, out, stop).await?,
            _ => {
                return Err(PullError::new(
                    Kind::Invalid,
                    format!(
                        "{}{} is not a folder; pull a single file to a new path, without `--update`",
                        version.reference, location.path
                    ),
                ));
            }
        };
        let fetched = pull.fetched.get();
        Ok(Outcome { fetched, ..outcome })
    }
}

/// Whether `out` is new, is empty, or has an unfinished pull.
pub fn can_fill(out: &Path) -> bool {
    first::is_unused(out) || below(out, STAGING).exists()
}

/// The permission bits that new files do not get.
fn umask() -> u32 {
    // It can only be read by setting it. A file that another thread creates meanwhile is private.
    static UMASK: LazyLock<u32> = LazyLock::new(|| {
        let mask = rustix::process::umask(Mode::RWXG | Mode::RWXO);
        rustix::process::umask(mask);
        mask.bits() as _
    });
    *UMASK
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
async fn is_removed(link: &Link, base: &Base) -> Result<bool, PullError> {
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
    stop: &CancellationToken,
    work: impl Future<Output = Result<T, PullError>>,
) -> Result<T, PullError> {
    tokio::select! {
        done = Box::pin(work) => done,
        () = stop.cancelled() => Err(PullError::Stopped),
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, PullError> + Send + 'static,
) -> Result<T, PullError> {
    spawn_blocking(work)
        .await
        .map_err(|error| PullError::new(Kind::Bug, error.to_string()))?
}
