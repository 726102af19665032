//! Joins the catalog's entries with the status of their copies, on the leader.

use std::collections::HashMap;

use ipfs_kit_base::{Cid, Kind, cbor};
use ipfs_kit_cluster::{
    link::{
        catalog_messages::{FoundPins, ListedPin, PinDetails, PinList, PinQuery},
        pin_messages::PAGE,
    },
    model::{ClusterError, refused, storage},
    state::{
        PinId, StateError,
        catalog::{Catalog, Entry, EntryId, Filter, Owner, RequestState},
    },
};

use super::{
    PinTracker,
    parts::survey::survey,
    sites::Sites,
    status::{self, Row},
};

/// A page ends once its entries have this size, so that it fits into a response.
const PAGE_BYTES: usize = 1 << 20;
/// The maximum number of entries that are shown for one CID.
pub(super) const MAX_ENTRIES: usize = 100;
/// The maximum number of pins of one CID in the whole list. A response has space for them and a page.
const MAX_LISTED_ENTRIES: usize = 500;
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

/// Lists the pinned CIDs in the order of their ids. A page has all pins of its last CID.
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

    for (at, row) in rows.iter().enumerate() {
        let mut has_space = true;
        for entry in listed_entries(catalog, &query, row).map_err(storage)? {
            has_space = page.push(entry);
        }
        if !has_space && at + 1 < rows.len() {
            next = Some(row.0);
            break;
        }
    }

    Ok(PinList {
        pins: with_copy_counts(page, &copies),
        next: next.map(|id| id.0.to_vec().into()),
        is_narrowed: query.is_narrowed(),
    })
}

/// The entries that stand for a CID in the whole list: all pins of users, or else one other hold.
fn listed_entries(
    catalog: Catalog<'_>,
    query: &PinQuery,
    (id, pin): &Row,
) -> Result<Vec<Entry>, StateError> {
    let mut entries = catalog.keeping(&pin.cid, 2)?;
    match entries.len() {
        0 => return Ok(vec![Entry::plain_at(id, pin)]),
        1 => {}
        _ => entries = catalog.keeping_jobs_last(&pin.cid, MAX_LISTED_ENTRIES)?,
    }

    // The root before an update is no longer listed.
    entries.retain(|entry| entry.cid == pin.cid && !entry.is_part() && !is_left_out(query, entry));
    if entries.iter().any(Entry::is_users) {
        entries.retain(Entry::is_users);
        return Ok(entries);
    }

    // The short hold of a backup must not hide a lasting one.
    let lasting = entries.into_iter().min_by_key(Entry::is_of_backup);
    Ok(Vec::from_iter(lasting))
}

/// The pins of the first subjects, as far as they fit into a response.
pub(super) fn pins_of(
    tracker: &PinTracker,
    subjects: &[EntryId],
    has_authors: bool,
) -> Result<FoundPins, ClusterError> {
    let state = tracker.raft.state();
    let mut found = FoundPins {
        pins: Vec::new(),
        has_authors,
        default_copies: state.catalog().default_copies().map_err(storage)?.target,
    };

    let mut bytes = 0;
    for subject in subjects.iter().take(PAGE) {
        let pins = state.pins_of_subject(subject).map_err(storage)?;
        bytes += cbor::to_vec(&pins).len();
        found.pins.push(pins);
        if bytes >= PAGE_BYTES {
            break;
        }
    }
    Ok(found)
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
    let plain = newest.as_ref().map(|(id, pin)| Entry::plain_at(id, pin));
    let Some((_, mut status)) = status::of_records(tracker, Vec::from_iter(newest))
        .await?
        .pop()
    else {
        return Ok(None);
    };

    let parts = Box::pin(survey(tracker, &mut status)).await?;
    if entries.is_empty() {
        entries.extend(plain);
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
