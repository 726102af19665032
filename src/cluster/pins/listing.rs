//! Joins the catalog's entries with the status of their copies, on the leader.

use std::collections::HashMap;

use super::{
    PinTracker,
    parts::survey::survey,
    sites::Sites,
    status::{self, Row},
};
use crate::base::{Cid, Kind, cbor};
use crate::cluster::link::{
    catalog_messages::{ListedPin, PinDetails, PinList, PinQuery},
    pin_messages::PAGE,
};
use crate::cluster::model::{ClusterError, refused, storage};
use crate::cluster::state::{
    PinId,
    catalog::{Entry, Filter, Owner, RequestState},
};

/// A page ends once its entries have this size, so that it fits into a response.
const PAGE_BYTES: usize = 1 << 20;
/// The maximum number of entries that are shown for one CID.
pub(super) const MAX_ENTRIES: usize = 100;
const ADDRS_PER_HOLDER: usize = 4;

/// The entries of a page.
struct Page {
    entries: Vec<Entry>,
    bytes: usize,
    limit: usize,
}

impl Page {
    /// Adds an entry, and returns whether the page has space for another.
    fn push(&mut self, entry: Entry) -> bool {
        self.bytes += cbor::to_vec(&entry).len();
        self.entries.push(entry);
        self.entries.len() < self.limit && self.bytes < PAGE_BYTES
    }
}

pub(super) async fn list(tracker: &PinTracker, query: PinQuery) -> Result<PinList, ClusterError> {
    let page = Page {
        entries: Vec::new(),
        bytes: 0,
        limit: query.limit.unwrap_or(PAGE).clamp(1, PAGE),
    };
    if query.filter == Filter::default() {
        by_id(tracker, query, page).await
    } else {
        by_index(tracker, query, page).await
    }
}

/// Lists the entries that match the query's filter, from the catalog's indexes.
async fn by_index(
    tracker: &PinTracker,
    query: PinQuery,
    mut page: Page,
) -> Result<PinList, ClusterError> {
    let state = tracker.raft.state();
    let after = query.after.as_ref().map(|after| after.as_slice());
    let limit = page.limit;
    let mut take = |entry: Entry| {
        entry.is_request_in(RequestState::Failed) || is_left_out(&query, &entry) || page.push(entry)
    };
    let next = state
        .catalog()
        .search(&query.filter, after, limit, &mut take)
        .map_err(storage)?;

    let mut rows: Vec<Row> = Vec::new();
    for entry in &page.entries {
        rows.extend(state.records_of(&entry.cid).map_err(storage)?.pop());
    }
    let copies = copies(tracker, &query, rows).await?;
    Ok(PinList {
        pins: with_copy_counts(page, &copies),
        next: next.map(Into::into),
        is_narrowed: query.is_narrowed(),
    })
}

/// Lists one entry for each pinned CID, in the order of the pin ids.
async fn by_id(
    tracker: &PinTracker,
    query: PinQuery,
    mut page: Page,
) -> Result<PinList, ClusterError> {
    let after = query
        .after
        .as_ref()
        .map(|after| after.as_slice().try_into().map(PinId))
        .transpose();
    let after = after.map_err(|_| {
        refused(
            Kind::Invalid,
            "invalid `after`: expected the `next` value of an earlier page of this list",
        )
    })?;

    let (rows, mut next) = status::page(
        tracker,
        &status::groups_for(tracker, query.state, None)?,
        after,
    )?;
    let mut rows = status::only_pins(tracker, rows)?;
    if query.state.is_none() && !query.is_narrowed() && rows.len() > page.limit {
        rows.truncate(page.limit);
        next = rows.last().map(|(id, _)| *id);
    }

    let copies = copies(tracker, &query, rows.clone()).await?;
    let catalog = tracker.raft.state().catalog();
    rows.retain(|(_, pin)| {
        copies
            .get(&pin.cid)
            .is_some_and(|copies| copies.index == pin.index)
    });

    for (at, (id, pin)) in rows.iter().enumerate() {
        // The root before an update is no longer listed.
        let is_listed =
            |entry: &Entry| entry.cid == pin.cid && !entry.is_part() && !is_left_out(&query, entry);
        let entry = match catalog.keeping(&pin.cid, 1).map_err(storage)?.pop() {
            None => Some(Entry::plain(pin)),
            Some(entry) if is_listed(&entry) && !entry.is_of_backup() => Some(entry),
            // The short hold of a backup must not hide a lasting one.
            Some(_) => catalog
                .keeping_jobs_last(&pin.cid, PAGE)
                .map_err(storage)?
                .into_iter()
                .filter(is_listed)
                .min_by_key(Entry::is_of_backup),
        };
        if entry.is_some_and(|entry| !page.push(entry)) && at + 1 < rows.len() {
            next = Some(*id);
            break;
        }
    }

    Ok(PinList {
        pins: with_copy_counts(page, &copies),
        next: next.map(|id| id.0.to_vec().into()),
        is_narrowed: query.is_narrowed(),
    })
}

fn is_left_out(query: &PinQuery, entry: &Entry) -> bool {
    query.without_jobs && Owner::parse(&entry.id.owner).is_job()
}

struct CopyCounts {
    /// The log index of the CID's newest record.
    index: u64,
    complete: usize,
    target: u32,
}

/// The copy counts of the records that match the query's state and member.
async fn copies(
    tracker: &PinTracker,
    query: &PinQuery,
    rows: Vec<Row>,
) -> Result<HashMap<Cid, CopyCounts>, ClusterError> {
    let mut statuses = status::statuses(tracker, rows).await?;
    statuses.retain(|(_, status)| query.state.is_none_or(|state| state.matches(status)));
    if let Some(member) = query.member {
        statuses.retain(|(_, status)| status.replicas.iter().any(|copy| copy.peer == member));
    }

    let counts = statuses.into_iter().map(|(pin, status)| {
        (
            pin.cid,
            CopyCounts {
                index: pin.index,
                complete: status.complete(),
                target: status.target,
            },
        )
    });
    Ok(counts.collect())
}

fn with_copy_counts(page: Page, copies: &HashMap<Cid, CopyCounts>) -> Vec<ListedPin> {
    let listed = |entry: Entry| {
        let CopyCounts {
            complete, target, ..
        } = *copies.get(&entry.cid)?;
        Some(ListedPin {
            entry,
            complete,
            target,
        })
    };
    page.entries.into_iter().filter_map(listed).collect()
}

/// The entries, copies and holder addresses of a CID, or `None` if it is not pinned.
pub(super) async fn details(
    tracker: &PinTracker,
    cid: Cid,
) -> Result<Option<PinDetails>, ClusterError> {
    let state = tracker.raft.state();
    // Read the entries first. Otherwise a record that is being removed would look like a plain pin.
    let mut entries = state
        .catalog()
        .keeping_jobs_last(&cid, MAX_ENTRIES)
        .map_err(storage)?;
    let newest = state.records_of(&cid).map_err(storage)?.pop();
    let Some((pin, mut status)) = status::of_records(tracker, Vec::from_iter(newest))
        .await?
        .pop()
    else {
        return Ok(None);
    };

    let parts = Box::pin(survey(tracker, &mut status)).await?;
    if entries.is_empty() {
        entries.push(Entry::plain(&pin));
    }

    let mut zones = Vec::new();
    let mut addrs = Vec::new();
    let peers = tracker.link.net.peers();
    for copy in &status.replicas {
        zones.push(
            state
                .row::<Sites>(&Sites::key(copy.node))
                .map_err(storage)?
                .and_then(|site| site.zone),
        );

        let known = if copy.peer == tracker.link.peer {
            peers.announce_addrs()
        } else {
            peers.addresses_of(&copy.peer)
        };
        addrs.extend(
            known
                .into_iter()
                .take(ADDRS_PER_HOLDER)
                .filter_map(|address| address.with_p2p(copy.peer).ok()),
        );
    }

    let only_zone = tracker
        .zone_names()
        .only_zone_of(&status)
        .filter(|_| parts.is_none())
        .map(str::to_owned);
    Ok(Some(PinDetails {
        only_zone,
        status,
        zones,
        addrs,
        entries,
        has_tiers: tracker.progress.buckets.exist(),
        parts,
    }))
}
