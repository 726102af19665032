//! The repo: the folder with all data of a node, opened by one process at a time.

use std::{
    collections::HashMap,
    fs, io,
    panic::resume_unwind,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    thread,
};

use data_encoding::HEXLOWER;
use parking_lot::Mutex;

use ipfs_kit_base::{Cid, Keypair, PeerId, cid, random};

use super::{
    Batch, Blocks, Durability, Kv, Pins, Recovered, StoreError, Wal,
    files::{Lock, check_name, make_dir, read_small, write_atomic},
    kv::{RedbKv, SledKv, WriteBehind},
    migrate,
    owner::{check_owner, close_to_others},
    verify::names,
    wal::WeakWal,
};

/// Default size of the block cache, in bytes.
pub const BLOCK_CACHE_BYTES: u64 = 16 << 20;
/// The largest write-behind buffer: a sync or a stop waits until two are written.
const MAX_BUFFER_BYTES: usize = 16 << 20;

/// Options for opening a repo.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreOptions {
    /// Size at which a new block segment file is started, in bytes.
    pub segment_bytes: u32,
    /// Size of the block cache in bytes; 0 = off, `None` = [`BLOCK_CACHE_BYTES`].
    pub block_cache_bytes: Option<u64>,
    /// Page cache of each redb file, in bytes.
    pub kv_cache_bytes: usize,
    /// Cache of the sled folder, in bytes.
    pub soft_cache_bytes: u64,
    /// Size of a write-ahead log segment, in bytes; each is filled with zeros before use.
    pub wal_segment_bytes: u32,
}

impl Default for StoreOptions {
    fn default() -> Self {
        StoreOptions {
            segment_bytes: 256 << 20,
            block_cache_bytes: None,
            kv_cache_bytes: 16 << 20,
            soft_cache_bytes: 16 << 20,
            wal_segment_bytes: 16 << 20,
        }
    }
}

/// Result of [`Repo::init`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitReport {
    /// The repo's identity.
    pub peer_id: PeerId,
    /// False if the repo existed already.
    pub created: bool,
}

/// An open repo. Cheap to clone; the folder is unlocked when the last clone and everything obtained
/// from it are dropped.
#[derive(Clone)]
pub struct Repo {
    inner: Arc<Inner>,
}

struct Inner {
    dir: PathBuf,
    options: StoreOptions,
    keypair: Keypair,
    storage_id: [u8; 16],
    blocks: Blocks,
    pins: Pins,
    state: Arc<dyn Kv>,
    soft: Arc<dyn Kv>,
    // Other open logs and redb files, so that none is opened twice.
    wals: Mutex<HashMap<String, WeakWal>>,
    kvs: Mutex<HashMap<String, Weak<dyn Kv>>>,
    lock: Arc<Lock>,
}

/// Version of the folder layout.
pub const LAYOUT: &str = "2";
/// The same layout with stubs of archived blocks. Older programs would take those for torn writes,
/// and cut them off.
pub(super) const LAYOUT_WITH_STUBS: &str = "102";
pub(super) const KEY_FILE: &str = "identity.key";
pub(super) const ID_FILE: &str = "storage_id";
pub const VERSION_FILE: &str = "version";
/// An empty file that marks a repo as independent of the default repo's settings.
pub const OWN_SETTINGS_FILE: &str = "own-settings";
pub(super) const STATE_FILE: &str = "repo.redb";
const SCRATCH: &str = "scratch";
/// The table of named roots.
const ROOTS: &str = "roots";
/// The key of the MFS root in [`ROOTS`].
const FILES_KEY: &[u8] = b"files";

impl Repo {
    /// Opens or creates the repo in `dir`.
    pub fn open(dir: &Path, options: StoreOptions) -> Result<Repo, StoreError> {
        let Prepared {
            lock,
            keypair,
            storage_id,
            ..
        } = prepare(dir)?;
        let lock = Arc::new(lock);

        // Leftovers of the previous process.
        let scratch = dir.join(SCRATCH);
        match super::remove_tree(&scratch) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => {
                warn!(
                    folder = %scratch.display(),
                    error = %e,
                    "failed to remove old temporary files"
                );
            }
            _ => {}
        }

        check_state(dir)?;

        let share_lock = || Some(Arc::clone(&lock));
        // sled opens in parallel with the other stores, because after a crash all of them wait for
        // a busy disk. It is dropped if they fail.
        let soft = || SledKv::open(&dir.join("soft"), options.soft_cache_bytes, share_lock());
        let (opened, soft) = thread::scope(|scope| {
            let soft = scope.spawn(soft);
            let open = || -> Result<(RedbKv, Blocks), StoreError> {
                let state =
                    RedbKv::journaled(&dir.join(STATE_FILE), options.kv_cache_bytes, share_lock())?;
                let cache = options.block_cache_bytes.unwrap_or(BLOCK_CACHE_BYTES);
                let blocks = Blocks::open(
                    &dir.join("blocks"),
                    options.segment_bytes,
                    cache,
                    share_lock(),
                )?;
                Ok((state, blocks))
            };

            let opened = open();
            let soft = soft.join().unwrap_or_else(|panic| resume_unwind(panic));
            (opened, soft)
        });
        let (state, blocks) = opened?;

        let state: Arc<dyn Kv> = Arc::new(state);
        let soft: Arc<dyn Kv> = Arc::new(soft);
        let inner = Inner {
            dir: dir.into(),
            options,
            keypair,
            storage_id,
            blocks,
            pins: Pins::new(Arc::clone(&state)),
            state,
            soft,
            wals: Mutex::default(),
            kvs: Mutex::default(),
            lock,
        };
        Ok(Repo {
            inner: Arc::new(inner),
        })
    }

    /// Creates a repo in `dir`; leaves an existing one unchanged, even while a daemon uses it.
    pub fn init(dir: &Path) -> Result<InitReport, StoreError> {
        if read_small(&dir.join(VERSION_FILE))
            .map_err(StoreError::io("reading the repo's version"))?
            .is_some()
        {
            check_version(dir)?;
            let peer_id = own_key(dir)?.public().to_peer_id();
            return Ok(InitReport {
                peer_id,
                created: false,
            });
        }

        let prepared = prepare(dir)?;
        Ok(InitReport {
            peer_id: prepared.keypair.public().to_peer_id(),
            created: prepared.created,
        })
    }

    /// Creates a repo in `dir` with the identity `key`; leaves an existing one unchanged, whatever
    /// its identity.
    pub fn init_as(dir: &Path, key: &Keypair) -> Result<InitReport, StoreError> {
        let io = StoreError::io("creating the repo");
        if read_small(&dir.join(VERSION_FILE)).map_err(&io)?.is_none()
            && !dir.join("datastore_spec").exists()
        {
            check_owner(dir)?;
            make_dir(dir).map_err(&io)?;
            let _lock = Lock::take(dir)?;
            if read_key(dir)?.is_none() {
                write_own_key(dir, key)?;
            }
        }

        Repo::init(dir)
    }

    /// The repo's folder.
    pub fn dir(&self) -> &Path {
        &self.inner.dir
    }

    /// A folder for temporary files; emptied when the repo is opened.
    pub fn scratch(&self) -> Result<PathBuf, StoreError> {
        let dir = self.inner.dir.join(SCRATCH);
        make_dir(&dir).map_err(StoreError::io("creating the folder for temporary files"))?;
        Ok(dir)
    }

    /// The node's identity key.
    pub fn keypair(&self) -> &Keypair {
        &self.inner.keypair
    }

    /// The node's identity.
    pub fn peer_id(&self) -> PeerId {
        self.inner.keypair.public().to_peer_id()
    }

    /// A random id chosen when the folder was created. It distinguishes repos that share a copied
    /// key.
    pub fn storage_id(&self) -> [u8; 16] {
        self.inner.storage_id
    }

    /// The block store.
    pub fn blocks(&self) -> &Blocks {
        &self.inner.blocks
    }

    /// The pins.
    pub fn pins(&self) -> &Pins {
        &self.inner.pins
    }

    /// Durable state: pins, roots, outboxes.
    pub fn state(&self) -> &Arc<dyn Kv> {
        &self.inner.state
    }

    /// The MFS root; `None` before MFS is first used. Everything below it is protected like a
    /// pinned DAG.
    pub fn files_root(&self) -> Result<Option<Cid>, StoreError> {
        let Some(bytes) = self.inner.state.get(ROOTS, FILES_KEY)? else {
            return Ok(None);
        };

        let root = cid::decode(&bytes).map_err(|error| StoreError::Damaged {
            what: "the root of the files tree".into(),
            offset: 0,
            reason: error.to_string(),
        })?;
        Ok(Some(root))
    }

    /// Sets the MFS root; durable on return. Everything below it must be durable already.
    pub async fn set_files_root(&self, root: Cid) -> Result<(), StoreError> {
        let state = Arc::clone(&self.inner.state);
        let task = ipfs_kit_base::spawn_blocking(move || {
            let mut batch = Batch::new();
            batch.put(ROOTS, FILES_KEY, root.to_bytes());
            state.commit(batch, Durability::Immediate)
        });
        task.await.map_err(|_| StoreError::Closed)?
    }

    /// Data that can be relearnt: address books, reputation, DHT records. May be empty after a
    /// crash.
    pub fn soft(&self) -> &Arc<dyn Kv> {
        &self.inner.soft
    }

    /// Total size of the files in the folder, in bytes. Blocking.
    pub fn disk_bytes(&self) -> Result<u64, StoreError> {
        let mut folders = vec![self.inner.dir.clone()];
        let mut bytes = 0;
        let mut measure = || -> io::Result<()> {
            while let Some(folder) = folders.pop() {
                let Some(entries) = if_exists(fs::read_dir(folder))? else {
                    continue;
                };
                for entry in entries {
                    let entry = entry?;
                    let Some(found) = if_exists(entry.metadata())? else {
                        continue;
                    };
                    if found.is_dir() {
                        folders.push(entry.path());
                    } else {
                        bytes += found.len();
                    }
                }
            }
            Ok(())
        };

        measure().map_err(StoreError::io("measuring the repo"))?;
        Ok(bytes)
    }

    /// Free space on the folder's disk, in bytes.
    pub fn free_bytes(&self) -> Result<u64, StoreError> {
        let disk = rustix::fs::statvfs(&self.inner.dir).map_err(io::Error::from);
        let disk = disk.map_err(StoreError::io("reading the free disk space"))?;
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    /// Opens the write-ahead log `raft/NAME`; an error if it is open already.
    pub fn open_wal(&self, name: &str) -> Result<(Wal, Recovered), StoreError> {
        check_name(name)?;
        let mut wals = self.inner.wals.lock();
        if wals.get(name).is_some_and(WeakWal::is_open) {
            return Err(already_open(name));
        }

        let dir = self.inner.dir.join("raft");
        make_dir(&dir).map_err(StoreError::io("opening the log"))?;
        let lock = Some(Arc::clone(&self.inner.lock));
        let (wal, recovered) =
            Wal::open(&dir.join(name), self.inner.options.wal_segment_bytes, lock)?;
        wals.insert(name.into(), wal.downgrade());
        Ok((wal, recovered))
    }

    /// Whether the write-ahead log `raft/NAME` or the redb file `NAME.redb` is open.
    pub fn is_raft_open(&self, name: &str) -> bool {
        let wals = self.inner.wals.lock();
        let kvs = self.inner.kvs.lock();
        wals.get(name).is_some_and(WeakWal::is_open)
            || kvs.get(name).is_some_and(|kv| kv.strong_count() > 0)
    }

    /// Deletes the redb file `NAME.redb` and the folder `raft` with the log `NAME`; an error while
    /// one of them is open.
    pub fn remove_raft(&self, name: &str) -> Result<(), StoreError> {
        check_name(name)?;
        if self.is_raft_open(name) {
            return Err(already_open(name));
        }

        let ignore_missing = |result: io::Result<()>| match result {
            Err(e) if e.kind() != io::ErrorKind::NotFound => {
                Err(StoreError::io("removing the log")(e))
            }
            _ => Ok(()),
        };
        let log = self.inner.dir.join("raft");
        let trash = self.inner.dir.join("raft.gone");

        ignore_missing(fs::remove_dir_all(&trash))?;
        ignore_missing(fs::remove_file(
            self.inner.dir.join(format!("{name}.journal")),
        ))?;
        ignore_missing(fs::remove_file(self.inner.dir.join(format!("{name}.redb"))))?;
        // In one step: a folder with some of its files would pass for a damaged log.
        ignore_missing(fs::rename(&log, &trash))?;
        ignore_missing(fs::remove_dir_all(&trash))
    }

    /// Opens or creates the redb file `NAME.redb`; returns the same engine while it is open.
    pub fn open_kv(&self, name: &str) -> Result<Arc<dyn Kv>, StoreError> {
        let bytes = self.inner.options.kv_cache_bytes;
        self.open_kv_sized(name, bytes, bytes.min(MAX_BUFFER_BYTES))
    }

    /// As [`Repo::open_kv`], with other sizes of the page cache and of each write-behind buffer.
    pub fn open_kv_sized(
        &self,
        name: &str,
        cache_bytes: usize,
        buffer_bytes: usize,
    ) -> Result<Arc<dyn Kv>, StoreError> {
        check_name(name)?;
        if name == "repo" {
            return Ok(Arc::clone(&self.inner.state));
        }

        let mut kvs = self.inner.kvs.lock();
        if let Some(kv) = kvs.get(name).and_then(Weak::upgrade) {
            return Ok(kv);
        }

        let path = self.inner.dir.join(format!("{name}.redb"));
        let lock = Some(Arc::clone(&self.inner.lock));
        let kv: Arc<dyn Kv> = Arc::new(WriteBehind::new(
            RedbKv::open(&path, cache_bytes, lock)?,
            buffer_bytes,
        ));
        kvs.insert(name.into(), Arc::downgrade(&kv));
        Ok(kv)
    }

    /// Makes everything durable. The repo stays usable; dropping it unlocks the folder.
    pub async fn close(&self) {
        if let Err(e) = self.inner.blocks.flush().await {
            warn!(error = %e, "failed to flush the block store");
        }

        let kvs: Vec<Arc<dyn Kv>> = {
            let opened = self.inner.kvs.lock();
            opened.values().filter_map(Weak::upgrade).collect()
        };
        let state = Arc::clone(&self.inner.state);
        let soft = Arc::clone(&self.inner.soft);
        let flush = ipfs_kit_base::spawn_blocking(move || {
            for kv in kvs.into_iter().chain([state, soft]) {
                if let Err(e) = kv.sync() {
                    warn!(error = %e, "failed to flush a key-value store");
                }
            }
        });
        let _ = flush.await;
    }
}

/// A locked repo folder whose identity and version files exist.
struct Prepared {
    lock: Lock,
    keypair: Keypair,
    storage_id: [u8; 16],
    /// False if the repo existed already.
    created: bool,
}

/// Creates missing files in `dir` and reads the existing ones. After a crash at any line the next
/// call completes the work, because the version file is written last.
fn prepare(dir: &Path) -> Result<Prepared, StoreError> {
    let io = StoreError::io("creating the repo");
    if dir.join("datastore_spec").exists() {
        return Err(layout(
            dir,
            "it is a Kubo repo; choose another folder with `--repo`".into(),
        ));
    }

    check_owner(dir)?;
    make_dir(dir).map_err(&io)?;
    close_to_others(dir);
    let lock = Lock::take(dir)?;
    let created = read_small(&dir.join(VERSION_FILE)).map_err(&io)?.is_none();
    if !created {
        migrate::to_newest(dir)?;
    }

    let keypair = match read_key(dir)? {
        Some(keypair) => keypair,
        None if created => {
            let keypair = Keypair::generate_ed25519();
            write_own_key(dir, &keypair)?;
            keypair
        }
        None => return Err(no_key(dir)),
    };

    let storage_id = match read_small(&dir.join(ID_FILE)).map_err(&io)? {
        Some(text) => decode_id(&text).ok_or_else(|| StoreError::Damaged {
            what: dir.join(ID_FILE).display().to_string(),
            offset: 0,
            reason: "it is not 32 hexadecimal digits; restore it from a backup".into(),
        })?,
        None => {
            let id = random::bytes();
            write_atomic(&dir.join(ID_FILE), HEXLOWER.encode(&id).as_bytes()).map_err(&io)?;
            id
        }
    };

    if created {
        write_atomic(&dir.join(OWN_SETTINGS_FILE), b"").map_err(&io)?;
        write_atomic(&dir.join(VERSION_FILE), LAYOUT.as_bytes()).map_err(&io)?;
    }
    Ok(Prepared {
        lock,
        keypair,
        storage_id,
        created,
    })
}

/// Fails if a used repo has lost its file of pins: with an empty one, garbage collection would
/// remove all content. The first opening creates that file before the journal and the blocks, so no
/// crash can leave those without it.
fn check_state(dir: &Path) -> Result<(), StoreError> {
    let io = StoreError::io("checking for repo.redb");
    let found = if_exists(fs::metadata(dir.join(STATE_FILE))).map_err(&io)?;
    let journal = if_exists(fs::metadata(dir.join("repo.journal"))).map_err(&io)?;
    if found.is_some_and(|found| found.len() > 0)
        || (journal.is_none() && names(&dir.join("blocks"), ".seg")?.is_empty())
    {
        return Ok(());
    }

    let reason = "the file repo.redb, which holds the pins, is missing or empty; restore it and \
     repo.journal from one backup. To continue without any pins: move repo.journal and \
     the folder `blocks` away, run `ipfs-kit repo stat`, replace the new `blocks` by the \
     old one, and pin the content that you need before garbage is collected";
    Err(layout(dir, reason.into()))
}

/// Fails if the folder has no supported layout version.
pub(super) fn check_version(dir: &Path) -> Result<(), StoreError> {
    let bytes = read_small(&dir.join(VERSION_FILE))
        .map_err(StoreError::io("reading the repo's version"))?;
    let text = String::from_utf8_lossy(bytes.as_deref().unwrap_or_default())
        .trim()
        .to_owned();

    let is_supported = match (text.parse::<u32>(), LAYOUT.parse::<u32>()) {
        (Ok(found), Ok(newest)) => (1..=newest).contains(&found),
        _ => false,
    };
    if is_supported || text == LAYOUT_WITH_STUBS {
        return Ok(());
    }

    let reason = format!(
        "its layout is version {text:?}, but this program supports 1 to {LAYOUT}; use the version \
         of ipfs-kit that created it"
    );
    Err(layout(dir, reason))
}

pub(super) fn read_key(dir: &Path) -> Result<Option<Keypair>, StoreError> {
    let path = dir.join(KEY_FILE);
    let Some(bytes) = read_small(&path).map_err(StoreError::io("reading the identity key"))? else {
        return Ok(None);
    };

    let key = Keypair::from_protobuf_encoding(&bytes).map_err(|e| StoreError::Damaged {
        what: path.display().to_string(),
        offset: 0,
        reason: format!("{e}; restore it from a backup"),
    })?;
    Ok(Some(key))
}

/// The identity key in `dir`; an error if there is none.
pub fn own_key(dir: &Path) -> Result<Keypair, StoreError> {
    read_key(dir)?.ok_or_else(|| no_key(dir))
}

/// The identity key in `dir`, if there is one.
pub fn own_key_if_any(dir: &Path) -> Result<Option<Keypair>, StoreError> {
    read_key(dir)
}

/// Writes the identity key; durable on return.
fn write_own_key(dir: &Path, key: &Keypair) -> Result<(), StoreError> {
    let bytes = key
        .to_protobuf_encoding()
        .map_err(|e| layout(dir, e.to_string()))?;
    write_atomic(&dir.join(KEY_FILE), &bytes).map_err(StoreError::io("writing the identity key"))
}

pub(super) fn decode_id(text: &[u8]) -> Option<[u8; 16]> {
    HEXLOWER.decode(text.trim_ascii()).ok()?.try_into().ok()
}

/// Turns a "not found" error into `None`.
fn if_exists<T>(found: io::Result<T>) -> io::Result<Option<T>> {
    match found {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map(Some),
    }
}

pub(super) fn layout(dir: &Path, reason: String) -> StoreError {
    StoreError::Layout {
        dir: dir.into(),
        reason,
    }
}

fn no_key(dir: &Path) -> StoreError {
    layout(
        dir,
        format!(
            "the file {KEY_FILE} is missing; restore it from a backup, or move the folder away"
        ),
    )
}

fn already_open(name: &str) -> StoreError {
    StoreError::Invalid {
        what: format!("opening {name:?} again"),
        reason: "it is open already".into(),
    }
}
