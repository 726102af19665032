//! Metadata about content: what a CID names, as signed records that members of a space share
//! without a server.
//!
//! [`record`] has the records, [`store`] keeps them with their [`index`], [`query`] is the query
//! language, and [`sync`] exchanges records with other members: new ones by gossip, and what gossip
//! lost by set reconciliation with one of them at a time ([`replica`]), for which [`sketch`] finds
//! few differences at once. `files` reads and writes the tables and JSON of other tools.
//! Invariants: the newest record of an author about a CID replaces older ones, on every node alike;
//! nothing is stored without a valid signature by an author that the space allows. Start with
//! [`Metadata`].
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

#[macro_use]
extern crate ipfs_kit_base;

mod edit;
mod error;
mod fair_queue;
#[cfg(test)]
mod fault_tests;
pub mod files;
mod hints;
mod index;
pub mod media_type;
mod names;
pub mod query;
pub mod record;
mod replica;
mod search;
mod signature;
pub(crate) mod sketch;
pub mod store;
pub mod sync;
mod tables;
#[cfg(test)]
mod tests;
mod transfer;
pub mod wire;

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::{broadcast, mpsc, oneshot};

use ipfs_kit_base::{Cid, heavy, time};
use ipfs_kit_store::Repo;

pub use error::MetadataError;
pub use query::{Order, Query};
pub use record::{Entry, Property, Record, Stamp};
pub use store::{Found, Totals};
pub use transfer::RecordPage;

use store::Store;

/// The file in the repo, without its extension.
const FILE: &str = "metadata";
/// The size of the page cache: enough for the inner pages of a million records. Leaves are seldom
/// read twice, and the kernel caches them.
const CACHE_BYTES: usize = 4 * 1024 * 1024;
/// The size of the write buffer, which gathers single records. Large batches bypass it.
const BUFFER_BYTES: usize = 256 * 1024;
/// Most new records that wait to be published. Reconciliation finds those that are dropped.
const MAX_UNPUBLISHED: usize = 1_024;

/// The metadata of one node. Cheap to clone; clones share it.
#[derive(Clone)]
pub struct Metadata {
    inner: Arc<Inner>,
}

struct Inner {
    repo: Repo,
    /// The store, which is opened at its first use.
    store: OnceLock<Store>,
    opening: Mutex<()>,
    edits: edit::Edits,
    /// The queue of [`Metadata::on_own_thread`], whose thread starts at the first use and ends with
    /// it.
    thread: OnceLock<Option<mpsc::Sender<Work>>>,
    /// This node's new entries, for publishing. They are boxed, because the channel allocates all
    /// its slots at the start.
    new_entries: broadcast::Sender<Box<Entry>>,
    /// Requests from [`Metadata::sync`] for a comparison with other members.
    sync_requests: mpsc::Sender<SyncReply>,
    /// The receiver of `sync_requests`. It is locked while the node takes part in a space.
    sync_receiver: tokio::sync::Mutex<mpsc::Receiver<SyncReply>>,
}

type Work = Box<dyn FnOnce() + Send>;

/// Starts the thread of [`Metadata::on_own_thread`]. Returns its queue, or `None` if no thread
/// could be started.
fn spawn_worker() -> Option<mpsc::Sender<Work>> {
    let (sender, mut receiver) = mpsc::channel::<Work>(1);
    let run = move || {
        while let Some(work) = receiver.blocking_recv() {
            // As in the blocking pool, a panic ends its own work only.
            let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        }
    };

    std::thread::Builder::new()
        .name("metadata".into())
        .spawn(run)
        .ok()?;
    Some(sender)
}

impl Inner {
    fn store(&self) -> Result<&Store, MetadataError> {
        let _opening = self.opening.lock();
        if let Some(store) = self.store.get() {
            return Ok(store);
        }

        let store = Store::open(self.repo.open_kv_sized(FILE, CACHE_BYTES, BUFFER_BYTES)?)?;
        Ok(self.store.get_or_init(|| store))
    }
}

/// Receives the number of members that were reached, and of records that were new.
type SyncReply = oneshot::Sender<(usize, usize)>;

impl Metadata {
    /// The metadata in `repo`.
    pub fn new(repo: Repo) -> Self {
        let (sync_requests, sync_receiver) = mpsc::channel(1);
        Metadata {
            inner: Arc::new(Inner {
                repo,
                store: OnceLock::new(),
                opening: Mutex::default(),
                edits: edit::Edits::default(),
                thread: OnceLock::new(),
                new_entries: broadcast::Sender::new(MAX_UNPUBLISHED),
                sync_requests,
                sync_receiver: tokio::sync::Mutex::new(sync_receiver),
            }),
        }
    }

    /// Whether metadata has ever been used in this repo. The check does not open the store.
    #[doc(hidden)]
    pub fn exists(&self) -> bool {
        self.inner.store.get().is_some()
            || self
                .inner
                .repo
                .dir()
                .join(FILE)
                .with_extension("redb")
                .exists()
    }

    /// A number that rises whenever records come from another node or an import.
    #[doc(hidden)]
    pub fn arrivals(&self) -> u64 {
        self.inner.store.get().map_or(0, Store::arrivals)
    }

    /// Runs `work` on the store, on a thread that may block.
    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T, MetadataError> + Send + 'static,
    ) -> Result<T, MetadataError> {
        let inner = self.inner.clone();
        heavy::blocking(move || work(inner.store()?))
            .await
            .map_err(|_| MetadataError::Stopped)?
    }

    /// As [`Metadata::with`], always on the same thread: the allocator keeps the memory of bulk
    /// work once for each thread that has done some.
    async fn on_own_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T, MetadataError> + Send + 'static,
    ) -> Result<T, MetadataError> {
        let Some(queue) = self.inner.thread.get_or_init(spawn_worker) else {
            return self.with(work).await;
        };

        let inner = self.inner.clone();
        let (reply, done) = oneshot::channel();
        let work = Box::new(move || {
            let result = inner.store().and_then(work);
            // The caller may reopen the repo at once.
            drop(inner);
            let _ = reply.send(result);
        });

        queue.send(work).await.map_err(|_| MetadataError::Stopped)?;
        done.await.map_err(|_| MetadataError::Stopped)?
    }

    /// Stores records, replacing this node's earlier ones about their CIDs; `None` removes those.
    /// Durable on return.
    ///
    /// # Errors
    /// [`MetadataError::Invalid`] for a record beyond the limits, and then none is stored; errors
    /// of the disk.
    pub async fn put(
        &self,
        records: Vec<(Cid, Option<Record>)>,
    ) -> Result<Vec<Entry>, MetadataError> {
        self.put_at(records, time::unix_ms()).await
    }

    async fn put_at(
        &self,
        mut records: Vec<(Cid, Option<Record>)>,
        now_ms: u64,
    ) -> Result<Vec<Entry>, MetadataError> {
        let key = self.inner.repo.keypair().clone();
        let entries = self.with(move |store| {
            let me = key.public().to_peer_id();
            store.match_versions(&me, records.iter_mut().map(|(cid, _)| cid))?;
            let cids: Vec<Cid> = records.iter().map(|(cid, _)| *cid).collect();
            let stamps = store.stamps(&me, now_ms, &cids)?;

            let entries = signature::sign(&key, records.into_iter().zip(stamps))?;
            store.insert_own(entries.clone())?;
            Ok(entries)
        });
        let entries = entries.await?;

        if self.inner.new_entries.receiver_count() > 0 {
            for entry in &entries {
                let _ = self.inner.new_entries.send(Box::new(entry.clone()));
            }
        }
        Ok(entries)
    }

    /// The records of all authors about a CID.
    ///
    /// # Errors
    /// Errors of the disk.
    pub async fn get(&self, cid: Cid) -> Result<Vec<Entry>, MetadataError> {
        self.with(move |store| store.get(&cid)).await
    }

    /// The records that match a query.
    ///
    /// # Errors
    /// Errors of the disk.
    pub async fn find(&self, query: Query) -> Result<Found, MetadataError> {
        self.with(move |store| store.find(&query)).await
    }

    /// Likely reasons why no record matches a query, a sentence each.
    #[doc(hidden)]
    pub async fn hints(&self, query: Query) -> Result<Vec<String>, MetadataError> {
        self.with(move |store| hints::for_empty_result(store, &query.condition))
            .await
    }

    /// One page of the records after the cursor `after`, in the order in which they were stored,
    /// and the cursor of the next page if there may be one.
    ///
    /// # Errors
    /// Errors of the disk.
    pub async fn page(
        &self,
        after: Option<Vec<u8>>,
    ) -> Result<(Vec<Entry>, Option<Vec<u8>>), MetadataError> {
        self.with(move |store| store.page(after)).await
    }

    /// Compares the records with other members now; returns how many members were reached, and how
    /// many records were new.
    ///
    /// # Errors
    /// [`MetadataError::Alone`] when the node does not share its records with other nodes.
    pub async fn sync(&self) -> Result<(usize, usize), MetadataError> {
        if self.inner.sync_receiver.try_lock().is_ok() {
            return Err(MetadataError::Alone);
        }

        let (reply, done) = oneshot::channel();
        self.inner
            .sync_requests
            .send(reply)
            .await
            .map_err(|_| MetadataError::Stopped)?;
        done.await.map_err(|_| MetadataError::Stopped)
    }

    /// How many records there are.
    ///
    /// # Errors
    /// Errors of the disk.
    pub async fn totals(&self) -> Result<Totals, MetadataError> {
        self.with(|store| Ok(store.totals())).await
    }
}

/// Decodes a query and a message of other members.
#[cfg(any(fuzzing, test))]
pub(crate) fn fuzz(data: &[u8]) {
    if let Ok(text) = std::str::from_utf8(data)
        && let Ok(query) = Query::parse(text, 1_000_000)
    {
        query.scan();
    }

    for entry in wire::Message::decode(data)
        .iter()
        .flat_map(|message| &message.entries)
    {
        let _ = entry.verify();
        let _ = query::scan::terms(entry);
    }

    if let Some(found) = sketch::Sketch::from_bytes(data) {
        let salt = found.salt();
        let _ = found.difference(&sketch::Sketch::new(salt));
    }
}

/// The entry points of this crate's targets in `fuzz/`.
#[cfg(any(fuzzing, test))]
pub const FUZZ_TARGETS: &[ipfs_kit_base::fuzz::Target] =
    &[("metadata", fuzz), ("records", files::fuzz)];

#[test]
fn every_corpus_is_replayed() {
    test_support::replay_corpora(FUZZ_TARGETS);
}
