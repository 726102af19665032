//! Where the copies of pins are, on the leader: by the holders' reports, and by asking a holder
//! whose report leaves it open.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt, stream};

use super::{
    PinTracker,
    parts::survey::{parts_in_place_of, survey},
    replicator::FEW,
    server::is_away,
};
use crate::base::{Cid, NodeId, PeerId};
use crate::cluster::link::{
    Response, RpcRequest, RpcResponse,
    pin_messages::{
        CopiesRequest, CopiesResponse, KEEPS_REST, PAGE, PinState, PinStatus, ReplicaReport,
        ReplicaStatus,
    },
};
use crate::cluster::local::boot_ms;
use crate::cluster::model::{ClusterError, MemberState, PinRecord, storage};
use crate::cluster::settings;
use crate::cluster::state::{
    PinId,
    group::{Copies, Group},
    subgroup::Subgroup,
};

/// How many holders are asked at once, and the timeout after which a holder's report has to do.
const CONCURRENT_CALLS: usize = 32;
const TIMEOUT: Duration = Duration::from_millis(1_500);

/// The record of a pin, with its id.
pub(super) type Row = (PinId, PinRecord);

struct Holder {
    node: NodeId,
    peer: PeerId,
    /// The log index since which it has the group.
    since: u64,
    away: bool,
    report: Option<Arc<ReplicaReport>>,
}

fn holders_of(tracker: &PinTracker, id: &PinId) -> Result<Vec<Holder>, ClusterError> {
    let (holders, mut out) = (
        tracker.progress.groups.borrow().holders_of(id).to_vec(),
        Vec::new(),
    );
    for (node, since) in holders {
        let member = tracker.raft.state().member(node).map_err(storage)?;
        let Some(member) = member.filter(|member| member.state != MemberState::Removed) else {
            continue;
        };
        let away = is_away(tracker, &member);
        let report = tracker.progress.reported(node, boot_ms());
        out.push(Holder {
            node,
            peer: member.peer,
            since,
            away,
            report,
        });
    }
    Ok(out)
}

fn by_reports(holders: &[Holder], of_cluster: Copies, id: &PinId, pin: &PinRecord) -> PinStatus {
    let Copies { min, target, .. } = Group::of(id).pool.copies(of_cluster);
    let replicas = holders.iter().map(|holder| {
        let (state, reason) = match &holder.report {
            _ if holder.away => ("away", None),
            None => ("away", Some("it has not reported its copies yet".into())),
            Some(report) => state_of(report, id, pin.index, holder.since),
        };
        ReplicaStatus {
            peer: holder.peer,
            node: holder.node,
            state: state.into(),
            reason,
        }
    });
    PinStatus {
        cid: pin.cid,
        time_ms: pin.time_ms,
        min: min as u32,
        target: target as u32,
        replicas: replicas.collect(),
    }
}

/// Where the copies of one record of a pin are, by the reports alone.
pub(super) fn status_of(
    tracker: &PinTracker,
    id: &PinId,
    pin: &PinRecord,
) -> Result<PinStatus, ClusterError> {
    let (copies, _) = settings::placement(tracker.raft.state()).map_err(storage)?;
    Ok(by_reports(&holders_of(tracker, id)?, copies, id, pin))
}

/// Reads the copies of many roots, by the reports alone.
pub(super) struct RootCopies<'a> {
    tracker: &'a PinTracker,
    settings: Copies,
}

impl<'a> RootCopies<'a> {
    pub fn new(tracker: &'a PinTracker) -> Result<Self, ClusterError> {
        let (settings, _) = settings::placement(tracker.raft.state()).map_err(storage)?;
        Ok(RootCopies { tracker, settings })
    }

    /// The copies of all records of a root. One without a record has none.
    pub fn status(&self, root: Cid) -> Result<PinStatus, ClusterError> {
        let mut newest: Option<PinStatus> = None;
        for (id, pin) in self
            .tracker
            .raft
            .state()
            .records_of(&root)
            .map_err(storage)?
            .iter()
            .rev()
        {
            let status = by_reports(&holders_of(self.tracker, id)?, self.settings, id, pin);
            match &mut newest {
                Some(newest) => add_former_copies(newest, status),
                None => newest = Some(status),
            }
        }
        Ok(newest.unwrap_or(PinStatus {
            cid: root,
            time_ms: 0,
            min: 1,
            target: 1,
            replicas: Vec::new(),
        }))
    }

    /// Whether every holder of a root has said that it has no copy, and no other member may have
    /// one from before.
    pub fn all_lack(&self, root: Cid) -> Result<bool, ClusterError> {
        for (id, _) in self
            .tracker
            .raft
            .state()
            .records_of(&root)
            .map_err(storage)?
        {
            let has_orphans = |node| match self.tracker.progress.reported(node, boot_ms()) {
                Some(report) => report.orphans.contains(&Group::of(&id)),
                None => true,
            };
            let members = self.tracker.raft.state().members().map_err(storage)?;
            if members
                .iter()
                .any(|member| member.state != MemberState::Lost && has_orphans(member.node))
            {
                return Ok(false);
            }

            let lacks = |report: &ReplicaReport| {
                report.missing.contains(&id)
                    || report
                        .failed
                        .iter()
                        .any(|(pin, reason)| *pin == id && !reason.ends_with(KEEPS_REST))
            };
            let holders = holders_of(self.tracker, &id)?;
            if holders.is_empty()
                || !holders
                    .iter()
                    .all(|holder| holder.report.as_deref().is_some_and(lacks))
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// The state of the pin logged at `index`, by the report of a member that is its holder `since`
/// another index.
pub(super) fn state_of(
    report: &ReplicaReport,
    id: &PinId,
    index: u64,
    since: u64,
) -> (&'static str, Option<String>) {
    if let Ok(at) = report.failed.binary_search_by_key(id, |(pin, _)| *pin) {
        return ("failed", Some(report.failed[at].1.clone()));
    }
    let held = report
        .groups
        .binary_search_by_key(&Group::of(id), |held| held.group);
    let read = held.is_ok_and(|at| report.groups[at].version >= index.max(since));
    let unlisted = report
        .unlisted_until(Group::of(id))
        .is_some_and(|until| index <= until);
    (
        if !read || unlisted || report.missing.binary_search(id).is_ok() {
            "copying"
        } else {
            "pinned"
        },
        None,
    )
}

/// The status of up to [`PAGE`] pins as users see it: a spread one has the copies of its weakest
/// part.
pub(super) async fn statuses(
    tracker: &PinTracker,
    rows: Vec<Row>,
) -> Result<Vec<(PinRecord, PinStatus)>, ClusterError> {
    let mut found = of_records(tracker, rows).await?;
    let has_spreads = tracker
        .raft
        .state()
        .catalog()
        .has_spreads()
        .map_err(storage)?;

    for (pin, status) in &mut found {
        if has_spreads && pin.task.is_none() {
            Box::pin(survey(tracker, status)).await?;
        }
    }
    Ok(found)
}

/// The status of those of these records that members copy: whole pins, and parts.
pub(super) async fn of_copied(
    tracker: &PinTracker,
    rows: Vec<Row>,
) -> Result<Vec<(PinRecord, PinStatus)>, ClusterError> {
    let mut copied = Vec::new();
    for (pin, status) in of_records(tracker, rows).await? {
        if pin.task.is_some() || parts_in_place_of(tracker, &status)?.is_none() {
            copied.push((pin, status));
        }
    }
    Ok(copied)
}

/// For messages: the root itself if it is a pin, or else a pin that it is a part of.
pub(super) fn pin_with(tracker: &PinTracker, root: Cid) -> Result<Cid, ClusterError> {
    let mut pins = tracker
        .raft
        .state()
        .catalog()
        .pins_with(&root)
        .map_err(storage)?;
    Ok(pins.take(&root).or(pins.pop_first()).unwrap_or(root))
}

/// Leaves out the results of tasks, and the parts of spread pins.
pub(super) fn only_pins(tracker: &PinTracker, rows: Vec<Row>) -> Result<Vec<Row>, ClusterError> {
    let catalog = tracker.raft.state().catalog();
    let has_spreads = catalog.has_spreads().map_err(storage)?;

    let mut pins = Vec::new();
    for (id, pin) in rows {
        if pin.task.is_none()
            && !(has_spreads && catalog.is_only_a_part(&pin.cid).map_err(storage)?)
        {
            pins.push((id, pin));
        }
    }
    Ok(pins)
}

/// The own copies of up to [`PAGE`] records, but for those that a newer one of the same CID
/// replaces.
pub(super) async fn of_records(
    tracker: &PinTracker,
    rows: Vec<Row>,
) -> Result<Vec<(PinRecord, PinStatus)>, ClusterError> {
    let (copies, _) = settings::placement(tracker.raft.state()).map_err(storage)?;
    let has_pools = !tracker.progress.groups.borrow().pools().is_empty();
    let mut out = Vec::new();
    let mut groups = BTreeMap::new();
    // By holder: where its answers belong, and the questions.
    let mut open: BTreeMap<PeerId, (Vec<_>, Vec<_>)> = BTreeMap::new();
    for (id, pin) in rows {
        let may_move = has_pools && pin.task.is_none();
        let mut former = if may_move {
            tracker.raft.state().records_of(&pin.cid).map_err(storage)?
        } else {
            Vec::new()
        };
        if former.pop().is_some_and(|(newest, _)| newest != id) {
            continue;
        }
        let subgroup = tracker.progress.groups.borrow().subgroup_of(&id);
        let holders = match groups.entry(subgroup) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(holders_of(tracker, &id)?),
        };
        let mut status = by_reports(holders, copies, &id, &pin);
        for (id, former) in &former {
            add_former_copies(&mut status, status_of(tracker, id, former)?);
        }
        for (at, holder) in holders
            .iter()
            .enumerate()
            .filter(|(at, _)| status.replicas[*at].state == "copying")
        {
            let (positions, pins) = open.entry(holder.peer).or_default();
            positions.push((
                out.len(),
                at,
                holder
                    .report
                    .as_ref()
                    .is_some_and(|report| report.open < FEW as u64),
            ));
            pins.push((id, pin.index.max(holder.since)));
        }
        out.push((pin, status));
    }
    let calls = stream::iter(open).map(|(peer, (positions, pins))| async move {
        (positions, ask(tracker, peer, pins).await)
    });
    let mut answers = calls.buffer_unordered(CONCURRENT_CALLS);
    while let Some((positions, states)) = answers.next().await {
        for ((row, at, reports_soon), (state, reason)) in positions.into_iter().zip(states) {
            // Removals go by the reports, so the status does not run ahead of one that is on its
            // way.
            if !reports_soon || state != "pinned" {
                let copy = &mut out[row].1.replicas[at];
                (copy.state, copy.reason) = (state, reason);
            }
        }
    }
    Ok(out)
}

/// While a pin's numbers change, the copies for its former numbers count too. They may be the only
/// ones.
fn add_former_copies(status: &mut PinStatus, former: PinStatus) {
    for copy in former
        .replicas
        .into_iter()
        .filter(|copy| copy.state == "pinned")
    {
        match status
            .replicas
            .iter_mut()
            .find(|listed| listed.node == copy.node)
        {
            Some(listed) if listed.state == "copying" => *listed = copy,
            Some(_) => {}
            None => {
                let reason = Some("until the copies for the pin's new numbers are complete".into());
                status.replicas.push(ReplicaStatus { reason, ..copy });
            }
        }
    }
}

/// A holder's states of these pins; none if it does not answer, or runs an earlier release.
async fn ask(
    tracker: &PinTracker,
    peer: PeerId,
    pins: Vec<(PinId, u64)>,
) -> Vec<(String, Option<String>)> {
    let request = RpcRequest::Copies(CopiesRequest::States(pins));
    let response = match peer == tracker.link.peer {
        true => tracker.link.call_any_master(request, TIMEOUT).await,
        false => tracker.link.call_member(peer, request, TIMEOUT).await,
    };
    match response {
        Ok(RpcResponse::Copies(CopiesResponse::States(states))) => states,
        _ => Vec::new(),
    }
}

/// Where the copies of a pin are.
pub async fn pin_status(tracker: &PinTracker, cid: Cid) -> Response {
    let newest = tracker
        .raft
        .state()
        .records_of(&cid)
        .map_err(storage)?
        .pop();
    let status = statuses(tracker, Vec::from_iter(newest)).await?.pop();
    Ok(RpcResponse::PinStatus(
        status.map(|(_, status)| Box::new(status)),
    ))
}

/// The groups with fewer complete holders than their target. With `leaving`: those of its groups
/// that would be without it.
pub(super) fn short_groups(
    tracker: &PinTracker,
    leaving: Option<NodeId>,
) -> Result<Vec<Subgroup>, ClusterError> {
    let (copies, _) = settings::placement(tracker.raft.state()).map_err(storage)?;
    let members = tracker.raft.state().members().map_err(storage)?.into_iter();
    let present: Vec<NodeId> = members
        .filter(|member| !is_away(tracker, member))
        .map(|member| member.node)
        .collect();
    let complete = tracker.progress.complete(boot_ms());
    let groups = &complete.groups;
    let is_short = |subgroup: &Subgroup| {
        let counts =
            |node: &&NodeId| Some(**node) != leaving && present.binary_search(node).is_ok();
        leaving.is_none_or(|node| groups.holders(*subgroup).contains(&node))
            && complete.of(*subgroup).iter().filter(counts).count()
                < subgroup.group.pool.copies(copies).target
    };
    Ok(groups.all().filter(is_short).collect())
}

/// The groups that may have pins in a state; `leaving` as for [`short_groups`].
pub(super) fn groups_for(
    tracker: &PinTracker,
    state: Option<PinState>,
    leaving: Option<NodeId>,
) -> Result<Vec<Subgroup>, ClusterError> {
    if matches!(
        state,
        Some(PinState::UnderReplicated | PinState::Unavailable)
    ) {
        let short = short_groups(tracker, leaving)?;

        // A spread pin is not in the groups of its parts.
        let has_spreads = tracker
            .raft
            .state()
            .catalog()
            .has_spreads()
            .map_err(storage)?;
        if short.is_empty() || leaving.is_some() || !has_spreads {
            return Ok(short);
        }
    }
    Ok(tracker
        .progress
        .groups
        .borrow()
        .whole()
        .map(Subgroup::whole)
        .collect())
}

/// A page of the records in these groups, and its end if more may follow.
pub(super) fn page(
    tracker: &PinTracker,
    groups: &[Subgroup],
    after: Option<PinId>,
) -> Result<(Vec<Row>, Option<PinId>), ClusterError> {
    let mut ranges = Vec::from_iter(groups.iter().map(|group| group.bounds()));
    let mut rows = Vec::new();
    ranges.sort_unstable();
    for (before, last) in ranges.into_iter().filter(|(_, last)| after < Some(*last)) {
        let from = after.map_or(before, |after| after.max(before));
        rows.extend(
            tracker
                .raft
                .state()
                .pins_between(&from, &last, PAGE - rows.len())
                .map_err(storage)?,
        );
        if let Some(&(end, _)) = rows.get(PAGE - 1) {
            return Ok((rows, Some(end)));
        }
    }
    Ok((rows, None))
}
