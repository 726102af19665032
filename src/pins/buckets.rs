//! The S3 buckets on which copies depend. Members with tiers report their buckets to the leader
//! periodically, outside the Raft log. Holders are asked about single copies only if there is such
//! a report.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::{Cid, Kind, PeerId};
use ipfs_kit_cluster::{
    link::{Link, ask},
    local::boot_ms,
    model::{Certificate, ClusterError, refused},
};

use super::{PinTracker, Replicator, holds::ask_members};

const REPORT_INTERVAL: Duration = Duration::from_secs(3);
/// A member that has not reported its buckets for this long has none, or is away.
const REPORT_TTL_MS: u64 = 10_000;
/// The time in which a holder has to walk its copy and answer.
const WALK_TIMEOUT: Duration = Duration::from_secs(4);
/// The maximum number of buckets that are recorded for one member.
const MAX_BUCKETS: usize = 16;
const MAX_NAME_CHARS: usize = 800;

#[derive(Debug)]
struct Report {
    at_ms: u64,
    buckets: BTreeSet<String>,
}

/// On the leader: the buckets of each member that has tiers.
#[derive(Debug, Default)]
pub(super) struct MemberBuckets(Mutex<BTreeMap<PeerId, Report>>);

impl MemberBuckets {
    /// Stores a member's report. Leechers are ignored: they hold no copies, and their number has no
    /// limit.
    pub(crate) fn record(&self, from: &Certificate, buckets: &[String]) {
        if from.node.is_some() {
            self.0.lock().insert(
                from.peer,
                Report {
                    at_ms: boot_ms(),
                    buckets: sanitized(buckets).collect(),
                },
            );
        }
    }

    /// Whether any member has a tier.
    pub(crate) fn exist(&self) -> bool {
        !self.current().is_empty()
    }

    pub(crate) fn has_tier(&self, member: &PeerId) -> bool {
        self.0
            .lock()
            .get(member)
            .is_some_and(|report| boot_ms() < report.at_ms + REPORT_TTL_MS)
    }

    /// The buckets that several members have, each with these members.
    pub(crate) fn shared(&self) -> BTreeMap<String, Vec<PeerId>> {
        let mut members: BTreeMap<String, Vec<PeerId>> = BTreeMap::new();
        for (peer, report) in self.current().iter() {
            for bucket in &report.buckets {
                members.entry(bucket.clone()).or_default().push(*peer);
            }
        }
        members.retain(|_, peers| peers.len() > 1);
        members
    }

    /// Locks the reports, and drops the expired ones.
    fn current(&self) -> MutexGuard<'_, BTreeMap<PeerId, Report>> {
        let now_ms = boot_ms();
        let mut reports = self.0.lock();
        reports.retain(|_, report| now_ms < report.at_ms + REPORT_TTL_MS);
        reports
    }
}

/// Limits the number and length of bucket names from a peer, and removes control characters.
fn sanitized(buckets: &[String]) -> impl Iterator<Item = String> {
    buckets.iter().take(MAX_BUCKETS).map(|name| {
        name.chars()
            .filter(|c| !c.is_control())
            .take(MAX_NAME_CHARS)
            .collect()
    })
}

/// Reports this member's buckets to the leader periodically. Runs on every member that can hold
/// copies.
pub async fn report(link: Arc<Link>) {
    loop {
        if let Some(buckets) = link
            .repo
            .blocks()
            .archive()
            .map(|archive| archive.buckets())
        {
            let _ = link
                .ask_leader(ask::ArchivesTo(buckets), REPORT_INTERVAL)
                .await;
        }
        tokio::time::sleep(REPORT_INTERVAL).await;
    }
}

/// The buckets on which this member's copy of `root` depends.
pub(super) async fn of_own_copy(
    member: &Replicator,
    root: Cid,
) -> Result<Vec<String>, ClusterError> {
    let buckets = tokio::time::timeout(WALK_TIMEOUT, member.data.buckets_of(root))
        .await
        .ok()
        .flatten();
    buckets.ok_or_else(|| refused(Kind::Busy, "failed to walk this member's copy of the pin"))
}

/// Asks each holder on which buckets its copy of `root` depends. Omits holders that do not answer
/// in time.
pub(super) async fn of_copies(
    tracker: &PinTracker,
    root: Cid,
    holders: Vec<PeerId>,
) -> BTreeMap<PeerId, Vec<String>> {
    // No single holder knows about all parts of a spread pin.
    if !matches!(tracker.raft.state().catalog().spread(&root), Ok(None)) {
        return BTreeMap::new();
    }

    let members = BTreeSet::from_iter(holders)
        .into_iter()
        .filter(|peer| tracker.raft.state().is_member(peer));
    let requests = members.map(|peer| (peer, ask::OwnBuckets(root))).collect();

    let mut found = BTreeMap::new();
    for (peer, buckets) in ask_members(tracker, requests, WALK_TIMEOUT).await {
        found.insert(peer, sanitized(&buckets).collect());
    }
    found
}
