//! Checks that members do not take the last copy of a needed block with them.

use std::time::Duration;

use ipfs_kit_base::{Cid, PeerId};
use ipfs_kit_cluster::{link::space_messages::Needed, local::boot_ms, model::ClusterError};

use super::{Obstacle, sources::Sources, trace::Traces};
use crate::{PinTracker, status::pin_with};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Why a pin without a complete copy cannot do without the disks of the `leaving` members.
pub async fn objection(
    tracker: &PinTracker,
    leaving: &[PeerId],
) -> Result<Option<String>, ClusterError> {
    let mut traces = Traces::with_leaves();
    let searching = Box::pin(dependent_root(tracker, leaving, &mut traces));

    Ok(match tokio::time::timeout(TIMEOUT, searching).await {
        Ok(Ok(None)) => None,
        Ok(Ok(Some(root))) => {
            let pin = pin_with(tracker, root)?;
            Some(format!(
                "{pin} would lose the only copy of some blocks, since no holder has copied it yet; \
                 wait until `ipfs-kit cluster pin status {pin}` shows a copy"
            ))
        }
        Ok(Err(Obstacle::Failed(error))) => return Err(error),
        Ok(Err(obstacle)) => Some(obstacle.to_string()),
        Err(_) => Some(tracker.unfinished(&traces)?.to_string()),
    })
}

/// A root without a copy, of which only the `peers` have some block.
async fn dependent_root(
    tracker: &PinTracker,
    peers: &[PeerId],
    traces: &mut Traces,
) -> Result<Option<Cid>, Obstacle> {
    // A member that is down cannot hand anything over.
    let mut leaving = Sources::new(tracker, |member| peers.contains(&member.peer))?;
    if leaving.is_empty() {
        return Ok(None);
    }

    // The leader's own traces outlast this call, so they do the slow searches for lost blocks.
    if let Needed::Unknown(reason) = tracker.needed(Vec::new()).await? {
        return Err(Obstacle::Paused(reason));
    }
    let lost = tracker.progress.needed.absent_blocks().await;

    let departed = tracker.progress.departures(boot_ms()).clone();
    let mut staying = Sources::new(tracker, |member| {
        !peers.contains(&member.peer) && !departed.contains_key(&member.node)
    })?;
    traces.set_roots(tracker.wait_for_uncopied().await?);

    loop {
        let lookups = tracker.next_lookups(traces)?;
        if lookups.is_empty() {
            return Ok(None);
        }

        let missing = tracker.read_links(&mut staying, &lookups, traces).await?;
        let mut unread = Vec::new();
        for (lookup, children) in leaving.read(&missing).await {
            if children.is_some() {
                return Ok(Some(lookup.root));
            }
            if lookup.is_leaf || lost.contains(&lookup.cid) {
                traces.absent(&lookup);
            } else {
                unread.push(lookup);
            }
        }
        tracker.search_links(&staying, unread, traces).await?;
    }
}
