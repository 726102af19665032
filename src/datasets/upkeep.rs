//! Reconciles each node's own holds, and the metadata records for search, with the rows.
//! Every step compares the wanted state with the actual one, so a daemon completes whatever an
//! interrupted command has left.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::BoxFuture;

use ipfs_kit_base::{
    Cid, HasKind, Kind, Role,
    retry::{self, Retry},
    spawn_blocking, time,
};
use ipfs_kit_metadata::{MetadataError, Record};
use ipfs_kit_store::pins::{Owner, OwnerKind};

use super::{
    Registry, RegistryError, Result, records,
    rows::{Item, Origin, Row, Scope, StoredRow},
    table::Cursor,
};

const MIN_INTERVAL: Duration = Duration::from_secs(2);
/// The interval between rounds is this multiple of the last one's duration, so that a large
/// registry takes little CPU time.
const PAUSE_FACTOR: u32 = 20;
const MAX_INTERVAL: Duration = Duration::from_secs(30);
/// How often a member polls the leader for new rows. It also does so whenever metadata records
/// arrive, which most changes cause.
const POLL_INTERVAL: Duration = Duration::from_secs(15);
/// The time that a row's author gets to publish its record, before the leader does; in
/// milliseconds.
const AUTHOR_GRACE_MS: u64 = 60_000;

/// The inputs of a round of upkeep. A finished round is not repeated while they stay the same.
#[derive(PartialEq)]
struct Inputs {
    /// The digest of all metadata records.
    records: Option<[u8; 32]>,
    cursor: Option<Cursor>,
    role: Option<Role>,
    leads: bool,
}

impl Registry {
    /// Reconciles the registry in the background until the node stops.
    pub async fn keep_up(self: Arc<Self>) {
        let mut finished = None;
        let mut polled = time::now();
        let mut retry = Retry::new(retry::SERVICE);

        loop {
            let started = time::now();
            let should_poll = polled.elapsed() >= POLL_INTERVAL;
            if should_poll {
                polled = started;
            }

            let pause = match self.upkeep_step(&mut finished, should_poll).await {
                Ok(()) => {
                    retry.reset();
                    (started.elapsed() * PAUSE_FACTOR).clamp(MIN_INTERVAL, MAX_INTERVAL)
                }
                Err(error @ RegistryError::Cluster(_)) if error.kind() != Kind::Corrupt => {
                    debug!(%error, "failed to sync datasets and models; will retry");
                    retry.next_delay()
                }
                Err(error) => {
                    warn!(%error, "failed to keep datasets and models up to date");
                    MAX_INTERVAL
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    async fn upkeep_step(&self, finished: &mut Option<Inputs>, should_poll: bool) -> Result<()> {
        self.migrate_once().await?;
        if should_poll {
            let writer = self.table.writer().await;
            self.follow(&writer).await?;
        }

        let inputs = Inputs {
            records: if self.metadata.exists() {
                Some(self.metadata.totals().await?.digest)
            } else {
                None
            },
            cursor: self.table.cursor()?,
            role: self
                .cluster
                .as_ref()
                .and_then(|cluster| cluster.membership())
                .map(|member| member.role),
            leads: self.leads(),
        };
        if !self.needs_upkeep.swap(false, Ordering::Relaxed) && finished.as_ref() == Some(&inputs) {
            return Ok(());
        }

        *finished = None;
        // An import may have brought records of an earlier release.
        self.migrate(&self.table.writer().await, Scope::All).await?;
        self.sync(Scope::All).await?;
        if self.reconcile_all().await? {
            *finished = Some(inputs);
        }
        Ok(())
    }

    /// Brings the records and this node's holds in line with the rows. Returns false if some work
    /// has to wait.
    pub(super) fn reconcile_all(&self) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            let role = self.role()?;
            let mut is_finished = true;
            for stored in self.table.rows(Scope::All).await? {
                is_finished &= self.reconcile_record(&stored, role).await?;
            }

            let pins = self.content.repo().pins().clone();
            let listing = spawn_blocking(move || pins.holds_of(OwnerKind::Version));
            for hold in listing.await.map_err(|_| RegistryError::Stopped)?? {
                is_finished &= self.release_hold(&hold.owner, hold.root).await?;
            }
            Ok(is_finished)
        })
    }

    /// As [`Registry::reconcile_all`], for the rows with these keys.
    pub(super) async fn reconcile_keys(&self, keys: &[String]) -> Result<()> {
        let role = self.role()?;
        for key in keys {
            let Some(stored) = self.table.row(key)? else {
                continue;
            };
            self.reconcile_record(&stored, role).await?;

            let id = match &stored.row.item {
                Item::Version(version) => version.id,
                Item::Removed { id, .. } => *id,
                Item::Move(_) => continue,
            };
            let owner = stored.row.local_owner();
            if self.content.repo().pins().is_held(&owner, &id)? {
                self.release_hold(&owner, id).await?;
            }
        }
        Ok(())
    }

    /// Writes or removes the record of a row. Returns false if that has to wait.
    async fn reconcile_record(&self, stored: &StoredRow, role: Option<Role>) -> Result<bool> {
        if let Item::Removed { id, number, .. } = stored.row.item {
            self.remove_leftovers(&stored.row, id, number).await?;
        } else if role != Some(Role::Leecher) && stored.origin != Origin::Foreign {
            return self.publish(stored, role.is_none() || self.leads()).await;
        }
        Ok(true)
    }

    /// Removes this node's record of a removed version, and the pin that a push of an earlier
    /// release has made.
    async fn remove_leftovers(&self, row: &Row, id: Cid, number: u32) -> Result<()> {
        let repo = self.content.repo();
        if repo
            .pins()
            .get(&id)?
            .is_some_and(|pin| pin.name == Some(row.reference(number)))
        {
            repo.pins().remove(&id, None).await?;
            if self.role()?.is_some() {
                repo.pins().hand_over(vec![id]).await?;
            }
        }

        let entries = self.metadata.get(id).await?;
        if entries
            .iter()
            .any(|entry| entry.author == repo.peer_id() && records::read(entry).is_some())
        {
            self.metadata.put(vec![(id, None)]).await?;
        }
        Ok(())
    }

    /// Writes a row's record if it is missing, and this node is its author or `stands_in` for other
    /// authors. Returns false if the author still has time to write it.
    async fn publish(&self, stored: &StoredRow, stands_in: bool) -> Result<bool> {
        let me = self.content.repo().peer_id();
        let (is_author, created_ms, (cid, mut record)) = match &stored.row.item {
            Item::Version(version) => (
                version.author == me,
                version.created_ms,
                records::of_version(version),
            ),
            Item::Move(moved) => (
                moved.author == me.to_string(),
                moved.created_ms,
                records::of_move(&stored.row, moved),
            ),
            Item::Removed { .. } => return Ok(true),
        };
        if !is_author && !stands_in {
            return Ok(true);
        }

        let entries = self.metadata.get(cid).await?;
        if entries
            .iter()
            .filter_map(|entry| entry.record.as_ref())
            .any(|found| records::covers(found, &record))
        {
            return Ok(true);
        }
        if !is_author && time::unix_ms().abs_diff(created_ms) < AUTHOR_GRACE_MS {
            return Ok(false);
        }

        records::mark_search_only(&mut record);
        let own: Option<Record> = entries
            .into_iter()
            .find(|entry| entry.author == me)
            .and_then(|entry| entry.record);
        let merged = records::merged(own.unwrap_or_default(), record);
        match self.metadata.put(vec![(cid, Some(merged))]).await {
            Ok(_) => {}
            Err(error @ MetadataError::Invalid { .. }) => {
                warn!(%error, "failed to index a version; queries will not find it")
            }
            Err(error) => return Err(error.into()),
        }
        Ok(true)
    }

    /// Releases a hold of this node if it has no version, or if its version has its copies in the
    /// cluster. Returns false while it waits for copies.
    async fn release_hold(&self, owner: &Owner, root: Cid) -> Result<bool> {
        // A push keeps the writer from adding its hold until it has stored its row.
        let writer = self.table.writer().await;
        let mut stored = self.table.row(&owner.name)?;
        if stored.is_none() {
            // The leader may have committed a push whose answer was lost.
            self.follow(&writer).await?;
            stored = self.table.row(&owner.name)?;
        }

        let pins = self.content.repo().pins();
        let version =
            stored.and_then(|stored| Some((stored.origin, stored.row.version()?.content)));
        match version {
            Some((Origin::Lone | Origin::Unsent | Origin::Foreign, _)) => {}
            Some((Origin::Cluster(_), _)) if !self.has_copies(root).await? => return Ok(false),
            Some((Origin::Cluster(_), content)) => {
                pins.hand_over(vec![root, content]).await?;
                pins.release_and_reclaim(owner).await?;
            }
            None if self.role()?.is_some() => pins.release_and_reclaim(owner).await?,
            None => pins.release_for(owner).await?,
        }
        Ok(true)
    }

    async fn has_copies(&self, id: Cid) -> Result<bool> {
        let Some(cluster) = &self.cluster else {
            return Ok(false);
        };
        let Some(status) = Box::pin(cluster.pin_status(id)).await? else {
            return Ok(false);
        };

        // A cluster may have fewer members than the target.
        Ok(status.complete() >= status.replicas.len().min(status.target as usize).max(1))
    }

    fn leads(&self) -> bool {
        self.cluster
            .as_ref()
            .is_some_and(|cluster| cluster.state_as_leader().is_some())
    }
}
