//! The background loops for pending pins, on a lone node and on the leader; and the one that
//! publishes a member's site.

use std::{sync::Arc, time::Duration};

use super::{
    Pinning, PinningError,
    schedule::{self, PAUSE},
};
use crate::{
    base::Role,
    cluster::{
        Cluster,
        catalog::{Change, Entry, EntryId, Progress, Site},
    },
};

/// A request of this age fails with its next failed attempt, in milliseconds.
const GIVE_UP_MS: u64 = 24 * 3_600_000;
/// The pause between two steps of a pending pin grows by a quarter each time, up to this.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_secs(2);
const TIDY_INTERVAL: Duration = Duration::from_secs(3_600);
const SITE_INTERVAL: Duration = Duration::from_secs(60);

/// Fetches the content of a lone node's requests.
pub(super) async fn fetch_requests(pinning: Arc<Pinning>) {
    loop {
        let list = |limit| pinning.local.catalog().pending(limit);
        schedule::run(&list, &|id, steps| Box::pin(pinning.fetch_step(id, steps))).await;
        pinning.local.changed.notified().await;
    }
}

/// Has a lone node's requests fetch the blocks that they lose.
pub(super) async fn audit_requests(pinning: Arc<Pinning>) {
    pinning.local.keep_auditing().await;
}

/// Ends the waits of the cluster's requests and updates.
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

/// Pauses, and waits until this node is a master. False when the node stops.
pub(super) async fn next_turn_as_master(cluster: &Cluster) -> bool {
    tokio::time::sleep(PAUSE).await;
    cluster
        .watch_role()
        .wait_for(|role| *role == Some(Role::Master))
        .await
        .is_ok()
}

impl Pinning {
    async fn fetch_step(&self, id: EntryId, steps: u32) -> Result<Duration, PinningError> {
        let Some(entry) = self.local.catalog().get(&id)? else {
            return Ok(PAUSE);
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
            // The audit of a loss during the fetch has passed this request by.
            if damage.has_changed().unwrap_or(false) {
                self.local.audit(vec![entry.cid]).await?;
            }
        }
        Ok(pause_after(steps))
    }

    async fn settle_step(&self, id: EntryId, steps: u32) -> Result<Duration, PinningError> {
        let read = self.cluster.state_as_leader().map(|state| {
            let entry = state.catalog().get(&id)?;
            entry
                .map(|entry| {
                    state
                        .catalog()
                        .allowance(&entry)
                        .map(|allowance| (entry, allowance))
                })
                .transpose()
        });
        let Some((entry, allowance)) = read.transpose()?.flatten() else {
            return Ok(PAUSE);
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
        Ok(pause_after(steps))
    }

    fn is_settled(&self, entry: &Entry, progress: &Progress, allowance: u64) -> bool {
        let is_old = self
            .cluster
            .time_in(Duration::ZERO)
            .saturating_sub(entry.created_ms)
            >= GIVE_UP_MS;
        let gives_up = entry.request.is_some() && is_old && progress.error.is_some();
        progress.is_complete || progress.bytes > allowance || gives_up
    }
}

fn pause_after(steps: u32) -> Duration {
    Duration::from_secs_f64(
        (PAUSE.as_secs_f64() * 1.25f64.powf(steps.into())).min(LONGEST_PAUSE.as_secs_f64()),
    )
}

/// Hands a node's own requests over once it is in a cluster, and ends the holds that no request
/// needs.
pub(super) async fn tidy_requests(pinning: Arc<Pinning>) {
    let mut role = pinning.cluster.watch_role();
    let mut tries = 0;
    loop {
        let is_shared = pinning.is_shared();
        let tidying = async {
            if is_shared {
                pinning.local.hand_over().await?;
            }
            pinning.local.release_unused().await
        };
        let remains = tidying
            .await
            .inspect_err(|error| tracing::debug!(%error, "pin requests are tidied later"));
        tries = if is_shared && remains.unwrap_or(true) {
            tries + 1
        } else {
            0
        };
        let pause = if tries > 0 {
            pause_after(tries)
        } else {
            TIDY_INTERVAL
        };
        let _ = tokio::time::timeout(pause, role.changed()).await;
    }
}

/// Tells the cluster this member's zone and capacity when a membership begins, and when the
/// capacity changes.
pub(super) async fn publish_site(cluster: Cluster, zone: Option<String>) {
    let mut role = cluster.watch_role();
    let mut published = None::<Site>;
    while role
        .wait_for(|role| role.is_some_and(|role| role != Role::Leecher))
        .await
        .is_ok()
    {
        let site = cluster.site(zone.clone());
        let mut pause = SITE_INTERVAL;
        if published.as_ref() != Some(&site) {
            match cluster.publish_site(site.clone()).await {
                Ok(()) => published = Some(site),
                Err(error) => {
                    tracing::debug!(%error, "the zone and the capacity are published later")
                }
            }
            // Also after a success: a new member gets the storage limit of its role a moment after
            // its join.
            pause = RETRY;
        }
        if tokio::time::timeout(pause, role.changed()).await.is_ok() {
            published = None;
        }
    }
}
