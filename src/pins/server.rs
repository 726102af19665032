//! Handles RPCs about pins on a master: changes, listings, the members' reports, and the check
//! before a member is removed.

use std::{collections::BTreeSet, time::Duration};

use ipfs_kit_base::{Cid, Kind, NodeId, OrderBy, PeerId, Role};
use ipfs_kit_cluster::{
    link::{
        LOG_TIMEOUT, Response, RpcResponse,
        pin_messages::{HeldGroups, MAX_LISTED, PAGE, PinsPage, ReplicaReport, ReplicaState},
    },
    local::boot_ms,
    model::{Certificate, ClusterError, Member, MemberState, PinRecord, refused, storage},
    settings,
    state::{
        Command, MAX_REPLIES, PinChange, PinId, Reply, Request,
        catalog::{Change, USER},
        group::{Group, MAX_POOLS, Pool},
        subgroup::Subgroup,
    },
};

use super::{
    PinTracker, groups,
    placement::GROUPS,
    reports::complete_version,
    status::{only_pins, pin_with, state_of},
};

/// The longest wait for a change of a member's groups, in milliseconds.
const MAX_WAIT_MS: u32 = 20_000;
/// The request id that turns deduplication off: the change is applied each time.
pub const NO_ID: [u8; 16] = [0; 16];

/// Adds pins to a pool, or removes them from all pools. A call whose `id` is already in the log
/// changes nothing: it may arrive long after another master has acknowledged its retry, and would
/// undo later changes.
pub async fn change_pins(
    tracker: &PinTracker,
    from: &Certificate,
    mut cids: Vec<Cid>,
    add: bool,
    pool: Pool,
    id: [u8; 16],
) -> Response {
    check_role(from)?;
    cids.sort_unstable();
    cids.dedup();
    let id = id_within_limit(tracker, id, add)?;

    if add {
        check_capacity(tracker, pool.checked()?)?;
        tracker
            .progress
            .origins()
            .adding(from.peer, tracker.raft.applied());
        let put = |cid: &Cid| PinChange::Put {
            id: pool.pin_id(cid),
            cid: *cid,
            holders: Vec::new(),
        };
        propose_changes(tracker, id, cids.iter().map(put).collect()).await?;
        return Ok(RpcResponse::Done);
    }

    let unpin = Change::Unpin {
        owner: USER.into(),
        cids,
        name: None,
    };
    Box::pin(tracker.change(from, unpin, id)).await?;
    Ok(RpcResponse::Done)
}

/// Fails if the caller's role may not change pins.
pub(super) fn check_role(from: &Certificate) -> Result<(), ClusterError> {
    if from.role == Role::Leecher {
        return Err(refused(
            Kind::Denied,
            "leechers cannot change the cluster's pins; use a master or a worker",
        ));
    }
    Ok(())
}

/// Returns `id`, or [`NO_ID`] if the state's table of request ids is too full. Changes of settings
/// need some of that table, and removals get more than additions because a late removal does more
/// harm.
pub(super) fn id_within_limit(
    tracker: &PinTracker,
    id: [u8; 16],
    add: bool,
) -> Result<[u8; 16], ClusterError> {
    let max_ids = if add {
        MAX_REPLIES / 2
    } else {
        MAX_REPLIES / 10 * 9
    };
    let has_space = id != NO_ID && tracker.raft.state().meta().map_err(storage)?.replies < max_ids;
    Ok(if has_space { id } else { NO_ID })
}

/// Records a master that forwards changes of pins as the likely origin of their content.
pub fn note_forwarded(tracker: &PinTracker, from: PeerId, requests: &[Request]) {
    if requests.iter().any(|request| {
        matches!(
            request.command,
            Command::PinBatch { .. } | Command::Catalog(_)
        )
    }) {
        note_origin(tracker, from);
    }
}

/// Records `from` as the member that holders of the next pins ask first.
pub fn note_origin(tracker: &PinTracker, from: PeerId) {
    tracker
        .progress
        .origins()
        .adding(from, tracker.raft.applied());
}

/// Proposes changes sorted by key, which is the fastest order for the table.
async fn propose_changes(
    tracker: &PinTracker,
    id: [u8; 16],
    mut changes: Vec<PinChange>,
) -> Result<Reply, ClusterError> {
    changes.order_by_key(
        |(PinChange::Put { id, .. } | PinChange::Holders { id, .. } | PinChange::Remove { id })| {
            *id
        },
    );
    tracker
        .link
        .propose_as(id, Command::PinBatch { changes }, LOG_TIMEOUT)
        .await
}

/// Refuses a new pool when [`MAX_POOLS`] are in use.
pub(super) fn check_capacity(tracker: &PinTracker, pool: Pool) -> Result<(), ClusterError> {
    if pool.is_default() {
        return Ok(());
    }

    let mut pools = tracker.raft.state().catalog().pools().map_err(storage)?;
    pools.extend(tracker.progress.groups.borrow().pools());
    if pools.len() < MAX_POOLS || pools.contains(&pool) {
        return Ok(());
    }

    let used = pools
        .iter()
        .map(Pool::to_string)
        .collect::<Vec<_>>()
        .join(", ");
    let message = format!(
        "a cluster supports at most {MAX_POOLS} different numbers of copies besides its default; \
         use one of these (minimum/target/maximum): {used}"
    );
    Err(ClusterError::Refused {
        kind: Kind::Conflict,
        message,
    })
}

/// A page of all pins but the results of tasks, each CID once.
pub fn all_pins(
    tracker: &PinTracker,
    since: u64,
    after: Option<PinId>,
) -> Result<PinsPage, ClusterError> {
    let state = tracker.raft.state();
    let mut page = PinsPage {
        applied: tracker.raft.applied(),
        ..PinsPage::default()
    };
    let rows = state.pins(after.as_ref(), PAGE).map_err(storage)?;
    page.next = rows.get(PAGE - 1).map(|(id, _)| *id);

    let has_pools = !tracker.progress.groups.borrow().pools().is_empty();
    for (id, pin) in only_pins(tracker, rows)? {
        if has_pools
            && state
                .records_of(&pin.cid)
                .map_err(storage)?
                .last()
                .is_some_and(|(newest, _)| *newest != id)
        {
            continue;
        }
        page.scanned += 1;
        if pin.index > since {
            page.pins.push((id, pin.cid));
        }
    }
    Ok(page)
}

/// A page of the pins of ascending subgroups, with the results of tasks if they are copied. Each
/// subgroup comes with the log index after which a pin must have changed to be listed.
pub fn pins_in(
    tracker: &PinTracker,
    ranges: &[(Subgroup, u64)],
    after: Option<PinId>,
) -> Result<PinsPage, ClusterError> {
    let state = tracker.raft.state();
    let mut page = PinsPage {
        applied: tracker.raft.applied(),
        ..PinsPage::default()
    };
    let results = settings::copy_results(state).map_err(storage)?;
    let has_spreads = state.catalog().has_spreads().map_err(storage)?;

    let mut remaining = PAGE;
    for &(subgroup, since) in ranges {
        let (before, last) = subgroup.bounds();
        if remaining == 0 || after >= Some(last) {
            continue;
        }

        let rows = state
            .pins_between(&before.max(after.unwrap_or(before)), &last, remaining)
            .map_err(storage)?;
        remaining -= rows.len();
        page.next = rows.last().map(|(id, _)| *id).filter(|_| remaining == 0);

        let holders = complete_holders(tracker, subgroup)?;
        for (id, pin) in rows
            .into_iter()
            .filter(|(_, pin)| state.is_copied(pin, results))
        {
            if has_spreads && state.catalog().is_only_in_parts(&pin).map_err(storage)? {
                continue;
            }
            page.scanned += 1;
            if pin.index > since {
                page.pins.push((id, pin.cid));
                page.sources
                    .extend(source(tracker, &holders, &id, &pin)?.map(|peer| (id, peer)));
            }
        }
    }
    Ok(page)
}

/// Whether `peer` is this master or is connected to it.
fn is_up(tracker: &PinTracker, peer: &PeerId) -> bool {
    *peer == tracker.link.peer || tracker.link.net.peers().is_connected(peer)
}

/// Whether a member is lost, or has stopped sending heartbeats.
pub(super) fn is_away(tracker: &PinTracker, member: &Member) -> bool {
    member.state == MemberState::Lost || tracker.members.is_silent(member.node)
}

/// The running holders of a group, each with the log index up to which it has all pins.
fn complete_holders(
    tracker: &PinTracker,
    group: Subgroup,
) -> Result<Vec<(PeerId, u64)>, ClusterError> {
    let holders = tracker
        .progress
        .groups
        .borrow()
        .holders_since(group)
        .to_vec();

    let mut out = Vec::new();
    for (node, since) in holders {
        let report = tracker.progress.reported(node, boot_ms());
        let version = report.and_then(|report| complete_version(&report, group, &BTreeSet::new()));
        let Some(version) = version.filter(|version| *version >= since) else {
            continue;
        };

        let member = tracker.raft.state().member(node).map_err(storage)?;
        out.extend(
            member
                .filter(|m| is_up(tracker, &m.peer) && !is_away(tracker, m))
                .map(|member| (member.peer, version)),
        );
    }
    Ok(out)
}

/// The member to ask first for a pin's content: one of the [`complete_holders`], which share the
/// pins by their ids; or else the worker of a result, or the member that has added the pin, if it
/// is up.
fn source(
    tracker: &PinTracker,
    holders: &[(PeerId, u64)],
    id: &PinId,
    pin: &PinRecord,
) -> Result<Option<PeerId>, ClusterError> {
    let mut candidates = holders
        .iter()
        .filter(|(_, version)| *version >= pin.index)
        .map(|(peer, _)| *peer);
    let PinId([.., last]) = *id;
    if let Some(chosen) = usize::from(last).checked_rem(candidates.clone().count()) {
        return Ok(candidates.nth(chosen));
    }

    let peer = match pin.holders.first() {
        Some(node) => tracker
            .raft
            .state()
            .member(*node)
            .map_err(storage)?
            .map(|member| member.peer),
        None => tracker.origin_of(pin).map_err(storage)?,
    };
    Ok(peer.filter(|peer| is_up(tracker, peer)))
}

/// Stores a member's report, and responds with its groups as soon as they differ from those that it
/// has read, or after `wait_ms`.
pub async fn replicas(
    tracker: &PinTracker,
    from: &Certificate,
    report: ReplicaReport,
    wait_ms: u32,
) -> Response {
    let Some(node) = from.node else {
        return Err(refused(Kind::Denied, "leechers hold no copies"));
    };
    let max_groups = 2 * GROUPS * (MAX_POOLS + 1);
    if report.missing.len() + report.failed.len() > MAX_LISTED
        || report.groups.len() + report.orphans.len() > max_groups
        || report.unlisted.len() > max_groups
    {
        return Err(ClusterError::Protocol {
            peer: from.peer,
            why: "its report is too long".into(),
        });
    }

    let log = tracker.raft.state().log_id().map_err(storage)?;
    // The report's versions refer to a log from before a restore, so it is not stored.
    if report.log != 0 && report.log != log {
        let copy_rate = settings::copy_rate(tracker.raft.state()).map_err(storage)?;
        return Ok(RpcResponse::Replicas(HeldGroups {
            copy_rate,
            log,
            ..tracker.progress.groups.borrow().of(node)
        }));
    }

    let known = report.groups.clone();
    let orphans = report.orphans.clone();
    let retries = report.retries;
    tracker.progress.report(node, report, boot_ms());

    let groups = &tracker.progress.groups;
    let changed = tracker
        .progress
        .wait_for(node, |held| held.groups != known || held.retries != retries);
    let timeout = Duration::from_millis(u64::from(wait_ms.min(MAX_WAIT_MS)));
    let mut leads = tracker.raft.watch_leads();
    tokio::select! {
        () = changed => {}
        lost = leads.wait_for(|leads| !leads) => drop(lost.map_err(|_| ClusterError::Stopped)?),
        () = tokio::time::sleep(timeout) => {}
    }

    let copy_rate = settings::copy_rate(tracker.raft.state()).map_err(storage)?;
    let held = tracker.progress.groups().borrow().of(node);
    let (copies, _) = settings::placement(tracker.raft.state()).map_err(storage)?;
    let assigned: BTreeSet<Group> = held.groups.iter().map(|held| held.group).collect();
    let mut covered = tracker.progress.covered(
        &orphans - &assigned,
        copies,
        |node| is_present(tracker, node),
        boot_ms(),
    );

    let released: Vec<Group> = known
        .iter()
        .map(|held| held.group)
        .filter(|group| !assigned.contains(group))
        .collect();
    let emptied: Vec<Group> = orphans
        .into_iter()
        .filter(|group| !groups.borrow().is_needed(*group))
        .collect();
    confirm_release(tracker, node, &released, &emptied).await?;
    covered.extend(emptied);
    Ok(RpcResponse::Replicas(HeldGroups {
        copy_rate,
        covered,
        log,
        ..held
    }))
}

/// Whether a holder's report counts. A removed or lost holder may still have a recent report, and
/// stays in the placement for a while.
pub(super) fn is_present(tracker: &PinTracker, node: NodeId) -> bool {
    let member = tracker.raft.state().member(node).ok().flatten();
    member.is_some_and(|member| matches!(member.state, MemberState::Alive | MemberState::Draining))
}

/// Checks against the replicated state that `node` no longer holds the `released` groups, and that
/// the `emptied` ones have no pins. The member will drop its copies of both, and the view of a
/// master that has just started or been elected may be outdated.
async fn confirm_release(
    tracker: &PinTracker,
    node: NodeId,
    released: &[Group],
    emptied: &[Group],
) -> Result<(), ClusterError> {
    if released.is_empty() && emptied.is_empty() {
        return Ok(());
    }

    tracker
        .raft
        .read_barrier()
        .await
        .map_err(|e| ClusterError::NoLeader {
            reason: e.to_string(),
        })?;

    let behind = || {
        Err(ClusterError::Busy {
            what: "the leader has not read the placement of pins yet",
        })
    };
    for group in released {
        let placed = tracker.raft.state().placement_of(*group).map_err(storage)?;
        if placed
            .iter()
            .any(|subgroup| subgroup.holders.contains(&node))
        {
            return behind();
        }
    }
    for group in emptied {
        if groups::is_needed(tracker.raft.state(), *group).map_err(storage)? {
            return behind();
        }
    }
    Ok(())
}

/// On the leader: fails if the member may have the only copy of a pin.
pub fn check_copies_elsewhere(tracker: &PinTracker, node: NodeId) -> Response {
    let member = tracker.raft.state().member(node).map_err(storage)?;
    let Some(member) = member.filter(|member| member.state != MemberState::Removed) else {
        return Ok(RpcResponse::Done);
    };
    let is_lost = member.state == MemberState::Lost;

    // Locked to the end, so that two members cannot both leave by relying on each other's copy.
    let mut departures = tracker.progress.departures(boot_ms());
    let complete = tracker.progress.complete(boot_ms());
    let groups = &complete.groups;
    for byte in 0..=u8::MAX {
        if !groups
            .is_current(tracker.raft.state(), byte)
            .map_err(storage)?
        {
            return Err(ClusterError::NoLeader {
                reason: "the leader has not read the placement of pins yet".into(),
            });
        }
    }

    let own = tracker.progress.reported(node, boot_ms());
    // Only the member's report reveals the copies that it has from a former role.
    if own.is_none() && !is_lost && groups.used {
        let message = format!(
            "{} has not reported its copies yet; try again, or check the member with \
             `ipfs-kit cluster status`",
            member.peer
        );
        return Err(ClusterError::Refused {
            kind: Kind::Offline,
            message,
        });
    }
    let own = own.unwrap_or_default();

    for subgroup in groups.all().filter(|subgroup| {
        groups.holders(*subgroup).contains(&node) || own.orphans.contains(&subgroup.group)
    }) {
        let is_other = |(holder, _): &(NodeId, u64)| {
            *holder != node && !departures.contains_key(holder) && is_present(tracker, *holder)
        };
        let others = || {
            groups
                .holders_since(subgroup)
                .iter()
                .copied()
                .filter(is_other)
        };
        if others().any(|(holder, _)| complete.of(subgroup).contains(&holder)) {
            continue;
        }

        // No other holder has the whole subgroup, so each pin is checked.
        let reports: Vec<_> = others()
            .filter_map(|(holder, since)| {
                Some((tracker.progress.reported(holder, boot_ms())?, since))
            })
            .collect();
        let is_safe = |id: &PinId| {
            let index = tracker
                .raft
                .state()
                .pin(id)
                .ok()
                .flatten()
                .map_or(u64::MAX, |pin| pin.index);
            let (state, reason) = state_of(&own, id, index, 0);
            state.has_nothing_to_lose(reason.as_deref())
                || reports.iter().any(|(report, since)| {
                    state_of(report, id, index, *since).0 == ReplicaState::Pinned
                })
        };

        let mut after = None;
        loop {
            let page = pins_in(tracker, &[(subgroup, 0)], after)?;
            if let Some((_, cid)) = page.pins.iter().find(|(id, _)| !is_safe(id)) {
                let cid = pin_with(tracker, *cid)?;
                if is_lost {
                    return Err(only_copy_on_lost(member.peer, cid));
                }
                let leaves = |other: &NodeId| {
                    *other != node && departures.contains_key(other) && is_present(tracker, *other)
                };
                let is_other_leaving = groups.holders(subgroup).iter().any(leaves);
                return Err(only_copy(member.peer, cid, is_other_leaving));
            }
            after = page.next;
            if after.is_none() {
                break;
            }
        }
    }

    departures.insert(node, boot_ms());
    Ok(RpcResponse::Done)
}

/// The error for removing the lost `peer`, while no other member has a copy of `cid`.
fn only_copy_on_lost(peer: PeerId, cid: Cid) -> ClusterError {
    let message = format!(
        "{peer} is lost, and may have the only copy of {cid}. Start it again, or pass `--force` \
         to `cluster rm` to accept the loss; `ipfs-kit cluster pin ls --state unavailable` lists \
         the pins without a copy"
    );
    refused(Kind::Conflict, message)
}

/// The error for removing `peer` while it has the only copy of `cid`.
fn only_copy(peer: PeerId, cid: Cid, is_other_holder_leaving: bool) -> ClusterError {
    let message = if is_other_holder_leaving {
        format!(
            "{peer} may have the only copy of {cid}, because another holder has begun to leave; \
             try again in a minute"
        )
    } else {
        format!(
            "{peer} has the only copy of {cid}. Run `ipfs-kit cluster drain {peer}` and wait \
             until `ipfs-kit cluster status` is ok, or pass `--force` to `cluster rm` or \
             `cluster leave` to accept the loss"
        )
    };
    refused(Kind::Conflict, message)
}
