//! Answers `why` and `cluster usage`. The leader has the holds, and asks the members about the DAGs
//! below them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{StreamExt, stream};

use ipfs_kit_base::{Cid, Kind, PeerId, Role, cbor, time};
use ipfs_kit_cluster::{
    link::{
        Response, RpcResponse, ask,
        hold_messages::{
            ClusterHolds, ExpiringPin, HeldResult, HoldsRequest, HoldsResponse, RootUsage,
            StrongerPin,
        },
    },
    model::{Certificate, ClusterError, PinRecord, refused, storage, store_usage::StoreUsage},
    settings,
    state::{
        PinId, StateError,
        catalog::{Entry, EntryId, Owner, USER},
        group::{Group, Pool},
    },
};

use super::{
    PinTracker, Replicator, accounts, buckets,
    listing::{self, MAX_ENTRIES},
    parts::{self, survey::parts_in_place_of},
    server::is_away,
    status,
};

/// The time that a holder gets to walk the DAGs of one page. For the rest it takes the sizes that
/// their roots declare.
const WALK_TIMEOUT: Duration = Duration::from_secs(8);
/// The time in which the members have to answer.
pub(super) const MEMBERS_TIMEOUT: Duration = Duration::from_secs(12);
const CONCURRENT_CALLS: usize = 64;
/// The roots in a page of the usage.
pub(super) const PAGE: usize = 1_000;
/// Limits on the number of roots and on the size of a response to `why`.
const MAX_ROOTS: usize = 100;
const MAX_WHY_BYTES: usize = 2 << 20;

/// Handles a request. `tracker` is `None` unless this member is a master.
pub async fn answer(
    member: &Replicator,
    tracker: Option<&PinTracker>,
    from: &Certificate,
    request: HoldsRequest,
) -> Response {
    let response = match (request, tracker) {
        (HoldsRequest::Sizes(roots), _) => {
            from.require(Role::Master)?;
            HoldsResponse::Sizes(sizes(member, roots).await)
        }
        (HoldsRequest::RootsAbove(cid), _) => {
            from.require(Role::Master)?;
            let roots = tokio::time::timeout(MEMBERS_TIMEOUT, member.data.roots_above(cid))
                .await
                .ok()
                .flatten();
            let mut roots = roots
                .ok_or_else(|| refused(Kind::Busy, "failed to search this member's copies"))?;
            roots.truncate(MAX_ROOTS + 1);
            HoldsResponse::RootsAbove(roots)
        }
        (HoldsRequest::OwnBuckets(root), _) => {
            from.require(Role::Master)?;
            HoldsResponse::OwnBuckets(buckets::of_own_copy(member, root).await?)
        }
        (HoldsRequest::OwnStore, _) => {
            from.require(Role::Master)?;
            let measuring = tokio::time::timeout(MEMBERS_TIMEOUT, member.data.store_usage());
            let too_slow = |_| refused(Kind::Busy, "failed to measure this member's store in time");
            HoldsResponse::OwnStore(measuring.await.map_err(too_slow)??)
        }
        (_, None) => return Ok(member.link.redirect()),
        (HoldsRequest::Lowered(cids, pool), Some(tracker)) => {
            HoldsResponse::Lowered(lowered(tracker, cids, pool).map_err(storage)?)
        }
        (_, Some(tracker)) if !tracker.leads() => return Ok(member.link.redirect()),
        (HoldsRequest::Parts(request), Some(tracker)) => {
            HoldsResponse::Parts(Box::pin(parts::answer(tracker, request)).await?)
        }
        (HoldsRequest::Stores, Some(tracker)) => HoldsResponse::Stores(stores(tracker).await?),
        (HoldsRequest::Expiring(ids), Some(tracker)) => {
            HoldsResponse::Expiring(expiring(tracker, &ids).map_err(storage)?)
        }
        (HoldsRequest::ArchivesTo(buckets), Some(tracker)) => {
            tracker.progress.buckets.record(from, &buckets);
            HoldsResponse::ArchivesTo
        }
        (HoldsRequest::Shown(parent, links), Some(tracker)) => {
            tracker.progress.shown.record(parent, links);
            HoldsResponse::Shown
        }
        (HoldsRequest::ShownAbove(cid), Some(tracker)) => {
            HoldsResponse::ShownAbove(tracker.progress.shown.ancestors(cid))
        }
        (HoldsRequest::SharedBuckets, Some(tracker)) => {
            HoldsResponse::SharedBuckets(tracker.progress.buckets.shared())
        }
        (HoldsRequest::CopyBuckets(root, holders), Some(tracker)) => {
            HoldsResponse::CopyBuckets(buckets::of_copies(tracker, root, holders).await)
        }
        (_, Some(tracker)) if tracker.raft.read_barrier().await.is_err() => {
            return Ok(member.link.redirect());
        }
        (HoldsRequest::Account { name, is_claimed }, Some(tracker)) => {
            HoldsResponse::Account(accounts::set(tracker, from, &name, is_claimed).await?)
        }
        (HoldsRequest::Why(cid), Some(tracker)) => HoldsResponse::Why(why(tracker, cid).await?),
        (HoldsRequest::Usage { after }, Some(tracker)) => usage(tracker, after).await?,
    };
    Ok(RpcResponse::Holds(Box::new(response)))
}

/// Measures this member's copies of up to [`PAGE`] roots.
async fn sizes(member: &Replicator, roots: Vec<Cid>) -> Vec<Option<u64>> {
    let deadline = time::timer_now() + WALK_TIMEOUT;

    let mut sizes = Vec::new();
    for root in roots.into_iter().take(PAGE) {
        sizes.push(
            match tokio::time::timeout_at(deadline, member.data.stored_bytes(root)).await {
                Ok(walked) => walked,
                Err(_) => member.data.size(root).await,
            },
        );
    }
    sizes
}

/// The users' pins of `cids` that have more copies than an add to the pool `requested` would give.
fn lowered(
    tracker: &PinTracker,
    cids: Vec<Cid>,
    requested: Pool,
) -> Result<Vec<StrongerPin>, StateError> {
    let state = tracker.raft.state();
    let mut stronger = Vec::new();
    if requested.is_default() && tracker.progress.groups.borrow().pools().is_empty() {
        return Ok(stronger);
    }

    let settings = state.catalog().default_copies()?;
    for cid in cids {
        let Some((newest, record)) = state.records_of(&cid)?.pop() else {
            continue;
        };
        let mut pins = state.catalog().pins_at(&EntryId::new(USER, cid), None)?;
        if !state.catalog().keeps(&cid)? {
            pins = vec![Entry::plain(&record)];
        }

        // The add goes to the pin without a name, if there is one.
        let Some(pin) = pins.into_iter().min_by_key(|pin| pin.name.is_some()) else {
            continue;
        };
        let pool = pin.pool.unwrap_or(Group::of(&newest).pool);
        let copies = pool.copies(settings).target;
        if copies > requested.copies(settings).target {
            let is_protected = !pool.is_default() || pin.id != EntryId::new(USER, cid);
            stronger.push(StrongerPin {
                cid,
                copies,
                protected_as: pin.name.filter(|_| is_protected),
            });
        }
    }
    Ok(stronger)
}

/// The pins with these ids that have an expiry time.
fn expiring(tracker: &PinTracker, ids: &[EntryId]) -> Result<Vec<ExpiringPin>, StateError> {
    let mut found = Vec::new();
    for id in ids.iter().take(PAGE) {
        for Entry {
            id,
            cid,
            expires_ms,
            ..
        } in tracker.raft.state().catalog().pins_at(id, None)?
        {
            found.extend(expires_ms.map(|expires_ms| ExpiringPin {
                id,
                cid,
                expires_ms,
            }));
        }
    }
    Ok(found)
}

/// Sends each member its request, and returns the responses that arrive in time.
pub(super) async fn ask_members<A: ask::Ask>(
    tracker: &PinTracker,
    requests: Vec<(PeerId, A)>,
    timeout: Duration,
) -> BTreeMap<PeerId, A::Answer> {
    let calls = stream::iter(requests).map(|(peer, call)| async move {
        let answer = tracker.link.ask_member(peer, call, timeout).await;
        Some((peer, answer.ok()?))
    });

    let answers = calls
        .buffer_unordered(CONCURRENT_CALLS)
        .take_until(tokio::time::sleep(timeout));
    answers.filter_map(std::future::ready).collect().await
}

/// The members that have the result of a task, and can be reached.
pub(super) fn result_holders(
    tracker: &PinTracker,
    id: &PinId,
    result: &PinRecord,
) -> Result<Vec<PeerId>, ClusterError> {
    let state = tracker.raft.state();

    let mut holders = BTreeSet::new();
    for node in &result.holders {
        let member = state.member(*node).map_err(storage)?;
        holders.extend(
            member
                .filter(|member| !is_away(tracker, member))
                .map(|member| member.peer),
        );
    }
    if state.is_copied(result, settings::copy_results(state).map_err(storage)?) {
        holders.extend(status::status_of(tracker, id, result)?.holders());
    }
    Ok(holders.into_iter().collect())
}

/// Finds the pins and task results that keep `cid` in the cluster.
async fn why(tracker: &PinTracker, cid: Cid) -> Result<ClusterHolds, ClusterError> {
    let state = tracker.raft.state();
    let members = state.members().map_err(storage)?;
    let present = members.iter().filter(|member| !is_away(tracker, member));
    let requests = present
        .map(|member| (member.peer, ask::RootsAbove(cid)))
        .collect();
    let mut answers = ask_members(tracker, requests, MEMBERS_TIMEOUT).await;

    let mut holds = ClusterHolds {
        has_tiers: tracker.progress.buckets.exist(),
        ..ClusterHolds::default()
    };
    let mut above = BTreeSet::new();
    for member in &members {
        match answers.remove(&member.peer) {
            Some(roots) => above.extend(roots),
            None => holds.silent.push(member.peer),
        }
    }

    // Both versions of a CID name the same root.
    let mut roots = Vec::from_iter(
        Cid::new_v0(*cid.hash())
            .ok()
            .filter(|v0| v0.codec() == cid.codec()),
    );
    roots.push(Cid::new_v1(cid.codec(), *cid.hash()));

    // Report the pins that contain a part: users never see the part itself.
    let mut nearest_part = BTreeMap::new();
    for root in above.iter().chain(&roots) {
        let pins = state.catalog().pins_with(root).map_err(storage)?;
        nearest_part.extend(pins.into_iter().map(|pin| (pin, *root)));
    }
    let mut pins_above: BTreeSet<Cid> = nearest_part.keys().copied().collect();
    roots.retain(|root| pins_above.remove(root));
    holds.is_cut_off = above.len().max(pins_above.len()) > MAX_ROOTS;
    roots.extend(pins_above.into_iter().take(MAX_ROOTS));

    let mut bytes = 0;
    for root in roots {
        if let Some(mut details) = listing::details(tracker, root).await? {
            details.entries.retain(|entry| !entry.is_part());

            // Only the holders of its part have the CID.
            if let Some(part) = nearest_part
                .get(&root)
                .filter(|part| **part != root && details.parts.is_some())
                && let Some(part) = listing::details(tracker, *part).await?
            {
                details.status.replicas = part.status.replicas;
                details.zones = part.zones;
                details.parts = part.parts;
            }

            bytes += cbor::to_vec(&details).len();
            holds.is_cut_off |= details.entries.len() == MAX_ENTRIES || bytes > MAX_WHY_BYTES;
            if bytes > MAX_WHY_BYTES {
                break;
            }
            holds.pins.push(details);
        }

        let records = state.pins_of(&root, MAX_ENTRIES).map_err(storage)?;
        holds.is_cut_off |= records.len() == MAX_ENTRIES;
        for (id, record) in records {
            if let Some(task) = record.task {
                holds.results.push(HeldResult {
                    task,
                    root,
                    holders: result_holders(tracker, &id, &record)?,
                });
            }
        }
    }
    Ok(holds)
}

/// The owners of a root and of the pins above it, and whether it is only a part of those.
fn owners_of(tracker: &PinTracker, root: &Cid) -> Result<(Vec<String>, bool), StateError> {
    let catalog = tracker.raft.state().catalog();
    let pins = catalog.pins_with(root)?;

    let mut owners = BTreeSet::new();
    for pin in &pins {
        owners.extend(
            catalog
                .owners_of(pin)?
                .into_iter()
                .filter(|owner| Owner::parse(owner).whole().is_none()),
        );
    }
    Ok((owners.into_iter().collect(), !pins.contains(root)))
}

/// One page of the cluster's roots, each with its owners, holders and size.
async fn usage(tracker: &PinTracker, after: Option<PinId>) -> Result<HoldsResponse, ClusterError> {
    let state = tracker.raft.state();
    let rows = state.pins(after.as_ref(), PAGE).map_err(storage)?;
    let next = rows.get(PAGE - 1).map(|(id, _)| *id);
    let (results, pins): (Vec<_>, Vec<_>) = rows
        .into_iter()
        .partition(|(_, record)| record.task.is_some());

    let mut roots = Vec::new();
    for (record, status) in status::of_records(tracker, pins).await? {
        let (owners, is_part) = owners_of(tracker, &record.cid).map_err(storage)?;
        let usage = match parts_in_place_of(tracker, &status)? {
            Some(_) => RootUsage {
                owners,
                holders: Vec::new(),
                bytes: Some(0),
                is_part,
            },
            None => RootUsage {
                owners,
                holders: status.holders(),
                bytes: None,
                is_part,
            },
        };
        roots.push((record.cid, usage));
    }

    for (id, record) in results {
        let holders = result_holders(tracker, &id, &record)?;
        roots.push((
            record.cid,
            RootUsage {
                owners: Vec::new(),
                holders,
                bytes: None,
                is_part: false,
            },
        ));
    }

    measure_roots(tracker, &mut roots).await;
    Ok(HoldsResponse::Usage {
        roots: roots.into_iter().map(|(_, root)| root).collect(),
        next,
    })
}

/// The stores of the members that answer.
async fn stores(tracker: &PinTracker) -> Result<BTreeMap<PeerId, StoreUsage>, ClusterError> {
    let members = tracker.raft.state().members().map_err(storage)?;
    let requests = members
        .iter()
        .filter(|member| !is_away(tracker, member))
        .map(|member| (member.peer, ask::OwnStore))
        .collect();

    Ok(ask_members(tracker, requests, MEMBERS_TIMEOUT).await)
}

/// Sets the size of each root to the largest that one of its holders reports.
async fn measure_roots(tracker: &PinTracker, roots: &mut [(Cid, RootUsage)]) {
    // Every holder is asked, since one may be slow.
    let mut by_holder: BTreeMap<PeerId, Vec<usize>> = BTreeMap::new();
    for (position, (_, root)) in roots.iter().enumerate() {
        for holder in &root.holders {
            by_holder.entry(*holder).or_default().push(position);
        }
    }

    let request = |positions: &[usize]| {
        ask::Sizes(
            positions
                .iter()
                .map(|position| roots[*position].0)
                .collect(),
        )
    };
    let requests = by_holder
        .iter()
        .map(|(holder, positions)| (*holder, request(positions)))
        .collect();

    for (holder, sizes) in ask_members(tracker, requests, MEMBERS_TIMEOUT).await {
        for (position, size) in by_holder[&holder].iter().zip(sizes) {
            let (_, root) = &mut roots[*position];
            root.bytes = root.bytes.max(size);
        }
    }
}
