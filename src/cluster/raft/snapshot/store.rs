//! The snapshot folder: the current snapshot, and those being built, sent or received.

use std::{
    collections::BTreeSet,
    fmt,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::{backoff::Backoff, random, time};
use ipfs_kit_store::{Batch, Kv};

use crate::raft::types::{LogIdOf, SnapshotMetaOf};

use super::{
    format,
    partial::{PARTIAL_TTL, PartialSnapshots},
};

/// Name of the current snapshot's file.
const CURRENT: &str = "current.snapshot";
/// How long the log after a transferred snapshot is kept for its receiver.
const RECEIVER_LOG_TTL: Duration = Duration::from_secs(2);
/// Free disk space that snapshots leave to the log: its next two segments.
const LOG_RESERVE_BYTES: u64 = 32 << 20;
/// The delays between attempts to build a snapshot. They exceed the shared schedules, because each
/// attempt may write the whole state.
const BUILD_BACKOFF: Backoff = Backoff {
    base: Duration::from_secs(1),
    max: Duration::from_secs(60),
};
/// Every this many attempts, a build starts even if a file as large as the last one would not fit:
/// the state may have shrunk.
const PROBE_EVERY: u32 = 8;

/// An open snapshot file; it stays readable after it is replaced.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotContent {
    pub file: Arc<File>,
    pub bytes: u64,
}

/// The snapshot data type in openraft's traits.
pub(crate) struct SnapshotFile {
    pub store: Arc<SnapshotStore>,
    /// The open file; `None` if there is no usable one, which is then built before the transfer.
    pub content: Option<SnapshotContent>,
    /// For a received snapshot: its file and the batch that replaces the state.
    pub received: Option<(PathBuf, Batch)>,
}

impl fmt::Debug for SnapshotFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotFile")
            .field("content", &self.content)
            .finish_non_exhaustive()
    }
}

/// The snapshots of one state.
pub(crate) struct SnapshotStore {
    kv: Arc<dyn Kv>,
    folder: PathBuf,
    status: Mutex<Status>,
    /// Held during a build. True once another store may use the folder.
    building: Mutex<bool>,
    /// Held while the current file is replaced or opened.
    file: Mutex<()>,
    /// Whether Raft runs; before that, openraft builds a missing snapshot.
    running: AtomicBool,
    /// The index up to which the log is to be purged.
    pub purging: Arc<AtomicU64>,
    /// Incomplete snapshots from other masters.
    pub partial: PartialSnapshots,
}

#[derive(Default)]
struct Status {
    /// The metadata of the current file, if it is usable.
    current: Option<SnapshotMetaOf>,
    /// Why the current file is unusable.
    damage: Option<String>,
    outgoing: Option<Outgoing>,
    /// The index of a transferred snapshot, and until when the log after it is kept.
    delivered: Option<(u64, Instant)>,
    postponed: Option<FailedBuild>,
    /// Why the last snapshot from another master was refused.
    refused: Option<String>,
}

impl Status {
    /// The snapshot in transfer; one that was abandoned, as by a change of the leader, is dropped.
    fn outgoing(&mut self) -> Option<&Outgoing> {
        self.outgoing
            .take_if(|outgoing| outgoing.last_progress + PARTIAL_TTL <= time::now());
        self.outgoing.as_ref()
    }
}

/// A snapshot in transfer. Its receivers continue with it even if there is a newer one, so that
/// their partial files stay useful.
struct Outgoing {
    meta: SnapshotMetaOf,
    content: SnapshotContent,
    /// The node ids of the receivers.
    to: BTreeSet<u64>,
    /// When a chunk of it was last sent.
    last_progress: Instant,
}

/// A failed build, which is retried.
struct FailedBuild {
    reason: String,
    failures: u32,
    retry_at: Instant,
}

fn index(meta: &SnapshotMetaOf) -> u64 {
    meta.last_log_id.map_or(0, |id| id.index)
}

/// Describes why a snapshot's file is unusable.
fn describe_damage(e: &io::Error) -> String {
    match e.kind() {
        io::ErrorKind::UnexpectedEof => "damaged snapshot: the file is truncated".into(),
        _ => e.to_string(),
    }
}

impl SnapshotStore {
    /// Opens or creates the folder. A snapshot that is newer than the state (`applied`) is
    /// installed, because a crash has interrupted its installation; a damaged one is left to
    /// [`SnapshotStore::check_recoverable`].
    pub(crate) fn open(
        kv: Arc<dyn Kv>,
        folder: &Path,
        applied: Option<LogIdOf>,
    ) -> io::Result<Self> {
        fs::create_dir_all(folder)?;
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            if path.file_name().is_some_and(|name| name != CURRENT)
                && let Err(error) = fs::remove_file(&path)
            {
                warn!(
                    %error,
                    file = %path.display(),
                    "failed to remove an incomplete snapshot"
                );
            }
        }

        let path = folder.join(CURRENT);
        let mut status = Status::default();
        let found = match format::meta(&path) {
            Ok(meta) if meta.last_log_id > applied => {
                format::load(&path).map(|(meta, batch)| (meta, Some(batch)))
            }
            found => found.map(|meta| (meta, None)),
        };
        match found {
            Ok((meta, batch)) => {
                if let Some(batch) = batch {
                    kv.commit(batch, ipfs_kit_store::Durability::Immediate)
                        .map_err(io::Error::other)?;
                }
                status.current = Some(meta);
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => status.damage = Some(describe_damage(&e)),
        }

        Ok(SnapshotStore {
            kv,
            purging: Arc::default(),
            folder: folder.into(),
            status: Mutex::new(status),
            building: Mutex::default(),
            file: Mutex::default(),
            running: AtomicBool::new(false),
            partial: PartialSnapshots::new(folder),
        })
    }

    fn status(&self) -> MutexGuard<'_, Status> {
        self.status.lock()
    }

    /// Errors when the snapshot is damaged but needed, because entries are missing between the
    /// state (`applied`) and the log (after `purged`, up to `last`).
    pub(crate) fn check_recoverable(
        &self,
        applied: Option<LogIdOf>,
        last: Option<LogIdOf>,
        purged: Option<LogIdOf>,
    ) -> io::Result<()> {
        let status = self.status();
        let file = self.folder.join(CURRENT);
        if let Some(damage) = &status.damage {
            if purged > applied || applied > last {
                let message = format!(
                    "{}: {damage}; the state cannot be rebuilt without it. Restore the file from a \
                     backup, or join again with a new repo",
                    file.display()
                );
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
            warn!(
                damage,
                file = %file.display(),
                "the snapshot is unusable, but not needed to start; rebuilding it"
            );
        }

        let outdated = status
            .current
            .as_ref()
            .is_some_and(|meta| meta.last_log_id < purged);
        drop(status);
        if outdated {
            self.mark_outdated();
        }
        Ok(())
    }

    /// Marks the current snapshot as older than the log: its receiver could not continue with the
    /// log.
    pub(crate) fn mark_outdated(&self) {
        let mut status = self.status();
        status.current = None;
        status.damage = Some("the snapshot is older than the log".into());
    }

    /// Records that Raft runs.
    pub(crate) fn start(&self) {
        self.running.store(true, Ordering::Release);
    }

    /// The last entry in the current snapshot.
    pub(crate) fn covered(&self) -> Option<LogIdOf> {
        self.status()
            .current
            .as_ref()
            .and_then(|meta| meta.last_log_id)
    }

    /// Builds a snapshot of the state and replaces the current one. After a failure, such as a full
    /// disk, the current one stays. Blocks.
    pub(crate) fn build(&self) -> io::Result<(SnapshotMetaOf, SnapshotContent)> {
        let is_closed = self.building.lock();
        if *is_closed {
            return Err(io::Error::other("Raft has stopped"));
        }

        let path = self.folder.join(format!("building-{:016x}", random::u64()));
        let built = self.build_at(&path);

        let mut status = self.status();
        match &built {
            Ok(_) => {
                if status.postponed.take().is_some() {
                    info!(
                        folder = %self.folder.display(),
                        "snapshots of the cluster's state can be written again"
                    );
                }
            }
            Err(error) => {
                let _ = fs::remove_file(&path);
                let reason = error.to_string();
                let failures = status.postponed.as_ref().map_or(1, |p| p.failures + 1);
                if status
                    .postponed
                    .as_ref()
                    .is_none_or(|before| before.reason != reason)
                {
                    warn!(
                        %error,
                        folder = %self.folder.display(),
                        "failed to write a snapshot of the cluster's state, so the Raft log cannot \
                         be compacted; free some space or check the disk. The master keeps running \
                         and will retry"
                    );
                }

                status.postponed = Some(FailedBuild {
                    reason,
                    failures,
                    retry_at: time::now() + BUILD_BACKOFF.wait(failures, 0.0),
                });
            }
        }
        built
    }

    /// Waits for a running build, and prevents further ones. Blocks.
    pub(crate) fn close(&self) {
        *self.building.lock() = true;
    }

    fn build_at(&self, path: &Path) -> io::Result<(SnapshotMetaOf, SnapshotContent)> {
        self.partial.expire()?;
        let failures = self
            .status()
            .postponed
            .as_ref()
            .map_or(0, |postponed| postponed.failures);
        let is_probe = (failures + 1).is_multiple_of(PROBE_EVERY);
        self.check_free_space(if is_probe { 0 } else { self.current_bytes() })?;

        // The state the snapshot covers becomes durable first: the log behind it may be purged.
        self.kv.sync().map_err(io::Error::other)?;
        debug!(snapshot_step = "the state is synced");

        let meta = format::write(&*self.kv, path, &|| self.check_free_space(0))?;
        let content = open(path)?;
        self.replace_current(path, &meta)?;
        Ok((meta, content))
    }

    /// The size of the current snapshot's file; 0 without one.
    pub(crate) fn current_bytes(&self) -> u64 {
        fs::metadata(self.folder.join(CURRENT)).map_or(0, |found| found.len())
    }

    /// Fails if writing `needed` bytes would leave too little disk space for the log. A failed
    /// write to the log stops Raft on this master, whereas a snapshot can wait.
    pub(crate) fn check_free_space(&self, needed: u64) -> io::Result<()> {
        let disk = rustix::fs::statvfs(&self.folder)?;
        let total = disk.f_blocks.saturating_mul(disk.f_frsize);
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let reserved = LOG_RESERVE_BYTES.min(total / 32);
        // Some file systems do not report their size.
        if total == 0 || free >= needed.saturating_add(reserved) {
            return Ok(());
        }

        let message = format!(
            "not enough disk space: a snapshot may need {} MiB and {} MiB are free, of which {} \
             MiB are reserved for the log",
            needed.div_ceil(1 << 20),
            free >> 20,
            reserved >> 20
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, message))
    }

    /// Replaces the current snapshot durably by a complete file, unless that is not newer.
    pub(crate) fn replace_current(&self, from: &Path, meta: &SnapshotMetaOf) -> io::Result<()> {
        debug!(snapshot_step = "the file is complete");
        let _file = self.file.lock();
        if self
            .status()
            .current
            .as_ref()
            .is_some_and(|current| current.last_log_id >= meta.last_log_id)
        {
            return fs::remove_file(from);
        }

        fs::rename(from, self.folder.join(CURRENT))?;
        File::open(&self.folder)?.sync_all()?;
        debug!(snapshot_step = "the file is the current one");

        let mut status = self.status();
        status.current = Some(meta.clone());
        status.damage = None;
        Ok(())
    }

    /// Copies the snapshot of another state; returns the file and the batch that replaces the
    /// state. Blocks.
    pub(crate) fn copy(&self, content: Option<&SnapshotContent>) -> io::Result<(PathBuf, Batch)> {
        let content = content.ok_or_else(|| format::damaged("there is no file"))?;
        let path = self.folder.join(format!("copied-{:016x}", random::u64()));
        io::copy(&mut &*content.file, &mut File::create(&path)?)?;
        let (_, batch) = format::load(&path)?;
        Ok((path, batch))
    }

    /// The snapshot to send: one in transfer, or the current one if it is usable. Blocks.
    pub(crate) fn current(&self) -> Option<(SnapshotMetaOf, SnapshotContent)> {
        let _file = self.file.lock();
        let mut status = self.status();
        if let Some(outgoing) = status.outgoing() {
            return Some((outgoing.meta.clone(), outgoing.content.clone()));
        }

        let meta = status.current.clone()?;
        match open(&self.folder.join(CURRENT)) {
            Ok(content) => Some((meta, content)),
            Err(e) => {
                status.current = None;
                status.damage = Some(describe_damage(&e));
                None
            }
        }
    }

    /// Whether Raft runs.
    pub(crate) fn is_running(&self) -> bool {
        self.running.load(Ordering::Acquire)
    }

    /// Marks a snapshot that was found damaged during its transfer, so that it is not sent again.
    pub(crate) fn mark_damaged(&self, meta: &SnapshotMetaOf, error: &io::Error) {
        let mut status = self.status();
        let damage = describe_damage(error);
        let file = self.folder.join(CURRENT);
        warn!(
            damage,
            file = %file.display(),
            "failed to send the snapshot; rebuilding it from the state"
        );

        status.outgoing = None;
        if status.current.as_ref() == Some(meta) {
            status.current = None;
            status.damage = Some(damage);
        }
    }

    /// Builds a snapshot if there is no usable one; returns the error message of the interrupted
    /// transfer. Blocks.
    pub(crate) fn repair(&self) -> String {
        {
            let status = self.status();
            if status.current.is_some() {
                return "there is a new snapshot".into();
            }
            if let Some(postponed) = status
                .postponed
                .as_ref()
                .filter(|postponed| postponed.retry_at > time::now())
            {
                return format!("there is no snapshot to send: {}", postponed.reason);
            }
        }

        match self.build() {
            Ok(_) => "a new snapshot was made".into(),
            Err(e) => format!("there is no snapshot to send: {e}"),
        }
    }

    /// Whether to build a snapshot although openraft does not request it.
    pub(crate) fn is_due(&self) -> bool {
        let status = self.status();
        match &status.postponed {
            Some(postponed) => postponed.retry_at <= time::now(),
            None => status.damage.is_some(),
        }
    }

    /// Why the last build failed, until one succeeds.
    pub(crate) fn postponed(&self) -> Option<String> {
        let status = self.status();
        let postponed = status.postponed.as_ref()?;
        Some(format!(
            "failed to write a snapshot in {}: {}",
            self.folder.display(),
            postponed.reason
        ))
    }

    /// Records the start of a transfer to a master.
    pub(crate) fn transfer_started(
        &self,
        to: u64,
        meta: &SnapshotMetaOf,
        content: &SnapshotContent,
    ) {
        let mut status = self.status();
        let outgoing = status.outgoing.get_or_insert_with(|| Outgoing {
            meta: meta.clone(),
            content: content.clone(),
            to: BTreeSet::new(),
            last_progress: time::now(),
        });
        if outgoing.meta == *meta {
            outgoing.to.insert(to);
        }
    }

    /// Records progress of a transfer.
    pub(crate) fn sent_chunk(&self) {
        if let Some(outgoing) = &mut self.status().outgoing {
            outgoing.last_progress = time::now();
        }
    }

    /// Records the end of a transfer to a master.
    pub(crate) fn transfer_finished(&self, to: u64, meta: &SnapshotMetaOf) {
        let mut status = self.status();
        status.delivered = Some((index(meta), time::now() + RECEIVER_LOG_TTL));
        if let Some(outgoing) = &mut status.outgoing {
            outgoing.to.remove(&to);
            if outgoing.to.is_empty() {
                status.outgoing = None;
            }
        }
    }

    /// The last entry of the oldest snapshot in transfer, after which its receivers need the log.
    pub(crate) fn oldest_needed(&self) -> Option<u64> {
        let mut status = self.status();
        let outgoing = status.outgoing().map(|outgoing| index(&outgoing.meta));
        let delivered = status
            .delivered
            .filter(|(_, until)| *until > time::now())
            .map(|(index, _)| index);
        outgoing.into_iter().chain(delivered).min()
    }

    /// Ends the transfers of snapshots and of entries whose receivers could not continue with the
    /// log after `upto`.
    pub(crate) fn log_purged(&self, upto: u64) {
        self.purging.store(upto, Ordering::Relaxed);
        let mut status = self.status();
        status.outgoing = status
            .outgoing
            .take()
            .filter(|outgoing| index(&outgoing.meta) >= upto);
    }

    /// Logs why a snapshot of another master is refused, once for each reason; `None` after one was
    /// accepted.
    pub(crate) fn report_refusal(&self, refusal: Option<&str>) {
        let mut status = self.status();
        if let Some(reason) = refusal
            && status.refused.as_deref() != refusal
        {
            warn!(
                reason,
                folder = %self.folder.display(),
                "refused a snapshot from another master, which will send it again; if the disk is \
                 full, free some space"
            );
        }
        status.refused = refusal.map(str::to_owned);
    }
}

fn open(path: &Path) -> io::Result<SnapshotContent> {
    let file = File::open(path)?;
    let bytes = file.metadata()?.len();
    Ok(SnapshotContent {
        file: Arc::new(file),
        bytes,
    })
}

#[cfg(test)]
mod tests {
    use ipfs_kit_store::kv::MemoryKv;

    use super::*;

    #[test]
    fn an_abandoned_transfer_needs_no_log_in_the_end() {
        let folder = tempfile::tempdir().unwrap();
        let store =
            SnapshotStore::open(Arc::new(MemoryKv::default()), folder.path(), None).unwrap();
        let content = SnapshotContent {
            file: Arc::new(tempfile::tempfile().unwrap()),
            bytes: 0,
        };

        store.transfer_started(2, &SnapshotMetaOf::default(), &content);
        assert_eq!(store.oldest_needed(), Some(0));

        store.status().outgoing.as_mut().unwrap().last_progress -= PARTIAL_TTL;
        assert_eq!(
            (store.oldest_needed(), Arc::strong_count(&content.file)),
            (None, 1)
        );
    }

    #[test]
    fn the_size_of_an_old_snapshot_does_not_prevent_a_smaller_one_for_good() {
        let folder = tempfile::tempdir().unwrap();
        let store =
            SnapshotStore::open(Arc::new(MemoryKv::default()), folder.path(), None).unwrap();
        let disk = rustix::fs::statvfs(folder.path()).unwrap();
        File::create(folder.path().join(CURRENT))
            .unwrap()
            .set_len(disk.f_blocks * disk.f_frsize)
            .unwrap();

        assert_eq!(
            store.build().unwrap_err().kind(),
            io::ErrorKind::StorageFull
        );
        assert!((0..10).any(|_| store.build().is_ok()));
    }

    #[test]
    fn a_build_frees_the_space_of_abandoned_partial_files() {
        let folder = tempfile::tempdir().unwrap();
        let store =
            SnapshotStore::open(Arc::new(MemoryKv::default()), folder.path(), None).unwrap();
        let [old, recent] = ["old", "recent"].map(|name| store.partial.open(name).unwrap());
        let modified = old.file.metadata().unwrap().modified().unwrap();
        old.file.set_modified(modified - 2 * PARTIAL_TTL).unwrap();

        store.build().unwrap();
        assert_eq!((old.path.exists(), recent.path.exists()), (false, true));
    }
}
