//! The storage limit of blocks, and automatic garbage collection above its watermark.

use std::time::{Duration, Instant};

use futures::TryStreamExt;
use tokio::{sync::watch, time::Interval};

use ipfs_kit_base::{Role, Tasks, time};
use ipfs_kit_config::Storage;
use ipfs_kit_ipfs::content::Content;
use ipfs_kit_member::Cluster;
use ipfs_kit_store::{BLOCK_CACHE_BYTES, Repo};

use super::NodeError;

/// How often the free disk space is measured, which other programs change too.
const MEASURE_INTERVAL: Duration = Duration::from_secs(60);
/// How long to wait after a collection that freed too little.
const GC_COOLDOWN: Duration = Duration::from_secs(10);
/// The default limit as a part of the disk space available for blocks, in percent.
const MAX_DISK_PERCENT: u64 = 80;
const GB: u64 = 1_000_000_000;
const MIB: u64 = 1 << 20;

/// The default storage limit of a role, in bytes.
fn default_limit(role: Option<Role>) -> u64 {
    match role {
        Some(Role::Master) => 500 * GB,
        Some(Role::Worker) => 100 * GB,
        Some(Role::Leecher) | None => 10 * GB,
    }
}

/// The default size of the block cache for a role, in bytes.
pub(crate) fn cache_bytes(role: Option<Role>) -> u64 {
    match role {
        Some(Role::Master) => 64 * MIB,
        Some(Role::Worker) => 32 * MIB,
        Some(Role::Leecher) => 8 * MIB,
        None => BLOCK_CACHE_BYTES,
    }
}

/// The storage limit: the setting, else the default of the role within the available disk space.
fn max_bytes(configured: Option<u64>, role: Option<Role>, used: u64, free: u64) -> u64 {
    configured.unwrap_or_else(|| {
        default_limit(role).min(used.saturating_add(free) / 100 * MAX_DISK_PERCENT)
    })
}

/// Sets the storage limit from the settings, the role and the free disk space.
pub(crate) fn apply(storage: &Storage, repo: &Repo) -> Result<(), NodeError> {
    let blocks = repo.blocks();
    // `Cluster::start` reports a membership file that cannot be read.
    let role = Cluster::role_on_disk(repo.dir()).unwrap_or_default();
    let max_bytes = max_bytes(
        storage.max,
        role,
        blocks.stat().disk_bytes,
        repo.free_bytes()?,
    );

    blocks.set_limit(Some(max_bytes), storage.watermark_percent);
    blocks.set_collects_garbage(storage.collect);
    Ok(())
}

/// Decides when garbage collection is worthwhile.
#[derive(Debug, Default)]
struct GcTrigger {
    /// Bytes in use after the last collection, and its time.
    last: Option<(u64, Instant)>,
}

impl GcTrigger {
    /// Whether to collect when a put would raise `used` to `demand` bytes. A repeated collection is
    /// useless unless blocks were added since, or enough time has passed for some to be unpinned.
    fn should_collect(
        &self,
        used: u64,
        demand: u64,
        watermark: u64,
        limit: u64,
        now: Instant,
    ) -> bool {
        let useful = |(left, at): (u64, Instant)| {
            used > left.saturating_add(limit / 100)
                || now.saturating_duration_since(at) >= GC_COOLDOWN
        };
        demand >= watermark && self.last.is_none_or(useful)
    }
}

/// The timer of checks against the watermark.
fn checks(storage: &Storage) -> Interval {
    let mut checks = tokio::time::interval(
        storage
            .interval
            .unwrap_or(Duration::from_secs(u64::from(u32::MAX))),
    );
    checks.reset();
    checks
}

/// Starts the task that updates the limit and collects garbage, until `tasks` are stopped.
pub(crate) fn start(content: &Content, mut settings: watch::Receiver<Storage>, tasks: &Tasks) {
    let content = content.clone();
    tasks.spawn("storage limit", async move {
        let mut measure = tokio::time::interval(MEASURE_INTERVAL);
        let mut storage = settings.borrow_and_update().clone();
        let mut periodic = checks(&storage);
        let blocks = content.repo().blocks();
        let mut trigger = GcTrigger::default();

        loop {
            let demand = tokio::select! {
                Ok(()) = settings.changed() => {
                    storage = settings.borrow_and_update().clone();
                    periodic = checks(&storage);
                    measure.reset_immediately();
                    continue;
                }
                _ = measure.tick() => {
                    let storage = storage.clone();
                    let repo = content.repo().clone();
                    let applying = ipfs_kit_base::spawn_blocking(move || apply(&storage, &repo));
                    if let Ok(Err(error)) = applying.await {
                        warn!(%error, "failed to update the storage limit");
                    }
                    continue;
                }
                demand = blocks.crossed() => Some(demand),
                _ = periodic.tick() => None,
            };
            if !storage.collect {
                continue;
            }

            let used = blocks.stat().disk_bytes;
            let watermark = blocks.watermark();
            let limit = blocks.limit().unwrap_or(u64::MAX);
            let due = match demand {
                Some(demand) => trigger.should_collect(used, demand, watermark, limit, time::now()),
                // Garbage in a tier takes no disk space, but is paid for.
                None => used >= watermark || blocks.archived().blocks > 0,
            };
            if !due {
                continue;
            }

            info!(used, watermark, "collecting garbage");
            if let Err(error) = content
                .collect_unattended()
                .try_for_each(|_| std::future::ready(Ok(())))
                .await
            {
                warn!(%error, "garbage collection failed");
            }
            trigger.last = Some((blocks.stat().disk_bytes, time::now()));
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_defaults_to_role_and_disk_space() {
        assert_eq!(max_bytes(Some(7), Some(Role::Master), 0, 0), 7);
        assert_eq!(max_bytes(None, None, 0, 1000 * GB), 10 * GB);
        assert_eq!(max_bytes(None, Some(Role::Leecher), 0, 1000 * GB), 10 * GB);
        assert_eq!(max_bytes(None, Some(Role::Worker), 0, 1000 * GB), 100 * GB);
        assert_eq!(max_bytes(None, Some(Role::Master), 0, 1000 * GB), 500 * GB);
        // Space used by blocks counts as available, so the limit is stable while they grow.
        assert_eq!(max_bytes(None, None, 0, 5 * GB), 4 * GB);
        assert_eq!(max_bytes(None, None, 3 * GB, 2 * GB), 4 * GB);
    }

    #[test]
    fn a_useless_collection_is_not_repeated_at_once() {
        let mut trigger = GcTrigger::default();
        let now = time::now();
        assert!(
            !trigger.should_collect(80, 89, 90, 100, now)
                && trigger.should_collect(80, 110, 90, 100, now)
        );

        trigger.last = Some((95, now));
        assert!(
            !trigger.should_collect(96, 120, 90, 100, now)
                && trigger.should_collect(97, 120, 90, 100, now)
        );
        assert!(trigger.should_collect(96, 120, 90, 100, now + GC_COOLDOWN));

        trigger.last = Some((10, now));
        assert!(trigger.should_collect(90, 91, 90, 100, now));
    }
}
