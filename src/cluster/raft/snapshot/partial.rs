//! Partial files of snapshots from other masters, kept so that a broken transfer can resume.

use std::{
    fs::{self, File, OpenOptions},
    io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use tokio::sync::{Mutex, MutexGuard, watch};

use ipfs_kit_base::time;

/// The prefix of partial files.
const PREFIX: &str = "part-";
/// The most partial files kept.
const MAX_PARTIAL_FILES: usize = 2;
/// How long a partial file, and its snapshot at the sender, is kept without progress.
pub(super) const PARTIAL_TTL: Duration = Duration::from_secs(30 * 60);

/// A partial file that is open for appending.
pub(crate) struct OpenPartial {
    pub path: PathBuf,
    pub file: File,
    /// The bytes that earlier transfers have written.
    pub received: u64,
}

/// The partial snapshots in a folder.
pub(crate) struct PartialSnapshots {
    folder: PathBuf,
    /// Held while a snapshot is received.
    receiving: Mutex<()>,
    /// The number of the stream with the right to receive.
    newest: watch::Sender<u64>,
}

impl PartialSnapshots {
    pub(super) fn new(folder: &Path) -> Self {
        PartialSnapshots {
            folder: folder.into(),
            receiving: Mutex::default(),
            newest: watch::Sender::new(0),
        }
    }

    /// Acquires the right to receive a snapshot. The newest stream gets it, because an older one
    /// may be broken without an error yet; the older stream must release it when
    /// [`ReceivePermit::superseded`] resolves.
    pub(crate) async fn acquire(&self, timeout: Duration) -> Option<ReceivePermit<'_>> {
        let mut number = 0;
        self.newest.send_modify(|newest| {
            *newest += 1;
            number = *newest;
        });
        let newest = self.newest.subscribe();

        let held = tokio::time::timeout(timeout, self.receiving.lock())
            .await
            .ok()?;
        Some(ReceivePermit {
            number,
            newest,
            _held: held,
        })
    }

    /// Opens the partial file of the snapshot `name`. Removes other partial files when they are too
    /// many or too old. Blocks.
    pub(crate) fn open(&self, name: &str) -> io::Result<OpenPartial> {
        let path = self.folder.join(format!("{PREFIX}{name}"));

        let mut others = self.list()?;
        others.retain(|(_, other)| *other != path);
        let excess = (others.len() + 1).saturating_sub(MAX_PARTIAL_FILES);
        for (at, (modified, path)) in others.into_iter().enumerate() {
            if at < excess || is_expired(modified) {
                fs::remove_file(path)?;
            }
        }

        let file = OpenOptions::new().create(true).append(true).open(&path)?;
        let received = file.metadata()?.len();
        Ok(OpenPartial {
            path,
            file,
            received,
        })
    }

    /// Removes the partial files that are too old, unless a snapshot is being received. Blocks.
    pub(crate) fn expire(&self) -> io::Result<()> {
        let Ok(_held) = self.receiving.try_lock() else {
            return Ok(());
        };

        let mut old = self
            .list()?
            .into_iter()
            .filter(|(modified, _)| is_expired(*modified));
        old.try_for_each(|(_, path)| fs::remove_file(path))
    }

    /// Removes all partial files. Blocks.
    pub(crate) fn clear(&self) -> io::Result<()> {
        self.list()?
            .into_iter()
            .try_for_each(|(_, path)| fs::remove_file(path))
    }

    /// The partial files with the time of their last change, the oldest first.
    fn list(&self) -> io::Result<Vec<(SystemTime, PathBuf)>> {
        let mut all = Vec::new();
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(PREFIX) {
                all.push((entry.metadata()?.modified()?, entry.path()));
            }
        }
        all.sort_unstable();
        Ok(all)
    }
}

fn is_expired(modified: SystemTime) -> bool {
    let modified = modified
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap_or_default();
    modified + PARTIAL_TTL < Duration::from_millis(time::unix_ms())
}

/// The exclusive right to receive a snapshot, from [`PartialSnapshots::acquire`].
pub(crate) struct ReceivePermit<'s> {
    number: u64,
    newest: watch::Receiver<u64>,
    _held: MutexGuard<'s, ()>,
}

impl ReceivePermit<'_> {
    /// Resolves when a newer stream requests the permit.
    pub(crate) async fn superseded(&mut self) {
        let number = self.number;
        // The sender is not dropped before the mutex of the guard.
        let _ = self.newest.wait_for(|newest| *newest > number).await;
    }
}
