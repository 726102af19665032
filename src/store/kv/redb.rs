//! The redb engine: durable state such as pins and cluster state.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    ops::Bound,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::{Mutex, MutexGuard};
use redb::{
    Database, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition, TableError,
    WriteTransaction,
};

use super::{
    Batch, Durability, Kv, KvPair, Op, is_empty_range,
    journal::{self, Journal, JournalMark},
    write_behind::Buffer,
};
use crate::{
    StoreError,
    files::{Lock, drop_page_cache, sync_dir},
};

type Table<'a> = TableDefinition<'a, &'static [u8], &'static [u8]>;
type OpenTable = redb::ReadOnlyTable<&'static [u8], &'static [u8]>;

/// A read transaction with the tables that were opened in it.
struct View {
    transaction: ReadTransaction,
    tables: BTreeMap<String, Option<Arc<OpenTable>>>,
}

/// A redb file, with or without a journal.
pub struct RedbKv {
    /// Shared by reads until the next commit: opening a table costs more than a lookup in it.
    /// Dropped before `db`.
    view: Mutex<Option<View>>,
    db: Database,
    path: PathBuf,
    journal: Option<Mutex<Journal>>,
    /// Changes that are durable in the journal, but not yet in redb. Lock the journal first if both
    /// are needed.
    buffered: Mutex<Buffer>,
    // Keeps the repo locked while the file is open.
    _lock: Option<Arc<Lock>>,
}

fn redb_error(e: impl Into<redb::Error>) -> StoreError {
    match e.into() {
        redb::Error::Io(source) => StoreError::io("using a redb file")(source),
        redb::Error::Corrupted(reason) => StoreError::Damaged {
            what: "a redb file".into(),
            offset: 0,
            reason,
        },
        redb::Error::PreviousIo => StoreError::Poisoned {
            reason: "an earlier write to a redb file failed".into(),
        },
        other => StoreError::Engine {
            engine: "redb",
            reason: other.to_string(),
        },
    }
}

fn damaged(path: &Path, reason: &dyn std::fmt::Display) -> StoreError {
    let reason = format!("{reason}; restore it from a backup");
    StoreError::Damaged {
        what: path.display().to_string(),
        offset: 0,
        reason,
    }
}

/// Whether redb has closed the file, which it records only when every sync has succeeded.
pub(super) fn was_closed(file: &File) -> bool {
    // The flags follow the magic number; see "File format" in redb's design document.
    const RECOVERY_REQUIRED: u8 = 2;
    let mut header = [0; 10];
    file.read_exact_at(&mut header, 0).is_ok() && header[9] & RECOVERY_REQUIRED == 0
}

impl RedbKv {
    /// Opens or creates the file at `path`, with a page cache of `cache_bytes`.
    pub fn open(
        path: &Path,
        cache_bytes: usize,
        lock: Option<Arc<Lock>>,
    ) -> Result<Self, StoreError> {
        // redb refuses a file whose creation was interrupted, so a new one is renamed when it is
        // complete.
        let is_new = fs::metadata(path).map_or(true, |found| found.len() == 0);
        let temporary = path.with_extension("redb.tmp");
        let _ = fs::remove_file(&temporary);
        let target = if is_new { &temporary } else { path };

        if let Ok(file) = File::open(target)
            && !was_closed(&file)
        {
            drop_page_cache(&file);
        }
        let db = Database::builder()
            .set_cache_size(cache_bytes)
            .create(target)
            .map_err(|e| match e.into() {
                redb::Error::Corrupted(reason) => damaged(path, &reason),
                redb::Error::Io(e) if e.kind() == io::ErrorKind::InvalidData => damaged(path, &e),
                other => redb_error(other),
            })?;

        if is_new {
            let io = StoreError::io("creating a redb file");
            fs::rename(&temporary, path).map_err(&io)?;
            path.parent().map_or(Ok(()), sync_dir).map_err(&io)?;
        }

        Ok(RedbKv {
            view: Mutex::default(),
            db,
            path: path.into(),
            journal: None,
            buffered: Mutex::default(),
            _lock: lock,
        })
    }

    /// As [`RedbKv::open`], with a journal: immediate commits are one write and one sync there, and
    /// reach redb when the journal is full and at [`Kv::sync`]. A missing journal is created for an
    /// existing file.
    pub(crate) fn journaled(
        path: &Path,
        cache_bytes: usize,
        lock: Option<Arc<Lock>>,
    ) -> Result<Self, StoreError> {
        let mut kv = Self::open(path, cache_bytes, lock)?;
        let mark = match kv.get(journal::TABLE, journal::KEY)? {
            Some(row) => Some(
                JournalMark::decode(&row)
                    .ok_or_else(|| damaged(path, &"its reference to the journal is invalid"))?,
            ),
            None => None,
        };

        let (mut journal, missing_ops) = Journal::open(&path.with_extension("journal"), mark)?;
        if journal.is_behind() {
            kv.checkpoint(&mut journal, missing_ops)?;
        }

        kv.journal = Some(Mutex::new(journal));
        Ok(kv)
    }

    /// Locks the journal; commits require it.
    pub(super) fn journal(&self) -> Option<MutexGuard<'_, Journal>> {
        Some(self.journal.as_ref()?.lock())
    }

    /// Checks the journal. A damaged one is replaced without loss, because this process has its
    /// content in memory.
    fn check_journal(&self) -> Result<(), StoreError> {
        let Some(mut journal) = self.journal() else {
            return Ok(());
        };

        let io = StoreError::io("checking a journal");
        let Err(offset) = journal.check().map_err(&io)? else {
            return Ok(());
        };

        self.checkpoint(&mut journal, Vec::new())?;
        let path = self.path.with_extension("journal");
        journal.recreate(&path).map_err(&io)?;

        Err(StoreError::Damaged {
            what: path.display().to_string(),
            offset: offset as u64,
            reason: "it was replaced; nothing is lost, because all its changes are in the redb \
                     file beside it"
                .into(),
        })
    }

    fn buffered(&self) -> MutexGuard<'_, Buffer> {
        self.buffered.lock()
    }

    /// Commits `ops` and everything in the journal to redb, and voids the journal.
    fn checkpoint(&self, journal: &mut Journal, mut ops: Vec<Op>) -> Result<(), StoreError> {
        // If this fails, redb may still have committed it, and voided all earlier frames.
        journal.fall_behind();
        self.apply_buffered()?;
        ops.push(journal.mark());
        self.apply(ops, redb::Durability::Immediate)?;
        journal.reset();
        Ok(())
    }

    /// Commits to the journal if possible, otherwise to redb.
    fn commit_now(&self, journal: &mut Journal, ops: Vec<Op>) -> Result<(), StoreError> {
        // The journal cannot show a cleared table to readers; clears are rare.
        let clears = ops.iter().any(|op| matches!(op, Op::Clear { .. }));
        if clears || !journal.frame(&ops) {
            return self.checkpoint(journal, ops);
        }

        // Visible only when durable: readers may treat a change as acknowledged.
        let Err(error) = journal.append() else {
            self.buffered().add(ops);
            return Ok(());
        };

        warn!(
            %error,
            file = %self.path.display(),
            "failed to write the journal; committing to redb directly"
        );
        self.checkpoint(journal, ops)
    }

    /// Applies buffered changes to redb without a sync: scans read only redb.
    fn apply_buffered(&self) -> Result<(), StoreError> {
        let mut buffered = self.buffered();
        self.write(&buffered)?;
        *buffered = Buffer::default();
        Ok(())
    }

    /// Commits the rows of a buffer without a sync.
    pub(super) fn write(&self, buffer: &Buffer) -> Result<(), StoreError> {
        if buffer.rows.is_empty() {
            return Ok(());
        }

        let txn = self.begin(redb::Durability::None)?;
        for (name, changes) in &buffer.rows {
            let mut rows = txn.open_table(Table::new(name)).map_err(redb_error)?;
            for (key, value) in changes {
                match value {
                    Some(value) => drop(
                        rows.insert(&key.bytes[..], &value[..])
                            .map_err(redb_error)?,
                    ),
                    None => drop(rows.remove(&key.bytes[..]).map_err(redb_error)?),
                }
            }
        }
        self.finish(txn)
    }

    fn begin(&self, durability: redb::Durability) -> Result<WriteTransaction, StoreError> {
        let mut txn = self.db.begin_write().map_err(redb_error)?;
        txn.set_durability(durability).map_err(redb_error)?;
        // Saves the free pages: otherwise the next start after a crash reads the whole file three
        // times.
        txn.set_quick_repair(matches!(durability, redb::Durability::Immediate));
        Ok(txn)
    }

    fn apply(&self, ops: Vec<Op>, durability: redb::Durability) -> Result<(), StoreError> {
        let txn = self.begin(durability)?;
        let mut ops = ops.into_iter().peekable();
        while let Some(op) = ops.next() {
            if let Op::Clear { table } = &op {
                txn.delete_table(Table::new(table)).map_err(redb_error)?;
                continue;
            }

            // Opening a table costs more than a change, so consecutive changes of one table share
            // it.
            let name = op.table().to_owned();
            let mut rows = txn.open_table(Table::new(&name)).map_err(redb_error)?;
            let mut next = Some(op);
            while let Some(op) = next {
                match op {
                    Op::Put { key, value, .. } => {
                        drop(rows.insert(&key[..], &value[..]).map_err(redb_error)?)
                    }
                    Op::Delete { key, .. } => drop(rows.remove(&key[..]).map_err(redb_error)?),
                    Op::Clear { .. } => {}
                }
                next = ops.next_if(|op| op.table() == name && !matches!(op, Op::Clear { .. }));
            }
        }
        self.finish(txn)
    }

    fn finish(&self, txn: WriteTransaction) -> Result<(), StoreError> {
        // The view is dropped before the commit, so that it does not keep freed pages from being
        // reused, and again afterwards, because a read may have started a new one.
        *self.view() = None;
        let committed = txn.commit().map_err(redb_error);
        *self.view() = None;
        committed
    }

    fn view(&self) -> MutexGuard<'_, Option<View>> {
        self.view.lock()
    }

    /// A table as of the last commit.
    fn current(&self, name: &str) -> Result<Option<Arc<OpenTable>>, StoreError> {
        let mut view = self.view();
        let View {
            transaction,
            tables,
        } = match &mut *view {
            Some(view) => view,
            none => none.insert(View {
                transaction: self.db.begin_read().map_err(redb_error)?,
                tables: BTreeMap::new(),
            }),
        };

        if let Some(table) = tables.get(name) {
            return Ok(table.clone());
        }
        let table = self.table(transaction, name)?.map(Arc::new);
        Ok(tables.entry(name.into()).or_insert(table).clone())
    }

    /// The rows of a range as of the last commit to redb.
    pub(super) fn rows(
        &self,
        table: &str,
        range: (Bound<&[u8]>, Bound<&[u8]>),
    ) -> Result<impl Iterator<Item = Result<KvPair, StoreError>>, StoreError> {
        let rows = self
            .current(table)?
            .map(|rows| rows.range_owned(range))
            .transpose()
            .map_err(redb_error)?;
        let rows = rows.into_iter().flatten();
        Ok(rows.map(|row| {
            row.map(|(key, value)| (key.value().to_vec(), value.value().to_vec()))
                .map_err(redb_error)
        }))
    }

    fn table(&self, view: &ReadTransaction, name: &str) -> Result<Option<OpenTable>, StoreError> {
        match view.open_table(Table::new(name)) {
            Ok(table) => Ok(Some(table)),
            Err(TableError::TableDoesNotExist(_)) => Ok(None),
            Err(e) => Err(redb_error(e)),
        }
    }
}

impl Kv for RedbKv {
    fn get(&self, table: &str, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        if let Some(value) = self.buffered().get(table, key) {
            return Ok(value.clone());
        }

        let Some(rows) = self.current(table)? else {
            return Ok(None);
        };
        Ok(rows
            .get(key)
            .map_err(redb_error)?
            .map(|v| v.value().to_vec()))
    }

    fn scan(
        &self,
        table: &str,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<KvPair>, StoreError> {
        if is_empty_range(from, to) {
            return Ok(Vec::new());
        }

        if self.buffered().rows.contains_key(table) {
            self.apply_buffered()?;
        }
        self.rows(table, (from, to))?.take(limit).collect()
    }

    fn last(&self, table: &str) -> Result<Option<KvPair>, StoreError> {
        self.apply_buffered()?;
        let Some(rows) = self.current(table)? else {
            return Ok(None);
        };
        Ok(rows
            .last()
            .map_err(redb_error)?
            .map(|(k, v)| (k.value().to_vec(), v.value().to_vec())))
    }

    fn commit(&self, batch: Batch, durability: Durability) -> Result<(), StoreError> {
        let ops = batch.checked()?;
        match (self.journal(), durability) {
            (Some(mut journal), Durability::Immediate) => self.commit_now(&mut journal, ops),
            (Some(mut journal), Durability::Lazy) => {
                journal.fall_behind();
                self.apply_buffered()?;
                self.apply(ops, redb::Durability::None)
            }
            (None, Durability::Lazy) => self.apply(ops, redb::Durability::None),
            (None, Durability::Immediate) => self.apply(ops, redb::Durability::Immediate),
        }
    }

    fn dump(
        &self,
        tables: &[&str],
        row: &mut dyn FnMut(&str, &[u8], &[u8]) -> std::io::Result<()>,
    ) -> Result<(), StoreError> {
        self.apply_buffered()?;
        let view = self.db.begin_read().map_err(redb_error)?;

        for &table in tables {
            let Some(rows) = self.table(&view, table)? else {
                continue;
            };
            for pair in rows.iter().map_err(redb_error)? {
                let (key, value) = pair.map_err(redb_error)?;
                row(table, key.value(), value.value())?;
            }
        }
        Ok(())
    }

    fn check(&self) -> Result<(), StoreError> {
        self.check_journal()?;

        // Twice, so that both of redb's commit slots refer to the same pages.
        self.sync()?;
        self.sync()?;

        let copy = self.path.with_extension("redb.check");
        let io = StoreError::io("copying a redb file to check it");
        let checked = || -> Result<(), StoreError> {
            {
                // redb can check only a file that is not in use; this lock prevents commits during
                // the copy.
                let _writer = self.db.begin_write().map_err(redb_error)?;
                fs::copy(&self.path, &copy).map_err(&io)?;
            }

            let opened = Database::builder().set_cache_size(1 << 20).open(&copy);
            let mut db = opened.map_err(|e| damaged(&self.path, &e))?;
            match db.check_integrity() {
                Ok(true) => Ok(()),
                Ok(false) => Err(damaged(
                    &self.path,
                    &"its checksums do not match its content",
                )),
                Err(e) => Err(damaged(&self.path, &e)),
            }
        };

        let outcome = checked();
        let _ = fs::remove_file(&copy);
        outcome
    }

    fn sync(&self) -> Result<(), StoreError> {
        // An immediate commit, even an empty one, makes earlier lazy ones durable.
        match self.journal() {
            Some(mut journal) => self.checkpoint(&mut journal, Vec::new()),
            None => self.commit(Batch::new(), Durability::Immediate),
        }
    }
}
