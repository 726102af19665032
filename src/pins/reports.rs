//! Sans-IO: what the members' reports, which name whole groups, say about each subgroup.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use ipfs_kit_base::NodeId;
use ipfs_kit_cluster::{
    link::pin_messages::{MAX_FAILED, ReplicaReport},
    state::{PinId, subgroup::Subgroup},
};

use super::{groups::Groups, planner::Reported};

/// The entries of a sorted list that belong to a subgroup.
fn within<T>(sorted: &[T], subgroup: Subgroup, id: impl Fn(&T) -> PinId) -> &[T] {
    if sorted.is_empty() {
        return sorted;
    }

    let (before, last) = subgroup.bounds();
    let start = sorted.partition_point(|entry| id(entry) <= before);
    let end = sorted.partition_point(|entry| id(entry) <= last);
    &sorted[start..end]
}

/// Whether the report lists a failed pin of the subgroup that is not `ignored`.
fn lists_failure(report: &ReplicaReport, subgroup: Subgroup, ignored: &BTreeSet<PinId>) -> bool {
    within(&report.failed, subgroup, |(pin, _)| *pin)
        .iter()
        .any(|(pin, _)| !ignored.contains(pin))
}

/// As [`lists_failure`], but also true if the report's truncated list may omit such a pin.
fn may_have_failed(report: &ReplicaReport, subgroup: Subgroup, ignored: &BTreeSet<PinId>) -> bool {
    let is_cut_off = report.failed.len() == MAX_FAILED
        && report.unlisted_until(subgroup.group).is_some()
        && version_read(report, subgroup).is_some();
    is_cut_off || lists_failure(report, subgroup, ignored)
}

/// The version at which the reporting member has read the subgroup's group.
fn version_read(report: &ReplicaReport, subgroup: Subgroup) -> Option<u64> {
    let at = report
        .groups
        .binary_search_by_key(&subgroup.group, |held| held.group)
        .ok()?;
    Some(report.groups[at].version)
}

/// The log index up to which a holder has every pin of a subgroup, but for failed ones that are
/// `ignored`.
pub(crate) fn complete_version(
    report: &ReplicaReport,
    subgroup: Subgroup,
    ignored: &BTreeSet<PinId>,
) -> Option<u64> {
    let is_open = report.unlisted_until(subgroup.group).is_some()
        || !within(&report.missing, subgroup, |pin| *pin).is_empty()
        || lists_failure(report, subgroup, ignored);
    version_read(report, subgroup).filter(|_| !is_open)
}

/// A snapshot of the groups and the recent reports.
pub struct Reports {
    pub groups: Groups,
    pub(super) reports: HashMap<NodeId, Arc<ReplicaReport>>,
    /// Failed pins without which a holder counts as complete.
    pub(super) ignored: BTreeSet<PinId>,
}

impl Reports {
    /// The holders that have every pin of a subgroup.
    pub fn of(&self, subgroup: Subgroup) -> Vec<NodeId> {
        let mut holders = self.groups.holders(subgroup);
        holders.retain(|holder| self.is_complete(subgroup, *holder));
        holders
    }
}

impl Reported for Reports {
    fn is_complete(&self, subgroup: Subgroup, holder: NodeId) -> bool {
        let version = self
            .reports
            .get(&holder)
            .and_then(|report| complete_version(report, subgroup, &self.ignored));
        version.is_some_and(|version| self.groups.is_newest(subgroup, holder, version))
    }

    fn has_failed(&self, subgroup: Subgroup, holder: NodeId) -> bool {
        self.reports
            .get(&holder)
            .is_some_and(|report| may_have_failed(report, subgroup, &self.ignored))
    }

    fn lacks_space(&self, subgroup: Subgroup, holder: NodeId) -> bool {
        self.reports.get(&holder).is_some_and(|report| {
            report.full && may_have_failed(report, subgroup, &BTreeSet::new())
        })
    }
}
