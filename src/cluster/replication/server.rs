//! Masters' answers to calls about pins.

use std::time::Duration;

use crate::{
    base::{Cid, Kind, NodeId, Role, time},
    cluster::{
        ClusterError,
        ctx::{Ctx, MasterSide},
        error::storage,
        model::{Certificate, MemberState},
        plan::health::MemberHealth,
        rpc::RpcResponse,
        settings,
        state::{Command, PinChange, PinId},
    },
};

use super::{
    pin_id,
    progress::group,
    wire::{HeldGroups, MAX_LISTED, PAGE, PinStatus, PinsPage, ReplicaReport, ReplicaStatus},
};

/// Time limit for a proposal.
const LOG_LIMIT: Duration = Duration::from_secs(6);
/// The longest wait for a change of a member's groups, in milliseconds.
const MAX_WAIT_MS: u32 = 20_000;

fn now_ms() -> u64 {
    time::since_boot().as_millis() as u64
}

/// Adds or removes pins in one entry of the log.
pub async fn change_pins(
    ctx: &Ctx,
    from: &Certificate,
    cids: Vec<Cid>,
    add: bool,
) -> Result<RpcResponse, ClusterError> {
    if from.role == Role::Leecher {
        let message = "leechers cannot change the cluster's pins; use a master or a worker".into();
        return Err(ClusterError::Refused { kind: Kind::Denied, message });
    }
    let mut changes: Vec<PinChange> = cids
        .into_iter()
        .map(|cid| match add {
            true => PinChange::Put { id: pin_id(&cid), cid, holders: Vec::new() },
            false => PinChange::Remove { id: pin_id(&cid) },
        })
        .collect();
    let id = |change: &PinChange| match change {
        PinChange::Put { id, .. } | PinChange::Holders { id, .. } | PinChange::Remove { id } => *id,
    };
    changes.sort_by_key(id);
    changes.dedup_by_key(|change| id(change));
    ctx.propose_one(Command::PinBatch { changes }, LOG_LIMIT).await?;
    Ok(RpcResponse::Done)
}

/// A page of pins. The results of tasks are among those of a group if they are copied.
pub fn pins(side: &MasterSide, of: Option<u8>, since: u64, after: Option<PinId>) -> Result<PinsPage, ClusterError> {
    let start = after.or_else(|| {
        // The id before the group's first one.
        let mut before = [0xff; 32];
        before[0] = of?.checked_sub(1)?;
        Some(PinId(before))
    });
    let applied = side.raft.applied();
    let rows = side.raft.state().pins(start.as_ref(), PAGE).map_err(storage)?;
    let more = rows.len() == PAGE;
    let mut page = PinsPage { next: rows.last().map(|(id, _)| *id).filter(|_| more), applied, ..PinsPage::default() };
    let results = of.is_some() && settings::copy_results(side.raft.state()).map_err(storage)?;
    for (id, pin) in rows {
        if of.is_some_and(|of| group(&id) != of) {
            page.next = None;
            break;
        }
        if pin.task.is_none() || results {
            page.scanned += 1;
            if pin.index > since {
                page.pins.push((id, pin.cid));
            }
        }
    }
    Ok(page)
}

/// Takes a member's report and answers with its groups, as soon as they differ from those it has read.
pub async fn replicas(
    side: &MasterSide,
    from: &Certificate,
    report: ReplicaReport,
    wait_ms: u32,
) -> Result<RpcResponse, ClusterError> {
    let Some(node) = from.node else {
        return Err(ClusterError::Refused { kind: Kind::Denied, message: "leechers hold no copies".into() });
    };
    if report.missing.len() + report.failed.len() > MAX_LISTED {
        return Err(ClusterError::Protocol { peer: from.peer, why: "its report is too long".into() });
    }
    let (known, orphans) = (report.groups.clone(), report.orphans.clone());
    side.progress.report(node, report, now_ms());
    let mut groups = side.progress.groups();
    let retries = groups.borrow().retries();
    let changed = groups.wait_for(|groups| {
        let held = groups.of(node);
        held.groups != known || held.retries != retries
    });
    let limit = Duration::from_millis(u64::from(wait_ms.min(MAX_WAIT_MS)));
    let mut leads = side.raft.watch_leads();
    tokio::select! {
        changed = changed => drop(changed.map_err(|_| ClusterError::Stopped)?),
        lost = leads.wait_for(|leads| !leads) => drop(lost.map_err(|_| ClusterError::Stopped)?),
        () = tokio::time::sleep(limit) => {}
    }
    let copy_rate = settings::copy_rate(side.raft.state()).map_err(storage)?;
    let held = side.progress.groups().borrow().of(node);
    let (copies, _) = settings::placement(side.raft.state()).map_err(storage)?;
    let covered = side.progress.covered(orphans, copies.min, now_ms());
    Ok(RpcResponse::Replicas(HeldGroups { copy_rate, covered, ..held }))
}

/// Refuses if the member may have the only copy of a pin, on the leader. A lost member cannot pass its copies on.
pub fn check_copies_elsewhere(side: &MasterSide, node: NodeId) -> Result<RpcResponse, ClusterError> {
    let member = side.raft.state().member(node).map_err(storage)?;
    let Some(member) = member.filter(|member| matches!(member.state, MemberState::Alive | MemberState::Draining))
    else {
        return Ok(RpcResponse::Done);
    };
    let (groups, complete) = (side.progress.groups().borrow().clone(), side.progress.complete(now_ms()));
    let own = side.progress.reported(node, now_ms()).unwrap_or_default();
    for of in (0..=u8::MAX).filter(|of| groups.holders(*of).contains(&node) || own.orphans.contains(of)) {
        let others = || groups.holders_since(of).into_iter().filter(|(holder, _)| *holder != node);
        if others().any(|(holder, _)| complete[usize::from(of)].contains(&holder)) {
            continue;
        }
        let reports: Vec<_> =
            others().filter_map(|(holder, since)| Some((side.progress.reported(holder, now_ms())?, since))).collect();
        let is_safe = |id: &PinId| {
            let index = side.raft.state().pin(id).ok().flatten().map_or(u64::MAX, |pin| pin.index);
            state_of(&own, id, index).0 == "failed"
                || reports.iter().any(|(report, since)| state_of(report, id, index.max(*since)).0 == "pinned")
        };
        let mut after = None;
        loop {
            let page = pins(side, Some(of), 0, after)?;
            if let Some((_, cid)) = page.pins.iter().find(|(id, _)| !is_safe(id)) {
                let message = format!(
                    "{peer} has the only copy of {cid}; let another worker take its copies ('ipfs-kit cluster drain \
                     {peer}', until 'cluster status' is ok), or give them up by 'cluster remove --force' or 'leave --force'",
                    peer = member.peer
                );
                return Err(ClusterError::Refused { kind: Kind::Conflict, message });
            }
            after = page.next;
            if after.is_none() {
                break;
            }
        }
    }
    Ok(RpcResponse::Done)
}

/// Where the copies of a pin are, on the leader.
pub fn pin_status(side: &MasterSide, cid: Cid) -> Result<RpcResponse, ClusterError> {
    let (id, state) = (pin_id(&cid), side.raft.state());
    let Some(pin) = state.pin(&id).map_err(storage)? else { return Ok(RpcResponse::PinStatus(None)) };
    let (copies, _) = settings::placement(state).map_err(storage)?;
    let holders = side.progress.groups().borrow().holders_since(group(&id));
    let health = side.health.borrow().clone();
    let mut replicas = Vec::with_capacity(holders.len());
    for (node, since) in holders {
        let Some(member) = state.member(node).map_err(storage)? else { continue };
        let away = member.state == MemberState::Lost
            || matches!(health.get(&node), Some(MemberHealth::Suspect | MemberHealth::Lost));
        let report = side.progress.reported(node, now_ms());
        let (state, reason) = match report {
            _ if away => ("away", None),
            None => ("away", Some("it has not reported its copies yet".into())),
            Some(report) => state_of(&report, &id, pin.index.max(since)),
        };
        replicas.push(ReplicaStatus { peer: member.peer, node, state: state.into(), reason });
    }
    let (min, target) = (copies.min as u32, copies.target as u32);
    Ok(RpcResponse::PinStatus(Some(Box::new(PinStatus { cid, time_ms: pin.time_ms, min, target, replicas }))))
}

/// The state of a pin by its holder's report.
pub(super) fn state_of(report: &ReplicaReport, id: &PinId, index: u64) -> (&'static str, Option<String>) {
    if let Some((_, reason)) = report.failed.iter().find(|(pin, _)| pin == id) {
        return ("failed", Some(reason.clone()));
    }
    let read = report.groups.iter().any(|held| held.group == group(id) && held.version >= index);
    let all_listed = (report.missing.len() + report.failed.len()) as u64 == report.open;
    match read && all_listed && !report.missing.contains(id) {
        true => ("pinned", None),
        false => ("copying", None),
    }
}
