//! Background loops: fetching a lone node's pin requests, completing the cluster's pending pins on
//! the leader, and publishing a member's zone and capacity.

use std::{sync::Arc, time::Duration};

use ipfs_kit_base::{
    Role,
    retry::{self, Retry},
};
use ipfs_kit_member::{
    Cluster,
    catalog::{Change, Entry, EntryId, Progress, Site},
};

use super::{
    Pinning, PinningError,
    schedule::{self, SCAN_INTERVAL},
};

/// A request of this age fails for good with its next failed attempt.
const REQUEST_TIMEOUT_MS: u64 = 24 * 3_600_000;
/// The factor by which the interval between two checks of a pending pin grows.
const STEP_INTERVAL_GROWTH: f64 = 1.25;
const MAX_STEP_INTERVAL: Duration = Duration::from_secs(60);
const CLEANUP_INTERVAL: Duration = Duration::from_secs(3_600);
/// How often a member checks whether its capacity has changed.
const SITE_INTERVAL: Duration = Duration::from_secs(60);
/// The delay before the first check after publishing. A new member gets the storage limit of its
/// role a moment after it has joined.
const SITE_RECHECK_DELAY: Duration = Duration::from_secs(2);

/// Fetches the content of a lone node's requests.
pub(super) async fn fetch_requests(pinning: Arc<Pinning>) {
    loop {
        let list = |limit| pinning.local.catalog().pending(limit);
        schedule::run(&list, &|id, steps| Box::pin(pinning.fetch_step(id, steps))).await;
        pinning.local.changed.notified().await;
    }
}

/// Reopens a lone node's requests when their content loses blocks.
pub(super) async fn audit_requests(pinning: Arc<Pinning>) {
    pinning.local.keep_auditing().await;
}

/// On the leader: marks pending requests and updates as complete or failed.
pub(super) async fn settle(pinning: Arc<Pinning>) {
    let list = |limit| {
        pinning
            .cluster
            .state_as_leader()
            .map_or(Ok(Vec::new()), |state| state.catalog().pending(limit))
    };
    while next_turn_as_master(&pinning.cluster).await {
        schedule::run(&list, &|id, steps| Box::pin(pinning.settle_step(id, steps))).await;
    }
}

/// Sleeps for [`SCAN_INTERVAL`], then waits until this node is a master. Returns false when the
/// node stops.
pub(super) async fn next_turn_as_master(cluster: &Cluster) -> bool {
    tokio::time::sleep(SCAN_INTERVAL).await;
    cluster
        .watch_role()
        .wait_for(|role| *role == Some(Role::Master))
        .await
        .is_ok()
}

impl Pinning {
    /// Makes one attempt to fetch a request. Returns the delay before the next one.
    async fn fetch_step(&self, id: EntryId, steps: u32) -> Result<Duration, PinningError> {
        let Some(entry) = self.local.catalog().get(&id)? else {
            return Ok(SCAN_INTERVAL);
        };
        let damage = self.content.repo().blocks().watch_damage();
        let mut progress = self.local.fetch(&entry).await?;

        // A repair never gives up: that would release the blocks that remain.
        if progress.error.is_some() && self.local.was_pinned(entry.cid)? {
            progress.error = None;
        }

        if self.is_settled(&entry, &progress, self.local.catalog().allowance(&entry)?) {
            self.local
                .change(Change::Settle {
                    id,
                    cid: entry.cid,
                    progress,
                })
                .await?;
            // If blocks were lost during the fetch, the audit has skipped this request.
            if damage.has_changed().unwrap_or(false) {
                self.local.audit(vec![entry.cid]).await?;
            }
        }
        Ok(step_interval(steps))
    }

    /// Checks the copies of a pending entry once. Returns the delay before the next check.
    async fn settle_step(&self, id: EntryId, steps: u32) -> Result<Duration, PinningError> {
        let Some((entry, allowance)) = self.entry_as_leader(&id)? else {
            return Ok(SCAN_INTERVAL);
        };

        let progress = self.cluster.progress(&entry).await?;
        if self.is_settled(&entry, &progress, allowance) {
            self.cluster
                .change_catalog(Change::Settle {
                    id,
                    cid: entry.cid,
                    progress,
                })
                .await?;
        }
        Ok(step_interval(steps))
    }

    /// A catalog entry and the bytes that its quota allows. Returns `None` if the entry is gone, or
    /// this node is not the leader.
    fn entry_as_leader(&self, id: &EntryId) -> Result<Option<(Entry, u64)>, PinningError> {
        let Some(state) = self.cluster.state_as_leader() else {
            return Ok(None);
        };
        let Some(entry) = state.catalog().get(id)? else {
            return Ok(None);
        };

        let allowance = state.catalog().allowance(&entry)?;
        Ok(Some((entry, allowance)))
    }

    /// Whether a pending entry has an outcome: it is complete, over its quota, or has timed out.
    fn is_settled(&self, entry: &Entry, progress: &Progress, allowance: u64) -> bool {
        let is_old = self
            .cluster
            .time_in(Duration::ZERO)
            .saturating_sub(entry.created_ms)
            >= REQUEST_TIMEOUT_MS;
        let gives_up = entry.request.is_some() && is_old && progress.error.is_some();
        progress.is_complete || progress.bytes > allowance || gives_up
    }
}

fn step_interval(steps: u32) -> Duration {
    let seconds = SCAN_INTERVAL.as_secs_f64() * STEP_INTERVAL_GROWTH.powf(steps.into());
    Duration::from_secs_f64(seconds.min(MAX_STEP_INTERVAL.as_secs_f64()))
}

/// Hands a node's own requests over once it is in a cluster, and ends the holds that no request
/// needs.
pub(super) async fn clean_up_requests(pinning: Arc<Pinning>) {
    let mut role = pinning.cluster.watch_role();
    let mut tries = 0;
    loop {
        let is_shared = pinning.is_shared();
        let cleanup = async {
            if is_shared {
                pinning.local.hand_over().await?;
            }
            pinning.local.release_unused().await
        };
        let remains = cleanup
            .await
            .inspect_err(|error| debug!(%error, "failed to clean up pin requests; will retry"));

        // In a cluster, the remaining holds are polled until the cluster has copied their
        // roots.
        let pause = if is_shared && remains.unwrap_or(true) {
            tries += 1;
            step_interval(tries)
        } else {
            tries = 0;
            CLEANUP_INTERVAL
        };
        let _ = tokio::time::timeout(pause, role.changed()).await;
    }
}

/// Tells the cluster this member's zone and capacity when a membership begins, and when the
/// capacity changes.
pub(super) async fn publish_site(cluster: Cluster, zone: Option<String>) {
    let mut role = cluster.watch_role();
    let mut published = None::<Site>;
    let mut retry = Retry::new(retry::SERVICE);

    while role
        .wait_for(|role| role.is_some_and(|role| role != Role::Leecher))
        .await
        .is_ok()
    {
        let site = cluster.site(zone.clone());
        let mut pause = SITE_INTERVAL;
        if published.as_ref() != Some(&site) {
            match cluster.publish_site(site.clone()).await {
                Ok(()) => {
                    published = Some(site);
                    retry.reset();
                    pause = SITE_RECHECK_DELAY;
                }
                Err(error) => {
                    debug!(%error, "failed to publish the zone and capacity; will retry");
                    pause = retry.next_delay();
                }
            }
        }

        if tokio::time::timeout(pause, role.changed()).await.is_ok() {
            published = None;
        }
    }
}
