//! Pins with names, labels, expiry and owners; the zones of members.

use std::{collections::HashSet, time::Duration};

use futures::future::{BoxFuture, join_all};

use crate::base::{Cid, Kind, Multiaddr, PeerId, cbor, random};
use crate::cluster::link::{
    REQUEST_TIMEOUT, RpcRequest, RpcResponse,
    catalog_messages::{CatalogRequest, CatalogResponse},
    clock, unexpected,
};
use crate::cluster::local::resources;
use crate::cluster::model::refused;
use crate::cluster::pins::server::NO_ID;
use crate::cluster::raft::State;
use crate::cluster::state::{command::MAX_ENTRY_BYTES, group::Pool};
use crate::cluster::{Cluster, ClusterError};

pub(crate) use crate::cluster::link::catalog_messages::PinList;
pub use crate::cluster::link::catalog_messages::{ListedPin, PinDetails, PinQuery, Site};
pub use crate::cluster::state::catalog::*;

/// The time that a holder gets to walk a DAG.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(120);

/// Splits items into chunks that fit into a log entry.
pub(super) fn log_chunks<T: serde::Serialize>(items: Vec<T>) -> Vec<Vec<T>> {
    let mut chunks = Vec::<Vec<T>>::new();
    let mut bytes = 0;
    for item in items {
        bytes += cbor::to_vec(&item).len();
        match chunks.last_mut() {
            Some(chunk) if bytes <= MAX_ENTRY_BYTES / 2 => chunk.push(item),
            _ => {
                chunks.push(vec![item]);
                bytes = 0;
            }
        }
    }
    chunks
}

impl Cluster {
    /// Removes an owner's entries of these CIDs, or all its entries.
    #[doc(hidden)]
    pub async fn release_pins(
        &self,
        owner: &Owner,
        cids: Option<Vec<Cid>>,
    ) -> Result<(), ClusterError> {
        let owner = &*owner.to_string();
        let is_keyed_by_cid = !matches!(Owner::parse(owner), Owner::Followed | Owner::Requests(_));
        if is_keyed_by_cid && let Some(cids) = &cids {
            return self
                .remove_entries(cids.iter().map(|cid| EntryId::new(owner, cid)).collect())
                .await;
        }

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

        loop {
            let PinList { pins, next, .. } = self.list_pins(query.clone()).await?;

            // Also remove the holds that these entries replace, which would otherwise come back.
            let holds = pins
                .iter()
                .filter(|pin| is_removed(&pin.entry))
                .flat_map(|pin| pin.entry.history());
            self.remove_entries(holds.filter(is_removed).map(|hold| hold.id).collect())
                .await?;

            query.after = next;
            if query.after.is_none() {
                return Ok(());
            }
        }
    }

    /// Removes an owner's pins of these CIDs that have this name.
    #[doc(hidden)]
    pub async fn release_named(
        &self,
        owner: &Owner,
        cids: Vec<Cid>,
        name: &str,
    ) -> Result<(), ClusterError> {
        for cids in log_chunks(cids) {
            self.change_catalog(Change::Unpin {
                owner: owner.to_string(),
                cids,
                name: Some(name.into()),
            })
            .await?;
        }
        Ok(())
    }

    async fn remove_entries(&self, ids: Vec<EntryId>) -> Result<(), ClusterError> {
        for ids in log_chunks(ids) {
            self.change_catalog(Change::Remove(ids)).await?;
        }
        Ok(())
    }

    /// As [`Change::Put`], for any number of entries.
    #[doc(hidden)]
    pub async fn put_entries(
        &self,
        entries: Vec<Entry>,
        pool: Option<Pool>,
    ) -> Result<(), ClusterError> {
        entries
            .iter()
            .try_for_each(Entry::check)
            .map_err(|why| refused(Kind::Invalid, why))?;

        for entries in log_chunks(entries) {
            self.change_catalog(Change::Put { entries, pool }).await?;
        }
        Ok(())
    }

    /// Commits one change to the catalog through the leader.
    #[doc(hidden)]
    pub async fn change_catalog(&self, change: Change) -> Result<(), ClusterError> {
        // The log keeps a limited number of request ids for deduplication. `Settle` needs none,
        // because it names the state that it applies to.
        let id = if matches!(change, Change::Settle { .. }) {
            NO_ID
        } else {
            random::bytes()
        };

        let roots = super::space::uploaded_roots(&change);
        let pool = match &change {
            Change::Put { pool, .. } => *pool,
            _ => None,
        };
        let proposal = async move {
            self.ask_catalog(CatalogRequest::Change { change, id })
                .await
                .map(drop)
        };
        self.pin_with_upload_holds(&roots, pool.unwrap_or_default(), Box::pin(proposal))
            .await
    }

    #[doc(hidden)]
    pub async fn entry(&self, id: EntryId) -> Result<Option<Entry>, ClusterError> {
        match self.ask_catalog(CatalogRequest::Get(id)).await? {
            CatalogResponse::Get(entry) => Ok(entry.map(|entry| *entry)),
            _ => Err(unexpected(self.link()?.peer)),
        }
    }

    #[doc(hidden)]
    pub async fn list_pins(&self, query: PinQuery) -> Result<PinList, ClusterError> {
        let is_narrowed = query.is_narrowed();
        match self.ask_catalog(CatalogRequest::List(query)).await? {
            CatalogResponse::List(list) if is_narrowed && !list.is_narrowed => Err(refused(
                Kind::Invalid,
                "the leader runs an earlier release, which cannot list the pins of one member or \
                 leave out those of jobs; upgrade it first",
            )),
            CatalogResponse::List(list) => Ok(list),
            _ => Err(unexpected(self.link()?.peer)),
        }
    }

    #[doc(hidden)]
    pub async fn pin_requests(&self, query: RequestQuery) -> Result<RequestPage, ClusterError> {
        match self.ask_catalog(CatalogRequest::Requests(query)).await? {
            CatalogResponse::Requests(page) => Ok(page),
            _ => Err(unexpected(self.link()?.peer)),
        }
    }

    /// A pin's status with its holds, zones and addresses. A leader of an earlier release reports
    /// only the status.
    #[doc(hidden)]
    pub async fn pin_details(&self, cid: Cid) -> Result<Option<PinDetails>, ClusterError> {
        match self.ask_catalog(CatalogRequest::Details(cid)).await {
            Ok(CatalogResponse::Details(details)) => Ok(details),
            Ok(_) => Err(unexpected(self.link()?.peer)),
            Err(ClusterError::Outdated { .. }) => {
                Ok(self.pin_status(cid).await?.map(|status| PinDetails {
                    status,
                    zones: Default::default(),
                    addrs: Default::default(),
                    entries: Default::default(),
                    has_tiers: false,
                    parts: None,
                    only_zone: None,
                }))
            }
            Err(error) => Err(error),
        }
    }

    /// The replication progress of a pending entry; on masters only. Also passes the origins of a
    /// pin request to its holders.
    #[doc(hidden)]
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

    /// Asks a holder for the size of a DAG, in bytes. A holder of an earlier release cannot
    /// measure, and counts as 0.
    async fn measure(&self, holder: PeerId, cid: Cid, origins: Vec<Multiaddr>) -> Option<u64> {
        let link = self.link().ok()?;
        let request = RpcRequest::Catalog(Box::new(CatalogRequest::Measure { cid, origins }));
        let response = if holder == link.peer {
            link.call_any_master(request, MEASURE_TIMEOUT).await
        } else {
            link.call_member(holder, request, MEASURE_TIMEOUT).await
        };

        match response {
            Ok(RpcResponse::Catalog(response)) => match *response {
                CatalogResponse::Measure(bytes) => Some(bytes),
                _ => None,
            },
            Err(ClusterError::Outdated { .. }) => Some(0),
            _ => None,
        }
    }

    /// This member's capacity, with a zone.
    #[doc(hidden)]
    pub fn site(&self, zone: Option<String>) -> Site {
        Site {
            zone,
            capacity: resources::usable(&self.inner.parts.repo, 0).disk_total,
        }
    }

    #[doc(hidden)]
    pub async fn publish_site(&self, site: Site) -> Result<(), ClusterError> {
        self.ask_catalog(CatalogRequest::Site(site)).await.map(drop)
    }

    /// The replicated state, while this member leads.
    #[doc(hidden)]
    pub fn state_as_leader(&self) -> Option<State> {
        self.raft()
            .filter(|raft| *raft.watch_leads().borrow())
            .map(|raft| raft.state().clone())
    }

    /// The cluster's time after `span`, in milliseconds since 1970.
    #[doc(hidden)]
    pub fn time_in(&self, span: Duration) -> u64 {
        self.inner
            .parts
            .clock
            .now_ms()
            .saturating_add(span.as_millis().try_into().unwrap_or(u64::MAX))
    }

    /// The expiry of a hold that lasts for `ttl`. Unlike [`Cluster::time_in`], it never rests on
    /// this member's clock alone.
    #[doc(hidden)]
    pub fn expiry_in(&self, ttl: Duration) -> BoxFuture<'_, Result<u64, ClusterError>> {
        Box::pin(async move {
            let link = self.link()?;
            let now_ms = clock::fresh_time_ms(&link).await?;
            Ok(now_ms.saturating_add(ttl.as_millis().try_into().unwrap_or(u64::MAX)))
        })
    }

    pub(super) fn ask_catalog(
        &self,
        request: CatalogRequest,
    ) -> BoxFuture<'_, Result<CatalogResponse, ClusterError>> {
        Box::pin(async move {
            let link = self.link()?;
            match link
                .wait_for_leader(RpcRequest::Catalog(Box::new(request)), REQUEST_TIMEOUT)
                .await?
            {
                RpcResponse::Catalog(response) => Ok(*response),
                _ => Err(unexpected(link.peer)),
            }
        })
    }
}
