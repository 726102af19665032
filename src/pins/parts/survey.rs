//! The state of a spread pin, which is that of its weakest part. Start with [`survey`].

use std::collections::HashSet;

use ipfs_kit_base::{Cid, dag::parts::Part};
use ipfs_kit_cluster::{
    link::{
        part_messages::{PartAtRisk, PartsSummary},
        pin_messages::{PinStatus, ReplicaStatus},
    },
    model::{ClusterError, storage},
    state::catalog::Spread,
};

use crate::{PinTracker, status::RootCopies};

/// The maximum number of under-replicated parts that a status lists.
const MAX_AT_RISK: usize = 32;

/// Visits once each part that members copy, at any depth below a root.
pub(super) struct PartWalk<'a> {
    tracker: &'a PinTracker,
    reports: RootCopies<'a>,
    /// The parts still to visit, each with its depth.
    pending: Vec<(usize, Part)>,
    seen: HashSet<Cid>,
    /// The parts from the root down to the current one.
    route: Vec<Part>,
}

impl<'a> PartWalk<'a> {
    pub(super) fn new(tracker: &'a PinTracker, spread: Spread) -> Result<Self, ClusterError> {
        let pending = spread.parts.into_iter().map(|part| (0, part)).collect();
        Ok(PartWalk {
            tracker,
            reports: RootCopies::new(tracker)?,
            pending,
            seen: HashSet::new(),
            route: Vec::new(),
        })
    }

    pub(super) async fn next(&mut self) -> Result<Option<PinStatus>, ClusterError> {
        while let Some((depth, part)) = self.pending.pop() {
            tokio::task::coop::consume_budget().await;
            if !self.seen.insert(part.root) {
                continue;
            }
            self.route.truncate(depth);
            self.route.push(part);

            let status = self.reports.status(part.root)?;
            let Some(spread) = parts_in_place_of(self.tracker, &status)? else {
                return Ok(Some(status));
            };
            self.pending
                .extend(spread.parts.into_iter().map(|part| (depth + 1, part)));
        }
        Ok(None)
    }
}

/// The parts that count in place of a record's own copies.
///
/// Holders report what they lack, so a record that they are not given looks pinned. Its status must
/// therefore be read before this call, never after it.
pub(crate) fn parts_in_place_of(
    tracker: &PinTracker,
    status: &PinStatus,
) -> Result<Option<Spread>, ClusterError> {
    let spread = tracker
        .raft
        .state()
        .catalog()
        .spread(&status.cid)
        .map_err(storage)?;
    Ok(spread.filter(|spread| !spread.keeps_whole || status.complete() == 0))
}

/// Replaces the copies in the status of a spread pin with those of its weakest part, and summarizes
/// the parts. Returns `None` for a whole pin.
pub async fn survey(
    tracker: &PinTracker,
    status: &mut PinStatus,
) -> Result<Option<PartsSummary>, ClusterError> {
    let Some(spread) = parts_in_place_of(tracker, status)? else {
        return Ok(None);
    };
    let mut walk = PartWalk::new(tracker, spread)?;
    let mut summary = PartsSummary::default();
    let mut members = HashSet::new();
    let mut weakest: Option<PinStatus> = None;
    let zones = tracker.zone_names();

    while let Some(part) = walk.next().await? {
        let holders = part.holders();
        members.extend(holders.iter().copied());
        summary.total += 1;
        if let Some(zone) = zones.only_zone_of(&part) {
            *summary.in_one_zone.entry(zone.to_owned()).or_default() += 1;
        }

        if holders.len() < status.target as usize {
            summary.lacking += 1;
            let position = summary
                .at_risk
                .partition_point(|other| other.holders.len() <= holders.len());
            summary.at_risk.insert(
                position,
                PartAtRisk {
                    route: walk.route.clone(),
                    holders,
                },
            );
            summary.at_risk.truncate(MAX_AT_RISK);
        }

        if weakest
            .as_ref()
            .is_none_or(|weakest| strength(&part) < strength(weakest))
        {
            weakest = Some(part);
        }
    }

    status.replicas = weakest.map(|part| part.replicas).unwrap_or_default();
    summary.members = members.len() as u64;
    Ok(Some(summary))
}

/// Orders parts from weakest to strongest. Of two parts with equally many copies, the one that
/// callers would wait for longer is the weaker.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Strength {
    complete_copies: usize,
    none_copying: bool,
    none_failed: bool,
    none_away: bool,
}

fn strength(part: &PinStatus) -> Strength {
    Strength {
        complete_copies: part.complete(),
        none_copying: !part.is_being_copied(),
        none_failed: !part.replicas.iter().any(ReplicaStatus::is_failed),
        none_away: !part.replicas.iter().any(ReplicaStatus::is_away),
    }
}
