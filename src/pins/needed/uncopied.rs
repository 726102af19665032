//! Finds the roots of the log that have no complete copy on a running member.

use std::collections::HashSet;

use tokio::sync::broadcast::{Receiver, error::TryRecvError};

use ipfs_kit_base::{Cid, NodeId};
use ipfs_kit_cluster::{
    local::boot_ms,
    model::{ClusterError, storage},
    state::{Event, subgroup::Subgroup},
};

use super::{MAX_PINS, Obstacle};
use crate::{
    PinTracker,
    groups::follower::{catch_up, is_result},
    server::is_away,
    status::{RootCopies, page, pin_with},
};

/// The whole pins and the parts without a copy, among all that were acknowledged before the call.
/// A task's result is left out, since its worker holds it.
pub(super) async fn roots(tracker: &PinTracker) -> Result<HashSet<Cid>, Obstacle> {
    let mut events = tracker.raft.events();
    read_barrier(tracker).await?;
    catch_up(&tracker.progress).await;

    let groups = groups_without_complete_holder(tracker)?;
    let copies = RootCopies::new(tracker)?;
    let state = tracker.raft.state();
    let mut roots = HashSet::new();
    let mut after = None;

    loop {
        let (rows, next) = page(tracker, &groups, after)?;
        for (_, pin) in rows.iter().filter(|(_, pin)| pin.task.is_none()) {
            // The parts of a spread root have records of their own.
            let status = copies.status(pin.cid)?;
            if status.complete() > 0 || state.catalog().spread(&pin.cid).map_err(storage)?.is_some()
            {
                continue;
            }

            if status.replicas.iter().any(|copy| copy.is_unreported()) {
                return Err(Obstacle::Unreported);
            }
            if roots.len() >= MAX_PINS {
                return Err(Obstacle::TooLarge(pin_with(tracker, pin.cid)?.into()));
            }
            roots.insert(pin.cid);
        }

        // After a barrier, the events of all changes that the pages have shown are queued.
        if next.is_none() {
            read_barrier(tracker).await?;
        }
        add_changed(tracker, &mut events, &mut roots)?;

        if next.is_none() {
            return Ok(roots);
        }
        after = next;
        tokio::task::yield_now().await;
    }
}

async fn read_barrier(tracker: &PinTracker) -> Result<(), ClusterError> {
    let passed = tracker.raft.read_barrier().await;
    passed.map_err(|error| ClusterError::NoLeader {
        reason: error.to_string(),
    })
}

fn groups_without_complete_holder(tracker: &PinTracker) -> Result<Vec<Subgroup>, ClusterError> {
    let members = tracker.raft.state().members().map_err(storage)?;
    let present: HashSet<NodeId> = members
        .iter()
        .filter(|member| !is_away(tracker, member))
        .map(|member| member.node)
        .collect();

    let complete = tracker.progress.complete(boot_ms());
    let lacks_holder = |subgroup: &Subgroup| {
        let holders = complete.of(*subgroup);
        complete.groups.used && !holders.iter().any(|node| present.contains(node))
    };
    Ok(complete.groups.all().filter(lacks_holder).collect())
}

/// Adds the roots that were pinned or unpinned during the search. Pages are no snapshot: when one
/// pin replaces another, they may show neither.
fn add_changed(
    tracker: &PinTracker,
    events: &mut Receiver<(u64, Event)>,
    roots: &mut HashSet<Cid>,
) -> Result<(), Obstacle> {
    let state = tracker.raft.state();

    loop {
        let (id, cid) = match events.try_recv() {
            Ok((_, Event::PinChanged { id, cid })) => (id, cid),
            Ok((_, Event::Reloaded)) | Err(TryRecvError::Lagged(_)) => {
                return Err(Obstacle::Unreported);
            }
            Ok(_) => continue,
            Err(TryRecvError::Empty) => return Ok(()),
            Err(TryRecvError::Closed) => return Err(ClusterError::Stopped.into()),
        };

        // The event of a part names no CID. If the part is gone, so is its pin, whose event does.
        if cid == Cid::default() {
            roots.extend(state.pin(&id).map_err(storage)?.map(|part| part.cid));
        } else if !is_result(state, &id, &cid).map_err(storage)? {
            roots.insert(cid);
        }
    }
}
