//! Waits for the copies of a root that the cluster holds.

use std::time::Duration;

use crate::base::{Cid, Kind, retry, time};
use crate::cluster::link::pin_messages::PinStatus;
use crate::cluster::model::refused;
use crate::cluster::{Cluster, ClusterError};

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time that the leader gets to choose a substitute for a holder that has failed or is away.
const SUBSTITUTE_TIMEOUT: Duration = Duration::from_secs(3);

impl Cluster {
    /// Waits until a held root has its target of copies, or as many as the live members can keep,
    /// and at least one. It outlasts a change of leader, and has no timeout. The caller tells its
    /// user if copies are lacking.
    #[doc(hidden)]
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
