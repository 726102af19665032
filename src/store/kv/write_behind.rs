//! A write-behind buffer in front of redb: lazy commits gather in memory, and a thread writes them
//! in key order.
//!
//! redb copies every page that a commit touches, so rows with random keys cost less the more of
//! them share a commit. Buffers reach redb whole and in order: a crash undoes the last lazy
//! commits, and no part of one.

use std::{
    collections::BTreeMap,
    ops::Bound,
    sync::Arc,
    thread::{self, JoinHandle},
};

use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::{Batch, Durability, Kv, KvPair, Op, RedbKv, is_empty_range};
use crate::StoreError;

/// A key in a [`Buffer`], ordered as its bytes. Most comparisons end with the inline prefix,
/// without a cache miss.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    /// The first bytes, padded with zeros, as big-endian numbers.
    prefix: (u64, u64),
    pub(super) bytes: Box<[u8]>,
}

impl Key {
    fn new(bytes: impl Into<Box<[u8]>>) -> Self {
        let bytes = bytes.into();
        let mut padded = [0; 16];
        let length = bytes.len().min(padded.len());
        padded[..length].copy_from_slice(&bytes[..length]);

        let number = u128::from_be_bytes(padded);
        Key {
            prefix: ((number >> 64) as u64, number as u64),
            bytes,
        }
    }
}

/// Changes that are visible, but not yet in redb.
#[derive(Default)]
pub(super) struct Buffer {
    /// The newest values by table and key; `None` if removed.
    pub(super) rows: BTreeMap<String, BTreeMap<Key, Option<Vec<u8>>>>,
    /// The size of the changes, overwritten ones included.
    bytes: usize,
}

/// The memory that changes take in a [`Buffer`]; `None` if one clears a table, which a buffer
/// cannot represent.
fn buffered_bytes(ops: &[Op]) -> Option<usize> {
    const ROW_BYTES: usize = 96;
    let bytes = |op: &Op| match op {
        Op::Put { key, value, .. } => Some(ROW_BYTES + key.len() + value.len()),
        Op::Delete { key, .. } => Some(ROW_BYTES + key.len()),
        Op::Clear { .. } => None,
    };
    ops.iter().map(bytes).sum()
}

impl Buffer {
    /// Adds changes, none of which clears a table.
    pub(super) fn add(&mut self, ops: Vec<Op>) {
        self.bytes += buffered_bytes(&ops).unwrap_or_default();
        for op in ops {
            let (table, key, value) = match op {
                Op::Put { table, key, value } => (table, key, Some(value)),
                Op::Delete { table, key } => (table, key, None),
                Op::Clear { .. } => continue,
            };
            self.rows
                .entry(table)
                .or_default()
                .insert(Key::new(key), value);
        }
    }

    /// The buffered change of a key, if there is one: its value, or `None` if it was removed.
    pub(super) fn get(&self, table: &str, key: &[u8]) -> Option<&Option<Vec<u8>>> {
        self.rows.get(table)?.get(&Key::new(key))
    }

    /// Merges the buffered changes into the `older` rows of a range, in key order.
    fn overlay(
        &self,
        table: &str,
        range: (Bound<&[u8]>, Bound<&[u8]>),
        older: impl Iterator<Item = Result<KvPair, StoreError>>,
    ) -> impl Iterator<Item = Result<KvPair, StoreError>> {
        let changes = self
            .rows
            .get(table)
            .map(|rows| rows.range((range.0.map(Key::new), range.1.map(Key::new))));
        let mut changes = changes.unwrap_or_default().peekable();
        let mut older = older.peekable();

        std::iter::from_fn(move || {
            while let Some(&(Key { bytes: key, .. }, value)) = changes.peek() {
                match older.peek() {
                    Some(Ok((old, _))) if old[..] == key[..] => drop(older.next()),
                    Some(Ok((old, _))) if old[..] < key[..] => break,
                    Some(Err(_)) => break,
                    _ => {}
                }
                changes.next();
                if let Some(value) = value {
                    return Some(Ok((key.to_vec(), value.clone())));
                }
            }
            older.next()
        })
    }
}

#[derive(Default)]
struct Buffers {
    /// Takes the new commits.
    open: Buffer,
    /// Older than `open`, and visible until redb has it.
    sealed: Arc<Buffer>,
}

struct Shared {
    redb: RedbKv,
    buffers: RwLock<Buffers>,
    /// Held to seal a buffer and to write to redb, which keeps commits in order.
    write_lock: Mutex<()>,
}

impl Shared {
    fn buffers(&self) -> RwLockReadGuard<'_, Buffers> {
        self.buffers.read()
    }

    fn buffers_mut(&self) -> RwLockWriteGuard<'_, Buffers> {
        self.buffers.write()
    }

    fn write_lock(&self) -> MutexGuard<'_, ()> {
        self.write_lock.lock()
    }

    /// Writes the sealed buffer to redb. After an error the buffer stays, so the next write retries
    /// and reports it.
    fn write_sealed(&self, _guard: &MutexGuard<'_, ()>) -> Result<(), StoreError> {
        let sealed = self.buffers().sealed.clone();
        self.redb.write(&sealed)?;
        self.buffers_mut().sealed = Arc::default();
        Ok(())
    }

    /// Writes the sealed buffer, and seals the open one in its place.
    fn seal(&self, guard: &MutexGuard<'_, ()>) -> Result<(), StoreError> {
        self.write_sealed(guard)?;
        let mut buffers = self.buffers_mut();
        buffers.sealed = Arc::new(std::mem::take(&mut buffers.open));
        Ok(())
    }

    /// Writes both buffers. No later commit reaches redb before the guard is dropped.
    fn drain(&self) -> Result<MutexGuard<'_, ()>, StoreError> {
        let guard = self.write_lock();
        self.seal(&guard)?;
        self.write_sealed(&guard)?;
        Ok(guard)
    }
}

/// A redb file with two buffers.
pub struct WriteBehind {
    shared: Arc<Shared>,
    buffer_bytes: usize,
    writer: Mutex<Option<JoinHandle<()>>>,
}

impl WriteBehind {
    pub fn new(redb: RedbKv, buffer_bytes: usize) -> Self {
        let shared = Arc::new(Shared {
            redb,
            buffers: RwLock::default(),
            write_lock: Mutex::default(),
        });
        WriteBehind {
            shared,
            buffer_bytes,
            writer: Mutex::default(),
        }
    }

    fn join_writer(&self) -> MutexGuard<'_, Option<JoinHandle<()>>> {
        let mut writer = self.writer.lock();
        // A thread that has panicked has left its buffer for the next write.
        let _ = writer.take().map(JoinHandle::join);
        writer
    }

    /// Hands the open buffer to a thread, once the one before is written.
    fn rotate(&self) -> Result<(), StoreError> {
        let mut writer = self.join_writer();
        self.shared.seal(&self.shared.write_lock())?;

        let shared = self.shared.clone();
        let write = move || {
            if let Err(error) = shared.write_sealed(&shared.write_lock()) {
                error!(
                    %error,
                    "failed to write buffered commits; check the disk and its free space"
                );
            }
        };
        // If no thread can be started, the next rotation writes the buffer.
        *writer = thread::Builder::new()
            .name("write-behind".into())
            .spawn(write)
            .ok();
        Ok(())
    }
}

impl Drop for WriteBehind {
    fn drop(&mut self) {
        drop(self.join_writer());
        if let Err(error) = self.shared.drain() {
            warn!(
                %error,
                "failed to write buffered commits on closing; they are lost, as in a crash"
            );
        }
    }
}

impl Kv for WriteBehind {
    fn get(&self, table: &str, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let buffers = self.shared.buffers();
        if let Some(value) = buffers
            .open
            .get(table, key)
            .or_else(|| buffers.sealed.get(table, key))
        {
            return Ok(value.clone());
        }
        drop(buffers);

        self.shared.redb.get(table, key)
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

        let buffers = self.shared.buffers();
        let range = (from, to);
        let stored = self.shared.redb.rows(table, range)?;
        buffers
            .open
            .overlay(table, range, buffers.sealed.overlay(table, range, stored))
            .take(limit)
            .collect()
    }

    fn last(&self, table: &str) -> Result<Option<KvPair>, StoreError> {
        drop(self.shared.drain()?);
        self.shared.redb.last(table)
    }

    fn commit(&self, batch: Batch, durability: Durability) -> Result<(), StoreError> {
        let ops = batch.checked()?;
        let fits = |bytes: &usize| durability == Durability::Lazy && *bytes <= self.buffer_bytes;
        let Some(bytes) = buffered_bytes(&ops).filter(fits) else {
            let _guard = self.shared.drain()?;
            return self.shared.redb.commit(Batch { ops }, durability);
        };

        if self.shared.buffers().open.bytes + bytes > self.buffer_bytes {
            self.rotate()?;
        }
        self.shared.buffers_mut().open.add(ops);
        Ok(())
    }

    fn dump(
        &self,
        tables: &[&str],
        row: &mut dyn FnMut(&str, &[u8], &[u8]) -> std::io::Result<()>,
    ) -> Result<(), StoreError> {
        drop(self.shared.drain()?);
        self.shared.redb.dump(tables, row)
    }

    fn check(&self) -> Result<(), StoreError> {
        drop(self.shared.drain()?);
        self.shared.redb.check()
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.commit(Batch::new(), Durability::Immediate)
    }
}
