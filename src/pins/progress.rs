//! The leader's view of the copies, from the members' reports.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use ipfs_kit_base::{NodeId, OrderBy};
use ipfs_kit_cluster::{
    link::{
        catalog_messages::Site,
        pin_messages::{CopyFailure, HeldGroups, ReplicaReport},
    },
    model::{
        Member,
        resources::{DiskHistory, MemberResources},
    },
    state::{
        PinId,
        group::{Copies, Group},
        subgroup::Subgroup,
    },
};

use super::{
    buckets::MemberBuckets,
    census::Census,
    groups::{Affected, Groups},
    origins::Origins,
    placement::Fitness,
    planner::FreeSpace,
    reports::{Reports, complete_version},
};

/// How long a report is valid. Members report at least every ten seconds.
const REPORT_TTL_MS: u64 = 30_000;
/// How long a removal may take after its check, in milliseconds: a master first hands over its
/// vote.
const DEPARTURE_TTL_MS: u64 = 60_000;
/// How long balancing moves no groups to a member after it was full.
const FULL_COOLDOWN_MS: u64 = 3_600_000;

/// What the leader remembers of a member beyond its last report.
#[derive(Debug, Default)]
struct Reporter {
    /// When the member last reported being full, in milliseconds since boot.
    full_ms: Option<u64>,
    disk: DiskHistory,
    /// Wakes the member's long poll for its groups.
    changes: watch::Sender<()>,
}

/// The replication state that a master keeps in memory: the placement groups, and the members'
/// reports about their copies.
#[derive(Debug, Default)]
pub struct Progress {
    pub groups: watch::Sender<Groups>,
    pub census: watch::Sender<Census>,
    pub needed: super::needed::NeededBlocks,
    pub(super) catch_ups: super::groups::follower::CatchUps,
    pub(super) buckets: MemberBuckets,
    pub(super) capacities: super::parts::limits::CapacityCache,
    pub(super) shown: super::shown::ShownLinks,
    /// Each member's last report, with its time since boot.
    reports: Mutex<HashMap<NodeId, (u64, Arc<ReplicaReport>)>>,
    reporters: Mutex<HashMap<NodeId, Reporter>>,
    /// Whether a report may have differed from its predecessor since the last placement round.
    reports_changed: AtomicBool,
    /// A cache of the replicated table of zones and capacities.
    sites: Mutex<BTreeMap<NodeId, Site>>,
    origins: Mutex<Origins>,
    departures: Mutex<HashMap<NodeId, u64>>,
}

impl Progress {
    /// Watches the groups.
    pub fn groups(&self) -> watch::Receiver<Groups> {
        self.groups.subscribe()
    }

    pub(super) fn origins(&self) -> MutexGuard<'_, Origins> {
        self.origins.lock()
    }

    /// The members that were allowed to leave lately, with the time since boot. The log may not
    /// have their removal yet.
    pub(super) fn departures(&self, now_ms: u64) -> MutexGuard<'_, HashMap<NodeId, u64>> {
        let mut departures = self.departures.lock();
        departures.retain(|_, at| now_ms.saturating_sub(*at) < DEPARTURE_TTL_MS);
        departures
    }

    /// Makes all members retry their failed copies.
    pub fn retry(&self) {
        self.groups.send_modify(|groups| groups.retries += 1);
        for reporter in self.reporters.lock().values() {
            reporter.changes.send_replace(());
        }
    }

    pub(super) fn sites(&self) -> MutexGuard<'_, BTreeMap<NodeId, Site>> {
        self.sites.lock()
    }

    /// Waits until a member's groups satisfy `wanted`. Changes of other members' groups do not wake
    /// the caller.
    pub(super) async fn wait_for(&self, node: NodeId, wanted: impl Fn(HeldGroups) -> bool) {
        let mut changes = self
            .reporters
            .lock()
            .entry(node)
            .or_default()
            .changes
            .subscribe();
        loop {
            let held = self.groups.borrow().of(node);
            if wanted(held) || changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Wakes the calls of [`Progress::wait_for`] for these members.
    pub(super) fn wake(&self, affected: &Affected) {
        let reporters = self.reporters.lock();
        for reporter in affected.iter().filter_map(|node| reporters.get(node)) {
            reporter.changes.send_replace(());
        }
    }

    /// Whether the reports have changed since the last call.
    pub(super) fn take_reports_changed(&self) -> bool {
        self.reports_changed.swap(false, Ordering::SeqCst)
    }

    /// Drops expired reports, and the history of former members.
    pub(super) fn prune(&self, is_member: impl Fn(NodeId) -> bool, now_ms: u64) {
        self.reports
            .lock()
            .retain(|_, (at, _)| now_ms.saturating_sub(*at) < REPORT_TTL_MS);
        self.reporters.lock().retain(|node, _| is_member(*node));
    }

    /// Stores a member's report.
    pub fn report(&self, node: NodeId, mut report: ReplicaReport, now_ms: u64) {
        // Readers use binary searches.
        report.missing.sort_unstable();
        report.failed.sort_unstable();
        report.groups.order_by_key(|held| held.group);

        let mut reporters = self.reporters.lock();
        let reporter = reporters.entry(node).or_default();
        reporter.disk.add(report.resources.disk_free, now_ms);
        if report.full {
            reporter.full_ms = Some(now_ms);
        }
        drop(reporters);

        let is_repeated = report.open == 0
            && self.reported(node, now_ms).is_some_and(|last| {
                last.open == 0 && last.groups == report.groups && last.unlisted == report.unlisted
            });
        self.reports.lock().insert(node, (now_ms, Arc::new(report)));
        self.reports_changed
            .fetch_or(!is_repeated, Ordering::SeqCst);
    }

    /// A member's last report, if it is recent.
    pub fn reported(&self, node: NodeId, now_ms: u64) -> Option<Arc<ReplicaReport>> {
        let reports = self.reports.lock();
        reports
            .get(&node)
            .filter(|(at, _)| now_ms.saturating_sub(*at) < REPORT_TTL_MS)
            .map(|(_, report)| report.clone())
    }

    /// The resources of these members, by their last reports.
    pub fn resources(&self, members: &[Member], now_ms: u64) -> Vec<MemberResources> {
        let resources_of = |Member {
                                peer, node, role, ..
                            }: &Member| {
            let resources = self.reported(*node, now_ms)?.resources;
            let disk_trend = self
                .reporters
                .lock()
                .get(node)
                .and_then(|reporter| reporter.disk.per_hour());
            Some(MemberResources {
                peer: *peer,
                node: *node,
                role: *role,
                resources,
                disk_trend,
            })
        };
        members.iter().filter_map(resources_of).collect()
    }

    /// The pins that every holder of their group has failed to copy.
    ///
    /// A lost holder cannot report. It is ignored while another holder is leaving, because the
    /// leaving holder is dropped first and has no copy to lose.
    pub fn unavailable(&self, members: &BTreeMap<NodeId, Fitness>, now_ms: u64) -> BTreeSet<PinId> {
        let groups = self.groups.borrow();
        let reports = self.reports.lock();

        let mut failed: BTreeMap<PinId, Vec<NodeId>> = BTreeMap::new();
        for (node, (_, report)) in reports
            .iter()
            .filter(|(_, (at, _))| now_ms.saturating_sub(*at) < REPORT_TTL_MS)
        {
            // The rest of a damaged copy may be all that there is, and its lost blocks may come
            // back.
            for (pin, reason) in &report.failed {
                if !CopyFailure::from_reason(reason).keeps_partial_copy {
                    failed.entry(*pin).or_default().push(*node);
                }
            }
        }

        let has_fitness = |node, fitness| members.get(node) == Some(&fitness);
        failed.retain(|pin, nodes| {
            let holders = groups.holders_of(pin);
            let leaving = holders
                .iter()
                .any(|(node, _)| has_fitness(node, Fitness::Leaving));
            holders.iter().all(|(node, _)| {
                nodes.contains(node) || (leaving && has_fitness(node, Fitness::Lost))
            })
        });
        failed.into_keys().collect()
    }

    /// A snapshot of the groups and the recent reports, which tells the complete holders of each
    /// subgroup.
    pub fn complete(&self, now_ms: u64) -> Reports {
        let groups = self.groups.borrow().clone();
        let all = self.reports.lock();
        let recent = all
            .iter()
            .filter(|(_, (at, _))| now_ms.saturating_sub(*at) < REPORT_TTL_MS);
        let reports = recent
            .map(|(node, (_, report))| (*node, report.clone()))
            .collect();
        Reports {
            groups,
            reports,
            ignored: BTreeSet::new(),
        }
    }

    /// The `candidates` that are complete on their target number of holders. Only holders for which
    /// `counts` is true are considered.
    pub fn covered(
        &self,
        mut candidates: BTreeSet<Group>,
        copies: Copies,
        counts: impl Fn(NodeId) -> bool,
        now_ms: u64,
    ) -> BTreeSet<Group> {
        let groups = self.groups.borrow();
        candidates.retain(|group| {
            let mut subgroups = groups.subgroups(*group).peekable();
            subgroups.peek().is_some()
                && subgroups
                    .all(|subgroup| self.is_covered(&groups, subgroup, copies, &counts, now_ms))
        });
        candidates
    }

    /// As [`Progress::covered`], for one subgroup.
    pub(super) fn is_covered(
        &self,
        groups: &Groups,
        subgroup: Subgroup,
        copies: Copies,
        counts: impl Fn(NodeId) -> bool,
        now_ms: u64,
    ) -> bool {
        let mut holders = groups.holders(subgroup);
        holders.retain(|node| {
            let report = self.reported(*node, now_ms);
            let version =
                report.and_then(|report| complete_version(&report, subgroup, &BTreeSet::new()));
            version.is_some_and(|version| groups.is_newest(subgroup, *node, version))
                && counts(*node)
        });
        holders.len() >= subgroup.group.pool.copies(copies).target
    }

    /// The pins that some member lists as missing or failed.
    pub(super) fn open_pins(&self, now_ms: u64) -> BTreeSet<PinId> {
        let mut open = BTreeSet::new();
        for (_, report) in self
            .reports
            .lock()
            .values()
            .filter(|(at, _)| now_ms.saturating_sub(*at) < REPORT_TTL_MS)
        {
            open.extend(report.missing.iter().copied());
            open.extend(report.failed.iter().map(|(pin, _)| *pin));
        }
        open
    }

    /// The members that have no space for a copy, or had none lately.
    pub(super) fn free_space(&self, now_ms: u64) -> BTreeMap<NodeId, FreeSpace> {
        let was_full = |reporter: &Reporter| {
            reporter
                .full_ms
                .is_some_and(|at| now_ms.saturating_sub(at) < FULL_COOLDOWN_MS)
        };
        let scarce: Vec<NodeId> = self
            .reporters
            .lock()
            .iter()
            .filter(|(_, reporter)| was_full(reporter))
            .map(|(node, _)| *node)
            .collect();

        let is_full = |node| {
            self.reported(node, now_ms)
                .is_some_and(|report| report.full)
        };
        let space = |node| {
            if is_full(node) {
                FreeSpace::Full
            } else {
                FreeSpace::Scarce
            }
        };
        scarce.into_iter().map(|node| (node, space(node))).collect()
    }
}

#[cfg(test)]
mod tests;
