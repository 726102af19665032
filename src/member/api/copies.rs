//! Waits for the copies of a root that the cluster holds.

use std::{pin::pin, time::Duration};

use ipfs_kit_base::{Cid, Kind, retry, time};
use ipfs_kit_cluster::{
    ClusterError,
    link::pin_messages::PinStatus,
    model::refused,
    state::{
        catalog::{Change, Entry},
        group::Pool,
    },
};

use crate::Cluster;

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time that the leader gets to choose a substitute for a holder that has failed or is away.
const SUBSTITUTE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the lease for a substitute outlasts its waiter. It is short, because a wait often ends
/// by a timeout, and the lease would keep the copies of a pin that is removed afterwards.
const LEASE_TTL: Duration = Duration::from_secs(30);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

impl Cluster {
    /// As [`Cluster::wait_for_copies`], and has a live member stand in for each holder that is away.
    pub async fn wait_for_target(&self, root: Cid) -> Result<PinStatus, ClusterError> {
        let status = self.wait_for_copies(root).await?;
        if status.has_all_copies() || !status.replicas.iter().any(|copy| copy.is_away()) {
            return Ok(status);
        }

        // Other numbers of copies would move every part of a spread pin.
        let details = self.pin_details(root).await?;
        if details.is_none_or(|details| details.parts.is_some()) {
            return Ok(status);
        }

        let lease = Entry::new(&format!("upload:{root}"), root);
        let target = status.target as u8;
        if let Err(error) = self.lease_substitutes(&lease, target).await {
            debug!(%error, "failed to replace a holder that is away");
            return Ok(status);
        }

        let mut copying = pin!(self.wait_for_copies(root));
        let copied = loop {
            if let Ok(copied) = tokio::time::timeout(RENEWAL_INTERVAL, &mut copying).await {
                break copied;
            }
            if let Err(error) = self.lease_substitutes(&lease, target).await {
                debug!(%error, "failed to renew the lease for a substitute");
            }
        };

        if let Err(error) = self.change_catalog(Change::Remove(vec![lease.id])).await {
            debug!(%error, "failed to release the lease for a substitute; it will expire");
        }
        Ok(PinStatus {
            min: status.min,
            ..copied?
        })
    }

    /// A holder that is away is replaced at once only below the minimum, so the lease asks for the
    /// target as its minimum.
    async fn lease_substitutes(&self, lease: &Entry, target: u8) -> Result<(), ClusterError> {
        let lease = Entry {
            expires_ms: Some(self.expiry_in(LEASE_TTL).await?),
            ..lease.clone()
        };
        let pool = Pool::new(Some(target), target, None)?;
        self.put_leases(vec![lease], pool).await
    }

    /// Waits until a held root has its target of copies, or as many as the live members can keep,
    /// and at least one. It outlasts a change of leader, and has no timeout. The caller tells its
    /// user if copies are lacking.
    pub async fn wait_for_copies(&self, root: Cid) -> Result<PinStatus, ClusterError> {
        let started = time::now();
        let mut last_activity = started;

        loop {
            match Box::pin(self.pin_status(root)).await {
                Ok(Some(status)) if status.has_all_copies() => return Ok(status),
                Ok(Some(status)) if status.is_being_copied() => last_activity = time::now(),
                Ok(Some(_)) if last_activity.elapsed() < SUBSTITUTE_TIMEOUT => {}
                Ok(Some(status)) if status.complete() > 0 => return Ok(status),
                Ok(Some(status)) => {
                    if let Some(reason) = status.replicas.into_iter().find_map(|copy| copy.reason) {
                        return Err(refused(
                            Kind::NotFound,
                            format!("no member can copy {root}: {reason}"),
                        ));
                    }
                }
                Ok(None) => {
                    return Err(refused(
                        Kind::Conflict,
                        format!("{root} was unpinned before it was copied"),
                    ));
                }
                Err(error) if retry::is_transient(&error) => last_activity = time::now(),
                Err(error) => return Err(error),
            }

            let interval = (started.elapsed() / 8).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
            tokio::time::sleep(interval).await;
        }
    }
}
