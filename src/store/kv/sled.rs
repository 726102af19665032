//! The sled engine: data that can be relearnt. A damaged folder is moved aside and recreated; while
//! that fails, as on a full disk, the store is empty and drops writes. Callers get no error in
//! either case.
//!
//! sled's flush survives the end of the process, but not a power cut. So the only guarantee is that
//! data read back was written.

use std::{
    fs, io,
    ops::Bound,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::{Arc, Weak, mpsc},
    thread,
    time::{Duration, Instant},
};

use parking_lot::RwLock;

use ipfs_kit_base::{
    retry::{self, Retry},
    time,
};

use super::{Batch, Durability, Kv, KvPair, Op, check_table, is_empty_range};
use crate::{StoreError, files::Lock};

/// How long a lazy commit waits for its flush.
const FLUSH_DELAY: Duration = Duration::from_secs(1);
/// Attempts to open a folder that sled has not unlocked yet; they take about two seconds.
const LOCK_ATTEMPTS: u32 = 110;

/// Time before a failed folder is opened again.
const REOPEN_COOLDOWN: Duration = Duration::from_secs(10);

/// A sled folder.
pub(crate) struct SledKv {
    dir: PathBuf,
    cache_bytes: u64,
    state: Arc<RwLock<SledState>>,
    /// Tells the flushing thread of a lazy commit.
    changed: mpsc::SyncSender<()>,
    // Keeps the repo locked while the folder is open.
    _lock: Option<Arc<Lock>>,
}

enum SledState {
    Open(sled::Db),
    /// Opening or using the folder failed at this time.
    Unavailable(Instant),
}

/// Why an operation failed.
#[derive(Debug)]
enum SledError {
    /// The data is corrupt.
    Damaged(String),
    /// An I/O error.
    Io(io::Error),
}

impl SledError {
    /// Whether the folder is still locked, which sled reports only in the text of its error.
    fn is_locked(&self) -> bool {
        matches!(self, SledError::Damaged(reason) if reason.contains("could not acquire lock"))
    }
}

/// Runs a call into sled, and classifies its error or panic.
fn catch_failure<T>(run: impl FnOnce() -> Result<T, sled::Error>) -> Result<T, SledError> {
    // sled panics on some corrupt data.
    match catch_unwind(AssertUnwindSafe(run)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(sled::Error::Io(e))) if !indicates_corruption(&e) => Err(SledError::Io(e)),
        Ok(Err(e)) => Err(SledError::Damaged(e.to_string())),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|s| (*s).to_owned()));
            Err(SledError::Damaged(
                text.unwrap_or_else(|| "sled panicked".into()),
            ))
        }
    }
}

/// Whether an I/O error of sled is a sign of corrupt files.
fn indicates_corruption(e: &io::Error) -> bool {
    matches!(
        e.kind(),
        io::ErrorKind::UnexpectedEof
            | io::ErrorKind::InvalidData
            | io::ErrorKind::InvalidInput
            | io::ErrorKind::NotFound
            | io::ErrorKind::IsADirectory
            | io::ErrorKind::NotADirectory
            | io::ErrorKind::AlreadyExists
            | io::ErrorKind::Other
    )
}

/// Opens the database. sled releases the file lock of a closed one on another thread, so this
/// retries.
fn open_db(dir: &Path, cache_bytes: u64) -> Result<sled::Db, SledError> {
    let mut retry = Retry::new(retry::LOCAL);
    for _ in 0..LOCK_ATTEMPTS {
        match try_open(dir, cache_bytes) {
            Err(error) if error.is_locked() => {
                // sled has no event to wait for.
                #[allow(clippy::disallowed_methods)]
                std::thread::sleep(retry.next_delay());
            }
            outcome => return outcome,
        }
    }

    Err(SledError::Io(io::Error::new(
        io::ErrorKind::WouldBlock,
        "the engine's files are still in use",
    )))
}

fn try_open(dir: &Path, cache_bytes: u64) -> Result<sled::Db, SledError> {
    catch_failure(|| {
        let db = sled::Config::new()
            .path(dir)
            .cache_capacity(cache_bytes)
            // sled's own timer syncs the file even when nothing has changed.
            .flush_every_ms(None)
            .mode(sled::Mode::LowSpace)
            .open()?;
        // Reads some rows to detect corruption early.
        db.iter().take(16).try_for_each(|row| row.map(drop))?;
        Ok(db)
    })
}

/// The key in sled's default tree, which holds all tables: batches are atomic only within one tree.
fn full_key(table: &str, key: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(table.len() + 1 + key.len());
    out.extend_from_slice(table.as_bytes());
    out.push(0);
    out.extend_from_slice(key);
    out
}

/// The first key after every key of `table`.
fn table_end(table: &str) -> Vec<u8> {
    let mut out = table.as_bytes().to_vec();
    out.push(1);
    out
}

impl SledKv {
    /// Opens or creates the folder `dir`. A damaged one is moved aside (replacing an earlier copy)
    /// and recreated; if that fails too, it is retried later.
    pub(crate) fn open(dir: &Path, cache_bytes: u64, lock: Option<Arc<Lock>>) -> Self {
        // Left behind if opening crashed the process: the next start then moves the folder aside.
        let marker = dir.with_extension("opening");
        let mut opened = Ok(());
        if marker.exists() {
            warn!(
                dir = %dir.display(),
                "the last start failed to open the sled folder; rebuilding it"
            );
            opened = set_aside(dir).map_err(SledError::Io);
        }

        let opened = opened.and_then(|()| {
            fs::write(&marker, b"").map_err(SledError::Io)?;
            match open_db(dir, cache_bytes) {
                Err(SledError::Damaged(reason)) => rebuild(dir, cache_bytes, &reason),
                opened => opened,
            }
        });
        let _ = fs::remove_file(&marker);

        let state = match opened {
            Ok(db) => SledState::Open(db),
            Err(error) => unavailable(dir, &error),
        };
        let state = Arc::new(RwLock::new(state));

        let (changed, changes) = mpsc::sync_channel(1);
        let flushed = Arc::downgrade(&state);
        let flusher = thread::Builder::new().name("sled flush".into());
        if let Err(error) = flusher.spawn(move || flush_changes(&flushed, &changes)) {
            warn!(%error, "failed to start a thread; peer data may be saved only at the end");
        }

        SledKv {
            dir: dir.into(),
            cache_bytes,
            state,
            changed,
            _lock: lock,
        }
    }

    /// Calls `run` with the database. If the data is corrupt, the store is recreated and `run` sees
    /// it empty. While the store is unavailable, the result is `T::default()`.
    fn with<T: Default>(
        &self,
        run: impl Fn(&sled::Db) -> Result<T, sled::Error>,
    ) -> Result<T, StoreError> {
        let error = match &*self.state.read() {
            SledState::Open(db) => match catch_failure(|| run(db)) {
                Ok(value) => return Ok(value),
                Err(error) => Some(error),
            },
            SledState::Unavailable(since)
                if time::now().saturating_duration_since(*since) < REOPEN_COOLDOWN =>
            {
                return Ok(T::default());
            }
            SledState::Unavailable(_) => None,
        };

        let mut state = self.state.write();
        close(&mut state);

        let opened = match error {
            Some(SledError::Damaged(reason)) => rebuild(&self.dir, self.cache_bytes, &reason),
            Some(error) => Err(error),
            None => open_db(&self.dir, self.cache_bytes),
        };
        let outcome = opened.and_then(|db| {
            let value = catch_failure(|| run(&db))?;
            *state = SledState::Open(db);
            Ok(value)
        });
        Ok(outcome.unwrap_or_else(|error| {
            *state = unavailable(&self.dir, &error);
            T::default()
        }))
    }
}

/// Flushes the database a while after each message, until the sender is gone.
fn flush_changes(state: &Weak<RwLock<SledState>>, changes: &mpsc::Receiver<()>) {
    while changes.recv().is_ok() {
        // Later commits share this flush.
        #[allow(clippy::disallowed_methods)]
        thread::sleep(FLUSH_DELAY);
        let _ = changes.try_recv();

        if let Some(state) = state.upgrade()
            && let SledState::Open(db) = &*state.read()
        {
            // sled keeps an error, and returns it to the next caller.
            let _ = catch_failure(|| db.flush());
        }
    }
}

impl Drop for SledKv {
    /// Closes the database here, and not on the flushing thread, which the process may not wait for.
    fn drop(&mut self) {
        close(&mut self.state.write());
    }
}

fn close(state: &mut SledState) {
    let old = std::mem::replace(state, SledState::Unavailable(time::now()));
    // Dropping the database flushes it, which may panic.
    let _ = catch_unwind(AssertUnwindSafe(|| drop(old)));
}

#[cfg(test)]
impl SledKv {
    /// Allows a retry at once.
    pub(super) fn try_now(&self) {
        let mut state = self.state.write();
        if let SledState::Unavailable(since) = &mut *state {
            *since = since.checked_sub(REOPEN_COOLDOWN).unwrap_or(*since);
        }
    }
}

fn rebuild(dir: &Path, cache_bytes: u64, reason: &str) -> Result<sled::Db, SledError> {
    warn!(
        dir = %dir.display(),
        reason,
        "the sled folder is damaged; moving it aside and rebuilding it"
    );
    set_aside(dir).map_err(SledError::Io)?;
    open_db(dir, cache_bytes)
}

fn unavailable(dir: &Path, error: &SledError) -> SledState {
    let reason = match error {
        SledError::Damaged(reason) => reason.clone(),
        SledError::Io(e) => e.to_string(),
    };
    warn!(
        dir = %dir.display(),
        reason,
        "the sled folder is unavailable; peer data is not stored until it can be reopened"
    );
    SledState::Unavailable(time::now())
}

/// Moves a folder aside, replacing an earlier copy.
fn set_aside(dir: &Path) -> io::Result<()> {
    let aside = dir.with_extension("damaged");
    let remove = |path: &Path| match fs::symlink_metadata(path) {
        Ok(meta) if meta.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(_) => Ok(()),
    };

    remove(&aside)?;
    match fs::rename(dir, &aside) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

impl Kv for SledKv {
    fn get(&self, table: &str, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let key = full_key(table, key);
        self.with(|db| Ok(db.get(&key)?.map(|v| v.to_vec())))
    }

    fn scan(
        &self,
        table: &str,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<KvPair>, StoreError> {
        check_table(table)?;
        if is_empty_range(from, to) {
            return Ok(Vec::new());
        }

        let prefix_len = table.len() + 1;
        let from = match from {
            Bound::Unbounded => Bound::Included(full_key(table, b"")),
            bound => bound.map(|key| full_key(table, key)),
        };
        let to = match to {
            Bound::Unbounded => Bound::Excluded(table_end(table)),
            bound => bound.map(|key| full_key(table, key)),
        };

        self.with(|db| {
            let rows = db.range((from.clone(), to.clone())).take(limit);
            rows.map(|row| row.map(|(k, v)| (k[prefix_len..].to_vec(), v.to_vec())))
                .collect()
        })
    }

    fn last(&self, table: &str) -> Result<Option<KvPair>, StoreError> {
        check_table(table)?;
        let prefix_len = table.len() + 1;
        self.with(|db| {
            let row = db
                .range(full_key(table, b"")..table_end(table))
                .next_back()
                .transpose()?;
            Ok(row.map(|(k, v)| (k[prefix_len..].to_vec(), v.to_vec())))
        })
    }

    fn commit(&self, batch: Batch, durability: Durability) -> Result<(), StoreError> {
        let ops = batch.checked()?;
        self.with(|db| {
            let mut changes = sled::Batch::default();
            for (position, op) in ops.iter().enumerate() {
                match op {
                    Op::Put { table, key, value } => {
                        changes.insert(full_key(table, key), &value[..])
                    }
                    Op::Delete { table, key } => changes.remove(full_key(table, key)),
                    Op::Clear { table } => {
                        // Puts earlier in this batch are not in the tree yet, but are cleared too.
                        for earlier in &ops[..position] {
                            if let Op::Put { key, .. } = earlier
                                && earlier.table() == table.as_str()
                            {
                                changes.remove(full_key(table, key));
                            }
                        }
                        for row in db.range(full_key(table, b"")..table_end(table)) {
                            changes.remove(row?.0);
                        }
                    }
                }
            }

            db.apply_batch(changes)?;
            if durability == Durability::Immediate {
                db.flush()?;
            } else if !ops.is_empty() {
                let _ = self.changed.try_send(());
            }
            Ok(())
        })
    }

    fn dump(
        &self,
        tables: &[&str],
        row: &mut dyn FnMut(&str, &[u8], &[u8]) -> io::Result<()>,
    ) -> Result<(), StoreError> {
        // sled has no snapshots, so the rows are copied first; this engine holds little data.
        let rows = tables
            .iter()
            .map(|t| self.scan(t, Bound::Unbounded, Bound::Unbounded, usize::MAX));
        let rows = rows.collect::<Result<Vec<_>, _>>()?;

        for (table, rows) in tables.iter().zip(rows) {
            for (key, value) in rows {
                row(table, &key, &value)?;
            }
        }
        Ok(())
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.with(|db| db.flush().map(drop))
    }

    fn drops_writes(&self) -> bool {
        matches!(*self.state.read(), SledState::Unavailable(_))
    }
}
