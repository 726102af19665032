//! The disk cache: a file for each block, evicted by ARC. Nothing relies on it, so no file is
//! synced, every read is hashed, and every failure is a miss.

use std::{
    collections::HashMap,
    fs::{self, File},
    io::{self, Read, Write},
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use data_encoding::HEXLOWER;
use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::{Block, Cid, LinkedBlock, spawn_blocking};

use super::arc::AdaptiveCache;
use crate::{
    blocks::Amount,
    files::{SpaceUse, check_free_space, make_dir},
};

/// A file takes whole pages of the disk.
const PAGE_BYTES: u64 = 4096;
/// An eighth of the cache, up to this, is kept for new blocks: those that are fetched ahead must
/// last until their read.
const MAX_RESERVED_BYTES: u64 = 256 << 20;

/// A multihash.
type Key = Vec<u8>;
/// A ghost remembers the last reader of its block.
type Entries = AdaptiveCache<Key, Entry, Option<ReaderId>>;

/// Identifies a request. Its repeated reads of a block count as one use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReaderId(u64);

#[derive(Clone, Copy)]
struct Entry {
    size: u32,
    last_reader: Option<ReaderId>,
}

/// A cache of blocks in a folder. Cheap to clone.
#[derive(Clone)]
pub struct DiskCache(Arc<Shared>);

struct Shared {
    dir: PathBuf,
    capacity: u64,
    /// Loaded from the folder on first use, because most commands without a daemon never need them.
    entries: OnceLock<Mutex<Entries>>,
    loaded: tokio::sync::OnceCell<()>,
    /// Blocks that are being fetched for the cache.
    expected: Mutex<HashMap<Key, Waiters>>,
    /// The next [`ReaderId`].
    readers: AtomicU64,
    hits: AtomicU64,
    evictions: AtomicU64,
    /// Whether the last write failed, so that a series of failures is logged once.
    is_failing: AtomicBool,
}

/// The readers that wait for a block.
struct Waiters {
    first: ReaderId,
    count: usize,
}

#[derive(Default)]
pub struct DiskCacheStat {
    pub stored: Amount,
    pub capacity: u64,
    pub hits: u64,
    pub evictions: u64,
}

/// The guard of [`DiskCache::expect`].
pub struct Expected<'a> {
    cache: &'a Shared,
    key: Key,
}

impl Drop for Expected<'_> {
    fn drop(&mut self) {
        let mut expected = self.cache.expected.lock();
        match expected.get_mut(&self.key) {
            Some(waiters) if waiters.count > 1 => waiters.count -= 1,
            _ => {
                expected.remove(&self.key);
            }
        }
    }
}

impl DiskCache {
    /// A cache of `capacity` bytes in `dir`, which belongs to it alone.
    pub fn open(dir: PathBuf, capacity: u64) -> io::Result<Self> {
        match make_dir(&dir) {
            // A node starts on a full disk too.
            Err(error) if error.kind() != io::ErrorKind::StorageFull => return Err(error),
            _ => {}
        }

        Ok(DiskCache(Arc::new(Shared {
            dir,
            capacity,
            entries: OnceLock::new(),
            loaded: tokio::sync::OnceCell::new(),
            expected: Mutex::default(),
            readers: AtomicU64::new(0),
            hits: AtomicU64::new(0),
            evictions: AtomicU64::new(0),
            is_failing: AtomicBool::new(false),
        })))
    }

    pub fn reader(&self) -> ReaderId {
        ReaderId(self.0.readers.fetch_add(1, Relaxed))
    }

    /// Sends a block that arrives from the network to the cache, in place of the store, while the
    /// guard is held.
    pub fn expect(&self, cid: &Cid, reader: ReaderId) -> Expected<'_> {
        let mut expected = self.0.expected.lock();
        let waiters = expected.entry(key(cid)).or_insert(Waiters {
            first: reader,
            count: 0,
        });
        waiters.count += 1;

        Expected {
            cache: &self.0,
            key: key(cid),
        }
    }

    /// Caches the expected ones among fetched blocks, and returns the others.
    pub(crate) async fn take_expected(&self, mut blocks: Vec<LinkedBlock>) -> Vec<LinkedBlock> {
        let mut taken = Vec::new();
        blocks.retain(|new| {
            let reader = self
                .0
                .expected
                .lock()
                .get(&key(new.block.cid()))
                .map(|waiters| waiters.first);
            if reader.is_some() {
                taken.push((new.block.clone(), reader));
            }
            reader.is_none()
        });

        if !taken.is_empty() {
            self.run(move |cache| {
                for (block, reader) in &taken {
                    cache.write(block, *reader);
                }
            })
            .await;
        }
        blocks
    }

    pub async fn put(&self, block: Block) {
        self.run(move |cache| cache.write(&block, None)).await;
    }

    /// The size of a cached block. Does not count as a use.
    pub(crate) async fn size(&self, cid: &Cid) -> Option<u32> {
        self.load().await;
        self.0.entries().peek(&key(cid)).map(|entry| entry.size)
    }

    pub async fn get(&self, cid: &Cid, reader: Option<ReaderId>) -> Option<Bytes> {
        let size = self.size(cid).await?;
        let cache = self.0.clone();
        let cid = *cid;
        spawn_blocking(move || cache.read(cid, size, reader))
            .await
            .ok()?
    }

    pub async fn remove(&self, cid: &Cid) {
        let key = key(cid);
        self.run(move |cache| cache.remove(&key)).await;
    }

    pub async fn clear(&self) {
        self.run(|cache| cache.files().iter().for_each(|(key, _)| cache.remove(key)))
            .await;
    }

    pub async fn stat(&self) -> DiskCacheStat {
        self.load().await;
        let (blocks, bytes) = self.0.entries().size();
        let hits = self.0.hits.load(Relaxed);
        let evictions = self.0.evictions.load(Relaxed);
        DiskCacheStat {
            stored: Amount {
                blocks: blocks as u64,
                bytes,
            },
            capacity: self.0.capacity,
            hits,
            evictions,
        }
    }

    /// Reads the folder, once.
    pub async fn load(&self) {
        self.0
            .loaded
            .get_or_init(|| self.run(|cache| drop(cache.entries())))
            .await;
    }

    /// Runs `work` on a blocking thread.
    async fn run(&self, work: impl FnOnce(&Shared) + Send + 'static) {
        let cache = self.0.clone();
        let _ = spawn_blocking(move || work(&cache)).await;
    }
}

impl Shared {
    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.entries
            .get_or_init(|| Mutex::new(self.load_entries()))
            .lock()
    }

    /// Indexes the files in the folder, and removes those that do not fit.
    fn load_entries(&self) -> Entries {
        let reserved = MAX_RESERVED_BYTES.min(self.capacity / 8);
        let entries = Entries::with_ghosts(self.capacity, |entry| entry.last_reader);
        let mut entries = entries.with_min_recent(reserved);

        for (key, size) in self.files() {
            if !entries.accepts(weight(size)) {
                self.unlink(&key);
            }
            let entry = Entry {
                size,
                last_reader: None,
            };
            entries.put_evicting(key, entry, weight(size), &mut |old| self.unlink(old));
        }
        entries
    }

    /// The blocks in the folder with their sizes, the oldest first.
    fn files(&self) -> Vec<(Key, u32)> {
        let list = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten();
        let block = |file: fs::DirEntry| {
            let key = HEXLOWER.decode(file.file_name().as_encoded_bytes()).ok()?;
            let found = file.metadata().ok()?;
            Some((
                found.modified().ok()?,
                key,
                u32::try_from(found.len()).ok()?,
            ))
        };

        let mut all: Vec<_> = list(self.dir.clone())
            .flat_map(|dir| list(dir.path()))
            .filter_map(block)
            .collect();
        all.sort_unstable();
        all.into_iter().map(|(_, key, size)| (key, size)).collect()
    }

    fn folder(&self, key: &Key) -> PathBuf {
        self.dir.join(format!("{:02x}", key.last().unwrap_or(&0)))
    }

    fn path(&self, key: &Key) -> PathBuf {
        self.folder(key).join(HEXLOWER.encode(key))
    }

    fn read(&self, cid: Cid, size: u32, reader: Option<ReaderId>) -> Option<Bytes> {
        let key = key(&cid);
        let mut data = vec![0; size as usize];
        let read = File::open(self.path(&key)).and_then(|mut file| file.read_exact(&mut data));
        let Some(block) = read.ok().and_then(|()| Block::verify(cid, data).ok()) else {
            self.remove(&key);
            return None;
        };

        let mut entries = self.entries();
        let last_reader = entries
            .peek(&key)
            .and_then(|entry| std::mem::replace(&mut entry.last_reader, reader));
        if reader.is_none() || reader != last_reader {
            // Counts the use.
            entries.get(&key);
            self.hits.fetch_add(1, Relaxed);
        }
        Some(block.into_data())
    }

    fn write(&self, block: &Block, last_reader: Option<ReaderId>) {
        let key = key(block.cid());
        let size = block.data().len() as u32;
        if !self.entries().accepts(weight(size)) || self.entries().peek(&key).is_some() {
            return;
        }

        let create = || File::create(self.path(&key));
        let written =
            create().or_else(|_| fs::create_dir_all(self.folder(&key)).and_then(|()| create()));
        let written = written.and_then(|mut file| {
            check_free_space(&file, size.into(), SpaceUse::Blocks)?;
            file.write_all(block.data())
        });

        let was_failing = self.is_failing.swap(written.is_err(), Relaxed);
        if let Err(error) = written {
            if !was_failing {
                warn!(
                    folder = %self.dir.display(),
                    %error,
                    "failed to write to the disk cache"
                );
            }
            return self.unlink(&key);
        }

        // A block that was fetched ahead may be evicted before its read, and come again. That is no
        // second use.
        let mut entries = self.entries();
        if last_reader.is_some() && entries.recent_ghost(&key) == Some(&last_reader) {
            entries.remove(&key);
        }

        let mut evicted = Vec::new();
        entries.put_evicting(key, Entry { size, last_reader }, weight(size), &mut |old| {
            evicted.push(old.clone())
        });
        drop(entries);

        self.evictions.fetch_add(evicted.len() as u64, Relaxed);
        evicted.iter().for_each(|old| self.unlink(old));
    }

    fn remove(&self, key: &Key) {
        self.entries().remove(key);
        self.unlink(key);
    }

    fn unlink(&self, key: &Key) {
        let _ = fs::remove_file(self.path(key));
    }
}

fn key(cid: &Cid) -> Key {
    cid.hash().to_bytes()
}

/// The disk space that a block of `size` bytes takes.
fn weight(size: u32) -> u64 {
    u64::from(size).max(1).next_multiple_of(PAGE_BYTES)
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::{Codec, Hash};

    use super::*;

    fn block(number: u32) -> Block {
        Block::new(Codec::Raw, Hash::Sha2_256, number.to_be_bytes().to_vec()).unwrap()
    }

    #[test]
    fn a_scan_that_fetches_its_blocks_twice_evicts_no_hot_block() {
        let folder = tempfile::tempdir().unwrap();
        let cache = DiskCache::open(folder.path().join("cache"), 32 * PAGE_BYTES).unwrap();
        let is_cached = |number| {
            let read = cache.0.read(*block(number).cid(), 4, Some(cache.reader()));
            read.is_some()
        };

        for hot in 0..8 {
            cache.0.write(&block(hot), Some(cache.reader()));
            assert!(is_cached(hot));
        }

        // The prefetch is a little further ahead of the reader than the cache reaches.
        let scan = Some(cache.reader());
        for number in 100..300 {
            cache.0.write(&block(number + 14), scan);
            cache.0.write(&block(number), scan);
        }
        assert!((0..8).all(is_cached));
    }
}
