//! The leader's view of the copies, from the members' reports.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, Mutex, MutexGuard},
};

use tokio::sync::watch;

use super::{buckets::MemberBuckets, census::Census, groups::Groups, origins::Origins, placement::Fitness};
use crate::base::NodeId;
use crate::cluster::link::pin_messages::{GroupVersion, KEEPS_REST, MAX_FAILED, ReplicaReport};
use crate::cluster::local::lock;
use crate::cluster::model::{
    Member,
    resources::{DiskHistory, MemberResources},
};
use crate::cluster::state::{
    PinId,
    group::{Copies, Group},
};

/// A report is valid this long, in milliseconds since boot: members repeat it every ten seconds.
const VALID_MS: u64 = 30_000;
/// How long a removal may take after its check, in milliseconds: a master first hands over its vote.
const DEPARTURE_MS: u64 = 60_000;

/// Some members for each group.
#[derive(Debug, Default)]
pub struct MembersByGroup(BTreeMap<Group, Vec<NodeId>>);

impl MembersByGroup {
    /// Those of a group.
    pub fn of(&self, group: Group) -> &[NodeId] {
        self.0.get(&group).map_or(&[], Vec::as_slice)
    }
}

/// See the module.
#[derive(Debug, Default)]
pub struct Progress {
    pub(in crate::cluster) groups: watch::Sender<Groups>,
    pub(in crate::cluster) census: watch::Sender<Census>,
    pub(super) buckets: MemberBuckets,
    pub(super) capacities: super::parts::limits::CapacityCache,
    pub(super) shown: super::shown::ShownLinks,
    /// Each member's last report, with its time since boot.
    reports: Mutex<HashMap<NodeId, (u64, Arc<ReplicaReport>)>>,
    disks: Mutex<HashMap<NodeId, DiskHistory>>,
    origins: Mutex<Origins>,
    departures: Mutex<HashMap<NodeId, u64>>,
}

impl Progress {
    /// Watches the groups.
    pub fn groups(&self) -> watch::Receiver<Groups> {
        self.groups.subscribe()
    }

    pub(super) fn origins(&self) -> MutexGuard<'_, Origins> {
        lock(&self.origins)
    }

    /// The members that were allowed to leave lately, with the time since boot. The log may not have their removal yet.
    pub(super) fn departures(&self, now_ms: u64) -> MutexGuard<'_, HashMap<NodeId, u64>> {
        let mut departures = lock(&self.departures);
        departures.retain(|_, at| now_ms.saturating_sub(*at) < DEPARTURE_MS);
        departures
    }

    /// Has all members try failed copies again.
    pub fn retry(&self) {
        self.groups.send_modify(|groups| groups.retries += 1);
    }

    /// Takes a member's report.
    pub fn report(&self, node: NodeId, mut report: ReplicaReport, now_ms: u64) {
        // For binary searches.
        report.missing.sort_unstable();
        report.failed.sort_unstable();
        report.groups.sort_unstable_by_key(|held| held.group);
        let mut disks = lock(&self.disks);
        disks.entry(node).or_default().add(report.resources.disk_free, now_ms);
        drop(disks);
        let mut reports = lock(&self.reports);
        reports.retain(|_, (at, _)| now_ms.saturating_sub(*at) < VALID_MS);
        reports.insert(node, (now_ms, Arc::new(report)));
    }

    /// A member's last report, if it is recent.
    pub fn reported(&self, node: NodeId, now_ms: u64) -> Option<Arc<ReplicaReport>> {
        let reports = lock(&self.reports);
        reports.get(&node).filter(|(at, _)| now_ms.saturating_sub(*at) < VALID_MS).map(|(_, report)| report.clone())
    }

    /// The resources of these members, by their last reports.
    pub fn resources(&self, members: &[Member], now_ms: u64) -> Vec<MemberResources> {
        let mut disks = lock(&self.disks);
        disks.retain(|node, _| members.iter().any(|member| member.node == *node));
        let of = |Member { peer, node, role, .. }: &Member| {
            let resources = self.reported(*node, now_ms)?.resources;
            let disk_trend = disks.get(node).and_then(DiskHistory::per_hour);
            Some(MemberResources { peer: *peer, node: *node, role: *role, resources, disk_trend })
        };
        members.iter().filter_map(of).collect()
    }

    /// The pins that every holder of their group has failed to copy. A lost holder cannot report: it is left out while
    /// another holder is leaving, which is dropped before it and has no copy to lose.
    pub fn unavailable(&self, members: &BTreeMap<NodeId, Fitness>, now_ms: u64) -> BTreeSet<PinId> {
        let groups = self.groups.borrow();
        let reports = lock(&self.reports);
        let mut failed: BTreeMap<PinId, Vec<NodeId>> = BTreeMap::new();
        for (node, (_, report)) in reports.iter().filter(|(_, (at, _))| now_ms.saturating_sub(*at) < VALID_MS) {
            // The rest of a damaged copy may be all that there is, and its lost blocks may come back.
            let without_copy = report.failed.iter().filter(|(_, reason)| !reason.ends_with(KEEPS_REST));
            without_copy.for_each(|(pin, _)| failed.entry(*pin).or_default().push(*node));
        }
        let is = |node, fitness| members.get(node) == Some(&fitness);
        failed.retain(|pin, nodes| {
            let holders = groups.holders_since(Group::of(pin));
            let leaving = holders.iter().any(|(node, _)| is(node, Fitness::Leaving));
            holders.iter().all(|(node, _)| nodes.contains(node) || (leaving && is(node, Fitness::Lost)))
        });
        failed.into_keys().collect()
    }

    /// For each group the members that have every pin of it.
    pub fn complete(&self, now_ms: u64) -> MembersByGroup {
        self.complete_without(&BTreeSet::new(), now_ms)
    }

    /// As [`Progress::complete`], but for the failed pins that are `ignored`.
    pub fn complete_without(&self, ignored: &BTreeSet<PinId>, now_ms: u64) -> MembersByGroup {
        let groups = self.groups.borrow();
        let reports = lock(&self.reports);
        let mut out = MembersByGroup::default();
        for (node, (at, report)) in reports.iter() {
            if now_ms.saturating_sub(*at) >= VALID_MS {
                continue;
            }
            let open: BTreeSet<Group> = report.missing.iter().chain(failed(report, ignored)).map(Group::of).collect();
            for GroupVersion { group, version } in &report.groups {
                let is_open = open.contains(group) || report.unlisted_until(*group).is_some();
                if groups.version(*group) == Some(*version) && !is_open {
                    out.0.entry(*group).or_default().push(*node);
                }
            }
        }
        out
    }

    /// Those of these groups that have their target of complete holders whose report `counts`.
    pub fn covered(
        &self,
        mut of: BTreeSet<Group>,
        copies: Copies,
        counts: impl Fn(NodeId) -> bool,
        now_ms: u64,
    ) -> BTreeSet<Group> {
        if !of.is_empty() {
            let (complete, groups) = (self.complete(now_ms), self.groups.borrow());
            of.retain(|group| {
                let (holders, complete) = (groups.holders(*group), complete.of(*group));
                holders.iter().filter(|node| complete.contains(node) && counts(**node)).count()
                    >= group.pool.copies(copies).target
            });
        }
        of
    }

    /// For each group the members that could not copy a pin of it that is not `ignored`.
    pub fn failing(&self, ignored: &BTreeSet<PinId>, now_ms: u64) -> MembersByGroup {
        let reports = lock(&self.reports);
        let mut out = MembersByGroup::default();
        for (node, (_, report)) in reports.iter().filter(|(_, (at, _))| now_ms.saturating_sub(*at) < VALID_MS) {
            let mut failed: BTreeSet<Group> = failed(report, ignored).map(Group::of).collect();
            // The list is cut off.
            if report.failed.len() == MAX_FAILED {
                let groups = report.groups.iter().map(|held| held.group);
                failed.extend(groups.filter(|group| report.unlisted_until(*group).is_some()));
            }
            failed.into_iter().for_each(|group| out.0.entry(group).or_default().push(*node));
        }
        out
    }

    /// The pins that some member lists as missing or failed.
    pub(super) fn open_pins(&self, now_ms: u64) -> BTreeSet<PinId> {
        let mut open = BTreeSet::new();
        for (_, report) in lock(&self.reports).values().filter(|(at, _)| now_ms.saturating_sub(*at) < VALID_MS) {
            open.extend(report.missing.iter().copied());
            open.extend(report.failed.iter().map(|(pin, _)| *pin));
        }
        open
    }

    /// The members that have no space for a copy.
    pub fn full(&self, now_ms: u64) -> BTreeSet<NodeId> {
        let reports = lock(&self.reports);
        let full = reports.iter().filter(|(_, (at, report))| report.full && now_ms.saturating_sub(*at) < VALID_MS);
        full.map(|(node, _)| *node).collect()
    }
}

fn failed<'a>(report: &'a ReplicaReport, ignored: &'a BTreeSet<PinId>) -> impl Iterator<Item = &'a PinId> {
    report.failed.iter().map(|(pin, _)| pin).filter(|pin| !ignored.contains(pin))
}

#[cfg(test)]
mod tests;
