//! Computes the status of pins on the leader, from the holders' reports. A holder whose report is
//! inconclusive is asked directly.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt, stream};

use ipfs_kit_base::{Cid, NodeId, PeerId};
use ipfs_kit_cluster::{
    link::{
        Response, RpcResponse, ask,
        pin_messages::{
            CopyFailure, PAGE, PinState, PinStatus, ReplicaReport, ReplicaState, ReplicaStatus,
        },
    },
    local::boot_ms,
    model::{ClusterError, MemberState, PinRecord, storage},
    settings,
    state::{
        PinId,
        group::{Copies, Group},
        subgroup::Subgroup,
    },
};

use super::{
    PinTracker,
    parts::survey::{parts_in_place_of, survey},
    replicator::SMALL_BACKLOG,
    server::is_away,
    sites::ZoneNames,
};

/// The number of holders that are asked concurrently.
const CONCURRENT_CALLS: usize = 32;
/// If a holder does not respond within this time, its last report is used.
const CALL_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The record of a pin, with its id.
pub(super) type Row = (PinId, PinRecord);

struct Holder {
    node: NodeId,
    peer: PeerId,
    /// The log index at which the member was assigned the pin's subgroup.
    since: u64,
    away: bool,
    report: Option<Arc<ReplicaReport>>,
}

fn holders_of(tracker: &PinTracker, id: &PinId) -> Result<Vec<Holder>, ClusterError> {
    let holders = tracker.progress.groups.borrow().holders_of(id).to_vec();

    let mut out = Vec::new();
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

/// The status of a pin according to the last reports of its holders.
fn by_reports(holders: &[Holder], defaults: Copies, id: &PinId, pin: &PinRecord) -> PinStatus {
    let Copies { min, target, .. } = Group::of(id).pool.copies(defaults);
    let replicas = holders.iter().map(|holder| {
        let (state, reason) = match &holder.report {
            _ if holder.away => (ReplicaState::Away, None),
            None => (
                ReplicaState::Away,
                Some("the member has not reported its copies yet".into()),
            ),
            Some(report) => state_of(report, id, pin.index, holder.since),
        };
        ReplicaStatus {
            peer: holder.peer,
            node: holder.node,
            state: state.name().into(),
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
    pub(crate) fn new(tracker: &'a PinTracker) -> Result<Self, ClusterError> {
        let (settings, _) = settings::placement(tracker.raft.state()).map_err(storage)?;
        Ok(RootCopies { tracker, settings })
    }

    /// The combined copies of all records of a root. A root without a record has no copies.
    pub(crate) fn status(&self, root: Cid) -> Result<PinStatus, ClusterError> {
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

    /// Whether every holder of a root has reported that it has no copy, and no other member may
    /// have an orphaned one.
    pub(crate) fn all_lack(&self, root: Cid) -> Result<bool, ClusterError> {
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
                    || report.failed.iter().any(|(pin, reason)| {
                        *pin == id && !CopyFailure::from_reason(reason).keeps_partial_copy
                    })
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

/// The state of a holder's copy according to its report, with the reason for a failure. `index` is
/// the log index of the pin, and `since` the one at which the member became its holder.
pub(super) fn state_of(
    report: &ReplicaReport,
    id: &PinId,
    index: u64,
    since: u64,
) -> (ReplicaState, Option<String>) {
    if let Ok(at) = report.failed.binary_search_by_key(id, |(pin, _)| *pin) {
        return (ReplicaState::Failed, Some(report.failed[at].1.clone()));
    }

    let held = report
        .groups
        .binary_search_by_key(&Group::of(id), |held| held.group);
    let read = held.is_ok_and(|at| report.groups[at].version >= index.max(since));
    let unlisted = report
        .unlisted_until(Group::of(id))
        .is_some_and(|until| index <= until);

    if !read || unlisted || report.missing.binary_search(id).is_ok() {
        (ReplicaState::Copying, None)
    } else {
        (ReplicaState::Pinned, None)
    }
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

/// The status of the records that members copy: whole pins and parts, but not spread roots.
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

/// A copy whose state its holder's report leaves open.
struct UncertainCopy {
    /// The index of the pin among the statuses.
    row: usize,
    /// The index of the copy in [`PinStatus::replicas`].
    replica: usize,
    pin: PinId,
    /// The version of the pin's group that the holder must have read.
    version: u64,
    /// Whether the holder reports each copy as soon as it is complete.
    reports_soon: bool,
}

/// The status of up to [`PAGE`] records, without regard to their parts. Skips records that a newer
/// one of the same CID replaces.
pub(super) async fn of_records(
    tracker: &PinTracker,
    rows: Vec<Row>,
) -> Result<Vec<(PinRecord, PinStatus)>, ClusterError> {
    let (copies, _) = settings::placement(tracker.raft.state()).map_err(storage)?;
    let has_pools = !tracker.progress.groups.borrow().pools().is_empty();

    let mut out = Vec::new();
    let mut groups = BTreeMap::new();
    let mut uncertain: BTreeMap<PeerId, Vec<UncertainCopy>> = BTreeMap::new();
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

        for (replica, holder) in holders.iter().enumerate() {
            if status.replicas[replica].state() != ReplicaState::Copying {
                continue;
            }
            let copy = UncertainCopy {
                row: out.len(),
                replica,
                pin: id,
                version: pin.index.max(holder.since),
                reports_soon: holder
                    .report
                    .as_ref()
                    .is_some_and(|report| report.open < SMALL_BACKLOG as u64),
            };
            uncertain.entry(holder.peer).or_default().push(copy);
        }
        out.push((pin, status));
    }

    resolve_uncertain(tracker, uncertain, &mut out).await;
    Ok(out)
}

/// Asks each holder about its uncertain copies, and updates `statuses` with the responses.
async fn resolve_uncertain(
    tracker: &PinTracker,
    uncertain: BTreeMap<PeerId, Vec<UncertainCopy>>,
    statuses: &mut [(PinRecord, PinStatus)],
) {
    let calls = stream::iter(uncertain).map(|(peer, copies)| async move {
        let pins = copies.iter().map(|copy| (copy.pin, copy.version)).collect();
        (copies, request_states(tracker, peer, pins).await)
    });

    let mut responses = calls.buffer_unordered(CONCURRENT_CALLS);
    while let Some((copies, states)) = responses.next().await {
        for (copy, (state, reason)) in copies.into_iter().zip(states) {
            // The checks before a removal use the reports, so the status must not run ahead of a
            // report that is about to arrive.
            if copy.reports_soon && ReplicaState::from_name(&state) == ReplicaState::Pinned {
                continue;
            }

            let (_, status) = &mut statuses[copy.row];
            let replica = &mut status.replicas[copy.replica];
            replica.state = state;
            replica.reason = reason;
        }
    }
}

/// Adds the complete copies of a pin's record in its former pool. While the pin's copy
/// counts change, they may be the only ones.
fn add_former_copies(status: &mut PinStatus, former: PinStatus) {
    for copy in former.replicas.into_iter().filter(|copy| copy.is_pinned()) {
        match status
            .replicas
            .iter_mut()
            .find(|listed| listed.node == copy.node)
        {
            Some(listed) if listed.state() == ReplicaState::Copying => *listed = copy,
            Some(_) => {}
            None => {
                let reason = Some("kept until the pin has its new number of copies".into());
                status.replicas.push(ReplicaStatus { reason, ..copy });
            }
        }
    }
}

/// Asks a holder for the states of its copies. Returns an empty list if it does not respond.
async fn request_states(
    tracker: &PinTracker,
    peer: PeerId,
    pins: Vec<(PinId, u64)>,
) -> Vec<(String, Option<String>)> {
    let states = tracker
        .link
        .ask_member(peer, ask::CopyStates(pins), CALL_TIMEOUT);
    states.await.unwrap_or_default()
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

/// The subgroups with fewer complete holders than their target. With `leaving`, only that member's
/// subgroups are considered, and its copies do not count.
pub(super) fn under_replicated_groups(
    tracker: &PinTracker,
    leaving: Option<NodeId>,
) -> Result<Vec<Subgroup>, ClusterError> {
    weak_groups(tracker, leaving, &ZoneNames::default())
}

/// As [`under_replicated_groups`], with the subgroups whose complete holders share one of `zones`.
pub(super) fn weak_groups(
    tracker: &PinTracker,
    leaving: Option<NodeId>,
    zones: &ZoneNames,
) -> Result<Vec<Subgroup>, ClusterError> {
    let (copies, _) = settings::placement(tracker.raft.state()).map_err(storage)?;
    let members = tracker.raft.state().members().map_err(storage)?.into_iter();
    let present: Vec<NodeId> = members
        .filter(|member| !is_away(tracker, member))
        .map(|member| member.node)
        .collect();

    let complete = tracker.progress.complete(boot_ms());
    let groups = &complete.groups;
    let counts = |node: &NodeId| Some(*node) != leaving && present.binary_search(node).is_ok();
    let is_weak = |subgroup: &Subgroup| {
        if leaving.is_some_and(|node| !groups.holders(*subgroup).contains(&node)) {
            return false;
        }

        let holders = complete.of(*subgroup);
        let counted = || holders.iter().copied().filter(counts);
        counted().count() < subgroup.group.pool.copies(copies).target
            || zones.shared_by(counted()).is_some()
    };
    Ok(groups.all().filter(is_weak).collect())
}

impl PinTracker {
    pub(super) fn zone_names(&self) -> ZoneNames {
        ZoneNames::new(&self.progress.sites())
    }
}

/// The groups that may have pins in a state; `leaving` as for [`under_replicated_groups`].
pub(super) fn groups_for(
    tracker: &PinTracker,
    state: Option<PinState>,
    leaving: Option<NodeId>,
) -> Result<Vec<Subgroup>, ClusterError> {
    if matches!(
        state,
        Some(PinState::UnderReplicated | PinState::Unavailable)
    ) {
        let short = under_replicated_groups(tracker, leaving)?;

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
    ranges.sort_unstable();

    let mut rows = Vec::new();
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
