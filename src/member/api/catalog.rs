//! Pins with names, labels, expiry and owners; the zones of members.

use std::{collections::HashSet, time::Duration};

use futures::future::{BoxFuture, join_all};

use ipfs_kit_base::{Cid, Kind, Multiaddr, PeerId, cbor, random};
use ipfs_kit_cluster::{
    ClusterError,
    link::{ask, clock},
    local::resources,
    model::refused,
    raft::State,
    state::{command::MAX_ENTRY_BYTES, group::Pool},
};
use ipfs_kit_pins::server::NO_ID;

use crate::Cluster;

pub use super::user_pins::ReaddedPin;
pub(crate) use ipfs_kit_cluster::link::catalog_messages::PinList;
pub use ipfs_kit_cluster::link::catalog_messages::{
    FoundPins, ListedPin, PinDetails, PinQuery, Site,
};
pub use ipfs_kit_cluster::state::catalog::*;

/// The time that a holder gets to walk a DAG.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(120);

/// The size of the items of one change. A proposal may have half an entry, including its envelope.
const CHUNK_BYTES: usize = MAX_ENTRY_BYTES / 2 - 4_096;

/// Splits items into chunks that fit into a log entry.
pub(super) fn log_chunks<T: serde::Serialize>(items: Vec<T>) -> Vec<Vec<T>> {
    let mut chunks = Vec::<Vec<T>>::new();
    let mut bytes = 0;
    for item in items {
        let size = cbor::to_vec(&item).len();
        bytes += size;
        match chunks.last_mut() {
            Some(chunk) if bytes <= CHUNK_BYTES => chunk.push(item),
            _ => {
                chunks.push(vec![item]);
                bytes = size;
            }
        }
    }
    chunks
}

/// Splits a change that lists any number of items into changes that fit into a log entry.
fn split(change: Change) -> Vec<Change> {
    fn each<T: serde::Serialize>(items: Vec<T>, change: impl Fn(Vec<T>) -> Change) -> Vec<Change> {
        log_chunks(items).into_iter().map(change).collect()
    }

    match change {
        Change::Put { entries, pool } => each(entries, |entries| Change::Put { entries, pool }),
        Change::Remove(ids) => each(ids, Change::Remove),
        Change::Withdraw(pins) => each(pins, Change::Withdraw),
        Change::Derive(roots) => each(roots, Change::Derive),
        Change::DropWhole(roots) => each(roots, Change::DropWhole),
        Change::Unpin { owner, cids, name } => each(cids, |cids| Change::Unpin {
            owner: owner.clone(),
            cids,
            name: name.clone(),
        }),
        Change::Update { .. }
        | Change::Follow { .. }
        | Change::Request { .. }
        | Change::Settle { .. }
        | Change::Expire { .. }
        | Change::Spread { .. }
        | Change::Edit(_) => vec![change],
    }
}

impl Cluster {
    /// Removes an owner's entries of these CIDs, or all its entries.
    pub async fn release_pins(
        &self,
        owner: &Owner,
        cids: Option<Vec<Cid>>,
    ) -> Result<(), ClusterError> {
        let is_keyed_by_cid = !matches!(owner, Owner::Followed | Owner::Requests(_));
        if is_keyed_by_cid && let Some(cids) = &cids {
            let owner = owner.to_string();
            let ids = cids.iter().map(|cid| EntryId::new(&owner, cid));
            return self.change_catalog(Change::Remove(ids.collect())).await;
        }
        self.release_matching(owner, cids).await.map(drop)
    }

    /// As [`Cluster::release_pins`], by a search of the owner's entries. Returns those of `cids`.
    pub async fn release_matching(
        &self,
        owner: &Owner,
        cids: Option<Vec<Cid>>,
    ) -> Result<Vec<Entry>, ClusterError> {
        let owner = &*owner.to_string();
        let filter = Filter {
            owner: Some(owner.into()),
            ..Filter::default()
        };
        let mut query = PinQuery {
            filter,
            ..PinQuery::default()
        };
        let cids = cids.map(HashSet::<Cid>::from_iter);
        let is_removed = |entry: &Entry| {
            entry.id.owner == owner && cids.as_ref().is_none_or(|cids| cids.contains(&entry.cid))
        };

        let mut removed = Vec::new();
        loop {
            let PinList { pins, next, .. } = self.list_pins(query.clone()).await?;

            // Also remove the holds that these entries replace, which would otherwise come back.
            let holds = pins
                .iter()
                .filter(|pin| is_removed(&pin.entry))
                .flat_map(|pin| pin.entry.history());
            let holds = Vec::from_iter(holds.filter(is_removed));
            let ids = holds.iter().map(|hold| hold.id.clone()).collect();
            self.change_catalog(Change::Remove(ids)).await?;
            if cids.is_some() {
                removed.extend(holds);
            }

            query.after = next;
            if query.after.is_none() {
                return Ok(removed);
            }
        }
    }

    /// As [`Change::Put`], unless an entry is invalid.
    pub async fn put_entries(
        &self,
        entries: Vec<Entry>,
        pool: Option<Pool>,
    ) -> Result<(), ClusterError> {
        entries
            .iter()
            .try_for_each(Entry::check)
            .map_err(|why| refused(Kind::Invalid, why))?;

        self.change_catalog(Change::Put { entries, pool }).await
    }

    /// Commits a change of any size to the catalog. A large one takes several log entries, so an
    /// error may leave a part of it done. The cluster gets what this member stores of new roots.
    pub async fn change_catalog(&self, change: Change) -> Result<(), ClusterError> {
        for change in split(change) {
            let roots = super::space::uploaded_roots(&change);
            let pool = match &change {
                Change::Put { pool, .. } => *pool,
                Change::Edit(edit) => edit.pool,
                _ => None,
            };
            let proposal = Box::pin(self.propose_change(change));
            self.pin_with_upload_holds(&roots, pool.unwrap_or_default(), proposal)
                .await?;
        }
        Ok(())
    }

    /// Holds roots that the cluster has already. What this member stores of them stays its user's.
    pub(super) async fn put_leases(
        &self,
        entries: Vec<Entry>,
        pool: Pool,
    ) -> Result<(), ClusterError> {
        let pool = Some(pool);
        for change in split(Change::Put { entries, pool }) {
            self.propose_change(change).await?;
        }
        Ok(())
    }

    async fn propose_change(&self, change: Change) -> Result<(), ClusterError> {
        // The log keeps a limited number of request ids for deduplication. `Settle` needs none,
        // because it names the state that it applies to.
        let id = if matches!(change, Change::Settle { .. }) {
            NO_ID
        } else {
            random::bytes()
        };
        self.ask(ask::ChangeCatalog(change, id)).await
    }

    pub async fn entry(&self, id: EntryId) -> Result<Option<Entry>, ClusterError> {
        self.ask(ask::GetEntry(id)).await
    }

    pub async fn list_pins(&self, query: PinQuery) -> Result<PinList, ClusterError> {
        self.ask(ask::ListPins(query)).await
    }

    pub async fn pin_requests(&self, query: RequestQuery) -> Result<RequestPage, ClusterError> {
        self.ask(ask::PinRequests(query)).await
    }

    /// A pin's status with its holds, zones and addresses.
    pub async fn pin_details(&self, cid: Cid) -> Result<Option<PinDetails>, ClusterError> {
        self.ask(ask::DetailsOfPin(cid)).await
    }

    /// The replication progress of a pending entry; on masters only. Also passes the origins of a
    /// pin request to its holders.
    pub async fn progress(&self, entry: &Entry) -> Result<Progress, ClusterError> {
        let Some(status) = self.pin_status(entry.cid).await? else {
            return Ok(Progress::default());
        };

        let is_complete = if entry.is_replacement() {
            status.can_replace()
        } else {
            status.complete() >= status.min as usize
        };
        // One holder's failure counts only while no holder has a complete replica.
        let failed = status
            .replicas
            .iter()
            .find(|copy| copy.is_failed() && status.complete() == 0);
        let error = failed.and_then(|copy| copy.reason.clone());

        let Some(request) = &entry.request else {
            return Ok(Progress {
                is_complete,
                bytes: 0,
                error,
            });
        };

        if let Some(size) = self.spread_size(entry.cid).await? {
            if !request.origins.is_empty() {
                let calls = size
                    .waiting
                    .into_iter()
                    .map(|(holder, part)| self.measure(holder, part, request.origins.clone()));
                join_all(calls).await;
            }

            let is_complete = is_complete && size.bytes.is_some();
            return Ok(Progress {
                is_complete,
                bytes: size.bytes.unwrap_or(0),
                error,
            });
        }

        let mut holders = status.replicas;
        holders.retain(|copy| {
            if is_complete {
                copy.is_pinned()
            } else {
                !copy.is_away()
            }
        });
        let origins = if is_complete {
            Vec::new()
        } else {
            request.origins.clone()
        };

        let sizes = join_all(
            holders
                .into_iter()
                .map(|copy| self.measure(copy.peer, entry.cid, origins.clone())),
        )
        .await;
        let bytes = sizes.into_iter().flatten().max();
        Ok(Progress {
            is_complete: is_complete && bytes.is_some(),
            bytes: bytes.unwrap_or(0),
            error,
        })
    }

    /// Asks a holder for the size of a DAG, in bytes.
    async fn measure(&self, holder: PeerId, cid: Cid, origins: Vec<Multiaddr>) -> Option<u64> {
        let link = self.link().ok()?;
        let measuring = link.ask_member(holder, ask::Measure(cid, origins), MEASURE_TIMEOUT);
        measuring.await.ok()
    }

    /// This member's capacity, with a zone.
    pub fn site(&self, zone: Option<String>) -> Site {
        Site {
            zone,
            capacity: resources::usable(&self.inner.parts.repo, 0).disk_total,
        }
    }

    pub async fn publish_site(&self, site: Site) -> Result<(), ClusterError> {
        self.ask(ask::PublishSite(site)).await
    }

    /// The replicated state, while this member leads.
    pub fn state_as_leader(&self) -> Option<State> {
        self.raft()
            .filter(|raft| *raft.watch_leads().borrow())
            .map(|raft| raft.state().clone())
    }

    /// The cluster's time after `span`, in milliseconds since 1970.
    pub fn time_in(&self, span: Duration) -> u64 {
        self.inner
            .parts
            .clock
            .now_ms()
            .saturating_add(span.as_millis().try_into().unwrap_or(u64::MAX))
    }

    /// The expiry of a hold that lasts for `ttl`. Unlike [`Cluster::time_in`], it never rests on
    /// this member's clock alone.
    pub fn expiry_in(&self, ttl: Duration) -> BoxFuture<'_, Result<u64, ClusterError>> {
        Box::pin(async move {
            let link = self.link()?;
            let now_ms = clock::fresh_time_ms(&link).await?;
            Ok(now_ms.saturating_add(ttl.as_millis().try_into().unwrap_or(u64::MAX)))
        })
    }
}
