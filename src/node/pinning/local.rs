//! The pin requests of a node without a cluster: a catalog in its repo, and a hold on each root
//! that has been fetched.

mod audit;
pub(super) mod transfer;

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use ipfs_kit_base::{Cid, Kind, spawn_blocking, time};
use ipfs_kit_cluster::state::{KvTables, Overlay, Row, StateError, StateRead, tables};
use ipfs_kit_ipfs::content::{Content, Copier, CopyFailure, PinProgress};
use ipfs_kit_member::{
    Cluster,
    catalog::{Catalog, Change, Entry, Progress, RequestPage, RequestQuery, Writer},
};
use ipfs_kit_net::Net;
use ipfs_kit_store::{
    Batch, Durability,
    pins::{Owner, OwnerKind},
};

use super::{PinningError, requests::is_shared};

const TABLE: &str = "pin_requests";
/// How often a fetch checks that its request still exists and is within its quota.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The wait for one block, after which other requests get their turn.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(20);
/// The number of holds that are read at once.
const PAGE: usize = 1_000;

/// The catalog's rows in [`TABLE`].
#[derive(Clone)]
struct Rows(KvTables);

impl Rows {
    /// Durably stores the changes in `view`. This blocks.
    fn commit(&self, view: Overlay<'_>) -> Result<(), PinningError> {
        let changes = view
            .into_changes()
            .into_iter()
            .map(|(_, key, value)| (TABLE, key, value));
        let mut batch = Batch::new();
        tables::fill(&mut batch, changes.collect());

        let Rows(KvTables(state)) = self;
        Ok(state.commit(batch, Durability::Immediate)?)
    }
}

impl StateRead for Rows {
    fn get(&self, _: &'static str, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.0.get(TABLE, key)
    }

    fn range(
        &self,
        _: &'static str,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StateError> {
        self.0.range(TABLE, from, to, limit)
    }
}

pub(super) struct LocalRequests {
    content: Content,
    copier: Copier,
    net: Net,
    cluster: Cluster,
    rows: Rows,
    /// Serializes changes of the catalog.
    write_lock: Arc<Mutex<()>>,
    /// Taken for reading to add a hold, and for writing to release one, so that no new request's
    /// hold comes between the decision to release a root and its release.
    hold_lock: tokio::sync::RwLock<()>,
    /// Notified after each change of the catalog.
    pub changed: Arc<Notify>,
    /// Whether the requests were compared with the stored blocks since the start.
    is_audited: watch::Sender<bool>,
}

impl LocalRequests {
    pub(super) fn new(content: Content, net: Net, cluster: Cluster) -> Self {
        let rows = Rows(KvTables(content.repo().state().clone()));
        let content = content.for_cluster().with_timeout(BLOCK_TIMEOUT);

        LocalRequests {
            copier: Copier::new(&content),
            content,
            net,
            cluster,
            rows,
            write_lock: Arc::default(),
            hold_lock: Default::default(),
            changed: Arc::default(),
            is_audited: watch::Sender::new(false),
        }
    }

    pub(super) fn catalog(&self) -> Catalog<'_> {
        Catalog(&self.rows)
    }

    pub(super) async fn requests(&self, query: RequestQuery) -> Result<RequestPage, PinningError> {
        let rows = self.rows.clone();
        Ok(spawn_blocking(move || Catalog(&rows).requests(&query)).await??)
    }

    pub(super) async fn change(&self, change: Change) -> Result<(), PinningError> {
        self.write(move |writer| {
            writer
                .apply(&change)?
                .map_err(|(kind, why)| PinningError::new(kind, why))
        })
        .await
    }

    /// Commits an edit of the catalog, then releases the roots that the edit has dropped.
    async fn write(
        &self,
        edit: impl FnOnce(&mut Writer<'_, '_>) -> Result<(), PinningError> + Send + 'static,
    ) -> Result<(), PinningError> {
        let rows = self.rows.clone();
        let write_lock = self.write_lock.clone();
        let changed = self.changed.clone();

        let committing = spawn_blocking(move || {
            let _writing = write_lock.lock();
            let mut view = Overlay::new(&rows);
            let mut writer = Writer::new(&mut view, time::unix_ms());
            edit(&mut writer)?;
            let released = writer.released;

            rows.commit(view)?;
            changed.notify_one();
            Ok::<_, PinningError>(released)
        });

        for root in committing.await?? {
            self.release(root).await?;
        }
        Ok(())
    }

    /// Fetches the content of a request, and holds it. It stops early when the request is deleted
    /// or over its quota.
    pub(super) async fn fetch(&self, entry: &Entry) -> Result<Progress, PinningError> {
        let origins = entry
            .request
            .iter()
            .flat_map(|request| request.origins.clone())
            .collect();
        for peer in self.net.peers().connect_all(origins).await {
            self.content.hint(&entry.cid, peer);
        }

        let repo = self.content.repo();
        let fetched = PinProgress::default();
        let quota = std::future::ready(self.catalog().allowance(entry)?);
        let unwanted = async {
            while self.catalog().get(&entry.id)?.is_some()
                && fetched.bytes() <= self.catalog().allowance(entry)?
            {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            Ok::<_, PinningError>(())
        };
        let (temporary_hold, error) = tokio::select! {
            result = self.copier.fetch(entry.cid, quota, &fetched) => match result {
                Ok(hold) => (Some(hold), None),
                Err(failure) => (None, Some(failure)),
            },
            result = unwanted => result.map(|()| (None, None))?,
        };
        let is_complete = temporary_hold.is_some();

        let _holding = self.hold_lock.read().await;
        if is_complete && self.catalog().keeps(&entry.cid)? {
            repo.pins()
                .hold_for(&Owner::new(OwnerKind::Request, entry.cid), &entry.cid)
                .await?;
            repo.pins().unlist_copy(entry.cid)?;
            self.content.announce_later(&entry.cid).await;
        }

        let bytes = match error {
            Some(CopyFailure::OverQuota { bytes }) => bytes,
            _ => fetched.bytes(),
        };
        Ok(Progress {
            is_complete,
            bytes,
            error: error.map(|error| error.to_string()),
        })
    }

    /// Ends the hold on a root unless a request keeps it, or the cluster that took the request has
    /// yet to copy it. Returns whether it did.
    async fn release(&self, root: Cid) -> Result<bool, PinningError> {
        if self.catalog().keeps(&root)? {
            return Ok(false);
        }
        if is_shared(&self.cluster, self.content.repo().dir())
            && self
                .cluster
                .pin_status(root)
                .await?
                .is_some_and(|pin| pin.complete() < pin.min as usize)
        {
            return Ok(false);
        }

        let _releasing = self.hold_lock.write().await;
        let is_unused = !self.catalog().keeps(&root)?;
        if is_unused {
            self.content
                .repo()
                .pins()
                .release_and_reclaim(&Owner::new(OwnerKind::Request, root))
                .await?;
            self.content.repo().blocks().end_generation();
        }
        Ok(is_unused)
    }

    /// Ends the holds that a crash or a hand-over has left. Returns whether any hold remains.
    pub(crate) async fn release_unused(&self) -> Result<bool, PinningError> {
        let mut after = None;
        let mut remains = false;
        loop {
            let mut page = self.content.repo().pins().holds_after(
                Some(OwnerKind::Request),
                after.as_ref(),
                PAGE,
            )?;
            for hold in &page {
                remains |= !self.release(hold.root).await?;
            }

            after = page.pop();
            if after.is_none() {
                return Ok(remains);
            }
            tokio::task::yield_now().await;
        }
    }

    /// Moves the requests into the cluster that this node has founded or joined. They keep their
    /// ids, whatever the quota.
    pub(crate) async fn hand_over(&self) -> Result<(), PinningError> {
        while let Some(id) = self.catalog().first(1)?.pop() {
            let missing = || {
                PinningError::new(
                    Kind::Conflict,
                    "a pin request was deleted while it was handed over",
                )
            };
            let holds = self.catalog().get(&id)?.ok_or_else(missing)?.history();
            let ids = holds.iter().map(|hold| hold.id.clone()).collect();

            // A replacement is sent after the request that it replaces. Both are skipped if an
            // earlier attempt has sent them.
            if self.cluster.entry(id).await?.is_none() {
                let mut replaces = None;
                for mut entry in holds.into_iter().map(Box::new) {
                    // The cluster assigns the numbers of copies.
                    entry.pool = None;
                    if let Some(request) = &mut entry.request {
                        request.max_bytes = None;
                    }
                    let key = entry.id.key.clone();
                    self.cluster
                        .change_catalog(Change::Request {
                            entry,
                            replaces,
                            max_pins: u64::MAX,
                        })
                        .await?;
                    replaces = Some(key);
                }
            }

            self.change(Change::Remove(ids)).await?;
        }
        Ok(())
    }
}
