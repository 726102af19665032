//! Pins with names, labels, expiry and owners; the zones of members.

use std::{collections::HashSet, time::Duration};

use futures::future::{BoxFuture, join_all};

use crate::base::{Cid, Kind, Multiaddr, PeerId, cbor, random};
use crate::cluster::link::{
    REQUEST_TIMEOUT, RpcRequest, RpcResponse,
    catalog_messages::{CatalogRequest, CatalogResponse},
    unexpected,
};
use crate::cluster::local::resources;
use crate::cluster::model::refused;
use crate::cluster::pins::server::NO_ID;
use crate::cluster::raft::State;
use crate::cluster::state::{command::MAX_ENTRY_BYTES, group::Pool};
use crate::cluster::{Cluster, ClusterError};

pub(crate) use crate::cluster::link::catalog_messages::{
    ListedPin, PinDetails, PinList, PinQuery, Site,
};
pub(crate) use crate::cluster::state::catalog::*;

/// The time that a holder gets to walk a DAG.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(120);

/// Splits items into parts that fit into a log entry.
fn parts<T: serde::Serialize>(items: Vec<T>) -> Vec<Vec<T>> {
    let mut parts = Vec::<Vec<T>>::new();
    let mut bytes = 0;
    for item in items {
        bytes += cbor::to_vec(&item).len();
        match parts.last_mut() {
            Some(part) if bytes <= MAX_ENTRY_BYTES / 2 => part.push(item),
            _ => {
                parts.push(vec![item]);
                bytes = 0;
            }
        }
    }
    parts
}

impl Cluster {
    /// Keeps DAGs for an owner, whatever users and other owners do with the same CIDs.
    pub(crate) async fn hold_pins(
        &self,
        owner: &Owner,
        cids: Vec<Cid>,
        expires_in: Option<Duration>,
    ) -> Result<(), ClusterError> {
        let owner = &owner.to_string();
        let expires_ms = expires_in.map(|span| self.time_in(span));
        self.put_entries(
            cids.into_iter()
                .map(|cid| Entry {
                    expires_ms,
                    ..Entry::new(owner, cid)
                })
                .collect(),
            None,
        )
        .await
    }

    /// Removes an owner's entries of these CIDs, or all its entries.
    pub(crate) async fn release_pins(
        &self,
        owner: &Owner,
        cids: Option<Vec<Cid>>,
    ) -> Result<(), ClusterError> {
        let owner = &*owner.to_string();
        // The keys of the others are not their CIDs.
        if let Some(cids) = cids
            .as_ref()
            .filter(|_| owner != FOLLOWED && !owner.starts_with(REQUESTS))
        {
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
            let PinList { pins, next } = self.list_pins(query.clone()).await?;

            // With the holds that they replace, which would come back otherwise.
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
    pub(crate) async fn release_named(
        &self,
        owner: &Owner,
        cids: Vec<Cid>,
        name: &str,
    ) -> Result<(), ClusterError> {
        for cids in parts(cids) {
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
        for ids in parts(ids) {
            self.change_catalog(Change::Remove(ids)).await?;
        }
        Ok(())
    }

    /// As [`Change::Put`], for any number of entries.
    pub(crate) async fn put_entries(
        &self,
        entries: Vec<Entry>,
        pool: Option<Pool>,
    ) -> Result<(), ClusterError> {
        entries
            .iter()
            .try_for_each(Entry::check)
            .map_err(|why| refused(Kind::Invalid, why))?;
        for entries in parts(entries) {
            self.change_catalog(Change::Put { entries, pool }).await?;
        }
        Ok(())
    }

    pub(crate) async fn change_catalog(&self, change: Change) -> Result<(), ClusterError> {
        // The log keeps a limited number of ids, and this change names the state that it applies
        // to.
        let id = if matches!(change, Change::Settle { .. }) {
            NO_ID
        } else {
            random::bytes()
        };

        let roots = super::space::given_roots(&change);
        let pool = match &change {
            Change::Put { pool, .. } => *pool,
            _ => None,
        };
        let proposal = async move {
            self.ask_catalog(CatalogRequest::Change { change, id })
                .await
                .map(drop)
        };
        self.giving(&roots, pool.unwrap_or_default(), Box::pin(proposal))
            .await
    }

    pub(crate) async fn entry(&self, id: EntryId) -> Result<Option<Entry>, ClusterError> {
        match self.ask_catalog(CatalogRequest::Get(id)).await? {
            CatalogResponse::Get(entry) => Ok(entry.map(|entry| *entry)),
            _ => Err(unexpected(self.link()?.peer)),
        }
    }

    pub(crate) async fn list_pins(&self, query: PinQuery) -> Result<PinList, ClusterError> {
        match self.ask_catalog(CatalogRequest::List(query)).await? {
            CatalogResponse::List(list) => Ok(list),
            _ => Err(unexpected(self.link()?.peer)),
        }
    }

    pub(crate) async fn pin_requests(
        &self,
        query: RequestQuery,
    ) -> Result<RequestPage, ClusterError> {
        match self.ask_catalog(CatalogRequest::Requests(query)).await? {
            CatalogResponse::Requests(page) => Ok(page),
            _ => Err(unexpected(self.link()?.peer)),
        }
    }

    /// As [`Cluster::pin_status`], which is all that a leader of an earlier release knows.
    pub(crate) async fn pin_details(&self, cid: Cid) -> Result<Option<PinDetails>, ClusterError> {
        match self.ask_catalog(CatalogRequest::Details(cid)).await {
            Ok(CatalogResponse::Details(details)) => Ok(details),
            Ok(_) => Err(unexpected(self.link()?.peer)),
            Err(ClusterError::Outdated { .. }) => {
                let (zones, addrs, entries) = Default::default();
                Ok(self.pin_status(cid).await?.map(|status| PinDetails {
                    status,
                    zones,
                    addrs,
                    entries,
                    has_tiers: false,
                    parts: None,
                }))
            }
            Err(error) => Err(error),
        }
    }

    /// How far the copies of a pending entry are; on masters. The holders of a request also learn
    /// its origins.
    pub(crate) async fn progress(&self, entry: &Entry) -> Result<Progress, ClusterError> {
        let Some(status) = self.pin_status(entry.cid).await? else {
            return Ok(Progress::default());
        };
        let is_complete = if entry.is_replacement() {
            status.can_replace()
        } else {
            status.complete() >= status.min as usize
        };
        // A failed holder does not fail a request that others have.
        let failed = status
            .replicas
            .iter()
            .find(|copy| copy.state == "failed" && status.complete() == 0);
        let error = failed.and_then(|copy| copy.reason.clone());
        let Some(request) = &entry.request else {
            return Ok(Progress {
                is_complete,
                bytes: 0,
                error,
            });
        };

        if let Some(size) = self.spread_size(entry.cid).await? {
            let waiting = size
                .waiting
                .into_iter()
                .filter(|_| !request.origins.is_empty());
            join_all(
                waiting.map(|(holder, part)| self.measure(holder, part, request.origins.clone())),
            )
            .await;
            let is_complete = is_complete && size.bytes.is_some();
            return Ok(Progress {
                is_complete,
                bytes: size.bytes.unwrap_or(0),
                error,
            });
        }

        let mut asked = status.replicas;
        asked.retain(|copy| {
            if is_complete {
                copy.state == "pinned"
            } else {
                copy.state != "away"
            }
        });
        let origins = if is_complete {
            Vec::new()
        } else {
            request.origins.clone()
        };
        let sizes = join_all(
            asked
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

    /// A holder of an earlier release cannot measure, and counts as 0.
    async fn measure(&self, holder: PeerId, cid: Cid, origins: Vec<Multiaddr>) -> Option<u64> {
        let link = self.link().ok()?;
        let request = RpcRequest::Catalog(Box::new(CatalogRequest::Measure { cid, origins }));
        let response = match holder == link.peer {
            true => link.call_any_master(request, MEASURE_TIMEOUT).await,
            false => link.call_member(holder, request, MEASURE_TIMEOUT).await,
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
    pub(crate) fn site(&self, zone: Option<String>) -> Site {
        Site {
            zone,
            capacity: resources::usable(&self.inner.parts.repo, 0).disk_total,
        }
    }

    pub(crate) async fn publish_site(&self, site: Site) -> Result<(), ClusterError> {
        self.ask_catalog(CatalogRequest::Site(site)).await.map(drop)
    }

    /// The replicated state, while this member leads.
    pub(crate) fn state_as_leader(&self) -> Option<State> {
        self.raft()
            .filter(|raft| *raft.watch_leads().borrow())
            .map(|raft| raft.state().clone())
    }

    /// The cluster's time after `span`, in milliseconds since 1970.
    pub(crate) fn time_in(&self, span: Duration) -> u64 {
        self.inner
            .parts
            .clock
            .now_ms()
            .saturating_add(span.as_millis().try_into().unwrap_or(u64::MAX))
    }

    fn ask_catalog(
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
