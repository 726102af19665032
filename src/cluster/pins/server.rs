//! Masters' answers to calls about pins.

use std::{collections::BTreeSet, time::Duration};

use super::{
    PinTracker, groups,
    placement::GROUPS,
    reports::complete_version,
    status::{only_pins, pin_with, state_of},
};
use crate::base::{Cid, Kind, NodeId, PeerId, Role};
use crate::cluster::link::{
    LOG_TIMEOUT, Response, RpcResponse,
    pin_messages::{HeldGroups, MAX_LISTED, PAGE, PinsPage, ReplicaReport},
    rpc, unexpected,
};
use crate::cluster::local::boot_ms;
use crate::cluster::model::{
    Certificate, ClusterError, Member, MemberState, PinRecord, refused, storage,
};
use crate::cluster::settings;
use crate::cluster::state::{
    Command, HOLDS_LEVEL, MAX_REPLIES, PinChange, PinId, Reply, Request,
    catalog::{Change, USER},
    command::MAX_PIN_CHANGES,
    group::{Group, MAX_POOLS, Pool},
    subgroup::Subgroup,
};
use crate::net::PeerInfo;

/// The longest wait for a change of a member's groups, in milliseconds.
const MAX_WAIT_MS: u32 = 20_000;
/// A change with this id is applied each time.
pub const NO_ID: [u8; 16] = [0; 16];

/// Adds pins to a pool, or removes them from all pools. A call whose `id` is in the log changes
/// nothing: it may arrive long after its repetition at another master was acknowledged, and would
/// undo the changes since.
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
        log(tracker, id, cids.iter().map(put).collect()).await?;
        return Ok(RpcResponse::Done);
    }
    if tracker.raft.state().level().map_err(storage)? >= HOLDS_LEVEL {
        Box::pin(tracker.change(
            from,
            Change::Unpin {
                owner: USER.into(),
                cids,
                name: None,
            },
            id,
        ))
        .await?;
        return Ok(RpcResponse::Done);
    }

    let removals = cids.iter().map(|cid| PinChange::Remove {
        id: Pool::default().pin_id(cid),
    });
    let Reply::Done { index } = log(tracker, id, removals.collect()).await? else {
        return Err(unexpected(tracker.link.peer));
    };
    // Once that entry is applied here, this master knows every pin that was acknowledged before.
    let mut status = tracker.raft.watch();
    let applied = tokio::time::timeout(
        LOG_TIMEOUT,
        status.wait_for(|status| status.applied >= index),
    )
    .await;
    let behind = ClusterError::Busy {
        what: "a master that has yet to catch up with the log",
    };
    applied
        .map(|seen| seen.map(drop))
        .map_err(|_| behind)?
        .map_err(|_| ClusterError::Stopped)?;
    let mut rest = Vec::new();
    for cid in &cids {
        let pins = tracker
            .raft
            .state()
            .records_of(cid)
            .map_err(storage)?
            .into_iter();
        let ids = pins.filter(|(_, pin)| pin.index < index).map(|(id, _)| id);
        rest.extend(
            ids.filter(|id| !Group::of(id).pool.is_default())
                .map(|id| PinChange::Remove { id }),
        );
    }
    for part in rest.chunks(MAX_PIN_CHANGES) {
        log(tracker, NO_ID, part.to_vec()).await?;
    }
    Ok(RpcResponse::Done)
}

pub(super) fn check_role(from: &Certificate) -> Result<(), ClusterError> {
    if from.role == Role::Leecher {
        return Err(refused(
            Kind::Denied,
            "leechers cannot change the cluster's pins; use a master or a worker",
        ));
    }
    Ok(())
}

/// The log keeps a limited number of ids. Settings need some, and a late removal does more harm
/// than a late addition.
pub(super) fn id_within_limit(
    tracker: &PinTracker,
    id: [u8; 16],
    add: bool,
) -> Result<[u8; 16], ClusterError> {
    let most_ids = if add {
        MAX_REPLIES / 2
    } else {
        MAX_REPLIES / 10 * 9
    };
    Ok(
        if id != NO_ID && tracker.raft.state().meta().map_err(storage)?.replies < most_ids {
            id
        } else {
            NO_ID
        },
    )
}

/// Takes a master that forwards changes of pins for the origin of their content.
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

/// Has the holders of the next pins ask this member first.
pub fn note_origin(tracker: &PinTracker, from: PeerId) {
    tracker
        .progress
        .origins()
        .adding(from, tracker.raft.applied());
}

/// Logs changes in the order of their keys, in which the table takes them fastest.
async fn log(
    tracker: &PinTracker,
    id: [u8; 16],
    mut changes: Vec<PinChange>,
) -> Result<Reply, ClusterError> {
    changes.sort_by_key(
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
        "the pins of a cluster can have {MAX_POOLS} different numbers of copies beside its settings; use one of these, as \
         minimum/target/maximum: {used}"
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

    let mut left = PAGE;
    for &(subgroup, since) in ranges {
        let (before, last) = subgroup.bounds();
        if left == 0 || after >= Some(last) {
            continue;
        }
        let rows = state
            .pins_between(&before.max(after.unwrap_or(before)), &last, left)
            .map_err(storage)?;
        left -= rows.len();
        page.next = rows.last().map(|(id, _)| *id).filter(|_| left == 0);

        let holders = complete_holders(tracker, subgroup)?;
        for (id, pin) in rows
            .into_iter()
            .filter(|(_, pin)| pin.task.is_none() || results)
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

fn is_up(tracker: &PinTracker, peer: &PeerId) -> bool {
    *peer == tracker.link.peer || tracker.link.net.peers().is_connected(peer)
}

pub(super) fn is_away(tracker: &PinTracker, member: &Member) -> bool {
    member.state == MemberState::Lost || tracker.members.is_silent(member.node)
}

/// The running holders of a group, each with the log index up to which it has all pins.
fn complete_holders(
    tracker: &PinTracker,
    group: Subgroup,
) -> Result<Vec<(PeerId, u64)>, ClusterError> {
    let (holders, mut out) = (
        tracker
            .progress
            .groups
            .borrow()
            .holders_since(group)
            .to_vec(),
        Vec::new(),
    );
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
    let mut having = holders
        .iter()
        .filter(|(_, version)| *version >= pin.index)
        .map(|(peer, _)| *peer);
    let PinId([.., last]) = *id;
    if let Some(chosen) = usize::from(last).checked_rem(having.clone().count()) {
        return Ok(having.nth(chosen));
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

/// Takes a member's report and answers with its groups, as soon as they differ from those it has
/// read.
pub async fn replicas(
    tracker: &PinTracker,
    from: &Certificate,
    level: u32,
    report: ReplicaReport,
    wait_ms: u32,
) -> Response {
    let Some(node) = from.node else {
        return Err(refused(Kind::Denied, "leechers hold no copies"));
    };
    let most_groups = 2 * GROUPS * (MAX_POOLS + 1);
    if report.missing.len() + report.failed.len() > MAX_LISTED
        || report.groups.len() + report.orphans.len() > most_groups
        || report.unlisted.len() > most_groups
    {
        return Err(ClusterError::Protocol {
            peer: from.peer,
            why: "its report is too long".into(),
        });
    }
    let log = tracker.raft.state().log_id().map_err(storage)?;
    // Its versions count a log that is lost.
    if ![0, log].contains(&report.log) {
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
    tracker.progress.note_level(node, level);
    tracker.progress.report(node, report, boot_ms());
    let groups = &tracker.progress.groups;
    let changed = tracker
        .progress
        .wait_for(node, |held| held.groups != known || held.retries != retries);
    let limit = Duration::from_millis(u64::from(wait_ms.min(MAX_WAIT_MS)));
    let mut leads = tracker.raft.watch_leads();
    tokio::select! {
        () = changed => {}
        lost = leads.wait_for(|leads| !leads) => drop(lost.map_err(|_| ClusterError::Stopped)?),
        () = tokio::time::sleep(limit) => {}
    }
    let copy_rate = settings::copy_rate(tracker.raft.state()).map_err(storage)?;
    let held = tracker.progress.groups().borrow().of(node);
    let (copies, _) = settings::placement(tracker.raft.state()).map_err(storage)?;
    let holds: BTreeSet<Group> = held.groups.iter().map(|held| held.group).collect();
    let mut covered = tracker.progress.covered(
        &orphans - &holds,
        copies,
        |node| is_present(tracker, node),
        boot_ms(),
    );
    let released: Vec<Group> = known
        .iter()
        .map(|held| held.group)
        .filter(|group| !holds.contains(group))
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

/// Whether a holder's report counts. That of a removed or lost one is still recent, and the
/// placement follows later.
pub(super) fn is_present(tracker: &PinTracker, node: NodeId) -> bool {
    let member = tracker.raft.state().member(node).ok().flatten();
    member.is_some_and(|member| matches!(member.state, MemberState::Alive | MemberState::Draining))
}

/// A member drops the copies of groups that an answer takes from it, and of groups without pins. A
/// master that has just started or been elected may not have read the newest placement, so the
/// replicated state has to confirm both.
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
            what: "a leader that has yet to read the placement of pins",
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

/// Refuses if the member may have the only copy of a pin, on the leader. A lost member cannot pass
/// its copies on.
pub fn check_copies_elsewhere(tracker: &PinTracker, node: NodeId) -> Response {
    let member = tracker.raft.state().member(node).map_err(storage)?;
    let Some(member) =
        member.filter(|member| matches!(member.state, MemberState::Alive | MemberState::Draining))
    else {
        return Ok(RpcResponse::Done);
    };
    // Held to the end, so that two members do not each leave on the strength of the other's copy.
    let mut departures = tracker.progress.departures(boot_ms());
    let (groups, complete) = (
        tracker.progress.groups().borrow().clone(),
        tracker.progress.complete(boot_ms()),
    );
    for byte in 0..=u8::MAX {
        if !groups
            .is_current(tracker.raft.state(), byte)
            .map_err(storage)?
        {
            return Err(ClusterError::NoLeader {
                reason: "the leader has yet to read the placement of pins".into(),
            });
        }
    }
    let own = tracker.progress.reported(node, boot_ms());
    // Only its report tells of the copies that it has from a former role.
    if own.is_none() && groups.used && !runs_first_release(tracker, member.peer) {
        let message = format!(
            "{} has not reported its copies yet; try again, or see 'ipfs-kit cluster status' for what it lacks",
            member.peer
        );
        return Err(ClusterError::Refused {
            kind: Kind::Offline,
            message,
        });
    }
    let own = own.unwrap_or_default();
    for of in groups
        .all()
        .filter(|of| groups.holders(*of).contains(&node) || own.orphans.contains(&of.group))
    {
        let is_other = |(holder, _): &(NodeId, u64)| {
            *holder != node && !departures.contains_key(holder) && is_present(tracker, *holder)
        };
        let others = || groups.holders_since(of).iter().copied().filter(is_other);
        if others().any(|(holder, _)| complete.of(of).contains(&holder)) {
            continue;
        }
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
            state_of(&own, id, index, 0).0 == "failed"
                || reports
                    .iter()
                    .any(|(report, since)| state_of(report, id, index, *since).0 == "pinned")
        };
        let mut after = None;
        loop {
            let page = pins_in(tracker, &[(of, 0)], after)?;
            if let Some((_, cid)) = page.pins.iter().find(|(id, _)| !is_safe(id)) {
                let cid = pin_with(tracker, *cid)?;
                let leaves = |other: &NodeId| {
                    *other != node && departures.contains_key(other) && is_present(tracker, *other)
                };
                if groups.holders(of).iter().any(leaves) {
                    let message = format!(
                        "{} may have the only copy of {cid}, as another holder has begun to leave; try again in a minute",
                        member.peer
                    );
                    return Err(ClusterError::Refused {
                        kind: Kind::Conflict,
                        message,
                    });
                }
                let message = format!(
                    "{peer} has the only copy of {cid}; let another worker take its copies ('ipfs-kit cluster drain \
                     {peer}', until 'cluster status' is ok), or give them up by 'cluster remove --force' or 'leave --force'",
                    peer = member.peer
                );
                return Err(ClusterError::Refused {
                    kind: Kind::Conflict,
                    message,
                });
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

/// Whether a connected member runs version 0.1.0, which has no copies and reports none.
fn runs_first_release(tracker: &PinTracker, peer: PeerId) -> bool {
    let speaks =
        |info: &PeerInfo, protocol: &str| info.protocols.iter().any(|name| name == protocol);
    let is_old = |info: &PeerInfo| speaks(info, rpc::PROTOCOL) && !speaks(info, rpc::PROTOCOL_1_1);
    tracker
        .link
        .net
        .peers()
        .connected()
        .iter()
        .any(|info| info.peer == peer && is_old(info))
}
